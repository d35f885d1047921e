//! The work for the storage as messages, for
//! [`Config::async_storage_writes`](crate::Config::async_storage_writes).

use std::mem::{replace, take};

use super::{RawNode, Ready};
use crate::config::{LOCAL_APPEND_THREAD, LOCAL_APPLY_THREAD};
use crate::entry_id::EntryId;
use crate::pb::{HardState, Message, MessageType};
use crate::storage::Storage;

impl<S: Storage> RawNode<S> {
    /// The index before the first entry whose write is not acknowledged. It may be that of a
    /// snapshot which is not stored yet.
    pub const fn stable_index(&self) -> u64 {
        self.raft.log.before_unstable()
    }

    /// With `async_storage_writes`, lets committed entries up to `index` be applied while this
    /// member is still writing them. They are stable on a quorum, but a crash may take them from
    /// this member's log. So its state machine must not store them before they are stable here.
    // DIFF(etcd): etcd's library applies only stable entries with asynchronous writes.
    pub const fn apply_unstable_up_to(&mut self, index: u64) {
        self.raft.log.unstable_apply_limit = index;
    }

    #[cold]
    pub(super) fn has_ready_without_writes(&self) -> bool {
        !self.raft.outbox.msgs.is_empty()
            || !self.raft.read_states.is_empty()
            || self.raft.soft_state() != self.prev_soft_state
    }

    /// Returns the work that does not depend on a snapshot that must wait. The later entries, the
    /// commit index and the acknowledgements do, so no write is passed on before it.
    #[cold]
    pub(super) fn ready_without_writes(&mut self) -> Ready {
        let soft_state = self.raft.soft_state();
        let prev_soft_state = replace(&mut self.prev_soft_state, soft_state);
        Ready {
            soft_state: (soft_state != prev_soft_state).then_some(soft_state),
            read_states: take(&mut self.raft.read_states),
            messages: take(&mut self.raft.outbox.msgs),
            ..Ready::default()
        }
    }

    pub(super) fn push_storage_messages(&mut self, ready: &mut Ready) {
        let needs_append = !ready.entries.is_empty()
            || ready.hard_state.is_some()
            || ready.snapshot.is_some()
            || !self.raft.outbox.msgs_after_append.is_empty();
        if needs_append {
            let m = self.storage_append(ready);
            ready.messages.push(m);
        }
        if !ready.committed_entries.is_empty() {
            let to_apply = Message {
                to: LOCAL_APPLY_THREAD,
                from: self.raft.id(),
                msg_type: MessageType::StorageApply,
                entries: ready.committed_entries.clone(),
                responses: vec![Message {
                    msg_type: MessageType::StorageApplyResp,
                    to: self.raft.id(),
                    from: LOCAL_APPLY_THREAD,
                    entries: ready.committed_entries.clone(),
                    ..Message::default()
                }],
                ..Message::default()
            };
            ready.messages.push(to_apply);
        }
    }

    fn storage_append(&mut self, ready: &Ready) -> Message {
        let mut responses = take(&mut self.raft.outbox.msgs_after_append);
        // This comes after the member's responses to itself, as in `advance`.
        responses.extend(self.storage_append_resp(ready));
        // A hard state of zeros means "unchanged".
        let HardState { term, vote, commit } = ready.hard_state.unwrap_or_default();
        Message {
            msg_type: MessageType::StorageAppend,
            to: LOCAL_APPEND_THREAD,
            from: self.raft.id(),
            term,
            vote,
            commit,
            entries: ready.entries.clone(),
            snapshot: ready.snapshot.clone().map(Box::new),
            responses,
            ..Message::default()
        }
    }

    /// Creates the acknowledgement of an append message.
    ///
    /// It contains the last entry of the log and the term in which the append was requested. The
    /// entry's own term and index are not enough. While writes are queued, leaders can replace
    /// entry A by B and later by the same A again. The first acknowledgement of A must then not
    /// allow reads from storage, where B is about to appear. But a member accepts entries of
    /// another leader only in a later term. So if an acknowledgement has the current term, no write
    /// that replaces its entries is queued. All others are ignored.
    ///
    /// An ignored acknowledgement must not leave entries in memory for ever. So each one contains
    /// the last entry of the log, not just of its append, and each new term causes an append,
    /// because the term must be persisted.
    fn storage_append_resp(&self, ready: &Ready) -> Option<Message> {
        let has_entries = self.raft.log.has_next_or_in_progress_unstable_entries();
        if !has_entries && ready.snapshot.is_none() {
            return None;
        }
        let last = if has_entries { self.raft.log.last_entry_id() } else { EntryId::default() };
        Some(Message {
            msg_type: MessageType::StorageAppendResp,
            to: self.raft.id(),
            from: LOCAL_APPEND_THREAD,
            term: self.raft.term(),
            index: last.index,
            log_term: last.term,
            snapshot: ready.snapshot.clone().map(Box::new),
            ..Message::default()
        })
    }
}
