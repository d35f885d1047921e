//! Switching to a new configuration.

use super::Raft;
use crate::confchange::{Changer, ConfChangeError};
use crate::config::NONE;
use crate::logger::log_line;
use crate::pb::{ConfChangeV2, ConfState};
use crate::storage::Storage;
use crate::tracker::{Config, ProgressMap};

impl<S: Storage> Raft<S> {
    pub(crate) fn apply_conf_change(
        &mut self,
        change: &ConfChangeV2,
    ) -> Result<ConfState, ConfChangeError> {
        // While a snapshot waits to be installed, the application gets no entries to apply. So it
        // got this one earlier, and the snapshot includes its change.
        //
        // DIFF(etcd): etcd applies the change again, on top of the snapshot's configuration.
        if self.log.has_next_or_in_progress_snapshot() {
            return Err(ConfChangeError::Superseded);
        }
        let changer = Changer { tracker: &self.trk, last_index: self.log.last_index() };
        let (config, progress) = changer.change(change)?;
        Ok(self.switch_to_config(config, progress))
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
