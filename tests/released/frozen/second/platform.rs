//! A program with a disk, a layer and a clock of its own, as `wal` and `transport` take them.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use platform::{
    Call, Clock, Disk, Fault, File, Layer, Layered, LayeredFile, Losses, Map, MemDisk, MemFile,
    MemMap, Moment, Open, Operation, OsClock, OsDisk, OsFile, OsMap, Survival, Unsynced, Yielder,
};

variants! { Open { Read, ReadWrite, Create(u32), Truncate(u32) } }
variants! { Call<'static> {
    Open(Open), Rename(&'static Path), Remove, RemoveDirAll, CreateDirAll, List, Exists, SyncDir,
    ReadAt, WriteAllAt { offset: u64, len: usize }, SetLen(u64), Preallocate(u64), SyncData,
    SyncAll, Len, TryLock, Unlock, IsReadElsewhere, Map(u64),
} }
fields! { Fault { after: u64, error: io::ErrorKind } }
fields! { Losses { changes: u64, torn: u64, reordered: u64, names: u64 } }
variants! { Operation { Read, Write, Sync, Name } }
variants! { Survival { Nothing, All, Some } }
fields! { Unsynced { operation: u64, is_name: bool, sectors: u64 } }
methods! { MemDisk {
    new: fn() -> Self;
    set_fault: fn(&Self, Option<Fault>);
    set_failing: fn(&Self, Option<(Operation, io::ErrorKind)>);
    failures: fn(&Self) -> u64;
    set_short: fn(&Self, u64);
    set_capacity: fn(&Self, Option<u64>);
    used: fn(&Self) -> u64;
    operations: fn(&Self) -> u64;
    files: fn(&Self, &Path) -> Vec<(PathBuf, u64)>;
    flip: fn(&Self, &Path, u64, u8) -> bool;
    record: fn(&Self);
    recorded: fn(&Self) -> Vec<Moment>;
    fingerprint: fn(&Self) -> u64;
    describe: fn(&Self) -> String;
    crashed: fn(&Self) -> Self;
    crashed_with: fn(&Self, Survival, fn(u64) -> u64) -> Self;
    losses: fn(&Self) -> Losses;
} }
methods! { Moment {
    operations: fn(&Self) -> u64;
    unsynced: fn(&Self) -> Vec<Unsynced>;
    crashed: fn(&Self, fn(u64, u64) -> bool) -> MemDisk;
} }
methods! { OsDisk {
    mode: fn(&Self, &Path) -> io::Result<u32>;
} }
methods! { OsFile {
    is_last_reference: fn(&Self) -> io::Result<bool>;
} }
methods! { OsMap {
    lock: fn(&Self, Range<u64>) -> io::Result<()>;
} }
methods! { OsClock {
    new: fn() -> Self;
} }
methods! { Yielder {
    yield_if_due: fn(&Self);
} }
// The crate `env` has the same types.
const _: fn(env::MemDisk, env::Open) -> (MemDisk, Open) = |disk, how| (disk, how);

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
    fn free_bytes(&self, path: &Path) -> Option<u64> {
        self.0.free_bytes(path)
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
    fn try_lock_shared(&self) -> io::Result<bool> {
        self.0.try_lock_shared()
    }
    fn unlock(&self) -> io::Result<()> {
        self.0.unlock()
    }
    fn is_read_elsewhere(&self) -> io::Result<bool> {
        self.0.is_read_elsewhere()
    }
}

impl Map for OwnMap {
    fn len(&self) -> u64 {
        self.0.len()
    }
    fn slice(&self, offset: u64, len: usize) -> &[u8] {
        self.0.slice(offset, len)
    }
    fn prefetch(&self, range: Range<u64>) {
        self.0.prefetch(range);
    }
}

/// Records the files that were synced, and refuses to remove any.
#[derive(Clone, Debug, Default)]
struct Guard(Arc<Mutex<Vec<PathBuf>>>);

impl Layer for Guard {
    fn before(&self, _path: &Path, call: Call<'_>) -> io::Result<()> {
        match call {
            Call::Remove => Err(io::ErrorKind::PermissionDenied.into()),
            _ => Ok(()),
        }
    }

    fn around<T>(
        &self,
        path: &Path,
        call: Call<'_>,
        go: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        self.before(path, call)?;
        let result = go()?;
        if call == Call::SyncData {
            self.0.lock().expect("no panic").push(path.to_owned());
        }
        Ok(result)
    }
}

#[derive(Clone, Debug)]
struct Stopped;

impl Clock for Stopped {
    fn monotonic(&self) -> Duration {
        Duration::from_secs(1)
    }
    fn unix_time(&self) -> Duration {
        Duration::from_secs(2)
    }
}

#[test]
fn a_layer_sees_the_calls_of_its_disk() -> io::Result<()> {
    let disk = Layered::new(OwnDisk(MemDisk::new()), Guard::default());
    let path = Path::new("/data/file");
    disk.create_dir_all(Path::new("/data"), 0o700)?;
    let file: LayeredFile<OwnFile, Guard> = disk.open(path, Open::Create(0o600))?;
    file.write_all_at(b"data", 0)?;
    file.sync_data()?;
    assert_eq!(file.map(4)?.slice(1, 3), b"ata");
    assert_eq!(*disk.layer().0.lock().expect("no panic"), [path]);
    disk.remove(path).expect_err("the layer refuses it");
    assert!(disk.disk().exists(path)?);
    assert!(Stopped.monotonic() < Stopped.unix_time());
    Ok(())
}
