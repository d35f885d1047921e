//! The HTTP endpoints of each kind of port, beside the gateway's [`ROUTES`](crate::schema::ROUTES).
//!
//! The routers match on these enums, so they cannot serve an endpoint that is not listed here.
//! `cargo xtask conformance routes` requires a row in `conformance/routes.txt` for each path.

mod sender;

pub use sender::{PageRejection, Sender};

/// What a member answers before it is ready, with status 503 and the reason. Afterwards it is
/// [`ClientEndpoint::Version`].
pub const STARTUP_PATH: &str = "/version?startup";
/// The protocol that a client offers in ALPN if it is going to request [`STARTUP_PATH`].
pub const STARTUP_PROTOCOL: &str = "quorate-startup";

/// Defines an enum of endpoints together with the list of all its variants.
macro_rules! endpoints {
    ($(#[$doc:meta])* $name:ident { $($endpoint:ident = $path:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $(#[doc = concat!("`", $path, "`")] $endpoint,)*
        }

        impl $name {
            /// All endpoints.
            pub const ALL: &[Self] = &[$(Self::$endpoint),*];

            /// The endpoint's path. With a trailing slash, it also matches all paths below it.
            #[must_use]
            pub const fn path(self) -> &'static str {
                match self {
                    $(Self::$endpoint => $path,)*
                }
            }

            /// The endpoint that has this path.
            #[must_use]
            pub fn find(path: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|endpoint| matches_path(endpoint.path(), path))
            }
        }
    };
}

endpoints! {
    /// An HTTP endpoint on a member's client and metrics ports.
    ClientEndpoint {
        Metrics = "/metrics",
        Health = "/health",
        Live = "/livez",
        LiveSerializableRead = "/livez/serializable_read",
        Ready = "/readyz",
        ReadyDataCorruption = "/readyz/data_corruption",
        ReadySerializableRead = "/readyz/serializable_read",
        ReadyLinearizableRead = "/readyz/linearizable_read",
        ReadyNonLearner = "/readyz/non_learner",
        Version = "/version",
        Vars = "/debug/vars",
        Profile = "/debug/pprof/profile",
        ProfileIndex = "/debug/pprof/",
        Busy = "/debug/busy",
        Settings = "/debug/settings",
        SelfHeal = "/debug/self-heal",
        Backup = "/debug/backup",
        Standby = "/standby",
    }
}

impl ClientEndpoint {
    /// Whether this is a health check, the version or the metrics. They reveal no keys, and the
    /// programs that poll them may send the headers of a browser.
    #[must_use]
    pub const fn is_monitoring(self) -> bool {
        matches!(
            self,
            Self::Metrics
                | Self::Health
                | Self::Live
                | Self::LiveSerializableRead
                | Self::Ready
                | Self::ReadyDataCorruption
                | Self::ReadySerializableRead
                | Self::ReadyLinearizableRead
                | Self::ReadyNonLearner
                | Self::Version
        )
    }
}

endpoints! {
    /// An endpoint of a member's peer port.
    PeerEndpoint {
        Message = "/raft",
        Stream = "/raft/stream/",
        Snapshot = "/raft/snapshot",
        ResumeSnapshot = "/raft/snapshot/resume",
        Probe = "/raft/probing",
        Version = "/version",
        Members = "/members",
        Promote = "/members/promote/",
        HashKv = "/members/hashkv",
        History = "/members/history",
        Records = "/members/rows",
        Database = "/members/database",
        DefragSlot = "/members/defrag",
        DowngradeEnabled = "/downgrade/enabled",
        LeaseRenew = "/leases",
        LeaseTimeToLive = "/leases/internal",
    }
}

endpoints! {
    /// An endpoint of the gRPC proxy's ports.
    ProxyEndpoint {
        Metrics = "/metrics",
        Health = "/health",
        OwnMetrics = "/proxy/metrics",
        OwnHealth = "/proxy/health",
    }
}

fn matches_path(pattern: &str, path: &str) -> bool {
    if pattern.ends_with('/') { path.starts_with(pattern) } else { path == pattern }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_endpoint_shadows_another() {
        assert!(
            ClientEndpoint::ALL
                .iter()
                .all(|endpoint| ClientEndpoint::find(endpoint.path()) == Some(*endpoint))
        );
        assert!(
            PeerEndpoint::ALL
                .iter()
                .all(|endpoint| PeerEndpoint::find(endpoint.path()) == Some(*endpoint))
        );
        assert!(
            ProxyEndpoint::ALL
                .iter()
                .all(|endpoint| ProxyEndpoint::find(endpoint.path()) == Some(*endpoint))
        );
    }

    #[test]
    fn only_a_path_with_a_final_slash_has_paths_below_it() {
        assert_eq!(PeerEndpoint::find("/members/promote/7"), Some(PeerEndpoint::Promote));
        assert_eq!(PeerEndpoint::find("/members/promote"), None);
        assert_eq!(PeerEndpoint::find("/members/7"), None);
        assert_eq!(ClientEndpoint::find("/readyz/"), None);
        assert_eq!(ClientEndpoint::find("/livez/non_learner"), None);
    }
}
