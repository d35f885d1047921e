//! Process startup and exit in runs with operator errors. The flags and the disk determine the
//! member ID, and a supervisor restarts the process whenever it exits.

use cluster::{Cluster, Member, has_seen_run};
use datadir::boot::repetition::{Answer, Repetition};
use datadir::boot::{ForceFlag, Start};
use datadir::survey::Access;
use heal::HealFiles;

use super::operator::member_at;
use super::volume;
use crate::healing::url;
use crate::plan::{MS, SECOND};
use crate::process::Exit;
use crate::world::{Action, World};

impl World {
    /// Whether an operator makes errors in this run.
    pub(crate) fn has_operator_errors(&self) -> bool {
        self.plan.schedule.is_some()
    }

    /// The node that the URL of a member leads to, as the process of `from` knows it.
    pub(crate) fn address_of(&self, from: usize, id: u64) -> Option<usize> {
        self.operator.node_by_id.get(&id).copied().or_else(|| {
            let member = self.nodes[from].process.as_ref()?.applier.cluster().member(id)?;
            (0..self.nodes.len()).find(|node| member.peer_urls.contains(&url(*node)))
        })
    }

    /// Decides what `--force-new-cluster` means for the next startup. A binary that restarts itself
    /// keeps the flags that it has had.
    pub(crate) fn read_force_flag(&mut self, node: usize) -> Result<ForceFlag, Exit> {
        let files = self.nodes[node].files();
        let deployment = &mut self.nodes[node].deployment;
        let is_set = match deployment.restarts_itself {
            true => deployment.force_flag.is_some_and(|flag| flag != ForceFlag::Unset),
            false => deployment.force_in_config,
        };
        let disk_error = |err: std::io::Error| Exit::Disk(err.to_string());
        let mut flag = ForceFlag::read(&files, is_set).map_err(disk_error)?;
        if flag == ForceFlag::Spent
            && (!self.heals(node) || HealFiles(files.clone()).is_intact())
            && let Ok(locked) = files.try_lock(Access::Write)
            && let Some(repetition) = Repetition::find(&locked, &self.nodes[node].identity.name)
        {
            let answers = self.answers_for(node, &repetition);
            // The record may be gone even if the disk fails.
            if !repetition.is_refuted_by(&answers) {
                self.nodes[node].deployment.volume.has_run_with_force = false;
            }
            flag = repetition.conclude(&files, &answers).map_err(disk_error)?;
        }
        self.nodes[node].deployment.force_flag = Some(flag);
        Ok(flag)
    }

    /// What the peers that `node` can reach answer, before its spent flag acts again.
    fn answers_for(&self, node: usize, repetition: &Repetition) -> Vec<Answer> {
        let answer = |peer: &Member| {
            let is_at_url = |other: &usize| peer.peer_urls.contains(&url(*other));
            let host = &self.nodes[self.reachable(node).into_iter().find(is_at_url)?];
            let cluster_id = host.process.as_ref().map(|process| process.applier.cluster().id());
            let runs = host.process.is_some() || host.healing.task.is_some();
            runs.then_some(Answer { from: peer.id, cluster_id })
        };
        repetition.peers.iter().filter_map(answer).collect()
    }

    /// Processes the flags as the server does before it opens its files. Returns whether it forces
    /// a new cluster, or why it exits.
    pub(crate) fn read_flags(&mut self, node: usize, start: &Start) -> Result<bool, Exit> {
        let is_replacement = matches!(start, Start::Replacement(_));
        let initial = self.initial_cluster();
        let host = &mut self.nodes[node];
        let is_initial_member = !host.deployment.state_is_existing && !is_replacement;
        host.identity.initial_members =
            if is_initial_member { initial.members().cloned().collect() } else { Vec::new() };
        if volume::has_wal(&host.disk) {
            let is_forced = matches!(start, Start::Forced);
            if is_forced {
                host.deployment.logged_before_force = volume::logged(&host.disk);
            }
            return Ok(is_forced);
        }
        if is_replacement {
            host.deployment.volume.is_copied = true;
            host.deployment.volume.is_restored = false;
            return Ok(false);
        }
        let original = host.clone_of.unwrap_or(node);
        let others = self.reachable(node).into_iter().filter(|other| *other != original);
        let peer_processes = others.filter_map(|other| self.nodes[other].process.as_ref());
        let existing = peer_processes.map(|process| process.applier.cluster()).next();
        let reject = |reason: &str| Exit::Rejected(reason.to_owned());
        let membership = if is_initial_member { Some(&initial) } else { existing };
        let id = membership
            .and_then(|cluster| member_at(cluster, original))
            .ok_or_else(|| reject("not listed"))?
            .id;
        if is_initial_member && existing.is_some_and(|cluster| has_seen_run(cluster, id)) {
            return Err(reject("already bootstrapped"));
        }
        if matches!(start, Start::First(admitted) if *admitted != id) {
            return Err(reject("the cluster knows this member under another id"));
        }
        self.operator.has_reused_id_without_wal |=
            original == node && self.operator.node_by_id.contains_key(&id);
        self.nodes[node].identity.metadata.node_id = id;
        self.check_bootstrap(node, id, &initial);
        Ok(false)
    }

    /// Records the ID under which a process has started.
    pub(crate) fn record_start(&mut self, node: usize, is_forced: bool) {
        let host = &mut self.nodes[node];
        let Some(process) = &host.process else { return };
        host.identity.metadata.node_id = process.id;
        host.deployment.volume.id = process.id;
        // The data that it held during startup recovery is now either quarantined or in use again.
        host.deployment.volume.writes_before_recovery.clear();
        let is_replaced = host.deployment.replaced.contains(&process.id);
        if !is_replaced && !host.deployment.volume.is_copied {
            host.deployment.end_replacement();
        }
        self.operator.node_by_id.insert(process.id, host.clone_of.unwrap_or(node));
        host.deployment.restarts_itself = false;
        let has_flag = host.deployment.force_flag.is_some_and(|flag| flag != ForceFlag::Unset);
        let had_flag = std::mem::replace(&mut host.deployment.volume.has_run_with_force, has_flag);
        if is_forced {
            self.check_force_new_cluster(node, had_flag);
            self.record_loss(node);
            self.track_losses(|world| {
                let dropped = &world.operator.acks.sent() - &world.served_by(node);
                world.operator.loss_causes.removed_copies.extend(dropped);
                world.operator.loss_causes.has_forced_new_cluster = true;
            });
        }
    }

    /// Handles a process that exits by itself, although its disk works.
    pub(crate) fn supervise(&mut self, node: usize, exit: &Exit) {
        self.nodes[node].deployment.disrupted_at = self.now;
        let restarts_itself = self.heals(node) && self.heal_after_exit(node, exit);
        self.kill(node);
        if restarts_itself {
            return self.restart_to_heal(node);
        }
        self.nodes[node].deployment.restarts_itself = false;
        let delay = self.rng.between(SECOND, 2 * SECOND);
        self.after(delay, Action::Boot(node));
    }

    /// Restarts a process that re-executes itself for self-healing.
    pub(crate) fn restart_to_heal(&mut self, node: usize) {
        self.nodes[node].deployment.restarts_itself = true;
        self.after(100 * MS, Action::Boot(node));
    }

    /// Stops a process that dials a member which knows of its removal. A learner finds out in no
    /// other way.
    pub(crate) fn dial_peers(&mut self, node: usize) {
        let Some(process) = &self.nodes[node].process else { return };
        let rejects = |other: usize| {
            let is_dialed = |cluster: &Cluster| member_at(cluster, other).is_some();
            self.knows_removed(other, node)
                && self.net.is_open(node, other)
                && is_dialed(process.applier.cluster())
        };
        if (0..self.nodes.len()).any(rejects) {
            self.handle_exit(node, &Exit::Removed);
        }
    }
}
