//! The content of the objects in a store: protobuf messages between a header and a checksum.

use std::collections::BTreeMap;

use api::mvccpb::KeyValue;
use bytes::Bytes;
use prost::Message;
use sha2::{Digest, Sha256};

use crate::{Error, Nanos, Result};

/// The first bytes of each object. The last of them is the version of the format.
const HEADER: &[u8] = b"etcdbak1";
const CHECKSUM_BYTES: usize = 32;
/// The size of each part of a base, except the last.
pub(crate) const PART_BYTES: u64 = 8 << 20;

/// What is known about the time at which a revision was the newest. On a busy cluster, `until` may precede `reached`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct Mark {
    /// The revision.
    #[prost(int64, tag = "1")]
    pub revision: i64,
    /// At this time the revision existed.
    #[prost(int64, tag = "2")]
    pub reached: Nanos,
    /// At this time the next revision did not exist.
    #[prost(int64, tag = "3")]
    pub until: Nanos,
}

/// The description of a snapshot. It is written after all its parts.
#[derive(Clone, PartialEq, Message)]
pub struct Base {
    /// The snapshot's revision and time.
    #[prost(message, required, tag = "1")]
    pub mark: Mark,
    /// The size of the database.
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    /// The [`fingerprint`] of the snapshot's revision.
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) fingerprint: Vec<u8>,
    #[prost(uint64, tag = "4")]
    pub(crate) auth_revision: u64,
    #[prost(bool, tag = "5")]
    pub(crate) auth_enabled: bool,
}

impl Base {
    pub(crate) fn parts(&self) -> u64 {
        self.bytes.div_ceil(PART_BYTES)
    }
}

/// Consecutive revisions.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Segment {
    #[prost(message, repeated, tag = "1")]
    pub(crate) revisions: Vec<Revision>,
    /// The granted TTL of each lease in the revisions; 0 or absent if the follower could not learn it.
    #[prost(btree_map = "int64, int64", tag = "2")]
    pub(crate) ttls: BTreeMap<i64, i64>,
}

/// One transaction. etcd records no times, so the follower records the bounds that it has observed.
#[derive(Clone, PartialEq, Message)]
pub struct Revision {
    /// The number of the revision.
    #[prost(int64, tag = "1")]
    pub number: i64,
    /// At this time the revision did not exist.
    #[prost(int64, tag = "2")]
    pub earliest: Nanos,
    /// At this time the revision existed.
    #[prost(int64, tag = "3")]
    pub latest: Nanos,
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
    /// The row as etcd stores it. That of a deletion has only the key.
    #[prost(message, required, tag = "2")]
    pub kv: KeyValue,
}

/// The end of a timeline. It shows whether the newest segment or a base is missing.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Head {
    #[prost(message, required, tag = "1")]
    pub(crate) mark: Mark,
    #[prost(message, repeated, tag = "2")]
    pub(crate) bases: Vec<Mark>,
    /// Why the timeline was started.
    #[prost(string, tag = "3")]
    pub(crate) reason: String,
}

/// Hashes the changes of a revision, to recognize the cluster's history later. Without changes, the result is empty.
pub(crate) fn fingerprint(changes: &[Change]) -> Vec<u8> {
    if changes.is_empty() {
        return Vec::new();
    }
    let mut hasher = Sha256::new();
    changes.iter().for_each(|change| hasher.update(change.encode_length_delimited_to_vec()));
    hasher.finalize().to_vec()
}

/// The checksum covers the name, since readers rely on the numbers in it.
fn checksum(name: &str, content: &[u8]) -> [u8; CHECKSUM_BYTES] {
    Sha256::new().chain_update(name).chain_update(content).finalize().into()
}

pub(crate) fn encode(name: &str, message: &impl Message) -> Bytes {
    let mut object = Vec::with_capacity(HEADER.len() + message.encoded_len() + CHECKSUM_BYTES);
    object.extend_from_slice(HEADER);
    message.encode(&mut object).expect("a vector grows");
    object.extend(checksum(name, &object));
    object.into()
}

pub(crate) fn decode<M: Message + Default>(name: &str, object: &Bytes) -> Result<M> {
    let damaged = |what| Error::Damaged(name.to_owned(), what);
    let (content, expected) =
        object.split_last_chunk().ok_or_else(|| damaged("it is cut short"))?;
    if checksum(name, content) != *expected {
        return Err(damaged("its checksum does not match"));
    }
    let message = content.strip_prefix(HEADER).ok_or_else(|| {
        Error::Refused(format!("{name} has a newer format. Use the release that wrote it"))
    })?;
    M::decode(object.slice_ref(message)).map_err(|_| damaged("its message is malformed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_change_of_an_object_or_its_name_is_found() {
        let mark = Mark { revision: 1, reached: 2, until: 3 };
        let object = encode("name", &mark);
        assert!(object.starts_with(b"etcdbak1\x08\x01\x10\x02\x18\x03"));
        assert_eq!(decode("name", &object).ok(), Some(mark));
        let is_damaged =
            |name, object| matches!(decode::<Mark>(name, &object), Err(Error::Damaged(..)));
        for at in 0..object.len() {
            let mut changed = object.to_vec();
            changed[at] ^= 1;
            assert!(is_damaged("name", changed.into()) && is_damaged("name", object.slice(..at)));
        }
        assert!(is_damaged("other", object));
    }

    #[test]
    fn a_newer_format_is_not_taken_for_damage() {
        let object = [&b"etcdbak2"[..], &checksum("name", b"etcdbak2")].concat();
        assert!(matches!(decode::<Mark>("name", &object.into()), Err(Error::Refused(_))));
    }
}
