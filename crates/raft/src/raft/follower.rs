//! Followers: accepting entries and snapshots, and forwarding requests to the leader.

use std::mem::take;

use super::Raft;
use crate::config::{NONE, ReadOnlyOption};
use crate::entry_id::EntryId;
use crate::error::Error;
use crate::logger::log_line;
use crate::pb::{Entry, Message, MessageType, Snapshot};
use crate::read_only::ReadState;
use crate::status::StateType;
use crate::storage::Storage;

use super::election::Campaign;
use super::membership::omits_initial_members;

impl<S: Storage> Raft<S> {
    pub(super) fn step_follower(&mut self, m: &mut Message) -> Result<(), Error> {
        let id = self.config.id;
        let term = self.term;
        match m.msg_type {
            MessageType::Prop => return self.forward_proposal(take(m)),
            MessageType::App => {
                self.record_leader_contact(m.from);
                if omits_initial_members(&m.entries) && self.trk.config.voters.incoming.is_empty() {
                    return Err(Error::SnapshotRequired);
                }
                return self.handle_append(m);
            }
            MessageType::Heartbeat => {
                self.record_leader_contact(m.from);
                return self.handle_heartbeat(take(m));
            }
            MessageType::Snap => {
                self.record_leader_contact(m.from);
                return self.handle_snapshot(take(m));
            }
            MessageType::TransferLeader => {
                self.forward_to_leader(take(m), "leader transfer");
            }
            MessageType::ReadIndex => {
                self.forward_to_leader(take(m), "index reading");
            }
            MessageType::ForgetLeader => {
                if self.config.read_only_option == ReadOnlyOption::LeaseBased {
                    // the leader's lease relies on this member not voting for another candidate
                    // before the lease ends
                    log_line!(
                        self.logger,
                        Error,
                        "ignoring MsgForgetLeader due to ReadOnlyLeaseBased"
                    );
                } else if self.lead != NONE {
                    log_line!(
                        self.logger,
                        Info,
                        "{id:x} forgetting leader {:x} at term {term}",
                        self.lead
                    );
                    self.lead = NONE;
                }
            }
            MessageType::TimeoutNow => {
                log_line!(
                    self.logger,
                    Info,
                    "{id:x} [term {term}] received MsgTimeoutNow from {:x} and starts an election to get leadership.",
                    m.from
                );
                // No pre-vote is needed, because this member has just been in contact with the
                // leader.
                self.hup(Campaign::Transfer);
            }
            MessageType::ReadIndexResp => match <[_; 1]>::try_from(take(&mut m.entries)) {
                Ok([entry]) => {
                    self.read_states.push(ReadState { index: m.index, request_ctx: entry.data })
                }
                Err(entries) => log_line!(
                    self.logger,
                    Error,
                    "{id:x} invalid format of MsgReadIndexResp from {:x}, entries count: {}",
                    m.from,
                    entries.len()
                ),
            },
            _ => {}
        }
        Ok(())
    }

    const fn record_leader_contact(&mut self, lead: u64) {
        self.timers.election_elapsed = 0;
        self.lead = lead;
    }

    fn forward_proposal(&mut self, mut m: Message) -> Result<(), Error> {
        let id = self.config.id;
        let term = self.term;
        if self.lead == NONE {
            log_line!(self.logger, Info, "{id:x} no leader at term {term}; dropping proposal");
            return Err(Error::ProposalDropped);
        }
        if self.config.disable_proposal_forwarding {
            log_line!(
                self.logger,
                Info,
                "{id:x} not forwarding to leader {:x} at term {term}; dropping proposal",
                self.lead
            );
            return Err(Error::ProposalDropped);
        }
        m.to = self.lead;
        m.term = 0;
        self.send(m);
        Ok(())
    }

    fn forward_to_leader(&mut self, mut m: Message, description: &str) {
        if self.lead == NONE {
            log_line!(
                self.logger,
                Info,
                "{:x} no leader at term {}; dropping {description} msg",
                self.config.id,
                self.term
            );
            return;
        }
        m.to = self.lead;
        m.term = 0;
        self.send(m);
    }

    fn handle_append(&mut self, m: &mut Message) -> Result<(), Error> {
        let Message { from: to, index, log_term, .. } = *m;
        let response = || Message { msg_type: MessageType::AppResp, to, ..Message::default() };
        // The committed part of this log matches the leader's, so the leader can continue after it.
        if index < self.log.committed {
            // Logs that match at an index also match before it.
            let last = m.entries.iter().rfind(|entry| entry.index <= self.log.committed);
            self.check_committed(last.map_or_else(|| m.entry_id(), Entry::id))?;
            self.send(Message { index: self.log.committed, ..response() });
            return Ok(());
        }
        let prev = m.entry_id();
        let entries = take(&mut m.entries);
        if let Some(last) = self.log.maybe_append(prev, entries, m.commit, &mut self.logger) {
            self.send(Message { index: last, ..response() });
            return Ok(());
        }
        self.check_committed(prev)?;
        log_line!(
            self.logger,
            Debug,
            "{:x} [logterm: {}, index: {index}] rejected MsgApp [logterm: {log_term}, index: {index}] from {to:x}",
            self.config.id,
            self.log.term_or_zero(index)
        );
        // Return the highest index at which the logs may match, so that the leader need not probe
        // every index.
        let hint = EntryId { term: log_term, index: index.min(self.log.last_index()) };
        let EntryId { term: log_term, index: reject_hint } = self.log.find_conflict_by_term(hint);
        self.send(Message { index, reject: true, reject_hint, log_term, ..response() });
        Ok(())
    }

    /// Fails if this member has committed another entry in the place of the leader's entry `id`.
    /// It must not respond then: an acknowledgement would be false, and after a rejection the
    /// leader may repeat its append at once.
    fn check_committed(&self, id: EntryId) -> Result<(), Error> {
        let has_diverged = id.index <= self.log.committed
            && !self.config.app_manages_recovery
            && self.log.term(id.index).is_ok_and(|term| term != id.term);
        if has_diverged { Err(Error::LogDiverged { index: id.index }) } else { Ok(()) }
    }

    fn handle_heartbeat(&mut self, m: Message) -> Result<(), Error> {
        let last_index = self.log.last_index();
        if m.commit > last_index {
            return Err(Error::LogLost { commit: m.commit, last_index });
        }
        self.log.commit_to(m.commit);
        self.send(Message {
            msg_type: MessageType::HeartbeatResp,
            to: m.from,
            context: m.context,
            ..Message::default()
        });
        Ok(())
    }

    fn handle_snapshot(&mut self, m: Message) -> Result<(), Error> {
        let from = m.from;
        let msg_type = m.msg_type;
        let snapshot = m.snapshot.map(|snapshot| *snapshot).unwrap_or_default();
        let index = snapshot.metadata.index;
        let term = snapshot.metadata.term;
        let restored = self.restore(snapshot).map_err(|reason| Error::InvalidMessage {
            msg_type,
            from,
            reason,
        })?;
        let verb = if restored { "restored" } else { "ignored" };
        log_line!(
            self.logger,
            Info,
            "{:x} [commit: {}] {verb} snapshot [index: {index}, term: {term}]",
            self.config.id,
            self.log.committed
        );
        let index = if restored { self.log.last_index() } else { self.log.committed };
        self.send(Message {
            msg_type: MessageType::AppResp,
            to: from,
            index,
            ..Message::default()
        });
        Ok(())
    }

    /// Replaces the log and the configuration by a snapshot. Returns false if the snapshot is
    /// ignored, and an error if its configuration is invalid.
    fn restore(&mut self, snapshot: Snapshot) -> Result<bool, &'static str> {
        let id = self.config.id;
        let index = snapshot.metadata.index;
        let term = snapshot.metadata.term;
        if index <= self.log.committed {
            return Ok(false);
        }
        assert!(self.state == StateType::Follower, "{id:x} restores a snapshot as {}", self.state);
        let conf_state = &snapshot.metadata.conf_state;
        if !self.accepts_snapshot_of(conf_state) {
            self.refused_snapshots += 1;
            log_line!(
                self.logger,
                Warning,
                "{id:x} attempted to restore snapshot but it is not in the ConfState {conf_state}; should never happen"
            );
            return Ok(false);
        }
        if self.log.matches(EntryId { term, index }) {
            let last = self.log.last_entry_id();
            log_line!(
                self.logger,
                Info,
                "{id:x} [commit: {}, lastindex: {}, lastterm: {}] fast-forwarded commit to snapshot [index: {index}, term: {term}]",
                self.log.committed,
                last.index,
                last.term
            );
            self.log.commit_to(index);
            return Ok(false);
        }
        let restored = crate::confchange::restore(&self.trk, index, conf_state)
            .map_err(|_| "impossible configuration")?;
        if !restored.conf_state().is_equivalent(conf_state) {
            return Err("configuration contradicts itself");
        }
        if self.log.storage.first_index() > self.pending_changes.snapshot_index {
            self.trk_before_snapshot = Some(self.trk.clone());
        }
        self.pending_changes.snapshot_index = index;
        self.log.restore(snapshot, &mut self.logger);
        self.trk = self.trk.cleared();
        self.switch_to_config(restored.config, restored.progress);
        let last = self.log.last_entry_id();
        log_line!(
            self.logger,
            Info,
            "{id:x} [commit: {}, lastindex: {}, lastterm: {}] restored snapshot [index: {index}, term: {term}]",
            self.log.committed,
            last.index,
            last.term
        );
        Ok(true)
    }
}
