//! Identifies the start of the last term in a Raft log.
//!
//! A term has one leader, so it begins in the same way in all logs of one history. Members that
//! were rolled back can elect a second leader for it. Comparing the start of the term detects this
//! before either side has applied anything.

use raft::Entry;

/// The beginning of the last term of a log. The default stands for an unknown one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TermStart {
    /// The term.
    pub term: u64,
    /// The index of the leader's empty entry.
    pub index: u64,
    /// The [`term_checksum`] of the term, once it has a request.
    pub checksum: Option<u32>,
}

impl TermStart {
    /// Follows entries that are appended. `term_before` gives the term of the entry before them.
    pub fn follow(&mut self, entries: &[Entry], term_before: impl FnOnce(u64) -> Option<u64>) {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return };
        if self.term == last.term && self.checksum.is_some() {
            return;
        }
        let term_entries = &entries[entries.partition_point(|entry| entry.term < last.term)..];
        if first.term < last.term || term_before(first.index).is_some_and(|term| term < last.term) {
            *self = Self {
                term: last.term,
                index: term_entries[0].index,
                checksum: term_checksum(term_entries),
            };
        } else if self.term == last.term {
            self.checksum = term_checksum(term_entries);
        } else {
            *self = Self::default();
        }
    }
}

/// The checksum of the first request among entries. Requests have IDs that are never repeated.
pub fn term_checksum(entries: &[Entry]) -> Option<u32> {
    entries.iter().find(|entry| !entry.data.is_empty()).map(|entry| crc32c::crc32c(&entry.data))
}
