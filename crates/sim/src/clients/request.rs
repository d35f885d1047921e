//! The requests that clients make: how they are drawn, and how they are encoded.

use std::collections::BTreeSet;

use api::etcdserverpb as pb;
use api::internal::{InternalRequestRef, OpRef};
use api::service::Rpc;
use api::wire::Encode;
use auth::Identity;
use bytes::Bytes;
use gate::Need;
use prost::Message;

use super::{Clients, Lease, key_of};
use crate::check::linearizability::Value;
use crate::plan::SECOND;
use crate::rbac;
use crate::world::World;

/// The number of kinds of requests, which is the length of `Plan::request_weights`.
pub const KINDS: usize = 14;

/// The maximum random padding in a value, in bytes.
const LARGE_VALUE_MAX: u64 = 100 << 10;

/// A client operation. Keys are numbers; keys attached to leases have names of their own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Op {
    Put {
        key: u64,
        value: u64,
    },
    Get(u64),
    SerializableGet(u64),
    Delete(u64),
    /// Deletes the keys in this half-open range.
    DeleteRange {
        from: u64,
        to: u64,
    },
    Swap {
        key: u64,
        old: Value,
        old_bytes: Bytes,
        new: u64,
    },
    PutTwo {
        key: u64,
        other_key: u64,
        value: u64,
    },
    /// Puts a value of this number and size into a key that no client reads.
    PutBulk {
        value: u64,
        bytes: u64,
    },
    /// Puts a key, and reads all keys as of a revision, in one transaction. With revision 0 it
    /// reads the state after the put.
    PutAndRange {
        key: u64,
        value: u64,
        revision: i64,
    },
    /// Puts a key, and then one with a lease that does not exist, in one transaction, which must
    /// fail.
    PutWithUnknownLease {
        key: u64,
        value: u64,
    },
    All,
    Grant {
        lease: i64,
        ttl: i64,
    },
    KeepAlive(i64),
    TimeToLive(i64),
    Revoke(i64),
    PutLeased {
        lease: i64,
        value: u64,
    },
    Compact(i64),
    /// Changes users or roles.
    ChangeRbac(rbac::Change),
}

impl Op {
    /// What the request needs of a standby. All changes count as transactions.
    pub(super) fn need(&self) -> Need {
        let rpc = match self {
            Self::Get(_) | Self::SerializableGet(_) | Self::All => Rpc::KvRange,
            Self::KeepAlive(_) => Rpc::LeaseKeepAlive,
            Self::TimeToLive(_) => Rpc::LeaseTimeToLive,
            _ => Rpc::KvTxn,
        };
        Need::of(rpc, matches!(self, Self::SerializableGet(_)))
    }
}

impl Clients {
    fn value(&mut self, number: u64) -> Bytes {
        let mut text = number.to_string().into_bytes();
        let mut max_len = self.value_bytes;
        if self.rng.chance(self.large_value_rate) {
            max_len = (100 * max_len.max(200)).min(LARGE_VALUE_MAX);
            self.large_value_count += 1;
        }
        let len = text.len() + self.rng.below(max_len + 1) as usize;
        text.resize(len, b'.');
        text.into()
    }

    pub(super) fn draw_op(&mut self, now: u64) -> Op {
        let kind = self.rng.pick_weighted(&self.request_weights);
        let key = self.rng.below(self.keys);
        match kind.unwrap_or(0) {
            1 => Op::Get(key),
            2 => Op::SerializableGet(key),
            3 if self.deletes_ranges && self.rng.chance(400_000) => {
                Op::DeleteRange { from: key, to: self.keys.min(key + self.rng.between(2, 6)) }
            }
            3 => Op::Delete(key),
            4 => {
                let (value, bytes) = self.last_read.get(&key).cloned().unwrap_or_default();
                Op::Swap { key, old: value, old_bytes: bytes, new: self.next_number() }
            }
            5 => {
                Op::PutTwo { key, other_key: self.rng.below(self.keys), value: self.next_number() }
            }
            6 => Op::All,
            // A few leases that live long are a better test than many short ones.
            kind @ 7..=10 => match self.pick_lease(now) {
                None => self.grant(),
                Some(id) if kind == 8 || (kind == 7 && !self.rng.chance(300_000)) => {
                    Op::KeepAlive(id)
                }
                Some(_) if kind == 7 => self.grant(),
                Some(id) if kind == 9 && self.rng.chance(300_000) => Op::Revoke(id),
                Some(id) => Op::PutLeased { lease: id, value: self.next_number() },
            },
            11 if self.rng.chance(200_000) => {
                let revisions_back = if self.rng.chance(300_000) { 0 } else { self.rng.below(20) };
                Op::Compact((self.min_revision - revisions_back as i64).max(1))
            }
            12 => {
                let revision = (self.min_revision - self.rng.below(30) as i64).max(1);
                let revision = if self.rng.chance(300_000) { 0 } else { revision };
                Op::PutAndRange { key, value: self.next_number(), revision }
            }
            13 if self.rng.chance(300_000) => {
                Op::PutWithUnknownLease { key, value: self.next_number() }
            }
            _ => Op::Put { key, value: self.next_number() },
        }
    }

    fn grant(&mut self) -> Op {
        let number = self.next_number() as i64;
        let id = if self.rng.chance(300_000) { -number } else { number };
        Op::Grant { lease: id, ttl: self.rng.between(1, 5) as i64 }
    }

    /// Picks one of the latest leases that are neither revoked nor long out of use.
    fn pick_lease(&mut self, now: u64) -> Option<i64> {
        let is_live = |lease: &Lease| {
            !lease.is_revoke_requested
                && lease.keep_alive_times.iter().max().is_some_and(|at| at + 30 * SECOND > now)
        };
        let mut live: Vec<i64> =
            self.leases.iter().filter(|(_, lease)| is_live(lease)).map(|(id, _)| *id).collect();
        live.sort_unstable_by_key(|id| id.abs());
        let latest = &live[live.len().saturating_sub(4)..];
        if latest.is_empty() { None } else { Some(*self.rng.pick(latest)) }
    }
}

impl World {
    pub(super) fn proposal(&mut self, id: u64, identity: &Identity, op: &Op) -> Option<Bytes> {
        let clients = &mut self.clients;
        let put = |key: Vec<u8>, value: Bytes, lease: i64| pb::PutRequest {
            key: key.into(),
            value,
            lease,
            prev_kv: true,
            ..pb::PutRequest::default()
        };
        let encoded = |op: OpRef<'_>| {
            let username = identity.name.as_bytes();
            let auth_revision = identity.revision;
            let request = InternalRequestRef { id, username, auth_revision, op: Some(op) };
            Some(Bytes::from(request.encode_to_vec()))
        };
        match op {
            Op::Put { key, value } => {
                let request = put(key_of(*key), clients.value(*value), 0);
                encoded(OpRef::Put(&Message::encode_to_vec(&request)))
            }
            Op::PutLeased { lease, value } => {
                let key = format!("l{}", value % 5).into_bytes();
                let request = put(key, clients.value(*value), *lease);
                encoded(OpRef::Put(&Message::encode_to_vec(&request)))
            }
            Op::PutBulk { value, bytes } => {
                let text = format!("{value:.<0$}", *bytes as usize);
                let request = put(bulk_key(*value), text.into(), 0);
                encoded(OpRef::Put(&Message::encode_to_vec(&request)))
            }
            Op::Delete(key) => {
                let request =
                    pb::DeleteRangeRequest { key: key_of(*key).into(), ..Default::default() };
                encoded(OpRef::DeleteRange(&Message::encode_to_vec(&request)))
            }
            Op::DeleteRange { from, to } => {
                let key = key_of(*from).into();
                let range_end = key_of(*to).into();
                let request = pb::DeleteRangeRequest { key, range_end, prev_kv: true };
                encoded(OpRef::DeleteRange(&Message::encode_to_vec(&request)))
            }
            Op::PutTwo { key: one, other_key: other, value } => {
                let value = clients.value(*value);
                let keys = BTreeSet::from([*one, *other]);
                let puts = keys.into_iter().map(|key| {
                    pb::request_op::Request::RequestPut(put(key_of(key), value.clone(), 0))
                });
                let mut request = txn_of(puts);
                if self.plan.has_users {
                    // Permissions must be checked in nested transactions, too.
                    request = txn_of([pb::request_op::Request::RequestTxn(request)]);
                }
                encoded(OpRef::Txn(&Message::encode_to_vec(&request)))
            }
            Op::PutAndRange { key, value, revision } => {
                let range = pb::RangeRequest {
                    key: b"k".to_vec().into(),
                    range_end: b"l".to_vec().into(),
                    revision: *revision,
                    ..pb::RangeRequest::default()
                };
                let ops = [
                    pb::request_op::Request::RequestPut(put(
                        key_of(*key),
                        clients.value(*value),
                        0,
                    )),
                    pb::request_op::Request::RequestRange(range),
                ];
                encoded(OpRef::Txn(&Message::encode_to_vec(&txn_of(ops))))
            }
            Op::PutWithUnknownLease { key, value } => {
                let value = clients.value(*value);
                let ops = [(key_of(*key), 0), (b"l0".to_vec(), i64::MAX)].map(|(key, lease)| {
                    pb::request_op::Request::RequestPut(put(key, value.clone(), lease))
                });
                encoded(OpRef::Txn(&Message::encode_to_vec(&txn_of(ops))))
            }
            Op::Swap { key, old, old_bytes: bytes, new } => {
                let value = clients.value(*new);
                let request = swap(key_of(*key).into(), old.map(|_| bytes.clone()), value);
                encoded(OpRef::Txn(&Message::encode_to_vec(&request)))
            }
            Op::Grant { lease, ttl } => {
                let request = pb::LeaseGrantRequest { id: *lease, ttl: *ttl };
                encoded(OpRef::LeaseGrant(&Message::encode_to_vec(&request)))
            }
            Op::Revoke(lease) => {
                if let Some(lease) = clients.leases.get_mut(lease) {
                    lease.is_revoke_requested = true;
                }
                let request = pb::LeaseRevokeRequest { id: *lease };
                encoded(OpRef::LeaseRevoke(&Message::encode_to_vec(&request)))
            }
            Op::Compact(revision) => {
                let physical = clients.rng.chance(500_000);
                let request = pb::CompactionRequest { revision: *revision, physical };
                encoded(OpRef::Compaction(&Message::encode_to_vec(&request)))
            }
            Op::ChangeRbac(change) => encoded(rbac::request(change)),
            Op::Get(_)
            | Op::SerializableGet(_)
            | Op::All
            | Op::KeepAlive(_)
            | Op::TimeToLive(_) => None,
        }
    }
}

/// The key into which a bulk write puts this value.
pub(super) fn bulk_key(value: u64) -> Vec<u8> {
    format!("m{}", value % 5).into_bytes()
}

/// An unconditional transaction of these operations.
fn txn_of(ops: impl IntoIterator<Item = pb::request_op::Request>) -> pb::TxnRequest {
    let success = ops.into_iter().map(|op| pb::RequestOp { request: Some(op) }).collect();
    pb::TxnRequest { success, ..pb::TxnRequest::default() }
}

/// A compare-and-swap: if the key holds `old` (`None`: does not exist), put `new`, else get it.
fn swap(key: Bytes, old: Option<Bytes>, new: Bytes) -> pb::TxnRequest {
    use pb::compare::{CompareResult, CompareTarget, TargetUnion};
    let (target, target_union) = match old {
        None => (CompareTarget::Create, TargetUnion::CreateRevision(0)),
        Some(old) => (CompareTarget::Value, TargetUnion::Value(old)),
    };
    let compare = pb::Compare {
        result: CompareResult::Equal as i32,
        target: target as i32,
        key: key.clone(),
        target_union: Some(target_union),
        ..pb::Compare::default()
    };
    let put = pb::PutRequest { key: key.clone(), value: new, ..pb::PutRequest::default() };
    let get = pb::RangeRequest { key, ..pb::RangeRequest::default() };
    let op = |request| vec![pb::RequestOp { request: Some(request) }];
    pb::TxnRequest {
        compare: vec![compare],
        success: op(pb::request_op::Request::RequestPut(put)),
        failure: op(pb::request_op::Request::RequestRange(get)),
    }
}
