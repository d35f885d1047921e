//! How a member learns of a failover, and when it forgets one. The member 1 votes, and 2 to 4 are
//! standbys.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::lineage::{drill_id, is_drill, succeeds, successor_id};
use cluster::{Cluster, Member};
use raft::{Message, MessageType};
use standby::{
    Announcement, DetectorLimits, FailoverDetector, MemberEntry, MembersRequest, MembersResponse,
};

const OLD: u64 = 0x1234_5678_9abc_def0;
const SECOND: Duration = Duration::from_secs(1);
const LIMITS: DetectorLimits = DetectorLimits {
    silence: Duration::from_secs(2),
    request: Duration::from_secs(3),
    urgent_request: SECOND,
};

fn new_id() -> u64 {
    successor_id(OLD, 7)
}

fn url(id: u64) -> String {
    format!("http://10.0.0.{id}:2380")
}

fn member(id: u64) -> Member {
    Member { id, peer_urls: vec![url(id)], name: "m".to_owned(), ..Member::default() }
}

fn listing(cluster_id: u64, voters: &[u64], learners: &[u64]) -> Cluster {
    let seat = |id: &u64| Member { is_learner: learners.contains(id), ..member(*id) };
    Cluster::from_members(cluster_id, voters.iter().chain(learners).map(seat))
}

fn old() -> Cluster {
    listing(OLD, &[1], &[2, 3, 4])
}

/// One member, and what responds at the URLs of the others.
struct Scenario {
    detector: FailoverDetector,
    local: Cluster,
    answers: BTreeMap<String, MembersResponse>,
    connected: Vec<u64>,
    now: Duration,
}

impl Scenario {
    fn new(id: u64, mut local: Cluster) -> Self {
        local.set_ids(id, OLD);
        let detector = FailoverDetector::new(id > 1, LIMITS, None, Duration::ZERO);
        Self {
            detector,
            local,
            answers: BTreeMap::new(),
            connected: Vec::new(),
            now: Duration::ZERO,
        }
    }

    fn run(&mut self, id: u64, cluster: Cluster) {
        self.answers.insert(url(id), MembersResponse { cluster, successor: None });
    }

    fn poll(&mut self) -> Vec<MembersRequest> {
        self.detector.poll(&self.local, |id| self.connected.contains(&id), self.now)
    }

    /// Responds to these requests and all that follow from them, and returns their number.
    fn answer(&mut self, mut queries: Vec<MembersRequest>) -> usize {
        let mut count = 0;
        while let Some(query) = queries.pop() {
            let response = self.answers.get(&query.url).cloned();
            queries.extend(self.detector.on_answer(&self.local, query, response, self.now));
            count += 1;
        }
        count
    }

    /// Runs the next round, and returns the number of its requests.
    fn round(&mut self) -> usize {
        self.now = self.detector.due_at(self.now).unwrap_or(self.now);
        let queries = self.poll();
        self.answer(queries)
    }

    fn admits_leader(&mut self, term: u64) -> bool {
        let msg_type = MessageType::Heartbeat;
        let message = Message { msg_type, from: 1, term, ..Message::default() };
        self.detector.admits(&message, self.local.is_local_learner(), self.now)
    }

    fn is_fenced(&self) -> bool {
        self.detector.is_fenced(&self.local)
    }
}

#[test]
fn an_id_shows_its_ancestry_over_many_failovers() {
    for first in [0, OLD, u64::MAX, 0xff << 32] {
        let mut id = first;
        for _ in 0..127 {
            id = successor_id(id, 0);
            assert!(id != 0 && succeeds(id, first) && !succeeds(first, id) && !succeeds(id, id));
            assert!(!succeeds(id, first ^ 1));
        }
    }
    assert_ne!(successor_id(OLD, 1 << 62), successor_id(OLD, 1 << 63));
}

#[test]
fn a_cluster_whose_members_are_connected_queries_nothing_and_sets_no_timer() {
    let mut scenario = Scenario::new(1, old());
    scenario.connected = vec![2, 3, 4];
    assert_eq!(scenario.round(), 0);
    assert_eq!(scenario.detector.due_at(scenario.now), None);
    scenario.connected.pop();
    assert_eq!(scenario.round(), 1);
    assert!(scenario.poll().is_empty());
}

#[test]
fn only_a_successor_stops_a_standby_or_an_old_voter() {
    for (other, is_successor) in [
        (listing(new_id(), &[2, 3], &[]), true),
        (listing(new_id(), &[], &[]), true),
        (listing(successor_id(new_id(), 9), &[8], &[]), true),
        // An old failover has chosen this ID.
        (listing(7, &[2, 3], &[]), true),
        (listing(7, &[1, 8], &[]), false),
        (listing(OLD - (1 << 32), &[2], &[]), false),
        (listing(drill_id(new_id()), &[2, 3], &[]), false),
        (old(), false),
    ] {
        for id in [1, 4] {
            let mut scenario = Scenario::new(id, old());
            scenario.run(2, other.clone());
            scenario.round();
            assert_eq!(scenario.detector.successor_id(), is_successor.then_some(other.id()));
            assert_eq!(scenario.is_fenced(), is_successor, "{other:?}");
        }
    }
}

#[test]
fn a_voter_whose_url_is_in_the_successor_stops() {
    let mut scenario = Scenario::new(1, listing(OLD, &[1, 2, 3], &[]));
    scenario.run(2, listing(new_id(), &[1, 2, 3], &[]));
    scenario.round();
    assert!(scenario.is_fenced());
}

#[test]
fn a_successor_outlasts_silence_and_restarts_until_its_majority_is_back() {
    let mut scenario = Scenario::new(4, old());
    scenario.run(2, listing(new_id(), &[2, 3, 4], &[]));
    scenario.round();
    scenario.detector =
        FailoverDetector::new(true, LIMITS, scenario.detector.successor().cloned(), scenario.now);
    scenario.run(3, old());
    scenario.round();
    assert!(scenario.is_fenced(), "the founder still answers");
    scenario.answers.clear();
    scenario.connected = vec![1, 2, 3];
    scenario.round();
    assert!(scenario.is_fenced(), "silence is no evidence");
    scenario.run(3, old());
    scenario.round();
    assert_eq!(scenario.detector.successor_id(), None);
}

#[test]
fn no_failover_is_taken_for_a_drill() {
    for entropy in (0..1 << 12).map(|high: u64| high << 52) {
        let id = successor_id(OLD, entropy);
        assert!(!is_drill(id) && is_drill(drill_id(id)) && succeeds(drill_id(id), OLD));
    }
}

/// The voter 1, after a round in which these standbys have responded for the successor, and these
/// for the old cluster.
fn voter_that_finds(in_new: &[u64], in_old: &[u64], connected: &[u64]) -> Scenario {
    let mut scenario = Scenario::new(1, old());
    in_new.iter().for_each(|id| scenario.run(*id, listing(new_id(), &[2, 3, 4], &[])));
    in_old.iter().for_each(|id| scenario.run(*id, old()));
    scenario.connected = connected.to_vec();
    scenario.round();
    scenario
}

#[test]
fn a_voter_is_fenced_unless_the_successor_has_had_no_majority() {
    for (in_new, in_old, connected, expected) in [
        (&[2, 3, 4][..], &[][..], &[][..], true),
        (&[2, 3], &[4], &[], true),
        (&[2], &[], &[], true),
        (&[2], &[3], &[], true),
        (&[2], &[3, 4], &[], false),
        (&[2], &[3, 4], &[3, 4], false),
    ] {
        let mut scenario = voter_that_finds(in_new, in_old, connected);
        assert_eq!(scenario.is_fenced(), expected, "{in_new:?} {in_old:?}");
        // Neither a restart nor silence changes that.
        let stored = serde_json::to_vec(&scenario.detector.successor()).expect("JSON");
        let stored = serde_json::from_slice(&stored).expect("a successor");
        scenario.detector = FailoverDetector::new(false, LIMITS, stored, scenario.now);
        assert_eq!(scenario.is_fenced(), expected, "{in_new:?} {in_old:?}");
        scenario.answers.retain(|other, _| *other == url(2));
        scenario.connected.clear();
        scenario.round();
        assert_eq!(scenario.is_fenced(), expected, "{in_new:?} {in_old:?}");
    }
}

#[test]
fn a_voter_follows_the_outcome_of_an_interrupted_failover() {
    let mut abandoned = voter_that_finds(&[2], &[], &[]);
    [3, 4].into_iter().for_each(|id| abandoned.run(id, old()));
    abandoned.round();
    assert!(!abandoned.is_fenced());

    let mut completed = voter_that_finds(&[2], &[3, 4], &[]);
    completed.run(3, listing(new_id(), &[2, 3, 4], &[]));
    completed.round();
    assert!(completed.is_fenced());
    completed.run(3, old());
    completed.run(2, listing(drill_id(successor_id(new_id(), 0)), &[2], &[]));
    completed.answers.remove(&url(4));
    completed.round();
    assert!(completed.is_fenced());
}

#[test]
fn an_abandoned_failover_does_not_hide_the_one_that_has_replaced_it() {
    let second_id = successor_id(OLD, u64::MAX);
    for (abandoned, others) in [(2, [3, 4]), (3, [2, 4]), (4, [2, 3])] {
        for responders in [&others[..1], &others] {
            let mut scenario = voter_that_finds(&[abandoned], &others, &[]);
            scenario.answers.retain(|other, _| *other == url(abandoned));
            responders.iter().for_each(|id| scenario.run(*id, listing(second_id, &others, &[])));
            scenario.round();
            assert!(scenario.is_fenced(), "{abandoned} {responders:?}");
            assert_eq!(scenario.detector.successor_id(), Some(second_id));
        }
    }
}

#[test]
fn a_voter_does_not_wait_for_silent_members_once_it_has_seen_a_majority() {
    let mut scenario = Scenario::new(1, old());
    [2, 3].into_iter().for_each(|id| scenario.run(id, listing(new_id(), &[2, 3, 4], &[])));
    scenario.now += 60 * SECOND;
    let mut queries = scenario.poll();
    queries.retain(|query| query.url != url(4));
    scenario.answer(queries);
    assert!(scenario.is_fenced());
}

#[test]
fn the_successor_of_an_earlier_cluster_with_the_same_id_fences_no_voter() {
    let added = Member { id: 9, is_learner: true, name: String::new(), ..member(2) };
    let mut scenario = Scenario::new(1, Cluster::from_members(OLD, [member(1), added]));
    scenario.run(2, listing(new_id(), &[2], &[]));
    for _ in 0..3 {
        scenario.round();
        assert!(!scenario.is_fenced());
    }
}

#[test]
fn only_a_member_that_is_not_fenced_forgets_a_silent_successor_whose_members_were_removed() {
    for (id, connected, expected) in [(1, 3, None), (1, 4, Some(new_id())), (4, 3, Some(new_id()))]
    {
        let mut scenario = Scenario::new(id, old());
        scenario.connected = vec![connected];
        scenario.run(2, listing(new_id(), &[2, 3], &[]));
        scenario.round();
        scenario.answers.clear();
        scenario.round();
        assert!(scenario.detector.successor_id().is_some());
        scenario.local = listing(OLD, &[1], &[4]);
        scenario.local.set_ids(id, OLD);
        scenario.round();
        assert_eq!(scenario.detector.successor_id(), expected);
    }
}

#[test]
fn a_leader_is_held_until_a_round_has_ended_that_started_after_it_was_heard() {
    let mut scenario = Scenario::new(4, old());
    let earlier = scenario.poll();
    assert!(!scenario.admits_leader(2));
    let later = scenario.poll();
    scenario.answer(earlier);
    assert!(!scenario.admits_leader(2));
    scenario.answer(later);
    assert!(scenario.admits_leader(2) && scenario.admits_leader(2));

    // An election among connected members needs no request.
    scenario.connected = vec![1, 2, 3];
    assert!(!scenario.admits_leader(3));
    assert!(scenario.poll().is_empty());
    assert!(scenario.admits_leader(3));

    // After a suspend, the connections look alive but are dead.
    scenario.now += 60 * SECOND;
    scenario.run(2, listing(new_id(), &[2, 3], &[]));
    assert!(!scenario.admits_leader(3));
    assert_eq!(scenario.round(), 3);
    assert!(scenario.is_fenced() && scenario.admits_leader(3));
}

#[test]
fn a_round_that_a_suspend_has_interrupted_is_repeated() {
    let mut scenario = Scenario::new(4, old());
    assert!(!scenario.admits_leader(2));
    let queries = scenario.poll();
    scenario.now += 60 * SECOND;
    scenario.answer(queries);
    assert!(!scenario.admits_leader(2) && !scenario.detector.has_looked());
    let queries = scenario.poll();
    scenario.answer(queries);
    assert!(scenario.admits_leader(2));
}

#[test]
fn a_standby_with_an_old_list_queries_the_members_that_the_leader_lists() {
    let mut scenario = Scenario::new(4, listing(OLD, &[1], &[4]));
    scenario.run(1, old());
    scenario.run(3, listing(new_id(), &[2, 3], &[]));
    assert!(!scenario.admits_leader(2));
    scenario.round();
    assert!(scenario.is_fenced());
}

#[test]
fn a_standby_trusts_a_voter_for_as_long_as_that_knows_of_a_successor() {
    let reported = MembersResponse { cluster: old(), successor: Some(new_id()) };
    let mut scenario = Scenario::new(4, old());
    scenario.answers.insert(url(2), reported.clone());
    scenario.round();
    assert!(!scenario.is_fenced(), "a learner may never get the evidence to forget");
    scenario.answers.insert(url(1), reported);
    scenario.round();
    scenario.answers.clear();
    scenario.connected = vec![1, 2, 3];
    scenario.round();
    assert!(scenario.is_fenced());
    scenario.run(1, old());
    scenario.round();
    assert!(!scenario.is_fenced());
}

#[test]
fn an_abandoned_failover_ends_only_its_own_report_by_a_voter_that_is_gone() {
    for (reported, stays_fenced) in [(new_id(), false), (successor_id(OLD, u64::MAX), true)] {
        let mut scenario = Scenario::new(4, old());
        let report = MembersResponse { cluster: old(), successor: Some(reported) };
        scenario.answers.insert(url(1), report);
        scenario.run(2, listing(new_id(), &[2, 3, 4], &[]));
        scenario.round();
        assert!(scenario.is_fenced());
        scenario.answers.clear();
        scenario.run(3, old());
        scenario.round();
        assert_eq!(scenario.is_fenced(), stays_fenced);
    }
}

/// The member 4, which knows of a switchover from 1 to the members 2 to 4.
fn announced(local: Cluster) -> Scenario {
    let members = |ids: &[u64]| ids.iter().map(|id| MemberEntry::from(member(*id))).collect();
    let announcement =
        Announcement { cluster_id: OLD, staying: members(&[2, 3, 4]), leaving: members(&[1]) };
    let mut scenario = Scenario::new(4, local);
    scenario.detector.on_announcement(announcement);
    scenario
}

#[test]
fn a_promoted_standby_is_fenced_by_a_failover_of_its_own_site_until_the_switchover_is_complete() {
    for (voters, successor, stops) in [
        (&[1, 4][..], 2, true),
        (&[1, 2, 3, 4], 2, true),
        (&[2, 3, 4], 2, false),
        (&[1, 2, 3, 4], 5, false),
    ] {
        let learners: Vec<u64> = (2..=6).filter(|id| !voters.contains(id)).collect();
        let mut scenario = announced(listing(OLD, voters, &learners));
        // The successor has no majority, so it does not fence all voters.
        scenario.connected = vec![6];
        scenario.run(successor, listing(new_id(), &[successor, 6], &[]));
        scenario.round();
        assert_eq!(scenario.detector.successor_id(), Some(new_id()));
        assert_eq!(scenario.is_fenced(), stops, "{voters:?}, {successor}");
    }
}

#[test]
fn a_promoted_standby_trusts_only_a_voter_that_leaves() {
    let local = listing(OLD, &[1, 2, 3, 4], &[]);
    for (witness, stops) in [(1, true), (2, false)] {
        let mut scenario = announced(local.clone());
        scenario.answers.insert(
            url(witness),
            MembersResponse { cluster: local.clone(), successor: Some(new_id()) },
        );
        scenario.round();
        assert_eq!(scenario.is_fenced(), stops);
        assert_eq!(
            scenario.detector.known_successor().map(|item| item.peer_urls.len()),
            stops.then_some(3)
        );
    }
}

#[test]
fn a_promoted_standby_holds_messages_after_a_silence_and_not_after_an_election() {
    for (voters, holds) in [(&[1, 2, 3, 4][..], true), (&[2, 3, 4], false)] {
        let mut scenario = announced(listing(OLD, voters, &[]));
        scenario.round();
        for _ in 0..2 {
            assert_eq!(scenario.admits_leader(2), !holds);
            scenario.round();
            assert!(scenario.admits_leader(2) && scenario.admits_leader(3));
            scenario.now += 60 * SECOND;
        }
    }
}
