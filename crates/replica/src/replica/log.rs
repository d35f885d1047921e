//! The log: what the disk must write, what it has acknowledged, and what may be discarded.

use known_bugs::known_bug;
use raft::{EntryId, HardState, Message, MessageType, Snapshot, SnapshotStatus, Storage};

use super::Replica;
use crate::message::{Effect, Persist};

/// Under a memory limit, the entries before the last snapshot have at most this many times
/// [`Options::log_bytes`](super::Options::log_bytes). A follower that needs more gets a snapshot, even if it has just got one.
const KEPT: usize = 3;

/// The disk's acknowledgement of an append.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct AppendAck {
    /// The term in which the append was requested.
    pub(super) term: u64,
    /// The last entry of the log at that time.
    pub(super) last: EntryId,
}

impl Replica {
    pub(super) fn handle_persisted(&mut self, responses: Vec<Message>, out: &mut Vec<Effect>) {
        self.writes.end(responses.len());
        for response in responses {
            if response.to != self.options.id {
                out.push(Effect::Send(response));
                continue;
            }
            if !self.is_news(&response) {
                continue;
            }
            if let Some(snapshot) = &response.snapshot {
                // Until now, a restart would not have found the snapshot.
                self.installed = snapshot.metadata.index;
                out.push(Effect::Install((**snapshot).clone()));
            }
            // It is not an error if another leader has replaced the entries of this response.
            let _ = self.node.step_local(response);
        }
    }

    /// Whether raft needs this response. Every append names the last entry of the log, so
    /// overlapping appends have the same acknowledgement, and raft needs it only once.
    fn is_news(&mut self, response: &Message) -> bool {
        if response.msg_type != MessageType::StorageAppendResp || response.snapshot.is_some() {
            return true;
        }
        let acknowledged = AppendAck { term: response.term, last: response.entry_id() };
        let before = std::mem::replace(&mut self.acknowledged, acknowledged);
        before != acknowledged
    }

    pub(super) fn persist(&mut self, message: Message, out: &mut Vec<Effect>) {
        // The entries can be read from memory from now on. Raft counts them as durable only when
        // the responses are back.
        let snapshot = message.snapshot.map(|snapshot| *snapshot);
        if let Some(snapshot) = snapshot.clone()
            && let Err(err) = self.node.storage_mut().apply_snapshot(snapshot)
        {
            panic!("raft took a snapshot that the log is ahead of: {err}");
        }
        if snapshot.is_some() {
            self.forwarded.clear();
        }
        self.node.storage_mut().append(&message.entries);
        if let Some(backlog) = &mut self.backlog {
            if let Some(snapshot) = &snapshot {
                backlog.replace(snapshot.metadata.index);
            }
            backlog.append(&message.entries);
        }
        let hard_state =
            HardState { term: message.term, vote: message.vote, commit: message.commit };
        let hard_state = Some(hard_state).filter(|state| !state.is_empty());
        let stored = self.node.storage().initial_state().map(|(state, _)| state);
        let before = stored.unwrap_or_default();
        let elects =
            hard_state.is_some_and(|state| state.term != before.term || state.vote != before.vote);
        if let Some(state) = hard_state {
            self.node.storage_mut().set_hard_state(state);
        }
        self.writes.begin(message.responses.len());
        out.push(Effect::Persist(Persist {
            must_sync: (elects && !known_bug!("R19"))
                || !message.entries.is_empty()
                || snapshot.is_some(),
            snapshot,
            hard_state,
            entries: message.entries,
            responses: message.responses,
        }));
    }

    /// The receiver of a snapshot needs all entries that were appended during the transfer. They are kept until twice as
    /// many have followed, or a long transfer would only lead to the next one.
    pub(super) fn handle_snapshot_sent(&mut self, to: u64, status: SnapshotStatus) {
        if status == SnapshotStatus::Finish && self.snapshots_in_flight > 0 {
            let last = self.node.storage().last_index();
            let backlog = last.saturating_sub(self.snapshots_begun_at);
            self.keep_log_until = self.keep_log_until.max(last + 2 * backlog);
        }
        self.snapshots_in_flight = self.snapshots_in_flight.saturating_sub(1);
        self.node.report_snapshot(to, status);
    }

    /// Registers a snapshot and compacts the log in memory. Some entries before the snapshot stay
    /// for followers that are only slightly behind. Returns false if a newer snapshot from the
    /// leader has replaced this one.
    pub(super) fn cut_log(&mut self, snapshot: &Snapshot) -> bool {
        let metadata = &snapshot.metadata;
        let storage = self.node.storage_mut();
        let conf_state = Some(metadata.conf_state.clone());
        if storage.create_snapshot(metadata.index, conf_state, snapshot.data.clone()).is_err() {
            return false;
        }
        if let Some(backlog) = &mut self.backlog {
            backlog.cut(metadata.index);
        }
        let has_receiver = self.snapshots_in_flight > 0 || metadata.index < self.keep_log_until;
        let kept_entries = if has_receiver { u64::MAX } else { self.options.catchup_entries };
        let by_count = metadata.index.saturating_sub(kept_entries);
        let bytes_max = self.options.log_bytes.map(|bytes| bytes.saturating_mul(KEPT));
        let by_bytes = bytes_max.and_then(|max| last_beyond_bytes(storage, metadata.index, max));
        let keep_from = by_count.max(by_bytes.unwrap_or(0));
        if keep_from > 0 {
            // This fails if the log already begins later, which is fine.
            let _ = storage.compact(keep_from);
        }
        true
    }
}

/// The index of the last entry that must go so that the entries up to `last` have at most `bytes_max` of data; `None` if
/// all fit.
fn last_beyond_bytes(log: &impl Storage, last: u64, bytes_max: usize) -> Option<u64> {
    let entries = log.entries(log.first_index(), last + 1, u64::MAX).ok()?;
    let mut bytes = 0;
    let beyond = entries.iter().rev().find(|entry| {
        bytes += entry.data.len();
        bytes > bytes_max
    });
    beyond.map(|entry| entry.index)
}
