//! Saving, reopening and purging a WAL, and the errors that it reports.

use std::path::Path;

use std::io::ErrorKind;

use platform::{Call, Disk, Fault, Layer, Layered, MemDisk};
use raft::Entry;
use wal::{Error, Reason, SnapshotRecord, Wal};

use crate::support::{
    DIR, METADATA, create, dir, disk, entry, files, fill, open, options, segments, snapshot, state,
    text, write_file,
};

fn open_at(disk: &MemDisk, from: &SnapshotRecord) -> Result<(Wal<MemDisk>, wal::Replay), Error> {
    Wal::open(disk.clone(), dir(), from, options(4096))
}

#[test]
fn what_is_saved_is_read_back() {
    let disk = disk();
    assert!(!wal::exists(&disk, dir()).expect("no fault"));
    let mut wal = create(&disk, 4096);
    assert!(wal::exists(&disk, dir()).expect("no fault"));
    wal.save(&state(1, 2, 0), &[entry(1, 1, "a"), entry(1, 2, vec![0; 9000])], true)
        .expect("saved");
    wal.save(&state(1, 2, 2), &[], false).expect("saved");
    wal.close().expect("closed");

    let (wal, replay) = open(&disk, 4096).expect("opened");
    assert_eq!(replay.metadata, METADATA);
    assert_eq!(text(&replay), "1 2 2; 1/1:1 1/2:9000");
    assert!(!replay.is_repaired);
    drop(wal);
    let replay = wal::open_for_read(&disk, dir(), &SnapshotRecord::default()).expect("read");
    assert_eq!(text(&replay), "1 2 2; 1/1:1 1/2:9000");
}

#[test]
fn a_later_entry_replaces_those_from_its_index_on() {
    let disk = disk();
    let mut wal = create(&disk, 1 << 20);
    let entries: Vec<Entry> = (1..=5).map(|index| entry(1, index, "")).collect();
    wal.save(&state(1, 1, 1), &entries, true).expect("saved");
    wal.save(&state(2, 1, 1), &[entry(2, 3, "new")], true).expect("saved");
    drop(wal);
    let (_, replay) = open(&disk, 1 << 20).expect("opened");
    assert_eq!(text(&replay), "2 1 1; 1/1:0 1/2:0 2/3:3");
}

/// Entries of an old leader must not come back after a snapshot that has a higher term than they
/// have.
#[test]
fn replaced_entries_do_not_reappear_after_a_snapshot() {
    let old: Vec<Entry> = (1..=9).map(|index| entry(1, index, "")).collect();
    let reopened = |rest: &[(u64, u64)], snapshot_id: (u64, u64), more: &[(u64, u64)]| {
        let disk = disk();
        let mut wal = create(&disk, 1 << 20);
        let entries = |list: &[(u64, u64)]| -> Vec<Entry> {
            list.iter().map(|(term, index)| entry(*term, *index, "")).collect()
        };
        wal.save(&state(1, 1, 1), &old, true).expect("saved");
        wal.save(&state(2, 1, 1), &entries(rest), true).expect("saved");
        let snapshot = snapshot(snapshot_id.0, snapshot_id.1);
        wal.save_snapshot(&snapshot).expect("saved");
        wal.save(&state(2, 1, snapshot_id.1), &entries(more), true).expect("saved");
        drop(wal);
        text(&open_at(&disk, &snapshot).expect("opened").1)
    };
    // The replaced entries begin before the snapshot's index.
    assert_eq!(reopened(&[(2, 3), (2, 4)], (2, 4), &[]), "2 1 4; ");
    assert_eq!(reopened(&[(2, 3), (2, 4)], (2, 4), &[(2, 5)]), "2 1 4; 2/5:0");
    assert_eq!(reopened(&[(2, 3), (2, 4), (2, 5)], (2, 4), &[]), "2 1 4; 2/5:0");
    // The snapshot of a leader replaces a Raft log that has another term at its index.
    assert_eq!(reopened(&[], (2, 6), &[]), "2 1 6; ");
    assert_eq!(reopened(&[], (2, 6), &[(2, 7)]), "2 1 6; 2/7:0");
    // The snapshot was taken of the same Raft log: the entries after it stay.
    assert_eq!(reopened(&[], (1, 6), &[]), "2 1 6; 1/7:0 1/8:0 1/9:0");
    assert_eq!(reopened(&[], (1, 6), &[(2, 8)]), "2 1 6; 1/7:0 2/8:0");
}

#[test]
fn opened_at_a_snapshot() {
    let disk = disk();
    let mut wal = create(&disk, 4096);
    for index in 1..=30 {
        wal.save(&state(1, 1, index), &[entry(1, index, vec![1; 500])], true).expect("saved");
        if index % 10 == 0 {
            wal.save_snapshot(&snapshot(1, index)).expect("saved");
        }
    }
    // This snapshot is beyond the commit index, as after a crash between writing the snapshot
    // record and the hard state.
    wal.save_snapshot(&snapshot(1, 40)).expect("saved");
    drop(wal);
    let valid: Vec<u64> = wal::valid_snapshots(&disk, dir())
        .expect("read")
        .into_iter()
        .map(|snapshot| snapshot.index)
        .collect();
    assert_eq!(valid, [0, 10, 20, 30]);

    let (_, replay) = open_at(&disk, &snapshot(1, 20)).expect("opened");
    let indexes: Vec<u64> = replay.entries.iter().map(|entry| entry.index).collect();
    assert_eq!(indexes, (21..=30).collect::<Vec<_>>());

    let error = |from: &SnapshotRecord| open_at(&disk, from).expect_err("refused").to_string();
    assert_eq!(error(&snapshot(1, 15)), "wal: snapshot not found");
    assert!(
        error(&snapshot(2, 20)).starts_with("wal: snapshot mismatch: in file '0000"),
        "{}",
        error(&snapshot(2, 20))
    );
}

#[test]
fn a_wal_that_begins_with_a_received_snapshot() {
    let disk = disk();
    let mut wal = create(&disk, 4096);
    wal.save_snapshot(&snapshot(3, 1000)).expect("saved");
    wal.save(&state(3, 0, 1000), &[], true).expect("saved");
    fill(&mut wal, 3, 1001..=1020, 500);
    drop(wal);
    let (_, replay) = open_at(&disk, &snapshot(3, 1000)).expect("opened");
    assert_eq!(replay.entries.len(), 20);

    // Read from the beginning, the WAL has a gap. Replay must not allocate a thousand entries for
    // it.
    let err = open_at(&disk, &SnapshotRecord::default()).expect_err("refused");
    assert!(
        matches!(err, Error::Corrupt { reason: Reason::Gap { index: 1001, expected: 1 }, .. }),
        "{err}"
    );
}

#[test]
fn malformed_indexes() {
    for index in [0, 2, u64::MAX] {
        let disk = disk();
        let mut wal = create(&disk, 4096);
        wal.save(&state(1, 1, 0), &[entry(1, index, "")], true).expect("saved");
        wal.save(&state(1, 1, 1), &[entry(1, index, vec![0; 5000])], true).expect("rolled");
        drop(wal);
        let result = open(&disk, 4096).map(|(_, replay)| text(&replay));
        match index {
            0 => assert_eq!(result.expect("before the beginning"), "1 1 1; "),
            _ => assert!(
                matches!(
                    result,
                    Err(Error::Corrupt { reason: Reason::Gap { .. }, .. }
                        | Error::SequenceGap { .. })
                ),
                "{result:?}"
            ),
        }
        let from = SnapshotRecord { index: u64::MAX, ..SnapshotRecord::default() };
        assert!(open_at(&disk, &from).is_err());
    }
}

#[test]
fn a_snapshot_needs_its_members() {
    let disk = disk();
    let mut wal = create(&disk, 4096);
    let without = SnapshotRecord { conf_state: None, ..snapshot(1, 5) };
    assert!(matches!(wal.save_snapshot(&without), Err(Error::MissingConfState(_))));
    wal.save_snapshot(&snapshot(1, 5)).expect("the log can still be used");
}

#[test]
fn only_one_process_can_open_the_wal() {
    let disk = disk();
    let wal = create(&disk, 4096);
    let err = open(&disk, 4096).expect_err("locked");
    assert_eq!(
        err.to_string(),
        format!("fileutil: file already locked: {DIR}/0000000000000000-0000000000000000.wal")
    );
    assert!(matches!(
        Wal::create(disk.clone(), dir(), &METADATA, options(4096)),
        Err(Error::Exists(_))
    ));
    wal::open_for_read(&disk, dir(), &SnapshotRecord::default()).expect("readers need no lock");
    drop(wal);
    open(&disk, 4096).expect("unlocked");
}

#[test]
fn a_lock_and_a_writer_exclude_each_other() {
    let disk = disk();
    drop(wal::lock(&disk, dir()).expect("there is nothing to lock"));
    let mut wal = create(&disk, 4096);
    for index in 1..5 {
        wal.save(&state(1, 1, index), &[entry(1, index, vec![1; 5000])], true).expect("saved");
        wal.release(index + 2);
        assert!(matches!(wal::lock(&disk, dir()), Err(Error::Locked(_))));
    }
    drop(wal);
    let lock = wal::lock(&disk, dir()).expect("unlocked");
    assert!(matches!(open(&disk, 4096), Err(Error::Locked(_))));
    assert!(matches!(wal::lock(&disk, dir()), Err(Error::Locked(_))));
    drop(lock);
    open(&disk, 4096).expect("unlocked");
}

#[test]
fn a_first_segment_that_another_process_writes_is_not_truncated() {
    use platform::{File, Open};
    let disk = disk();
    disk.create_dir_all(dir(), 0o700).expect("no fault");
    let path = dir().join(wal::PREPARED_NAMES[0]);
    write_file(&disk, &path, b"header");
    let other = disk.open(&path, Open::ReadWrite).expect("no fault");
    assert!(other.try_lock().expect("no fault"));
    let created = Wal::create(disk.clone(), dir(), &METADATA, options(4096));
    assert!(matches!(created, Err(Error::Locked(_))));
    assert_eq!(other.len().expect("no fault"), 6);
}

/// A mount point can't be replaced by a rename, and contains `lost+found`; other files in it belong
/// to the user.
#[test]
fn a_directory_that_exists_keeps_its_files() {
    for wal_dir in [dir(), Path::new("relative")] {
        let disk = disk();
        disk.create_dir_all(&wal_dir.join("lost+found"), 0o700).expect("no fault");
        for name in ["notes.txt", "0.tmp"] {
            write_file(&disk, &wal_dir.join(name), b"text");
        }
        let mut wal =
            Wal::create(disk.clone(), wal_dir, &METADATA, options(4096)).expect("created");
        wal.save(&state(1, 1, 0), &[entry(1, 1, "a")], true).expect("saved");
        drop(wal);
        let names = disk.list(wal_dir).expect("no fault");
        assert_eq!(names, ["0000000000000000-0000000000000000.wal", "lost+found", "notes.txt"]);
        let from = SnapshotRecord::default();
        let (_, replay) = Wal::open(disk, wal_dir, &from, options(4096)).expect("opened");
        assert_eq!((replay.metadata, replay.entries.len()), (METADATA, 1));
    }
}

#[test]
fn prepared_segments_alternate_their_names() {
    let disk = disk();
    let names = || disk.list(dir()).expect("no fault");
    let mut wal = create(&disk, 4096);
    let mut tmp = Vec::new();
    for index in 1..=4 {
        wal.prepare_next().expect("prepared");
        wal.prepare_next().expect("prepared");
        tmp.extend(names().into_iter().filter(|name| name.ends_with(".tmp")));
        wal.save(&state(1, 1, 0), &[entry(1, index, vec![0; 5000])], true).expect("rolled");
    }
    assert_eq!(tmp, ["0.tmp", "1.tmp", "0.tmp", "1.tmp"]);
    wal.prepare_next().expect("prepared");
    wal.close().expect("closed");
    assert_eq!(names().len(), 5);
    assert!(names().iter().all(|name| name.ends_with(".wal")));

    // A file that was left by a crash is truncated and reused.
    write_file(&disk, &dir().join("0.tmp"), &[0xff; 5000]);
    let (mut wal, _) = open(&disk, 4096).expect("opened");
    wal.save(&state(1, 1, 0), &[entry(1, 5, vec![0; 5000])], true).expect("rolled");
    drop(wal);
    let (_, replay) = open(&disk, 4096).expect("opened");
    assert_eq!(replay.entries.len(), 5);
}

#[test]
fn released_segments_are_purged() {
    let disk = disk();
    let mut wal = create(&disk, 4096);
    fill(&mut wal, 1, 1..=60, 700);
    let count = segments(&disk).len();
    assert_eq!(count, 11);
    assert!(wal::purge(&disk, dir(), 5).expect("no fault").is_empty(), "all are locked");

    // Segments begin at 0, 7, 13, 19, 25, 31, ...; entry 20 is in the one that begins at 19.
    wal.release(20);
    let removed = wal::purge(&disk, dir(), 5).expect("no fault");
    assert_eq!(
        removed,
        [
            "0000000000000000-0000000000000000.wal",
            "0000000000000001-0000000000000007.wal",
            "0000000000000002-000000000000000d.wal",
        ]
    );
    wal.release(60);
    assert_eq!(wal::purge(&disk, dir(), 5).expect("no fault").len(), 3);
    assert_eq!(segments(&disk).len(), 5);
    wal.release(u64::MAX);
    wal.save(&state(1, 1, 61), &[entry(1, 61, "")], true).expect("the last one stays open");
    assert_eq!(wal::purge(&disk, dir(), 1).expect("no fault").len(), 4);
    assert!(wal::purge(&disk, dir(), 0).expect("no fault").is_empty(), "still written to");
}

#[test]
fn a_purge_of_which_a_power_failure_has_undone_a_part() {
    let disk = disk();
    let mut wal = create(&disk, 4096);
    for index in 1..=40 {
        wal.save(&state(1, 1, index), &[entry(1, index, vec![0; 700])], true).expect("saved");
        if index == 30 {
            wal.save_snapshot(&snapshot(1, 30)).expect("saved");
        }
    }
    drop(wal);
    // The third segment is gone, while the first two still exist or have come back.
    disk.remove(&segments(&disk)[2]).expect("no fault");
    let records =
        wal::valid_snapshots(&disk, dir()).expect("what is before the gap does not count");
    assert_eq!(records, [snapshot(1, 30)]);
    let (_, replay) = open_at(&disk, &records[0]).expect("the rest is whole");
    assert_eq!(replay.entries.len(), 10);
}

#[test]
fn a_missing_segment() {
    let disk = disk();
    let mut wal = create(&disk, 4096);
    fill(&mut wal, 1, 1..=30, 700);
    drop(wal);
    let paths = segments(&disk);
    let expect = |text: &str| {
        assert_eq!(open(&disk, 4096).expect_err("refused").to_string(), text);
    };
    disk.remove(&paths[2]).expect("no fault");
    expect("wal: file sequence numbers (starting from 0) do not increase continuously");
    disk.remove(&paths[0]).expect("no fault");
    expect("wal: file not found which matches the snapshot index '0'");
    for path in segments(&disk) {
        disk.remove(&path).expect("no fault");
    }
    expect("wal: file not found");
    // Files with other names are not segments.
    write_file(&disk, &dir().join("0000000000000000-000000000000000g.wal"), b"");
    write_file(&disk, &dir().join("0-0.wal"), b"");
    expect("wal: file not found");
}

#[test]
fn segments_of_two_members() {
    let one = disk();
    let other = disk();
    let write = |disk: &MemDisk, metadata: &wal::Metadata| {
        let mut wal = Wal::create(disk.clone(), dir(), metadata, options(4096)).expect("created");
        fill(&mut wal, 1, 1..=10, 700);
    };
    write(&one, &METADATA);
    write(&other, &wal::Metadata { node_id: 1, ..METADATA });
    let (path, bytes) = files(&other).remove(1);
    write_file(&one, &path, &bytes);
    // The mismatch of the checksums is found before that of the metadata.
    let err = open(&one, 4096).expect_err("refused");
    assert!(
        err.to_string().contains("crc mismatch")
            && err
                .to_string()
                .ends_with("in file '0000000000000001-0000000000000007.wal' at position: 0"),
        "{err}"
    );
}

#[test]
fn a_wal_opens_on_a_disk_that_no_longer_has_the_space_of_its_last_segment() {
    const SEGMENT: u64 = 16_000;
    let disk = disk();
    let mut wal = create(&disk, SEGMENT);
    fill(&mut wal, 1, 1..=5, 50);
    wal.close().expect("closed");
    disk.set_capacity(Some(SEGMENT / 2));
    for last in [5, 6] {
        let from = SnapshotRecord::default();
        let (mut wal, replay) =
            Wal::open(disk.clone(), dir(), &from, options(SEGMENT)).expect("opened");
        assert_eq!(replay.entries.len() as u64, last);
        fill(&mut wal, 1, last + 1..=last + 1, 50);
        wal.close().expect("closed");
    }
}

#[test]
fn no_purge_takes_what_startup_needs_while_the_commit_index_lags_behind_a_snapshot() {
    const SEGMENT: u64 = 1000;
    for must_sync in [false, true] {
        let disk = disk();
        let mut wal = create(&disk, SEGMENT);
        for index in 1..=60 {
            wal.save(&state(1, 1, index - 1), &[entry(1, index, vec![1; 50])], true)
                .expect("saved");
        }
        wal.save_snapshot(&snapshot(1, 60)).expect("recorded");
        wal.release(60);
        wal.save(&state(1, 1, 60), &[], must_sync).expect("saved");
        let is_purged = wal::purge_oldest(&disk, dir(), wal.snapshot_index()).expect("no fault");
        let purged = wal::purge(&disk, dir(), 1).expect("no fault");
        assert_eq!((is_purged, !purged.is_empty()), (must_sync, must_sync));
        let from = wal::valid_snapshots(&disk, dir()).expect("read").pop().unwrap_or_default();
        assert_eq!(from.index, wal.snapshot_index());
        wal::open_for_read(&disk, dir(), &from).expect("a start");
    }
}

#[test]
fn a_wal_that_defers_its_segments_works_on_any_disk_that_holds_the_first() {
    const SEGMENT: u64 = 16_000;
    for (capacity, is_short) in [(17_000, true), (17_000, false), (33_000, false)] {
        let disk = disk();
        let mut wal = create(&disk, SEGMENT);
        wal.prepare_next().expect("prepared");
        wal.defer_next(is_short).expect("deferred");
        assert_eq!(disk.used(), SEGMENT);
        disk.set_capacity(Some(capacity));
        for index in 1..=600 {
            fill(&mut wal, 1, index..=index, 50);
            if segments(&disk).len() > 1 {
                wal.save_snapshot(&snapshot(1, index)).expect("recorded");
                wal.release(index);
                wal::purge_oldest(&disk, dir(), index).expect("no fault");
            }
        }
        assert!(!is_short || disk.used() <= SEGMENT / 2, "{} bytes", disk.used());
        let from = snapshot(1, wal.snapshot_index());
        wal.close().expect("closed");
        let (_, replay) = Wal::open(disk, dir(), &from, options(SEGMENT)).expect("opened");
        assert_eq!(from.index + replay.entries.len() as u64, 600);
    }
}

#[test]
fn the_segments_that_startup_needs_stay_also_without_their_locks() {
    for recorded in 1..=40 {
        let disk = disk();
        let mut wal = create(&disk, 4096);
        fill(&mut wal, 1, 1..=recorded, 500);
        wal.save_snapshot(&snapshot(1, recorded)).expect("recorded");
        fill(&mut wal, 1, recorded + 1..=50, 500);
        assert!(!wal::purge_oldest(&disk, dir(), recorded).expect("no fault"), "all are locked");
        wal.close().expect("closed");
        while wal::purge_oldest(&disk, dir(), recorded).expect("no fault") {}
        let opened = Wal::open(disk, dir(), &snapshot(1, recorded), options(4096));
        assert_eq!(opened.expect("opened").1.entries.len() as u64, 50 - recorded);
    }
}

/// The first failure poisons the WAL: a second fsync could succeed although the first lost pages.
#[test]
fn nothing_is_retried() {
    for after in 0..2 {
        let disk = disk();
        let mut wal = create(&disk, 4096);
        disk.set_fault(Some(Fault { after, error: ErrorKind::StorageFull }));
        let err = wal.save(&state(1, 1, 0), &[entry(1, 1, "a")], true).expect_err("disk full");
        assert!(
            matches!(&err, Error::Io { source, .. } if source.kind() == ErrorKind::StorageFull)
        );
        disk.set_fault(None);
        assert!(matches!(wal.save(&state(1, 1, 0), &[], true), Err(Error::Poisoned)));
        assert!(matches!(wal.save_snapshot(&snapshot(1, 1)), Err(Error::Poisoned)));
        assert!(matches!(wal.prepare_next(), Err(Error::Poisoned)));
        assert!(matches!(wal.sync(), Err(Error::Poisoned)));
        assert!(matches!(wal.close(), Err(Error::Poisoned)));
    }
}

#[test]
fn without_sync_a_save_writes_nothing() {
    let disk = disk();
    let mut wal = create(&disk, 1 << 20);
    let before = disk.operations();
    for commit in 1..100 {
        wal.save(&state(1, 1, commit), &[], false).expect("saved");
    }
    assert_eq!(disk.operations(), before);
    wal.save(&state(1, 1, 100), &[entry(1, 1, "a"), entry(1, 2, "b")], true).expect("saved");
    assert_eq!(disk.operations(), before + 2, "one write and one sync");
    wal.save(&state(0, 0, 0), &[], false).expect("nothing to save");
    assert_eq!(disk.operations(), before + 2);
    assert!(wal.bytes_written() > 0);
}

#[test]
fn only_the_newest_copies_of_torn_segments_stay() {
    let disk = disk();
    let _wal = create(&disk, 4096);
    let name = |number: u64| format!("{number:016x}-{number:016x}.wal.broken");
    for number in 0..4 {
        write_file(&disk, &dir().join(name(number)), b"torn");
    }
    assert_eq!(wal::purge(&disk, dir(), 2).expect("no fault"), [name(1), name(0)]);
    assert_eq!(wal::purge(&disk, dir(), 0).expect("no fault"), [name(2)]);
}

/// Fails the fsync of the directory that is this many levels above the WAL's directory.
#[derive(Clone, Debug)]
struct FailingParent(usize, ErrorKind);

impl Layer for FailingParent {
    fn before(&self, path: &Path, call: Call<'_>) -> std::io::Result<()> {
        let is_parent = call == Call::SyncDir && Some(path) == dir().ancestors().nth(self.0);
        if is_parent { Err(self.1.into()) } else { Ok(()) }
    }
}

#[test]
fn a_parent_that_cannot_be_fsynced_is_accepted_unless_its_disk_fails() {
    for (error, is_accepted) in [
        (ErrorKind::InvalidInput, true),
        (ErrorKind::PermissionDenied, true),
        (ErrorKind::ReadOnlyFilesystem, true),
        (ErrorKind::Unsupported, true),
        (ErrorKind::StorageFull, false),
        (ErrorKind::Other, false),
    ] {
        let failing = |disk| Layered::new(disk, FailingParent(1, error));
        let is_created = Wal::create(failing(disk()), dir(), &METADATA, options(4096)).is_ok();
        let disk = disk();
        drop(create(&disk, 4096));
        let start = SnapshotRecord::default();
        let is_opened = Wal::open(failing(disk), dir(), &start, options(4096)).is_ok();
        assert_eq!([is_created, is_opened], [is_accepted; 2], "{error}");
    }
}

#[test]
fn an_interrupted_creation_leaves_no_wal_below_a_directory_that_is_not_durable() {
    for level in 1..dir().ancestors().count() {
        let disk = disk();
        let failing = Layered::new(disk.clone(), FailingParent(level, ErrorKind::Other));
        assert!(Wal::create(failing, dir(), &METADATA, options(4096)).is_err(), "level {level}");
        assert!(!wal::exists(&disk, dir()).expect("no fault"), "level {level}");
        drop(create(&disk, 4096));
    }
}

/// Fails each listing of a directory.
#[derive(Clone, Debug)]
struct Unlistable;

impl Layer for Unlistable {
    fn before(&self, _: &Path, call: Call<'_>) -> std::io::Result<()> {
        if call == Call::List { Err(ErrorKind::OutOfMemory.into()) } else { Ok(()) }
    }
}

#[test]
fn a_directory_that_cannot_be_listed_is_not_taken_for_an_empty_one() {
    let disk = disk();
    fill(&mut create(&disk, 4096), 1, 1..=3, 10);
    let before = disk.fingerprint();
    let unlistable = Layered::new(disk.clone(), Unlistable);
    assert!(matches!(wal::exists(&unlistable, dir()), Err(Error::Io { .. })));
    let created = Wal::create(unlistable, dir(), &METADATA, options(4096));
    assert!(matches!(created, Err(Error::Io { .. })));
    assert_eq!(disk.fingerprint(), before);
}
