//! The directories that a start makes durable.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Sender};

use datadir::boot::{self, FirstStart, Start};
use datadir::{Boot, DataDir};
use platform::{Call, Layer, Layered, MemDisk};
use testkit::data_dir::startup::options;

/// Reports the directories that are fsynced. The root is a read-only file system.
#[derive(Clone, Debug)]
struct Fsyncs(Sender<PathBuf>);

impl Layer for Fsyncs {
    fn before(&self, path: &Path, call: Call<'_>) -> io::Result<()> {
        match call {
            Call::SyncDir if path.parent().is_none() => {
                return Err(io::ErrorKind::ReadOnlyFilesystem.into());
            }
            Call::SyncDir => self.0.send(path.to_owned()).expect("the test listens"),
            _ => {}
        }
        Ok(())
    }
}

/// Starts a member, and returns those of `expected` that it has not fsynced.
fn unsynced<'a>(disk: &MemDisk, expected: &[&'a str]) -> Vec<&'a str> {
    let (fsyncs, paths) = mpsc::channel();
    let disk = Layered::new(disk.clone(), Fsyncs(fsyncs));
    let files = DataDir::new(disk.clone(), "/a/b/data".as_ref(), Some("/c/d/wal".as_ref()));
    let prepared = boot::prepare(&files, &Start::Ordinary).expect("accepted");
    let (opened, _) = prepared.open(disk, &options()).expect("opened");
    let ids = wal::Metadata { node_id: 1, cluster_id: 9 };
    let first_start = FirstStart { ids, boot: Boot::Join, peers: Vec::new() };
    let loaded = opened.begin(first_start, &Start::Ordinary).expect("begun");
    loaded.storage.into_writers().expect("writable");
    let synced: BTreeSet<PathBuf> = paths.try_iter().collect();
    expected.iter().copied().filter(|path| !synced.contains(Path::new(path))).collect()
}

#[test]
fn a_start_fsyncs_the_directories_that_lead_to_its_files() {
    let disk = MemDisk::new();
    let own = ["/a/b/data/member", "/a/b/data", "/a/b", "/c/d/wal", "/c/d"];
    let created = [&own[..], &["/a/b/data/member/snap", "/a", "/c"]].concat();
    assert_eq!(unsynced(&disk, &created), [""; 0]);
    // etcd may have created them, and does not fsync them all.
    assert_eq!(unsynced(&disk, &own), [""; 0]);
}
