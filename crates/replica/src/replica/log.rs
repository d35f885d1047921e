//! Persistence and compaction of the Raft log.

use known_bugs::known_bug;
use raft::{EntryId, HardState, Message, MessageType, Snapshot, SnapshotStatus, Storage};

use super::Replica;
use crate::message::{Effect, Persist};

/// The WAL segments are kept for the receiver of a snapshot until entries of this many bytes have
/// followed it. A receiver that needs more gets another snapshot.
const RECEIVER_BYTES_MAX: u64 = 4 << 30;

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
        self.wal_writes.submit(message.responses.len());
        out.push(Effect::Persist(Persist {
            must_sync: changes_term_or_vote || !message.entries.is_empty() || snapshot.is_some(),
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

    /// The receiver of a snapshot needs all entries that were appended during the transfer. They
    /// are kept until it has them, or until twice as many have followed. Otherwise a long transfer
    /// would only lead to the next one.
    pub(super) fn handle_snapshot_sent(&mut self, to: u64, status: SnapshotStatus) {
        if status == SnapshotStatus::Finish && self.snapshots_in_flight > 0 {
            let last = self.node.storage().last_index();
            let backlog = last.saturating_sub(self.snapshots_start_index);
            self.keep_log_until = self.keep_log_until.max(last + 2 * backlog);
        }
        self.snapshots_in_flight = self.snapshots_in_flight.saturating_sub(1);
        self.node.report_snapshot(to, status);
    }

    /// Requests that a snapshot be saved, and compacts the Raft log. Some entries before the
    /// snapshot stay for followers that are only slightly behind. Does nothing if a newer snapshot
    /// from the leader has replaced this one.
    pub(super) fn compact_log(&mut self, snapshot: Snapshot, out: &mut Vec<Effect>) {
        let index = snapshot.metadata.index;
        // On a full disk, the entries that would end the wait for a receiver may never come.
        let mut has_lagging_follower = false;
        self.node.with_progress(|id, progress| {
            has_lagging_follower |= id != self.options.id && progress.match_index < index
        });
        if !has_lagging_follower || self.leadership.leader != Some(self.options.id) {
            self.keep_log_until = 0;
        }
        let log = self.node.storage_mut();
        if !log.set_snapshot(&snapshot) {
            return;
        }
        if let Some(backlog) = &mut self.backlog {
            backlog.compact(index);
        }
        let has_receiver = (self.snapshots_in_flight > 0 || index < self.keep_log_until)
            && log.committed_bytes() - self.snapshots_start_bytes <= RECEIVER_BYTES_MAX;
        let keep_from = if has_receiver {
            log.first_index().min(index)
        } else {
            log.compact(index.saturating_sub(self.options.catchup_entries));
            index
        };
        out.push(Effect::SaveSnapshot { snapshot, keep_from });
    }
}
