//! What a member serves while its data is wrong, or may be.

use api::service::Rpc;
use api::{Code, Status};

use crate::State;

const OUTVOTED: &str = "etcdserver: this member's data differs from that of a majority; use another member, and see `etcdctl doctor`";
const DISPUTED: &str = "etcdserver: the members have different data, and no majority decides; start the voters that are down, or see `etcdctl doctor`";

/// Why the member refuses requests, and is not healthy.
pub(crate) fn reason(state: &State) -> Option<&'static str> {
    state.withholds_data().then(|| if state.is_outvoted() { OUTVOTED } else { DISPUTED })
}

/// Fails if the member withholds its data, unless operators need the method to find and replace the
/// wrong member. The code makes clients try another endpoint.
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
    // In a tie, no other member may be able to give a snapshot, or to keep a lease alive.
    let is_served_in_tie = matches!(rpc, Rpc::LeaseKeepAlive | Rpc::MaintenanceSnapshot);
    match reason(state) {
        Some(reason) if !is_served && (state.is_outvoted() || !is_served_in_tie) => {
            Err(Status::fixed(Code::Unavailable, reason))
        }
        _ => Ok(()),
    }
}
