//! The verdicts of comparisons, and what a member makes of them. Member 1 is the local one, members
//! 1 to 3 vote, and member 4 is a learner.

use std::collections::BTreeMap;
use std::time::Duration;

use backend::Backend;
use cluster::{Cluster, Contact, Member, PeerRelease, Version};
use datadir::{DataDir, StateFile};
use mvcc::{CompactionProgress, KvHash, Rev, Store};
use platform::MemDisk;
use replica::comparison::{
    Comparator, Comparison, Demand, Flaw, LocalView, Marker, Memory, PeerHash, Plan, Purpose,
    Response, Standing, Verdict,
};

const LARGE_BYTES: u64 = 1 << 30;

struct Database {
    backend: Backend,
    store: Store,
}

impl Database {
    /// A store with one key, at revision 2.
    fn new() -> Self {
        let opened = Backend::open(MemDisk::new(), "db".as_ref(), Default::default());
        let (mut backend, _) = opened.expect("a backend");
        let (store, _) = Store::restore(&mut backend).expect("a store");
        let mut database = Self { backend, store };
        database.put();
        database
    }

    fn put(&mut self) {
        let mut txn = self.store.begin(&mut self.backend, false);
        txn.put(b"k", b"v", 0, false).expect("a put");
        assert!(txn.finish().is_some());
    }

    fn delete(&mut self) {
        let mut txn = self.store.begin(&mut self.backend, false);
        txn.delete_range(b"k", b"", false).expect("a deletion");
        assert!(txn.finish().is_some());
    }

    fn compact(&mut self, revision: i64) {
        self.store.compact(&mut self.backend, revision).expect("a compaction");
        while self.store.compaction_step(&mut self.backend, 100).expect("a step")
            != CompactionProgress::Idle
        {}
    }

    fn respond(&self, revision: i64) -> Response {
        let (hash, revision) = match self.store.reader().hash_kv(revision) {
            Ok((hash, revision)) => (PeerHash::Known(hash), Some(revision)),
            Err(mvcc::Error::Compacted) => (PeerHash::Compacted, None),
            Err(_) => (PeerHash::Future, None),
        };
        Response { revision, ..Response::new(Some(hash), true) }
    }

    /// A comparison in which both other voters have the data of `peer`.
    fn compare(&self, peer: &Self, revision: i64) -> Comparison {
        let mut comparison = Comparison::begin(&self.store.reader(), revision).expect("a hash");
        comparison.responses.extend([2, 3].map(|id| (id, peer.respond(revision))));
        comparison
    }
}

fn cluster() -> Cluster {
    let member = |id| Member { id, is_learner: id == 4, ..Member::default() };
    let mut cluster = Cluster::from_members(1, (1..=4).map(member));
    cluster.set_ids(1, 1);
    cluster
}

/// A comparison of a current member whose hash is 7. The peers have these IDs and hashes.
fn comparison(peers: &[(u64, u32)]) -> Comparison {
    let hash = |hash| KvHash { hash, compact_revision: -1, revision: 2 };
    let mut comparison = Comparison::of(hash(7));
    let response = |value| Response::new(Some(PeerHash::Known(hash(value))), true);
    comparison.responses.extend(peers.iter().map(|(id, value)| (*id, response(*value))));
    comparison.record_read(&Database::new().store.reader());
    comparison
}

#[test]
fn a_majority_of_the_voters_decides_who_is_wrong() {
    for (peers, verdict, alarms) in [
        (&[(2, 7), (3, 7), (4, 7)][..], Verdict::Confirmed, &[][..]),
        (&[(2, 7), (3, 8)], Verdict::Confirmed, &[3]),
        (&[(2, 7), (4, 8)], Verdict::Confirmed, &[4]),
        (&[(2, 8), (3, 8)], Verdict::Outvoted, &[1]),
        (&[(2, 8), (3, 9)], Verdict::Disputed, &[0]),
        (&[(2, 8), (4, 8)], Verdict::Disputed, &[0]),
        (&[(4, 7)], Verdict::Unknown, &[]),
    ] {
        assert_eq!(comparison(peers).verdict(&cluster()), verdict, "{peers:?}");
        assert_eq!(comparison(peers).alarms(&cluster()), alarms, "{peers:?}");
    }
}

#[test]
fn a_standby_gets_no_alarm_and_an_outvoted_member_no_vote() {
    let mut comparison = comparison(&[(2, 8), (4, 8)]);
    comparison.responses.entry(2).and_modify(|peer| peer.standing = Standing::Outvoted);
    comparison.responses.entry(4).and_modify(|peer| peer.contact = Contact::Standby(1));
    assert_eq!(comparison.verdict(&cluster()), Verdict::Unknown);
    assert_eq!(comparison.alarms(&cluster()), [2]);
}

#[test]
fn members_at_any_two_points_of_one_history_never_differ() {
    // Some compactions are at a revision without keys.
    let steps: [fn(&mut Database); 9] = [
        |database| database.compact(2),
        Database::delete,
        |database| database.compact(3),
        Database::put,
        Database::put,
        |database| database.compact(4),
        Database::delete,
        Database::put,
        |database| database.compact(6),
    ];
    let after = |count: usize| {
        let mut database = Database::new();
        steps[..count].iter().for_each(|step| step(&mut database));
        database
    };
    for local in (0..=steps.len()).map(after) {
        let reader = local.store.reader();
        let revisions = [Some(Plan::newest(&reader).revision), Some(reader.compact_revision())];
        for peer in (0..=steps.len()).map(after) {
            for revision in revisions.into_iter().flatten().filter(|revision| *revision >= 0) {
                let mut comparison = local.compare(&peer, revision);
                comparison.responses.values_mut().for_each(|peer| peer.is_current = false);
                assert!(comparison.alarms(&cluster()).is_empty(), "{comparison:?}");
            }
        }
    }
}

#[test]
fn a_member_with_more_or_fewer_revisions_is_outvoted_only_once_all_have_caught_up() {
    let short = Database::new();
    let mut long = Database::new();
    long.put();
    let mut compacted = Database::new();
    compacted.put();
    compacted.compact(3);
    for (local, peer) in [(&short, &long), (&long, &short), (&short, &compacted)] {
        let reader = local.store.reader();
        let mut comparison = local.compare(peer, reader.current_revision());
        assert_ne!(comparison.verdict(&cluster()), Verdict::Outvoted);
        comparison.record_read(&reader);
        assert_eq!(comparison.verdict(&cluster()), Verdict::Outvoted);
    }
}

/// Polls for `seconds`, and answers each comparison with these hashes. Returns the plans.
fn drive(
    comparator: &mut Comparator,
    database: &Database,
    database_bytes: u64,
    seconds: std::ops::Range<u64>,
    peers: &[(u64, u32)],
) -> Vec<Plan> {
    let cluster = &cluster();
    let reader = &database.store.reader();
    let releases = &BTreeMap::new();
    let mut plans = Vec::new();
    for uptime in seconds.map(Duration::from_secs) {
        let view = LocalView {
            uptime,
            cluster,
            releases,
            connected: 3,
            applied: 9,
            reader,
            database_bytes,
        };
        if let Some(purpose) = comparator.poll(view) {
            let plan = comparator.plan(purpose, view);
            let comparison = comparison(peers);
            let is_compared = plan.is_some() && purpose == Purpose::Newest;
            comparator.finish(purpose, is_compared.then_some(&comparison), view);
            plans.extend(plan);
        }
    }
    plans
}

#[test]
fn only_a_repeated_verdict_stops_a_member_and_then_for_the_rest_of_its_run() {
    let database = Database::new();
    let mut comparator = Comparator::default();
    let mut run = |seconds, peers: &[_]| {
        drive(&mut comparator, &database, 0, seconds, peers);
        comparator.standing()
    };
    assert_eq!(run(0..1, &[(2, 8), (3, 8)]), Standing::Doubted);
    assert_eq!(run(1..9, &[(2, 7), (3, 7)]), Standing::Sound);
    assert_eq!(run(9..99, &[(2, 8)]), Standing::Disputed);
    assert_eq!(run(99..199, &[(2, 8), (3, 8)]), Standing::Outvoted);
    assert_eq!(run(199..999, &[(2, 7), (3, 7)]), Standing::Outvoted);
}

#[test]
fn a_restarted_member_stays_stopped_until_a_majority_confirms_its_data() {
    let files = DataDir::new(MemDisk::new(), "/data".as_ref(), None);
    files.make_dir(&files.member_dir()).expect("a directory");
    let outvoted = Memory { standing: Standing::Outvoted, ..Memory::default() };
    Marker::load(files.clone(), 1).update(outvoted).expect("a marker");
    let files = DataDir { disk: files.disk.crashed(), ..files };
    for (peers, standing) in [
        (&[][..], Standing::Outvoted),
        (&[(2, 8)], Standing::Outvoted),
        (&[(2, 7)], Standing::Sound),
    ] {
        let mut marker = Marker::load(files.clone(), 1);
        let mut comparator = Comparator::new(marker.memory().clone());
        drive(&mut comparator, &Database::new(), 0, 0..100, peers);
        assert_eq!(comparator.standing(), standing, "{peers:?}");
        marker.update(comparator.memory()).expect("a disk");
    }
    let memory = Marker::load(files.clone(), 1).memory().clone();
    assert_eq!(memory.standing, Standing::Unverified);
    assert_eq!(memory.confirmation.map(|it| (it.hash.hash, it.index)), Some((7, 9)));

    // The file says nothing to another member, or once it has changed.
    assert_eq!(*Marker::load(files.clone(), 2).memory(), Memory::default());
    let text = files.read(StateFile::Comparison).expect("a disk").expect("a file");
    let changed = String::from_utf8_lossy(&text).replace("7 -1 2", "6 -1 2");
    files.replace(StateFile::Comparison, changed.as_bytes()).expect("a disk");
    assert_eq!(*Marker::load(files, 1).memory(), Memory::default());
}

/// A peer's ID, its hash unless it has given none in time, and its standing.
type Peer = (u64, Option<u32>, Standing);

fn comparison_with(comparator: &Comparator, peers: &[Peer]) -> Comparison {
    let hashes = Vec::from_iter(peers.iter().map(|(id, hash, _)| (*id, hash.unwrap_or(0))));
    let mut comparison = comparison(&hashes);
    comparison.standing = comparator.standing();
    for (id, hash, standing) in peers {
        let response = comparison.responses.get_mut(id).expect("a response");
        response.standing = *standing;
        response.hash = response.hash.filter(|_| hash.is_some());
    }
    comparison
}

/// Calls `call` with the view of a member with a large database.
fn with_view<T>(cluster: &Cluster, seconds: u64, call: impl FnOnce(LocalView<'_>) -> T) -> T {
    call(LocalView {
        uptime: Duration::from_secs(seconds),
        cluster,
        releases: &BTreeMap::new(),
        connected: 3,
        applied: 9,
        reader: &Database::new().store.reader(),
        database_bytes: LARGE_BYTES,
    })
}

/// Makes this many comparisons with the same responses, and returns the standing.
fn repeat(comparator: &mut Comparator, times: u32, peers: &[Peer]) -> Standing {
    for _ in 0..times {
        let comparison = comparison_with(comparator, peers);
        with_view(&cluster(), 0, |view| {
            comparator.plan(Purpose::Newest, view);
            comparator.finish(Purpose::Newest, Some(&comparison), view);
        });
    }
    comparator.standing()
}

const OPPONENT: Peer = (2, Some(8), Standing::Doubted);

/// A member that has restarted in a tie with member 2.
fn tied() -> Comparator {
    let mut comparator = Comparator::default();
    assert_eq!(repeat(&mut comparator, 1, &[OPPONENT]), Standing::Doubted);
    assert_eq!(repeat(&mut comparator, 1, &[OPPONENT]), Standing::Disputed);
    let files = DataDir::new(MemDisk::new(), "/data".as_ref(), None);
    files.make_dir(&files.member_dir()).expect("a directory");
    Marker::load(files.clone(), 1).update(comparator.memory()).expect("a marker");
    Comparator::new(Marker::load(files, 1).memory().clone())
}

#[test]
fn a_tie_ends_by_a_majority_by_a_flaw_of_the_opponent_or_by_its_removal() {
    for (peers, standing) in [
        (&[][..], Standing::Disputed),
        (&[(2, None, Standing::Disputed)], Standing::Disputed),
        (&[OPPONENT, (4, Some(7), Standing::Sound)], Standing::Disputed),
        (&[OPPONENT, (3, Some(7), Standing::Unverified)], Standing::Sound),
        (&[OPPONENT, (3, Some(8), Standing::Unverified)], Standing::Outvoted),
        (&[(2, Some(8), Standing::Outvoted)], Standing::Sound),
        (&[(2, Some(7), Standing::Disputed)], Standing::Sound),
    ] {
        assert_eq!(repeat(&mut tied(), 9, peers), standing, "{peers:?}");
    }
    for (remaining, standing) in [([1, 2], Standing::Disputed), ([1, 3], Standing::Sound)] {
        let mut rest =
            Cluster::from_members(1, remaining.map(|id| Member { id, ..Member::default() }));
        rest.set_ids(1, 1);
        let mut comparator = tied();
        with_view(&rest, 0, |view| comparator.finish(Purpose::Newest, None, view));
        assert_eq!(comparator.standing(), standing, "{remaining:?}");
    }
}

#[test]
fn a_tie_withholds_snapshots_unless_the_opponent_is_away() {
    let mut comparator = tied();
    for (peers, is_withheld) in [(&[][..], false), (&[OPPONENT], true)] {
        repeat(&mut comparator, 1, peers);
        assert_eq!(comparator.standing_for_consensus().is_contradicted(), is_withheld);
    }
}

#[test]
fn a_copy_of_one_side_does_not_decide_a_tie() {
    for (hash, standing) in
        [(7, Standing::Copied), (8, Standing::Copied), (8, Standing::DisputedCopy)]
    {
        let peers = [OPPONENT, (3, Some(hash), standing)];
        assert_eq!(repeat(&mut tied(), 9, &peers), Standing::Disputed, "{peers:?}");
    }
    // Nor does the copy count itself. Its source is member 2.
    for (peers, standing) in [
        (
            &[(2, Some(7), Standing::Sound), (3, Some(8), Standing::Sound)][..],
            Standing::DisputedCopy,
        ),
        (&[(2, Some(7), Standing::Disputed)], Standing::DisputedCopy),
        (&[(2, Some(7), Standing::Sound), (3, Some(8), Standing::Outvoted)], Standing::Sound),
        (&[(2, Some(7), Standing::Sound), (3, Some(7), Standing::Copied)], Standing::Sound),
        (&[(2, Some(7), Standing::Sound)], Standing::Sound),
    ] {
        let mut comparator = Comparator::default();
        comparator.on_snapshot();
        let mut comparator = Comparator::new(comparator.memory());
        assert_eq!(repeat(&mut comparator, 9, peers), standing, "{peers:?}");
    }
}

#[test]
fn a_tie_waits_for_a_slow_voter_and_for_an_opponent_that_has_not_checked_itself() {
    for peers in [&[OPPONENT, (3, None, Standing::Sound)][..], &[(2, Some(8), Standing::Sound)]] {
        let mut comparator = Comparator::default();
        assert_eq!(repeat(&mut comparator, 5, peers), Standing::Doubted);
        // The majority may need a member of etcd, whatever the size of the database.
        let plan = with_view(&cluster(), 0, |view| comparator.plan(Purpose::Newest, view));
        assert!(plan.is_some_and(|plan| plan.asks_etcd));
        assert_eq!(repeat(&mut comparator, 1, peers), Standing::Disputed);
    }
}

#[test]
fn a_member_that_hears_an_objection_compares_at_once_and_its_own_flaw_stops_it() {
    let mut comparator = Comparator::default();
    let poll = |comparator: &mut Comparator| with_view(&cluster(), 9, |view| comparator.poll(view));
    assert_eq!(poll(&mut comparator), Some(Purpose::Newest));
    repeat(&mut comparator, 1, &[(2, Some(7), Standing::Sound)]);
    assert_eq!(poll(&mut comparator), None);
    comparator.on_objection();
    assert_eq!(poll(&mut comparator), Some(Purpose::Newest));

    let mut comparison = comparison_with(&comparator, &[OPPONENT]);
    let witness = comparator.witness(&comparison, &cluster()).expect("a search");
    assert!(witness.reads_wal && witness.confirmation.is_some());
    comparison.flaw = Some(Flaw::ChangedHash(2));
    with_view(&cluster(), 9, |view| comparator.finish(Purpose::Newest, Some(&comparison), view));
    assert_eq!(comparator.standing(), Standing::Outvoted);
}

#[test]
fn self_healing_makes_etcd_hash_a_large_database_only_for_a_repair() {
    for is_urgent in [false, true] {
        let mut comparator = Comparator::default();
        comparator.set_demand(Demand { is_urgent, ..Demand::default() });
        let plan = with_view(&cluster(), 0, |view| comparator.plan(Purpose::Newest, view));
        assert_eq!(plan.map(|plan| plan.asks_etcd), Some(is_urgent));
    }
}

#[test]
fn a_large_database_is_hashed_rarely_and_never_by_etcd() {
    let mut database = Database::new();
    let mut comparator = Comparator::default();
    let mut plans = Vec::new();
    // A day with a compaction every five minutes. Four members hash 256 KiB a second.
    for start in (0..24 * 60 * 60).step_by(300) {
        database.put();
        let reader = database.store.reader();
        database.compact(reader.current_revision() - 1);
        for plan in drive(&mut comparator, &database, LARGE_BYTES, start..start + 10, &[(2, 7)]) {
            assert!(!plan.asks_etcd || plan.revision < reader.compact_revision(), "{plan:?}");
            plans.push(plan);
        }
    }
    let computed = plans.iter().filter(|plan| !plan.asks_etcd).count();
    assert_eq!((computed, plans.len() - computed), (6, 287));
}

#[test]
fn a_record_that_differs_from_its_digest_is_compared_at_once_also_with_etcd() {
    let database = Database::new();
    let mut comparator = Comparator::default();
    let mut asks_etcd = |seconds| {
        let plans = drive(&mut comparator, &database, LARGE_BYTES, seconds, &[(2, 7)]);
        plans.iter().map(|plan| plan.asks_etcd).collect::<Vec<_>>()
    };
    assert_eq!(asks_etcd(0..100), [false]);
    let rev = Rev::first_of(2);
    assert_eq!(database.store.reader().verify_record(&rev.to_key(), b"changed"), Some(rev));
    assert_eq!(asks_etcd(100..101), [true]);
    assert_eq!(asks_etcd(101..20_000), [false], "a majority has confirmed the data");
}

#[test]
fn a_confirmed_member_sleeps_longer_than_one_that_waits_for_its_peers() {
    let cluster = &cluster();
    let polls_in_an_hour = |peers: &[(u64, u32)]| {
        let mut comparator = Comparator::default();
        let mut now = Duration::ZERO;
        let mut polls = 0;
        while now < Duration::from_secs(3600) {
            with_view(cluster, 0, |view| {
                let view = LocalView { uptime: now, ..view };
                if let Some(purpose) = comparator.poll(view) {
                    comparator.finish(purpose, Some(&comparison(peers)), view);
                }
            });
            let idle_time = comparator.idle_time(now);
            assert!(!idle_time.is_zero(), "at {now:?}");
            now += idle_time;
            polls += 1;
        }
        polls
    };
    assert_eq!(polls_in_an_hour(&[(2, 7), (3, 7)]), 3600 / 5);
    assert!(polls_in_an_hour(&[]) >= 3600);
}

#[test]
fn a_member_among_those_of_etcd_stops_retrying() {
    let database = Database::new();
    let cluster = &cluster();
    let reader = &database.store.reader();
    let releases = &[2, 3].map(|id| (id, PeerRelease::Other(Version::CLUSTER_MIN))).into();
    let mut comparator = Comparator::default();
    let mut comparisons = 0;
    for uptime in (0..3600).map(Duration::from_secs) {
        let database_bytes = LARGE_BYTES;
        let view = LocalView {
            uptime,
            cluster,
            releases,
            connected: 3,
            applied: 9,
            reader,
            database_bytes,
        };
        if let Some(purpose) = comparator.poll(view) {
            comparator.finish(purpose, Some(&comparison(&[(4, 7)])), view);
            comparisons += 1;
        }
    }
    assert_eq!((comparisons, comparator.standing()), (3, Standing::Sound));
}

#[test]
fn etcd_hashes_a_small_database_in_place_of_a_voter_that_is_down() {
    let plans = drive(&mut Comparator::default(), &Database::new(), 0, 0..2, &[]);
    assert_eq!(Vec::from_iter(plans.iter().map(|plan| plan.asks_etcd)), [false, true]);
}

#[test]
fn etcd_hashes_only_a_small_database_and_only_if_the_majority_needs_it() {
    let database = Database::new();
    let cluster = &cluster();
    let reader = &database.store.reader();
    for (etcd_ids, database_bytes, is_asked) in
        [(&[2, 3][..], 1 << 20, true), (&[2], 1 << 20, false), (&[2, 3], LARGE_BYTES, false)]
    {
        let etcd = PeerRelease::Other(Version::CLUSTER_MIN);
        let releases = &etcd_ids.iter().map(|id| (*id, etcd)).collect();
        let uptime = Duration::ZERO;
        let view = LocalView {
            uptime,
            cluster,
            releases,
            connected: 3,
            applied: 9,
            reader,
            database_bytes,
        };
        let plan = Comparator::default().plan(Purpose::Newest, view);
        assert_eq!(plan.map(|plan| plan.asks_etcd), Some(is_asked), "{etcd_ids:?}");
    }
}

#[test]
fn a_hash_that_a_compaction_can_change_is_not_kept_as_evidence() {
    let mut database = Database::new();
    database.compact(2);
    database.delete();
    let mut comparison = database.compare(&database, 3);
    comparison.record_read(&database.store.reader());
    let mut comparator = Comparator::default();
    with_view(&cluster(), 0, |view| {
        comparator.plan(Purpose::Newest, view);
        comparator.finish(Purpose::Newest, Some(&comparison), view);
    });
    assert_eq!((comparator.standing(), comparator.confirmed_hash()), (Standing::Sound, None));
}
