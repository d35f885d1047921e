//! Scenarios in which the leader has a reason to transfer leadership, and its most attractive
//! follower is unfit to lead.
//!
//! That follower has led before, and has given leadership up because of a fault that lasts. It
//! keeps up with the log, and is nearer to the leader than the healthy followers are.

use std::time::Duration;

use replica::Event;

use crate::bottlenecks::{self, BLACK_HOLE, LARGE_BYTES};
use crate::nemesis::FaultEnd;
use crate::net::Throttle;
use crate::plan::{MS, SECOND};
use crate::process::Stage;
use crate::rng::Rng;
use crate::run::{self, Options, Report};
use crate::world::{Action, World};

/// The event that must occur at least once across many seeds.
pub const EVENT: &str = "unfit member passed over";

/// One of this many seeds runs a scenario.
const SEEDS_PER_SCENARIO: u64 = 20;
/// The time for which the elections are counted. It ends before the backoff of a slow member does.
const OBSERVATION: u64 = 30 * SECOND;
/// The link from a healthy follower to the leader.
const FAR: Throttle = Throttle { nanos_per_byte: 0, delay: 5 * MS };

/// Why a leader should not lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// Its process runs for a tenth of the time.
    Slow,
    /// Its disk shows no free space.
    Full,
    /// The large messages that it sends are lost.
    BlackHole,
    /// Its disk finishes no write.
    Stalled,
    /// An operator stops it.
    Stopping,
    /// Its predecessor has the highest priority.
    Outranked,
}

impl Trouble {
    /// The longest time until another member leads; `None` if none has to.
    fn transfer_timeout(self) -> Option<u64> {
        match self {
            Self::Stopping => Some(SECOND / 2),
            Self::Stalled => Some(2 * SECOND),
            Self::Full => Some(3 * SECOND),
            Self::Slow => Some(10 * SECOND),
            Self::BlackHole => Some(15 * SECOND),
            Self::Outranked => None,
        }
    }
}

/// The troubles of two successive leaders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pair {
    /// That of the first, which then follows.
    pub follower: Trouble,
    /// That of the second.
    pub leader: Trouble,
}

impl Pair {
    /// All pairs in which the follower keeps up with the log.
    pub fn all() -> impl Iterator<Item = Self> + Clone {
        use Trouble::{BlackHole, Full, Outranked, Slow, Stalled, Stopping};
        [Slow, Full, BlackHole, Stalled, Stopping, Outranked]
            .into_iter()
            .flat_map(|leader| [BlackHole, Full, Slow].map(|follower| Self { follower, leader }))
    }

    /// The pair that a seed runs, if any.
    pub(crate) fn of_seed(seed: u64) -> Option<Self> {
        let turn = (seed / SEEDS_PER_SCENARIO) as usize % Self::all().count();
        Self::all().nth(turn).filter(|_| seed % SEEDS_PER_SCENARIO == 9)
    }

    /// Runs the scenario. The faults end afterwards, and the usual checks follow.
    #[must_use]
    pub fn run(self, seed: u64, options: &Options) -> Report {
        let mut rng = Rng::new(seed);
        let mut plan = bottlenecks::draw_plan(&mut rng);
        plan.fault_pair = Some(self);
        plan.settings.has_priorities = self.leader == Trouble::Outranked;
        run::run_plan(seed, plan, rng, options)
    }
}

impl World {
    pub(crate) fn check_fault_pair(&mut self, pair: Pair) {
        let count = self.nodes.len();
        (0..count).for_each(|node| self.set_full(node, false));
        let Some(unfit) = self.await_preferred_leader() else { return };
        self.trouble_leader(unfit, pair.follower);
        // The next leader has to settle in.
        self.write_for(2 * SECOND);
        let Some(leader) = self.leader() else { return };
        for healthy in (0..count).filter(|node| ![unfit, leader].contains(node)) {
            self.net.set_throttle(healthy, leader, FAR);
        }
        let unfit_id = self.nodes[unfit].id();
        // A priority does not count after a transfer, unless its member seems to restart.
        self.send_event(leader, Event::Unreachable(unfit_id));

        let term = self.highest_term();
        let end = self.now + OBSERVATION;
        self.trouble_leader(leader, pair.leader);
        self.write_for(end.saturating_sub(self.now));
        let leaders = self.observer.leaders_after(term);
        if leaders.contains(&unfit_id) || leaders.len() > 1 {
            self.observer.violation(format!(
                "{pair:?}: {unfit_id:x} is unfit, and the next leaders are {leaders:x?}"
            ));
        }
        (0..count).for_each(|node| self.set_full(node, false));
        self.count_event(EVENT);
    }

    /// Lets the trouble begin, and checks that another member leads in time.
    fn trouble_leader(&mut self, node: usize, trouble: Trouble) {
        self.trace.log(self.now, || format!("m{node} leads, and is now {trouble:?}"));
        let term = self.highest_term();
        match trouble {
            Trouble::Slow => self.nodes[node].starved_until = u64::MAX,
            Trouble::Full => self.set_full(node, true),
            Trouble::BlackHole => {
                self.set_bottlenecks(BLACK_HOLE, |from, _| from == node);
                self.put_large(node, LARGE_BYTES);
            }
            Trouble::Stalled => {
                self.nodes[node].stalled_stage = Some((Stage::Disk, self.now + OBSERVATION));
            }
            Trouble::Stopping => {
                self.send_event(node, Event::Stop);
                let incarnation = self.nodes[node].incarnation;
                self.after(SECOND, Action::EndFault(FaultEnd::Stopped { node, incarnation }));
            }
            Trouble::Outranked => {}
        }
        let Some(timeout) = trouble.transfer_timeout() else { return };
        let end = self.now + timeout;
        let has_ended = |world: &Self| !world.observer.leaders_after(term).is_empty();
        while self.now < end && !has_ended(self) && self.observer.violations.is_empty() {
            self.write_for(100 * MS);
        }
        self.run_until_condition(self.now, &format!("replace a {trouble:?} leader"), has_ended);
    }

    fn set_full(&mut self, node: usize, is_full: bool) {
        let auto_free_retention = Some(Duration::from_secs(3600));
        self.set_space(
            node,
            apply::Settings { auto_free_retention, ..Default::default() },
            is_full,
        );
    }

    /// Writes ten small values a second through the leader of the moment.
    fn write_for(&mut self, duration: u64) {
        for _ in 0..duration / (100 * MS) {
            if let Some(leader) = self.leader() {
                self.put_large(leader, 10);
            }
            self.run_until(self.now + 100 * MS);
        }
    }
}
