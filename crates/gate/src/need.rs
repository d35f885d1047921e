//! What each kind of request needs of a member.

use api::service::Rpc;
use audit::Service;
use known_bugs::known_bug;

/// What a request needs of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Need {
    /// How current a standby must be.
    pub freshness: Freshness,
    /// The most restricted service that includes the request.
    pub tolerates: Service,
    /// Whether a fenced member serves it.
    pub tolerates_fencing: bool,
}

impl Need {
    /// Operators make such a request to find out what is wrong.
    pub const NOTHING: Self =
        Self { freshness: Freshness::Any, tolerates: Service::Outvoted, tolerates_fencing: true };
    /// A check of the data alone.
    pub const RIGHT_DATA: Self = Self { tolerates: Service::Full, ..Self::NOTHING };
    /// The most that a request can need.
    pub const LOCAL_DATA: Self = Self {
        freshness: Freshness::LocalData,
        tolerates: Service::Full,
        tolerates_fencing: false,
    };

    /// What a method needs. `is_serializable` says that a range or a transaction needs no quorum.
    #[must_use]
    pub fn of(rpc: Rpc, is_serializable: bool) -> Self {
        let freshness = Freshness::of(rpc, is_serializable);
        let tolerates = match rpc {
            // Operators need these to find and replace the wrong member.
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
            | Rpc::ServerReflectionInfo => Service::Outvoted,
            Rpc::LeaseKeepAlive | Rpc::MaintenanceSnapshot => Service::Tied,
            _ => Service::Full,
        };
        Self { freshness, tolerates, tolerates_fencing: freshness == Freshness::Any }
    }

    /// The need of a client that asks a fenced member for its outdated data, as `etcdctl standby
    /// lost` does. None of these methods changes the store.
    #[must_use]
    pub fn accepting_outdated_data(mut self, rpc: Rpc) -> Self {
        self.tolerates_fencing |=
            matches!(rpc, Rpc::Authenticate | Rpc::ClusterMemberList | Rpc::KvRange | Rpc::Watch);
        self
    }
}

/// How current a standby must be for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// It may still be starting.
    Any,
    /// It must have started, however old its data is.
    Started,
    /// The response comes from a quorum, but the member's own users may authorise the caller.
    Quorum,
    /// The response comes from the member's own data.
    LocalData,
}

impl Freshness {
    /// A method that is not listed here gets the strictest.
    fn of(rpc: Rpc, is_serializable: bool) -> Self {
        if known_bug!("standby-uses-stale-auth") {
            return match rpc {
                Rpc::MaintenanceStatus | Rpc::ServerReflectionInfo => Self::Any,
                Rpc::KvRange | Rpc::KvRangeStream | Rpc::KvTxn if is_serializable => {
                    Self::LocalData
                }
                _ => Self::Started,
            };
        }
        match rpc {
            Rpc::MaintenanceStatus | Rpc::ServerReflectionInfo => Self::Any,
            Rpc::KvRange | Rpc::KvRangeStream | Rpc::KvTxn if is_serializable => Self::LocalData,
            // The endpoint `/standby` shows the members to the same callers.
            Rpc::ClusterMemberList | Rpc::HealthCheck | Rpc::HealthList | Rpc::HealthWatch => {
                Self::Started
            }
            // These always begin with a linearizable read.
            Rpc::Authenticate | Rpc::AuthRoleGrantPermission => Self::Started,
            // These consist of other RPCs, each of which passes the gate.
            Rpc::Lock
            | Rpc::LockUnlock
            | Rpc::ElectionCampaign
            | Rpc::ElectionProclaim
            | Rpc::ElectionLeader
            | Rpc::ElectionObserve
            | Rpc::ElectionResign => Self::Started,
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
