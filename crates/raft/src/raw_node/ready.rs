//! Returns pending work to the application as a [`Ready`], and handles its acknowledgement.

use std::mem::{replace, swap, take};

use super::RawNode;
use crate::entry_id::EntryId;
use crate::pb::{Entry, HardState, Message, Snapshot};
use crate::raft::EntrySizes;
use crate::read_only::ReadState;
use crate::status::SoftState;
use crate::storage::{Storage, StorageError};
use crate::trace::TraceEventType;

/// Work that the application has to do.
///
/// Without `async_storage_writes`, do it in this order: write `snapshot`, `entries` and
/// `hard_state` to stable storage, and make them readable through the [`Storage`]; send `messages`;
/// apply `snapshot` and then `committed_entries`; call [`RawNode::advance`]. The write needs an
/// fsync before the next step if `must_sync` is set or there is a snapshot. A leader may send its
/// `messages` while it writes (thesis §10.2.1), a follower must not.
///
/// With `async_storage_writes`, `messages` contains all storage work, and the other fields except
/// `read_states` and `soft_state` are just for information. A snapshot, and all writes after it,
/// then wait until the earlier `StorageApply` messages are acknowledged.
#[derive(Clone, Debug, Default)]
pub struct Ready {
    /// The leader and this member's role, if either has changed.
    pub soft_state: Option<SoftState>,
    /// The term, vote and commit index to persist, if any has changed.
    pub hard_state: Option<HardState>,
    /// Reads that may be served once their index is applied.
    pub read_states: Vec<ReadState>,
    /// Entries to persist. They replace stored entries with the same or a higher index.
    pub entries: Vec<Entry>,
    /// A snapshot to persist and apply. `committed_entries` is then empty, and `entries`, if there
    /// are any, follow the snapshot.
    pub snapshot: Option<Snapshot>,
    /// Committed entries to apply. Some may also be in `entries`, so persist those first.
    pub committed_entries: Vec<Entry>,
    /// Messages to send.
    pub messages: Vec<Message>,
    /// Whether `entries` and `hard_state` must be durable before `messages` are sent; a `snapshot`
    /// always must. This is false if only the commit index has changed, which may be lost in a
    /// crash. A member that keeps later configuration changes without it may be unable to campaign
    /// until it hears from a leader, so make it durable with the next entries.
    pub must_sync: bool,
}

/// Empty vectors for the next `Ready`.
#[derive(Debug, Default)]
pub(super) struct SpareVectors {
    entries: Vec<Entry>,
    messages: Vec<Message>,
    read_states: Vec<ReadState>,
}

/// Keeps a vector of a finished `Ready` for the next one, unless it is very large.
#[inline]
fn recycle<T>(mut used: Vec<T>, spare: &mut Vec<T>) {
    const RETAINED_CAPACITY: usize = 1024;
    if used.capacity() <= RETAINED_CAPACITY {
        used.clear();
        *spare = used;
    }
}

/// What `advance` will acknowledge.
#[derive(Debug, Default)]
pub(super) struct PendingAdvance {
    /// Responses of this member to itself.
    self_responses: Vec<Message>,
    /// Ignored if the term has changed by then.
    stable: Option<StableEntries>,
    snapshot_id: Option<EntryId>,
    /// Whether the term or the vote has changed.
    has_new_vote: bool,
    applied: Option<AppliedEntries>,
}

/// The entries that a `Ready` makes stable.
#[derive(Debug)]
struct StableEntries {
    /// The term in which they were passed to the application.
    term: u64,
    last_id: EntryId,
}

/// The committed entries that a `Ready` applies.
#[derive(Debug)]
struct AppliedEntries {
    last_index: u64,
    sizes: EntrySizes,
}

impl<S: Storage> RawNode<S> {
    /// Whether [`ready`](Self::ready) would return any work. This is a cheap check.
    pub fn has_ready(&self) -> bool {
        let raft = &self.raft;
        if raft.snapshot_awaits_apply() {
            return self.has_ready_without_writes();
        }
        let hard_state = raft.hard_state();
        !raft.outbox.msgs.is_empty()
            || !raft.outbox.msgs_after_append.is_empty()
            || raft.log.has_next_unstable_entries()
            || raft.log.has_next_committed_entries(self.may_apply_unstable())
            || raft.soft_state() != self.prev_soft_state
            || (!hard_state.is_empty() && hard_state != self.prev_hard_state)
            || raft.log.next_unstable_snapshot().is_some()
            || !raft.read_states.is_empty()
    }

    /// Returns the work that has accumulated. Without `async_storage_writes` the `Ready` must be
    /// passed to [`advance`](Self::advance) when its work is done, before the next call of `ready`.
    ///
    /// # Panics
    /// If the previous `Ready` was not passed to `advance`, or if the storage breaks the rules of
    /// [`Storage`].
    #[inline]
    pub fn ready(&mut self) -> Ready {
        assert!(!self.has_unacked_ready, "two accepted Ready structs without call to Advance");
        if self.raft.snapshot_awaits_apply() {
            return self.ready_without_writes();
        }
        self.raft.send_proposals();
        let raft = &mut self.raft;
        let soft_state = raft.soft_state();
        let prev_soft_state = replace(&mut self.prev_soft_state, soft_state);
        let hard_state = raft.hard_state();
        let prev = replace(&mut self.prev_hard_state, hard_state);
        let has_new_vote = hard_state.vote != prev.vote || hard_state.term != prev.term;
        let mut ready = Ready {
            soft_state: (soft_state != prev_soft_state).then_some(soft_state),
            hard_state: (hard_state != prev).then_some(hard_state),
            read_states: replace(&mut raft.read_states, take(&mut self.spare.read_states)),
            entries: take(&mut self.spare.entries),
            snapshot: raft.log.next_unstable_snapshot().cloned(),
            committed_entries: raft.log.next_committed_entries(!self.async_storage_writes),
            messages: replace(&mut raft.outbox.msgs, take(&mut self.spare.messages)),
            must_sync: has_new_vote,
        };
        if raft.log.has_next_unstable_entries() {
            ready.entries.extend(raft.log.next_unstable_entries().cloned());
            ready.must_sync = true;
        }
        if known_bugs::known_bug!("term-not-fsynced") {
            ready.must_sync = !ready.entries.is_empty() || hard_state.vote != prev.vote;
        }

        let sizes = EntrySizes::of(&ready.committed_entries);
        if self.async_storage_writes {
            self.push_storage_messages(&mut ready);
        } else {
            self.pending_advance.has_new_vote = has_new_vote;
            self.prepare_advance(&mut ready, sizes);
        }
        let raft = &mut self.raft;
        raft.log.accept_unstable();
        raft.pending_changes.extend(&ready.committed_entries);
        if let Some(last) = ready.committed_entries.last() {
            raft.log.accept_applying(last.index, sizes.encoded, !self.async_storage_writes);
            raft.report_applied_max();
        }
        raft.trace(TraceEventType::Ready);
        ready
    }

    /// Acknowledges that all work in `ready` is done. `ready` is passed back only to reuse its
    /// memory, so fields may have been moved out of it. The state machine may also get the snapshot
    /// and the committed entries later, as long as it keeps their order.
    ///
    /// # Panics
    /// If there is no `Ready` to acknowledge, or with `async_storage_writes`. Also if the storage
    /// lacks the snapshot or the last entry of the `Ready`, or if [`Storage::stored_hard_state`]
    /// shows that it lacks the term or the vote.
    #[inline]
    pub fn advance(&mut self, ready: Ready) {
        assert!(
            !self.async_storage_writes,
            "Advance must not be called when using AsyncStorageWrites"
        );
        assert!(self.has_unacked_ready, "Advance without a Ready");
        self.assert_stored();
        self.has_unacked_ready = false;
        // Step these messages before the entries are marked as stable, so that the terms of the
        // entries are still in memory.
        for m in &mut self.pending_advance.self_responses {
            // A message to itself may be outdated by now, which is not an error.
            let _ = self.raft.step(m);
        }
        self.pending_advance.self_responses.clear();
        if let Some(StableEntries { term, last_id }) = self.pending_advance.stable.take() {
            self.raft.stable_entries(term, last_id);
        }
        if let Some(id) = self.pending_advance.snapshot_id.take() {
            self.raft.applied_snapshot_at(id.index);
        }
        if let Some(AppliedEntries { last_index, sizes }) = self.pending_advance.applied.take() {
            self.raft.applied_entries(last_index, sizes);
        }
        self.recycle(ready);
    }

    /// Reuses the memory of a `Ready` whose work is passed on. [`advance`](Self::advance) does that
    /// by itself, so this is for `async_storage_writes`.
    #[inline]
    pub fn recycle(&mut self, ready: Ready) {
        recycle(ready.entries, &mut self.spare.entries);
        recycle(ready.messages, &mut self.spare.messages);
        recycle(ready.read_states, &mut self.spare.read_states);
    }

    /// Checks that the storage has what the last `Ready` asked for, before Raft drops its own copy.
    // DIFF(etcd): etcd does not check, and fails later or forgets its vote.
    #[inline]
    fn assert_stored(&self) {
        let storage = &self.raft.log.storage;
        let pending = &self.pending_advance;
        // The application may have applied and compacted the entry already.
        let has = |id: EntryId| match storage.term(id.index) {
            Ok(term) => term == id.term,
            Err(StorageError::Compacted) => true,
            Err(StorageError::Unavailable) => false,
            Err(error) => panic!("storage failed to return the term at {}: {error}", id.index),
        };
        assert!(pending.snapshot_id.is_none_or(has), "Advance before the snapshot is stored");
        assert!(
            pending.stable.as_ref().is_none_or(|stable| has(stable.last_id)),
            "Advance before the entries are stored"
        );
        // The commit index need not be stored.
        if pending.has_new_vote
            && let Some(HardState { term, vote, .. }) = storage.stored_hard_state()
        {
            assert!(
                term == self.prev_hard_state.term && vote == self.prev_hard_state.vote,
                "Advance before the hard state is stored"
            );
        }
    }

    /// Whether committed entries may be passed to the application before they are stable. They may
    /// if the same `Ready` tells the application to persist them first, which is not so with
    /// asynchronous writes.
    const fn may_apply_unstable(&self) -> bool {
        !self.async_storage_writes
    }

    /// Remembers what `advance` will acknowledge, and adds the messages that must wait until this
    /// `Ready` is written.
    #[inline]
    fn prepare_advance(&mut self, ready: &mut Ready, sizes: EntrySizes) {
        let raft = &mut self.raft;
        let id = raft.id();
        let waiting = &mut raft.outbox.msgs_after_append;
        if waiting.iter().all(|m| m.to == id) {
            swap(waiting, &mut self.pending_advance.self_responses);
        } else {
            if waiting.iter().any(|m| m.to == id) {
                self.pending_advance.self_responses.extend(waiting.extract_if(.., |m| m.to == id));
            }
            ready.messages.append(waiting);
        }
        self.pending_advance.stable = if raft.log.has_next_or_in_progress_unstable_entries() {
            Some(StableEntries { term: raft.term(), last_id: raft.log.last_entry_id() })
        } else {
            None
        };
        self.pending_advance.snapshot_id =
            ready.snapshot.as_ref().map(|Snapshot { metadata, .. }| EntryId {
                term: metadata.term,
                index: metadata.index,
            });
        self.pending_advance.applied = ready
            .committed_entries
            .last()
            .map(|last| AppliedEntries { last_index: last.index, sizes });
        self.has_unacked_ready = true;
    }
}
