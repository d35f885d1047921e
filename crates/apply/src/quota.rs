//! The cost of requests against the backend's quota, as etcd estimates it.

use api::etcdserverpb as pb;
use api::txn::{CommittedOp, CommittedTxn};
use pb::request_op::Request;

/// The estimated size of a key's metadata.
const KEY_OVERHEAD: u64 = 256;

/// The cost of a lease.
pub const LEASE_COST: u64 = 64;

/// The cost of a put.
#[must_use]
pub fn put_cost(key: &[u8], value: &[u8]) -> u64 {
    KEY_OVERHEAD + key.len() as u64 + value.len() as u64
}

/// The cost of a transaction: that of the more expensive branch, including nested transactions.
#[must_use]
pub fn txn_cost(request: &pb::TxnRequest) -> u64 {
    branch_cost(&request.success).max(branch_cost(&request.failure))
}

/// Like [`txn_cost`], for a transaction from the Raft log, which may be deeply nested.
pub(crate) fn committed_txn_cost(txns: &[CommittedTxn<'_>]) -> u64 {
    let mut costs = vec![0; txns.len()];
    // A nested transaction comes after the one that contains it.
    for (position, txn) in txns.iter().enumerate().rev() {
        let cost = |ops: &[CommittedOp<'_>]| -> u64 {
            ops.iter()
                .map(|op| match op {
                    CommittedOp::Put(put) => put_cost(put.key, put.value),
                    CommittedOp::Txn(inner) => costs[*inner],
                    _ => 0,
                })
                .sum()
        };
        costs[position] = cost(&txn.success).max(cost(&txn.failure));
    }
    costs.first().copied().unwrap_or(0)
}

fn branch_cost(ops: &[pb::RequestOp]) -> u64 {
    ops.iter()
        .map(|op| match &op.request {
            Some(Request::RequestPut(put)) => put_cost(&put.key, &put.value),
            Some(Request::RequestTxn(nested)) => txn_cost(nested),
            _ => 0,
        })
        .sum()
}

/// Whether a backend of `size` bytes stays within the quota with `cost` more. A request without
/// cost always fits.
#[must_use]
pub fn has_room(quota: Option<u64>, size: u64, cost: u64) -> bool {
    match quota {
        Some(quota) if cost > 0 => size.saturating_add(cost) < quota,
        _ => true,
    }
}
