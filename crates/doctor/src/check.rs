//! The names of the checks.

/// One aspect of a cluster that the doctor examines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    /// Each member responds at the URLs that it advertises.
    Reachability,
    /// Each member has a leader, and can serve a linearizable read.
    Quorum,
    /// The members agree on the membership, and the cluster size is sensible.
    Members,
    /// The releases of the members, and the version of the cluster.
    Versions,
    /// No alarm is raised.
    Alarms,
    /// The voters have the same keys.
    Hashes,
    /// The databases and the prefixes are well below their quotas.
    Quota,
    /// The databases will not reach their quotas soon.
    Forecast,
    /// The databases are not mostly free space.
    Fragmentation,
    /// Old revisions are removed.
    Compaction,
    /// No disk is full, and WAL fsync and backend commit latencies are low.
    Disk,
    /// The RTT between members is low.
    Network,
    /// The leader seldom changes.
    Elections,
    /// Each member applies what is committed.
    Lag,
    /// No member is near its file descriptor limit.
    Descriptors,
    /// The cluster has a backup that is current and verified.
    Backup,
    /// The members have self-healing, auto-free, the access log and fsyncs.
    Protection,
    /// The members have the same settings.
    Settings,
    /// Each member would start again.
    Restart,
    /// The certificates at the client ports, all that a member reports, and the doctor's own stay
    /// valid.
    Certificates,
    /// The certificates at the peer ports stay valid.
    PeerCertificates,
}

impl Check {
    /// All checks, in the order of a report.
    pub const ALL: [Self; 21] = [
        Self::Reachability,
        Self::Quorum,
        Self::Members,
        Self::Versions,
        Self::Alarms,
        Self::Hashes,
        Self::Quota,
        Self::Forecast,
        Self::Fragmentation,
        Self::Compaction,
        Self::Disk,
        Self::Network,
        Self::Elections,
        Self::Lag,
        Self::Descriptors,
        Self::Backup,
        Self::Protection,
        Self::Settings,
        Self::Restart,
        Self::Certificates,
        Self::PeerCertificates,
    ];

    /// The name in reports and on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Reachability => "reachability",
            Self::Quorum => "quorum",
            Self::Members => "members",
            Self::Versions => "versions",
            Self::Alarms => "alarms",
            Self::Hashes => "hashes",
            Self::Quota => "quota",
            Self::Forecast => "forecast",
            Self::Fragmentation => "fragmentation",
            Self::Compaction => "compaction",
            Self::Disk => "disk",
            Self::Network => "network",
            Self::Elections => "elections",
            Self::Lag => "lag",
            Self::Descriptors => "descriptors",
            Self::Backup => "backup",
            Self::Protection => "protection",
            Self::Settings => "settings",
            Self::Restart => "restart",
            Self::Certificates => "certificates",
            Self::PeerCertificates => "peer-certificates",
        }
    }

    /// The check with this name.
    #[must_use]
    pub fn find(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|check| check.name() == name)
    }
}
