//! Starts on a WAL beside a database from another moment, or from another cluster.

use std::collections::BTreeSet;
use std::io::ErrorKind;

use api::etcdserverpb as pb;
use backend::Bucket;
use datadir::StateFile;
use datadir::boot::{Error, Start};
use datadir::findings::Confirmation;
use datadir::flaw::{Flaw, FlawSearch};
use datadir::invariants::Finding;
use datadir::origin::{Origin, restored_cluster_id};
use datadir::survey::{Mismatch, Refusal};
use platform::{Disk, Fault, File, MemDisk, Open, Survival};
use raft::{ConfChangeType, Entry, EntryType};
use testkit::data_dir::history::{History, as_of_etcd, change, put};
use testkit::data_dir::startup::{
    contents, database, files, open, restart, restore_applier, verify,
};

#[test]
fn only_a_wal_with_the_whole_history_shows_a_put_that_nobody_made() {
    let history = History::bootstrapped(&[1, 2, 3]).puts("ab", "old").txn("v").puts("a", "new");
    let changed = History::bootstrapped(&[1, 2, 3]).puts("ab", "old").txn("w").puts("a", "new");
    let former_term =
        Vec::from_iter(history.entries[..6].iter().map(|entry| Entry { term: 1, ..entry.clone() }));
    for (stored, before, snapshot, committed, expected) in [
        (&history, &history.entries[..0], 0, 7, None),
        (&changed, &history.entries[..0], 0, 7, Some(4)),
        (&changed, &history.entries[..6], 6, 7, Some(4)),
        // The WAL ends early, has a gap, or has entries that a snapshot has replaced.
        (&changed, &history.entries[..0], 0, 8, None),
        (&changed, &history.entries[..4], 6, 7, None),
        (&changed, &former_term[..], 6, 7, None),
    ] {
        let disk = history.beside_with(stored.database(7), before, snapshot);
        let reader = mvcc::Store::read_only(database(&disk).0.reader()).expect("a store");
        let search = FlawSearch { confirmation: None, revision: 5, reads_wal: true };
        let found = search.run(&files(&disk), &reader, committed);
        assert_eq!(
            found,
            expected.map(Flaw::UnloggedPut),
            "{} {snapshot} {committed}",
            before.len()
        );
    }
}

#[test]
fn the_bump_of_a_forced_start_is_no_put_that_nobody_made() {
    let history = History::bootstrapped(&[1, 2, 3]).puts("ab", "1");
    let disk = history.beside(history.database(4), 0);
    let committed = restart(&disk, &Start::Forced).expect("a member").snapshot_index;
    let reader = mvcc::Store::read_only(database(&disk).0.reader()).expect("a store");
    let revision = 3 + mvcc::DEFAULT_BUMP;
    assert_eq!(reader.current_revision(), revision);
    let search = FlawSearch { confirmation: None, revision, reads_wal: true };
    assert_eq!(search.run(&files(&disk), &reader, committed), None);
}

#[test]
fn a_confirmation_and_the_wal_since_then_show_any_changed_value() {
    let history = |old, new| {
        let keeping = pb::PutRequest { ignore_value: true, ..put(b'a', "") };
        History::bootstrapped(&[1, 2, 3]).puts("ab", old).put(keeping).puts("c", new)
    };
    let logged = history("old", "new");
    let reader_of = |disk: &MemDisk| mvcc::Store::read_only(database(disk).0.reader());
    let (hash, _) = reader_of(&logged.database(7)).and_then(|it| it.hash_kv(3)).expect("a hash");
    // The WAL lacks the entries up to the snapshot.
    for (stored, snapshot, expected) in [
        (history("old", "new"), 5, None),
        (history("odd", "new"), 5, Some(Flaw::ChangedHash(3))),
        (history("old", "now"), 5, Some(Flaw::UnloggedPut(5))),
        (history("old", "new"), 6, None),
        (history("old", "now"), 6, None),
    ] {
        let disk = logged.beside_with(stored.database(7), &[], snapshot);
        let confirmation = Some(Confirmation { hash, index: 5 });
        let search = FlawSearch { confirmation, revision: 5, reads_wal: true };
        let found = search.run(&files(&disk), &reader_of(&disk).expect("a store"), 7);
        assert_eq!(found, expected, "{snapshot}");
    }
}

/// Removes the record of the last request, as any commit by etcd or by a tool does.
fn without_request(disk: MemDisk) -> MemDisk {
    database(&disk).1.repeat_commit().expect("a commit");
    disk
}

/// The state of the database after startup.
#[derive(Debug, PartialEq)]
struct Started {
    applied: u64,
    hash: mvcc::KvHash,
    page_size: u32,
}

fn start(disk: &MemDisk) -> Result<Started, Error> {
    let (opened, _) = open(disk, &Start::Ordinary)?;
    let store = mvcc::Store::read_only(opened.backend.reader()).expect("a store");
    Ok(Started {
        applied: opened.backend.consistent_index().index,
        hash: store.hash_kv(0).expect("a hash").0,
        page_size: opened.storage.committer.view().page_size(),
    })
}

/// Checks that the start is refused as a tool predicts, and changes no file.
#[track_caller]
fn rejection(disk: &MemDisk) -> Refusal {
    let before = contents(disk);
    let Err(Error::Refused(refusal)) = start(disk) else { panic!("no refusal") };
    assert!(contents(disk) == before, "{refusal}");
    assert_eq!(verify(disk).expect_err("a refusal").to_string(), refusal.to_string());
    refusal
}

#[test]
fn the_database_of_any_earlier_moment_starts() {
    use pb::alarm_request::AlarmAction::{Activate, Deactivate};
    let deletion = pb::DeleteRangeRequest { key: "a".into(), ..Default::default() };
    let compaction = pb::CompactionRequest { revision: 5, physical: false };
    let history = History::bootstrapped(&[7])
        .puts("aba", "1")
        .txn("2")
        .put(pb::PutRequest { lease: 404, ..put(b'c', "fails") })
        .request(pb::InternalRaftRequest { delete_range: Some(deletion), ..Default::default() })
        .request(pb::InternalRaftRequest { compaction: Some(compaction), ..Default::default() })
        .change(ConfChangeType::AddNode, 1)
        .change(ConfChangeType::RemoveNode, 7)
        .in_term(3)
        .no_space(Activate)
        .puts("d", "fails")
        .no_space(Deactivate)
        .puts("ef", "3");
    let last = history.entries.len();
    for snapshot in [0, 4, last] {
        for applied in 1..=last {
            let disk = history.beside(history.database(applied), snapshot);
            let needs_replay =
                matches!(verify(&disk).expect("accepted")[..], [Finding::NeedsReplay(_)]);
            assert_eq!(needs_replay, applied < snapshot, "{applied} {snapshot}");
            let expected = start(&history.beside(history.database(applied.max(snapshot)), 0));
            let expected = expected.expect("a start");
            assert_eq!(start(&disk).expect("a start"), expected);
            let of_etcd = history.beside(without_request(history.database(applied)), snapshot);
            assert_eq!(start(&of_etcd).expect("a start"), expected);
            assert!(verify(&disk).is_ok_and(|findings| findings.is_empty()), "{:?}", verify(&disk));
        }
    }
}

#[test]
fn a_term_that_etcd_has_stored_apart_from_its_index_is_taken_from_the_wal() {
    let before = History::bootstrapped(&[1]).puts("ab", "1");
    let first = before.entries.len() + 1;
    let former_term = before.entries[first - 2].term;
    let history = before.in_term(9).push(EntryType::Normal, Vec::new()).puts("cd", "2");
    for (applied, term, is_torn) in [
        (first, former_term, true),
        (first - 1, 9, true),
        (first + 1, former_term, false),
        (first - 2, 9, false),
        (first, 5, false),
    ] {
        let disk = history.database(applied);
        let (mut backend, mut committer) = database(&disk);
        backend.set_consistent_index(applied as u64, term);
        committer.commit(backend.freeze().expect("a batch")).expect("a commit");
        drop((backend, committer));
        let disk = history.beside(without_request(disk), 0);
        if is_torn {
            let (opened, state) = open(&disk, &Start::Ordinary).expect("a start");
            let loaded =
                opened.resume(state.expect("a state"), &Start::Ordinary).expect("a member");
            assert_eq!(loaded.backend.consistent_index().term, history.entries[applied - 1].term);
        } else {
            assert!(matches!(rejection(&disk), Refusal::Foreign(Mismatch::Term { .. })));
        }
    }
}

#[test]
fn a_power_failure_during_a_replay_loses_nothing() {
    let history = History::bootstrapped(&[1]).puts("abcdef", "1");
    let expected = start(&history.beside(history.database(6), 6)).expect("a start");
    for after in 0.. {
        let disk = history.beside(history.database(3), 6);
        disk.set_fault(Some(Fault { after, error: ErrorKind::Other }));
        let is_complete = open(&disk, &Start::Ordinary).is_ok();
        for survival in [Survival::Nothing, Survival::All] {
            let crashed = disk.crashed_with(survival, |_| 0);
            assert_eq!(start(&crashed).expect("a start"), expected, "after {after} operations");
        }
        if is_complete {
            return;
        }
    }
}

#[test]
fn nothing_is_replayed_without_proof() {
    let common = History::bootstrapped(&[1]).txn("1").txn("2");
    let deposed = common.clone().puts("xyz", "never committed");
    let history = common.in_term(3).puts("abcd", "1");
    let twin = History::bootstrapped(&[1]).txn("1").txn("other");
    let same_end = History::bootstrapped(&[1]).txn("other").txn("2");
    for disk in [
        // A leader's snapshot has skipped entries, or replaced them.
        history.beside_with(history.database(3), &history.entries[..4], 6),
        history.beside_with(history.database(3), &deposed.entries, 6),
        history.beside(history.database(0), 6),
        history.beside(without_request(twin.database(3)), 6),
        history.beside(without_request(same_end.database(3)), 6),
    ] {
        assert!(matches!(rejection(&disk), Refusal::Behind { .. }));
    }
}

#[test]
fn a_database_newer_than_the_wal_is_rejected() {
    let earlier = History::bootstrapped(&[1]).puts("ab", "1");
    let later =
        earlier.clone().change(ConfChangeType::AddNode, 2).change(ConfChangeType::RemoveNode, 1);
    for snapshot in [0, 2] {
        let error = rejection(&earlier.beside(later.database(5), snapshot));
        assert!(matches!(error, Refusal::Ahead { applied: 5, last: 3 }), "{error}");
    }
}

#[test]
fn the_database_of_another_cluster_is_rejected_at_any_index() {
    let local = History::bootstrapped(&[1]).puts("abcdef", "1");
    for other in [
        History::bootstrapped(&[2]).puts("abcdefg", "1"),
        History::bootstrapped(&[1]).in_term(3).puts("abcdefg", "1"),
        History::twin(&[1]).puts("abcdefg", "1"),
        History::twin(&[1]).puts("ABCDEFG", "2"),
    ] {
        for snapshot in [0, 5, 7] {
            for applied in [3, 6, 7] {
                let disk = local.beside(other.database(applied), snapshot);
                assert!(matches!(rejection(&disk), Refusal::Foreign(_)));
            }
            rejection(&local.beside(other.database(8), snapshot));
        }
    }
}

#[test]
fn the_last_request_tells_twins_apart_whatever_they_have_written() {
    let workloads: [fn(History) -> History; 4] = [
        |history| history.txn("1"),
        |history| history.put(pb::PutRequest { lease: 404, ..put(b'a', "fails") }),
        |history| history.no_space(pb::alarm_request::AlarmAction::Activate).puts("a", "fails"),
        |history| history.puts("a", "1").in_term(3).push(EntryType::Normal, Vec::new()),
    ];
    for workload in workloads {
        let local = workload(History::bootstrapped(&[1, 2, 3]));
        let last = local.entries.len();
        for snapshot in [0, 3, last] {
            let disk = local.beside(workload(History::twin(&[1, 2, 3])).database(last), snapshot);
            assert!(matches!(rejection(&disk), Refusal::Foreign(Mismatch::Request(_))));
            database(&disk).1.defrag().expect("a copy");
            assert!(matches!(rejection(&disk), Refusal::Foreign(Mismatch::Request(_))));
            start(&local.beside(local.database(last), snapshot)).expect("its own database");
        }
    }
}

#[test]
fn a_restore_forgets_the_last_request_of_the_backup() {
    let backup = History::twin(&[1]).txn("old").database(2);
    let restored = change(backup, |backend| backend.set_consistent_index(1, 1));
    let applied = change(restored, |backend| backend.set_consistent_index(2, 2));
    start(&History::bootstrapped(&[1]).puts("ab", "1").beside(applied, 1)).expect("a start");
}

/// The database after all entries of `history`, as a restore for `members` leaves it.
fn restored(history: &History, members: u64) -> MemDisk {
    let database = history.database(history.entries.len());
    without_request(change(database, |backend| backend.set_consistent_index(members, 1)))
}

/// Starts apply, and determines the origin.
fn origin(disk: &MemDisk) -> Option<Origin> {
    let loaded = restart(disk, &Start::Ordinary).expect("a member");
    let applier = restore_applier(&loaded).expect("a state");
    Origin::establish(&files(disk), &loaded.boot, loaded.beginning, &applier).expect("no fault")
}

#[test]
fn a_restored_database_does_not_start_beside_the_former_wal() {
    let former = History::bootstrapped(&[1, 2]).puts("ab", "1");
    let later = former.clone().puts("c", "2");
    // With a snapshot at 2, the former cluster was itself restored.
    for snapshot in [0, 2, 4] {
        let disk = later.beside(restored(&former, 2), snapshot);
        assert!(matches!(rejection(&disk), Refusal::Foreign(Mismatch::Restored)), "{snapshot}");
    }

    // The same snapshot is restored a second time, so the WAL has none of its writes.
    let founded = History::bootstrapped(&[1, 2]);
    let used = founded.clone().puts("x", "1");
    let disk = founded.beside(restored(&former, 2), 2);
    disk.rename("/wal".as_ref(), "/data/member/wal".as_ref()).expect("moved");
    let disk = used.beside(disk, 2);
    assert!(matches!(rejection(&disk), Refusal::Foreign(Mismatch::Restored)));
}

#[test]
fn a_restored_member_that_is_killed_before_its_first_commit_starts_again() {
    let backup = History::bootstrapped(&[1, 2]).puts("ab", "1");
    let founded = History::bootstrapped(&[1, 2]);
    // etcd stores no fingerprint.
    start(&founded.clone().puts("x", "1").beside(restored(&backup, 2), 2)).expect("a start");

    let disk = founded.beside(restored(&backup, 2), 2);
    let first = origin(&disk);
    disk.rename("/wal".as_ref(), "/data/member/wal".as_ref()).expect("moved");
    // It has even repeated the last write of the backup.
    let disk = founded.puts("b", "1").beside(disk, 2);
    assert_eq!(origin(&disk), first);
}

#[test]
fn members_that_began_with_different_data_reject_each_other() {
    use pb::alarm_request::AlarmAction::Activate;
    let founded = || History::bootstrapped(&[1, 2]);
    let base = || founded().puts("ab", "1");
    let with = |edit: fn(&mut pb::InternalRaftRequest)| {
        let mut request = pb::InternalRaftRequest::default();
        edit(&mut request);
        base().request(request)
    };
    let backups = [
        founded().push(EntryType::Normal, Vec::new()),
        base(),
        base().puts("c", "1"),
        founded().puts("ab", "2"),
        base().no_space(Activate),
        with(|request| request.lease_grant = Some(pb::LeaseGrantRequest { id: 5, ttl: 60 })),
        with(|request| {
            request.compaction = Some(pb::CompactionRequest { revision: 3, physical: false });
        }),
        with(|request| request.auth_role_add = Some(pb::AuthRoleAddRequest { name: "r".into() })),
    ];
    let restore = |backup| origin(&founded().beside(restored(backup, 2), 2)).expect("an origin");
    let origins = backups.each_ref().map(restore);
    for (local, origin) in origins.iter().enumerate() {
        for (remote, other) in origins.iter().enumerate() {
            let introduction = other.introduction(&[]);
            assert_eq!(origin.conflict(&introduction).is_some(), local != remote);
        }
        assert_eq!(origin.conflict(&[]), None, "etcd tells nothing");
    }

    let id_of = |backup, id_from_flags| {
        let (backend, _committer) = database(&restored(backup, 2));
        restored_cluster_id(id_from_flags, &backend.reader()).expect("readable")
    };
    let ids = backups.iter().map(|backup| id_of(backup, 9)).chain([9, id_of(&backups[0], 10)]);
    assert_eq!(ids.collect::<BTreeSet<_>>().len(), backups.len() + 2);

    // Other terms and request IDs have led to the same data.
    let twin = History::twin(&[1, 2]).in_term(5).puts("ab", "1");
    assert_eq!(restore(&twin), origins[1]);
    assert_eq!(id_of(&twin, 9), id_of(&backups[1], 9));
    assert_eq!(origins[0], Origin::EMPTY);
}

#[test]
fn a_member_knows_its_origin_for_as_long_as_it_has_the_same_log() {
    let founded = History::bootstrapped(&[1, 2]);
    let later = founded.clone().puts("xy", "1");
    for snapshot in [0, 3] {
        assert_eq!(origin(&later.beside(later.database(4), snapshot)), Some(Origin::EMPTY));
    }
    // It has joined by a snapshot, which may have come from a restored cluster.
    assert_eq!(origin(&later.beside_with(later.database(4), &[], 3)), None);
    // etcd has made the first start after the restore.
    assert_eq!(origin(&later.beside(later.database(4), 2)), None);

    let restored = founded.beside(restored(&founded.clone().puts("ab", "1"), 2), 2);
    let first = origin(&restored);
    assert_eq!(first.map(|origin| origin.revision), Some(3));
    let path = files(&restored).state_path(StateFile::Origin);
    let with_stored_origin = |disk: MemDisk| {
        let mut bytes = [0; 12];
        restored
            .open(&path, Open::Read)
            .expect("a file")
            .read_exact_at(&mut bytes, 0)
            .expect("read");
        disk.open(&path, Open::Truncate(0o600))
            .expect("a file")
            .write_all_at(&bytes, 0)
            .expect("written");
        disk
    };
    assert_eq!(origin(&with_stored_origin(later.beside(later.database(4), 2))), first);
    let replaced = with_stored_origin(later.beside(later.database(4), 0));
    assert_eq!(origin(&replaced), Some(Origin::EMPTY));
    assert!(!replaced.exists(&path).expect("a directory"));
}

#[test]
fn a_snapshot_ends_the_origin_unless_the_leader_has_told_the_same() {
    let founded = History::bootstrapped(&[1, 2]);
    let later = founded.clone().puts("xyz", "1");
    let restored = founded.beside(restored(&founded.clone().puts("ab", "1"), 2), 2);
    let restored_origin = origin(&restored).expect("an origin");
    let stored = files(&restored).read(StateFile::Origin).expect("read").expect("a file");
    for (expected, first_snapshot) in [(Origin::EMPTY, 3), (restored_origin, 2)] {
        let with_wal = |database: MemDisk, logged: usize, snapshot| {
            if expected != Origin::EMPTY {
                files(&database).replace(StateFile::Origin, &stored).expect("written");
            }
            later.beside_with(database, &later.entries[..logged], snapshot)
        };
        let disk = with_wal(later.database(5), first_snapshot, first_snapshot);
        for (introduction, survives) in [(&expected.introduction(&[])[..], true), (&[], false)] {
            let result = Origin::survives_snapshot(&files(&disk), introduction);
            assert_eq!(result.expect("no fault"), survives);
            assert_eq!(origin(&disk), survives.then_some(expected));
        }

        // etcd has run meanwhile. It has taken a snapshot itself, or has got one from its leader.
        let of_etcd = || as_of_etcd(later.database(5));
        assert_eq!(origin(&with_wal(of_etcd(), first_snapshot, first_snapshot)), Some(expected));
        let disk = with_wal(of_etcd(), 2, 4);
        assert_eq!(origin(&disk), None);
        let (mut backend, mut committer) = database(&disk);
        committer.add_checksums(&mut backend, |_| ()).expect("checksums");
        drop((backend, committer));
        assert_eq!(origin(&disk), None);
    }
}

#[test]
fn without_the_last_request_records_contradict_only_if_corruption_cannot_explain_them() {
    let one = || History::bootstrapped(&[1]);
    let three = || History::bootstrapped(&[1, 2, 3]);
    let idle = |history: History| history.push(EntryType::Normal, Vec::new());
    for (logged, stored, is_foreign) in [
        (one().txn("1").txn("2"), one().txn("3").txn("4"), true),
        (one().puts("abc", "1"), one().puts("aBC", "1"), true),
        (three().txn("1"), three().puts("a", "other"), true),
        // Some records are corrupted, lost or added.
        (one().puts("a", "1"), one().puts("A", "2"), false),
        (one().puts("abcd", "1"), one().puts("abCD", "1"), false),
        (one().puts("a", "1").txn("2"), idle(one().puts("a", "1")), false),
        (one().txn("1"), idle(one()), false),
        (idle(one().puts("a", "1")), one().puts("a", "1").txn("added"), false),
        // The comparison of hashes finds these.
        (three().puts("abc", "1"), three().puts("ABC", "2"), false),
        (three().puts("abc", "1"), three().puts("abc", "other"), false),
    ] {
        let last = logged.entries.len();
        for snapshot in [0, last] {
            let disk = logged.beside(without_request(stored.database(last)), snapshot);
            if is_foreign {
                assert!(matches!(rejection(&disk), Refusal::Foreign(Mismatch::Writes)));
            } else {
                start(&disk).expect("a start");
            }
        }
    }
}

#[test]
fn clusters_that_share_an_initial_member_are_distinguished() {
    let local = History::bootstrapped(&[1, 2]).puts("abcd", "1");
    for initial_members in [&[1][..], &[1, 3], &[1, 2, 3]] {
        let other = History::bootstrapped(initial_members).puts("abcd", "1");
        for snapshot in [0, 3, 6] {
            let error = rejection(&local.beside(other.database(4), snapshot));
            assert!(matches!(error, Refusal::Foreign(Mismatch::Members)), "{error}");
        }
    }
}

#[test]
fn what_old_releases_have_stored_wrongly_is_no_contradiction() {
    let history = History::bootstrapped(&[1, 2]).puts("ab", "1");
    let old = change(history.database(4), |backend| {
        cluster::save_storage_version(None, backend);
        backend.delete(Bucket::Members, b"2");
        backend.set_consistent_index(4, 77);
    });
    start(&history.beside(old, 3)).expect("a stale term, and a missing member");
    let restored = change(history.database(4), |backend| backend.set_consistent_index(2, 77));
    start(&History::bootstrapped(&[1, 2]).beside(restored, 2)).expect("the term of the backup");
}
