//! What a standby finds out about its disks before it accepts a failover.

use std::io::{self, ErrorKind};
use std::path::Path;

use datadir::DataDir;
use platform::{Disk, File, MemDisk, MemFile, Open};
use standby::StandbyFiles;

const MB: u64 = 1_000_000;
const INSIDE: &str = "/data/member/wal";

/// A disk on which one directory is the mount point of another.
#[derive(Clone, Debug)]
struct Mounted {
    disk: MemDisk,
    point: &'static str,
    free_bytes: u64,
    is_writable: bool,
}

impl Mounted {
    fn has(&self, path: &Path) -> bool {
        path.starts_with(self.point)
    }
}

impl Disk for Mounted {
    type File = MemFile;

    fn open(&self, path: &Path, how: Open) -> io::Result<MemFile> {
        if self.has(path) && !self.is_writable && how != Open::Read {
            return Err(ErrorKind::ReadOnlyFilesystem.into());
        }
        self.disk.open(path, how)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        if self.has(from) != self.has(to) {
            return Err(ErrorKind::CrossesDevices.into());
        }
        self.disk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir_all(path)
    }

    fn create_dir_all(&self, path: &Path, mode: u32) -> io::Result<()> {
        self.disk.create_dir_all(path, mode)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.disk.list(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.disk.exists(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_dir(path)
    }

    fn free_bytes(&self, path: &Path) -> Option<u64> {
        self.has(path).then_some(self.free_bytes)
    }
}

#[test]
fn each_disk_is_checked_and_keeps_no_trace_of_that() {
    for (wal_dir, point, free, is_writable, rejection) in [
        ("/log", "/log", 128, true, None),
        ("/log", "/log", 127, true, Some("/log needs")),
        ("/log", "/log", 999, false, Some("cannot write to /log")),
        (INSIDE, "/data", 163, true, None),
        (INSIDE, "/data", 162, true, Some("/data/member/snap needs")),
        (INSIDE, "/data", 999, false, Some("cannot write to /data")),
        (INSIDE, INSIDE, 999, true, Some("wal is on another disk")),
        ("/log", "/data/member/snap", 999, true, Some("snap is on another disk")),
    ] {
        let memory = MemDisk::new();
        for dir in ["/data/member/snap", wal_dir] {
            memory.create_dir_all(Path::new(dir), 0o700).expect("a folder");
        }
        let db = memory.open(Path::new("/data/member/snap/db"), Open::Create(0o600));
        let db = db.expect("a database");
        db.set_len(MB).expect("room");
        assert!(db.try_lock().expect("no fault"));
        let names = || {
            let folders = ["/data", "/data/member", "/data/member/snap", wal_dir];
            folders.map(|dir| memory.list(Path::new(dir)).expect("a folder"))
        };
        let before = names();
        let disk = Mounted { disk: memory.clone(), point, free_bytes: free * MB, is_writable };
        let files = DataDir::new(disk, "/data".as_ref(), Some(wal_dir.as_ref()));
        let found = StandbyFiles(files).check_space().err().map(|error| error.to_string());
        assert_eq!(found.is_some(), rejection.is_some(), "{point}, {free} MB: {found:?}");
        assert!(found.unwrap_or_default().contains(rejection.unwrap_or_default()), "{rejection:?}");
        assert_eq!(names(), before);
    }
}
