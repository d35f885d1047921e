//! The raw observations of a cluster, before any check is run.

use std::collections::BTreeMap;
use std::time::Duration;

use client::cluster::Member as Entry;
use client::maintenance::StatusResponse;
use cluster::hashes::Hash;
use cluster::releases::Condition;
use metrics::Readings;
use metrics::backups::KnownBackups;
use serde::Deserialize;

#[derive(Clone, Debug)]
pub(crate) struct ClusterState {
    /// The endpoints that the user has given.
    pub(crate) endpoints: Vec<Endpoint>,
    /// The cluster of the first endpoint that has responded. Only this one is examined.
    pub(crate) cluster_id: u64,
    /// The members in the most recent list, or why no endpoint has given one.
    pub(crate) members: Result<Vec<Member>, Failure>,
    pub(crate) hashes: Hashes,
    /// What each member that has responded knows of backups, by its ID.
    pub(crate) backup_reports: Vec<(u64, BackupReports)>,
    pub(crate) tls_listeners: Vec<TlsListener>,
    /// The certificates that the doctor itself presents or trusts.
    pub(crate) own_certificates: Vec<OwnCertificate>,
    /// The answers of the members that have responded, by ID. `None` if a member offers no review.
    pub(crate) reviews: BTreeMap<u64, Result<Option<Review>, Failure>>,
    /// A message for each member that has v2 keys.
    pub(crate) v2_keys: Vec<String>,
    /// The IDs of the members that have `--force-new-cluster` on their command line.
    pub(crate) forced_by_flag: Vec<u64>,
    /// The result of [`crate::query_auth_condition`].
    pub(crate) auth_condition: Result<Option<Condition>, String>,
}

/// The reports that a member has kept; `None` if it takes none.
pub(crate) type BackupReports = Result<Option<KnownBackups>, Failure>;

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) text: String,
    /// Whether the member has responded, and rejected this user.
    pub(crate) is_denied: bool,
    /// Whether the request has timed out, without an error of its connection.
    pub(crate) is_timeout: bool,
    /// Whether the member runs, and the text is its reason for not being ready.
    pub(crate) is_waiting: bool,
}

impl Failure {
    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), is_denied: false, is_timeout: false, is_waiting: false }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Endpoint {
    pub(crate) url: String,
    pub(crate) identity: Result<Identity, Failure>,
    /// Whether the metrics show no leader. They need no authentication, and count only if the
    /// status was rejected.
    pub(crate) lacks_leader: bool,
    /// Whether the metrics show a failover to another cluster. They are also read for this if the
    /// status has errors, because a member that is fenced does not serve the member list.
    pub(crate) is_fenced: bool,
}

/// The metrics of a standby's lag, and of its `--standby-max-staleness`.
pub(crate) const LAG_SECONDS_METRIC: &str = "etcd_server_standby_lag_seconds";
pub(crate) const MAX_STALENESS_METRIC: &str = "etcd_server_standby_max_staleness_seconds";

/// Whether these metrics show that the member has learned of a failover from its cluster to
/// another.
pub(crate) fn is_fenced(metrics: &Readings) -> bool {
    metrics.number("etcd_server_standby_successor_known") == Some(1)
}

/// Reads `memberID:7 alarm:NOSPACE`. etcd varies the spaces, and leaves out an ID of 0.
#[must_use]
pub fn parse_alarm(error: &str) -> Option<(&str, u64)> {
    let fields: Vec<&str> = error.split_whitespace().collect();
    let (id, kind) = match fields[..] {
        [id, kind] => (id.strip_prefix("memberID:")?.parse().ok()?, kind),
        [kind] => (0, kind),
        _ => return None,
    };
    Some((kind.strip_prefix("alarm:")?, id))
}

/// The cluster ID and member ID in the header of a status response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) cluster_id: u64,
    pub(crate) member_id: u64,
}

impl Identity {
    pub(crate) fn of(status: &StatusResponse) -> Self {
        let header = status.header.unwrap_or_default();
        Self { cluster_id: header.cluster_id, member_id: header.member_id }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) entry: Entry,
    /// Its client URLs at which another member has responded.
    pub(crate) misrouted_urls: Vec<(String, Identity)>,
    pub(crate) observation: Result<Observation, Failure>,
}

impl Member {
    /// A member publishes its client URLs at its first startup. A shadow has none, and never counts
    /// as started.
    pub(crate) fn has_started(&self) -> bool {
        !self.entry.client_urls.is_empty() || self.observation.is_ok()
    }

    /// Its name, or its ID while it has none.
    pub(crate) fn name(&self) -> String {
        match self.entry.name.as_str() {
            "" => format!("{:x}", self.entry.id),
            name => name.to_owned(),
        }
    }

    /// Whether it has stopped serving, because a majority contradicts its data.
    pub(crate) fn is_outvoted(&self) -> bool {
        self.number("etcd_server_data_outvoted") == Some(1)
    }

    /// Whether it serves no keys, because the voters differ and no majority decides.
    pub(crate) fn is_disputed(&self) -> bool {
        self.number("etcd_server_data_disputed") == Some(1)
    }

    fn number(&self, name: &str) -> Option<i64> {
        self.observation.as_ref().ok()?.last.number(name)
    }
}

/// Two samples of a member. All members' first samples complete before any second sample begins.
#[derive(Clone, Debug)]
pub(crate) struct Observation {
    /// Where the member has responded.
    pub(crate) url: String,
    pub(crate) first: Sample,
    pub(crate) last: Sample,
    /// The time between the two statuses.
    pub(crate) elapsed: Duration,
}

#[derive(Clone, Debug)]
pub(crate) struct Sample {
    pub(crate) status: StatusResponse,
    pub(crate) metrics: Result<Readings, Failure>,
    /// This member's view of the membership. `None` for a learner, which does not serve it.
    pub(crate) member_list: Option<Result<Vec<Entry>, Failure>>,
    /// The result of a linearizable read. `None` for a learner, and for a member without a leader.
    pub(crate) linearizable_read: Option<Result<(), Failure>>,
}

impl Sample {
    pub(crate) fn revision(&self) -> i64 {
        self.status.header.unwrap_or_default().revision
    }

    /// The value of a metric, if there are metrics and they have it.
    pub(crate) fn number(&self, name: &str) -> Option<i64> {
        self.metrics.as_ref().ok()?.number(name)
    }

    /// Whether the member runs quorate, if its metrics tell.
    pub(crate) fn is_quorate(&self) -> Option<bool> {
        self.metrics.as_ref().ok()?.is_quorate()
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Hashes {
    /// Why no hash was requested.
    Skipped(String),
    /// The response of each voter and each current standby, by its ID.
    Requested(Vec<(u64, Result<Hash, Failure>)>),
}

/// A client or peer listener that serves TLS.
#[derive(Clone, Debug)]
pub(crate) struct TlsListener {
    pub(crate) url: String,
    pub(crate) is_peer_listener: bool,
    /// The certificate chain that it presents, leaf first.
    pub(crate) chain: Result<Vec<Certificate>, Failure>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Certificate {
    pub(crate) common_name: String,
    pub(crate) validity: x509::Validity,
}

#[derive(Clone, Debug)]
pub(crate) struct OwnCertificate {
    pub(crate) certificate: Certificate,
    pub(crate) file: String,
    pub(crate) is_leaf: bool,
}

/// A member's review of its own settings, from `/debug/settings?review`.
#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct Review {
    pub(crate) shared: Vec<SharedSetting>,
    pub(crate) start_errors: Vec<StartError>,
    pub(crate) changed_by_restart: Vec<String>,
}

/// A setting that is normally the same on all members.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct SharedSetting {
    pub(crate) name: String,
    pub(crate) value: String,
    pub(crate) must_agree: bool,
}

/// Something that would keep a member from serving after a restart.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct StartError {
    pub(crate) message: String,
    pub(crate) advice: Option<String>,
}
