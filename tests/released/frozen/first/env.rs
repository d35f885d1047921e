//! A program of the first release with a disk and a clock of its own.

use std::io;
use std::path::Path;
use std::time::Duration;

use env::{Clock, Disk, File, Map, MemDisk, MemFile, MemMap, Open, OsClock};
use raft::{Entry, HardState};
use wal::{Metadata, Options, SnapshotRecord, Wal};

#[derive(Clone)]
struct OwnDisk(MemDisk);

#[derive(Debug)]
struct OwnFile(MemFile);

#[derive(Debug)]
struct OwnMap(MemMap);

impl Disk for OwnDisk {
    type File = OwnFile;

    fn open(&self, path: &Path, how: Open) -> io::Result<OwnFile> {
        self.0.open(path, how).map(OwnFile)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.remove(path)
    }
    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.remove_dir_all(path)
    }
    fn create_dir_all(&self, path: &Path, mode: u32) -> io::Result<()> {
        self.0.create_dir_all(path, mode)
    }
    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.0.list(path)
    }
    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.0.exists(path)
    }
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.0.sync_dir(path)
    }
}

impl File for OwnFile {
    type Map = OwnMap;

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_at(buf, offset)
    }
    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(buf, offset)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }
    fn preallocate(&self, len: u64) -> io::Result<()> {
        self.0.preallocate(len)
    }
    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }
    fn sync_all(&self) -> io::Result<()> {
        self.0.sync_all()
    }
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }
    fn try_lock(&self) -> io::Result<bool> {
        self.0.try_lock()
    }
    fn map(&self, len: u64) -> io::Result<OwnMap> {
        self.0.map(len).map(OwnMap)
    }
}

impl Map for OwnMap {
    fn len(&self) -> u64 {
        self.0.len()
    }
    fn slice(&self, offset: u64, len: usize) -> &[u8] {
        self.0.slice(offset, len)
    }
}

#[derive(Clone, Debug)]
struct Stopped;

impl Clock for Stopped {
    fn now_mono(&self) -> Duration {
        Duration::from_secs(1)
    }
    fn now_wall(&self) -> Duration {
        Duration::from_secs(2)
    }
}

#[test]
fn a_log_works_on_its_disk() -> Result<(), wal::Error> {
    let disk = OwnDisk(MemDisk::new());
    let dir = Path::new("/wal");
    let options = || Options { segment_bytes: 4096, unsafe_no_fsync: false };
    let mut log =
        Wal::create(disk.clone(), dir, &Metadata { node_id: 1, cluster_id: 2 }, options())?;
    let entries = [Entry { term: 1, index: 1, data: "one".into(), ..Entry::default() }];
    log.save(&HardState { term: 1, vote: 1, commit: 1 }, &entries, true)?;
    log.close()?;
    let (_, replay) = Wal::open(disk, dir, &SnapshotRecord::default(), options())?;
    assert_eq!(replay.entries, entries);
    Ok(())
}

#[test]
fn clocks_tell_the_time() {
    assert!(Stopped.now_mono() < Stopped.now_wall());
    let clock = OsClock::new();
    assert!(clock.now_mono() <= clock.now_mono());
    let _: Duration = clock.now_wall();
}
