//! What a member serves while a majority contradicts its data.

use api::service::Rpc;
use api::{Code, Status};

use crate::State;

/// Why the member refuses a request, and is not healthy.
pub(crate) const OUTVOTED: &str = "etcdserver: this member's data differs from that of a majority; use another member, and see `etcdctl doctor`";

/// Fails if the member is outvoted, unless operators need the method to find and replace it. None
/// of those returns or changes a key. The code makes clients try another endpoint.
pub(crate) fn check(state: &State, rpc: Rpc) -> Result<(), Status> {
    let is_served = matches!(
        rpc,
        Rpc::Authenticate
            | Rpc::ClusterMemberAdd
            | Rpc::ClusterMemberList
            | Rpc::ClusterMemberPromote
            | Rpc::ClusterMemberRemove
            | Rpc::ClusterMemberUpdate
            | Rpc::HealthCheck
            | Rpc::HealthList
            | Rpc::HealthWatch
            | Rpc::KvCompact
            | Rpc::MaintenanceAlarm
            | Rpc::MaintenanceHashKv
            | Rpc::MaintenanceStatus
            | Rpc::ServerReflectionInfo
    );
    if is_served || !state.is_outvoted() {
        return Ok(());
    }
    Err(Status::fixed(Code::Unavailable, OUTVOTED))
}
