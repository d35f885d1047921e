//! The state from which Raft starts.

use raft::{ConfState, Entry, EntryId, HardState};

/// The state that a member starts with.
#[derive(Clone, Debug)]
pub enum Boot {
    /// An initial member of a new cluster. Contains all initial members in ascending order of ID.
    New(Vec<raft::Peer>),
    /// A new member of a running cluster. The leader will send it the log.
    Join,
    /// A member that already has a WAL.
    Restart {
        /// The last hard state in the WAL.
        hard_state: HardState,
        /// The last entry that the snapshot covers, just before the first of `entries`.
        before_first: EntryId,
        /// The entries after it, without gaps.
        entries: Vec<Entry>,
        /// The configuration at index `applied`.
        conf_state: ConfState,
        /// The index of the last entry whose effect is on disk in the backend.
        applied: u64,
    },
}

impl Boot {
    /// Whether the member is known to be the only one of its cluster. After a crash, the database
    /// may lack members that the WAL adds.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        match self {
            Self::New(members) => members.len() == 1,
            Self::Join => false,
            Self::Restart { entries, conf_state, applied, .. } => {
                let mut unapplied = entries.iter().filter(|entry| entry.index > *applied);
                conf_state.voters.len() + conf_state.learners.len() == 1
                    && !unapplied.any(|entry| entry.entry_type.is_conf_change())
            }
        }
    }

    /// The last entry of the log that the member starts with.
    #[must_use]
    pub fn last_entry(&self) -> EntryId {
        match self {
            Self::New(_) | Self::Join => EntryId::default(),
            Self::Restart { before_first, entries, .. } => {
                entries.last().map_or(*before_first, Entry::id)
            }
        }
    }
}
