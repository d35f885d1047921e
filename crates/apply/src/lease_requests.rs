//! Encodes and decodes lease requests for the consensus thread, which tracks lease expiry but does
//! not know the request format.

use api::etcdserverpb as pb;
use api::internal::{InternalRequestRef, OpRef};
use bytes::Bytes;
use prost::Message as _;
use raft::{Entry, EntryType};

/// The tags with which the entries of a put, a delete and a transaction begin. An entry with two
/// operations is skipped.
const KEY_TAGS: [u8; 3] = [4 << 3 | 2, 5 << 3 | 2, 6 << 3 | 2];

/// The revocations and checkpoints that are due on the leader of `term`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LeasesDue {
    /// The leader's term.
    pub term: u64,
    /// The leases to revoke.
    pub expired: Vec<i64>,
    /// The remaining TTLs to replicate.
    pub checkpoints: Vec<pb::LeaseCheckpoint>,
}

/// The encoded `InternalRaftRequest`s for [`LeasesDue`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseRequests {
    /// The leader's term.
    pub term: u64,
    /// One for each expired lease, with its ID. There are none while an alarm makes them unsafe.
    pub revocations: Vec<(i64, Bytes)>,
    /// One for all checkpoints, if there are any.
    pub checkpoints: Option<Bytes>,
}

/// What an entry does to a lease, unless apply rejects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseChange {
    /// It grants the lease.
    Grant,
    /// It revokes the lease.
    Revoke,
    /// It sets or clears the remaining TTL.
    Checkpoint,
}

impl LeaseChange {
    /// The lease change in an entry, with the lease IDs; `None` for any other entry.
    #[inline]
    #[must_use]
    pub fn of(entry: &Entry) -> Option<(Self, Vec<i64>)> {
        if is_plain(entry) { None } else { Self::read(&entry.data) }
    }

    /// Decodes a request as apply does, retrying without the unknown fields.
    fn read(data: &[u8]) -> Option<(Self, Vec<i64>)> {
        let retry = |_| Self::decode(&api::unknown_fields::blank(data)?).ok()?;
        Self::decode(data).unwrap_or_else(retry)
    }

    fn decode(data: &[u8]) -> Result<Option<(Self, Vec<i64>)>, prost::DecodeError> {
        Ok(match InternalRequestRef::decode(data).ok().and_then(|request| request.op) {
            Some(OpRef::LeaseGrant(message)) => {
                Some((Self::Grant, vec![pb::LeaseGrantRequest::decode(message)?.id]))
            }
            Some(OpRef::LeaseRevoke(message)) => {
                Some((Self::Revoke, vec![pb::LeaseRevokeRequest::decode(message)?.id]))
            }
            Some(OpRef::LeaseCheckpoint(message)) => {
                let checkpoints = pb::LeaseCheckpointRequest::decode(message)?.checkpoints;
                Some((
                    Self::Checkpoint,
                    checkpoints.iter().map(|checkpoint| checkpoint.id).collect(),
                ))
            }
            _ => None,
        })
    }
}

/// Whether an entry changes users or roles, or turns authentication on or off, unless apply rejects
/// it. One that cannot be decoded at once counts as such.
#[inline]
#[must_use]
pub fn may_change_users(entry: &Entry) -> bool {
    !is_plain(entry)
        && InternalRequestRef::decode(&entry.data).map_or(true, |request| {
            matches!(
                request.op,
                Some(
                    OpRef::AuthEnable(_)
                        | OpRef::AuthDisable(_)
                        | OpRef::AuthUserAdd(_)
                        | OpRef::AuthUserDelete(_)
                        | OpRef::AuthUserChangePassword(_)
                        | OpRef::AuthUserGrantRole(_)
                        | OpRef::AuthUserRevokeRole(_)
                        | OpRef::AuthRoleAdd(_)
                        | OpRef::AuthRoleDelete(_)
                        | OpRef::AuthRoleGrantPermission(_)
                        | OpRef::AuthRoleRevokePermission(_)
                )
            )
        })
}

/// Whether the first byte of an entry shows that it is about neither leases nor users.
#[inline]
fn is_plain(entry: &Entry) -> bool {
    entry.data.first().is_none_or(|tag| KEY_TAGS.contains(tag))
        || entry.entry_type != EntryType::Normal
}
