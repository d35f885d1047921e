//! A program that frees space in its WAL when the disk is full.

use std::path::Path;

use platform::{Disk, MemDisk};
use wal::{Error, Metadata, Options, PREPARED_NAMES, Wal};

methods! { Wal<MemDisk> {
    defer_next: fn(&mut Self, bool) -> Result<(), Error>;
} }
methods! { Error {
    is_disk_full: fn(&Self) -> bool;
} }
const _: [&str; 2] = PREPARED_NAMES;
const _: fn(&MemDisk, &Path, u64) -> Result<bool, Error> = wal::purge_oldest;

#[test]
fn the_prepared_segment_is_removed_and_the_last_one_stays() -> Result<(), Box<dyn std::error::Error>>
{
    let disk = MemDisk::new();
    let wal_dir = Path::new("/member/wal");
    disk.create_dir_all(Path::new("/member"), 0o700)?;
    let options = Options { segment_bytes: 4096, unsafe_no_fsync: false };
    let metadata = Metadata { node_id: 1, cluster_id: 2 };
    let mut log = Wal::create(disk.clone(), wal_dir, &metadata, options)?;
    log.prepare_next()?;
    log.defer_next(true)?;
    for name in PREPARED_NAMES {
        assert!(!disk.exists(&wal_dir.join(name))?);
    }
    assert!(!wal::purge_oldest(&disk, wal_dir, log.snapshot_index())?);
    Ok(())
}
