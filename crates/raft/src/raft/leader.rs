//! Leaders: replication, commitment, reads and leadership transfer.

use std::mem::take;

use super::membership::omits_initial_members;
use super::{EntrySizes, Raft};
use crate::config::NONE;
use crate::describe::describe_conf_change;
use crate::entry_id::EntryId;
use crate::error::Error;
use crate::logger::log_line;
use crate::pb::{Entry, EntryType, Message, MessageType};
use crate::status::StateType;
use crate::storage::{Storage, StorageError};
use crate::trace::TraceEventType;
use crate::tracker::ProgressState;

impl<S: Storage> Raft<S> {
    pub(super) fn step_leader(&mut self, m: &mut Message) -> Result<(), Error> {
        match m.msg_type {
            MessageType::Beat => self.broadcast_heartbeat(),
            MessageType::CheckQuorum => self.handle_check_quorum(),
            MessageType::Prop => return self.handle_proposal(take(&mut m.entries)),
            MessageType::ReadIndex => self.handle_read_index(take(m)),
            MessageType::ForgetLeader => {}
            // all other messages concern the sender's progress
            _ if !self.trk.progress.contains(m.from) => log_line!(
                self.logger,
                Debug,
                "{:x} no progress available for {:x}",
                self.config.id,
                m.from
            ),
            MessageType::AppResp => return self.handle_append_response(m),
            MessageType::HeartbeatResp => return self.handle_heartbeat_response(m),
            MessageType::SnapStatus => self.handle_snapshot_status(m.from, m.reject),
            MessageType::Unreachable => self.handle_unreachable(m.from),
            MessageType::TransferLeader => self.handle_transfer_leader(m.from),
            _ => {}
        }
        Ok(())
    }

    pub(super) fn handle_check_quorum(&mut self) {
        let id = self.config.id;
        if !self.trk.quorum_active() {
            log_line!(
                self.logger,
                Warning,
                "{id:x} stepped down to follower since quorum is not active"
            );
            self.become_follower(self.term, NONE);
        }
        for (member, progress) in self.trk.progress.iter_mut() {
            progress.recent_active &= member == id;
        }
    }

    // ---- proposals ----

    /// Appends a normal entry, and leaves its messages to [`Self::send_proposals`].
    ///
    /// DIFF(etcd): etcd sends each proposal in a message of its own.
    pub(crate) fn append_proposal(&mut self, entry: Entry) -> Result<(), Error> {
        self.check_accepts_proposals()?;
        if !self.append_entries([entry]) {
            return Err(Error::ProposalDropped);
        }
        self.leader_state.has_unsent_proposals = true;
        Ok(())
    }

    /// Sends what [`Self::append_proposal`] has appended, in as few messages as the limits allow.
    pub(crate) fn send_proposals(&mut self) {
        if !take(&mut self.leader_state.has_unsent_proposals) {
            return;
        }
        self.acknowledge_own_log();
        self.for_each_follower(|raft, to| {
            raft.maybe_send_append(to, true);
            while raft.maybe_send_append(to, false) {}
        });
    }

    fn check_accepts_proposals(&mut self) -> Result<(), Error> {
        let id = self.config.id;
        // This leader was removed from the configuration.
        if !self.trk.progress.contains(id) {
            return Err(Error::ProposalDropped);
        }
        if self.leader_state.transferee != NONE {
            log_line!(
                self.logger,
                Debug,
                "{id:x} [term {}] transfer leadership to {:x} is in progress; dropping proposal",
                self.term,
                self.leader_state.transferee
            );
            return Err(Error::ProposalDropped);
        }
        Ok(())
    }

    fn handle_proposal(&mut self, mut entries: Vec<Entry>) -> Result<(), Error> {
        self.check_accepts_proposals()?;
        let pending_conf_index = self.leader_state.pending_conf_index;
        for (entry, index) in entries.iter_mut().zip(self.log.last_index() + 1..) {
            if entry.entry_type.is_conf_change() && !self.admit_conf_change(entry, index) {
                // DIFF(etcd): etcd encodes the type of this entry even though it is 0.
                *entry = Entry::default();
            }
        }
        if !self.append_entries(entries) {
            // DIFF(etcd): in etcd a dropped change stays pending, so the next one is ignored.
            self.leader_state.pending_conf_index = pending_conf_index;
            return Err(Error::ProposalDropped);
        }
        self.acknowledge_own_log();
        self.broadcast_append();
        Ok(())
    }

    /// Whether a configuration change may go into the log at `index`.
    ///
    /// The check is a best effort, because the current configuration reflects only applied entries.
    /// The one strict rule is a single change of the voters at a time.
    fn admit_conf_change(&mut self, entry: &Entry, index: u64) -> bool {
        let change = entry.decode_conf_change().ok().flatten();
        let change = change.expect("validated before it is stepped");
        let pending_conf_index = self.leader_state.pending_conf_index;
        let is_joint = self.trk.config.voters.is_joint();
        let failed_check = if pending_conf_index > self.log.applied {
            format!(
                "possible unapplied conf change at index {pending_conf_index} (applied to {})",
                self.log.applied
            )
        } else if self.pending_changes.awaited().len() > 0 {
            let index = self.pending_changes.last_index;
            format!("the conf change at index {index} was not passed to apply_conf_change")
        } else if is_joint && !change.is_leave_joint() {
            // DIFF(etcd): etcd admits an empty change that enters a joint configuration again.
            "must transition out of joint config first".to_owned()
        } else if !is_joint && change.changes.is_empty() {
            "not in joint state; refusing empty conf change".to_owned()
        } else {
            String::new()
        };
        // An earlier change of the same proposal is not in the log yet.
        //
        // DIFF(etcd): without validation, etcd admits any number of changes of the voters.
        let is_exempt = || {
            self.config.disable_conf_change_validation
                && pending_conf_index <= self.log.last_index()
                && !self.may_voters_change()
        };
        if !failed_check.is_empty() && !is_exempt() {
            log_line!(
                self.logger,
                Info,
                "{:x} ignoring conf change {} at config {}: {failed_check}",
                self.config.id,
                describe_conf_change(&change),
                self.trk.config
            );
            return false;
        }
        self.leader_state.pending_conf_index = index;
        self.trace_change(&change);
        true
    }

    /// Appends entries to the leader's own log. Returns false if too much is uncommitted already.
    pub(super) fn append_entries(
        &mut self,
        mut entries: impl AsMut<[Entry]> + IntoIterator<Item = Entry>,
    ) -> bool {
        let first_index = self.log.last_index() + 1;
        let slice = entries.as_mut();
        for (entry, index) in slice.iter_mut().zip(first_index..) {
            entry.term = self.term;
            entry.index = index;
        }
        if !self.add_uncommitted(EntrySizes::of(slice).payload) {
            log_line!(
                self.logger,
                Warning,
                "{:x} appending new entries to log would exceed uncommitted entry size limit; dropping proposal",
                self.config.id
            );
            return false;
        }
        for _ in slice.iter().filter(|entry| entry.entry_type == EntryType::Normal) {
            self.trace(TraceEventType::Replicate);
        }
        self.log.append(entries, first_index, &mut self.logger);
        true
    }

    /// The leader's own log counts towards the quorum, but only once it is durable. So the leader
    /// sends itself an acknowledgement, which waits for the write.
    pub(super) fn acknowledge_own_log(&mut self) {
        self.send(Message {
            msg_type: MessageType::AppResp,
            to: self.config.id,
            index: self.log.last_index(),
            ..Message::default()
        });
    }

    /// Adds `payload` to the uncommitted size, or returns false if that would exceed the limit. The
    /// first proposal may have any size. Empty entries are always accepted: they are a new leader's
    /// first entry and the one that leaves a joint configuration.
    fn add_uncommitted(&mut self, payload: u64) -> bool {
        let uncommitted = self.leader_state.uncommitted_size;
        let sum = uncommitted.saturating_add(payload);
        if uncommitted > 0 && payload > 0 && sum > self.config.max_uncommitted_entries_size {
            return false;
        }
        self.leader_state.uncommitted_size = sum;
        true
    }

    /// Proposes to leave a joint configuration that has `auto_leave`. The proposal may be dropped
    /// during a leadership transfer; the leader tries again whenever entries are applied.
    pub(super) fn leave_joint_automatically(&mut self) {
        let leave = Entry { entry_type: EntryType::ConfChangeV2, ..Entry::default() };
        match self.handle_proposal(vec![leave]) {
            Ok(()) => log_line!(
                self.logger,
                Info,
                "initiating automatic transition out of joint configuration {}",
                self.trk.config
            ),
            Err(error) => log_line!(
                self.logger,
                Debug,
                "not initiating automatic transition out of joint configuration {}: {error}",
                self.trk.config
            ),
        }
    }

    // ---- replication ----

    pub(super) fn broadcast_append(&mut self) {
        self.for_each_follower(|raft, to| {
            raft.maybe_send_append(to, true);
        });
    }

    pub(super) fn for_each_follower(&mut self, mut f: impl FnMut(&mut Self, u64)) {
        for pos in 0..self.trk.progress.len() {
            let to = self.trk.progress.id_at(pos);
            if to != self.config.id {
                f(self, to);
            }
        }
    }

    /// Sends `to` the next entries, or a snapshot if they are compacted. An append without entries
    /// carries just the commit index, and is sent only with `send_if_empty`. Returns whether
    /// anything was sent.
    pub(super) fn maybe_send_append(&mut self, to: u64, send_if_empty: bool) -> bool {
        let Some(progress) = self.trk.progress.get_mut(to) else { return false };
        let has_all_entries = progress.next_index > self.log.last_index();
        if progress.is_paused() || (has_all_entries && !send_if_empty) {
            return false;
        }
        let index = progress.next_index - 1;
        let mut log_term = self.log.term(index);
        if known_bugs::known_bug!("append-after-compacted-entry")
            && log_term.is_err()
            && progress.state == ProgressState::Replicate
        {
            log_term = Ok(0);
        }
        let Ok(log_term) = log_term else { return self.maybe_send_snapshot(to) };
        // While the window is full, only empty appends are sent. Eventually one arrives, and the
        // response frees the window even if all messages in it were lost.
        let throttled = progress.state == ProgressState::Replicate && progress.inflights.is_full();
        let is_loaded = self.log.storage.is_loaded(progress.next_index);
        let entries = if throttled || !is_loaded {
            Vec::new()
        } else {
            match self.log.entries(progress.next_index, self.config.max_size_per_msg) {
                Ok(entries) => entries,
                Err(_) => return self.maybe_send_snapshot(to),
            }
        };
        if entries.is_empty() && !send_if_empty {
            return false;
        }
        if omits_initial_members(&entries) && self.log.snapshot().is_ok_and(|s| !s.is_empty()) {
            return self.maybe_send_snapshot(to);
        }
        let commit = self.log.committed;
        progress.sent_entries(entries.len(), EntrySizes::of(&entries).payload);
        // One empty append is enough to find out whether the entries are worth loading.
        progress.msg_app_flow_paused |= !is_loaded;
        progress.sent_commit(commit);
        self.send(Message {
            msg_type: MessageType::App,
            to,
            index,
            log_term,
            entries,
            commit,
            ..Message::default()
        });
        true
    }

    /// Sends `to` the entries that the storage has just loaded.
    pub(crate) fn resume_appends(&mut self, to: u64) {
        let is_follower = self.is_leader() && to != self.config.id;
        if is_follower && let Some(progress) = self.trk.progress.get_mut(to) {
            progress.msg_app_flow_paused = progress.inflights.is_full();
            while self.maybe_send_append(to, false) {}
        }
    }

    fn maybe_send_snapshot(&mut self, to: u64) -> bool {
        let id = self.config.id;
        let Some(progress) = self.trk.progress.get_mut(to) else { return false };
        if !progress.recent_active {
            log_line!(
                self.logger,
                Debug,
                "ignore sending snapshot to {to:x} since it is not recently active"
            );
            return false;
        }
        let snapshot = match self.log.snapshot() {
            Ok(snapshot) => snapshot,
            Err(StorageError::SnapshotTemporarilyUnavailable) => {
                log_line!(
                    self.logger,
                    Debug,
                    "{id:x} failed to send snapshot to {to:x} because snapshot is temporarily unavailable"
                );
                return false;
            }
            Err(error) => panic!("storage failed to return a snapshot: {error}"),
        };
        let index = snapshot.metadata.index;
        let term = snapshot.metadata.term;
        let compacted = self.log.first_index() - 1;
        let outdated = &mut self.leader_state.outdated_snapshots;
        // After such a snapshot, the follower would still need compacted entries.
        //
        // DIFF(etcd): etcd panics without a snapshot, and sends an outdated one again and again.
        if snapshot.is_empty() || index < compacted {
            if outdated.insert(to, compacted).is_none() {
                log_line!(
                    self.logger,
                    Warning,
                    "{id:x} has compacted entries that {to:x} needs; take a snapshot"
                );
            }
            return false;
        }
        if snapshot.metadata.conf_state.contains(to) {
            outdated.remove(&to);
        } else {
            outdated.insert(to, index);
        }
        log_line!(
            self.logger,
            Debug,
            "{id:x} [firstindex: {}, commit: {}] sent snapshot[index: {index}, term: {term}] to {to:x} [{progress}]",
            self.log.first_index(),
            self.log.committed
        );
        progress.become_snapshot(index);
        log_line!(
            self.logger,
            Debug,
            "{id:x} paused sending replication messages to {to:x} [{progress}]"
        );
        self.send(Message {
            msg_type: MessageType::Snap,
            to,
            snapshot: Some(Box::new(snapshot)),
            ..Message::default()
        });
        true
    }

    /// Returns the followers for which the last snapshot was of no use, and that are still behind.
    pub(crate) fn members_needing_newer_snapshot(&self) -> Vec<u64> {
        let is_behind =
            |id, index| self.trk.progress.get(id).is_some_and(|p| p.match_index < index);
        let sent = self.leader_state.outdated_snapshots.iter();
        sent.filter_map(|(&id, &index)| is_behind(id, index).then_some(id)).collect()
    }

    pub(super) fn broadcast_heartbeat(&mut self) {
        let context = self.read_only.heartbeat_context();
        self.for_each_follower(|raft, to| {
            let Some(progress) = raft.trk.progress.get_mut(to) else { return };
            // The follower commits up to this index without comparing logs, so it must not exceed
            // the match index.
            let commit = progress.match_index.min(raft.log.committed);
            progress.sent_commit(commit);
            raft.send(Message {
                msg_type: MessageType::Heartbeat,
                to,
                commit,
                context: context.clone(),
                ..Message::default()
            });
        });
    }

    fn handle_append_response(&mut self, m: &Message) -> Result<(), Error> {
        let last_index = self.log.last_index();
        if !m.reject && m.index > last_index {
            return Err(Error::InvalidMessage {
                msg_type: m.msg_type,
                from: m.from,
                reason: "acknowledges entries beyond the log",
            });
        }
        if let Some(progress) = self.trk.progress.get_mut(m.from) {
            progress.recent_active = true;
        }
        if m.reject {
            self.handle_append_rejection(m);
        } else {
            self.handle_append_ack(m.from, m.index);
        }
        Ok(())
    }

    fn handle_append_rejection(&mut self, m: &Message) {
        let id = self.config.id;
        let from = m.from;
        log_line!(
            self.logger,
            Debug,
            "{id:x} received MsgAppResp(rejected, hint: (index {}, term {})) from {from:x} for index {}",
            m.reject_hint,
            m.log_term,
            m.index
        );
        // The logs cannot match where this log has a higher term than the follower has at its hint.
        let next_probe_index = if m.log_term > 0 {
            let hint = EntryId { term: m.log_term, index: m.reject_hint };
            self.log.find_conflict_by_term(hint).index
        } else {
            m.reject_hint
        };
        let Some(progress) = self.trk.progress.get_mut(from) else { return };
        if progress.maybe_decrease_to(m.index, next_probe_index) {
            log_line!(self.logger, Debug, "{id:x} decreased progress of {from:x} to [{progress}]");
            if progress.state == ProgressState::Replicate {
                progress.become_probe();
            }
            self.maybe_send_append(from, true);
        }
    }

    /// Handles the acknowledgement that the log of `from` matches this one up to `index`. The
    /// leader calls this for its own log too.
    fn handle_append_ack(&mut self, from: u64, index: u64) {
        let id = self.config.id;
        let Some(progress) = self.trk.progress.get_mut(from) else { return };
        // A repeated acknowledgement matters only if it responds to the probe. The empty response
        // to a message of an earlier term looks like an acknowledgement of index 0.
        //
        // DIFF(etcd): in etcd it ends any probe, and the leader sends its whole log or a snapshot.
        let ends_probe = progress.state == ProgressState::Probe && progress.next_index == index + 1;
        if !progress.maybe_update(index) && !ends_probe {
            return;
        }
        match progress.state {
            ProgressState::Probe => progress.become_replicate(),
            // The follower may have applied a snapshot other than the one sent, even one from
            // another member. It is enough that this log contains the entries that follow it.
            ProgressState::Snapshot if progress.match_index + 1 >= self.log.first_index() => {
                log_line!(
                    self.logger,
                    Debug,
                    "{id:x} recovered from needing snapshot, resumed sending replication messages to {from:x} [{progress}]"
                );
                // As in etcd, the transition back to `Replicate` goes through `Probe`.
                progress.become_probe();
                progress.become_replicate();
            }
            ProgressState::Snapshot => {}
            ProgressState::Replicate => progress.inflights.free_le(index),
        }
        let match_index = progress.match_index;
        let can_bump_commit = progress.can_bump_commit(self.log.committed);

        if self.maybe_commit() {
            self.release_pending_reads();
            self.broadcast_append();
        } else if from != id && can_bump_commit {
            // The next heartbeat would send the commit index too, but later.
            self.maybe_send_append(from, true);
        }
        if from != id {
            // The in-flight window has capacity again, perhaps for several messages.
            while self.maybe_send_append(from, false) {}
        }
        if from == self.leader_state.transferee && match_index == self.log.last_index() {
            log_line!(
                self.logger,
                Info,
                "{id:x} sent MsgTimeoutNow to {from:x} after received MsgAppResp"
            );
            self.send_timeout_now(from);
        }
    }

    /// Advances the commit index to what a quorum has in its logs. Returns whether it has changed.
    pub(super) fn maybe_commit(&mut self) -> bool {
        let quorum_entry = EntryId { term: self.term, index: self.trk.committed() };
        let has_advanced = self.log.maybe_commit(quorum_entry);
        self.trace(TraceEventType::Commit);
        has_advanced
    }

    fn handle_heartbeat_response(&mut self, m: &Message) -> Result<(), Error> {
        let acked_read_count = self.parse_acked_read_count(m)?;
        let last_index = self.log.last_index();
        let Some(progress) = self.trk.progress.get_mut(m.from) else { return Ok(()) };
        progress.recent_active = true;
        progress.msg_app_flow_paused = false;
        // The follower may have missed appends. While probing, even an empty append is needed to
        // end the probe.
        let is_probing = progress.state == ProgressState::Probe;
        if progress.match_index < last_index || is_probing {
            let reminded = &mut self.leader_state.reminded;
            let is_first = !reminded.contains(&m.from);
            if is_first && self.config.limit_empty_appends {
                reminded.push(m.from);
            }
            self.maybe_send_append(m.from, is_first || is_probing);
        }
        if let Some(acked_read_count) = acked_read_count {
            self.read_only.receive_ack(m.from, acked_read_count);
            self.respond_to_confirmed_reads();
        }
        Ok(())
    }

    fn handle_snapshot_status(&mut self, from: u64, failed: bool) {
        let Some(progress) = self.trk.progress.get_mut(from) else { return };
        if progress.state != ProgressState::Snapshot {
            return;
        }
        let outcome = if failed {
            // the snapshot was not applied, so probing starts after the match index
            progress.pending_snapshot = 0;
            "failed"
        } else {
            "succeeded"
        };
        progress.become_probe();
        log_line!(
            self.logger,
            Debug,
            "{:x} snapshot {outcome}, resumed sending replication messages to {from:x} [{progress}]",
            self.config.id
        );
        // After a success, wait for the follower's own response; after a failure, wait for a
        // heartbeat response before trying again.
        progress.msg_app_flow_paused = true;
    }

    fn handle_unreachable(&mut self, from: u64) {
        let Some(progress) = self.trk.progress.get_mut(from) else { return };
        // The appends in flight are probably lost.
        if progress.state == ProgressState::Replicate {
            progress.become_probe();
        }
        log_line!(
            self.logger,
            Debug,
            "{:x} failed to send message to {from:x} because it is unreachable [{progress}]",
            self.config.id
        );
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.state == StateType::Leader
    }
}
