//! Links that pass heartbeats, but lose or delay large messages.
//!
//! Some seeds have a black hole among their other faults, where only safety can be checked. Others
//! also run a [`Scenario`] without other faults, which checks liveness and counts the elections.

use std::time::Duration;

use replica::INFLIGHT_MESSAGES_MAX;
use replica::admission::WINDOW;

use crate::net::Bottleneck;
use crate::plan::{MS, Plan, SECOND};
use crate::process::Stage;
use crate::rng::Rng;
use crate::run::{self, Options, Report};
use crate::world::World;

const SERVED: &str = "served beside a black hole";
const LEADER_KEPT: &str = "leader kept despite a bottleneck";
const ELECTIONS_ENDED: &str = "elections ended among black holes";
/// The events that must occur at least once across many seeds.
pub const EVENTS: [&str; 3] = [SERVED, LEADER_KEPT, ELECTIONS_ENDED];

/// One of this many seeds runs a scenario.
const SEEDS_PER_SCENARIO: u64 = 20;
pub(crate) const BLACK_HOLE: Bottleneck = Bottleneck::BlackHole { mtu: 1400 };
pub(crate) const LARGE_BYTES: u64 = 5000;
/// 32 kbit/s, at which an entry of `HUGE_BYTES` takes 15 election timeouts.
const THIN: Bottleneck = Bottleneck::Thin { nanos_per_byte: 250_000 };
const HUGE_BYTES: u64 = 60_000;
/// The time from a large write until the members beside the black hole serve again.
const FAILOVER_TIMEOUT: u64 = 20 * SECOND;
/// The time for which the elections are counted. It allows for several of them.
const OBSERVATION: u64 = 60 * SECOND;

/// What is wrong when a large write arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// The leader is behind a black hole, with five members perhaps together with a follower.
    Leader,
    /// Only the leader's outgoing messages are lost.
    LeaderOutbound,
    /// All links are black holes.
    Everywhere,
    /// A follower is behind a black hole.
    Follower,
    /// The leader is behind a black hole, but the members that run have no quorum without it.
    NoOtherQuorum,
    /// All links are thin and long.
    Thin,
    /// The disks of all followers stall.
    StalledFollowers,
}

impl Scenario {
    /// All scenarios.
    pub const ALL: [Self; 7] = [
        Self::Leader,
        Self::LeaderOutbound,
        Self::Everywhere,
        Self::Follower,
        Self::NoOtherQuorum,
        Self::Thin,
        Self::StalledFollowers,
    ];

    /// The scenario that a seed runs, if any.
    pub(crate) fn of_seed(seed: u64) -> Option<Self> {
        let turn = seed / SEEDS_PER_SCENARIO % Self::ALL.len() as u64;
        (seed % SEEDS_PER_SCENARIO == 19).then_some(Self::ALL[turn as usize])
    }

    /// Runs the scenario. The links are repaired afterwards, and the usual checks follow.
    #[must_use]
    pub fn run(self, seed: u64, options: &Options) -> Report {
        let mut rng = Rng::new(seed);
        let plan = Plan { bottleneck_scenario: Some(self), ..draw_plan(&mut rng) };
        run::run_plan(seed, plan, rng, options)
    }
}

/// A plan without faults, with three or five members and the default timeouts.
pub(crate) fn draw_plan(rng: &mut Rng) -> Plan {
    let mut plan = Plan::quiet(rng);
    plan.members = *rng.pick(&[3, 3, 5]);
    plan.think_time = 200 * MS;
    plan.value_bytes = 0;
    plan.large_value_rate = 0;
    plan.admission_window = WINDOW;
    plan.idle_phase_duration = 0;
    let settings = &mut plan.settings;
    settings.tick = Duration::from_millis(100);
    settings.election_ticks = 10;
    settings.inflight_messages = INFLIGHT_MESSAGES_MAX;
    settings.has_priorities = rng.chance(300_000);
    settings.segment_bytes = 256 << 10;
    settings.log_bytes = None;
    settings.quota = None;
    plan
}

impl World {
    /// Puts the leader behind a black hole until the faults end, if the plan has one.
    pub(crate) fn open_planned_black_hole(&mut self) {
        let Some(mtu) = self.plan.black_hole_mtu else { return };
        self.run_until(self.plan.fault_phase_duration / 4);
        let node = self.leader().unwrap_or(0);
        self.trace.log(self.now, || format!("m{node} is behind a black hole of {mtu} bytes"));
        self.set_bottlenecks(Bottleneck::BlackHole { mtu }, |from, to| from == node || to == node);
    }

    pub(crate) fn set_bottlenecks(
        &mut self,
        bottleneck: Bottleneck,
        selects: impl Fn(usize, usize) -> bool,
    ) {
        let count = self.nodes.len();
        for (from, to) in (0..count).flat_map(|from| (0..count).map(move |to| (from, to))) {
            if from != to && selects(from, to) {
                self.net.set_bottleneck(from, to, bottleneck);
            }
        }
    }

    /// Waits until all members serve, and returns their leader.
    pub(crate) fn await_preferred_leader(&mut self) -> Option<usize> {
        self.run_until_condition(60 * SECOND, "start", |world| {
            world.has_preferred_leader() && world.serving().len() == world.nodes.len()
        });
        self.run_until(self.now + 2 * SECOND);
        self.leader()
    }

    pub(crate) fn check_bottleneck(&mut self, scenario: Scenario) {
        let count = self.nodes.len();
        let Some(leader) = self.await_preferred_leader() else { return };
        self.trace.log(self.now, || format!("{scenario:?} begins, and m{leader} leads"));
        let followers: Vec<usize> = (0..count).filter(|node| *node != leader).collect();
        let term = self.highest_term();
        let earlier_transfers = self.observer.priority_transfers;
        let (elections_max, event) = match scenario {
            Scenario::Leader | Scenario::LeaderOutbound => {
                let neighbor = (count == 5 && self.rng.chance(500_000)).then_some(followers[0]);
                let is_behind = |node| node == leader || Some(node) == neighbor;
                self.set_bottlenecks(BLACK_HOLE, |from, to| {
                    is_behind(from) != is_behind(to)
                        && (scenario == Scenario::Leader || is_behind(from))
                });
                let others: Vec<usize> = (0..count).filter(|node| !is_behind(*node)).collect();
                self.check_service_beside_black_hole(&others);
                (1, SERVED)
            }
            Scenario::Follower => {
                let node = followers[0];
                self.set_bottlenecks(BLACK_HOLE, |from, to| from == node || to == node);
                self.check_service_beside_black_hole(&followers[1..]);
                (0, SERVED)
            }
            Scenario::Everywhere => {
                self.set_bottlenecks(BLACK_HOLE, |_, _| true);
                self.write_large_values(count as u64 * OBSERVATION);
                (count as u64 - 1, ELECTIONS_ENDED)
            }
            Scenario::NoOtherQuorum => {
                self.set_bottlenecks(BLACK_HOLE, |from, _| from == leader);
                followers[..count / 2].iter().for_each(|node| self.kill(*node));
                self.write_large_values(OBSERVATION);
                (0, LEADER_KEPT)
            }
            Scenario::Thin => {
                self.set_bottlenecks(THIN, |_, _| true);
                let quality = self.net.quality.clone();
                self.net.quality.min_delay = 200 * MS;
                self.net.quality.max_delay = 200 * MS;
                self.put_large(leader, HUGE_BYTES);
                self.run_until(self.now + OBSERVATION);
                self.net.quality = quality;
                (0, LEADER_KEPT)
            }
            Scenario::StalledFollowers => {
                for node in followers {
                    self.nodes[node].stalled_stage = Some((Stage::Disk, self.now + OBSERVATION));
                }
                self.write_large_values(OBSERVATION);
                (0, LEADER_KEPT)
            }
        };
        // The transferee may pass the leadership on to a higher priority. If it passed it back, the
        // former leader would have to give way again, and that counts.
        let transfers = self.observer.priority_transfers - earlier_transfers;
        let elections = (self.highest_term() - term).saturating_sub(transfers);
        if elections > elections_max {
            self.observer.violation(format!(
                "{scenario:?} has caused {elections} elections, but may cause {elections_max}"
            ));
        }
        self.count_event(event);
    }

    /// These members must serve soon after a large write, and still after many more.
    fn check_service_beside_black_hole(&mut self, nodes: &[usize]) {
        for duration in [SECOND, OBSERVATION] {
            self.write_large_values(duration);
            let since = self.now;
            let has_served = |world: &Self| {
                nodes.iter().all(|node| world.clients.last_put_at.get(node) > Some(&since))
            };
            while self.now < since + FAILOVER_TIMEOUT
                && !has_served(self)
                && self.observer.violations.is_empty()
            {
                nodes.iter().for_each(|node| self.put_key(*node));
                self.run_until(self.now + SECOND);
            }
            self.run_until_condition(self.now, "serve beside a black hole", has_served);
        }
    }

    /// Writes a large value through the leader of the moment, every five seconds.
    fn write_large_values(&mut self, duration: u64) {
        let end = self.now + duration;
        while self.now < end && self.observer.violations.is_empty() {
            if let Some(leader) = self.leader() {
                self.put_large(leader, LARGE_BYTES);
            }
            self.run_until(end.min(self.now + 5 * SECOND));
        }
    }

    pub(crate) fn highest_term(&self) -> u64 {
        let processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
        processes.map(|process| process.leadership.term).max().unwrap_or(0)
    }
}
