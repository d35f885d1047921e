//! The identity of a log entry.

/// The position of an entry in the log. It identifies the entry, because a leader appends only one
/// entry at each index in its term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EntryId {
    /// The term of the leader that appended the entry.
    pub term: u64,
    /// The entry's position in the log. The first entry has index 1.
    pub index: u64,
}
