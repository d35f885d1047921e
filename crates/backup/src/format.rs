//! The messages in the objects of a store.

use std::collections::BTreeMap;

use api::etcdserverpb::AuthStatusResponse;
use api::mvccpb::KeyValue;
use aws_lc_rs::digest::{Context, SHA256};
use prost::Message;

use crate::Nanos;
use crate::block::Block;
use crate::idle::WriterInfo;
use crate::put_hash::PutHash;

/// The lengths of the two parts of a [`fingerprint`].
pub(crate) const DIGEST_BYTES: usize = 32;
pub(crate) const SHAPE_BYTES: usize = 8;
/// The size of each part of a base, except the last.
pub(crate) const PART_BYTES: u64 = 8 << 20;

/// A revision, with what is known about the time at which it was the newest. On a busy cluster,
/// `current_until` may precede `first_seen_at`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct RestorePoint {
    /// The revision.
    #[prost(int64, tag = "1")]
    pub revision: i64,
    /// At this time the revision existed.
    #[prost(int64, tag = "2")]
    pub first_seen_at: Nanos,
    /// At this time the next revision did not exist.
    #[prost(int64, tag = "3")]
    pub current_until: Nanos,
}

/// A [`ClusterHash`](crate::ClusterHash) in an object that is readable without a key. It is
/// encrypted, since it lets a reader test guesses of values.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RecordedHash {
    #[prost(int64, tag = "1")]
    pub(crate) revision: i64,
    #[prost(uint32, tag = "2")]
    pub(crate) member_count: u32,
    #[prost(int64, tag = "3")]
    pub(crate) time: Nanos,
    #[prost(message, required, tag = "4")]
    pub(crate) encrypted_hash: Block,
}

/// The metadata of a base snapshot. It is written after all the parts.
#[derive(Clone, PartialEq, Message)]
pub struct BaseSnapshot {
    /// The snapshot's revision and time.
    #[prost(message, required, tag = "1")]
    pub restore_point: RestorePoint,
    /// The size of the database.
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    /// The [`fingerprint`] of the snapshot's revision, in its stored form.
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) fingerprint: Vec<u8>,
    #[prost(uint64, tag = "4")]
    pub(crate) auth_revision: u64,
    #[prost(bool, tag = "5")]
    pub(crate) auth_enabled: bool,
    /// The first characters of the public keys to which the parts are encrypted.
    #[prost(string, repeated, tag = "15")]
    pub recipients: Vec<String>,
    /// The cluster's hash at the snapshot's revision, if members have confirmed it.
    #[prost(message, optional, tag = "20")]
    pub(crate) hash: Option<RecordedHash>,
    /// Whether members had other hashes. Such a snapshot is stored only if the timeline has no
    /// other base.
    #[prost(bool, tag = "21")]
    pub(crate) has_hash_mismatch: bool,
    /// The head's count of recorded bytes when the snapshot was requested.
    #[prost(uint64, tag = "22")]
    pub(crate) recorded_bytes: u64,
    /// The storage version of the database; empty for etcd before 3.6, and in old stores.
    #[prost(string, tag = "23")]
    pub(crate) storage_version: String,
    /// The put hashes of some live keys; empty in old stores.
    #[prost(message, repeated, tag = "24")]
    pub(crate) put_hashes: Vec<PutHash>,
}

impl BaseSnapshot {
    /// Whether, according to its metadata, this base snapshot is safe to keep in place of earlier
    /// ones.
    pub(crate) fn is_trusted(&self) -> bool {
        self.bytes > 0 && !self.has_hash_mismatch
    }

    /// Whether the snapshot has the users and roles that the cluster has with this status.
    pub(crate) fn has_auth_state(&self, auth: &AuthStatusResponse) -> bool {
        auth.auth_revision == self.auth_revision && auth.enabled == self.auth_enabled
    }

    pub(crate) fn parts(&self) -> u64 {
        self.bytes.div_ceil(PART_BYTES)
    }
}

/// Consecutive revisions.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Segment {
    #[prost(message, repeated, tag = "1")]
    pub(crate) revisions: Vec<Revision>,
    /// The granted TTL of each lease in the revisions; 0 or absent if the backup process could not
    /// learn it.
    #[prost(btree_map = "int64, int64", tag = "2")]
    pub(crate) lease_ttls: BTreeMap<i64, i64>,
}

/// One transaction. etcd records no times, so the backup process records the bounds that it has
/// observed.
#[derive(Clone, PartialEq, Message)]
pub struct Revision {
    /// The number of the revision.
    #[prost(int64, tag = "1")]
    pub number: i64,
    /// At this time the revision did not exist.
    #[prost(int64, tag = "2")]
    pub committed_after: Nanos,
    /// At this time the revision existed.
    #[prost(int64, tag = "3")]
    pub committed_by: Nanos,
    /// The changes, in the order of their sub-revisions.
    #[prost(message, repeated, tag = "4")]
    pub changes: Vec<Change>,
}

/// A put or a deletion of one key.
#[derive(Clone, PartialEq, Message)]
pub struct Change {
    /// Whether the key was deleted.
    #[prost(bool, tag = "1")]
    pub is_delete: bool,
    /// The key-value pair as etcd stores it. A tombstone has only the key.
    #[prost(message, required, tag = "2")]
    pub kv: KeyValue,
}

/// The backup process that may write to the store.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Owner {
    #[prost(string, tag = "1")]
    pub(crate) identity: String,
    /// When the store got its first owner; 0 in old stores. Each owner passes it on.
    #[prost(int64, tag = "2")]
    pub(crate) first_claimed_at: Nanos,
}

/// The end of a timeline. It shows whether the newest segment or a base is missing.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Head {
    #[prost(message, required, tag = "1")]
    pub(crate) restore_point: RestorePoint,
    /// The recent bases, oldest first. Each earlier one is in a [`BaseList`].
    #[prost(message, repeated, tag = "2")]
    pub(crate) base_snapshots: Vec<RestorePoint>,
    /// Why the timeline was started.
    #[prost(string, tag = "3")]
    pub(crate) reason: String,
    /// The backup process that has written the head; `None` after it has stopped.
    #[prost(message, optional, tag = "20")]
    pub(crate) writer_info: Option<WriterInfo>,
    /// The cluster's hashes at recent revisions, oldest first.
    #[prost(message, repeated, tag = "21")]
    pub(crate) hashes: Vec<RecordedHash>,
    /// Whether the timeline diverges from the one before it; `None` in old stores.
    #[prost(bool, optional, tag = "22")]
    pub(crate) is_fork: Option<bool>,
    /// A value that the cluster's [index offset](crate::lineage) has reached.
    #[prost(sint64, optional, tag = "23")]
    pub(crate) index_offset: Option<i64>,
    /// Counts the bytes of segments before compression.
    #[prost(uint64, tag = "24")]
    pub(crate) recorded_bytes: u64,
    #[prost(message, required, tag = "25")]
    pub(crate) maintenance: MaintenanceState,
    /// See [`Timeline::is_restored`](crate::Timeline::is_restored).
    #[prost(bool, tag = "26")]
    pub(crate) is_restored: bool,
}

/// The maintenance state: where the next backup process resumes pruning and merging.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct MaintenanceState {
    /// Before this revision, only daily bases are left.
    #[prost(int64, tag = "1")]
    pub(crate) daily_only_before: i64,
    /// Before this revision, no segments are left to merge.
    #[prost(int64, tag = "2")]
    pub(crate) merged_before: i64,
    /// The two durations of the process's retention policy, in seconds.
    #[prost(uint64, optional, tag = "3")]
    pub(crate) retention_window_secs: Option<u64>,
    #[prost(uint64, optional, tag = "4")]
    pub(crate) daily_retention_secs: Option<u64>,
    /// The time before which the process does not prune.
    #[prost(int64, tag = "5")]
    pub(crate) pruning_suspended_until: Nanos,
}

/// Bases that were moved out of the head. With it, a reader still notices that one of them is lost.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct BaseList {
    #[prost(message, repeated, tag = "1")]
    pub(crate) base_snapshots: Vec<RestorePoint>,
}

/// Hashes the changes of a revision, to recognize the cluster's history later. Without changes, the
/// result is empty.
///
/// It consists of a *digest* of everything, and a *shape*, which leaves out the bytes of keys and
/// values. `Encryption::mask` makes the form that is stored.
pub(crate) fn fingerprint(changes: &[Change]) -> Vec<u8> {
    if changes.is_empty() {
        return Vec::new();
    }
    let mut digest = Context::new(&SHA256);
    let mut shape = Context::new(&SHA256);
    for change @ Change { kv, .. } in changes {
        digest.update(&change.encode_length_delimited_to_vec());
        let numbers = [kv.create_revision, kv.version, kv.key.len() as i64, kv.value.len() as i64];
        numbers.iter().for_each(|number| shape.update(&number.to_be_bytes()));
    }
    [digest.finish().as_ref(), &shape.finish().as_ref()[..SHAPE_BYTES]].concat()
}
