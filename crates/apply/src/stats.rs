//! Counters for metrics.

use api::request::{DeleteRangeRequestRef, PutRequestRef};

/// The names under which requests are counted, as in etcd's metrics.
pub const OPS: [&str; 30] = [
    "Range",
    "Put",
    "DeleteRange",
    "Txn",
    "Compaction",
    "LeaseGrant",
    "LeaseRevoke",
    "LeaseCheckpoint",
    "Alarm",
    "ClusterVersionSet",
    "ClusterMemberAttrSet",
    "DowngradeInfoSet",
    "DowngradeVersionTest",
    "Authenticate",
    "AuthEnable",
    "AuthDisable",
    "AuthUserAdd",
    "AuthUserDelete",
    "AuthUserGet",
    "AuthUserChangePassword",
    "AuthUserGrantRole",
    "AuthUserRevokeRole",
    "AuthUserList",
    "AuthRoleAdd",
    "AuthRoleDelete",
    "AuthRoleGet",
    "AuthRoleGrantPermission",
    "AuthRoleRevokePermission",
    "AuthRoleList",
    "AuthStatus",
];

/// The operations of one store transaction, as etcd counts them. A single put is a transaction too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Operations {
    pub(crate) ranges: u64,
    pub(crate) puts: u64,
    pub(crate) put_bytes: u64,
    pub(crate) deletes: u64,
}

impl Operations {
    /// Adds a put, and a range if the put has to read the previous key-value pair.
    pub(crate) fn put(mut self, request: &PutRequestRef<'_>) -> Self {
        self.puts += 1;
        self.put_bytes += (request.key.len() + request.value.len()) as u64;
        self.ranges += u64::from(needs_prev(request));
        self
    }

    /// Adds a delete, and a range if the deleted records were requested.
    pub(crate) fn delete(mut self, request: &DeleteRangeRequestRef<'_>) -> Self {
        self.deletes += 1;
        self.ranges += u64::from(request.prev_kv);
        self
    }
}

/// Whether etcd reads the key before this put.
pub(crate) fn needs_prev(request: &PutRequestRef<'_>) -> bool {
    request.prev_kv || request.ignore_value || request.ignore_lease
}

/// Counters since the start of the process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Ranges made while applying requests, including those of compares.
    pub ranges: u64,
    /// Puts, including those in transactions.
    pub puts: u64,
    /// Deletes, including those in transactions and one for each key of a revoked lease.
    pub deletes: u64,
    /// Store transactions with more than one of these operations.
    pub txns: u64,
    /// Bytes of keys and values in puts.
    pub put_bytes: u64,
    /// Events handed to the watch hub.
    pub events: u64,
    /// Leases granted.
    pub leases_granted: u64,
    /// Leases revoked.
    pub leases_revoked: u64,
    /// Leases that were revoked because this member has found them expired.
    pub leases_expired: u64,
    /// Changes of members or of the cluster version.
    pub cluster_changes: u64,
    /// Transactions whose puts are all in nested ones, whether they were applied or rejected.
    pub hidden_puts: u64,
    /// Changes of alarms.
    pub alarm_changes: u64,
    /// Calls of [`crate::Applier::tick`] in which a compaction made progress.
    pub compaction_steps: u64,
    /// The compaction steps that pruned the key index.
    pub index_prunes: u64,
    /// Applied requests by position in [`OPS`]: failed ones, then successful ones.
    ops: [[u64; 2]; OPS.len()],
}

impl Stats {
    /// Counts a store transaction.
    pub(crate) fn count(&mut self, operations: &Operations) {
        self.ranges += operations.ranges;
        self.puts += operations.puts;
        self.put_bytes += operations.put_bytes;
        self.deletes += operations.deletes;
        self.txns += u64::from(operations.ranges + operations.puts + operations.deletes > 1);
    }

    /// Counts an applied request with this name.
    pub(crate) fn count_op(&mut self, name: &str, succeeded: bool) {
        if let Some(op) = OPS.iter().position(|op| *op == name) {
            self.ops[op][usize::from(succeeded)] += 1;
        }
    }

    /// How many requests were applied since `last`, by name and success.
    pub fn newer_than(&self, last: &Self) -> impl Iterator<Item = (u64, (&'static str, bool))> {
        OPS.iter().zip(self.ops).zip(last.ops).flat_map(|((op, now), last)| {
            [(now[0] - last[0], (*op, false)), (now[1] - last[1], (*op, true))]
                .into_iter()
                .filter(|(count, _)| *count > 0)
        })
    }
}

#[cfg(test)]
mod tests {
    use api::internal::OpRef;

    use super::*;

    #[test]
    fn each_kind_of_request_is_counted_under_a_name_of_its_own() {
        let ops = (0..10_000).filter_map(|number| OpRef::new(number, &[]));
        let mut stats = Stats::default();
        ops.for_each(|op| stats.count_op(crate::op_name(op), true));
        let counts: Vec<_> = stats.newer_than(&Stats::default()).collect();
        assert_eq!(counts, OPS.map(|name| (1, (name, true))));
        assert!(OPS.contains(&"AuthStatus"));
    }
}
