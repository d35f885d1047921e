//! The last applied request, which ties a database to the WAL of its cluster.
//!
//! It is stored as a [`bolt::Note`], so etcd ignores it and no hash covers it. Only apply sets it,
//! and a backend does not load it from its file. So a restore, a received snapshot or a commit by
//! another program never leaves a stale one.

/// A request, and its position in the Raft log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastRequest {
    /// The index of its entry.
    pub index: u64,
    /// The term of its entry.
    pub term: u64,
    /// Its ID, which contains the time at which its proposer started.
    pub id: u64,
}

impl LastRequest {
    /// The request that the file's last commit has recorded.
    #[must_use]
    pub fn of_file(file: &bolt::ReadTx) -> Option<Self> {
        file.note().map(|[index, term, id]| Self { index, term, id })
    }

    pub(crate) fn to_note(self) -> bolt::Note {
        [self.index, self.term, self.id]
    }
}
