//! Tests which databases of snapshots are kept.

use std::path::Path;

use platform::{Disk, MemDisk};
use raft::{ConfState, SnapshotMetadata};

use super::*;

fn snapshot(index: u64) -> Snapshot {
    let conf_state = ConfState { voters: vec![1], ..ConfState::default() };
    let metadata = SnapshotMetadata { conf_state, index, term: 1 };
    Snapshot { metadata, ..Snapshot::default() }
}

#[test]
fn a_snapshot_database_is_kept_while_it_is_needed() {
    let disk = MemDisk::new();
    disk.create_dir_all(Path::new("snap"), 0o700).expect("made");
    let snapshotter = Snapshotter::new(disk.clone(), Path::new("snap"));
    let metadata = wal::Metadata { node_id: 1, cluster_id: 1 };
    let log = Wal::create(disk, Path::new("wal"), &metadata, wal::Options::default());
    let mut writer = LogWriter { log: log.expect("made"), snapshotter };
    for index in [5, 9] {
        let file = writer.snapshotter.receive_db(index, index).expect("begun");
        file.finish().expect("finished");
        let snapshot = snapshot(index);
        writer.perform(LogStep::RecordSnapshot(&snapshot)).expect("recorded");
        writer.perform(LogStep::Release(index)).expect("released");
    }
    // The first database may still have to be installed.
    assert!(writer.snapshotter.db_path(5).is_ok());
    // A member makes its own snapshots from what it has installed, so the earlier database is
    // no longer needed.
    writer.save_snapshot(&snapshot(9)).expect("saved");
    assert!(writer.snapshotter.db_path(5).is_err());
    assert!(writer.snapshotter.db_path(9).is_ok());
}
