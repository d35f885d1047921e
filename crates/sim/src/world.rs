//! The discrete-event simulation: a clock, and a queue of actions that run one at a time.

mod clusters;
mod delivery;
mod lifecycle;
mod node;
mod stages;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;

use cluster::{Cluster, InitialCluster};
use replica::ProbeOutcome;
use standby::{MembersRequest, MembersResponse};

use self::clusters::ClusterRecords;
use self::delivery::SnapshotTransfer;
pub use self::node::Node;
use crate::clients::Clients;
use crate::counts::Counts;
use crate::features::Feature;
use crate::mask::StepFilter;
use crate::nemesis::FaultEnd;
use crate::net::{Envelope, Network};
use crate::observer::Observer;
use crate::operator_errors::Operator;
use crate::plan::{Latency, MS, Plan, SECOND};
use crate::process::{Exit, Identity, Stage};
use crate::relay;
use crate::rng::Rng;
use crate::space::{PendingRequests, Space};
use crate::standby::DisasterRecoveryState;
use crate::trace::Trace;
use crate::watchers::Watchers;

/// An action that is due at some time.
#[derive(Debug)]
pub enum Action {
    /// A stage of a member's process runs.
    Run { node: usize, incarnation: u64, stage: Stage },
    /// A timer of a member's process is due.
    Timer { node: usize, incarnation: u64, timer: Timer },
    /// The consensus stage of a leader checks its pace.
    CheckSlowLeader { node: usize, incarnation: u64 },
    /// A message arrives.
    Deliver { from: usize, to: usize, envelope: Box<Envelope> },
    /// A member learns what became of its MTU probe.
    Probed { node: usize, incarnation: u64, to: u64, outcome: ProbeOutcome },
    /// A member's request for the member list of `peer` ends.
    MembersQueried { node: usize, incarnation: u64, peer: u64, member_list: Option<Box<Cluster>> },
    /// The transfer of a snapshot ends, unless it was broken off before.
    TransferDone(u64),
    /// A member's RPC layer handles the oldest of the outputs in flight to it.
    RpcOutput { node: usize, incarnation: u64 },
    /// The timer of a member's RPC layer is due.
    AdmissionTick { node: usize, incarnation: u64 },
    /// A member's lease relay gets an input.
    Relay { node: usize, incarnation: u64, step: Box<relay::Step> },
    /// A member finds that connections to another one are refused.
    PeerDown { node: usize, incarnation: u64, peer_id: u64 },
    /// A client takes a step.
    Client(usize),
    /// A request times out.
    Timeout(u64),
    /// A watcher takes a step.
    Watcher(usize),
    /// The next fault is injected.
    Fault,
    /// A fault ends.
    EndFault(FaultEnd),
    /// A member starts.
    Boot(usize),
    /// The process of a removed member exits.
    ExitRemovedMember { node: usize, incarnation: u64 },
    /// An operator replaces a member whose disk is corrupted.
    Replace(usize),
    /// An operator clears the alarms that are left.
    Disarm,
    /// An operator tries to promote a learner.
    PromoteLearner { learner_id: u64, tries_left: u64 },
    /// The tenants and their operator take a step.
    Space,
    /// A backup starts, and earlier ones are completed.
    Backup,
    /// A member is cut off.
    Isolate(usize),
    /// A member without self-healing takes a step of its audits.
    Audit { node: usize, incarnation: u64 },
    /// The self-healing of a member takes a step.
    Heal { node: usize, incarnation: u64 },
    /// A scheduled action is due.
    Scheduled { number: usize, attempts_left: u64 },
    /// A member of a run with standbys checks for a failover, and measures its lag.
    Standby { node: usize, incarnation: u64 },
    /// A failover detection query completes or times out. `response` includes the query.
    ProbeResponse {
        node: usize,
        incarnation: u64,
        response: Box<(MembersRequest, Option<MembersResponse>)>,
    },
}

/// A periodic task of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timer {
    /// Raft's tick.
    Tick,
    /// The timer of the apply stage.
    Apply,
    /// The timer of the hub of watchers.
    Watch,
    /// The removal of old files.
    Purge,
}

/// A forward jump of a node's clock.
#[derive(Clone, Copy, Debug)]
pub struct ClockJump {
    /// The simulation time of the jump.
    pub at: u64,
    /// Its size in nanoseconds.
    pub nanos: u64,
}

/// A run in progress.
#[derive(Debug)]
pub struct World {
    /// Nanoseconds since the start of the run.
    pub now: u64,
    /// The plan of the run.
    pub plan: Plan,
    /// The generator for everything that has none of its own.
    pub rng: Rng,
    /// All nodes, including those of removed members.
    pub nodes: Vec<Node>,
    /// The network.
    pub net: Network,
    /// The ID of the selected cluster. Only runs with standbys have more than one.
    pub cluster_id: u64,
    /// The invariant checker for the members of that cluster.
    pub observer: Observer,
    /// The records of the other clusters, by their IDs.
    other_clusters: BTreeMap<u64, ClusterRecords>,
    /// The clients.
    pub clients: Clients,
    /// The watchers.
    pub watchers: Watchers,
    /// The operator, in runs with operator errors.
    pub operator: Operator,
    /// What the operator has done and learned, in runs with standbys.
    pub(crate) disaster_recovery: DisasterRecoveryState,
    /// The in-flight requests of the client in the small-volume scenarios.
    pub(crate) scenario_requests: PendingRequests,
    /// The tenants and their operator, while they are at work.
    pub(crate) space: Option<Space>,
    /// How many IDs [`World::next_request_id`] has made.
    pub(crate) auxiliary_request_count: u64,
    /// A checksum of everything that has happened.
    pub trace: Trace,
    /// How often each fault or other counted event has occurred.
    pub event_counts: Counts,
    /// The numbers of the faults that were injected.
    pub faults_injected: Vec<u64>,
    /// How many faults were drawn.
    pub faults_drawn: u64,
    /// The node that the last fault has hit.
    pub last_fault_node: usize,
    /// Which faults and requests take place.
    pub mask: StepFilter,
    /// Whether the run ends with a long idle period.
    pub has_idle_phase: bool,
    /// Whether the idle period is in progress.
    pub is_idle_phase: bool,
    /// Whether faults are still being injected.
    pub faults_enabled: bool,
    /// The plan's latencies, once the high-latency phase has started.
    pub latency: Option<Latency>,
    /// The latest time at which a suspended stage goes on. One that has started to wait does so
    /// even after the faults have ended.
    pub stages_resume_at: u64,
    /// The generator from which each fault gets its own.
    pub fault_rng: Rng,
    /// The forward jumps of all clocks so far.
    pub clock_jumps: Vec<ClockJump>,
    /// The IDs of the members that an operator has tried to remove.
    pub removals_requested: BTreeSet<u64>,
    /// Snapshots that are being transferred.
    snapshot_transfers: BTreeMap<u64, SnapshotTransfer>,
    next_transfer_id: u64,
    /// The actions by their time, and then in the order in which they were scheduled.
    queue: BTreeMap<(u64, u64), Action>,
    actions_scheduled: u64,
}

pub(crate) fn name_of(node: usize) -> String {
    format!("m{node}")
}

/// The cluster whose flags have these members, each with its name in its URL, and this token.
pub(crate) fn bootstrap_cluster(names: impl IntoIterator<Item: Display>, token: &str) -> Cluster {
    let entries = names.into_iter().map(|name| format!("{name}=http://{name}:2380"));
    let initial = InitialCluster::parse(&entries.collect::<Vec<_>>().join(","));
    Cluster::bootstrap(&initial.expect("these are URLs"), token).expect("these are members")
}

fn initial_cluster(members: usize) -> Cluster {
    bootstrap_cluster((0..members).map(name_of), "sim")
}

impl World {
    /// The cluster that the flags of the initial members describe.
    pub(crate) fn initial_cluster(&self) -> Cluster {
        initial_cluster(self.plan.members)
    }

    /// A cluster that is about to start for the first time.
    #[must_use]
    pub fn new(plan: Plan, mut rng: Rng, trace: Trace) -> Self {
        let cluster = initial_cluster(plan.members);
        let founder = |node| Node::new(Identity::founder(&name_of(node), &cluster));
        let nodes = (0..plan.members).map(founder).collect();
        let mut world = Self {
            now: 0,
            net: Network::new(plan.net.clone(), rng.fork()),
            clients: Clients::new(&plan, rng.fork()),
            watchers: Watchers::new(&plan, rng.fork()),
            cluster_id: cluster.id(),
            observer: Observer::default(),
            other_clusters: BTreeMap::new(),
            operator: Operator::default(),
            disaster_recovery: DisasterRecoveryState::default(),
            scenario_requests: PendingRequests::default(),
            space: None,
            auxiliary_request_count: 0,
            nodes,
            trace,
            event_counts: Counts::default(),
            faults_injected: Vec::new(),
            faults_drawn: 0,
            last_fault_node: 0,
            mask: StepFilter::default(),
            has_idle_phase: true,
            is_idle_phase: false,
            faults_enabled: true,
            latency: None,
            stages_resume_at: 0,
            fault_rng: rng.fork(),
            clock_jumps: Vec::new(),
            removals_requested: BTreeSet::new(),
            snapshot_transfers: BTreeMap::new(),
            next_transfer_id: 0,
            queue: BTreeMap::new(),
            actions_scheduled: 0,
            rng,
            plan,
        };
        if world.plan.features.has(Feature::EtcdMember) {
            world.nodes[world.plan.members - 1].simulates_etcd = true;
        }
        if world.plan.has_users {
            world.observer.users.insert(0, Arc::default());
        }
        for node in 0..world.nodes.len() {
            world.randomize_clock_rate(node);
            let delay = world.rng.below(20 * MS);
            world.after(delay, Action::Boot(node));
        }
        for client in 0..world.plan.clients {
            world.after(50 * MS, Action::Client(client));
        }
        for watcher in 0..world.plan.watchers {
            world.after(100 * MS, Action::Watcher(watcher));
        }
        world.after(SECOND, Action::Fault);
        world
    }

    /// Adds a node without a member, on which nothing starts until an operator says so.
    pub(crate) fn add_spare_node(&mut self) {
        let name = name_of(self.nodes.len());
        let metadata = wal::Metadata { node_id: 0, cluster_id: self.cluster_id };
        let mut node = Node::new(Identity { name, metadata, initial_members: Vec::new() });
        node.is_restart_disabled = true;
        self.nodes.push(node);
    }

    /// Whether an operator chooses the flags and the data directories of the members, and a
    /// supervisor restarts them.
    pub(crate) fn is_operator_managed(&self) -> bool {
        self.has_operator_errors() || self.has_standbys()
    }

    /// Schedules an action.
    pub fn after(&mut self, delay: u64, action: Action) {
        self.actions_scheduled += 1;
        self.queue.insert((self.now + delay, self.actions_scheduled), action);
    }

    /// Counts a fault or another event for the summary.
    pub fn count_event(&mut self, name: &'static str) {
        self.event_counts.add(name);
    }

    /// Executes actions until `end`, or until there is a violation. The same cluster is selected
    /// afterwards.
    pub fn run_until(&mut self, end: u64) {
        let cluster_id = self.cluster_id;
        while self.observer.violations.is_empty()
            && let Some(next) = self.queue.first_entry().filter(|next| next.key().0 <= end)
        {
            let ((at, _), action) = next.remove_entry();
            self.now = at;
            self.observer.now = at;
            self.dispatch(action);
        }
        self.select_cluster(cluster_id);
        if self.observer.violations.is_empty() {
            self.now = end;
            self.observer.now = end;
        }
    }

    fn dispatch(&mut self, action: Action) {
        if let Action::Run { node, .. }
        | Action::Timer { node, .. }
        | Action::CheckSlowLeader { node, .. }
        | Action::Deliver { to: node, .. }
        | Action::RpcOutput { node, .. }
        | Action::AdmissionTick { node, .. }
        | Action::Relay { node, .. }
        | Action::Boot(node)
        | Action::Audit { node, .. }
        | Action::Heal { node, .. }
        | Action::MembersQueried { node, .. }
        | Action::Standby { node, .. }
        | Action::ProbeResponse { node, .. } = action
        {
            self.select_cluster_of(node);
        }
        match action {
            Action::Run { node, incarnation, stage } => self.run_stage(node, incarnation, stage),
            Action::Timer { node, incarnation, timer } => self.timer(node, incarnation, timer),
            Action::CheckSlowLeader { node, incarnation } => self.check_pace(node, incarnation),
            Action::Deliver { from, to, envelope } => self.deliver(from, to, envelope),
            Action::Probed { node, incarnation, to, outcome } => {
                self.finish_probe(node, incarnation, to, outcome)
            }
            Action::MembersQueried { node, incarnation, peer, member_list } => {
                self.finish_members_query(node, incarnation, peer, member_list)
            }
            Action::TransferDone(number) => self.finish_snapshot(number),
            Action::Disarm => self.disarm_while_clients_run(),
            Action::PromoteLearner { learner_id, tries_left } => {
                self.promote_learner(learner_id, tries_left)
            }
            Action::Audit { node, incarnation } => self.poll_audits(node, incarnation),
            Action::Heal { node, incarnation } => self.poll_healer(node, incarnation),
            Action::Scheduled { number, attempts_left } => {
                self.run_scheduled(number, attempts_left)
            }
            Action::Standby { node, incarnation } => self.poll_standby(node, incarnation),
            Action::ProbeResponse { node, incarnation, response } => {
                self.handle_probe_response(node, incarnation, response)
            }
            Action::Isolate(node) => self.isolate(node),
            Action::RpcOutput { node, incarnation } => self.handle_next_output(node, incarnation),
            Action::AdmissionTick { node, incarnation } => self.admission_tick(node, incarnation),
            Action::Relay { node, incarnation, step } => self.relay_step(node, incarnation, *step),
            Action::PeerDown { node, incarnation, peer_id } => {
                self.handle_peer_down(node, incarnation, peer_id)
            }
            Action::Client(client) => self.step_client(client),
            Action::Timeout(call) => self.handle_timeout(call),
            Action::Watcher(watcher) => self.step_watcher(watcher),
            Action::Fault => self.next_fault(),
            Action::Space => self.step_space(),
            Action::Backup => self.step_backups(),
            Action::EndFault(end) => self.end_fault(end),
            Action::Boot(node) => self.boot(node),
            Action::Replace(node) => self.replace(node),
            Action::ExitRemovedMember { node, incarnation } => {
                if self.nodes[node].incarnation == incarnation {
                    self.handle_exit(node, &Exit::Removed);
                }
            }
        }
    }

    /// The nodes with a running process.
    #[must_use]
    pub fn running(&self) -> Vec<usize> {
        let runs = |node: &usize| self.nodes[*node].process.is_some();
        (0..self.nodes.len()).filter(runs).collect()
    }

    /// The nodes of the selected cluster that serve clients.
    #[must_use]
    pub fn serving(&self) -> Vec<usize> {
        self.cluster_nodes().filter(|node| self.nodes[*node].serves()).collect()
    }

    /// The node of the member that leads the selected cluster, as far as it knows, in the highest
    /// term.
    #[must_use]
    pub fn leader(&self) -> Option<usize> {
        let leadership =
            |node: &usize| self.nodes[*node].process.as_ref().map(|process| process.leadership);
        let leads = |node: &usize| {
            self.nodes[*node]
                .process
                .as_ref()
                .is_some_and(|process| process.leadership.leader == process.id)
        };
        self.cluster_nodes().filter(leads).max_by_key(leadership)
    }
}
