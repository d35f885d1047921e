//! The startup and exit of a member's process, with or without a power failure.

use apply::LearnerSpace;
use datadir::boot;
use datadir::boot::Start;
use platform::Survival;

use super::node::ApplyDelay;
use super::{Action, Timer, World};
use crate::nemesis::{Fault, FaultEnd};
use crate::plan::{MS, SECOND};
use crate::process::{Exit, Process, Settings, catch_panic};
use crate::relay::LeaseForwarding;
use crate::trace;
use crate::write_path::WritePath;

impl World {
    pub(crate) fn handle_exit(&mut self, node: usize, exit: &Exit) {
        self.trace.log(self.now, || format!("m{node} ends: {exit:?}"));
        if *exit == Exit::IdentityLost {
            return self.handle_lost_identity(node);
        }
        let has_healthy_disk =
            self.nodes[node].disk.failures() == self.nodes[node].disk_failures_at_start;
        if (self.has_operator_errors() && has_healthy_disk)
            || self.is_caused_by_operator(node, exit)
        {
            return self.supervise(node, exit);
        }
        // A process may exit by itself only after an error of its disk.
        if let Exit::Disk(reason) = exit
            && has_healthy_disk
        {
            self.observer
                .violation(format!("m{node} ends, with nothing wrong with its disk: {reason}"));
        }
        let is_killed_on_disk_error = self.repair_disk_after_kill(node);
        // A process that exits after a failed fsync leaves much that is not on disk, so the power
        // often fails, too.
        let is_crash = matches!(exit, Exit::Disk(_))
            && (self.nodes[node].loses_power_on_disk_error
                || (!is_killed_on_disk_error && self.rng.chance(500_000)));
        match is_crash {
            true => self.crash(node),
            false => self.kill(node),
        }
        match exit {
            Exit::Disk(_) => {
                let delay = self.rng.between(50 * MS, 2 * SECOND);
                self.after(delay, Action::Boot(node));
                if is_killed_on_disk_error
                    && self.plan.has(Fault::Crash)
                    && self.rng.chance(300_000)
                {
                    let crash_delay = delay + self.rng.below(300 * MS);
                    self.after(crash_delay, Action::EndFault(FaultEnd::Crash(node)));
                }
            }
            Exit::Removed if !self.has_operator_errors() => {
                self.nodes[node].is_restart_disabled = true
            }
            _ if self.has_operator_errors() => self.after(SECOND, Action::Boot(node)),
            Exit::Removed | Exit::IdentityLost => {}
            Exit::Panic(reason) => self.observer.violation(format!("panic: {reason}")),
            Exit::Fatal(reason) | Exit::Refused(reason) | Exit::Rejected(reason) => {
                self.observer.violation(format!("m{node} can't go on: {reason}"))
            }
        }
    }

    /// Makes a disk work again after the process was killed within an operation. Returns whether it
    /// was.
    fn repair_disk_after_kill(&mut self, node: usize) -> bool {
        let host = &mut self.nodes[node];
        let is_killed_on_disk_error = std::mem::take(&mut host.is_killed_on_disk_error);
        if is_killed_on_disk_error {
            host.disk.set_fault(None);
        }
        is_killed_on_disk_error
    }

    /// Kills a process. What it has written stays in the page cache.
    pub fn kill(&mut self, node: usize) {
        if self.nodes[node].process.is_some() && !self.has_operator_errors() {
            self.report_peer_down(node);
        }
        let committed = self.nodes[node].process.take().map(|it| it.replica.logged_commit());
        if let Some(committed) = committed {
            self.maybe_leave_database_ahead(node, committed);
        }
        let host = &mut self.nodes[node];
        host.write_path = WritePath::default();
        host.outputs.clear();
        host.lease_forwarding = LeaseForwarding::default();
        host.apply_delay = ApplyDelay::default();
        host.audits = None;
        host.healing.task = None;
        host.standby.failover = None;
        host.backup = None;
        host.is_stage_scheduled = Default::default();
        host.incarnation += 1;
        host.paused_until = 0;
        host.stalled_stage = None;
        self.watchers.handle_exit(node);
        self.drop_connections(node);
        self.abort_transfers(Some(node));
    }

    /// Lets a member that simulates etcd have applied more than it has written. The further state
    /// is taken from the leader, so this is left out where faults can make that differ.
    fn maybe_leave_database_ahead(&mut self, node: usize, committed: u64) {
        let host = &self.nodes[node];
        if !host.simulates_etcd
            || host.disk.capacity().is_some()
            || self.plan.heals()
            || self.is_operator_managed()
        {
            return;
        }
        let leader = self.leader().and_then(|leader| self.nodes[leader].process.as_ref());
        if leader.is_some_and(|leader| leader.leave_database_ahead(&host.disk, committed)) {
            self.count_event("database ahead of the WAL");
        }
    }

    /// Kills a process, and lets the power fail.
    pub fn crash(&mut self, node: usize) {
        self.kill(node);
        // A failure within an operation is more likely to leave parts of what was written.
        let outcomes =
            [Survival::Nothing, Survival::All, Survival::Some, Survival::Some, Survival::Some];
        let outcomes =
            if self.nodes[node].loses_power_on_disk_error { &outcomes[..] } else { &outcomes[..3] };
        let survival = *self.rng.pick(outcomes);
        let mut rng = self.rng.fork();
        let disk = self.nodes[node].disk.crashed_with(survival, |bound| rng.below(bound));
        self.count_losses(disk.losses());
        self.nodes[node].disk = disk;
        self.nodes[node].loses_power_on_disk_error = false;
        self.record_power_failure(node);
    }

    pub(super) fn boot(&mut self, node: usize) {
        let host = &mut self.nodes[node];
        if host.process.is_some() || host.healing.task.is_some() || host.is_restart_disabled {
            return;
        }
        if self.now < host.deployment.ready_at {
            return;
        }
        if !self.faults_enabled || host.failed_boots > 3 {
            self.repair_disk(node);
        }
        self.nodes[node].disk_failures_at_start = self.nodes[node].disk.failures();
        if let Err(exit) = self.complete_failover(node) {
            return self.handle_exit(node, &exit);
        }
        match self.read_force_flag(node) {
            Err(exit) => self.handle_exit(node, &exit),
            Ok(flag) if self.heals(node) => self.boot_healing(node, flag),
            Ok(flag) => {
                self.start_process(node, &flag.start());
            }
        }
    }

    /// The settings with which the process of a node starts.
    pub(crate) fn settings_of(&self, node: usize) -> Settings {
        let host = &self.nodes[node];
        let learner_space = if host.standby.is_enabled() {
            LearnerSpace::FallsBehind
        } else if self.heals(node) {
            LearnerSpace::IgnoresQuota
        } else {
            LearnerSpace::RaisesAlarm
        };
        // The members of a control run behave as those of etcd do.
        let is_control = self.has_operator_errors() && !self.plan.heals();
        Settings {
            checks_identity: !host.simulates_etcd && !is_control,
            max_learners: self.max_learners(node),
            space: host.space.clone(),
            learner_space,
            ..self.plan.settings.clone()
        }
    }

    /// Starts a process, or schedules another attempt. Returns whether the start failed although
    /// the disk worked.
    pub(crate) fn start_process(&mut self, node: usize, start: &Start) -> bool {
        let is_forced = match self.has_operator_errors() {
            true => self.read_flags(node, start),
            false => self.fetch_ids(node, start).map(|()| false),
        };
        let heals = self.heals(node);
        let keeps_ids = !self.is_operator_managed();
        let settings = self.settings_of(node);
        let host = &mut self.nodes[node];
        host.incarnation += 1;
        let incarnation = host.incarnation;
        let seed = self.rng.draw();
        let now = self.clock(node);
        let host = &mut self.nodes[node];
        let booted = is_forced.clone().and_then(|_| {
            catch_panic(|| {
                Process::boot_in(start, &host.disk, &host.identity, &settings, seed, now)
            })
        });
        let booted = booted.and_then(|process| {
            if keeps_ids {
                process.check_ids(&host.identity)?;
            }
            if heals {
                boot::check_pages(start, process.reader.backend())
                    .map_err(|error| Exit::Disk(error.to_string()))?;
            }
            if let Some(flag) = host.deployment.force_flag {
                flag.record(&host.files()).map_err(|error| Exit::Disk(error.to_string()))?;
            }
            Ok(process)
        });
        let is_corrupted = matches!(booted, Err(Exit::Disk(_) | Exit::Panic(_)))
            && host.disk.failures() == host.disk_failures_at_start;
        self.trace
            .add(self.now, &[trace::BOOT, node as u64, incarnation, u64::from(booted.is_ok())]);
        match booted {
            Ok(mut process) => {
                host.failed_boots = 0;
                host.is_corrupted &= host.is_emptied;
                if self.has_standbys() {
                    self.record_boot(node, &process);
                }
                // The member is not to blame for corrupted files, or for volumes and flags that an
                // operator has mixed up.
                if self.nodes[node].has_flipped_bit
                    || self.has_operator_errors()
                    || self.observer.truncated_member_lists.contains(&process.id)
                {
                    process.findings.clear();
                }
                // The members of a control run accept any peer, as those of etcd do. The frequency
                // caps of the exemptions refer to that baseline.
                if self.has_operator_errors() && !self.plan.heals() {
                    process.origin = None;
                }
                if let Some(settings) = &self.nodes[node].space {
                    process.configure_space(settings, self.nodes[node].reports_disk_full);
                }
                if process.applier.waits_for_disk() {
                    process.enable_disk_guard();
                }
                let mut out = Vec::new();
                let result = process.begin(&mut out, &mut self.observer);
                self.nodes[node].process = Some(Box::new(process));
                // A delayed message must not meet the handshake of a run in another cluster.
                self.record_handshake(node);
                if self.has_operator_errors() {
                    self.record_start(node, is_forced == Ok(true));
                } else if self.has_standbys() {
                    self.init_failover_state(node);
                }
                for timer in [Timer::Tick, Timer::Apply, Timer::Watch, Timer::Purge] {
                    let delay = self.rng.below(100 * MS);
                    self.after(delay, Action::Timer { node, incarnation, timer });
                }
                let wal::Metadata { node_id, cluster_id } = self.nodes[node].identity.metadata;
                self.trace
                    .log(self.now, || format!("m{node} starts as {node_id:x} of {cluster_id:x}"));
                self.start_audits(node);
                self.after_step(node, out, result);
                self.connect_peers(node);
            }
            Err(exit) => {
                // With standbys, startup may be rejected until the operator re-adds the member.
                let counts = self.plan.standbys == 0 || !matches!(exit, Exit::Rejected(_));
                host.failed_boots += u64::from(counts);
                self.repair_disk_after_kill(node);
                let host = &mut self.nodes[node];
                self.trace.log(self.now, || {
                    let disk = host.disk.describe();
                    format!("m{node} can't start: {exit:?}, with\n{disk}")
                });
                if host.is_corrupted && host.failed_boots > 1 && !self.plan.heals() {
                    self.abandon_member(node);
                    return is_corrupted;
                }
                if host.failed_boots > 10 || matches!(exit, Exit::Panic(_)) {
                    self.observer.violation(format!("m{node} can't start: {exit:?}"));
                }
                if self.nodes[node].loses_power_on_disk_error {
                    self.crash(node);
                }
                let delay = self.rng.between(100 * MS, SECOND);
                self.after(delay, Action::Boot(node));
            }
        }
        is_corrupted
    }
}
