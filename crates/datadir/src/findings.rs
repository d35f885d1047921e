//! The state file with what the audits have found. It keeps a member stopped across a restart,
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

/// What a member remembers of its audits when it restarts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// The standing with which it starts.
    pub standing: Standing,
    /// In a tie, the voters on the other side.
    pub opponents: BTreeSet<u64>,
    /// The last confirmation of its data.
    pub confirmation: Option<Confirmation>,
}

impl Findings {
    /// Reads the file. One that another member has left counts as missing.
    ///
    /// # Errors
    /// If the disk fails, or the file is corrupted.
    pub fn load<D: Disk>(files: &DataDir<D>, member_id: u64) -> io::Result<Self> {
        let Some(bytes) = files.read(StateFile::Comparison)? else { return Ok(Self::default()) };
        let (owner, findings) = Self::decode(&bytes).ok_or(io::ErrorKind::InvalidData)?;
        Ok(if owner == member_id { findings } else { Self::default() })
    }

    /// Replaces the file durably.
    ///
    /// # Errors
    /// If the disk fails. The call may be repeated.
    pub fn store<D: Disk>(&self, files: &DataDir<D>, member_id: u64) -> io::Result<()> {
        let rest = self.encode();
        let text = format!("{}\n{rest}", first_line(member_id, &rest));
        files.replace(StateFile::Comparison, text.as_bytes())
    }

    /// The findings once a snapshot has replaced the data.
    #[must_use]
    pub fn after_snapshot(self) -> Self {
        Self { standing: self.standing.after_snapshot(), confirmation: None, ..self }
    }

    /// Three lines, of which the last two may be empty.
    fn encode(&self) -> String {
        let standing = self.standing.to_header().unwrap_or_default();
        let opponents = Vec::from_iter(self.opponents.iter().map(u64::to_string)).join(" ");
        let confirmation = self.confirmation.map(|Confirmation { hash, index }| {
            format!("{} {} {} {index}", hash.hash, hash.compact_revision, hash.revision)
        });
        format!("{standing}\n{opponents}\n{}\n", confirmation.unwrap_or_default())
    }

    /// Also returns the ID of the member that has written the file.
    fn decode(bytes: &[u8]) -> Option<(u64, Self)> {
        let (first, rest) = str::from_utf8(bytes).ok()?.split_once('\n')?;
        let owner = u64::from_str_radix(first.split(' ').nth(1)?, 16).ok()?;
        if first != first_line(owner, rest) {
            return None;
        }
        let mut lines = rest.lines();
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
        Some((owner, Self { standing, opponents: opponents.collect::<Option<_>>()?, confirmation }))
    }
}

fn first_line(member_id: u64, rest: &str) -> String {
    format!("member {member_id:x} checksum {:x}", crc32c::crc32c(rest.as_bytes()))
}
