//! The entries about leases that are in the leader's log, and not applied yet.
//!
//! Only these can make the primary's view of a lease wrong. So a request about any other lease need
//! not wait for apply.

use std::collections::btree_map::Entry as Slot;
use std::collections::{BTreeMap, VecDeque};

use apply::LeaseChange;
use raft::Entry;

/// The entries, by index and by lease.
#[derive(Debug, Default)]
pub(super) struct UnappliedLeaseEntries {
    /// In the order of the log.
    entries: VecDeque<LeaseEntry>,
    leases: BTreeMap<i64, LastChanges>,
}

/// A log entry about a lease.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeaseEntry {
    pub(super) index: u64,
    pub(super) lease_id: i64,
}

/// The indexes of the last entries about a lease; 0 for none.
#[derive(Clone, Copy, Debug, Default)]
struct LastChanges {
    last_index: u64,
    /// A revocation or a checkpoint.
    last_shortening: u64,
    /// A grant after a revocation, or a checkpoint, which may clear an earlier one.
    last_extension: u64,
}

impl UnappliedLeaseEntries {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Records the next entries of the log.
    #[inline]
    pub(super) fn append(&mut self, entries: &[Entry]) {
        for entry in entries {
            if let Some((change, ids)) = LeaseChange::of(entry) {
                self.add(entry.index, change, ids);
            }
        }
    }

    fn add(&mut self, index: u64, change: LeaseChange, ids: Vec<i64>) {
        for id in ids {
            self.entries.push_back(LeaseEntry { index, lease_id: id });
            let changes = self.leases.entry(id).or_default();
            changes.last_index = index;
            match change {
                // A grant for an existing lease is rejected.
                LeaseChange::Grant if changes.last_shortening == 0 => {}
                LeaseChange::Grant => changes.last_extension = index,
                LeaseChange::Revoke => changes.last_shortening = index,
                LeaseChange::Checkpoint => {
                    changes.last_shortening = index;
                    changes.last_extension = index;
                }
            }
        }
    }

    /// Takes the next entry up to the index `applied`.
    pub(super) fn take_applied(&mut self, applied: u64) -> Option<LeaseEntry> {
        let &LeaseEntry { index, lease_id } = self.entries.front()?;
        if index > applied {
            return None;
        }
        self.entries.pop_front();
        if let Slot::Occupied(mut slot) = self.leases.entry(lease_id) {
            let LastChanges { last_index, last_shortening, last_extension } = slot.get_mut();
            for last in [last_shortening, last_extension].into_iter().filter(|last| **last == index)
            {
                *last = 0;
            }
            if *last_index == index {
                slot.remove();
            }
        }
        Some(LeaseEntry { index, lease_id })
    }

    /// The index that must be applied before a request about a lease is served. `exists` says
    /// whether the lease exists so far.
    pub(super) fn awaited_index(&self, id: i64, exists: bool) -> u64 {
        let changes = self.leases.get(&id).filter(|changes| !exists || changes.last_shortening > 0);
        changes.map_or(0, |changes| changes.last_index)
    }

    /// Whether a revocation that is appended now could revoke a lease that is no longer expired
    /// when it is applied.
    pub(super) fn may_extend(&self, id: i64) -> bool {
        self.leases.get(&id).is_some_and(|changes| changes.last_extension > 0)
    }
}
