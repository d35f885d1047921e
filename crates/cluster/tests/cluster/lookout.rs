//! How a member learns of a failover, and when it forgets one. The member 1 votes, and 2 to 4 are
//! standbys.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::standby::succession::{succeeds, successor_id};
use cluster::standby::{Announcement, Lookout, LookoutLimits, Question, Seat, Sighting};
use cluster::{Cluster, Member};
use raft::{Message, MessageType};

use crate::member;

const OLD: u64 = 0x1234_5678_9abc_def0;
const SECOND: Duration = Duration::from_secs(1);
const LIMITS: LookoutLimits = LookoutLimits {
    silence: Duration::from_secs(2),
    question: Duration::from_secs(3),
    hurried_question: SECOND,
};

fn new_id() -> u64 {
    successor_id(OLD, 7)
}

fn url(id: u64) -> String {
    member(id, "").peer_urls.remove(0)
}

fn listing(cluster_id: u64, voters: &[u64], learners: &[u64]) -> Cluster {
    let seat = |id: &u64| Member { is_learner: learners.contains(id), ..member(*id, "m") };
    Cluster::from_members(cluster_id, voters.iter().chain(learners).map(seat))
}

fn old() -> Cluster {
    listing(OLD, &[1], &[2, 3, 4])
}

/// One member, and what responds at the URLs of the others.
struct Scene {
    lookout: Lookout,
    own: Cluster,
    answers: BTreeMap<String, Sighting>,
    connected: Vec<u64>,
    now: Duration,
}

impl Scene {
    fn new(id: u64, mut own: Cluster) -> Self {
        own.set_ids(id, OLD);
        let lookout = Lookout::new(id > 1, LIMITS, None, Duration::ZERO);
        Self { lookout, own, answers: BTreeMap::new(), connected: Vec::new(), now: Duration::ZERO }
    }

    fn run(&mut self, id: u64, cluster: Cluster) {
        self.answers.insert(url(id), Sighting { cluster, successor: None });
    }

    fn poll(&mut self) -> Vec<Question> {
        self.lookout.poll(&self.own, |id| self.connected.contains(&id), self.now)
    }

    /// Responds to these requests and all that follow from them, and returns their number.
    fn answer(&mut self, mut questions: Vec<Question>) -> usize {
        let mut count = 0;
        while let Some(question) = questions.pop() {
            let answer = self.answers.get(&question.url).cloned();
            questions.extend(self.lookout.on_answer(&self.own, question, answer, self.now));
            count += 1;
        }
        count
    }

    /// Runs the next round, and returns the number of its requests.
    fn round(&mut self) -> usize {
        self.now = self.lookout.due_at(self.now).unwrap_or(self.now);
        let questions = self.poll();
        self.answer(questions)
    }

    fn admits_leader(&mut self, term: u64) -> bool {
        let msg_type = MessageType::Heartbeat;
        let message = Message { msg_type, from: 1, term, ..Message::default() };
        self.lookout.admits(&message, self.own.is_local_learner(), self.now)
    }

    fn is_superseded(&self) -> bool {
        self.lookout.is_superseded(&self.own)
    }
}

#[test]
fn an_id_shows_its_descent_over_many_takeovers() {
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
fn a_cluster_whose_members_are_connected_asks_nothing_and_sets_no_timer() {
    let mut scene = Scene::new(1, old());
    scene.connected = vec![2, 3, 4];
    assert_eq!(scene.round(), 0);
    assert_eq!(scene.lookout.due_at(scene.now), None);
    scene.connected.pop();
    assert_eq!(scene.round(), 1);
    assert!(scene.poll().is_empty());
}

#[test]
fn only_a_successor_stops_a_standby_and_an_old_voter_goes_on() {
    for (other, is_successor) in [
        (listing(new_id(), &[2, 3], &[]), true),
        (listing(new_id(), &[], &[]), true),
        (listing(successor_id(new_id(), 9), &[8], &[]), true),
        // An earlier release has chosen this ID.
        (listing(7, &[2, 3], &[]), true),
        (listing(7, &[1, 8], &[]), false),
        (listing(OLD - (1 << 32), &[2], &[]), false),
        (old(), false),
    ] {
        for id in [1, 4] {
            let mut scene = Scene::new(id, old());
            scene.run(2, other.clone());
            scene.round();
            assert_eq!(scene.lookout.successor_id(), is_successor.then_some(other.id()));
            assert_eq!(scene.is_superseded(), is_successor && id == 4, "{other:?}");
        }
    }
}

#[test]
fn a_voter_whose_url_is_in_the_successor_stops() {
    let mut scene = Scene::new(1, listing(OLD, &[1, 2, 3], &[]));
    scene.run(2, listing(new_id(), &[1, 2, 3], &[]));
    scene.round();
    assert!(scene.is_superseded());
}

#[test]
fn a_successor_outlasts_silence_and_restarts_until_its_majority_is_back() {
    let mut scene = Scene::new(4, old());
    scene.run(2, listing(new_id(), &[2, 3, 4], &[]));
    scene.round();
    scene.lookout = Lookout::new(true, LIMITS, scene.lookout.successor().cloned(), scene.now);
    scene.run(3, old());
    scene.round();
    assert!(scene.is_superseded(), "the founder still answers");
    scene.answers.clear();
    scene.connected = vec![1, 2, 3];
    scene.round();
    assert!(scene.is_superseded(), "silence is no evidence");
    scene.run(3, old());
    scene.round();
    assert_eq!(scene.lookout.successor_id(), None);
}

#[test]
fn only_a_voter_forgets_a_silent_successor_whose_members_were_removed() {
    for (id, expected) in [(1, None), (4, Some(new_id()))] {
        let mut scene = Scene::new(id, old());
        scene.run(2, listing(new_id(), &[2, 3], &[]));
        scene.round();
        scene.answers.clear();
        scene.round();
        assert!(scene.lookout.successor_id().is_some());
        scene.own = listing(OLD, &[1], &[4]);
        scene.own.set_ids(id, OLD);
        scene.round();
        assert_eq!(scene.lookout.successor_id(), expected);
    }
}

#[test]
fn a_leader_is_held_until_a_round_has_ended_that_began_after_it_was_heard() {
    let mut scene = Scene::new(4, old());
    let earlier = scene.poll();
    assert!(!scene.admits_leader(2));
    let later = scene.poll();
    scene.answer(earlier);
    assert!(!scene.admits_leader(2));
    scene.answer(later);
    assert!(scene.admits_leader(2) && scene.admits_leader(2));

    // An election among connected members needs no request.
    scene.connected = vec![1, 2, 3];
    assert!(!scene.admits_leader(3));
    assert!(scene.poll().is_empty());
    assert!(scene.admits_leader(3));

    // After a suspend, the connections look alive but are dead.
    scene.now += 60 * SECOND;
    scene.run(2, listing(new_id(), &[2, 3], &[]));
    assert!(!scene.admits_leader(3));
    assert_eq!(scene.round(), 3);
    assert!(scene.is_superseded() && scene.admits_leader(3));
}

#[test]
fn a_round_that_a_suspend_has_interrupted_is_repeated() {
    let mut scene = Scene::new(4, old());
    assert!(!scene.admits_leader(2));
    let questions = scene.poll();
    scene.now += 60 * SECOND;
    scene.answer(questions);
    assert!(!scene.admits_leader(2) && !scene.lookout.has_looked());
    let questions = scene.poll();
    scene.answer(questions);
    assert!(scene.admits_leader(2));
}

#[test]
fn a_standby_with_an_old_list_asks_the_members_that_the_leader_lists() {
    let mut scene = Scene::new(4, listing(OLD, &[1], &[4]));
    scene.run(1, old());
    scene.run(3, listing(new_id(), &[2, 3], &[]));
    assert!(!scene.admits_leader(2));
    scene.round();
    assert!(scene.is_superseded());
}

#[test]
fn a_standby_believes_a_voter_for_as_long_as_that_knows_of_a_successor() {
    let told = Sighting { cluster: old(), successor: Some(new_id()) };
    let mut scene = Scene::new(4, old());
    scene.answers.insert(url(2), told.clone());
    scene.round();
    assert!(!scene.is_superseded(), "a learner may never get the evidence to forget");
    scene.answers.insert(url(1), told);
    scene.round();
    scene.answers.clear();
    scene.connected = vec![1, 2, 3];
    scene.round();
    assert!(scene.is_superseded());
    scene.run(1, old());
    scene.round();
    assert!(!scene.is_superseded());
}

/// The member 4, which knows of a switchover from 1 to the members 2 to 4.
fn announced(own: Cluster) -> Scene {
    let seats = |ids: &[u64]| ids.iter().map(|id| Seat::from(member(*id, "m"))).collect();
    let announcement =
        Announcement { cluster_id: OLD, staying: seats(&[2, 3, 4]), leaving: seats(&[1]) };
    let mut scene = Scene::new(4, own);
    scene.lookout.on_announcement(announcement);
    scene
}

#[test]
fn a_promoted_standby_stops_for_a_takeover_by_its_own_site_until_the_move_is_complete() {
    for (voters, successor, stops) in [
        (&[1, 4][..], 2, true),
        (&[1, 2, 3, 4], 2, true),
        (&[2, 3, 4], 2, false),
        (&[1, 2, 3, 4], 5, false),
    ] {
        let learners: Vec<u64> = (2..=5).filter(|id| !voters.contains(id)).collect();
        let mut scene = announced(listing(OLD, voters, &learners));
        scene.run(successor, listing(new_id(), &[successor], &[]));
        scene.round();
        assert_eq!(scene.lookout.successor_id(), Some(new_id()));
        assert_eq!(scene.is_superseded(), stops, "{voters:?}, {successor}");
    }
}

#[test]
fn a_promoted_standby_believes_only_a_voter_that_leaves() {
    let own = listing(OLD, &[1, 2, 3, 4], &[]);
    for (witness, stops) in [(1, true), (2, false)] {
        let mut scene = announced(own.clone());
        scene
            .answers
            .insert(url(witness), Sighting { cluster: own.clone(), successor: Some(new_id()) });
        scene.round();
        assert_eq!(scene.is_superseded(), stops);
        assert_eq!(
            scene.lookout.known_successor().map(|it| it.peer_urls.len()),
            stops.then_some(3)
        );
    }
}

#[test]
fn a_promoted_standby_holds_messages_after_a_silence_and_not_after_an_election() {
    for (voters, holds) in [(&[1, 2, 3, 4][..], true), (&[2, 3, 4], false)] {
        let mut scene = announced(listing(OLD, voters, &[]));
        scene.round();
        for _ in 0..2 {
            assert_eq!(scene.admits_leader(2), !holds);
            scene.round();
            assert!(scene.admits_leader(2) && scene.admits_leader(3));
            scene.now += 60 * SECOND;
        }
    }
}
