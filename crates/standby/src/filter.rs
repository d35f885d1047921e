//! Which RPCs a member serves, if it has `--standby` or has learned of a failover.
//!
//! A standby opens its ports before it has heard from a leader, and keeps them open when it is
//! partitioned. Its RBAC state is then as stale as its keys, so every RPC passes this gate before
//! its caller's permissions are checked.

use std::time::Duration;

use api::service::Rpc;
use known_bugs::known_bug;

use crate::Lag;

/// What an RPC needs of the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requirement {
    /// Nothing. Operators make the RPC to find out what is wrong.
    Nothing,
    /// A member that serves clients, however old its data is.
    Service,
    /// The response comes from a quorum, but the member's local RBAC state may authorise the
    /// caller.
    Quorum,
    /// The response comes from the member's local data.
    LocalData,
}

impl Requirement {
    /// What a method needs. `is_serializable` says that a range or a transaction needs no quorum. A
    /// method that is not listed here needs [`Requirement::LocalData`], which is the strictest.
    #[must_use]
    pub fn of(rpc: Rpc, is_serializable: bool) -> Self {
        if known_bug!("standby-uses-stale-auth") {
            return match rpc {
                Rpc::MaintenanceStatus | Rpc::ServerReflectionInfo => Self::Nothing,
                Rpc::KvRange | Rpc::KvRangeStream | Rpc::KvTxn if is_serializable => {
                    Self::LocalData
                }
                _ => Self::Service,
            };
        }
        match rpc {
            Rpc::MaintenanceStatus | Rpc::ServerReflectionInfo => Self::Nothing,
            Rpc::KvRange | Rpc::KvRangeStream | Rpc::KvTxn if is_serializable => Self::LocalData,
            // The endpoint `/standby` shows the members to the same callers.
            Rpc::ClusterMemberList | Rpc::HealthCheck | Rpc::HealthList | Rpc::HealthWatch => {
                Self::Service
            }
            // These always begin with a linearizable read.
            Rpc::Authenticate | Rpc::AuthRoleGrantPermission => Self::Service,
            // These consist of other RPCs, each of which passes the gate.
            Rpc::Lock
            | Rpc::LockUnlock
            | Rpc::ElectionCampaign
            | Rpc::ElectionProclaim
            | Rpc::ElectionLeader
            | Rpc::ElectionObserve
            | Rpc::ElectionResign => Self::Service,
            Rpc::KvRange
            | Rpc::KvRangeStream
            | Rpc::KvTxn
            | Rpc::KvPut
            | Rpc::KvDeleteRange
            | Rpc::KvCompact
            | Rpc::LeaseGrant
            | Rpc::LeaseRevoke
            | Rpc::LeaseKeepAlive
            | Rpc::LeaseTimeToLive
            | Rpc::ClusterMemberAdd
            | Rpc::ClusterMemberRemove
            | Rpc::ClusterMemberUpdate
            | Rpc::ClusterMemberPromote
            | Rpc::MaintenanceAlarm
            | Rpc::MaintenanceDowngrade => Self::Quorum,
            // RBAC queries go through the Raft log, too.
            _ if rpc.method().service == "etcdserverpb.Auth" => Self::Quorum,
            _ => Self::LocalData,
        }
    }
}

/// Whether a member that a failover has fenced serves this method to a client that asks for its
/// outdated data, as `etcdctl standby lost` does. None of them changes the store.
#[must_use]
pub fn reads_outdated_data(rpc: Rpc) -> bool {
    matches!(rpc, Rpc::Authenticate | Rpc::ClusterMemberList | Rpc::KvRange | Rpc::Watch)
}

/// How an RPC is handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterDecision {
    /// It is handled now.
    Now,
    /// It waits for a linearizable read, and is then handled without passing the gate again.
    AfterRead,
    /// It fails with the code `Unavailable`, which makes clients try another endpoint.
    Denied(Denial),
}

/// Why a member does not serve an RPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    /// It has not caught up since startup.
    #[error(
        "etcdserver: this member has not caught up with a quorum since its start; use another member"
    )]
    Starting,
    /// It is a learner that may exceed its staleness bound.
    #[error(
        "etcdserver: this standby may be further behind than --standby-max-staleness; use another member"
    )]
    Stale,
    /// See [`FailoverDetector::is_superseded`](crate::FailoverDetector::is_superseded).
    #[error(
        "etcdserver: another cluster has taken over from this member's; use the members of the new cluster, and see `etcdctl standby status`"
    )]
    Superseded,
}

/// The member's current state.
#[derive(Clone, Copy, Debug)]
pub struct RequestFilter {
    /// Set with `--standby`.
    pub lag: Option<Lag>,
    /// The present time for the methods of `lag`.
    pub now: Duration,
    /// See [`FailoverDetector::is_superseded`](crate::FailoverDetector::is_superseded).
    pub is_superseded: bool,
    /// Whether it has applied the Raft log that it found at startup, the cluster knows its name,
    /// self-healing lets it serve, and failover detection [has
    /// run](crate::FailoverDetector::has_looked).
    pub has_started: bool,
    /// Whether its own list has it as a learner.
    pub is_learner: bool,
    /// Whether it knows a leader.
    pub has_leader: bool,
}

impl RequestFilter {
    /// Decides whether to serve an RPC.
    #[must_use]
    pub fn judge(&self, need: Requirement) -> FilterDecision {
        if need == Requirement::Nothing {
            return FilterDecision::Now;
        }
        if self.is_superseded {
            return FilterDecision::Denied(Denial::Superseded);
        }
        let Some(lag) = self.lag else { return FilterDecision::Now };
        if !self.has_started {
            return FilterDecision::Denied(Denial::Starting);
        }
        let is_fresh_enough = match need {
            Requirement::Nothing | Requirement::Service => true,
            _ if !self.is_learner => lag.has_been_current(),
            Requirement::Quorum => lag.is_recently_confirmed(self.now),
            Requirement::LocalData => lag.is_within_bound(self.now),
        };
        if is_fresh_enough {
            FilterDecision::Now
        } else if need == Requirement::Quorum || (self.has_leader && !lag.has_been_current()) {
            FilterDecision::AfterRead
        } else {
            FilterDecision::Denied(if self.is_learner { Denial::Stale } else { Denial::Starting })
        }
    }
}
