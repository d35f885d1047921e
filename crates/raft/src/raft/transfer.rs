//! Leadership transfer: thesis §3.10.

use super::Raft;
use crate::config::NONE;
use crate::logger::log_line;
use crate::pb::{Message, MessageType};
use crate::storage::Storage;

impl<S: Storage> Raft<S> {
    pub(super) fn handle_transfer_leader(&mut self, to: u64) {
        let id = self.config.id;
        let term = self.term;
        let Some(progress) = self.trk.progress.get(to) else { return };
        if progress.is_learner {
            log_line!(self.logger, Debug, "{id:x} is learner. Ignored transferring leadership");
            return;
        }
        let is_up_to_date = progress.match_index == self.log.last_index();
        let previous_transferee = self.leader_state.transferee;
        if previous_transferee == to {
            log_line!(
                self.logger,
                Info,
                "{id:x} [term {term}] transfer leadership to {to:x} is in progress, ignores request to same node {to:x}"
            );
            return;
        }
        if previous_transferee != NONE {
            self.leader_state.transferee = NONE;
            log_line!(
                self.logger,
                Info,
                "{id:x} [term {term}] abort previous transferring leadership to {previous_transferee:x}"
            );
        }
        if to == id {
            log_line!(
                self.logger,
                Debug,
                "{id:x} is already leader. Ignored transferring leadership to self"
            );
            return;
        }
        log_line!(
            self.logger,
            Info,
            "{id:x} [term {term}] starts to transfer leadership to {to:x}"
        );
        // The transfer must succeed within one election timeout.
        self.timers.election_elapsed = 0;
        self.leader_state.transferee = to;
        if is_up_to_date {
            self.send_timeout_now(to);
            log_line!(
                self.logger,
                Info,
                "{id:x} sends MsgTimeoutNow to {to:x} immediately as {to:x} already has up-to-date log"
            );
        } else {
            self.maybe_send_append(to, true);
        }
    }

    pub(super) fn send_timeout_now(&mut self, to: u64) {
        self.send(Message { msg_type: MessageType::TimeoutNow, to, ..Message::default() });
    }

    pub(super) fn abort_transfer_unless_voter(&mut self) {
        if !self.trk.config.voters.contains(self.leader_state.transferee) {
            self.leader_state.transferee = NONE;
        }
    }
}
