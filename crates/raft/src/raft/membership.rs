//! Switching to a new configuration, one change at a time.

use super::Raft;
use crate::confchange::{Changer, ConfChangeError};
use crate::config::{ConfigError, NONE};
use crate::logger::log_line;
use crate::pb::{ConfChangeType, ConfChangeV2, ConfState, Entry};
use crate::storage::Storage;
use crate::tracker::{Config, ProgressMap, ProgressTracker};

impl<S: Storage> Raft<S> {
    /// Applies a change that the application was given in a committed entry.
    pub(crate) fn apply_conf_change(
        &mut self,
        change: &ConfChangeV2,
    ) -> Result<ConfState, ConfChangeError> {
        let index = self.pending_changes.take(change).ok_or(ConfChangeError::NotPending)?;
        let result = self.apply_change_at(index, change);
        if let Ok(conf_state) = &result
            && index > self.pending_changes.initial_index
        {
            self.log.storage.record_conf_state(index, conf_state);
        }
        self.report_applied_max();
        result
    }

    /// Tells the storage how far it may compact and take snapshots. The configuration at a change
    /// is unknown until the application passes that change back, because it may reject it.
    #[inline]
    pub(crate) fn report_applied_max(&mut self) {
        let storage = &mut self.log.storage;
        let awaited = self.pending_changes.first_index_in(storage);
        storage.retain_after(awaited.map_or(self.log.applying, |index| index - 1));
    }

    fn apply_change_at(
        &mut self,
        index: u64,
        change: &ConfChangeV2,
    ) -> Result<ConfState, ConfChangeError> {
        if index <= self.pending_changes.snapshot_index {
            return self.apply_superseded_change(index, change);
        }
        if index <= self.pending_changes.initial_index {
            return Ok(self.switch_to_config(self.trk.config.clone(), self.trk.progress.clone()));
        }
        let result = self.change_config(change);
        // The application may have acknowledged the entry already.
        self.maybe_leave_joint();
        result
    }

    pub(crate) fn change_config(
        &mut self,
        change: &ConfChangeV2,
    ) -> Result<ConfState, ConfChangeError> {
        let changer = Changer { tracker: &self.trk, last_index: self.log.last_index() };
        let (config, progress) = changer.change(change)?;
        Ok(self.switch_to_config(config, progress))
    }

    /// Handles a change that a later snapshot from the leader includes. Until that is stored, the
    /// application may take a snapshot of its own, which needs the configuration at `index`.
    // DIFF(etcd): etcd applies the change again, on top of the snapshot's configuration.
    fn apply_superseded_change(
        &mut self,
        index: u64,
        change: &ConfChangeV2,
    ) -> Result<ConfState, ConfChangeError> {
        let is_stored = index < self.log.storage.first_index();
        let tracker = self.trk_before_snapshot.as_mut().filter(|_| !is_stored);
        let tracker = tracker.ok_or(ConfChangeError::Superseded)?;
        if index > self.pending_changes.initial_index {
            apply_to(tracker, change)?;
        }
        Ok(tracker.conf_state())
    }

    /// Checks that the stored configuration, which is from `index`, holds at the applied index.
    // DIFF(etcd): etcd starts with any configuration, and may then elect two leaders.
    pub(super) fn check_stored_config(&mut self, index: u64) -> Result<(), ConfigError> {
        if self.trk.config.voters.incoming.is_empty()
            && self.log.entries(1, 0).is_ok_and(|entries| omits_initial_members(&entries))
        {
            return Err(ConfigError::ConfStateMissing);
        }
        self.pending_changes.initial_index = index;
        let applied = self.log.applied;
        if applied <= index {
            return Ok(());
        }
        let outdated = ConfigError::ConfStateOutdated { index, applied };
        if index + 1 < self.log.first_index() || !self.log.storage.is_loaded(index + 1) {
            return Err(outdated);
        }
        // The changes cannot be applied here, because the application may have rejected some.
        let changes = self.log.conf_changes(index, applied);
        if decode_changes(&changes).any(|change| self.has_effect(&change)) {
            return Err(outdated);
        }
        Ok(())
    }

    /// Whether this member could win an election with the votes of an outdated configuration.
    pub(super) fn has_unapplied_conf_changes(&self) -> bool {
        if self.pending_changes.last_index > self.log.applied {
            return true;
        }
        // A single change that the application withholds does not stop elections: the majorities
        // before and after it overlap, as with a change that is not known to be committed.
        let last = match self.pending_changes.awaited().len() {
            0 => self.log.committed,
            1 => self.log.last_index(),
            _ => return true,
        };
        !self.log.conf_changes(self.log.applying, last).is_empty() || self.has_lost_commit_index()
    }

    /// Whether another change follows a change of the voters that is not known to be committed. A
    /// leader has then committed the first, and a crash has kept the entries without their commit
    /// index. The configuration may be two changes old until a leader sends that index again.
    // DIFF(etcd): etcd campaigns, and may then replace committed entries.
    fn has_lost_commit_index(&self) -> bool {
        if self.config.app_manages_recovery {
            return false;
        }
        let mut changes = self.log.conf_changes(self.log.committed, self.log.last_index());
        changes.pop();
        decode_changes(&changes)
            .any(|change| !self.keeps_voters(&change) && self.has_effect(&change))
    }

    fn has_effect(&self, change: &ConfChangeV2) -> bool {
        let mut tracker = self.trk.clone();
        apply_to(&mut tracker, change).is_ok() && tracker.config != self.trk.config
    }

    fn keeps_voters(&self, change: &ConfChangeV2) -> bool {
        !change.is_leave_joint()
            && change.changes.iter().all(|single| {
                single.change_type != ConfChangeType::AddNode
                    && !self.trk.config.voters.contains(single.node_id)
            })
    }

    /// Whether a snapshot with this configuration may replace the state. A new member may need one
    /// from before it was added. The entries after it then add the member, as in a whole log.
    // DIFF(etcd): etcd refuses that snapshot, and a cluster that needs the member's vote stops.
    pub(super) fn accepts_snapshot_of(&self, conf_state: &ConfState) -> bool {
        let id = self.config.id;
        let is_new = !self.trk.progress.contains(id);
        conf_state.contains(id)
            || (is_new && !conf_state.voters.is_empty() && !self.config.app_manages_recovery)
    }

    /// Whether a change in the log that the configuration does not include yet concerns a voter.
    pub(super) fn may_voters_change(&self) -> bool {
        let later = self.log.conf_changes(self.log.applying, self.log.last_index());
        !self.pending_changes.awaited().all(|change| self.keeps_voters(change))
            || !decode_changes(&later).all(|change| self.keeps_voters(&change))
    }

    /// On a leader, leaves a joint configuration that has `auto_leave` once it is fully applied.
    pub(super) fn maybe_leave_joint(&mut self) {
        if self.is_leader()
            && self.trk.config.auto_leave
            && self.log.applied >= self.leader_state.pending_conf_index
            && self.pending_changes.awaited().len() == 0
        {
            self.leave_joint_automatically();
        }
    }

    /// Switches to a configuration: after a change, after a snapshot, or at startup.
    pub(super) fn switch_to_config(&mut self, config: Config, progress: ProgressMap) -> ConfState {
        let id = self.config.id;
        self.trace_new_conf(&config);
        self.trk.config = config;
        self.trk.progress = progress;
        log_line!(self.logger, Info, "{id:x} switched to configuration {}", self.trk.config);
        let conf_state = self.trk.conf_state();
        let local_progress = self.trk.progress.get(id);
        let is_member = local_progress.is_some();
        self.is_learner = local_progress.is_some_and(|progress| progress.is_learner);

        if !self.is_leader() {
            return conf_state;
        }
        if !is_member || self.is_learner {
            // A leader that was removed or demoted continues to lead, unless it is configured to
            // step down.
            if self.config.step_down_on_removal {
                self.become_follower(self.term, NONE);
            }
            return conf_state;
        }
        if conf_state.voters.is_empty() {
            return conf_state;
        }
        if self.maybe_commit() {
            // With a smaller quorum, more entries may be committed.
            self.release_pending_reads();
            self.broadcast_append();
        } else {
            // Send new members their first entries now, not with the next heartbeat or proposal.
            self.for_each_follower(|raft, to| {
                raft.maybe_send_append(to, false);
            });
        }
        self.abort_transfer_unless_voter();
        if known_bugs::known_bug!("reads-await-removed-voter") {
            return conf_state;
        }
        // DIFF(etcd): etcd waits for the next heartbeat response, which never arrives if only one
        // member remains.
        self.respond_to_confirmed_reads();
        conf_state
    }
}

/// Whether `entries` begin a log that was not bootstrapped. Its first configuration is only in the
/// storages of the initial members, so any other member needs a snapshot.
pub(super) fn omits_initial_members(entries: &[Entry]) -> bool {
    entries.first().is_some_and(|entry| entry.index == 1 && !entry.entry_type.is_conf_change())
}

/// Changes a configuration that is not in use.
fn apply_to(tracker: &mut ProgressTracker, change: &ConfChangeV2) -> Result<(), ConfChangeError> {
    (tracker.config, tracker.progress) = Changer { tracker, last_index: 0 }.change(change)?;
    Ok(())
}

fn decode_changes(entries: &[Entry]) -> impl Iterator<Item = ConfChangeV2> {
    entries.iter().filter_map(|entry| entry.decode_conf_change().ok().flatten())
}
