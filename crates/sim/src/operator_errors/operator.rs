//! Executes the operator's scheduled actions.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use cluster::{Cluster, Member, member_id, promote_context};
use datadir::boot::ForceFlag;
use platform::MemDisk;
use raft::ConfChangeType;

use super::safety::LossCauses;
use super::writes::{Acknowledgements, WriteIds};
use super::{ScheduledAction, volume};
use crate::healing::url;
use crate::plan::MS;
use crate::world::{Action, Node, World};

/// How often, and at which interval, the operator requests a membership change.
const CONF_CHANGE_ATTEMPTS: u64 = 12;
const RETRY_INTERVAL: u64 = 400 * MS;

/// What the operator keeps outside of the machines, and what the simulator knows of the run.
#[derive(Debug, Default)]
pub struct Operator {
    pub(super) acks: Acknowledgements,
    /// The databases of the snapshots by number, each with the writes whose values were wrong in
    /// its source.
    backups: BTreeMap<usize, (Vec<u8>, WriteIds)>,
    /// The target member of each removal, by action number.
    removal_targets: BTreeMap<usize, u64>,
    /// The numbers of the membership changes that have taken effect.
    pub(super) applied_conf_changes: BTreeSet<usize>,
    pub(super) loss_causes: LossCauses,
    /// What is wrong with the state that a node has served.
    pub(super) invalid_states: BTreeMap<usize, String>,
    /// The maximum additional startup delay.
    pub(super) start_delay: u64,
    /// When the operator next requests a membership change.
    pub(super) busy_until: u64,
    /// The node of each ID that has run.
    pub(super) node_by_id: BTreeMap<u64, usize>,
    /// Whether a member has started empty under an ID that had run before.
    pub(super) has_reused_id_without_wal: bool,
}

/// The flags and the volumes of a node.
#[derive(Debug, Default)]
pub struct Deployment {
    /// `--initial-cluster-state=existing`.
    pub(crate) state_is_existing: bool,
    /// The nodes in `--initial-cluster`, if they are not the initial members.
    pub(crate) initial_nodes: Option<Vec<usize>>,
    /// Whether `--force-new-cluster` is in the configuration.
    pub(crate) force_in_config: bool,
    /// What that flag has meant for the last start.
    pub(crate) force_flag: Option<ForceFlag>,
    /// The writes that the WAL had before the last forced start.
    pub(super) logged_before_force: WriteIds,
    /// Whether the next start is a restart by self-healing, and not by the supervisor.
    pub(super) restarts_itself: bool,
    /// No process starts before this time.
    pub(crate) ready_at: u64,
    pub(super) is_partitioned: bool,
    /// When something other than self-healing last made the process unavailable to its peers.
    pub(super) disrupted_at: u64,
    /// Whether self-healing has stopped the member or proposed to remove it, and no member votes in
    /// its place yet.
    pub(super) is_being_replaced: bool,
    /// Whether another member was lost for good during that time.
    pub(super) had_loss_during_replacement: bool,
    /// Whether the operator has overwritten a replacement with the data of the replaced ID.
    pub(super) has_old_data: bool,
    /// Whether its volume was exchanged during its replacement.
    pub(super) has_lost_recovery_journal: bool,
    /// The IDs that self-healing has proposed to remove.
    pub(crate) replaced: BTreeSet<u64>,
    /// What the simulator knows of the mounted volume.
    pub(super) volume: VolumeMetadata,
    pub(super) unmounted_volume: Option<(MemDisk, VolumeMetadata)>,
    image: Option<(MemDisk, VolumeMetadata)>,
}

impl Deployment {
    pub(super) fn end_replacement(&mut self) {
        self.is_being_replaced = false;
        self.had_loss_during_replacement = false;
    }
}

/// What the simulator knows of a volume. It travels with the volume.
#[derive(Clone, Debug, Default)]
pub(super) struct VolumeMetadata {
    /// The ID under which it has last run; 0 if it has not.
    pub(super) id: u64,
    /// The writes in its files when startup recovery started.
    pub(super) writes_before_recovery: WriteIds,
    /// The writes that were quarantined, as long as no verified replacement has them.
    pub(super) quarantined_writes: WriteIds,
    /// The writes that were lost to page corruption.
    pub(super) lost_to_corruption: WriteIds,
    /// The writes whose values the hardware has changed, here or where no voter could contradict
    /// them.
    pub(super) corrupted_writes: WriteIds,
    /// Whether its data is a replacement's copy, or a restored backup, that no majority has
    /// confirmed yet.
    pub(super) is_copied: bool,
    pub(super) is_restored: bool,
    /// Whether the last process on it had `--force-new-cluster`.
    pub(super) has_run_with_force: bool,
}

impl World {
    /// Makes a spare node and one for copies, and queues all actions.
    pub(super) fn prepare_schedule(&mut self) {
        (0..2).for_each(|_| self.add_spare_node());
        self.observer.checks_disabled = true;
        let actions = self
            .plan
            .schedule
            .as_ref()
            .map(|schedule| schedule.actions.clone())
            .unwrap_or_default();
        for (number, (at, action)) in actions.into_iter().enumerate() {
            let (is_selected, list) = match action {
                ScheduledAction::Write(_) | ScheduledAction::Compact(_) => {
                    (self.mask.includes_request(number as u64), &mut self.clients.request_steps)
                }
                _ => (self.mask.includes_fault(number as u64), &mut self.faults_injected),
            };
            if is_selected {
                list.push(number as u64);
                self.after(at, Action::Scheduled { number, attempts_left: CONF_CHANGE_ATTEMPTS });
            }
        }
    }

    /// Executes a scheduled action. A membership change is tried up to `attempts_left` times.
    pub(crate) fn run_scheduled(&mut self, number: usize, attempts_left: u64) {
        let Some((_, action)) =
            self.plan.schedule.as_ref().map(|schedule| schedule.actions[number])
        else {
            return;
        };
        if attempts_left == CONF_CHANGE_ATTEMPTS && !matches!(action, ScheduledAction::Write(_)) {
            self.trace.log(self.now, || format!("ACT {number}: {action:?}"));
        }
        match action {
            ScheduledAction::Write(_)
            | ScheduledAction::Compact(_)
            | ScheduledAction::Isolate(_)
            | ScheduledAction::Reconnect
            | ScheduledAction::Start(_) => {
                self.execute_scheduled(number, action, attempts_left);
            }
            _ => self.track_losses(|world| world.execute_scheduled(number, action, attempts_left)),
        }
    }

    fn execute_scheduled(&mut self, number: usize, action: ScheduledAction, attempts_left: u64) {
        // The same action must hit the same write in all runs of a seed.
        let random_value = || member_id(&[], &number.to_string());
        match action {
            ScheduledAction::Write(preferred) => {
                self.endpoint(preferred)
                    .into_iter()
                    .for_each(|peer| self.write(peer, number as u64));
            }
            ScheduledAction::Compact(preferred) => {
                self.endpoint(preferred)
                    .into_iter()
                    .for_each(|peer| self.compact(peer, number as u64));
            }
            ScheduledAction::Stop(node) => self.stop(node),
            ScheduledAction::Start(node) => self.start(node),
            ScheduledAction::Crash(node) => {
                self.count_event("power failure");
                self.crash(node);
                self.restart(node);
            }
            ScheduledAction::Isolate(node) => self.isolate_node(node),
            ScheduledAction::Reconnect => self.reconnect(),
            ScheduledAction::Unmount(node)
                if self.nodes[node].deployment.unmounted_volume.is_none() =>
            {
                let volume = self.swap_volume(node, Default::default());
                self.nodes[node].deployment.unmounted_volume = Some(volume);
            }
            ScheduledAction::Unmount(_) => {}
            ScheduledAction::Mount(node) => {
                let volume = self.nodes[node].deployment.unmounted_volume.take();
                self.replace_volume(node, volume);
            }
            ScheduledAction::Wipe(node) => self.replace_volume(node, Some(Default::default())),
            ScheduledAction::SetStateExisting(node) => {
                self.nodes[node].deployment.state_is_existing = true
            }
            ScheduledAction::SnapshotDisk(node) => {
                self.operator.loss_causes.compactions.extend(self.nodes[node].compaction());
                self.nodes[node].deployment.image = Some(self.copy_volume(node));
            }
            ScheduledAction::RollBack(node) => {
                let volume = self.nodes[node].deployment.image.take();
                self.replace_volume(node, volume);
            }
            ScheduledAction::Backup { node: preferred, slot } => self.back_up(preferred, slot),
            ScheduledAction::Restore { node, slot } => self.restore(node, slot),
            ScheduledAction::SetForceNewCluster { node, is_set } => {
                self.nodes[node].deployment.force_in_config = is_set
            }
            ScheduledAction::StartClone { original, has_data } => {
                self.start_clone(original, has_data)
            }
            ScheduledAction::StopClone => self.stop(self.nodes.len() - 1),
            ScheduledAction::Remove(_)
            | ScheduledAction::Add { .. }
            | ScheduledAction::Promote(_) => {
                if self.try_change(number, action, attempts_left) == Some(true) {
                    self.operator.applied_conf_changes.insert(number);
                } else if attempts_left > 0 {
                    self.operator.busy_until = self.now + RETRY_INTERVAL;
                    self.after(
                        RETRY_INTERVAL,
                        Action::Scheduled { number, attempts_left: attempts_left - 1 },
                    );
                }
            }
            ScheduledAction::CorruptValue(node) => {
                if let Ok(Some(write)) =
                    volume::corrupt_value(&self.nodes[node].disk, random_value())
                {
                    self.count_event("corrupted value");
                    self.nodes[node].deployment.volume.corrupted_writes.insert(write);
                    self.operator.loss_causes.removed_copies.insert(write);
                    self.record_loss(node);
                }
            }
            ScheduledAction::CorruptPage(node) => self.corrupt_page(node, random_value()),
        }
    }

    pub(super) fn stop(&mut self, node: usize) {
        self.kill(node);
        let host = &mut self.nodes[node];
        host.deployment.disrupted_at = self.now;
        host.deployment.restarts_itself = false;
        host.is_restart_disabled = true;
    }

    pub(super) fn start(&mut self, node: usize) {
        self.nodes[node].is_restart_disabled = false;
        self.boot_soon(node);
    }

    /// Has the supervisor restart a process that the operator or a hardware fault has killed.
    fn restart(&mut self, node: usize) {
        let deployment = &mut self.nodes[node].deployment;
        deployment.disrupted_at = self.now;
        deployment.restarts_itself = false;
        self.boot_soon(node);
    }

    fn boot_soon(&mut self, node: usize) {
        let is_slow = self.rng.chance(500_000);
        let delay =
            self.rng.between(20 * MS, 100 * MS + u64::from(is_slow) * self.operator.start_delay);
        self.nodes[node].deployment.ready_at = self.now + delay;
        self.after(delay, Action::Boot(node));
    }

    fn isolate_node(&mut self, node: usize) {
        self.count_event("partition");
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            self.net.block(node, other);
            self.net.block(other, node);
        }
        let deployment = &mut self.nodes[node].deployment;
        deployment.is_partitioned = true;
        deployment.disrupted_at = self.now;
    }

    pub(super) fn reconnect(&mut self) {
        self.net.unblock();
        self.nodes.iter_mut().for_each(|node| node.deployment.is_partitioned = false);
    }

    fn copy_volume(&self, node: usize) -> (MemDisk, VolumeMetadata) {
        (volume::copy(&self.nodes[node].disk), self.nodes[node].deployment.volume.clone())
    }

    /// Restarts a node with another volume, and returns the one that it had.
    fn swap_volume(
        &mut self,
        node: usize,
        (new_disk, new_metadata): (MemDisk, VolumeMetadata),
    ) -> (MemDisk, VolumeMetadata) {
        self.kill(node);
        self.repair_disk(node);
        self.restart(node);
        let Node { disk, deployment, .. } = &mut self.nodes[node];
        deployment.has_lost_recovery_journal |= deployment.is_being_replaced;
        deployment.has_old_data = deployment.replaced.contains(&new_metadata.id);
        self.operator
            .loss_causes
            .removed_copies
            .extend(&volume::all_writes(disk) - &volume::committed(&new_disk));
        (std::mem::replace(disk, new_disk), std::mem::replace(&mut deployment.volume, new_metadata))
    }

    /// Like [`World::swap_volume`], but the old one is gone for good.
    fn replace_volume(&mut self, node: usize, new: Option<(MemDisk, VolumeMetadata)>) {
        if let Some(new) = new {
            self.swap_volume(node, new);
            self.record_loss(node);
        }
    }

    /// Those of `writes` that no member has, not even in quarantine or on a volume that is not
    /// mounted.
    pub(super) fn missing_from_all_disks(&self, mut writes: WriteIds) -> WriteIds {
        for host in self.nodes.iter().filter(|host| host.clone_of.is_none()) {
            let unmounted = host.deployment.unmounted_volume.iter().map(|(disk, _)| disk);
            for disk in unmounted.chain([&host.disk]) {
                if !writes.is_empty() {
                    writes = &writes - &volume::all_writes(disk);
                }
            }
        }
        writes
    }

    /// Records that the member of a node may be lost for good.
    pub(super) fn record_loss(&mut self, node: usize) {
        for (_, other) in self.nodes.iter_mut().enumerate().filter(|(other, _)| *other != node) {
            other.deployment.had_loss_during_replacement |= other.deployment.is_being_replaced;
        }
    }

    fn back_up(&mut self, preferred: usize, slot: usize) {
        let source = self.endpoint(preferred).map(|node| &self.nodes[node]);
        let Some(Node { process: Some(process), deployment, .. }) = source else { return };
        let view = process.reader.backend().snapshot();
        let mut database = vec![0; view.size() as usize];
        if view.image().read_at(0, &mut database).is_ok() {
            self.operator
                .backups
                .insert(slot, (database, deployment.volume.corrupted_writes.clone()));
        }
    }

    fn restore(&mut self, node: usize, slot: usize) {
        let Some((database, corrupted)) = self.operator.backups.get(&slot) else { return };
        let mut cluster = self.initial_cluster();
        let id = cluster.member_by_name(&format!("m{node}")).expect("a founder").id;
        cluster.set_ids(id, cluster.id());
        let disk = volume::restore(database, &cluster, self.plan.settings.segment_bytes);
        let disk = disk.expect("a snapshot can be restored");
        let metadata = VolumeMetadata {
            is_restored: true,
            corrupted_writes: corrupted.clone(),
            ..Default::default()
        };
        self.replace_volume(node, Some((disk, metadata)));
    }

    fn start_clone(&mut self, original: usize, has_data: bool) {
        let node = self.nodes.len() - 1;
        let volume = if has_data { self.copy_volume(original) } else { Default::default() };
        self.swap_volume(node, volume);
        self.nodes[node].identity = self.nodes[original].identity.clone();
        self.nodes[node].deployment.state_is_existing =
            self.nodes[original].deployment.state_is_existing;
        self.nodes[node].clone_of = Some(original);
        self.start(node);
    }

    fn corrupt_page(&mut self, node: usize, random_value: u64) {
        let Node { process: Some(process), disk, deployment, .. } = &mut self.nodes[node] else {
            return;
        };
        let erased = volume::corrupt_page(disk, &process.reader.backend().snapshot(), random_value);
        if let Some(erased) = erased.ok().filter(|erased| !erased.is_empty()) {
            self.operator.loss_causes.removed_copies.extend(&erased);
            deployment.volume.lost_to_corruption.extend(erased);
            self.count_event("corrupted page");
            self.record_loss(node);
        }
    }

    /// Asks the leader for a change, as `etcdctl` would. Returns whether it has taken effect.
    fn try_change(
        &mut self,
        number: usize,
        action: ScheduledAction,
        attempts_left: u64,
    ) -> Option<bool> {
        let leader = self.leader()?;
        let cluster = self.nodes[leader].process.as_ref()?.applier.cluster();
        let (change_type, id, context) = match action {
            ScheduledAction::Remove(node) => {
                let listed = member_at(cluster, node).map(|member| member.id);
                let id = self.operator.removal_targets.get(&number).copied().or(listed)?;
                self.operator.removal_targets.insert(number, id);
                if cluster.is_removed(id) {
                    self.count_event("removal done");
                    return Some(true);
                }
                self.record_loss(node);
                (ConfChangeType::RemoveNode, id, Bytes::new())
            }
            ScheduledAction::Add { node, is_learner } => {
                let peer_urls = vec![url(node)];
                let id = member_id(&peer_urls, &number.to_string());
                if cluster.member(id).is_some() || cluster.is_removed(id) {
                    self.count_event("addition done");
                    return Some(true);
                }
                let listed =
                    (0..self.nodes.len()).filter(|peer| member_at(cluster, *peer).is_some());
                self.nodes[node].deployment.initial_nodes = Some(listed.collect());
                let member = Member { id, peer_urls, is_learner, ..Member::default() };
                let change_type = if is_learner {
                    ConfChangeType::AddLearnerNode
                } else {
                    ConfChangeType::AddNode
                };
                (change_type, id, member.to_json().into())
            }
            ScheduledAction::Promote(node) => {
                let member = member_at(cluster, node)?;
                if !member.is_learner {
                    return Some(true);
                }
                (ConfChangeType::AddNode, member.id, promote_context(member.id))
            }
            _ => return None,
        };
        // The last attempts only check whether the change has taken effect.
        if attempts_left > 2 {
            self.propose_change(leader, change_type, id, context);
        }
        Some(false)
    }
}

/// The member with the URL of a node.
pub(crate) fn member_at(cluster: &Cluster, node: usize) -> Option<&Member> {
    let url = url(node);
    cluster.members().find(|member| member.peer_urls.contains(&url))
}
