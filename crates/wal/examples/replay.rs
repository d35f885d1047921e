//! Replays the WAL in the directory `replay.etcd`, and appends an entry:
//! `cargo run -p wal --example replay`.
//!
//! Each run finds the entries of the runs before it.

#![expect(clippy::print_stdout, reason = "an example")]

use std::path::Path;

use raft::{Entry, HardState};
use wal::{Metadata, Options, OsDisk, SnapshotRecord, Wal};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let disk = OsDisk;
    let dir = Path::new("./replay.etcd");
    if !wal::exists(&disk, dir)? {
        let metadata = Metadata { node_id: 1, cluster_id: 1 };
        Wal::create(disk, dir, &metadata, Options::default())?.close()?;
    }

    // A replay begins after a snapshot. The empty one stands for the start of the WAL.
    let (mut wal, replay) = Wal::open(disk, dir, &SnapshotRecord::default(), Options::default())?;
    for entry in &replay.entries {
        println!("replayed entry {}: {:?}", entry.index, entry.data);
    }

    let index = replay.entries.last().map_or(1, |entry| entry.index + 1);
    let entry = Entry { term: 1, index, data: format!("run {index}").into(), ..Entry::default() };
    let must_sync = true;
    wal.save(&HardState { term: 1, vote: 1, commit: index }, &[entry], must_sync)?;
    println!("entry {index} is on disk");
    Ok(wal.close()?)
}
