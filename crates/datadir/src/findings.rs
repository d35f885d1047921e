//! The state file with what the comparisons have found. It keeps a member stopped across a restart,
//! and has the evidence for a later tie.
//!
//! It cannot be a record in the database, which is the file in doubt, nor in the journal of
//! self-healing, whose existence says that the member has run with that flag.

use std::collections::BTreeSet;
use std::io;

use mvcc::KvHash;
use platform::Disk;

use crate::Standing;
use crate::{DataDir, StateFile};

/// A hash of the member's data that a majority has confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Confirmation {
    /// The hash.
    pub hash: KvHash,
    /// The entries up to this index have made no later revision.
    pub index: u64,
}

/// What a member remembers of its comparisons when it restarts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Memory {
    /// The standing with which it starts.
    pub standing: Standing,
    /// In a tie, the voters on the other side.
    pub opponents: BTreeSet<u64>,
    /// The last confirmation of its data.
    pub confirmation: Option<Confirmation>,
}

impl Memory {
    /// Three lines, of which the last two may be empty.
    fn encode(&self) -> String {
        let standing = self.standing.to_header().unwrap_or_default();
        let opponents = Vec::from_iter(self.opponents.iter().map(u64::to_string)).join(" ");
        let confirmation = self.confirmation.map(|Confirmation { hash, index }| {
            format!("{} {} {} {index}", hash.hash, hash.compact_revision, hash.revision)
        });
        format!("{standing}\n{opponents}\n{}\n", confirmation.unwrap_or_default())
    }

    fn decode(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let standing = Standing::from_header(Some(lines.next()?.as_bytes()));
        let opponents = lines.next()?.split_whitespace().map(|id| id.parse().ok());
        let confirmation = match Vec::from_iter(lines.next()?.split_whitespace())[..] {
            [hash, compact_revision, revision, index] => {
                let hash = KvHash {
                    hash: hash.parse().ok()?,
                    compact_revision: compact_revision.parse().ok()?,
                    revision: revision.parse().ok()?,
                };
                Some(Confirmation { hash, index: index.parse().ok()? })
            }
            _ => None,
        };
        Some(Self { standing, opponents: opponents.collect::<Option<_>>()?, confirmation })
    }
}

/// The file with a member's [`Memory`].
#[derive(Clone, Debug)]
pub struct Marker<D> {
    files: DataDir<D>,
    member_id: u64,
    memory: Memory,
}

impl<D: Disk> Marker<D> {
    /// Reads the file. One that is damaged, or was left by another member, counts as missing.
    pub fn load(files: DataDir<D>, member_id: u64) -> Self {
        let bytes = files.read(StateFile::Comparison).ok().flatten().unwrap_or_default();
        let parts = str::from_utf8(&bytes).unwrap_or_default().split_once('\n');
        let intact = parts.filter(|(first, rest)| *first == first_line(member_id, rest));
        let memory = intact.and_then(|(_, rest)| Memory::decode(rest)).unwrap_or_default();
        Self { files, member_id, memory }
    }

    /// The data directory.
    pub fn files(&self) -> &DataDir<D> {
        &self.files
    }

    /// What the file says.
    pub fn memory(&self) -> &Memory {
        &self.memory
    }

    /// Replaces the file durably, unless it has this content.
    ///
    /// # Errors
    /// If the disk fails. The call may be repeated.
    pub fn update(&mut self, memory: Memory) -> io::Result<()> {
        if memory != self.memory {
            let rest = memory.encode();
            let text = format!("{}\n{rest}", first_line(self.member_id, &rest));
            self.files.replace(StateFile::Comparison, text.as_bytes())?;
            self.memory = memory;
        }
        Ok(())
    }
}

fn first_line(member_id: u64, rest: &str) -> String {
    format!("member {member_id:x} checksum {:x}", crc32c::crc32c(rest.as_bytes()))
}
