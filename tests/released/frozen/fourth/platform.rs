//! A program that writes a large file and a log, reads past the system's cache, and asks how it was started.

use std::io::{self, Write};
use std::ops::Range;
use std::path::PathBuf;
use std::{env, fs, process};

use platform::{File, Map, OsFile, OsMap, ProcessStart, WriteBehind};

methods! { WriteBehind {
    appended: fn(&mut Self, &fs::File, usize) -> io::Result<()>;
} }
methods! { ProcessStart {
    clone: fn(&Self) -> Self;
    of: fn(u32) -> io::Result<Self>;
} }
methods! { OsFile {
    append_for_sync: fn(&Self, &[u8], u64) -> io::Result<()>;
    read_uncached_at: fn(&Self, &mut [u8], u64) -> io::Result<()>;
} }
methods! { OsMap {
    slice_unchecked: unsafe fn(&Self, u64, usize) -> &[u8];
    fits_in_cache: fn(&Self, u64) -> bool;
    uncached: fn(&Self, Range<u64>) -> Vec<Range<u64>>;
    evict: fn(&Self, Range<u64>);
} }
const _: [WriteBehind; 2] = [WriteBehind::cached(), WriteBehind::uncached()];
const _: fn(ProcessStart) -> (Vec<String>, Vec<String>, PathBuf) =
    |it| (it.arguments, it.variables, it.directory);
const _: fn() -> String = platform::host_name;
const _: fn(&str) -> Option<u64> = platform::parse_size;
shared!(ProcessStart, WriteBehind);

#[test]
fn a_file_is_written_behind_and_appended_to() -> io::Result<()> {
    let size = platform::parse_size("4MiB").expect("a size");
    let mut file = tempfile::tempfile()?;
    file.write_all(&vec![1; size as usize])?;
    WriteBehind::uncached().appended(&file, size as usize)?;

    let file = OsFile::from(file);
    file.set_len(2 * size)?;
    file.append_for_sync(b"entry", size)?;
    file.sync_data()?;
    file.map(size)?.evict(0..size);
    let mut read = [0; 6];
    file.read_uncached_at(&mut read, size - 1)?;
    assert_eq!(&read, b"\x01entry");
    Ok(())
}

#[test]
fn a_process_knows_its_start() -> io::Result<()> {
    if platform::is_linux() {
        assert_eq!(ProcessStart::of(process::id())?.arguments.first(), env::args().next().as_ref());
    }
    Ok(())
}
