//! A program that saves entries and their hard state in one atomic step.

use std::path::Path;

use platform::MemDisk;
use raft::{Entry, HardState};
use wal::{Error, Metadata, Options, SnapshotRecord, Wal};

methods! { Wal<MemDisk> {
    save_atomically: fn(&mut Self, &HardState, &[Entry]) -> Result<(), Error>;
} }

#[test]
fn an_atomic_save_survives_a_crash() -> Result<(), Box<dyn std::error::Error>> {
    let disk = MemDisk::new();
    let wal_dir = Path::new("/wal");
    let options = Options { segment_bytes: 4096, unsafe_no_fsync: false };
    let metadata = Metadata { node_id: 1, cluster_id: 2 };
    let mut log = Wal::create(disk.clone(), wal_dir, &metadata, options)?;
    let hard_state = HardState { term: 1, vote: 1, commit: 2 };
    let entries = [1, 2].map(|index| Entry { index, term: 1, ..Entry::default() });
    log.save_atomically(&hard_state, &entries)?;
    let replay = wal::open_for_read(&disk.crashed(), wal_dir, &SnapshotRecord::default())?;
    assert_eq!((replay.hard_state, replay.entries), (hard_state, entries.to_vec()));
    Ok(())
}
