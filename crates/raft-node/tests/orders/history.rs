//! What all members have done so far, and the invariants that it must satisfy.

use std::collections::BTreeMap;

use raft::{ConfState, Entry, OwnedStatus, ReadState};

#[derive(Default)]
pub(crate) struct History {
    pub(crate) leaders: BTreeMap<u64, u64>,
    pub(crate) entries: BTreeMap<u64, Entry>,
    /// The configuration after each change.
    pub(crate) conf_states: BTreeMap<u64, ConfState>,
    /// The number of entries that a bootstrap has written. Its members apply them all at once.
    pub(crate) bootstrap_entries: u64,
    pub(crate) installed_snapshots: usize,
    pub(crate) refused_restarts: usize,
    /// The changes that were applied after their entries had been acknowledged.
    pub(crate) late_changes: usize,
}

impl History {
    /// The last index that any member has applied.
    pub(crate) fn applied(&self) -> u64 {
        self.entries.last_key_value().map_or(0, |(index, _)| *index)
    }

    pub(crate) fn record_status(&mut self, status: &OwnedStatus) {
        if status.is_leader() {
            let term = status.basic.hard_state.term;
            let leader = *self.leaders.entry(term).or_insert(status.basic.id);
            assert_eq!(leader, status.basic.id, "two leaders in term {term}");
        }
    }

    pub(crate) fn record_entry(&mut self, entry: &Entry) {
        let first = self.entries.entry(entry.index).or_insert_with(|| entry.clone());
        assert_eq!(first, entry, "two entries are committed at one index");
    }

    pub(crate) fn record_conf_state(&mut self, index: u64, conf_state: &ConfState) {
        if index > self.bootstrap_entries {
            let first = self.conf_states.entry(index).or_insert_with(|| conf_state.clone());
            assert_eq!(first, conf_state, "two configurations at index {index}");
        }
    }
}

/// The context of a read is the last index that was applied anywhere when it began.
pub(crate) fn check_read(read: &ReadState) {
    let applied = u64::from_be_bytes(read.request_ctx[..].try_into().expect("an index"));
    assert!(read.index >= applied, "a read at {} after {applied} was applied", read.index);
}
