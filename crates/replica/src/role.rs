//! The role encoded in the ID of a member that has added itself to its cluster. Every leader reads
//! it, whatever its own flags are.

use cluster::{Member, member_id};

/// The half of an ID that follows from the predecessor. The other half is a checksum of this half
/// and the role.
const SERIAL: u64 = 0xffff_ffff;

/// Whether the member with this ID has added itself to its cluster.
#[must_use]
pub fn has_added_itself(id: u64) -> bool {
    Role::of(id).is_some()
}

/// A member's intended role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Voter,
    Learner,
}

impl Role {
    /// The role encoded in an ID, if any.
    pub(crate) fn of(id: u64) -> Option<Self> {
        [Self::Voter, Self::Learner].into_iter().find(|role| role.id(id) == id)
    }

    /// The role of the member that replaces `old`.
    pub(crate) fn after(old: &Member) -> Self {
        if old.is_learner { Self::of(old.id).unwrap_or(Self::Learner) } else { Self::Voter }
    }

    /// The ID that encodes this role, and has the lower half of `seed`.
    pub(crate) fn id(self, seed: u64) -> u64 {
        let serial = seed & SERIAL;
        let role = match self {
            Self::Voter => "voter",
            Self::Learner => "learner",
        };
        member_id(&[], &format!("{role} {serial}")) & !SERIAL | serial
    }
}
