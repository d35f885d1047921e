//! A program that keeps a private file, and asks the system about its own process.

use std::fs::{self, DirBuilder, Metadata, OpenOptions};
use std::io::{self, Write};
use std::net::{IpAddr, TcpStream};
use std::path::Path;
use std::process::{self, Command};
use std::time::Duration;

use platform::{
    BusError, BusErrors, CreateMode, File, Inode, Map, OsFile, OsMap, Resources, Usage,
};

methods! { BusErrors {
    catch: fn() -> io::Result<Self>;
    wait: fn(&mut Self) -> io::Result<BusError>;
} }
methods! { Inode {
    of: fn(&Metadata) -> Option<Self>;
} }
methods! { Resources {
    new: fn(usize, Option<u64>) -> Self;
    read: fn() -> Self;
    check_variable: fn() -> Result<(), String>;
} }
methods! { Usage {
    default: fn() -> Self;
    read: fn() -> Self;
} }
methods! { OsMap {
    release: fn(&Self);
} }
const _: [BusError; 2] = [BusError::MappedFile, BusError::Other];
const _: fn(Inode) -> ((u64, u64), (i64, i64)) = |it| (it.id, it.changed);
const _: Resources = Resources::new(1, None);
const _: fn(Resources) -> (usize, usize, Option<u64>) =
    |it| (it.available_processors, it.processors, it.memory_bytes);
const _: fn(&Usage) -> (Usage, [f64; 2]) = |it| (*it, [it.cpu_seconds, it.start_time]);
const _: fn(Usage) -> [u64; 6] = |it| {
    [
        it.threads,
        it.resident_bytes,
        it.virtual_bytes,
        it.open_files,
        it.received_bytes,
        it.sent_bytes,
    ]
};
const _: fn() -> Duration = platform::uptime;
const _: fn() -> Result<IpAddr, String> = platform::default_host::find;
const _: fn() = platform::keep_new_files_private;
const _: fn(&Path, &Metadata) -> io::Result<()> = platform::keep_owner;
const _: fn(&Path) -> io::Result<fs::File> = platform::open_folder;
const _: fn(&Path) -> io::Result<fs::File> = platform::open_without_waiting;
const _: fn() = platform::raise_descriptor_limit;
const _: fn(&mut Command) -> &mut Command = platform::end_with_parent;
const _: fn() -> Option<String> = platform::process_scope;
const _: fn(u32) -> Option<(bool, u64)> = platform::process_state;
const _: (i32, &str) = platform::signals::FAULT;
const _: fn() -> Vec<i32> = platform::signals::ignored;
const _: fn(&TcpStream) = platform::limit_unsent;
const _: [fn() -> bool; 2] = [platform::is_linux, platform::is_unix];
const _: fn() -> (&'static str, &'static str) = platform::go_target;
const _: fn(&mut [u8]) -> io::Result<()> = platform::random;
const _: () = {
    const fn is_value<T: Copy + Eq>() {}
    is_value::<(BusError, Inode, Resources)>();
};
shared!(BusError, BusErrors, Inode, Resources, Usage);

/// Remembers the mode that it was given.
struct Mode(u32);

impl CreateMode for Mode {
    fn mode(&mut self, mode: u32) -> &mut Self {
        self.0 = mode;
        self
    }
}

#[test]
fn a_private_file_is_written_and_mapped() -> io::Result<()> {
    let folder = tempfile::tempdir()?;
    let private = folder.path().join("private");
    let path = private.join("secret");
    DirBuilder::new().mode(0o700).create(&private)?;
    let mut secret = [0; 16];
    platform::random(&mut secret)?;
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?.write_all(&secret)?;
    platform::keep_owner(&path, &fs::metadata(&private)?)?;
    platform::open_folder(&private)?.sync_all()?;
    assert_eq!(Mode(0).mode(0o600).0, 0o600);

    let file = platform::open_without_waiting(&path)?;
    assert_eq!(Inode::of(&file.metadata()?), Inode::of(&fs::metadata(&path)?));
    let file = OsFile::from(file);
    let map = file.map(16)?;
    map.release();
    assert_eq!(map.slice(0, 16), secret);
    Ok(())
}

#[test]
fn a_process_knows_itself() {
    assert!(Resources::read().processors > 0);
    if platform::is_linux() {
        assert!(Usage::read().threads > 0);
        assert!(platform::process_state(process::id()).is_some());
    }
}
