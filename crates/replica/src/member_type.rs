//! The member type, voter or learner, that is encoded in the ID of a member that has added itself
//! to its cluster. Every leader reads it, whatever its own flags are.

use cluster::{Member, member_id};

/// The half of an ID that follows from the predecessor. The other half is a checksum of this half
/// and the member type.
const SERIAL_MASK: u64 = 0xffff_ffff;

/// Whether the member with this ID has added itself to its cluster.
#[must_use]
pub fn has_added_itself(id: u64) -> bool {
    MemberType::from_id(id).is_some()
}

/// Whether a member is meant to become a voter, or to stay a learner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberType {
    /// It is promoted once it has caught up.
    Voter,
    /// It is never promoted automatically.
    Learner,
}

impl MemberType {
    /// The type encoded in an ID, if any.
    pub fn from_id(id: u64) -> Option<Self> {
        [Self::Voter, Self::Learner].into_iter().find(|member_type| member_type.id(id) == id)
    }

    /// The type of the member that replaces `old`.
    pub fn for_replacement_of(old: &Member) -> Self {
        if old.is_learner { Self::from_id(old.id).unwrap_or(Self::Learner) } else { Self::Voter }
    }

    /// The ID that encodes this type, and has the lower half of `seed`.
    pub fn id(self, seed: u64) -> u64 {
        let serial = seed & SERIAL_MASK;
        let member_type = match self {
            Self::Voter => "voter",
            Self::Learner => "learner",
        };
        member_id(&[], &format!("{member_type} {serial}")) & !SERIAL_MASK | serial
    }
}
