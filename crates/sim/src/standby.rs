//! Disaster recovery runs with `--standby`: among the other faults, an operator performs a
//! switchover or a failover to the standby site, and makes errors.
//!
//! The decisions are those of [`standby`]. `start.rs`, `member.rs` and `endpoint.rs` carry
//! them out as the server does, and `commands.rs` as `etcdctl` does. `primary_site.rs` and
//! `scenarios.rs` have the scenarios, `operator.rs` the recovery procedures, and `checks.rs` the
//! invariants.

mod checks;
mod commands;
mod endpoint;
mod member;
mod operator;
mod primary_site;
mod scenarios;
mod start;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use platform::MemDisk;
use standby::{FailoverRejection, MemberEntry, takeover};

use self::member::FailoverState;
use crate::nemesis::Fault;
use crate::plan::{MS, Plan, SECOND};
use crate::rng::Rng;
use crate::world::World;

/// The events that must occur at least once across many seeds.
pub const EVENTS: [&str; 28] = [
    "completed switchover",
    "interrupted switchover",
    "switchover blocked",
    "completed failover",
    "resumed failover",
    "abandoned failover",
    "failover during a switchover",
    "promoted standby lost",
    "failback",
    "rejected: a member responds",
    "rejected: a standby is omitted",
    "rejected: another failover",
    "rejected: an alarm is raised",
    "crash during a failover",
    "wiped data directory",
    "rolled-back data directory",
    "replacement member started",
    "status reports success",
    "status reports problems",
    "lost is conclusive",
    "lost is inconclusive",
    "request served by a standby",
    "request rejected by a standby",
    "member fenced",
    "request rejected by an old voter",
    "leader forgotten",
    "served beside a full standby",
    "served beside a full standby that is down",
];

impl Plan {
    /// How many learners the members accept.
    pub(crate) fn learner_limit(&self) -> usize {
        cluster::learner_limit(self.settings.pinned_version, self.settings.max_learners)
    }

    /// Adds a standby site. The run has few requests, and ends when the operator is done.
    pub(crate) fn add_standbys(&mut self, rng: &mut Rng) {
        self.disable_operator_faults();
        self.members = *rng.pick(&[1, 3, 3]);
        self.has_users = rng.chance(400_000);
        self.clients = 2;
        self.watchers = 1;
        self.keys = self.keys.min(8);
        self.think_time = 250 * MS;
        self.fault_phase_duration /= 2;
        self.workload_phase_duration = 0;
        self.value_bytes = self.value_bytes.min(200);
        self.large_value_rate = 0;
        self.admission_window = 8 << 10;
        self.stage_delay_factor = self.stage_delay_factor.min(10);
        // A leader and a learner whose Raft log was rolled back exchange appends and rejections as
        // fast as the network allows.
        self.net.min_delay = 2 * MS;
        self.net.max_delay = self.net.max_delay.clamp(2 * MS, 20 * MS);
        self.net.snapshot_nanos_per_byte = self.net.snapshot_nanos_per_byte.min(1_000);
        if !self.has_tenants() {
            self.settings.segment_bytes = self.settings.segment_bytes.min(16 << 10);
        }
        let settings = &mut self.settings;
        settings.tick = Duration::from_millis(100);
        settings.election_ticks = 5;
        settings.pre_vote = true;
        settings.max_learners = 4;
        settings.has_priorities = false;
        settings.snapshot_count = settings.snapshot_count.max(50);
        settings.batch_interval = Duration::from_millis(100);
        settings.batch_limit = 10_000;
        self.standbys = self.learner_limit().min(*rng.pick(&[1, 2, 3, 3, 3, 3]));
        self.weights.interval = *rng.pick(&[SECOND, 2 * SECOND, 5 * SECOND]);
        // Members change only as the scenarios say.
        self.set_weight(0, |fault| matches!(fault, Fault::Members(_)));
    }
}

/// The standby flags, the old data directory and the failover state of a node.
#[derive(Debug, Default)]
pub(crate) struct StandbyState {
    /// `--standby-max-staleness`, if it has `--standby`.
    pub(crate) max_staleness: Option<Duration>,
    /// Its `--max-learners`, if that is lower than the others'.
    max_learners: Option<usize>,
    /// A data directory with which it may return, and the ID of its member.
    old_data_dir: Option<(u64, MemDisk)>,
    /// What has happened to its data since the operator has last added it.
    pub(crate) loss: Option<Loss>,
    /// The plan that its last start has found in the data directory.
    takeover: Option<takeover::Plan>,
    /// Why it rejected the last plan, if it did.
    rejection: Option<FailoverRejection>,
    /// The state that is lost when the process exits.
    pub(crate) failover: Option<FailoverState>,
}

impl StandbyState {
    /// Whether the node has `--standby`.
    pub(crate) fn is_enabled(&self) -> bool {
        self.max_staleness.is_some()
    }
}

/// Why a member may need an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    /// Its disk was wiped.
    Wiped,
    /// Its data directory was rolled back.
    RolledBack,
    /// It may have skipped the addition of learners.
    Members,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct NodeInCluster {
    cluster_id: u64,
    node: usize,
}

/// What the simulator knows of the operator's commands.
#[derive(Debug, Default)]
pub(crate) struct DisasterRecoveryState {
    /// Whether the operator, who is at the standby site, cannot reach the primary site.
    is_partitioned: bool,
    /// Whether members lose data at random, and have to heal without the operator.
    has_random_losses: bool,
    announced_endpoints: Option<AnnouncedEndpoints>,
    /// The plans whose source has started in the new cluster.
    bootstrapped_plans: Vec<takeover::Plan>,
    /// The nodes that have followed a plan or were its source, each with the new cluster's ID.
    nodes_in_new_cluster: BTreeSet<NodeInCluster>,
    /// By cluster and node, the IDs of the voters that a command has removed for good.
    permanently_removed: BTreeMap<NodeInCluster, u64>,
}

/// The endpoints that the last completed command gave to the clients.
#[derive(Debug)]
struct AnnouncedEndpoints {
    cluster_id: u64,
    endpoints: Vec<usize>,
    /// When a command first named this cluster.
    at: u64,
    /// After a failover: the plan for `standby lost`.
    origin: Option<takeover::Plan>,
}

impl World {
    /// Whether this run has a standby site.
    pub(crate) fn has_standbys(&self) -> bool {
        self.plan.standbys > 0
    }

    /// Whether members lose data only as the scenarios say.
    pub(crate) fn has_scripted_data_loss(&self) -> bool {
        self.has_standbys() && !self.disaster_recovery.has_random_losses
    }

    /// Counts an event, and adds it to the trace.
    fn record(&mut self, event: &'static str) {
        self.trace.log(self.now, || format!("EVENT {event}"));
        self.count_event(event);
    }
}

/// The node that a peer URL or a client URL leads to.
fn node_at(url: &str) -> usize {
    let number = url.strip_prefix("http://m").and_then(|rest| rest.split_once(':')?.0.parse().ok());
    number.expect("the URL of a site")
}

fn node_of_member(member: &MemberEntry) -> usize {
    node_at(&member.peer_urls[0])
}
