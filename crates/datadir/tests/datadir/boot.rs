//! The state that a member starts with, restored from files of quorate or of etcd.

use std::io::ErrorKind;
use std::path::Path;

use api::etcdserverpb::{InternalRaftRequest, PutRequest};
use backend::{Backend, Committer};
use cluster::{Cluster, Correction, Member, Version, save_conf_state, save_storage_version};
use datadir::Boot;
use datadir::boot::{self, FirstStart, ForceError, ForceFlag, Loaded, Start};
use platform::{Disk, Fault, File, MemDisk, Open, Operation, Survival};
use prost::Message as _;
use raft::{
    ConfChange, ConfChangeType, ConfState, Entry, EntryId, EntryType, HardState, Snapshot,
    SnapshotMetadata,
};
use testkit::data_dir::startup::{contents, database, files, open, options, restart};
use wal::snap::Snapshotter;
use wal::{SnapshotRecord, Wal};

const SNAP_DIR: &str = "/data/member/snap";
const WAL_DIR: &str = "/wal";
const DB: &str = "/data/member/snap/db";
const LOCAL: u64 = 1;

struct Fixture {
    disk: MemDisk,
    backend: Backend,
    committer: Committer<MemDisk>,
    log: Wal<MemDisk>,
}

fn member(id: u64) -> Member {
    Member { id, peer_urls: vec![format!("http://10.0.0.{id}:2380")], ..Member::default() }
}

fn voters(ids: &[u64]) -> ConfState {
    ConfState { voters: ids.to_vec(), auto_leave: Some(false), ..ConfState::default() }
}

fn entry(index: u64, change: Option<ConfChange>) -> Entry {
    let data = change.map(|change| change.encode_to_vec());
    let entry_type = if data.is_some() { EntryType::ConfChange } else { EntryType::Normal };
    Entry { term: 1, index, entry_type, data: data.unwrap_or_default().into() }
}

impl Fixture {
    /// A database of the current release in which `applied` entries are applied, and a WAL without
    /// entries.
    fn new(members: &[Member], applied: u64) -> Self {
        let disk = MemDisk::new();
        let (mut backend, committer) = database(&disk);
        let cluster = Cluster::from_members(9, members.iter().cloned());
        cluster.replace_members(&mut backend).expect("stored");
        save_storage_version(Some(Version::new(3, 7, 0)), &mut backend);
        backend.set_consistent_index(applied, 1);
        let metadata = wal::Metadata { node_id: LOCAL, cluster_id: 9 };
        let log = Wal::create(disk.clone(), Path::new(WAL_DIR), &metadata, options().log);
        let log = log.expect("a log");
        Self { disk, backend, committer, log }
    }

    fn entries(&mut self, entries: &[Entry], commit: u64) {
        let hard_state = HardState { term: 1, vote: LOCAL, commit };
        self.log.save(&hard_state, entries, true).expect("saved");
    }

    fn stop(mut self) -> MemDisk {
        if let Some(batch) = self.backend.freeze() {
            self.committer.commit(batch).expect("committed");
        }
        self.disk
    }

    fn restart(self) -> Loaded<MemDisk> {
        restart(&self.stop(), &Start::Ordinary).expect("a member")
    }
}

/// The disk of a member that was killed before the WAL with a leader's snapshot at index 5 was
/// fsynced.
fn killed_at_snapshot() -> MemDisk {
    let mut fixture = Fixture::new(&[member(1)], 5);
    fixture.entries(&[entry(1, None)], 1);
    let Fixture { disk, mut backend, mut committer, mut log } = fixture;
    committer.commit(backend.freeze().expect("a batch")).expect("committed");
    drop((backend, committer));
    let received = Path::new(SNAP_DIR).join("0000000000000005.snap.db");
    disk.rename(Path::new(DB), &received).expect("renamed");
    drop(database(&disk));
    let record = SnapshotRecord { index: 5, term: 1, conf_state: Some(voters(&[1])) };
    log.save_snapshot(&record).expect("recorded");
    disk.set_failing(Some((Operation::Sync, ErrorKind::Other)));
    assert!(log.save(&HardState { term: 1, vote: LOCAL, commit: 5 }, &[], true).is_err());
    drop(log);
    disk.set_failing(None);
    disk
}

#[test]
fn a_power_failure_during_a_restart_never_leaves_the_database_ahead_of_the_log() {
    for after in 0.. {
        let disk = killed_at_snapshot();
        disk.set_fault(Some(Fault { after, error: ErrorKind::Other }));
        let first = restart(&disk, &Start::Ordinary).ok();
        let finished_at = first.map(|loaded| loaded.backend.consistent_index().index);
        let crashed = disk.crashed_with(Survival::Nothing, |_| 0);
        let again = restart(&crashed, &Start::Ordinary).expect("a member");
        let applied = again.backend.consistent_index().index;
        assert_eq!(applied, again.snapshot_index, "after {after} operations");
        if let Some(index) = finished_at {
            return assert_eq!((index, applied), (5, 5));
        }
    }
}

/// If a backup was restored with etcd, the database still contains the configuration of the cluster
/// that was backed up.
#[test]
fn a_restored_backup_votes_with_its_own_members() {
    let mut fixture = Fixture::new(&[member(1), member(2), member(3)], 4);
    save_conf_state(&voters(&[77]), &mut fixture.backend);
    fixture.entries(&[1, 2, 3, 4, 5].map(|index| entry(index, None)), 4);
    let state = fixture.restart();
    assert_eq!(state.conf_state, voters(&[1, 2, 3]));
    assert_eq!(state.conf_state, state.cluster.conf_state());
    let Boot::Restart { conf_state, applied, entries, .. } = state.boot else { panic!("begins") };
    assert_eq!((conf_state, applied, entries.len()), (voters(&[1, 2, 3]), 4, 5));
}

/// Changes that the database does not contain yet only count when they are applied.
#[test]
fn changes_that_are_not_applied_do_not_count_yet() {
    let mut fixture = Fixture::new(&[member(1)], 2);
    let learner = Member { is_learner: true, ..member(2) };
    let add = ConfChange {
        change_type: ConfChangeType::AddLearnerNode,
        node_id: 2,
        context: learner.to_json().into(),
        id: 0,
    };
    fixture.entries(&[entry(1, None), entry(2, None), entry(3, Some(add))], 3);
    assert_eq!(fixture.restart().conf_state, voters(&[1]));
}

/// Releases from 3.8 on write no `.snap` files, and the files may also get lost.
#[test]
fn a_log_that_starts_later_needs_no_file() {
    let mut fixture = Fixture::new(&[member(1)], 7);
    let before: Vec<Entry> = (1..=5).map(|index| entry(index, None)).collect();
    fixture.entries(&before, 5);
    let record = SnapshotRecord { index: 5, term: 1, conf_state: Some(voters(&[1])) };
    fixture.log.save_snapshot(&record).expect("recorded");
    fixture.entries(&[entry(6, None), entry(7, None)], 7);
    let state = fixture.restart();
    let Boot::Restart { before_first, entries, .. } = state.boot else { panic!("begins") };
    assert_eq!((before_first, entries.len()), (EntryId { term: 1, index: 5 }, 2));
}

/// In a directory of 3.5, the members are taken from the WAL, with or without the `.snap` file.
#[test]
fn members_of_old_releases_are_corrected() {
    for has_file in [true, false] {
        let promoted = Member { is_learner: true, ..member(2) };
        let mut fixture = Fixture::new(&[member(1), promoted, member(3)], 5);
        save_storage_version(None, &mut fixture.backend);
        let before: Vec<Entry> = (1..=5).map(|index| entry(index, None)).collect();
        fixture.entries(&before, 5);
        let metadata = SnapshotMetadata { conf_state: voters(&[1, 2]), index: 5, term: 1 };
        let snapshot = Snapshot { metadata, ..Snapshot::default() };
        let snapshotter = Snapshotter::new(fixture.disk.clone(), Path::new(SNAP_DIR));
        snapshotter.save(&snapshot).expect("saved");
        let record = SnapshotRecord { index: 5, term: 1, conf_state: Some(voters(&[1, 2])) };
        fixture.log.save_snapshot(&record).expect("recorded");
        if !has_file {
            snapshotter.purge(0, 5).expect("purged");
        }
        let (opened, state) = open(&fixture.stop(), &Start::Ordinary).expect("a database");
        let state = state.expect("it has begun");
        assert_eq!(state.corrections, [Correction::Promoted(2), Correction::Removed(member(3))]);
        let loaded = opened.resume(state, &Start::Ordinary).expect("a member");
        assert_eq!(loaded.conf_state, voters(&[1, 2]));
    }
}

#[test]
fn a_corrupted_database_counts_as_unused_only_if_it_is_tiny_and_has_no_log() {
    for (bytes, has_log, is_unused) in
        [(256 << 10, false, true), (260 << 10, false, false), (256 << 10, true, false)]
    {
        let disk = Fixture::new(&[member(1)], 0).stop();
        if !has_log {
            disk.remove_dir_all(Path::new(WAL_DIR)).expect("removed");
        }
        disk.remove(Path::new(DB)).expect("removed");
        let file = disk.open(Path::new(DB), Open::Create(0o600)).expect("a file");
        file.write_all_at(&vec![0xa5; bytes], 0).expect("written");
        let prepared = boot::prepare(&files(&disk), &Start::Ordinary);
        let found = prepared.map(|prepared| prepared.accepted.unused_database().is_some()).ok();
        assert_eq!(open(&disk, &Start::Ordinary).is_ok(), is_unused);
        assert_eq!(found, is_unused.then_some(true), "{bytes} bytes, {has_log}");
        let kept = if is_unused { format!("{DB}.broken") } else { DB.to_owned() };
        assert!(disk.files(Path::new(SNAP_DIR)).contains(&(kept.into(), bytes as u64)));
    }
}

#[test]
fn an_interrupted_first_start_is_repeated_only_under_its_ids() {
    let cluster = Cluster::from_members(9, [member(1), member(2)]);
    let disk = MemDisk::new();
    let begin = |local, start: Start| {
        let (opened, state) = open(&disk, &start)?;
        assert!(state.is_none());
        opened.begin(FirstStart::found(&cluster, local), &start).map(|loaded| loaded.member_id)
    };
    assert!(matches!(begin(1, Start::First(2)), Err(boot::Error::OtherId(2, 1))));
    assert!(matches!(begin(1, Start::Ordinary), Ok(1)));
    assert!(matches!(begin(2, Start::Ordinary), Err(boot::Error::OtherLog { .. })));
    assert!(matches!(begin(1, Start::Ordinary), Ok(1)));

    // Some installers pass the flags of a join only once.
    let (opened, _) = open(&disk, &Start::Ordinary).expect("opened");
    let alone = FirstStart::found(&Cluster::from_members(7, [member(3)]), 3);
    let loaded = opened.begin(alone, &Start::Ordinary).expect("the join goes on");
    assert_eq!((loaded.member_id, loaded.cluster.id()), (1, 9));
    assert!(matches!(loaded.boot, Boot::Join));
}

/// Such a member would otherwise wait for a quorum, only to ask for its peers' releases.
#[test]
fn no_step_of_a_first_start_leaves_files_that_count_as_those_of_etcd() {
    let cluster = Cluster::from_members(9, [member(1), member(2), member(3)]);
    let add = |member: &Member| {
        let context = member.to_json().into();
        let change_type = ConfChangeType::AddNode;
        entry(member.id, Some(ConfChange { change_type, node_id: member.id, context, id: 0 }))
    };
    let entries: Vec<Entry> = cluster.members().map(add).collect();
    let first_start = |disk: &MemDisk| {
        let (opened, _) = open(disk, &Start::Ordinary).ok()?;
        let first_start = FirstStart::found(&cluster, LOCAL);
        let Loaded { mut backend, mut storage, .. } =
            opened.begin(first_start, &Start::Ordinary).ok()?;
        storage.committer.add_checksums(&mut backend, |_| ()).ok()?;
        let mut writers = storage.into_writers().ok()?;
        let hard_state = HardState { term: 1, vote: 0, commit: 3 };
        writers.log.log.save(&hard_state, &entries, true).ok()?;
        writers.committer.commit(backend.freeze()?).ok()
    };
    for after in 0.. {
        let disk = MemDisk::new();
        disk.set_fault(Some(Fault { after, error: ErrorKind::Other }));
        let is_complete = first_start(&disk).is_some();
        let crashed = disk.crashed_with(Survival::Nothing, |_| 0);
        let prepared = boot::prepare(&files(&crashed), &Start::Ordinary).expect("accepted");
        let old_cluster = prepared.old_cluster(&Start::Ordinary).expect("read");
        assert!(old_cluster.is_none(), "after {after} operations");
        if is_complete {
            return;
        }
    }
}

fn learner(id: u64) -> Member {
    Member { is_learner: true, ..member(id) }
}

/// The disk of a member that has applied the first of three entries. The second may be a change
/// about itself.
fn survivor(members: &[Member], change: Option<ConfChangeType>, commit: u64) -> MemDisk {
    let context = member(LOCAL).to_json().into();
    let change =
        change.map(|change_type| ConfChange { change_type, node_id: LOCAL, context, id: 0 });
    let mut fixture = Fixture::new(members, 1);
    fixture.entries(&[entry(1, None), entry(2, change), entry(3, None)], commit);
    fixture.stop()
}

/// All entries of the WAL, also those that a snapshot covers.
fn logged_entries(disk: &MemDisk) -> Vec<Entry> {
    let read = wal::open_for_read(disk, Path::new(WAL_DIR), &SnapshotRecord::default());
    read.expect("a log").entries
}

/// The membership changes among these entries, except for the marker of a bump.
fn changes_in(entries: &[Entry]) -> Vec<(u64, ConfChangeType, u64)> {
    let changes = entries.iter().filter(|entry| entry.entry_type == EntryType::ConfChange);
    let changes = changes.map(|entry| {
        let change = ConfChange::decode(entry.data.clone()).expect("a change");
        (entry.index, change.change_type, change.node_id)
    });
    changes.filter(|(.., id)| *id != raft::NONE).collect()
}

/// The revision and the compact revision of the database.
fn revisions(loaded: &Loaded<MemDisk>) -> (i64, Option<i64>) {
    let reader = loaded.backend.reader();
    let compacted = mvcc::stored_compact_revision(&reader).expect("readable");
    (mvcc::stored_revision(&reader).expect("readable"), compacted)
}

#[test]
fn a_forced_start_leaves_only_its_member() {
    use ConfChangeType::{AddNode, RemoveNode};
    for (members, change, expected) in [
        (vec![member(LOCAL), member(2)], None, vec![(4, RemoveNode, 2)]),
        (vec![member(2)], None, vec![(4, AddNode, LOCAL), (5, RemoveNode, 2)]),
        // The promotion is committed, but not applied.
        (vec![learner(LOCAL), member(2)], Some(AddNode), vec![(4, RemoveNode, 2)]),
        // Apply rejects the removal of the last voter.
        (vec![member(LOCAL), learner(2)], Some(RemoveNode), vec![(4, RemoveNode, 2)]),
    ] {
        let disk = survivor(&members, change, 2);
        let loaded = restart(&disk, &Start::Forced).expect("a member");
        let entries = logged_entries(&disk);
        assert_eq!(loaded.forced.expect("changes").commit, entries.len() as u64);
        assert_eq!(changes_in(&entries[3..]), expected);
    }
}

#[test]
fn a_forced_member_takes_the_peer_urls_that_are_set() {
    use ConfChangeType::{RemoveNode, UpdateNode};
    let removal = (4, RemoveNode, 2);
    for (peer_urls, expected) in [
        (Vec::new(), vec![removal]),
        (member(LOCAL).peer_urls, vec![removal]),
        (member(7).peer_urls, vec![removal, (5, UpdateNode, LOCAL)]),
        (member(2).peer_urls, vec![removal, (5, UpdateNode, LOCAL)]),
    ] {
        let disk = survivor(&[member(LOCAL), member(2)], None, 2);
        let options = boot::Options { peer_urls: peer_urls.clone(), ..options() };
        let prepared = boot::prepare(&files(&disk), &Start::Forced).expect("accepted");
        let (opened, state) = prepared.open(disk.clone(), &options).expect("open");
        let loaded = opened.resume(state.expect("it has run"), &Start::Forced).expect("a member");
        assert_eq!(changes_in(&logged_entries(&disk)), expected);
        let urls = if peer_urls.is_empty() { member(LOCAL).peer_urls } else { peer_urls };
        assert_eq!(loaded.cluster.member(LOCAL).expect("a member").peer_urls, urls);
    }
}

#[test]
fn a_forced_start_keeps_every_write_of_the_wal() {
    use ConfChangeType::{AddLearnerNode, AddNode, RemoveNode, UpdateNode};
    let change = |change_type, node_id| {
        Some(ConfChange { change_type, node_id, context: member(node_id).to_json().into(), id: 0 })
    };
    let write = |index| Entry { data: "a write".into(), ..entry(index, None) };
    for (members, change, removed) in [
        (vec![member(LOCAL)], None, vec![]),
        (vec![member(LOCAL)], change(AddLearnerNode, 2), vec![2]),
        (vec![member(LOCAL), member(2), member(3)], None, vec![2, 3]),
        (vec![member(LOCAL), member(2)], change(AddNode, 3), vec![2, 3]),
        (vec![member(LOCAL), member(2)], change(UpdateNode, LOCAL), vec![2]),
        (vec![member(LOCAL), member(2)], change(RemoveNode, 2), vec![2]),
        (vec![member(LOCAL), member(2)], change(RemoveNode, LOCAL), vec![2]),
        (vec![learner(LOCAL), member(2)], change(AddNode, LOCAL), vec![2]),
    ] {
        // The hard state has neither the commit index nor the term of the last write.
        let logged = [write(1), write(2), entry(3, change), Entry { term: 2, ..write(4) }];
        let mut fixture = Fixture::new(&members, 1);
        fixture.entries(&logged, 1);
        let disk = fixture.stop();
        let loaded = restart(&disk, &Start::Forced).expect("a member");
        assert_eq!(loaded.forced.expect("changes").uncommitted, 3);

        let crashed = disk.crashed_with(Survival::Nothing, |_| 0);
        let again = restart(&crashed, &Start::Ordinary).expect("a member");
        let Boot::Restart { hard_state, .. } = again.boot else { panic!("begins") };
        let entries = logged_entries(&crashed);
        assert_eq!([&entries[1], &entries[3]], [&logged[1], &logged[3]]);
        let committed = EntryId { term: hard_state.term, index: hard_state.commit };
        assert_eq!(committed, EntryId { term: 2, index: entries.len() as u64 });
        let removals = changes_in(&entries).into_iter().filter(|change| change.1 == RemoveNode);
        assert_eq!(removals.map(|(.., id)| id).collect::<Vec<_>>(), removed);
    }
}

/// An entry that is a put, which gets the revision 2 in an empty database.
fn put_entry(index: u64) -> Entry {
    let put = PutRequest { key: "k".into(), value: vec![7; 2000].into(), ..PutRequest::default() };
    let request = InternalRaftRequest { put: Some(put), ..InternalRaftRequest::default() };
    Entry { data: request.encode_to_vec().into(), ..entry(index, None) }
}

const BUMPED: (i64, Option<i64>) = (2 + mvcc::DEFAULT_BUMP, Some(2 + mvcc::DEFAULT_BUMP));

#[test]
fn a_forced_start_bumps_the_revision_unless_its_member_was_the_only_voter() {
    for (other, is_bumped) in [(None, false), (Some(learner(2)), false), (Some(member(2)), true)] {
        let members = Vec::from_iter([member(LOCAL)].into_iter().chain(other));
        let mut fixture = Fixture::new(&members, 1);
        fixture.entries(&[entry(1, None), put_entry(2)], 1);
        let loaded = restart(&fixture.stop(), &Start::Forced).expect("a member");
        assert_eq!(revisions(&loaded), if is_bumped { BUMPED } else { (0, None) });
        // A member that joins must get a snapshot, because no entry has the bump.
        let Boot::Restart { entries, .. } = loaded.boot else { panic!("begins") };
        assert_eq!(entries.is_empty(), is_bumped);
    }
}

#[test]
fn a_later_forced_start_on_the_same_data_gets_later_revisions() {
    let revision_at = |seconds: u64| {
        let disk = one_of_two_voters();
        let unix_time = std::time::Duration::from_secs(1_800_000_000 + seconds);
        let options = boot::Options { unix_time, ..options() };
        let prepared = boot::prepare(&files(&disk), &Start::Forced).expect("accepted");
        let (opened, state) = prepared.open(disk.clone(), &options).expect("open");
        revisions(&opened.resume(state.expect("it has run"), &Start::Forced).expect("a member")).0
    };
    assert_eq!(revision_at(1) - revision_at(0), 100_000);
}

#[test]
fn a_power_failure_during_a_forced_start_loses_no_write_and_bumps_once() {
    let change_type = ConfChangeType::RemoveNode;
    let removal = ConfChange { change_type, node_id: LOCAL, ..ConfChange::default() };
    for change in [None, Some(removal)] {
        for after in 0.. {
            let mut fixture = Fixture::new(&[member(LOCAL), member(2)], 1);
            fixture.entries(&[entry(1, None), entry(2, change.clone()), put_entry(3)], 1);
            let disk = fixture.stop();
            disk.set_fault(Some(Fault { after, error: ErrorKind::Other }));
            let is_finished = restart(&disk, &Start::Forced).is_ok();
            for seed in 0..8 {
                let mut state = seed;
                let crashed = disk.crashed_with(Survival::Some, |bound| {
                    state = crc32c::crc32c_append(state, b"next");
                    u64::from(state) % bound
                });
                // Without the flag, the member is either in its former cluster, or bumped.
                if seed % 2 == 0 {
                    let has_left = logged_entries(&crashed).len() > 3;
                    let loaded = restart(&crashed, &Start::Ordinary).expect("a member");
                    let expected = if has_left { BUMPED } else { (0, None) };
                    assert_eq!(revisions(&loaded), expected, "{after}, with seed {seed}");
                }
                let loaded = restart(&crashed, &Start::Forced).expect("a member");
                assert_eq!(revisions(&loaded), BUMPED, "{after}, with seed {seed}");
                assert_eq!(loaded.conf_state.voters, [LOCAL]);
            }
            if is_finished {
                break;
            }
        }
    }
}

#[test]
fn a_database_from_before_a_bump_is_not_replayed() {
    let mut fixture = Fixture::new(&[member(LOCAL), member(2)], 1);
    fixture.entries(&[entry(1, None), put_entry(2)], 1);
    let disk = fixture.stop();
    let (_, old) = contents(&disk).into_iter().find(|(path, _)| path == Path::new(DB)).expect("db");
    drop(restart(&disk, &Start::Forced).expect("a member"));
    let file = disk.open(Path::new(DB), Open::Truncate(0o600)).expect("a file");
    file.write_all_at(&old, 0).expect("written");
    let refusal = restart(&disk, &Start::Ordinary).expect_err("a refusal").to_string();
    assert!(refusal.contains("the WAL lacks entries in between"), "{refusal}");
}

/// Takes the steps of a start up to where the member runs. Returns whether it was forced.
fn start_with_flag(disk: &MemDisk, is_set: bool) -> Option<bool> {
    let flag = ForceFlag::read(&files(disk), is_set).ok()?;
    let loaded = restart(disk, &flag.start()).ok()?;
    drop(loaded.storage.into_writers().ok()?);
    flag.record(&files(disk)).ok()?;
    Some(loaded.forced.is_some())
}

fn one_of_two_voters() -> MemDisk {
    let mut fixture = Fixture::new(&[member(LOCAL), member(2)], 1);
    fixture.entries(&[entry(1, None)], 1);
    fixture.stop()
}

#[test]
fn the_flag_forces_again_only_after_a_start_without_it() {
    let mut disk = one_of_two_voters();
    for (is_set, is_forced) in
        [(true, true), (true, false), (true, false), (false, false), (true, true), (true, false)]
    {
        assert_eq!(start_with_flag(&disk, is_set), Some(is_forced));
        disk = disk.crashed_with(Survival::Nothing, |_| 0);
    }
    // A second process has read the flag before the first one spent it.
    assert!(restart(&disk, &Start::Forced).expect("a member").forced.is_none());
}

#[test]
fn the_flag_is_spent_only_with_its_changes_wherever_the_power_fails() {
    for after in 0.. {
        let disk = one_of_two_voters();
        disk.set_fault(Some(Fault { after, error: ErrorKind::Other }));
        let has_run = start_with_flag(&disk, true).is_some();
        for survival in [Survival::Nothing, Survival::All] {
            let disk = disk.crashed_with(survival, |_| 0);
            let is_forced = start_with_flag(&disk, true).expect("a member");
            assert!(!(has_run && is_forced), "{after}");
            let loaded = restart(&disk, &Start::Ordinary).expect("a member");
            let Boot::Restart { hard_state, .. } = loaded.boot else { panic!("begins") };
            assert_eq!(hard_state.commit, 3, "one removal and one marker are committed, {after}");
        }
        if has_run {
            break;
        }
    }
}

#[test]
fn a_forced_start_needs_no_segment_before_the_newest_snapshot() {
    for has_uncommitted_snapshot in [false, true] {
        let mut fixture = Fixture::new(&[member(LOCAL), member(2)], 8);
        for index in 1..=9 {
            fixture.entries(&[Entry { data: vec![7; 40_000].into(), ..entry(index, None) }], index);
        }
        let conf_state = voters(&[LOCAL, 2]);
        let metadata = SnapshotMetadata { index: 8, term: 1, conf_state: conf_state.clone() };
        let snapshotter = Snapshotter::new(fixture.disk.clone(), Path::new(SNAP_DIR));
        snapshotter.save(&Snapshot { metadata, data: "members".into() }).expect("saved");
        for index in [8].into_iter().chain(has_uncommitted_snapshot.then_some(20)) {
            let record = SnapshotRecord { index, term: 1, conf_state: Some(conf_state.clone()) };
            fixture.log.save_snapshot(&record).expect("recorded");
        }
        let disk = fixture.stop();
        let names = disk.list(Path::new(WAL_DIR)).expect("a directory");
        disk.remove(&Path::new(WAL_DIR).join(&names[0])).expect("purged");
        let segment = disk.open(&Path::new(WAL_DIR).join(&names[1]), Open::ReadWrite);
        segment.expect("a segment").write_all_at(b"XXXX", 5000).expect("damaged");
        assert_eq!(start_with_flag(&disk, true), Some(true), "{has_uncommitted_snapshot}");
        let loaded = restart(&disk, &Start::Ordinary).expect("a member");
        let Boot::Restart { hard_state, .. } = loaded.boot else { panic!("begins") };
        assert_eq!(hard_state.commit, 11);
    }
}

/// The disk of a member that was killed after it had recorded a leader's snapshot at index 9, and
/// before the hard state. With `later_entries`, it has since run on without that snapshot.
fn with_uncommitted_snapshot(later_entries: &[Entry]) -> MemDisk {
    let mut fixture = Fixture::new(&[member(LOCAL), member(2)], 1);
    fixture.entries(&[entry(1, None), entry(2, None)], 1);
    let snapshotter = Snapshotter::new(fixture.disk.clone(), Path::new(SNAP_DIR));
    // The second database has no record.
    for index in [9, 12] {
        snapshotter.receive_db(index, 0).and_then(wal::snap::DbFile::finish).expect("received");
    }
    let conf_state = voters(&[LOCAL, 2]);
    let metadata = SnapshotMetadata { index: 9, term: 7, conf_state: conf_state.clone() };
    snapshotter.save(&Snapshot { metadata, data: "members".into() }).expect("saved");
    let record = SnapshotRecord { index: 9, term: 7, conf_state: Some(conf_state) };
    fixture.log.save_snapshot(&record).expect("recorded");
    later_entries.chunks(1).for_each(|entry| fixture.entries(entry, 1));
    fixture.stop()
}

#[test]
fn a_forced_start_leaves_no_uncommitted_snapshot_wherever_the_power_fails() {
    // These fill more than a segment.
    let writes =
        [3, 4, 5].map(|index| Entry { data: vec![7; 40_000].into(), ..entry(index, None) });
    for later_entries in [&[][..], &writes] {
        for after in 0.. {
            let disk = with_uncommitted_snapshot(later_entries);
            disk.set_fault(Some(Fault { after, error: ErrorKind::Other }));
            let is_finished = restart(&disk, &Start::Forced).is_ok();
            for survival in [Survival::Nothing, Survival::All] {
                let disk = disk.crashed_with(survival, |_| 0);
                let loaded = restart(&disk, &Start::Forced).expect("a member");
                let marker = loaded.snapshot_index;
                assert_eq!(marker, 4 + later_entries.len() as u64, "{after}");
                let mut log = loaded.storage.into_writers().expect("no fault").log.log;
                // The commit index passes the snapshot.
                let state = HardState { term: 1, vote: LOCAL, commit: 20 };
                log.save(&state, &[], true).expect("saved");
                let records = wal::valid_snapshots(&disk, Path::new(WAL_DIR)).expect("records");
                assert!(
                    records.iter().all(|record| record.index <= marker),
                    "{after}: {records:?}"
                );
                let mut names = disk.list(Path::new(SNAP_DIR)).expect("a directory");
                names.retain(|name| *name != wal::snap::snap_name(1, marker));
                let unused = [9, 12].map(|index| wal::snap::db_name(index) + ".unused");
                assert_eq!(names, [&unused[0], &unused[1], "db"], "{after}");
            }
            if is_finished {
                break;
            }
        }
    }
}

/// The forced start of etcd leaves the record in the WAL.
#[test]
fn a_snapshot_that_the_log_has_gone_on_without_is_not_installed() {
    let disk = with_uncommitted_snapshot(&[]);
    let loaded = restart(&disk, &Start::Ordinary).expect("a member");
    let mut writers = loaded.storage.into_writers().expect("no fault");
    let later_entries = Vec::from_iter((3..=10).map(|index| entry(index, None)));
    let state = HardState { term: 1, vote: LOCAL, commit: 10 };
    writers.log.log.save(&state, &later_entries, true).expect("saved");
    drop(writers);
    let loaded = restart(&disk, &Start::Ordinary).expect("a member");
    assert_eq!((loaded.snapshot_index, loaded.backend.consistent_index().index), (0, 1));
}

#[test]
fn a_forced_start_that_could_not_serve_is_rejected_before_any_file_changes() {
    use ConfChangeType::{AddLearnerNode, RemoveNode};
    let local = Member { peer_urls: vec!["http://localhost:2380".to_owned()], ..member(2) };
    let gap = "adjusted commit index 4 exceeds the last WAL entry index 3";
    for (members, change, commit, reason) in [
        (vec![learner(LOCAL), member(2)], None, 2, "another learner"),
        (vec![member(2)], Some(AddLearnerNode), 2, "another learner"),
        (vec![member(LOCAL), member(2)], Some(RemoveNode), 2, "was removed"),
        (vec![local], None, 2, "has not received the data"),
        (vec![member(LOCAL)], None, 4, gap),
    ] {
        let disk = survivor(&members, change, commit);
        let before = contents(&disk);
        let early = boot::prepare(&files(&disk), &Start::Forced).expect_err(reason).to_string();
        assert!(early.contains(reason), "{early}");
        assert!(contents(&disk) == before, "{reason}");
        // After a replay, only the second check knows the members.
        if let Ok((opened, state)) = open(&disk, &Start::Ordinary) {
            let late = opened.resume(state.expect("it has run"), &Start::Forced);
            assert_eq!(late.expect_err(reason).to_string(), early);
        }
    }
}

#[test]
fn a_member_whose_removal_is_applied_is_not_forced() {
    let members = [member(LOCAL), member(2)];
    let mut fixture = Fixture::new(&members, 1);
    fixture.entries(&[entry(1, None)], 1);
    let change_type = ConfChangeType::RemoveNode;
    let removal = ConfChange { change_type, node_id: LOCAL, ..ConfChange::default() };
    let mut cluster = Cluster::from_members(9, members);
    cluster.apply_conf_change(&removal, &mut fixture.backend).expect("a removal");
    assert!(matches!(
        boot::prepare(&files(&fixture.stop()), &Start::Forced),
        Err(boot::Error::Force(ForceError::Removed))
    ));
}

#[test]
fn a_standby_that_waits_for_the_data_of_a_failover_is_not_forced() {
    let mut fixture = Fixture::new(&[], 0);
    fixture.backend.set_consistent_index(0, 0);
    fixture.entries(&[], 0);
    let disk = fixture.stop();
    boot::prepare(&files(&disk), &Start::Forced).expect("etcd would serve");
    disk.open(Path::new("/data/member/takeover"), Open::Create(0o600)).expect("a record");
    assert!(matches!(
        boot::prepare(&files(&disk), &Start::Forced),
        Err(boot::Error::Force(ForceError::NoData))
    ));
}

#[test]
fn a_database_without_a_term_gets_that_of_the_wal() {
    for snapshot_index in [1, 2] {
        let mut fixture = Fixture::new(&[member(LOCAL)], 2);
        fixture.backend.set_consistent_index(2, 0);
        fixture.entries(&[entry(1, None), entry(2, None)], 2);
        let conf_state = Some(voters(&[LOCAL]));
        let record = SnapshotRecord { index: snapshot_index, term: 1, conf_state };
        fixture.log.save_snapshot(&record).expect("recorded");
        assert_eq!(fixture.restart().backend.consistent_index().term, 1);
    }
}
