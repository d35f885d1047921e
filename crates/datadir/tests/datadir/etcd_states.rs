//! The files that a killed etcd leaves, and the snapshots that it sends.

use cluster::Version;
use datadir::Boot;
use datadir::boot::{Error, Start};
use datadir::received::{self, Rejection};
use datadir::survey::Refusal;
use platform::{Disk, Fault, MemDisk, Survival};
use raft::ConfChangeType::{AddNode, RemoveNode};
use raft::{ConfState, Entry, HardState, Message, MessageType, Snapshot, SnapshotMetadata};
use testkit::data_dir::history::{History, as_of_etcd, change};
use testkit::data_dir::startup::{contents, database, files, open, options, restart, verify};
use wal::Wal;

const RELEASES: [Version; 2] = [Version::new(3, 6, 0), Version::new(3, 7, 0)];

/// Member 3 is replaced by member 4 in entries 8 and 9.
fn history() -> History {
    let replaced = History::bootstrapped(&[1, 2, 3]).puts("abc", "1").in_term(4).puts("d", "1");
    replaced.change(RemoveNode, 3).change(AddNode, 4).puts("e", "1")
}

fn voters_at(index: usize) -> Vec<u64> {
    match index {
        ..8 => vec![1, 2, 3],
        8 => vec![1, 2],
        _ => vec![1, 2, 4],
    }
}

/// A disk with the database that this release has after `applied` entries.
fn database_of(release: Option<Version>, applied: usize) -> MemDisk {
    let disk = history().database(applied);
    as_of_etcd(change(disk, |backend| cluster::save_storage_version(release, backend)))
}

fn with_wal(disk: MemDisk, state: HardState, entries: &[Entry]) -> MemDisk {
    let ids = wal::Metadata { node_id: 1, cluster_id: 9 };
    let mut log = Wal::create(disk.clone(), "/wal".as_ref(), &ids, options().log).expect("a WAL");
    log.save(&state, entries, true).expect("saved");
    disk
}

/// Checks that the log begins after this entry of the history, with its members.
#[track_caller]
fn assert_continues_at(disk: &MemDisk, index: usize) -> HardState {
    let loaded = restart(disk, &Start::Ordinary).expect("a member");
    let Boot::Restart { hard_state, before_first, entries, conf_state, applied } = loaded.boot
    else {
        panic!("no restart")
    };
    let last = history().entries[index - 1].id();
    assert_eq!((before_first, applied, hard_state.commit), (last, last.index, last.index));
    assert_eq!((conf_state.voters, entries), (voters_at(index), Vec::new()));
    assert!(hard_state.term >= last.term);
    hard_state
}

#[test]
fn a_database_that_etcd_has_left_ahead_of_its_wal_becomes_a_snapshot() {
    let entries = history().entries;
    for release in RELEASES.map(Some).into_iter().chain([None]) {
        for logged in [0, 3, 5] {
            for applied in 6..=entries.len() {
                let state = match logged {
                    0 => HardState::default(),
                    _ => HardState { term: 2, vote: 2, commit: 3 },
                };
                let disk = with_wal(database_of(release, applied), state, &entries[..logged]);
                assert_eq!(verify(&disk).expect("accepted").len(), 0);
                for _start in 0..2 {
                    let vote = assert_continues_at(&disk, applied).vote;
                    assert_eq!(vote, if applied == 6 { state.vote } else { raft::NONE });
                }
                assert_eq!(verify(&disk).expect("accepted").len(), 0);
            }
        }
    }
}

#[test]
fn a_database_ahead_of_its_wal_can_be_forced_only_after_an_ordinary_start() {
    let state = HardState { term: 2, vote: 2, commit: 3 };
    let disk = with_wal(database_of(Some(RELEASES[1]), 7), state, &history().entries[..5]);
    assert!(matches!(open(&disk, &Start::Forced), Err(Error::Force(_))));
    assert_continues_at(&disk, 7);
    assert!(open(&disk, &Start::Forced).is_ok());
}

#[test]
fn entries_that_etcd_was_about_to_overwrite_are_dropped() {
    // The uncommitted entries may have an earlier or a later term than those that replace them.
    for stale_term in [3, 5] {
        let common = History::bootstrapped(&[1, 2, 3]).puts("abc", "1");
        let stale = common.in_term(stale_term).puts("vwxyz", "never committed");
        for applied in 7..=10 {
            let state = HardState { term: stale_term, vote: 1, commit: 5 };
            let disk = with_wal(database_of(Some(RELEASES[1]), applied), state, &stale.entries);
            for _start in 0..2 {
                assert_eq!(assert_continues_at(&disk, applied).term, stale_term.max(4));
            }
        }
    }
}

#[test]
fn a_power_failure_while_the_database_is_recorded_loses_nothing() {
    for after in 0.. {
        let state = HardState { term: 2, vote: 2, commit: 4 };
        let disk = with_wal(database_of(Some(RELEASES[0]), 9), state, &history().entries[..5]);
        disk.set_fault(Some(Fault { after, error: std::io::ErrorKind::Other }));
        let is_complete = open(&disk, &Start::Ordinary).is_ok();
        for survival in [Survival::Nothing, Survival::All] {
            assert_continues_at(&disk.crashed_with(survival, |_| 0), 9);
        }
        if is_complete {
            return;
        }
    }
}

#[test]
fn a_bootstrap_that_etcd_has_applied_but_not_written_is_redone() {
    for logged in 0..=3 {
        for applied in 1..=3 {
            let disk = database_of(None, applied);
            let disk = with_wal(disk, HardState::default(), &history().entries[..logged]);
            let (opened, state) = open(&disk, &Start::Ordinary).expect("accepted");
            assert!(state.is_none());
            assert_eq!(opened.backend.consistent_index().index, 0);
            let (members, removed) = cluster::load_members(&opened.backend.reader()).expect("read");
            assert!(members.is_empty() && removed.is_empty());
        }
    }
}

#[test]
fn a_wal_that_no_crash_explains_is_refused() {
    let refusal = |disk: MemDisk, entries: &[Entry]| {
        let disk = with_wal(disk, HardState { term: 2, vote: 1, commit: 4 }, &entries[..4]);
        let before = contents(&disk);
        let Err(Error::Refused(refusal)) = open(&disk, &Start::Ordinary) else { panic!("started") };
        assert!(contents(&disk) == before);
        refusal
    };
    let entries = history().entries;
    assert!(matches!(refusal(history().database(7), &entries), Refusal::Ahead { .. }));

    let alone = History::bootstrapped(&[1]).puts("abcdef", "1");
    let disk = as_of_etcd(alone.database(7));
    assert!(matches!(refusal(disk, &alone.entries), Refusal::Ahead { .. }));

    let disk = database_of(Some(RELEASES[1]), 7);
    let metadata = SnapshotMetadata { index: 6, term: 2, ..SnapshotMetadata::default() };
    files(&disk).snapshotter().save(&Snapshot { metadata, ..Snapshot::default() }).expect("saved");
    assert!(matches!(refusal(disk, &entries), Refusal::Ahead { .. }));

    let disk = as_of_etcd(History::bootstrapped(&[5, 6]).puts("abcdef", "1").database(7));
    assert!(matches!(refusal(disk, &entries), Refusal::Foreign(_)));

    // etcd 3.4 stores no term.
    let disk = change(database_of(None, 7), |backend| {
        backend.put(backend::Bucket::Meta, b"term", vec![0; 8].into());
        backend.set_consistent_index(7, 0);
    });
    let refusal = refusal(as_of_etcd(disk), &entries);
    assert!(refusal.to_string().starts_with("this directory needs etcd once more"), "{refusal}");
}

/// The message with which a leader of term 5 labels a snapshot at this index.
fn labelled(index: usize) -> Message {
    let (backend, _) = database(&history().database(index));
    let cluster = cluster::Cluster::restore(&backend).expect("members");
    let metadata = SnapshotMetadata {
        conf_state: ConfState::from_voters(voters_at(index)),
        index: index as u64,
        term: history().entries[index - 1].term,
    };
    let snapshot = Some(Box::new(Snapshot { data: cluster.v2_snapshot(), metadata }));
    Message { msg_type: MessageType::Snap, from: 2, to: 1, term: 5, snapshot, ..Message::default() }
}

/// Checks the database on this disk as that of a snapshot.
fn receive(disk: &MemDisk, message: Message) -> Result<SnapshotMetadata, Rejection> {
    let message = received::check(&files(disk), &files(disk).database_path(), message)?;
    Ok(message.snapshot.expect("a snapshot").metadata)
}

#[test]
fn a_snapshot_is_taken_at_the_index_of_its_database() {
    let entries = history().entries;
    for release in RELEASES.map(Some).into_iter().chain([None]) {
        for applied in 6..=entries.len() {
            let disk = database_of(release, applied);
            for label in 5..=entries.len() {
                let result = receive(&disk, labelled(label));
                if label > applied {
                    assert!(matches!(result, Err(Rejection::Position { .. })));
                    continue;
                }
                let metadata = result.expect("accepted");
                assert_eq!(metadata.entry_id(), entries[applied - 1].id());
                assert_eq!(metadata.conf_state.voters, voters_at(applied), "{release:?} {label}");
            }
        }
    }
}

#[test]
fn the_members_that_an_old_leader_has_stored_wrongly_are_corrected() {
    let without_member = |backend: &mut backend::Backend| {
        backend.delete(backend::Bucket::Members, b"2");
    };
    let disk = change(database_of(None, 9), without_member);
    for label in [7, 9] {
        assert_eq!(receive(&disk, labelled(label)).expect("accepted").conf_state.voters, [1, 2, 4]);
    }
}

#[test]
fn a_database_that_etcd_has_saved_under_too_low_an_index_is_not_installed() {
    let disk = database_of(Some(RELEASES[1]), 7);
    let snapshotter = files(&disk).snapshotter();
    let (_, later) = contents(&database_of(Some(RELEASES[1]), 9)).pop().expect("the database");
    let mut file = snapshotter.receive_db(7, 0).expect("a file");
    file.write(&later).expect("written");
    let (path, _) = file.finish().expect("saved");
    receive(&disk, labelled(7)).expect("accepted");
    assert!(!disk.exists(&path).expect("a directory"));
}

#[test]
fn v2_keys_count_only_in_a_directory_that_etcd_3_5_has_left() {
    let put = |path: &str| [b"\x08\x07\x12\x03PUT\x1a\x04", path.as_bytes()].concat();
    let history = ["/0/a", "/1/b", "/2/c"]
        .into_iter()
        .fold(history(), |history, path| history.push(raft::EntryType::Normal, put(path)));
    let keys = |disk| {
        let disk = history.beside(disk, 0);
        let prepared = datadir::boot::prepare(&files(&disk), &Start::Ordinary).expect("accepted");
        prepared.v2_keys().expect("keys")
    };
    let at_3_5 = || {
        let disk = history.database(history.entries.len());
        change(disk, |backend| cluster::save_storage_version(None, backend))
    };
    assert_eq!(keys(as_of_etcd(at_3_5())), ["/b"]);
    assert_eq!(keys(at_3_5()), [""; 0]);
}
