//! Who may call which method while authentication is on.

use api::service::Rpc;

use super::{Next, Result, reject_learner, submit};
use crate::call::CallInfo;
use crate::call::users::UnknownUser;
use crate::reactor_state::{ReactorState, ReadOp};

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
        Rpc::LeaseGrant
        | Rpc::LeaseRevoke
        | Rpc::LeaseTimeToLive
        | Rpc::ClusterMemberList
        | Rpc::MaintenanceStatus => RequiredAccess::User,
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

/// Rejects an RPC that the user may not make. Returns `Some` if the user is not known yet, and the
/// RPC must wait. `has_caught_up` says that this member has applied everything that was committed
/// when the request came.
///
/// Another member may have issued a token a moment ago that this member does not know yet. Then the
/// request is handled again when this member has caught up. This happens only once, so that no
/// client can make it wait for an entry that does not come.
pub(crate) fn authorize(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
    has_caught_up: bool,
) -> Result<Option<Next>> {
    let required = required_access(call.rpc);
    if required == RequiredAccess::Nothing {
        return Ok(None);
    }
    let is_served_by_learner = matches!(
        call.rpc,
        Rpc::KvRange
            | Rpc::MaintenanceStatus
            | Rpc::MaintenanceSnapshot
            | Rpc::MaintenanceDefragment
    );
    if !is_served_by_learner {
        reject_learner(reactor)?;
    }
    if reactor.users.identify(call.credentials) == Err(UnknownUser::NotYetKnown) && !has_caught_up {
        return submit::read_request(reactor, call, request, ReadOp::Retry).map(Some);
    }
    match required {
        RequiredAccess::Nothing | RequiredAccess::Permissions => {}
        RequiredAccess::User => reactor.users.check_identified(call.credentials)?,
        RequiredAccess::Root => reactor.users.check_admin(call.credentials)?,
    }
    Ok(None)
}
