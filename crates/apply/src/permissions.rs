//! Permission checks for committed requests, as in etcd's `authApplierV3`.

use api::internal::{InternalRequestRef, OpRef};
use api::request::{DeleteRangeRequestRef, PutRequestRef};
use api::txn::{CommittedOp, CommittedTxn};
use api::{Error, etcdserverpb as pb};
use auth::{Access, Checks, Identity};
use cluster::Version;
use cluster::releases::REVERSED_RANGE;
use known_bugs::known_bug;
use prost::Message;

use crate::Applier;
use crate::execute::DecodeFailure;

impl Applier {
    /// Rejects requests that change or list users and roles, unless root makes them.
    pub(crate) fn check_admin(
        &self,
        request: &InternalRequestRef<'_>,
        op: OpRef<'_>,
    ) -> Result<(), Error> {
        let is_for_admin = matches!(
            op,
            OpRef::AuthEnable(_)
                | OpRef::AuthDisable(_)
                | OpRef::AuthUserAdd(_)
                | OpRef::AuthUserDelete(_)
                | OpRef::AuthUserChangePassword(_)
                | OpRef::AuthUserGrantRole(_)
                | OpRef::AuthUserRevokeRole(_)
                | OpRef::AuthUserList(_)
                | OpRef::AuthRoleAdd(_)
                | OpRef::AuthRoleDelete(_)
                | OpRef::AuthRoleGrantPermission(_)
                | OpRef::AuthRoleRevokePermission(_)
                | OpRef::AuthRoleList(_)
        );
        if is_for_admin { self.checks(request).admin() } else { Ok(()) }
    }

    /// Whether the user may read and change the keys of a request. `txns` is the decoded
    /// transaction, if the request is one.
    ///
    /// DIFF(etcd): in etcd, each member also logs a rejection.
    ///
    /// # Errors
    /// If the request cannot be decoded.
    pub(crate) fn check_permissions(
        &self,
        request: &InternalRequestRef<'_>,
        op: OpRef<'_>,
        txns: &[CommittedTxn<'_>],
    ) -> Result<Result<(), Error>, DecodeFailure> {
        if !self.auth().is_enabled() {
            return Ok(Ok(()));
        }
        let checks = self.checks(request);
        let leases = self.lessor.table();
        let version = self.cluster.version();
        Ok(match op {
            OpRef::Put(message) => check_put(&checks, &leases, &PutRequestRef::decode(message)?),
            OpRef::DeleteRange(message) => check_delete(
                &with_range_rules(checks, version),
                &DeleteRangeRequestRef::decode(message)?,
            ),
            OpRef::Txn(_) => check_txns(&with_range_rules(checks, version), &leases, txns),
            OpRef::LeaseRevoke(message) => {
                let id = pb::LeaseRevokeRequest::decode(message)?.id;
                check_keys(&checks, &leases, id, Access::Write)
            }
            OpRef::AuthUserGet(message) => {
                let is_callers_own =
                    pb::AuthUserGetRequest::decode(message)?.name.as_bytes() == request.username;
                if is_callers_own { Ok(()) } else { checks.admin() }
            }
            OpRef::AuthRoleGet(message) => {
                let is_callers_own =
                    checks.has_role(&pb::AuthRoleGetRequest::decode(message)?.role);
                if is_callers_own { Ok(()) } else { checks.admin() }
            }
            _ => Ok(()),
        })
    }

    /// Whether the user may read the keys of all leases.
    pub(crate) fn check_leases(&self, identity: &Identity) -> Result<(), Error> {
        let checks = checks_of(self.auth(), identity)?;
        if checks.admin().is_ok() {
            return Ok(());
        }
        let leases = self.lessor.table();
        leases.ids().try_for_each(|id| check_keys(&checks, &leases, id, Access::Read))
    }

    fn checks<'a>(&'a self, request: &InternalRequestRef<'a>) -> Checks<'a> {
        self.auth().checks_of_entry(request.username, request.auth_revision)
    }
}

/// Checks a transaction that writes as apply would, if it had these users and leases, and this
/// cluster version.
///
/// # Errors
/// etcd's error for the rejection.
pub fn check_write_txn(
    users: &auth::Reader,
    identity: &Identity,
    leases: &lease::Table,
    version: Option<Version>,
    txns: &[CommittedTxn<'_>],
) -> Result<(), Error> {
    let checks = users.checks(&identity.name, identity.revision);
    check_txns(&with_range_rules(checks, version), leases, txns)
}

/// Checks inverted ranges by the rule of the etcd release that matches the cluster version.
///
/// DIFF(etcd): 3.7 uses its own rule in a cluster of an older version too, and then differs from
/// the older members.
fn with_range_rules(checks: Checks<'_>, version: Option<Version>) -> Checks<'_> {
    if REVERSED_RANGE.concerns(version) { checks.before_3_7() } else { checks }
}

/// Nested transactions have their own entries in the list, so all are checked, however deep they
/// are. The order of the checks does not matter, because every rejection of a user has the same
/// error.
fn check_txns(
    checks: &Checks<'_>,
    leases: &lease::Table,
    txns: &[CommittedTxn<'_>],
) -> Result<(), Error> {
    if known_bug!("nested-txn-unchecked") {
        return txns.first().map_or(Ok(()), |txn| check_txn(checks, leases, txn));
    }
    txns.iter().try_for_each(|txn| check_txn(checks, leases, txn))
}

fn check_txn(
    checks: &Checks<'_>,
    leases: &lease::Table,
    txn: &CommittedTxn<'_>,
) -> Result<(), Error> {
    for compare in &txn.compare {
        checks.keys(Access::Read, &compare.key, &compare.range_end)?;
    }
    txn.success.iter().chain(&txn.failure).try_for_each(|op| match op {
        CommittedOp::Range(range) => checks.keys(Access::Read, range.key, range.range_end),
        CommittedOp::Put(put) => {
            if known_bug!("txn-put-unchecked") {
                return checks.keys(Access::Write, put.key, &[]);
            }
            check_put(checks, leases, put)
        }
        CommittedOp::DeleteRange(delete) => check_delete(checks, delete),
        CommittedOp::Empty | CommittedOp::Txn(_) => Ok(()),
    })
}

/// Checks a put. A key may only be attached to a lease by a user who could also revoke the lease,
/// which needs write permission for all its keys.
fn check_put(
    checks: &Checks<'_>,
    leases: &lease::Table,
    put: &PutRequestRef<'_>,
) -> Result<(), Error> {
    checks.keys(Access::Write, put.key, &[])?;
    check_keys(checks, leases, put.lease, Access::Write)?;
    if put.prev_kv { checks.keys(Access::Read, put.key, &[]) } else { Ok(()) }
}

/// Checks whether a user may read or write all keys of a lease. A lease that does not exist passes.
///
/// # Errors
/// etcd's error for the rejection.
pub fn check_lease(
    users: &auth::Reader,
    identity: &Identity,
    leases: &lease::Table,
    id: i64,
    access: Access,
) -> Result<(), Error> {
    check_keys(&checks_of(users, identity)?, leases, id, access)
}

/// The checks for a request that does not go through Raft, which must name a user.
fn checks_of<'a>(users: &'a auth::Reader, identity: &'a Identity) -> Result<Checks<'a>, Error> {
    if users.is_enabled() && identity.is_nobody() {
        return Err(Error::UserEmpty);
    }
    Ok(users.checks(&identity.name, identity.revision))
}

fn check_keys(
    checks: &Checks<'_>,
    leases: &lease::Table,
    id: i64,
    access: Access,
) -> Result<(), Error> {
    if leases.get(id).is_none() {
        return Ok(());
    }
    checks.each_key(access, |from| leases.next_key(id, from))
}

fn check_delete(checks: &Checks<'_>, delete: &DeleteRangeRequestRef<'_>) -> Result<(), Error> {
    checks.keys(Access::Write, delete.key, delete.range_end)?;
    if delete.prev_kv { checks.keys(Access::Read, delete.key, delete.range_end) } else { Ok(()) }
}
