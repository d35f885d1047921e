//! Persistence and compaction of the Raft log.

use std::time::Duration;

use datadir::Persist;
use known_bugs::known_bug;
use raft::{EntryId, HardState, Message, MessageType, Snapshot, SnapshotStatus};

use super::Replica;
use crate::message::Effect;

/// The disk's acknowledgement of an append.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct AppendAck {
    /// The term in which the append was requested.
    pub(super) term: u64,
    /// The last entry of the log at that time.
    pub(super) last: EntryId,
}

/// A follower's acknowledgement of the entries up to an index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LeaderAck {
    term: u64,
    index: u64,
}

impl Replica {
    pub(super) fn handle_persisted(&mut self, responses: Vec<Message>, out: &mut Vec<Effect>) {
        self.wal_writes.end(responses.len());
        if let Some(check) = &mut self.identity {
            check.record_persisted(&responses);
        }
        for response in responses {
            if response.to != self.options.id {
                out.push(Effect::Send(response));
                continue;
            }
            if !self.is_new_ack(&response) {
                continue;
            }
            if let Some(snapshot) = &response.snapshot {
                // Until now, a restart would not have found the snapshot.
                self.installed_snapshot_index = snapshot.metadata.index;
                out.push(Effect::Install((**snapshot).clone()));
            }
            // It is not an error if another leader has replaced the entries of this response.
            let _ = self.node.step_local(response);
        }
    }

    /// Whether Raft needs this response. Every append names the last entry of the log, so
    /// overlapping appends have the same acknowledgement, and Raft needs it only once.
    fn is_new_ack(&mut self, response: &Message) -> bool {
        if response.msg_type != MessageType::StorageAppendResp || response.snapshot.is_some() {
            return true;
        }
        self.early_apply.record_synced(response.index);
        let acknowledged = AppendAck { term: response.term, last: response.entry_id() };
        let before = std::mem::replace(&mut self.last_append_ack, acknowledged);
        before != acknowledged
    }

    pub(super) fn persist(&mut self, mut message: Message, out: &mut Vec<Effect>) {
        // The entries can be read from memory from now on. Raft counts them as durable only when
        // the responses are back.
        let snapshot = message.snapshot.map(|snapshot| *snapshot);
        if let Some(snapshot) = snapshot.clone()
            && let Err(err) = self.node.storage_mut().replace(snapshot)
        {
            panic!("raft took a snapshot that the log is ahead of: {err}");
        }
        if snapshot.is_some() && !self.forwarded.is_empty() {
            out.push(Effect::InDoubt(self.forwarded.clear()));
        }
        self.node.storage_mut().append(&message.entries);
        self.early_apply.record_submitted(&message.entries);
        if let Some(check) = &mut self.identity {
            check.record_appended(&message.entries);
        }
        if let Some(check) = &mut self.missed {
            check.record_appended(snapshot.as_ref(), &message.entries);
        }
        if let Some(leases) = &mut self.leases {
            leases.handle_appended(&message.entries);
        }
        if let Some(backlog) = &mut self.backlog {
            if let Some(snapshot) = &snapshot {
                backlog.replace(snapshot.metadata.index);
            }
            backlog.append(&message.entries);
        }
        let hard_state =
            HardState { term: message.term, vote: message.vote, commit: message.commit };
        let hard_state = Some(hard_state).filter(|state| !state.is_empty());
        let previous_hard_state = self.node.storage().hard_state();
        // A restart may have raised the commit index without a write. A membership change relies on
        // the stored one.
        let has_change = || message.entries.iter().any(|entry| entry.entry_type.is_conf_change());
        let hard_state = hard_state.or_else(|| has_change().then_some(previous_hard_state));
        let mut changes_term_or_vote = hard_state.is_some_and(|state| {
            state.term != previous_hard_state.term || state.vote != previous_hard_state.vote
        });
        if known_bug!("term-not-fsynced") {
            changes_term_or_vote = false;
        }
        if let Some(state) = hard_state {
            self.node.storage_mut().set_hard_state(state);
        }
        if self.leadership.leader != Some(self.options.id) {
            let has_committed =
                hard_state.is_some_and(|state| state.commit > previous_hard_state.commit);
            self.drop_repeated_acks(&mut message.responses, has_committed);
        }
        let mut has_entries = !message.entries.is_empty();
        if known_bug!("entries-counted-before-fsync") {
            has_entries = false;
        }
        self.wal_writes.submit(message.responses.len());
        out.push(Effect::Persist(Persist {
            must_sync: changes_term_or_vote || has_entries || snapshot.is_some(),
            snapshot,
            hard_state,
            entries: message.entries,
            responses: message.responses,
        }));
    }

    /// Drops the response to an append that only advanced the commit index, because the same
    /// response was already sent to the leader. If that one was lost, the leader retries after its
    /// next heartbeat, and the retry does not advance the commit index.
    fn drop_repeated_acks(&mut self, responses: &mut Vec<Message>, has_committed: bool) {
        responses.retain(|response| {
            if response.msg_type != MessageType::AppResp || response.reject {
                return true;
            }
            let ack = LeaderAck { term: response.term, index: response.index };
            let is_new = ack != self.leader_ack;
            self.leader_ack = ack;
            is_new || !has_committed
        });
    }

    pub(super) fn handle_snapshot_sent(&mut self, to: u64, status: SnapshotStatus) {
        if status == SnapshotStatus::Failure {
            self.receivers.remove(to);
        }
        self.node.report_snapshot(to, status);
    }

    /// Reports what the receivers of snapshots need from the WAL, if that has changed.
    pub(super) fn update_retention(&mut self, elapsed: Duration, out: &mut Vec<Effect>) {
        self.receivers.update(&self.node, self.options.catchup_entries, elapsed);
        if let Some(index) = self.receivers.give_up_outpaced(&self.node) {
            self.node.storage_mut().compact(index);
        }
        let retention = self.receivers.retention();
        if retention != self.retention {
            self.retention = retention.clone();
            out.push(Effect::Retain(retention));
        }
    }

    /// Requests that a snapshot be saved, and compacts the Raft log. Some entries before the
    /// snapshot stay for followers that are only slightly behind, and all that the receiver of a
    /// snapshot needs. Does nothing if a newer snapshot from the leader has replaced this one.
    pub(super) fn compact_log(&mut self, snapshot: Snapshot, out: &mut Vec<Effect>) {
        let index = snapshot.metadata.index;
        if !self.node.storage_mut().set_snapshot(&snapshot) {
            return;
        }
        if let Some(backlog) = &mut self.backlog {
            backlog.compact(index);
        }
        // The disk thread must know of a new receiver before it releases any segment.
        self.update_retention(Duration::ZERO, out);
        let compacted = index.saturating_sub(self.options.catchup_entries);
        self.node.storage_mut().compact(compacted.min(self.receivers.compaction_limit()));
        out.push(Effect::SaveSnapshot(snapshot));
    }
}
