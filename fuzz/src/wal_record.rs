//! Reads a segment of the WAL. The input serves as the whole segment, and as mutations of a valid
//! one.

use std::path::Path;
use std::sync::LazyLock;

use platform::MemDisk;
use raft::{Entry, HardState};

use crate::files::{FOLDER, contents, damaged, disk_with};

const PATH: &str = "/d/0000000000000000-0000000000000000.wal";

static VALID: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let disk = MemDisk::new();
    let metadata = wal::Metadata { node_id: 1, cluster_id: 2 };
    let options = wal::Options { segment_bytes: 1024, ..Default::default() };
    let mut log =
        wal::Wal::create(disk.clone(), Path::new(FOLDER), &metadata, options).expect("in memory");
    for index in 1..=8 {
        let entry = Entry { term: 1, index, data: "data".into(), ..Default::default() };
        log.save(&HardState { term: 1, vote: 1, commit: index }, &[entry], true)
            .expect("in memory");
    }
    let segment = contents(&disk, Path::new(PATH));
    assert!(is_valid(&segment));
    segment
});

pub fn run(data: &[u8]) {
    is_valid(data);
    is_valid(&damaged(&VALID, data));
}

fn is_valid(segment: &[u8]) -> bool {
    let disk = disk_with(Path::new(PATH), segment);
    let _ = wal::valid_snapshots(&disk, Path::new(FOLDER));
    wal::open_for_read(&disk, Path::new(FOLDER), &wal::SnapshotRecord::default()).is_ok()
}
