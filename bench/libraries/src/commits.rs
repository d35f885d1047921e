//! The workload of the Raft libraries: writers commit entries on three members in one process.
//!
//! Each writer proposes its next entry once the leader has applied its last one. Members keep their
//! logs in memory, and pass messages without encoding them.

use bytes::Bytes;

use crate::{Result, argument};

/// The IDs of the members.
pub const MEMBERS: [u64; 3] = [1, 2, 3];
/// The member that campaigns, and that gets all proposals.
pub const LEADER: u64 = MEMBERS[0];
/// A member compacts its log whenever it has applied so many entries. This is openraft's default.
pub const COMPACTION_INTERVAL: u64 = 5000;
/// How many applied entries a compaction keeps. This is openraft's default.
pub const RETAINED_ENTRIES: u64 = 1000;

/// The arguments of a program: `WRITERS BYTES ENTRIES`.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// How many proposals are in flight.
    pub writers: u64,
    /// The size of an entry's data, at least 8.
    pub bytes: usize,
    /// How many entries are committed in all.
    pub entries: u64,
}

impl Load {
    /// Reads the command line.
    pub fn from_arguments() -> Result<Self> {
        Ok(Self {
            writers: argument(1, "the number of writers")?,
            bytes: argument(2, "the size of an entry")?,
            entries: argument(3, "the number of entries")?,
        })
    }

    /// Returns the data of a proposal in a new buffer, which begins with its number.
    pub fn data(&self, number: u64) -> Bytes {
        let mut data = Vec::with_capacity(self.bytes);
        data.extend_from_slice(&number.to_le_bytes());
        data.resize(self.bytes, b'x');
        data.into()
    }

    /// Checks that each member has applied all proposals in their order, and nothing else.
    pub fn check(&self, members: impl IntoIterator<Item = StateMachine>) -> Result {
        let mut expected = StateMachine::default();
        (0..self.entries).for_each(|number| expected.record(number, self.bytes));
        match members.into_iter().find(|member| *member != expected) {
            Some(member) => Err(format!("a member has {member:?} instead of {expected:?}").into()),
            None => Ok(()),
        }
    }
}

/// The state of a member: a hash of the numbers and sizes of the proposals that it has applied.
/// Hashing all of their data would cost more than Raft does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StateMachine {
    /// How many proposals were applied.
    pub proposals: u64,
    hash: u64,
}

impl StateMachine {
    /// Applies the data of an entry. A leader's first entry is empty, and changes nothing.
    #[inline]
    pub fn apply(&mut self, data: &[u8]) {
        if let Some(&number) = data.first_chunk() {
            self.record(u64::from_le_bytes(number), data.len());
        }
    }

    #[inline]
    fn record(&mut self, number: u64, bytes: usize) {
        const FNV_PRIME: u64 = 0x100_0000_01b3;
        self.proposals += 1;
        for word in [number, bytes as u64] {
            self.hash = (self.hash ^ word).wrapping_mul(FNV_PRIME);
        }
    }
}
