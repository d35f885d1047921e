//! What a member that is restored as one of several stores, and reports to its peers.
//!
//! Both are a protobuf message followed by its CRC-32C. The file `origin` cannot hold it, because
//! other releases rewrite that file.

use std::collections::BTreeMap;
use std::io;

use platform::Disk;
use prost::Message;

use crate::{DataDir, StateFile};

/// One member's part in a restore.
#[derive(Clone, PartialEq, Message)]
pub struct Record {
    #[prost(fixed64, tag = "1")]
    pub(super) member_id: u64,
    /// A hash of the flags and the snapshot. Only members with the same one agree.
    #[prost(fixed64, tag = "2")]
    pub(super) data: u64,
    /// The Unix time of the restore in nanoseconds, which tells two restores of a member apart.
    #[prost(fixed64, tag = "3")]
    pub(super) restored_at: u64,
    /// The revision of the snapshot.
    #[prost(int64, tag = "4")]
    pub(super) latest: i64,
    /// The highest revision that is known to be used.
    #[prost(int64, tag = "5")]
    pub(super) highest: i64,
    /// The lowest revision that `--bump-revision` allows.
    #[prost(int64, tag = "6")]
    pub(super) minimum: i64,
    /// The ID of the cluster whose data was set aside, or 0.
    #[prost(fixed64, tag = "7")]
    pub(super) former_cluster_id: u64,
    /// The revision that the tool has written; 0 if the history is kept.
    #[prost(int64, tag = "8")]
    pub(super) provisional_revision: i64,
    #[prost(fixed64, tag = "9")]
    pub(super) provisional_cluster_id: u64,
    /// The member accepts no proposal of a lower ballot.
    #[prost(message, required, tag = "10")]
    pub(super) promised: Ballot,
    #[prost(message, optional, tag = "11")]
    pub(super) accepted: Option<Proposal>,
    /// It never changes once Raft has used it.
    #[prost(message, optional, tag = "12")]
    pub(super) decided: Option<Outcome>,
    /// Whether the database and the WAL have the decided outcome.
    #[prost(bool, tag = "13")]
    pub(super) is_complete: bool,
    /// Only in a report: the sender's Unix time in microseconds.
    #[prost(uint64, tag = "14")]
    pub(super) clock: u64,
}

/// An attempt to choose the outcome.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub(super) struct Ballot {
    #[prost(uint64, tag = "1")]
    pub(super) round: u64,
    /// The only member that proposes in it.
    #[prost(fixed64, tag = "2")]
    pub(super) proposer: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Proposal {
    #[prost(message, required, tag = "1")]
    pub(super) ballot: Ballot,
    #[prost(message, required, tag = "2")]
    pub(super) outcome: Outcome,
}

/// How the restored cluster begins.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Outcome {
    /// 0 if the history is kept.
    #[prost(int64, tag = "1")]
    pub(super) revision: i64,
    #[prost(fixed64, tag = "2")]
    pub(super) cluster_id: u64,
    /// Whether both are those that the tool has written, which other restores can have, too.
    #[prost(bool, tag = "3")]
    pub(super) is_provisional: bool,
    /// The members that it was proposed for, with their [`Record::restored_at`].
    #[prost(btree_map = "fixed64, fixed64", tag = "4")]
    pub(super) restores: BTreeMap<u64, u64>,
}

impl Record {
    /// Parses a file or a report; `None` if it is corrupted.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let (message, checksum) = bytes.split_last_chunk()?;
        (crc32c::crc32c(message).to_be_bytes() == *checksum).then(|| Self::decode(message).ok())?
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = self.encode_to_vec();
        bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
        bytes
    }

    /// A corrupted file counts as missing. The member then keeps its revision and its cluster ID.
    pub(super) fn load<D: Disk>(files: &DataDir<D>) -> io::Result<Option<Self>> {
        Ok(files.read(StateFile::Restore)?.and_then(|bytes| Self::parse(&bytes)))
    }

    /// Stores the record durably.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn save<D: Disk>(&self, files: &DataDir<D>) -> io::Result<()> {
        files.replace(StateFile::Restore, &self.to_bytes())
    }

    /// The record of a member whose cluster began with the decided outcome.
    fn of_cluster<D: Disk>(files: &DataDir<D>, cluster_id: u64) -> Option<Self> {
        let record = Self::load(files).ok()??;
        (record.decided.as_ref()?.cluster_id == cluster_id).then_some(record)
    }

    /// Whether no other restore can have given a cluster this ID.
    pub fn is_unique_id<D: Disk>(files: &DataDir<D>, cluster_id: u64) -> bool {
        let outcome = Self::of_cluster(files, cluster_id).and_then(|record| record.decided);
        outcome.is_some_and(|outcome| !outcome.is_provisional)
    }

    pub(super) fn provisional(&self, restores: BTreeMap<u64, u64>) -> Outcome {
        Outcome {
            revision: self.provisional_revision,
            cluster_id: self.provisional_cluster_id,
            is_provisional: true,
            restores,
        }
    }
}

/// What a running member reports to restored peers that start late, if it was restored like them.
pub fn report_of_running<D: Disk>(files: &DataDir<D>, cluster_id: u64) -> Option<Vec<u8>> {
    Record::of_cluster(files, cluster_id).map(|record| record.to_bytes())
}
