//! Chooses statuses after which clients do not retry a write that may have taken effect.

use std::time::Duration;

use api::service::{Kind, Rpc};
use api::{Code, Error};

/// How late a client's timer may fire. A cgroup's CPU limit pauses a process for up to this long.
const CLIENT_TIMER_DELAY: Duration = Duration::from_millis(100);

/// Whether clientv3 retries every unary call after this code, even a write, as long as the call's
/// context has not ended.
#[must_use]
pub fn is_context_error(code: Code) -> bool {
    matches!(code, Code::Canceled | Code::DeadlineExceeded)
}

/// Whether this method may mutate state, and so must not execute twice.
#[must_use]
pub fn may_write(rpc: Rpc) -> bool {
    match rpc {
        Rpc::KvRange
        | Rpc::LeaseTimeToLive
        | Rpc::LeaseLeases
        | Rpc::ClusterMemberList
        | Rpc::MaintenanceStatus
        | Rpc::MaintenanceHash
        | Rpc::MaintenanceHashKv
        | Rpc::Authenticate
        | Rpc::AuthStatus
        | Rpc::AuthUserGet
        | Rpc::AuthUserList
        | Rpc::AuthRoleGet
        | Rpc::AuthRoleList
        | Rpc::ElectionLeader
        | Rpc::HealthCheck
        | Rpc::HealthList => false,
        _ => rpc.method().kind == Kind::Unary,
    }
}

/// The error for a call whose deadline has passed, if the server does not know how far the call has
/// progressed.
///
/// The client may still be waiting, because its clock is slower or it has rounded the timeout down.
/// So a write must not get a [context error](is_context_error).
// DIFF(etcd): grpc-go resets the stream with CANCEL, after which such a client retries the write.
#[must_use]
pub fn deadline_error(rpc: Rpc) -> Error {
    if may_write(rpc) { Error::Timeout } else { Error::ContextDeadlineExceeded }
}

/// How long after its deadline a call gets the [`deadline_error`]. Applications expect their own
/// context error from a lock or a write that times out, so their timer should fire first.
#[must_use]
pub fn deadline_grace(rpc: Rpc) -> Duration {
    if may_write(rpc) { CLIENT_TIMER_DELAY } else { Duration::ZERO }
}
