//! Who may call which method while authentication is on, and how current the users and roles must
//! be that decide it.

use std::sync::atomic::Ordering;

use api::service::Rpc;

use super::{Next, Result, reject_learner, submit};
use crate::State;
use crate::call::CallInfo;
use crate::reactor_state::{ReactorState, ReadOp};
use crate::task::internal_client::is_step;

/// What a method requires of its caller before its handler begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequiredAccess {
    /// Nothing. The caller's token is not looked at, even if it is invalid.
    Nothing,
    /// The permissions depend on the keys or on the rest of the request. The handler checks them,
    /// or the apply thread when it applies the change. The handler also rejects an invalid token.
    Permissions,
    /// The caller must be authenticated.
    User,
    /// The caller must be authenticated as a user who exists.
    // DIFF(etcd): etcd lets the certificate of a deleted user grant, renew and revoke leases.
    ExistingUser,
    /// The caller must have the root role.
    Root,
}

/// What each method requires, as in etcd. There is no default, so that a new method is not served
/// until it is listed here.
pub(crate) const fn required_access(rpc: Rpc) -> RequiredAccess {
    match rpc {
        Rpc::KvRange
        | Rpc::KvRangeStream
        | Rpc::KvPut
        | Rpc::KvDeleteRange
        | Rpc::KvTxn
        | Rpc::Watch
        | Rpc::LeaseKeepAlive
        | Rpc::LeaseLeases
        | Rpc::ClusterMemberAdd
        | Rpc::MaintenanceAlarm
        | Rpc::AuthEnable
        | Rpc::AuthDisable
        | Rpc::AuthStatus
        | Rpc::AuthUserAdd
        | Rpc::AuthUserGet
        | Rpc::AuthUserList
        | Rpc::AuthUserDelete
        | Rpc::AuthUserChangePassword
        | Rpc::AuthUserGrantRole
        | Rpc::AuthUserRevokeRole
        | Rpc::AuthRoleAdd
        | Rpc::AuthRoleGet
        | Rpc::AuthRoleList
        | Rpc::AuthRoleDelete
        | Rpc::AuthRoleGrantPermission
        | Rpc::AuthRoleRevokePermission => RequiredAccess::Permissions,
        Rpc::ClusterMemberList | Rpc::MaintenanceStatus => RequiredAccess::User,
        Rpc::LeaseGrant | Rpc::LeaseRevoke | Rpc::LeaseTimeToLive => RequiredAccess::ExistingUser,
        Rpc::KvCompact
        | Rpc::ClusterMemberRemove
        | Rpc::ClusterMemberUpdate
        | Rpc::ClusterMemberPromote
        | Rpc::MaintenanceDefragment
        | Rpc::MaintenanceHash
        | Rpc::MaintenanceHashKv
        | Rpc::MaintenanceSnapshot
        | Rpc::MaintenanceMoveLeader
        | Rpc::MaintenanceDowngrade => RequiredAccess::Root,
        // These consist of internal calls, which are made for the same caller and are checked
        // themselves.
        Rpc::Lock
        | Rpc::LockUnlock
        | Rpc::ElectionCampaign
        | Rpc::ElectionProclaim
        | Rpc::ElectionLeader
        | Rpc::ElectionObserve
        | Rpc::ElectionResign => RequiredAccess::Nothing,
        Rpc::Authenticate
        | Rpc::HealthCheck
        | Rpc::HealthList
        | Rpc::HealthWatch
        | Rpc::ServerReflectionInfo => RequiredAccess::Nothing,
        #[cfg(feature = "interop")]
        _ => RequiredAccess::Nothing,
    }
}

/// Whether a member must catch up with the cluster before it checks a caller.
// DIFF(etcd): etcd never does, so a revoked user can act through a member that lags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CatchUp {
    /// No, because the member's lag gives the caller nothing.
    Never,
    /// Only while it [can expect to succeed](confirms_rescues). Operators need the method without a
    /// quorum, and it changes no replicated state.
    IfPossible,
    /// Only if the caller is denied, or the leader does not confirm that the member's users and
    /// roles are current. The handler must do nothing but propose the request.
    IfOutdated,
    /// Yes. The method needs a quorum in any case.
    Always,
}

/// The rule for each method. One that is not listed gets the strictest.
const fn catch_up(rpc: Rpc) -> CatchUp {
    match rpc {
        // Apply rejects an entry whose user was identified at an old auth revision. For other
        // entries it ignores that revision, or checks nothing at all.
        Rpc::KvPut | Rpc::KvDeleteRange | Rpc::KvTxn => CatchUp::Never,
        // These are checked when the data is read, by users and roles that are at least as new. A
        // watcher is checked at each event.
        Rpc::KvRange
        | Rpc::KvRangeStream
        | Rpc::Watch
        | Rpc::LeaseTimeToLive
        | Rpc::LeaseLeases
        | Rpc::ClusterMemberList => CatchUp::Never,
        // The leader turns back a keep-alive that outdated users and roles have permitted.
        Rpc::LeaseKeepAlive => CatchUp::Never,
        // The first shows that a member lags, and the second needs no user.
        Rpc::MaintenanceStatus | Rpc::AuthStatus => CatchUp::Never,
        Rpc::MaintenanceDefragment
        | Rpc::MaintenanceHash
        | Rpc::MaintenanceHashKv
        | Rpc::MaintenanceSnapshot
        | Rpc::MaintenanceMoveLeader => CatchUp::IfPossible,
        Rpc::LeaseGrant
        | Rpc::LeaseRevoke
        | Rpc::KvCompact
        | Rpc::MaintenanceAlarm
        | Rpc::AuthEnable
        | Rpc::AuthDisable
        | Rpc::AuthUserGet
        | Rpc::AuthUserList
        | Rpc::AuthUserDelete
        | Rpc::AuthUserGrantRole
        | Rpc::AuthUserRevokeRole
        | Rpc::AuthRoleAdd
        | Rpc::AuthRoleGet
        | Rpc::AuthRoleList
        | Rpc::AuthRoleDelete
        | Rpc::AuthRoleRevokePermission => CatchUp::IfOutdated,
        _ => CatchUp::Always,
    }
}

/// Whether a member catches up before it permits an operation that must also work without a quorum.
/// A learner does not, because no election tells it that its leader is gone. Nor does a member
/// that cannot store or apply, whose operator needs these methods most.
pub(crate) fn confirms_rescues(state: &State) -> bool {
    state.has_leader() && !state.is_learner.load(Ordering::Relaxed) && !state.is_stalling()
}

/// Rejects an RPC that the user may not make. Returns `Some` if the RPC must wait until this member
/// has caught up, after which it is [checked](check) and handled, or if it has been proposed.
///
/// It waits if [`catch_up`] says so, or if another member may have issued the token a moment ago.
/// This happens only once, so that no client can make it wait for an entry that does not come.
pub(super) fn authorize(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
) -> Result<Option<Next>> {
    if required_access(call.rpc) == RequiredAccess::Nothing {
        return Ok(None);
    }
    let rule = match catch_up(call.rpc) {
        _ if !reactor.users.may_be_enabled() => CatchUp::Never,
        // The call to which a step belongs has caught up, except for a lock that needs a lease.
        _ if is_step(call.key) && call.rpc != Rpc::LeaseGrant => CatchUp::Never,
        rule => rule,
    };
    let needs_quorum = matches!(rule, CatchUp::IfOutdated | CatchUp::Always);
    let is_served_by_learner = matches!(
        call.rpc,
        Rpc::KvRange
            | Rpc::MaintenanceStatus
            | Rpc::MaintenanceSnapshot
            | Rpc::MaintenanceDefragment
    );
    if !is_served_by_learner && (reactor.users.is_enabled() || needs_quorum) {
        reject_learner(reactor)?;
    }
    if rule == CatchUp::IfPossible && confirms_rescues(&reactor.link.state) {
        return submit::read_request(reactor, call, request, ReadOp::Rescue).map(Some);
    }
    if rule == CatchUp::IfOutdated
        && let Some(next) = propose_checked(reactor, call, request)
    {
        return Ok(Some(next));
    }
    if needs_quorum || reactor.users.is_behind_token(call.credentials) {
        return submit::read_request(reactor, call, request, ReadOp::Retry).map(Some);
    }
    check(reactor, call).map(|()| None)
}

/// Proposes a request on the condition that the users and roles which permit it are current.
/// Returns `None` if it is not proposed, which may be because they are not.
fn propose_checked(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Option<Next> {
    let call = CallInfo { checked_at: reactor.users.current_at()?, ..*call };
    if reactor.users.is_behind_token(call.credentials) {
        return None;
    }
    check(reactor, &call).and_then(|()| super::handle(reactor, &call, request)).ok()
}

/// Checks [`required_access`] by the users and roles that this member has now.
pub(super) fn check(reactor: &mut ReactorState, call: &CallInfo) -> Result<()> {
    match required_access(call.rpc) {
        RequiredAccess::Nothing | RequiredAccess::Permissions => {}
        RequiredAccess::User => reactor.users.check_identified(call.credentials)?,
        RequiredAccess::ExistingUser => reactor.users.check_existing(call.credentials)?,
        RequiredAccess::Root => reactor.users.check_admin(call.credentials)?,
    }
    Ok(())
}
