//! Acknowledgements of the storage and the state machine: which entries and snapshots are durable
//! or applied.

use super::Raft;
use crate::entry_id::EntryId;
use crate::logger::log_line;
use crate::pb::{Entry, MessageType, Snapshot};
use crate::storage::Storage;

/// The total size of some entries in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EntrySizes {
    /// The size of the encoded entries.
    pub(crate) encoded: u64,
    /// The size of their data only, which counts for the limits on proposals and on data in flight.
    pub(crate) payload: u64,
}

impl EntrySizes {
    #[inline]
    pub(crate) fn of(entries: &[Entry]) -> Self {
        entries.iter().fold(Self::default(), |sizes, entry| Self {
            encoded: sizes.encoded + entry.encoded_len() as u64,
            payload: sizes.payload + entry.data.len() as u64,
        })
    }
}

impl<S: Storage> Raft<S> {
    /// Handles the acknowledgement that the entries up to `id` are stable. `term` is the term in
    /// which the write was requested.
    pub(crate) fn stable_entries(&mut self, term: u64, id: EntryId) {
        if term == self.term {
            self.log.stable_to(id, &mut self.logger);
        } else {
            self.ignore_stable_entries(term);
        }
    }

    /// Logs that an acknowledgement of an earlier term is ignored. The entries may have been
    /// replaced since, and the write of the replacement may still be pending; see
    /// `RawNode::storage_append_resp`.
    pub(super) fn ignore_stable_entries(&mut self, term: u64) {
        log_line!(
            self.logger,
            Info,
            "{:x} [term: {}] ignored entry appends from a {} message with lower term [term: {term}]",
            self.config.id,
            self.term,
            MessageType::StorageAppendResp
        );
    }

    /// Whether a snapshot from the leader must wait until the entries before it are applied.
    // DIFF(etcd): with asynchronous writes, etcd may apply those entries on top of the snapshot.
    #[inline]
    pub(crate) const fn snapshot_awaits_apply(&self) -> bool {
        self.config.async_storage_writes
            && !self.config.app_manages_recovery
            && self.log.applying > self.log.applied
            && self.log.next_unstable_snapshot().is_some()
    }

    pub(super) fn applied_snapshot(&mut self, snapshot: Option<&Snapshot>) {
        if let Some(snapshot) = snapshot {
            // An application that manages snapshots may skip the entries before this one.
            self.pending_changes.discard_to(snapshot.metadata.index);
            self.applied_snapshot_at(snapshot.metadata.index);
        }
    }

    pub(crate) fn applied_snapshot_at(&mut self, index: u64) {
        self.log.stable_snapshot_to(index);
        self.applied_to(index, 0);
    }

    pub(crate) fn applied_entries(&mut self, index: u64, sizes: EntrySizes) {
        self.applied_to(index, sizes.encoded);
        let uncommitted = &mut self.leader_state.uncommitted_size;
        *uncommitted = uncommitted.saturating_sub(sizes.payload);
    }

    pub(super) fn applied_to(&mut self, index: u64, size: u64) {
        let applied = index.max(self.log.applied);
        self.log.applied_to(applied, size);
        self.maybe_leave_joint();
    }
}
