//! The configuration changes that the application was given, and has not passed back yet.
//!
//! The applied index does not say which configuration is in use, because an application may
//! acknowledge an entry before it calls `apply_conf_change`. Two changes at a time would then go
//! unnoticed, and their majorities need not overlap (thesis §4.1).

use std::collections::VecDeque;

use crate::config::NONE;
use crate::pb::{ConfChange, ConfChangeV2, Entry};
use crate::storage::Storage;

#[derive(Debug)]
struct PendingChange {
    index: u64,
    change: ConfChangeV2,
}

/// The changes that the application has yet to pass back, in the order of the log.
#[derive(Debug, Default)]
pub(crate) struct PendingChanges {
    queue: VecDeque<PendingChange>,
    /// The index of the last change that the application was given.
    pub(super) last_index: u64,
    /// The configuration that the member started with includes the changes up to this index.
    pub(crate) initial_index: u64,
    /// The index of the last snapshot from a leader, which includes the changes up to it.
    pub(super) snapshot_index: u64,
}

impl PendingChanges {
    /// Records the changes among entries that the application is given.
    #[inline]
    pub(crate) fn extend(&mut self, entries: &[Entry]) {
        for entry in entries.iter().filter(|entry| entry.entry_type.is_conf_change()) {
            // The application can only reject a malformed change.
            let change = entry.decode_conf_change().ok().flatten();
            let change = change.unwrap_or_else(|| ConfChange::default().to_v2());
            self.queue.push_back(PendingChange { index: entry.index, change });
            self.last_index = entry.index;
        }
    }

    /// The number of changes at the front that the configuration includes already. The application
    /// need not pass them back.
    fn included_count(&self) -> usize {
        let index = self.initial_index.max(self.snapshot_index);
        self.queue.partition_point(|pending| pending.index <= index)
    }

    /// The changes that the configuration does not include yet.
    pub(super) fn awaited(&self) -> impl ExactSizeIterator<Item = &ConfChangeV2> {
        self.queue.range(self.included_count()..).map(|pending| &pending.change)
    }

    /// The index of the first change that the configurations in `storage` lack. A snapshot from a
    /// leader includes a change only once it is stored.
    #[inline]
    pub(super) fn first_index_in(&self, storage: &impl Storage) -> Option<u64> {
        let mut indexes = self.queue.iter().map(|pending| pending.index);
        indexes.find(|&index| index > self.initial_index && index >= storage.first_index())
    }

    /// Forgets the changes up to `index`.
    pub(super) fn discard_to(&mut self, index: u64) {
        self.queue.retain(|pending| pending.index > index);
    }

    /// Removes the next change if `change` stands for it, and returns its index. The application
    /// may skip the changes that the configuration includes, but no other.
    pub(super) fn take(&mut self, change: &ConfChangeV2) -> Option<u64> {
        let first_awaited = self.included_count();
        let is_rejection = !change.changes.is_empty() && member_ids(change).all(|id| id == NONE);
        let position = [0, first_awaited].into_iter().find(|&position| {
            let Some(pending) = self.queue.get(position) else { return false };
            // An application may correct the role of a member, as etcd does.
            let is_corrected =
                position == first_awaited && member_ids(&pending.change).eq(member_ids(change));
            is_rejection || pending.change == *change || is_corrected
        })?;
        self.queue.drain(..=position).next_back().map(|pending| pending.index)
    }
}

fn member_ids(change: &ConfChangeV2) -> impl Iterator<Item = u64> {
    change.changes.iter().map(|single| single.node_id)
}
