//! A program that reads a file from its disk, notices a full disk, and can restart itself.

use std::io::{self, Write};
use std::path::Path;

use platform::{CachedRead, Disk, File, MemDisk, OsFile};

methods! { OsFile {
    read_from_disk_at: fn(&Self, &mut [u8], u64) -> io::Result<Option<CachedRead>>;
} }
methods! { MemDisk {
    capacity: fn(&Self) -> Option<u64>;
    show_capacity: fn(&Self, Option<u64>);
} }
#[cfg(unix)]
methods! { platform::Program {
    find: fn() -> io::Result<Self>;
    restart: fn(&Self, (&str, &str), &[u8]) -> io::Error;
    take_handover: fn() -> io::Result<Option<Vec<u8>>>;
    accept_signals: fn();
} }
const _: [CachedRead; 3] = [CachedRead::Unsupported, CachedRead::Ignored, CachedRead::Indirect];
const _: fn(io::Error) -> CachedRead = CachedRead::Refused;
const _: fn(&CachedRead) -> String = ToString::to_string;
const _: fn(&io::Error) -> bool = platform::is_disk_full;
const _: fn(&[u32]) -> Vec<u32> = platform::children_of;
shared!(CachedRead);
#[cfg(unix)]
shared!(platform::Program);

#[test]
fn a_file_is_read_from_its_disk() -> io::Result<()> {
    let mut file = tempfile::tempfile()?;
    file.write_all(b"an entry")?;
    let mut read = [0; 5];
    OsFile::from(file).read_from_disk_at(&mut read, 3)?;
    assert_eq!(&read, b"entry");
    Ok(())
}

#[test]
fn a_disk_shows_its_free_space() {
    let disk = MemDisk::new();
    disk.show_capacity(Some(4096));
    assert_eq!(disk.free_bytes(Path::new("/")), Some(4096));
    assert_eq!(disk.capacity(), None);
    assert!(platform::is_disk_full(&io::ErrorKind::StorageFull.into()));
}
