//! Tests the slot protocol under seeded random interleavings of requests, responses and slots.

use fastrand::Rng;

use super::*;

const SEEDS: u64 = 80;
const STEPS: usize = 2_000;
/// The time of one step.
const STEP: Duration = Duration::from_millis(50);

/// A member, and what the server does around its [`DefragSlots`].
struct Member {
    slots: DefragSlots,
    need: DefragNeed,
    /// The responses of the current polling round.
    responses: BTreeMap<u64, SlotAnswer>,
    /// What the others get instead of a report. Such a member does nothing.
    fault: Option<SlotAnswer>,
    is_running: bool,
    /// The steps at which the current round, the current slot request and each slot began.
    polled_at: usize,
    requested_at: usize,
    started_at: Vec<usize>,
}

impl Member {
    fn new(id: usize, seed: u64) -> Self {
        Self {
            slots: DefragSlots::new(id as u64, seed),
            need: DefragNeed::Nothing,
            responses: BTreeMap::new(),
            fault: None,
            is_running: false,
            polled_at: 0,
            requested_at: 0,
            started_at: Vec::new(),
        }
    }
}

struct Simulation {
    seed: u64,
    rng: Rng,
    members: Vec<Member>,
    leader: usize,
    step: usize,
}

impl Simulation {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let members: Vec<_> = (0..rng.usize(2..=5)).map(|id| Member::new(id, 0)).collect();
        Self { seed, leader: rng.usize(..members.len()), rng, members, step: 0 }
    }

    fn now(&self) -> Duration {
        STEP * self.step as u32
    }

    fn any(&mut self) -> usize {
        self.rng.usize(..self.members.len())
    }

    fn set_need(&mut self, id: usize, need: DefragNeed) {
        let now = self.now();
        let member = &mut self.members[id];
        let was_waiting = member.slots.is_waiting();
        member.need = need;
        member.slots.update(now, state(need, 0), id == self.leader);
        if !was_waiting {
            member.requested_at = self.step;
        }
    }

    /// Lets a member do one thing: end its slot, read one report, or decide. Returns whether its
    /// slot has begun.
    fn advance(&mut self, id: usize) -> bool {
        self.step += 1;
        if self.members[id].fault.is_some() {
            return false;
        }
        self.set_need(id, self.members[id].need);
        if self.members[id].is_running {
            if self.rng.u8(..4) == 0 {
                self.members[id].is_running = false;
                self.members[id].slots.handle_finished();
                self.set_need(id, DefragNeed::Nothing);
            }
            return false;
        }
        let member = &self.members[id];
        if member.responses.is_empty() && !member.slots.is_waiting() {
            return false;
        }
        let is_unpolled =
            |other: &usize| *other != id && !member.responses.contains_key(&(*other as u64));
        let unpolled: Vec<usize> = (0..self.members.len()).filter(is_unpolled).collect();
        match self.rng.choice(unpolled) {
            Some(other) => self.read(id, other),
            None => return self.decide(id),
        }
        false
    }

    fn read(&mut self, id: usize, other: usize) {
        let requested = &self.members[other];
        let round_trip = |report: SlotReport| {
            let parsed = SlotReport::parse(&report.to_string(), other as u64);
            assert_eq!(parsed.as_ref(), Some(&report));
            SlotAnswer::Report(report)
        };
        let report = || requested.slots.report(self.now()).map_or(SlotAnswer::Absent, round_trip);
        let response = requested.fault.clone().unwrap_or_else(report);
        let member = &mut self.members[id];
        if member.responses.is_empty() {
            member.polled_at = self.step;
        }
        member.responses.insert(other as u64, response);
    }

    fn decide(&mut self, id: usize) -> bool {
        let now = self.now();
        let member = &mut self.members[id];
        let responses = std::mem::take(&mut member.responses);
        member.is_running = member.slots.handle_answers(now, &responses) == SlotStep::Begin;
        member.started_at.extend(member.is_running.then_some(self.step));
        let running =
            self.members.iter().filter(|member| member.is_running && member.fault.is_none());
        assert!(running.count() <= 1, "two at once with the seed {}", self.seed);
        self.members[id].is_running
    }

    /// Changes a need or the leader, or restarts a member.
    fn inject_random_change(&mut self) {
        use DefragNeed::{Compacting, Due, Nothing, Off};
        let id = self.any();
        match self.rng.u8(..100) {
            0 => self.members[id] = Member::new(id, self.rng.u64(..)),
            1..=3 => self.leader = id,
            4..=5 => self.set_need(id, [Off, Nothing, Compacting][self.step % 3]),
            6..=30 => self.set_need(id, Due),
            _ => {}
        }
    }

    /// Runs until each member without a fault has had one more slot. All want the next slot as soon
    /// as one has ended.
    fn run_greedily(&mut self) {
        let start = self.step;
        let slots = |member: &Member| member.started_at.iter().filter(|at| **at > start).count();
        while self.members.iter().any(|member| member.fault.is_none() && slots(member) == 0) {
            let id = self.any();
            if self.members[id].fault.is_none() {
                self.set_need(id, DefragNeed::Due);
            }
            self.advance(id);
            assert!(self.step < start + 10 * STEPS, "a member starves with the seed {}", self.seed);
        }
    }
}

fn state(need: DefragNeed, compact_revision: i64) -> DefragState {
    DefragState { need, compact_revision, ..DefragState::default() }
}

fn member(id: u64, need: DefragNeed, compact_revision: i64, is_leader: bool) -> DefragSlots {
    let mut slots = DefragSlots::new(id, 0);
    slots.update(Duration::ZERO, state(need, compact_revision), is_leader);
    slots
}

/// The second at which `slots` begins, if it polls member 1 once a second.
fn starts_at(mut slots: DefragSlots, response: impl Fn(Duration) -> SlotAnswer) -> Duration {
    let starts = |now: &Duration| {
        let responses = BTreeMap::from([(1, response(*now))]);
        slots.handle_answers(*now, &responses) == SlotStep::Confirm
            && slots.handle_answers(*now, &responses) == SlotStep::Begin
    };
    (0..3600).map(Duration::from_secs).find(starts).expect("a slot within an hour")
}

fn response_of(slots: &DefragSlots, now: Duration) -> SlotAnswer {
    slots.report(now).map_or(SlotAnswer::Absent, SlotAnswer::Report)
}

#[test]
fn two_members_never_run_at_once_and_none_starves_afterwards() {
    for seed in 0..SEEDS {
        let mut sim = Simulation::new(seed);
        while sim.step < STEPS {
            // Bursts let one member run far ahead while the others are between two responses.
            let id = sim.any();
            for _ in 0..sim.rng.usize(1..12) {
                sim.inject_random_change();
                sim.advance(id);
            }
        }
        sim.run_greedily();
    }
}

#[test]
fn the_leader_passes_only_followers_that_have_had_a_slot_while_it_waited() {
    for seed in 0..SEEDS {
        let mut sim = Simulation::new(seed);
        while sim.step < STEPS {
            let id = sim.any();
            let wanting = sim.any();
            if sim.rng.u64(..=seed % 40) == 0 {
                sim.set_need(wanting, DefragNeed::Due);
            }
            if !sim.advance(id) || id != sim.leader {
                continue;
            }
            let leader = &sim.members[id];
            for follower in sim.members.iter().filter(|member| member.slots.is_waiting()) {
                let is_late = follower.requested_at >= leader.polled_at;
                let had_slot =
                    follower.started_at.last().is_some_and(|at| *at > leader.requested_at);
                assert!(is_late || had_slot, "the leader is not last with the seed {seed}");
            }
        }
        assert!(sim.members.iter().any(|member| !member.started_at.is_empty()));
    }
}

#[test]
fn members_that_want_one_slot_after_another_get_equal_shares() {
    for seed in 0..SEEDS {
        let mut sim = Simulation::new(seed);
        (0..5).for_each(|_| sim.run_greedily());
        let counts = sim.members.iter().map(|member| member.started_at.len());
        let min = counts.clone().min().expect("some");
        let max = counts.max().expect("some");
        assert!(max <= 2 * min + 1, "{min} and {max} slots with the seed {seed}");
    }
}

#[test]
fn members_that_crash_or_hang_at_any_stage_do_not_block_the_others() {
    for seed in 0..SEEDS {
        let mut sim = Simulation::new(seed);
        for _ in 0..sim.rng.usize(..300) {
            let id = sim.any();
            sim.set_need(id, DefragNeed::Due);
            sim.advance(id);
        }
        for fault in [SlotAnswer::Absent, SlotAnswer::Silent] {
            let id = sim.any();
            sim.members[id].fault = Some(fault);
            sim.run_greedily();
        }
    }
}

#[test]
fn each_wait_for_another_member_has_a_limit() {
    let follower = || member(2, DefragNeed::Due, 7, false);
    assert_eq!(starts_at(follower(), |_| SlotAnswer::Absent), Duration::ZERO);
    assert_eq!(starts_at(follower(), |_| SlotAnswer::Down), Duration::ZERO);
    assert_eq!(starts_at(follower(), |_| SlotAnswer::Silent), UNRESPONSIVE_TIMEOUT);

    let for_client = member(1, DefragNeed::Running, 7, false);
    assert_eq!(starts_at(follower(), |now| response_of(&for_client, now)), SLOT_MAX);
    let mut stuck = member(1, DefragNeed::Due, 7, false);
    for step in [SlotStep::Confirm, SlotStep::Begin] {
        assert_eq!(stuck.handle_answers(Duration::ZERO, &BTreeMap::new()), step);
    }
    assert_eq!(starts_at(follower(), |now| response_of(&stuck, now)), SLOT_MAX);
    let flaky = |now: Duration| match now.as_secs() % UNRESPONSIVE_TIMEOUT.as_secs() {
        0 => response_of(&stuck, now),
        _ => SlotAnswer::Silent,
    };
    assert_eq!(starts_at(follower(), flaky), SLOT_MAX, "each answer ends the silence");
}

#[test]
fn the_leader_waits_for_followers_that_are_about_to_want_a_slot() {
    let leader = || member(2, DefragNeed::Due, 7, true);
    let idle = member(1, DefragNeed::Nothing, 7, false);
    assert_eq!(starts_at(leader(), |_| SlotAnswer::Absent), Duration::ZERO);
    assert_eq!(starts_at(leader(), |now| response_of(&idle, now)), FOLLOWER_GRACE);
    for (need, compact_revision) in [(DefragNeed::Compacting, 7), (DefragNeed::Nothing, 6)] {
        let late = member(1, need, compact_revision, false);
        let until = |end: u64| {
            let other = |now: Duration| if now.as_secs() <= end { &late } else { &idle };
            starts_at(leader(), |now| response_of(other(now), now))
        };
        assert_eq!(until(20), Duration::from_secs(20) + FOLLOWER_GRACE);
        assert!(
            (COMPACTION_WAIT_MAX..=COMPACTION_WAIT_MAX + FOLLOWER_GRACE).contains(&until(3600))
        );
    }
}

#[test]
fn only_the_complete_report_of_the_queried_member_counts() {
    assert_eq!(member(1, DefragNeed::Off, 7, false).report(Duration::ZERO), None);
    let report = member(1, DefragNeed::Due, 7, false).report(Duration::ZERO).expect("it is on");
    let text = report.to_string();
    assert_eq!(SlotReport::parse(&format!("later=field\n{text}"), 1), Some(report));
    assert_eq!(SlotReport::parse(&text, 2), None);
    for line in text.lines() {
        assert_eq!(SlotReport::parse(&text.replace(line, ""), 1), None, "{line}");
        assert_eq!(SlotReport::parse(&text.replace(line, &format!("{line}?")), 1), None, "{line}");
    }
}
