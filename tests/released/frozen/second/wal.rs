//! A program that writes a log and a snapshot, loses power, and reads them again.

use std::io;
use std::path::{Path, PathBuf};

use platform::{Disk, File, MemDisk, Open};
use raft::{ConfState, Entry, HardState, Snapshot, SnapshotMetadata};
use wal::scan::{Finding, Record, RecordType, Scanner};
use wal::snap::{DbFile, Snapshotter};
use wal::{Error, Metadata, Options, Reason, Replay, SnapshotRecord, Wal};

variants! { Error {
    Io { action: &'static str, path: PathBuf, source: io::Error }, Poisoned, Exists(PathBuf),
    Locked(PathBuf), FileNotFound, NoSegment { index: u64 }, SequenceGap { start: usize },
    Corrupt { file: String, offset: u64, reason: Reason }, SnapshotNotFound,
    MissingConfState(SnapshotRecord), NoSnapshot, NoDbSnapshot,
} }
variants! { Reason {
    Torn, TooLong { declared: u64, left: u64 }, Crc { expected: u32, computed: u32 },
    Malformed(&'static str), UnknownType(i64), MetadataConflict, SnapshotMismatch,
    Gap { index: u64, expected: u64 }, Head, Impossible(&'static str), Hole { next: u64 }, Empty,
} }
fields! { Metadata { node_id: u64, cluster_id: u64 } }
methods! { Metadata {
    encode: fn(&Self) -> Vec<u8>;
} }
fields! { SnapshotRecord { index: u64, term: u64, conf_state: Option<ConfState> } }
fields! { Replay {
    metadata: Metadata, hard_state: HardState, entries: Vec<Entry>, is_repaired: bool,
} }
fields! { Options { segment_bytes: u64, unsafe_no_fsync: bool } }
methods! { Wal<MemDisk> {
    create: fn(MemDisk, &Path, &Metadata, Options) -> Result<Self, Error>;
    open: fn(MemDisk, &Path, &SnapshotRecord, Options) -> Result<(Self, Replay), Error>;
    save: fn(&mut Self, &HardState, &[Entry], bool) -> Result<(), Error>;
    save_snapshot: fn(&mut Self, &SnapshotRecord) -> Result<(), Error>;
    sync: fn(&mut Self) -> Result<(), Error>;
    prepare_next: fn(&mut Self) -> Result<(), Error>;
    release: fn(&mut Self, u64);
    close: fn(Self) -> Result<(), Error>;
    snapshot_index: fn(&Self) -> u64;
    bytes_written: fn(&Self) -> u64;
} }
methods! { Snapshotter<MemDisk> {
    new: fn(MemDisk, &Path) -> Self;
    save: fn(&Self, &Snapshot) -> Result<(), Error>;
    load: fn(&Self) -> Result<Snapshot, Error>;
    load_newest_available: fn(&Self, &[SnapshotRecord]) -> Result<Snapshot, Error>;
    remove_orphans: fn(&Self) -> Result<Vec<String>, Error>;
    purge: fn(&Self, usize, u64) -> Result<Vec<String>, Error>;
    release_dbs: fn(&Self, u64) -> Result<Vec<String>, Error>;
    db_path: fn(&Self, u64) -> Result<PathBuf, Error>;
    check_room: fn(&Self, u64) -> Result<(), Error>;
    receive_db: fn(&Self, u64, u64) -> Result<DbFile<MemDisk>, Error>;
} }
methods! { DbFile<MemDisk> {
    write: fn(&mut Self, &[u8]) -> Result<(), Error>;
    finish: fn(Self) -> Result<(PathBuf, u64), Error>;
    abort: fn(Self);
} }
methods! { Scanner<'static> {
    new: fn(&'static [u8], Option<u32>) -> Self;
    crc: fn(&Self) -> Option<u32>;
} }
fields! { Finding { offset: usize, record: Option<Record<'static>>, damage: Option<Reason> } }
fields! { Record { kind: RecordType, crc: u32, data: &'static [u8] } }
variants! { RecordType { Metadata, Entry, State, Crc, Snapshot } }
const _: fn(&MemDisk, &Path) -> Result<bool, Error> = wal::exists;
const _: fn(&MemDisk, &Path, &SnapshotRecord) -> Result<Replay, Error> = wal::open_for_read;
const _: fn(&MemDisk, &Path, u64) -> Result<(Replay, Option<Error>), Error> =
    wal::read_until_damage;
const _: fn(&MemDisk, &Path) -> Result<Vec<SnapshotRecord>, Error> = wal::valid_snapshots;
const _: fn(&MemDisk, &Path, usize) -> Result<Vec<String>, Error> = wal::purge;
const _: fn(u64, u64) -> String = wal::snap::snap_name;
const _: fn(u64) -> String = wal::snap::db_name;
const _: fn(&Snapshot) -> Vec<u8> = wal::snap::encode;
const _: fn(&MemDisk, &Path) -> Result<Snapshot, Error> = wal::snap::read;
const _: u64 = wal::SEGMENT_BYTES;
shared!(Error, Wal<MemDisk>);

#[test]
fn a_log_and_its_snapshot_survive_a_crash() -> Result<(), Box<dyn std::error::Error>> {
    let disk = MemDisk::new();
    let wal_dir = Path::new("/member/wal");
    let snap_dir = Path::new("/member/snap");
    disk.create_dir_all(snap_dir, 0o700)?;
    disk.sync_dir(Path::new("/"))?;
    let options = || Options { segment_bytes: 4096, unsafe_no_fsync: false };
    let metadata = Metadata { node_id: 1, cluster_id: 2 };
    let mut log = Wal::create(disk.clone(), wal_dir, &metadata, options())?;

    let entries =
        [1, 2, 3].map(|index| Entry { term: 1, index, data: "data".into(), ..Entry::default() });
    let hard_state = HardState { term: 1, vote: 1, commit: 3 };
    log.save(&hard_state, &entries, true)?;
    let conf_state = ConfState::from_voters(vec![1]);
    let record = SnapshotRecord { index: 2, term: 1, conf_state: Some(conf_state.clone()) };
    let snapshot = Snapshot {
        data: "state".into(),
        metadata: SnapshotMetadata { conf_state, index: 2, term: 1 },
    };
    Snapshotter::new(disk.clone(), snap_dir).save(&snapshot)?;
    log.save_snapshot(&record)?;

    let disk = disk.crashed();
    let records = wal::valid_snapshots(&disk, wal_dir)?;
    let loaded = Snapshotter::new(disk.clone(), snap_dir).load_newest_available(&records)?;
    assert_eq!(loaded.data, snapshot.data);
    let (_, replay) = Wal::open(disk.clone(), wal_dir, &record, options())?;
    assert_eq!((replay.metadata, replay.hard_state), (metadata, hard_state));
    assert_eq!(replay.entries, entries[2..]);

    let file = disk.open(&wal_dir.join("0000000000000000-0000000000000000.wal"), Open::Read)?;
    let mut segment = vec![0; file.len()? as usize];
    file.read_exact_at(&mut segment, 0)?;
    let records = Scanner::new(&segment, None).filter_map(|finding| finding.record);
    assert_eq!(records.filter(|record| record.kind == RecordType::Entry).count(), 3);
    Ok(())
}
