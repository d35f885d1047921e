//! What a member makes of its verdicts, and when it audits. Members 1 to 3 vote, and member 4 is a
//! learner.

use std::io::ErrorKind;
use std::ops::Range;
use std::time::Duration;

use audit::{Effect, Event, Options, Plan, SelfHeal, Service, Standing, Task};
use cluster::{PeerRelease, Version};
use datadir::findings::Findings;
use datadir::flaw::Flaw;
use datadir::{DataDir, StateFile};
use mvcc::Rev;
use platform::Operation;
use testkit::auditor::{Driver, tasks};

use crate::{Database, Peer, WithPeers as _, cluster_of, sound};

const LARGE_BYTES: u64 = 1 << 30;
const OPPONENT: Peer = (2, Some(8), Standing::Doubted);

fn start() -> Driver {
    Database::new().start(Options::default())
}

fn plans(effects: &[Effect]) -> impl Iterator<Item = Plan> {
    tasks(effects).filter_map(|task| if let Task::Compare(plan) = task { Some(plan) } else { None })
}

/// Wakes the auditor in each of these seconds, and returns the effects.
fn run(member: &mut Driver, seconds: Range<u64>, peers: &[Peer]) -> Vec<Effect> {
    member.set_peers(peers);
    let wake = |second| {
        member.member.uptime = Duration::from_secs(second);
        member.handle(Event::Wake)
    };
    seconds.flat_map(wake).collect()
}

/// For each comparison in these seconds, whether it asks members of etcd.
fn asks_etcd(member: &mut Driver, seconds: Range<u64>, peers: &[Peer]) -> Vec<bool> {
    plans(&run(member, seconds, peers)).map(|plan| plan.asks_etcd).collect()
}

impl Database {
    /// Starts the member again after a power failure.
    fn restart(&mut self) -> Driver {
        self.files = DataDir { disk: self.files.disk.crashed(), ..self.files.clone() };
        self.start(Options::default())
    }

    fn outvoted() -> Self {
        let database = Self::new();
        let standing = database.start(Options::default()).repeat(2, &[sound(2, 8), sound(3, 8)]);
        assert_eq!(standing, Standing::Outvoted);
        database
    }
}

#[test]
fn only_a_repeated_verdict_stops_a_member_and_then_for_the_rest_of_its_run() {
    let mut member = start();
    assert_eq!(member.repeat(1, &[sound(2, 8), sound(3, 8)]), Standing::Doubted);
    assert_eq!(member.repeat(1, &[sound(2, 7), sound(3, 7)]), Standing::Sound);
    assert_eq!(member.repeat(9, &[sound(2, 8)]), Standing::Disputed);
    assert_eq!(member.repeat(2, &[sound(2, 8), sound(3, 8)]), Standing::Outvoted);
    assert_eq!(member.repeat(1, &[sound(2, 7), sound(3, 7)]), Standing::Outvoted);
}

#[test]
fn a_restarted_member_stays_stopped_until_a_majority_confirms_its_data() {
    let mut database = Database::outvoted();
    for (peers, standing) in [
        (&[][..], Standing::Outvoted),
        (&[sound(2, 8)], Standing::Outvoted),
        (&[sound(2, 7)], Standing::Sound),
    ] {
        assert_eq!(database.restart().repeat(9, peers), standing, "{peers:?}");
    }
    let findings = Findings::load(&database.files, 1).expect("a disk");
    assert_eq!(findings.standing, Standing::Unverified);
    assert_eq!(findings.confirmation.map(|it| (it.hash.hash, it.index)), Some((7, 9)));
    // The file says nothing to another member.
    assert_eq!(Findings::load(&database.files, 2).expect("a disk"), Findings::default());
}

#[test]
fn a_member_that_cannot_read_its_findings_stays_stopped_until_it_is_confirmed() {
    let faults: [fn(&Database); 3] = [
        |database| database.files.disk.set_failing(Some((Operation::Read, ErrorKind::Other))),
        |database| database.files.replace(StateFile::Comparison, b"").expect("a disk"),
        |database| {
            let text = database.files.read(StateFile::Comparison).expect("a disk").expect("a file");
            let changed = String::from_utf8_lossy(&text).replace("outvoted", "outvotee");
            database.files.replace(StateFile::Comparison, changed.as_bytes()).expect("a disk");
        },
    ];
    for fault in faults {
        let database = Database::outvoted();
        fault(&database);
        let mut member = database.start(Options::default());
        assert_ne!(member.auditor.summary().permits.serve, Service::Full);
        assert!(member.repeat(9, &[]).is_stopped());
        assert_eq!(member.repeat(1, &[sound(2, 7)]), Standing::Sound);
    }
}

#[test]
fn a_snapshot_is_stored_as_a_copy_when_it_arrives_unless_raft_ignores_it() {
    for (index, standing) in [(9, Standing::Unverified), (10, Standing::Copied)] {
        let mut database = Database::new();
        database.start(Options::default()).handle(Event::SnapshotReceived(index));
        assert_eq!(database.restart().auditor.summary().standing, standing);
    }
}

/// A member that has restarted in a tie with member 2.
fn tied() -> Driver {
    let mut database = Database::new();
    let mut member = database.start(Options::default());
    assert_eq!(member.repeat(1, &[OPPONENT]), Standing::Doubted);
    assert_eq!(member.repeat(1, &[OPPONENT]), Standing::Disputed);
    database.restart()
}

#[test]
fn a_tie_ends_by_a_majority_by_a_flaw_of_the_opponent_or_by_its_removal() {
    for (peers, standing) in [
        (&[][..], Standing::Disputed),
        (&[(2, None, Standing::Disputed)], Standing::Disputed),
        (&[OPPONENT, sound(4, 7)], Standing::Disputed),
        (&[OPPONENT, (3, Some(7), Standing::Unverified)], Standing::Sound),
        (&[OPPONENT, (3, Some(8), Standing::Unverified)], Standing::Outvoted),
        (&[(2, Some(8), Standing::Outvoted)], Standing::Sound),
        (&[(2, Some(7), Standing::Disputed)], Standing::Sound),
    ] {
        assert_eq!(tied().repeat(9, peers), standing, "{peers:?}");
    }
    for (remaining, standing) in [([1, 2], Standing::Disputed), ([1, 3], Standing::Sound)] {
        let mut member = tied();
        member.member.cluster = cluster_of(&remaining);
        assert_eq!(member.repeat(1, &[]), standing, "{remaining:?}");
    }
}

#[test]
fn a_tie_withholds_snapshots_unless_the_opponent_is_away() {
    let mut member = tied();
    for (peers, is_sent) in [(&[][..], true), (&[OPPONENT], false)] {
        member.repeat(1, peers);
        let effects = member.handle(Event::SnapshotWanted(raft::Message::default()));
        match &effects[..] {
            [Effect::SendSnapshot(_)] => assert!(is_sent),
            [Effect::WithholdSnapshot(_)] => assert!(!is_sent),
            _ => panic!("{effects:?}"),
        }
    }
}

#[test]
fn a_copy_of_one_side_does_not_decide_a_tie() {
    for (hash, standing) in
        [(7, Standing::Copied), (8, Standing::Copied), (8, Standing::DisputedCopy)]
    {
        let peers = [OPPONENT, (3, Some(hash), standing)];
        assert_eq!(tied().repeat(9, &peers), Standing::Disputed, "{peers:?}");
    }
    // Nor does the copy count itself. Its source is member 2.
    for (peers, standing) in [
        (&[sound(2, 7), sound(3, 8)][..], Standing::DisputedCopy),
        (&[(2, Some(7), Standing::Disputed)], Standing::DisputedCopy),
        (&[sound(2, 7), (3, Some(8), Standing::Outvoted)], Standing::Copied),
        (&[sound(2, 7), (3, Some(7), Standing::Copied)], Standing::Sound),
        (&[sound(2, 7)], Standing::Copied),
    ] {
        let mut database = Database::new();
        database.start(Options::default()).handle(Event::SnapshotInstalled);
        assert_eq!(database.restart().repeat(9, peers), standing, "{peers:?}");
    }
}

#[test]
fn a_tie_waits_for_a_slow_voter_and_for_an_opponent_that_has_not_checked_itself() {
    for peers in [&[OPPONENT, (3, None, Standing::Sound)][..], &[sound(2, 8)]] {
        let mut member = start();
        member.member.database_bytes = LARGE_BYTES;
        assert_eq!(member.repeat(5, peers), Standing::Doubted);
        // The majority may need a member of etcd, whatever the size of the database.
        assert!(plans(&member.next_audit()).map(|plan| plan.asks_etcd).eq([true]));
        assert_eq!(member.auditor.summary().standing, Standing::Disputed);
    }
}

#[test]
fn a_member_that_hears_an_objection_compares_at_once_and_its_own_flaw_stops_it() {
    // A single voter is its own majority, so only its files can show that its learner is right.
    let learner = (4, Some(8), Standing::Outvoted);
    for (members, peer) in [(&[1, 2, 3][..], OPPONENT), (&[1, 4], learner)] {
        let mut member = start();
        member.member.cluster = cluster_of(members);
        member.repeat(1, &[sound(peer.0, 7)]);
        member.handle(Event::HashRequested);
        assert_eq!(plans(&member.handle(Event::Wake)).count(), 0);

        member.set_peers(&[peer]);
        member.flaw = Some(Flaw::ChangedHash(2));
        member.handle(Event::HashRequested);
        let effects = member.handle(Event::Wake);
        let has_evidence =
            |task| matches!(task, Task::Search(it) if it.reads_wal && it.confirmation.is_some());
        assert!(tasks(&effects).any(has_evidence), "{effects:?}");
        assert_eq!(member.auditor.summary().standing, Standing::Outvoted);
    }
}

#[test]
fn a_dissenter_stays_one_until_it_agrees_whichever_check_has_found_it() {
    let second = Some(Duration::from_secs(1));
    for periodic_check in [None, second] {
        let mut member = Database::new().start(Options { periodic_check, ..Options::default() });
        for (peers, dissenters) in [
            (&[sound(2, 7), sound(4, 8)][..], &[4][..]),
            (&[sound(2, 7)], &[4]),
            (&[sound(2, 7), sound(4, 7)], &[]),
        ] {
            member.repeat(3, peers);
            assert!(member.auditor.summary().dissenters.iter().eq(dissenters), "{peers:?}");
        }
    }
}

#[test]
fn only_a_check_of_etcd_raises_the_alarm_and_only_for_a_repeated_difference() {
    let alarms = |effects: Vec<Effect>| {
        let ids = |effect| if let Effect::RaiseAlarm(ids, ..) = effect { ids } else { Vec::new() };
        Vec::from_iter(effects.into_iter().flat_map(ids))
    };
    let wrong = [sound(2, 7), sound(3, 8)];
    assert!(alarms(run(&mut start(), 0..999, &wrong)).is_empty());

    let periodic_check = Some(Duration::from_secs(10));
    let mut member = Database::new().start(Options { periodic_check, ..Options::default() });
    run(&mut member, 0..5, &[sound(2, 7), sound(3, 7)]);
    member.set_peers(&wrong);
    assert!(alarms(member.next_audit()).is_empty());
    assert_eq!(alarms(member.next_audit()), [3]);
}

#[test]
fn self_healing_makes_etcd_hash_a_large_database_only_for_a_repair() {
    for is_provisional in [false, true] {
        let self_heal = Some(SelfHeal::default());
        let mut member = Database::new().start(Options { self_heal, ..Options::default() });
        member.member.database_bytes = LARGE_BYTES;
        member.member.healing.is_provisional = is_provisional;
        assert_eq!(asks_etcd(&mut member, 0..1, &[]), [is_provisional]);
    }
}

#[test]
fn a_large_database_is_hashed_rarely_and_never_by_etcd() {
    let mut database = Database::new();
    let mut member = database.start(Options::default());
    member.member.database_bytes = LARGE_BYTES;
    let mut all = Vec::new();
    // A day with a compaction every five minutes. Four members hash 256 KiB a second.
    for start in (0..24 * 60 * 60).step_by(300) {
        database.put();
        let reader = database.store.reader();
        database.compact(reader.current_revision() - 1);
        for plan in plans(&run(&mut member, start..start + 10, &[sound(2, 7)])) {
            assert!(!plan.asks_etcd || plan.revision < reader.compact_revision(), "{plan:?}");
            all.push(plan);
        }
    }
    let computed = all.iter().filter(|plan| !plan.asks_etcd).count();
    assert_eq!((computed, all.len() - computed), (6, 287));
}

#[test]
fn a_record_that_differs_from_its_digest_is_compared_at_once_also_with_etcd() {
    let database = Database::new();
    let mut member = database.start(Options::default());
    member.member.database_bytes = LARGE_BYTES;
    let mut asks_etcd = |seconds| asks_etcd(&mut member, seconds, &[sound(2, 7)]);
    assert_eq!(asks_etcd(0..100), [false]);
    let rev = Rev::first_of(2);
    assert_eq!(database.store.reader().verify_record(&rev.to_key(), b"changed"), Some(rev));
    assert_eq!(asks_etcd(100..101), [true]);
    assert_eq!(asks_etcd(101..20_000), [false], "a majority has confirmed the data");
}

#[test]
fn a_confirmed_member_sleeps_longer_than_one_that_waits_for_its_peers() {
    let polls_in_an_hour = |peers: &[Peer]| {
        let mut member = start();
        member.set_peers(peers);
        let mut polls = 0;
        while member.member.uptime < Duration::from_secs(3600) {
            member.handle(Event::Wake);
            let idle_time = member.auditor.idle_time(member.member.uptime);
            assert!(!idle_time.is_zero(), "at {:?}", member.member.uptime);
            member.member.uptime += idle_time;
            polls += 1;
        }
        polls
    };
    assert_eq!(polls_in_an_hour(&[sound(2, 7), sound(3, 7)]), 3600 / 5);
    assert!(polls_in_an_hour(&[]) >= 3600);
}

/// A member whose peers with these IDs run etcd.
fn beside_etcd(ids: &[u64], database_bytes: u64) -> Driver {
    let mut member = start();
    let etcd = PeerRelease::Other(Version::CLUSTER_MIN);
    member.member.releases = ids.iter().map(|id| (*id, etcd)).collect();
    member.member.database_bytes = database_bytes;
    member
}

#[test]
fn a_member_among_those_of_etcd_stops_retrying() {
    let mut member = beside_etcd(&[2, 3], LARGE_BYTES);
    let comparisons = plans(&run(&mut member, 0..3600, &[sound(4, 7)])).count();
    assert_eq!((comparisons, member.auditor.summary().standing), (3, Standing::Sound));
}

#[test]
fn etcd_hashes_a_small_database_in_place_of_a_voter_that_is_down() {
    assert_eq!(asks_etcd(&mut start(), 0..2, &[]), [false, true]);
}

#[test]
fn etcd_hashes_only_a_small_database_and_only_if_the_majority_needs_it() {
    for (etcd_ids, database_bytes, is_asked) in
        [(&[2, 3][..], 1 << 20, true), (&[2], 1 << 20, false), (&[2, 3], LARGE_BYTES, false)]
    {
        let mut member = beside_etcd(etcd_ids, database_bytes);
        assert_eq!(asks_etcd(&mut member, 0..1, &[]), [is_asked], "{etcd_ids:?}");
    }
}
