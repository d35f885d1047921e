//! Runs with `--standby`: an operator moves the cluster to a second site or takes over there, and makes mistakes, among the other faults.
//!
//! The decisions are those of [`cluster::standby`]. `start.rs`, `member.rs` and `page.rs` carry them out as the server does, and
//! `commands.rs` as `etcdctl` does. `stories.rs` says what happens, `operator.rs` how it is put right, and `checks.rs` what must hold.

mod checks;
mod commands;
mod member;
mod operator;
mod page;
mod start;
mod stories;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster::standby::{Refusal, Seat, takeover};
use platform::MemDisk;

use self::member::Role;
use crate::nemesis::{Fault, KINDS};
use crate::plan::{MS, Plan, SECOND};
use crate::rng::Rng;
use crate::world::World;

/// What must happen in a run over many seeds.
pub const EVENTS: [&str; 27] = [
    "completed move",
    "interrupted move",
    "move held up",
    "completed takeover",
    "resumed takeover",
    "abandoned takeover",
    "takeover during a move",
    "promoted standby lost",
    "failback",
    "refused: a member answers",
    "refused: a standby is forgotten",
    "refused: another takeover",
    "refused: an alarm is raised",
    "crash during a takeover",
    "emptied disk",
    "earlier directory",
    "successor started",
    "status is content",
    "status is concerned",
    "lost has a proof",
    "lost has a doubt",
    "call served by a standby",
    "call refused by a standby",
    "member superseded",
    "leader forgotten",
    "tenant refused",
    "compaction for room",
];

impl Plan {
    /// Draws a short run with a second site. It has few calls, and ends when the operator is done.
    #[must_use]
    pub fn standbys(rng: &mut Rng) -> Self {
        let mut plan = Self::healing(rng);
        plan.members = *rng.pick(&[1, 3, 3]);
        plan.standbys = *rng.pick(&[1, 2, 3, 3, 3, 3]);
        plan.heals = rng.chance(500_000);
        plan.has_users = rng.chance(400_000);
        plan.clients = 2;
        plan.watchers = 1;
        plan.keys = plan.keys.min(8);
        plan.think = 250 * MS;
        plan.work_for = 0;
        plan.window = 8 << 10;
        plan.lag = plan.lag.min(10);
        // A leader and a learner whose log has gone back exchange appends and refusals as fast as the network allows.
        plan.net.delay = (2 * MS, plan.net.delay.1.clamp(2 * MS, 20 * MS));
        plan.net.stream_byte = plan.net.stream_byte.min(1_000);
        let settings = &mut plan.settings;
        settings.tick = Duration::from_millis(100);
        settings.election_ticks = 5;
        settings.pre_vote = true;
        settings.max_learners = 4;
        settings.has_priorities = false;
        settings.snapshot_count = settings.snapshot_count.max(50);
        settings.segment_bytes = settings.segment_bytes.min(16 << 10);
        settings.batch_interval = Duration::from_millis(100);
        settings.batch_limit = 10_000;
        plan.weights.interval = *rng.pick(&[SECOND, 2 * SECOND, 5 * SECOND]);
        for ((fault, _), weight) in KINDS.iter().zip(&mut plan.weights.kinds) {
            // Members and data directories change only as the stories say.
            if matches!(fault, Fault::Members(_) | Fault::Wipe) {
                *weight = 0;
            }
        }
        plan
    }
}

/// The flags, the earlier data directory and the role of a site.
#[derive(Debug, Default)]
pub(crate) struct Host {
    /// `--standby-max-staleness`, if it has `--standby`.
    pub(crate) bound: Option<Duration>,
    /// Whether it has `--join`.
    pub(crate) joins: bool,
    /// Its `--max-learners`, if that is lower than the others'.
    max_learners: Option<usize>,
    /// A data directory with which it may return, and the id of its member.
    earlier: Option<(u64, MemDisk)>,
    /// What has happened to its data since the operator has last added it.
    pub(crate) loss: Option<Loss>,
    is_disk_full: bool,
    /// The plan that its last start has found in the data directory.
    takeover: Option<takeover::Plan>,
    /// Its answer to the last plan, if it has refused that.
    refusal: Option<Refusal>,
    /// The part that ends with the process.
    pub(crate) role: Option<Role>,
}

/// Why a member may need an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    /// Its disk was emptied.
    Emptied,
    /// It has got an earlier data directory.
    Earlier,
    /// It may have skipped the addition of learners.
    Members,
}

/// What the simulator knows of the operator's commands.
#[derive(Debug, Default)]
pub(crate) struct TwoSites {
    /// Whether the operator, who is in the second site, cannot reach the first.
    is_cut: bool,
    /// The settings about space, if the run has any.
    space: Option<apply::Settings>,
    told: Option<Told>,
    /// The plans whose source has started in the new cluster.
    founded: Vec<takeover::Plan>,
    /// The sites that have followed a plan or were its source, each after the id of the new cluster.
    moved: BTreeSet<(u64, usize)>,
    /// By cluster and site, the ids of the voters that a command has removed for good.
    barred: BTreeMap<(u64, usize), u64>,
}

/// What the last complete command has told the clients.
#[derive(Debug)]
struct Told {
    cluster_id: u64,
    endpoints: Vec<usize>,
    /// When a command first named this cluster.
    at: u64,
    /// After a takeover: the plan for `standby lost`.
    origin: Option<takeover::Plan>,
}

impl World {
    /// Whether this run has a second site.
    pub(crate) fn has_standbys(&self) -> bool {
        self.plan.standbys > 0
    }

    /// Counts an event, and adds it to the story.
    fn record(&mut self, event: &'static str) {
        self.trace.say(self.now, || format!("EVENT {event}"));
        self.count_fault(event);
    }
}

/// The site that a peer URL or a client URL leads to.
fn site_at(url: &str) -> usize {
    let number = url.strip_prefix("http://m").and_then(|rest| rest.split_once(':')?.0.parse().ok());
    number.expect("the URL of a site")
}

fn home(seat: &Seat) -> usize {
    site_at(&seat.peer_urls[0])
}
