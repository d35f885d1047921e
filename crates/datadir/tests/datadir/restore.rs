//! Restored members agree on a revision beyond all earlier ones, and on a cluster ID of their own.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::Duration;

use backend::Reader;
use cluster::remedy::Remedy;
use cluster::{Cluster, Member, TimeLimits};
use datadir::boot::{self, Start};
use datadir::founding;
use datadir::restore::{self, Answer, Bump, Doubt, OldData, Pending, Record};
use datadir::survey::Access;
use mvcc::DEFAULT_BUMP;
use platform::{Fault, MemDisk, Survival};
use testkit::data_dir::startup::{database, files, options};

const NOW: Duration = Duration::from_secs(1_800_000_000);
const YEAR: Duration = Duration::from_hours(365 * 24);
const LIMITS: TimeLimits = TimeLimits::new(Duration::from_secs(1));
/// The revision of the snapshot, unless a test names another.
const LATEST: i64 = 7;

fn clock_revision(unix_time: Duration) -> i64 {
    mvcc::fresh_revision(0, unix_time)
}

/// Members with the IDs 1 to `size`, of which those in `have_run` are published.
fn members(cluster_id: u64, size: u64, have_run: &[u64]) -> Cluster {
    let member = |id| Member {
        id,
        name: format!("m{id}"),
        peer_urls: vec![format!("http://m{id}:2380")],
        client_urls: Vec::from_iter(have_run.contains(&id).then(|| format!("http://m{id}:2379"))),
        ..Member::default()
    };
    Cluster::from_members(cluster_id, (1..=size).map(member))
}

fn restore_with(id: u64, size: u64, latest: i64, bump: Bump) -> MemDisk {
    let disk = MemDisk::new();
    let files = files(&disk);
    let (mut backend, mut committer) = database(&disk);
    mvcc::bump_revision(&mut backend, latest);
    let committed = committer.commit(backend.freeze().expect("a batch")).expect("committed");
    backend.handle_committed(committed);
    let mut cluster = members(9, size, &[]);
    cluster.set_ids(id, 9);
    let prepared = restore::prepare_database(&mut cluster, &mut backend, bump).expect("prepared");
    committer.commit(backend.freeze().expect("a batch")).expect("committed");
    prepared.record.map(|record| record.save(&files)).transpose().expect("saved");
    founding::write_log(&disk, &cluster, &files.snap_dir(), &files.wal_dir, options().log)
        .expect("a WAL");
    disk.crashed_with(Survival::All, |_| 0)
}

fn at(unix_time: Duration) -> Bump {
    Bump { unix_time, ..Bump::default() }
}

/// A member of three.
fn restored(id: u64, unix_time: Duration) -> MemDisk {
    restore_with(id, 3, LATEST, at(unix_time))
}

/// The cluster ID and the revision with which any release would start.
fn stored(disk: &MemDisk) -> (u64, i64) {
    let survey = files(disk).try_lock(Access::Read).expect("unused").survey();
    let reader = Reader::of_file(survey.readable_database().expect("a database").clone());
    let cluster_id = survey.readable_wal().expect("a WAL").replay().metadata.cluster_id;
    survey.verdict().expect("accepted");
    (cluster_id, mvcc::stored_revision(&reader).expect("a revision"))
}

fn open(disk: &MemDisk) -> Option<Pending<MemDisk>> {
    Pending::open(&files(disk), LIMITS, Duration::ZERO).expect("no fault")
}

/// What the member on a disk answers once it runs.
fn running(disk: &MemDisk, have_run: &[u64]) -> Answer {
    let (cluster_id, _) = stored(disk);
    let report = restore::report_of_running(&files(disk), cluster_id);
    let list = Box::new(members(cluster_id, 3, have_run));
    Answer::Running(list, report.and_then(|bytes| Record::parse(&bytes)))
}

/// A member that has started.
struct Starting {
    pending: Pending<MemDisk>,
    remedies: Vec<(u64, Remedy)>,
}

/// Lets members with these clocks exchange reports for a minute, beside peers that run.
fn exchange(disks: &[(&MemDisk, Duration)], others: &[(u64, Answer)]) -> Vec<Starting> {
    let start = |(disk, _): &(&MemDisk, _)| Starting {
        pending: open(disk).expect("it must agree"),
        remedies: Vec::new(),
    };
    let mut members: Vec<_> = disks.iter().map(start).collect();
    for now in (0..600).map(|step| Duration::from_millis(100 * step)) {
        let clocks = || disks.iter().map(|(_, clock)| *clock + now);
        let reports = members.iter().zip(clocks()).map(|(it, clock)| it.pending.report(clock));
        let reports: Vec<_> = reports.filter_map(|bytes| Record::parse(&bytes)).collect();
        for (Starting { pending, remedies }, clock) in members.iter_mut().zip(clocks()) {
            reports.iter().for_each(|record| pending.record_report(record.clone(), now));
            others.iter().for_each(|(id, answer)| pending.record_answer(*id, answer.clone(), now));
            let notices = pending.step(now, clock).expect("stored");
            remedies.extend(notices.iter().map(|notice| (notice.peer, notice.remedy)));
        }
    }
    members
}

/// Returns the one cluster ID and revision that all these members get.
fn agree(disks: &[(&MemDisk, Duration)], others: &[(u64, Answer)]) -> (u64, i64) {
    for member in exchange(disks, others) {
        member.pending.complete(&options()).expect("completed");
    }
    let results: BTreeSet<_> = disks.iter().map(|(disk, _)| stored(disk)).collect();
    assert_eq!(results.len(), 1, "{results:?}");
    assert!(disks.iter().all(|(disk, _)| open(disk).is_none()));
    *results.first().expect("a member")
}

fn is_about(revision: i64, unix_time: Duration) -> bool {
    let minute_later = clock_revision(unix_time + Duration::from_mins(1));
    (clock_revision(unix_time)..minute_later).contains(&revision)
}

#[test]
fn one_wrong_clock_neither_chooses_nor_lowers_the_revision() {
    for wrong in [NOW + 10 * YEAR, NOW - YEAR, Duration::ZERO] {
        for odd_member in 1..=3 {
            let clocks = [1, 2, 3].map(|id| if id == odd_member { wrong } else { NOW });
            let disks = [1, 2, 3].map(|id| restored(id, clocks[id as usize - 1]));
            let (_, revision) = agree(&Vec::from_iter(disks.iter().zip(clocks)), &[]);
            assert!(is_about(revision, NOW), "{wrong:?} at {odd_member}");
        }
    }
    let (_, revision) =
        agree(&[(&restored(1, NOW), NOW), (&restored(2, NOW), Duration::ZERO)], &[]);
    assert!(is_about(revision, NOW));
}

#[test]
fn the_rule_is_the_same_for_one_member_and_for_several() {
    let far = clock_revision(NOW + YEAR);
    let recent = clock_revision(NOW) - 1000;
    // The snapshot's revision, the flag, the backup store, and the result if not the clock's.
    let cases = [
        (LATEST, None, 0, None),
        (recent, None, 0, None),
        (LATEST, Some(DEFAULT_BUMP), recent, None),
        (LATEST, Some(far), 0, Some(LATEST + far)),
        (far, None, 0, Some(far + DEFAULT_BUMP)),
        (LATEST, Some(5), far, Some(far + DEFAULT_BUMP)),
        (LATEST, Some(0), far, Some(LATEST)),
    ];
    for (latest, requested, highest_backed_up, expected) in cases {
        let bump = Bump { requested: requested.map(i64::cast_unsigned), ..at(NOW) };
        let informed = Bump { highest_backed_up, ..bump };
        let (_, alone) = stored(&restore_with(1, 1, latest, informed));
        let disks = [restore_with(1, 3, latest, informed), restore_with(2, 3, latest, bump)];
        let (_, provisional) = stored(&disks[0]);
        assert!(requested == Some(0) || provisional > latest.max(highest_backed_up));
        let (_, together) = agree(&[(&disks[0], NOW), (&disks[1], NOW)], &[]);
        for revision in [alone, together] {
            let is_right = expected.map_or(is_about(revision, NOW), |it| it == revision);
            assert!(is_right, "{latest} {requested:?} {highest_backed_up}: {revision}");
        }
    }
}

#[test]
fn old_data_counts_unless_nothing_has_served_it() {
    let over = |old: &MemDisk| {
        let old = OldData::read(files(old).try_lock(Access::Read).expect("unused").survey());
        stored(&restore_with(1, 1, LATEST, Bump { old, ..at(NOW) })).1
    };
    let ahead = restore_with(1, 1, LATEST, at(NOW + YEAR));
    assert_eq!(over(&ahead), clock_revision(NOW + YEAR) + DEFAULT_BUMP);
    let unused = restore_with(1, 3, clock_revision(NOW) - 1, at(NOW));
    assert!(is_about(over(&unused), NOW));
}

#[test]
fn a_latecomer_joins_a_single_peer_and_says_so() {
    let first = restored(1, NOW);
    let agreed = agree(&[(&first, NOW), (&restored(2, NOW), NOW)], &[]);
    let late = restored(3, NOW + YEAR);
    let member = exchange(&[(&late, NOW + YEAR)], &[(1, running(&first, &[1, 2]))]).remove(0);
    assert_eq!(member.pending.doubt(), Some(Doubt::JoinedLate));
    member.pending.complete(&options()).expect("completed");
    assert_eq!(stored(&late), agreed);
}

#[test]
fn a_member_that_was_restored_again_after_its_last_answer_can_join() {
    let report = |pending: &Pending<MemDisk>| Record::parse(&pending.report(NOW)).expect("valid");
    let later = NOW + Duration::from_secs(5);
    let [mut missed, former] = [1, 3].map(|id| open(&restored(id, NOW)).expect("it must agree"));
    missed.record_report(report(&former), Duration::ZERO);
    let second = restored(2, later);
    let mut pending = open(&second).expect("it must agree");
    for now in (0..100).map(|step| Duration::from_millis(100 * step)) {
        missed.record_report(report(&pending), now);
        missed.step(now, later + now).expect("stored");
        pending.record_report(report(&missed), now);
        pending.step(now, later + now).expect("stored");
    }
    pending.complete(&options()).expect("completed");
    let third = restored(3, later);
    assert_eq!(agree(&[(&third, later)], &[(2, running(&second, &[1, 2]))]), stored(&second));
}

#[test]
fn a_missed_member_does_not_bring_back_an_earlier_restore() {
    let missed = restored(3, NOW);
    let (earlier_id, _) = agree(&[(&restored(1, NOW), NOW), (&missed, NOW)], &[]);
    let later = NOW + YEAR;
    for have_run in [&[][..], &[1, 2, 3]] {
        let others = [(3, running(&missed, have_run))];
        let disks = [restored(1, later), restored(2, later)];
        let (cluster_id, revision) = agree(&[(&disks[0], later), (&disks[1], later)], &others);
        assert!(cluster_id != earlier_id && is_about(revision, later));
    }
    let alone = exchange(&[(&restored(2, later), later)], &[(3, running(&missed, &[2]))]);
    assert!(!alone[0].pending.is_decided());
    assert_eq!(alone[0].remedies, [(3, Remedy::FindMajority)]);
}

#[test]
fn the_advice_is_about_the_member_that_differs_from_the_majority() {
    let disks = [restored(1, NOW), restored(2, NOW), restore_with(3, 3, LATEST + 1, at(NOW))];
    let started = exchange(&disks.each_ref().map(|disk| (disk, NOW)), &[]);
    assert_eq!(started[0].remedies, [(3, Remedy::RestorePeer)]);
    assert_eq!(started[2].remedies, [(1, Remedy::RestoreLocal), (2, Remedy::RestoreLocal)]);
    assert!(started[0].pending.is_decided() && !started[2].pending.is_decided());

    let healthy = |id| (id, Answer::Running(Box::new(members(9, 3, &[1, 2, 3])), None));
    let started = exchange(&[(&restored(3, NOW), NOW)], &[1, 2].map(healthy));
    assert_eq!(started[0].remedies, [(1, Remedy::ReplaceLocal), (2, Remedy::ReplaceLocal)]);
}

#[test]
fn beside_etcd_the_provisional_revision_stands() {
    let etcd = restored(3, NOW);
    let disks = [restored(1, NOW), restored(2, NOW), restored(1, NOW)];
    for disks in [&disks[..2], &disks[2..]] {
        let disks = Vec::from_iter(disks.iter().map(|disk| (disk, NOW)));
        assert_eq!(agree(&disks, &[(3, running(&etcd, &[]))]), stored(&etcd));
    }
}

#[test]
fn a_restored_minority_decides_only_if_all_others_wait_to_copy_its_data() {
    let disk = restored(1, NOW);
    assert!(!exchange(&[(&disk, NOW)], &[(2, Answer::Empty)])[0].pending.is_decided());
    let (_, revision) = agree(&[(&disk, NOW)], &[(2, Answer::Empty), (3, Answer::Empty)]);
    assert!(is_about(revision, NOW));
}

#[test]
fn after_any_crash_the_files_have_the_revision_of_their_cluster_id() {
    let decided = restored(1, NOW);
    let provisional = stored(&decided);
    let peer = restored(2, NOW);
    drop(exchange(&[(&decided, NOW), (&peer, NOW)], &[]));
    let complete = |disk: &MemDisk| open(disk).map(|pending| pending.complete(&options()));
    complete(&peer).expect("it is decided").expect("completed");
    let agreed = stored(&peer);
    let mut states = BTreeSet::new();
    for after in 0.. {
        let disk = decided.crashed_with(Survival::All, |_| 0);
        let pending = open(&disk).expect("it is decided");
        disk.set_fault(Some(Fault { after, error: ErrorKind::Other }));
        let is_complete = pending.complete(&options()).is_ok();
        for survival in [Survival::Nothing, Survival::Some, Survival::All] {
            let disk = disk.crashed_with(survival, |bound| after % bound);
            let state = stored(&disk);
            assert_eq!(state.0 == provisional.0, state == provisional);
            assert_eq!(state.0 == agreed.0, state == agreed);
            states.insert(state);
            complete(&disk).transpose().expect("completed");
            assert_eq!(stored(&disk), agreed);
        }
        if is_complete {
            break;
        }
    }
    assert_eq!(states.len(), 4, "the private ID has either revision");
}

#[test]
fn a_member_that_has_voted_under_another_release_keeps_its_revision() {
    let disk = restored(1, NOW);
    let provisional = stored(&disk);
    drop(exchange(&[(&disk, NOW), (&restored(2, NOW), NOW)], &[]));
    let loaded = testkit::data_dir::startup::restart(&disk, &Start::Ordinary).expect("loaded");
    let mut writers = loaded.storage.into_writers().expect("writable");
    let vote = raft::HardState { term: 2, vote: 3, commit: 3 };
    writers.log.log.save(&vote, &[], true).expect("saved");
    let disk = disk.crashed_with(Survival::All, |_| 0);
    assert!(open(&disk).is_none());
    assert_eq!(stored(&disk), provisional);
}

#[test]
fn a_forced_start_does_not_build_on_a_provisional_revision() {
    let disk = restore_with(1, 3, clock_revision(NOW) - 1000, at(NOW));
    let options = boot::Options { unix_time: NOW, ..options() };
    let mut pending = open(&disk).expect("it must agree");
    pending.decide_alone(NOW).expect("stored");
    pending.complete(&options).expect("completed");
    let prepared = boot::prepare(&files(&disk), &Start::Forced).expect("accepted");
    let (opened, state) = prepared.open(disk.clone(), &options).expect("open");
    drop(opened.resume(state.expect("a state"), &Start::Forced).expect("forced"));
    assert_eq!(stored(&disk).1, clock_revision(NOW));
}
