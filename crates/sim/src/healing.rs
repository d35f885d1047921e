//! Runs with `--self-heal` and `AutoPromoteLearners`. [`heal`] makes the decisions; this
//! module performs the resulting I/O, as `server::heal` does.

mod checks;
mod faults;
mod join;
mod limits;
mod peer_queries;
mod plan;
mod repair;

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use api::etcdserverpb::AlarmType;
use api::etcdserverpb::alarm_request::AlarmAction;
use audit::Audit;
use bytes::Bytes;
use cluster::Member;
use datadir::DataDir;
use datadir::boot::{ForceFlag, Start};
use datadir::survey::Access;
use heal::{self, HealFiles, Loss, MemberState, Monitor, StartupConfig, StartupRecovery, Step};
use platform::MemDisk;
use replica::{ConfProposal, Event, Promoter};

pub(crate) use self::faults::has_corrupt_record;
pub(crate) use self::limits::FREQUENCY_CAPS;
use self::peer_queries::QueryRound;
use crate::plan::MS;
use crate::process::{Exit, Process, files_on};
use crate::world::{Action, Node, World};

/// The interval between two self-healing steps of a node.
const POLL_INTERVAL: u64 = 50 * MS;
/// How long a corrupted member waits for its replacement before it starts on its own data.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(2);

/// The events that must occur at least once across many runs.
pub(crate) const EVENTS: [&str; 22] = [
    "member joins",
    "standby healed",
    "wiped data directory",
    "wiped WAL",
    "flipped bit",
    "corrupted page",
    "silent corruption",
    "corrupted snapshot",
    "corruption found at startup",
    "corruption found by a hash check",
    "snapshot failed verification",
    "snapshot withheld",
    "startup recovery interrupted",
    "replacement member started",
    "page repaired",
    "database copied",
    "database copy rejected",
    "member healed",
    "CORRUPT alarm cleared",
    "learner promoted automatically",
    "majority wiped",
    "removed member rejected",
];

/// The self-healing of a node.
#[derive(Debug, Default)]
pub struct HealingState {
    /// The state that is lost when the process exits.
    pub(crate) task: Option<HealingTask>,
    /// The peer queries that the task is waiting for.
    query_round: Option<QueryRound>,
    /// Whether the node has lost data and is not healed yet.
    pub has_lost_data: bool,
    /// Whether that loss may have touched its WAL. Otherwise it must keep its ID.
    has_lost_wal: bool,
    /// The segments of its present WAL in which a bit has flipped. A member starts without reading
    /// an old one, which stays corrupted until it is purged.
    pub(crate) flipped_segments: Vec<PathBuf>,
    /// The handshake that it last sent before a message.
    pub(crate) handshake: Bytes,
    /// Whether it has rejected a message since its monitor's last step.
    has_rejected_message: bool,
    /// Whether the other initial members have persisted that it has run.
    is_persisted_by_peers: bool,
    /// Whether its last startup recovery was rejected.
    is_rejected: bool,
    /// Whether an operator has removed its member.
    is_removed: bool,
    /// What its startup recovery has last waited for.
    blocker: Option<heal::Blocker>,
    /// When it last made progress towards serving: a backoff or a proposal in startup recovery, a
    /// startup, or a snapshot.
    pub(crate) busy_until: u64,
}

/// What a node's process is doing.
#[derive(Debug)]
pub(crate) enum HealingTask {
    Recovery { recovery: Box<StartupRecovery<MemDisk>>, started_at: u64 },
    Running { monitor: Box<Monitor<MemDisk>>, promoter: Promoter },
}

pub(crate) fn url(node: usize) -> String {
    format!("http://m{node}:2380")
}

impl Node {
    pub(crate) fn files(&self) -> DataDir<MemDisk> {
        files_on(self.disk.clone())
    }

    pub(crate) fn monitor(&self) -> Option<(&Monitor<MemDisk>, &Process)> {
        let Some(HealingTask::Running { monitor, .. }) = &self.healing.task else { return None };
        Some((monitor, self.process.as_deref()?))
    }

    /// The revision of the last compaction, if the member runs and has had one.
    pub(crate) fn compaction(&self) -> Option<i64> {
        let revision = self.process.as_ref()?.reader.compact_revision();
        if revision > 0 { Some(revision) } else { None }
    }

    /// Whether it has lost data, or the others might not recognize it after a loss.
    fn is_at_risk(&self) -> bool {
        self.healing.has_lost_data || !(self.healing.is_persisted_by_peers || self.simulates_etcd)
    }

    /// Whether its startup recovery is running.
    pub(crate) fn is_recovering(&self) -> bool {
        matches!(self.healing.task, Some(HealingTask::Recovery { .. }))
    }

    /// Why its startup recovery waits.
    pub(crate) fn blocker(&self) -> Option<heal::Blocker> {
        if self.is_recovering() { self.healing.blocker } else { None }
    }

    /// Whether its process runs, and neither its data nor self-healing keeps clients away.
    #[must_use]
    pub fn serves(&self) -> bool {
        self.is_admitted() && !self.standing().is_stopped()
    }

    fn is_admitted(&self) -> bool {
        match self.monitor() {
            Some((monitor, process)) => monitor.may_serve(process.applier.cluster()),
            None => self.process.is_some(),
        }
    }
}

impl World {
    /// Whether a node has `--self-heal`.
    pub(crate) fn heals(&self, node: usize) -> bool {
        self.plan.heals() && !self.nodes[node].simulates_etcd
    }

    fn has_etcd(&self) -> bool {
        self.nodes.iter().any(|host| host.simulates_etcd)
    }

    /// Starts a member that has usable data, or else its startup recovery.
    pub(crate) fn boot_healing(&mut self, node: usize, force_flag: ForceFlag) {
        let result = self.resume_or_recover(node, force_flag);
        self.exit_on_error(node, result);
    }

    fn resume_or_recover(&mut self, node: usize, force_flag: ForceFlag) -> io::Result<()> {
        let files = self.nodes[node].files();
        let locked = files.try_lock(Access::Write).map_err(io::Error::other)?;
        match StartupRecovery::resume(&locked, force_flag)? {
            Some(Start::Ordinary) if !self.precheck(node, &files)? => {}
            Some(start) => {
                drop(locked);
                return self.start_with_monitor(node, &start);
            }
            None => {}
        }
        let original = self.nodes[node].clone_of.unwrap_or(node);
        let initial_nodes = self.nodes[original].deployment.initial_nodes.clone();
        let initial_nodes = initial_nodes.unwrap_or_else(|| (0..self.plan.members).collect());
        let others = initial_nodes.into_iter().filter(|other| *other != original);
        let is_bootstrapping = match self.is_operator_managed() {
            true => !self.nodes[node].deployment.state_is_existing,
            // After data loss, the initial cluster state may be either `new` or `existing`.
            false => !self.nodes[node].healing.has_lost_data || self.rng.chance(500_000),
        };
        self.record_startup_recovery(node);
        let request = StartupConfig {
            name: self.nodes[node].identity.name.clone(),
            peer_urls: vec![url(original)],
            is_founder: original < self.plan.members && is_bootstrapping,
            is_standby: self.nodes[node].standby.is_enabled(),
            others: others
                .map(|peer| Member { peer_urls: vec![url(peer)], ..Member::default() })
                .collect(),
            max_learners: self.max_learners(node),
            patience: REPLACEMENT_TIMEOUT,
        };
        let recovery = StartupRecovery::new(&locked, request)?;
        let recovery = Box::new(match self.join_options(node) {
            Some(join) => recovery.with_join(join),
            None => recovery,
        });
        self.start_task(node, HealingTask::Recovery { recovery, started_at: self.now });
        Ok(())
    }

    /// Returns whether a healthy member may join those that it reaches.
    fn precheck(&self, node: usize, files: &DataDir<MemDisk>) -> io::Result<bool> {
        let peer_report = |other: usize| Some((url(other), self.nodes[other].peer_report()?));
        let peer_reports = self.reachable(node).into_iter().filter_map(peer_report).collect();
        heal::Precheck::new(files)?.finish(&peer_reports)
    }

    fn start_task(&mut self, node: usize, task: HealingTask) {
        let host = &mut self.nodes[node];
        host.healing.task = Some(task);
        host.healing.query_round = None;
        let incarnation = host.incarnation;
        self.after(MS, Action::Heal { node, incarnation });
    }

    fn start_with_monitor(&mut self, node: usize, start: &Start) -> io::Result<()> {
        let host = &mut self.nodes[node];
        host.healing.task = None;
        if let Start::Replacement(cluster) = start {
            host.identity.metadata.node_id = cluster.local_id();
            host.identity.initial_members.clear();
        }
        let files = host.files();
        let monitor = Box::new(Monitor::new(files.clone(), false, start)?);
        let mut history = HealFiles(files).history()?;
        let is_corrupted = self.start_process(node, start);
        if let Some(process) = &mut self.nodes[node].process {
            history.start_at(process.applier.applied(), process.reader.current_revision());
            history.set_term_start(process.replica.term_start());
            process.history = Some(history);
            let promoter = Promoter::default();
            self.start_task(node, HealingTask::Running { monitor, promoter });
        } else if is_corrupted && !matches!(start, Start::Forced) {
            self.check_data_was_lost(node, "corruption found at startup");
            // The power may have failed, which gives the node another disk.
            HealFiles(self.nodes[node].files())
                .record_loss(Loss::Corruption, "the start has failed")?;
        }
        Ok(())
    }

    /// Handles a fatal error as the server does. Returns whether the binary restarts itself.
    pub(crate) fn heal_after_exit(&mut self, node: usize, exit: &Exit) -> bool {
        let files = HealFiles(self.nodes[node].files());
        match exit {
            Exit::Disk(reason) => files.record_loss(Loss::Corruption, reason).is_ok(),
            Exit::Fatal(reason) => files.record_loss(Loss::Entries, reason).is_ok(),
            Exit::IdentityLost => files.record_loss(Loss::Identity, "it has run before").is_ok(),
            Exit::Panic(_) => true,
            Exit::Refused(_) | Exit::Rejected(_) => false,
            Exit::Removed => self.nodes[node].monitor().is_some_and(|(monitor, process)| {
                if let Some(join) = self.join_options(node) {
                    // The process exits in any case.
                    let _ = monitor.record_removal(&join.incarnation);
                }
                let local = process.applier.cluster();
                let reports_replacement = |other: &Node| {
                    let remote = other.process.as_ref().map(|process| process.applier.cluster());
                    other.peer_report().is_some_and(|report| report.keeps_place_of(local))
                        || remote
                            .is_some_and(|remote| audit::replacement::is_replaced(local, remote))
                };
                self.reachable(node)
                    .into_iter()
                    .any(|other| reports_replacement(&self.nodes[other]))
                    && monitor.record_loss(Loss::Membership, "it was replaced").is_ok()
            }),
        }
    }

    fn exit_on_error(&mut self, node: usize, result: io::Result<()>) {
        if let Err(err) = result {
            self.handle_exit(node, &Exit::Disk(err.to_string()));
        }
    }

    /// Lets startup recovery or the monitor of a node take a step.
    pub(crate) fn poll_healer(&mut self, node: usize, incarnation: u64) {
        if self.nodes[node].incarnation != incarnation {
            return;
        }
        if self.nodes[node].paused_until <= self.now {
            self.step_healer(node);
        }
        // Runs with an operator must be short, so a task that waits for no response is polled
        // less often there.
        let is_idle = self.is_operator_managed() && self.nodes[node].healing.query_round.is_none();
        self.after(
            if is_idle { 3 * POLL_INTERVAL } else { POLL_INTERVAL },
            Action::Heal { node, incarnation },
        );
    }

    fn step_healer(&mut self, node: usize) {
        if !self.is_operator_managed() {
            self.promote_caught_up(node);
        }
        let healing = &mut self.nodes[node].healing;
        let finished_queries =
            healing.query_round.take_if(|query_round| query_round.is_complete(self.now));
        let result = match (&healing.task, finished_queries) {
            (Some(HealingTask::Recovery { .. }), _) if healing.query_round.is_some() => return,
            (Some(HealingTask::Recovery { .. }), Some(query_round)) => {
                self.step_startup_recovery(node, &query_round)
            }
            (Some(HealingTask::Recovery { .. }), None) => return self.start_recovery_round(node),
            (Some(HealingTask::Running { .. }), query_round) => {
                self.step_monitor(node, query_round)
            }
            (None, _) => return,
        };
        self.exit_on_error(node, result);
    }

    pub(crate) fn send_event(&mut self, node: usize, event: Event) {
        if let Some(process) = &mut self.nodes[node].process {
            process.send(event);
        }
        self.schedule(node);
    }

    fn step_startup_recovery(&mut self, node: usize, query_round: &QueryRound) -> io::Result<()> {
        self.repair_during_recovery(node)?;
        let dialers = self.dialers_of(node);
        let responses = self.collect_responses(node, query_round, None);
        let responders = self.live_responders(query_round);
        let operations = self.nodes[node].disk.operations();
        let Some(HealingTask::Recovery { recovery, .. }) = &mut self.nodes[node].healing.task
        else {
            return Ok(());
        };
        for dialer in dialers {
            recovery.on_call(dialer.id, dialer.target_id, dialer.peer_urls);
        }
        let step = recovery.step(&responses).and_then(|step| match step {
            Step::Copy(url) => self.copy_database(node, &url, query_round),
            step => Ok(step),
        });
        if self.nodes[node].disk.operations() != operations {
            self.check_quarantine(node, &responders);
        }
        let step = step?;
        self.trace.log(self.now, || format!("m{node} is told by its clearance: {step:x?}"));
        match step {
            Step::Start(start) => {
                self.nodes[node].healing.busy_until = self.now;
                if matches!(start, Start::Replacement(_)) {
                    self.count_event("replacement member started");
                    self.mark_wal_lost(node);
                }
                return self.start_with_monitor(node, &start);
            }
            Step::Propose { cluster_id, message, .. } => {
                self.nodes[node].identity.metadata.cluster_id = cluster_id;
                self.nodes[node].healing.busy_until = self.now;
                self.check_wal_is_lost(node);
                self.check_proposal(node, &message, &responders);
                self.send(node, *message);
            }
            Step::Copy(_) => unreachable!("a copy leads to another step"),
            Step::Wait(blocker) => {
                self.nodes[node].healing.blocker = Some(blocker);
                if blocker == heal::Blocker::Pause {
                    self.nodes[node].healing.busy_until = self.now;
                }
                return Ok(());
            }
            Step::Refuse(rejection) => self.handle_rejection(node, &rejection),
        }
        self.maybe_interrupt_recovery(node);
        Ok(())
    }

    /// Calls `call` with the monitor of a node that runs, and performs what it returns.
    fn with_monitor(
        &mut self,
        node: usize,
        call: impl FnOnce(&mut Monitor<MemDisk>, MemberState<'_>) -> io::Result<Vec<heal::Action>>,
    ) -> io::Result<()> {
        let time = Duration::from_nanos(self.now);
        let history = self.nodes[node].process.as_ref().and_then(|process| process.history.clone());
        let actions = self.with_view(node, |host, view| match (&mut host.healing.task, &history) {
            (Some(HealingTask::Running { monitor, .. }), Some(history)) => {
                call(monitor, MemberState { view, time, history })
            }
            _ => Ok(Vec::new()),
        });
        let actions = actions.transpose()?.unwrap_or_default();
        actions.into_iter().try_for_each(|action| self.perform_healing(node, action))
    }

    pub(crate) fn heal_after_audit(&mut self, node: usize, audit: &Audit) -> io::Result<()> {
        self.trace.log(self.now, || format!("m{node} has audited its data: {:?}", audit.verdict));
        self.with_monitor(node, |monitor, state| monitor.on_audit(state, audit))
    }

    /// `query_round` is set if the reads of an audit have ended.
    fn step_monitor(&mut self, node: usize, query_round: Option<QueryRound>) -> io::Result<()> {
        let operations = self.nodes[node].disk.operations();
        let has_rejected = std::mem::take(&mut self.nodes[node].healing.has_rejected_message);
        let mut is_first_rejection = false;
        self.with_monitor(node, |monitor, state| {
            is_first_rejection = has_rejected && monitor.note_rejection(state.view.uptime);
            monitor.poll(state).map(Vec::from_iter)
        })?;
        if is_first_rejection {
            self.audit(node, audit::Event::HistoryRejected)?;
        }
        let current = query_round.as_ref().map(|round| self.live_responders(round));
        self.step_audits(node, current.as_deref().unwrap_or_default(), current.is_some())?;
        self.check_healer(node);
        if self.nodes[node].disk.operations() != operations {
            self.check_quarantine(node, &[]);
        }
        Ok(())
    }

    fn perform_healing(&mut self, node: usize, action: heal::Action) -> io::Result<()> {
        if !matches!(action, heal::Action::Adopt(_)) {
            self.trace.log(self.now, || format!("m{node} is told by its monitor: {action:x?}"));
        }
        match action {
            heal::Action::Adopt(other) => {
                let process = self.nodes[node].process.iter_mut();
                process
                    .flat_map(|process| &mut process.history)
                    .for_each(|history| history.adopt(&other));
            }
            heal::Action::Promote(change) => {
                self.send_event(node, Event::ProposeConfChange(change))
            }
            heal::Action::ClearAlarm(id) => {
                self.count_event("CORRUPT alarm cleared");
                self.propose_corrupt_alarm(node, AlarmAction::Deactivate, id);
            }
            heal::Action::Stop(loss, reason) => {
                let name = match self.nodes[node].is_admitted() {
                    _ if loss == Loss::Entries => "diverged history discarded",
                    true => "corruption found by a hash check",
                    false => "snapshot failed verification",
                };
                self.check_data_was_lost(node, name);
                self.check_stop(node, loss);
                if let Some((monitor, _)) = self.nodes[node].monitor() {
                    monitor.record_loss(loss, &reason)?;
                }
                self.kill(node);
                self.restart_to_heal(node);
            }
        }
        Ok(())
    }

    fn propose_corrupt_alarm(&mut self, node: usize, action: AlarmAction, member_id: u64) {
        let alarm = (member_id, AlarmType::Corrupt.into());
        let event = crate::membership::alarm_event(self.change_id(node), action, alarm);
        self.send_event(node, event);
    }

    fn promote_caught_up(&mut self, node: usize) {
        let Node { process: Some(process), healing, .. } = &mut self.nodes[node] else { return };
        if let Some(HealingTask::Running { promoter, .. }) = &mut healing.task
            && let Some(learner) =
                promoter.tick(&process.replica, process.applier.cluster(), |_| true)
        {
            self.count_event("learner promoted automatically");
            self.send_event(node, Event::ProposeConfChange(ConfProposal::promotion(learner, 0)));
        }
    }
}

pub(crate) fn corrupt_alarms(process: &Process) -> Vec<u64> {
    let alarms = process.applier.alarms().get(AlarmType::Corrupt.into());
    alarms.into_iter().map(|(id, _)| id).collect()
}
