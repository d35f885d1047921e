//! The configuration of a member.

mod access_log;
mod advice;
mod discovery;
mod enforcement;
mod feature_gates;
mod from_values;
mod launch_options;
mod local_address;
pub(crate) mod options;
mod preflight;
pub(crate) mod reconfigure;
pub(crate) mod security;
mod traces;
mod validate;
pub(crate) mod version_pin;

use std::path::PathBuf;
use std::time::Duration;

use apply::{AutoCompaction, DefragRatio};
use cluster::{TimeLimits, Url};
use datadir::DataDir;
use platform::OsDisk;
use settings::{ExtraSettings, Values, table};

pub use self::access_log::AccessLogFile;
pub use self::discovery::{Discovery, DiscoveryLogin, DiscoveryService};
pub use self::feature_gates::FeatureGates;
pub use self::launch_options::LaunchOptions;
pub use self::traces::Tracing;

/// The default backend quota: 2 GiB, as in etcd.
pub const DEFAULT_QUOTA_BYTES: i64 = settings::DEFAULT_QUOTA_BYTES;

/// The limit of [`Config::max_request_bytes`]. Such a request fits into a message between members,
/// and four such values fit into a leaf that bbolt can read. bbolt splits only larger leaves.
const REQUEST_BYTES_MAX: usize = 500 << 20;

/// The configuration of a member. [`Default`] has etcd's defaults.
///
/// It may gain fields, so end a literal with `..Config::default()`. Further settings are in
/// [`ExtraSettings`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Human-readable name, unique in the cluster.
    pub name: String,
    /// Data directory; `<name>.etcd` if empty.
    pub data_dir: PathBuf,
    /// WAL directory; `<data_dir>/member/wal` if `None`.
    pub wal_dir: Option<PathBuf>,
    /// How many entries are applied between two snapshots on disk.
    pub snapshot_count: u64,
    /// How many entries before a snapshot are kept in the Raft log for slow followers.
    pub snapshot_catchup_entries: u64,
    /// How many `.snap` files are kept; 0 keeps all.
    pub max_snapshots: u64,
    /// How many WAL segments are kept; 0 keeps all.
    pub max_wals: u64,
    /// Heartbeat interval, which is one Raft tick.
    pub heartbeat_ms: u64,
    /// Election timeout.
    pub election_ms: u64,
    /// Whether to fast-forward the initial election ticks once peers are connected.
    pub initial_election_tick_advance: bool,
    /// Whether Raft's pre-vote is used.
    pub pre_vote: bool,
    /// The URLs at which this member listens for peers.
    pub listen_peer_urls: Vec<Url>,
    /// The URLs at which this member listens for clients.
    pub listen_client_urls: Vec<Url>,
    /// Extra listeners for clients that speak HTTP only: the JSON gateway and the HTTP endpoints.
    pub listen_client_http_urls: Vec<Url>,
    /// Extra listeners for `/metrics` and the health endpoints.
    pub listen_metrics_urls: Vec<Url>,
    /// The peer URLs that this member advertises to the cluster.
    pub advertise_peer_urls: Vec<Url>,
    /// The value of `advertise_peer_urls` if that is not set. A forced start does not take it.
    #[doc(hidden)]
    pub implicit_peer_urls: Vec<Url>,
    /// The client URLs that this member advertises to the cluster.
    pub advertise_client_urls: Vec<Url>,
    /// The members of the initial cluster, as `name=url,name=url`.
    pub initial_cluster: String,
    /// Where the members of the initial cluster are found. If it is set, `initial_cluster` is not
    /// used.
    pub discovery: Option<Discovery>,
    /// Mixed into the IDs of a new cluster.
    pub initial_cluster_token: String,
    /// Whether the member joins an existing cluster.
    pub initial_cluster_existing: bool,
    /// Whether to force a new single-member cluster from the existing data.
    pub force_new_cluster: bool,
    /// Whether membership changes that would lose quorum are rejected.
    pub strict_reconfig_check: bool,
    /// Whether this member has itself replaced when its data is corrupted or lost. Startup without
    /// data then blocks until the other members respond. If corruption is found later, the process
    /// exits: see [`crate::RestartToHeal`].
    pub self_heal: bool,
    /// How many learners the cluster may have.
    pub max_learners: usize,
    /// The read timeout of peer connections.
    pub raft_read_timeout: Duration,
    /// The write timeout of peer connections.
    pub raft_write_timeout: Duration,
    /// `--socket-reuse-address`, which is only logged: `SO_REUSEADDR` is always set, as in Go.
    pub socket_reuse_address: bool,
    /// Whether several processes may listen on one port (`SO_REUSEPORT`).
    pub socket_reuse_port: bool,
    /// The allowed CORS origins; `*` allows all. Pages of other sites are rejected.
    pub cors: Vec<String>,
    /// The names of this host that HTTP requests may use; `*` or an empty list allows all.
    pub host_whitelist: Vec<String>,
    /// Whether the JSON gateway is served.
    pub enable_grpc_gateway: bool,
    /// Whether gRPC's reflection service is served, which describes services and messages.
    pub enable_grpc_reflection: bool,
    /// The TLS options for connections between members.
    pub peer_security: tls::Options,
    /// Whether this member generates a self-signed certificate for peers if none is given.
    pub peer_auto_tls: bool,
    /// The TLS options for connections of clients.
    pub client_tls: tls::Options,
    /// Whether this member generates a self-signed certificate for clients if none is given.
    pub client_auto_tls: bool,
    /// The validity of self-signed certificates, in years.
    pub self_signed_cert_validity: u32,
    /// The auth token type: `simple`, or `jwt` with its options.
    pub auth_token: String,
    /// How long a simple token stays valid when it is not used.
    pub auth_token_ttl: Duration,
    /// The bcrypt cost of password hashes, which is the logarithm of the number of rounds.
    pub bcrypt_cost: u32,
    /// The backend quota in bytes; 0 means [`DEFAULT_QUOTA_BYTES`], a negative number means no
    /// limit.
    pub quota_backend_bytes: i64,
    /// Defragment the backend at startup if that frees this many bytes; 0 means never.
    pub bootstrap_defrag_threshold_bytes: u64,
    /// Defragment the backend whenever this fraction of it is free; the default is never.
    pub auto_defrag_ratio: DefragRatio,
    /// The longest time that a write waits in memory before it is committed to the backend's file.
    /// Zero means the default of 100 ms.
    pub backend_batch_interval: Duration,
    /// The maximum number of operations that are buffered before a backend commit.
    pub backend_batch_limit: usize,
    /// Whether the pages of the backend's file are locked in RAM.
    pub memory_mlock: bool,
    /// The maximum number of operations in a transaction.
    pub max_txn_ops: usize,
    /// The largest request, in bytes. More than 500 MiB means 500 MiB.
    pub max_request_bytes: usize,
    /// The maximum number of concurrent streams per connection.
    pub max_concurrent_streams: u32,
    /// The minimum interval between a client's keep-alive pings.
    pub keepalive_min_time: Duration,
    /// The time between keep-alive pings of the server; zero means none.
    pub keepalive_interval: Duration,
    /// The timeout of a keep-alive ping.
    pub keepalive_timeout: Duration,
    /// Automatic compaction, by time or by revisions, with how much it retains; `None` means off.
    pub auto_compaction: Option<AutoCompaction>,
    /// The number of revisions deleted in one compaction batch.
    pub compaction_batch_limit: usize,
    /// The sleep interval between compaction batches.
    pub compaction_sleep_interval: Duration,
    /// The interval between watch progress notifications.
    pub watch_progress_notify_interval: Duration,
    /// A unary request that takes longer is logged.
    pub warning_unary_request_duration: Duration,
    /// An entry that takes longer to apply is logged.
    pub warning_apply_duration: Duration,
    /// The access log, with a line for each write of a client; `None` means off.
    pub access_log: Option<AccessLogFile>,
    /// Whether the access log has a line for each read, too.
    pub access_log_reads: bool,
    /// Whether requests are counted for `/debug/busy`.
    pub enable_hot_spots: bool,
    /// The interval of the periodic corruption check; zero disables it.
    pub corrupt_check_time: Duration,
    /// The interval of the compaction hash check, if the `CompactHashCheck` gate is enabled.
    pub compact_hash_check_time: Duration,
    /// `--downgrade-check-time`: how often the leader checks whether a downgrade is complete; never
    /// if 0.
    pub downgrade_check_time: Duration,
    /// Whether RPC latency histograms are exported.
    pub extensive_metrics: bool,
    /// Distributed tracing; `None` means off.
    pub tracing: Option<Tracing>,
    /// Disables fsync of the WAL, for tests only.
    pub unsafe_no_fsync: bool,
    /// The feature gates.
    pub feature_gates: FeatureGates,
    /// `--front-door-threads`: the number of client I/O threads, at most
    /// [`Config::FRONT_DOOR_THREADS_MAX`]. With 0, it is derived from the CPUs and the memory that
    /// the process may use.
    pub front_door_threads: usize,
    /// The commit that the binary was built from, for the log.
    pub git_sha: String,
    /// The newer settings. Programs give them through [`LaunchOptions::with_extra_settings`].
    #[doc(hidden)]
    pub extra: ExtraSettings,
}

impl Default for Config {
    fn default() -> Self {
        Self::from_values(&Values::default()).with_defaults()
    }
}

impl Config {
    /// The maximum number of client I/O threads.
    // Higher reactor numbers are reserved for the server's own requests.
    pub const FRONT_DOOR_THREADS_MAX: usize = rpc::PEER_REACTOR as usize;

    /// Replaces 0 by the default where 0 means the default. Lowers [`Config::max_request_bytes`] to
    /// its limit.
    #[must_use]
    pub fn with_defaults(mut self) -> Self {
        /// The default of gRPC for Go.
        const KEEPALIVE_MIN_TIME: Duration = Duration::from_secs(5 * 60);
        fn fill<T: Default + PartialEq>(value: &mut T, default: T) {
            if *value == T::default() {
                *value = default;
            }
        }
        let backend_defaults = backend::Options::default();
        fill(&mut self.snapshot_count, table::SNAPSHOT_COUNT.default_value());
        fill(&mut self.snapshot_catchup_entries, table::SNAPSHOT_CATCHUP_ENTRIES.default_value());
        fill(&mut self.backend_batch_interval, backend_defaults.batch_interval);
        fill(&mut self.backend_batch_limit, backend_defaults.batch_limit);
        fill(&mut self.max_concurrent_streams, table::MAX_CONCURRENT_STREAMS.default_value());
        fill(&mut self.keepalive_min_time, KEEPALIVE_MIN_TIME);
        fill(&mut self.compaction_batch_limit, table::COMPACTION_BATCH_LIMIT.default_value());
        fill(&mut self.compaction_sleep_interval, table::COMPACTION_SLEEP_INTERVAL.default_value());
        fill(
            &mut self.watch_progress_notify_interval,
            table::WATCH_PROGRESS_NOTIFY_INTERVAL.default_value(),
        );
        fill(
            &mut self.warning_unary_request_duration,
            table::WARNING_UNARY_REQUEST_DURATION.default_value(),
        );
        // DIFF(etcd): in etcd, 0 logs every request; here, it means the default.
        fill(&mut self.warning_apply_duration, table::WARNING_APPLY_DURATION.default_value());
        // DIFF(etcd): etcd accepts requests that it can neither replicate nor store.
        self.max_request_bytes = self.max_request_bytes.min(REQUEST_BYTES_MAX);
        if let Some(Discovery::Service(service)) = &mut self.discovery
            && let Some(tls) = &mut service.tls
        {
            tls.share_pipes_with(&self.client_tls);
        }
        self
    }

    /// The quota in bytes; `None` if the database may grow without a limit.
    #[must_use]
    pub fn quota(&self) -> Option<u64> {
        match self.quota_backend_bytes {
            0 => Some(DEFAULT_QUOTA_BYTES as u64),
            bytes => u64::try_from(bytes).ok(),
        }
    }

    /// Raft ticks in an election timeout.
    #[must_use]
    pub fn election_ticks(&self) -> usize {
        (self.election_ms / self.heartbeat_ms) as usize
    }

    /// The request timeout: 5 s for the disk and the queues, plus two election timeouts.
    #[must_use]
    pub fn request_timeout(&self) -> Duration {
        self.timeouts().request()
    }

    /// How long the member waits for other members and for disks.
    pub(crate) fn timeouts(&self) -> TimeLimits {
        TimeLimits::new(Duration::from_millis(self.election_ms))
    }

    /// The advertised peer URLs, as text.
    pub(crate) fn peer_urls(&self) -> Vec<String> {
        self.advertise_peer_urls.iter().map(ToString::to_string).collect()
    }

    /// Where the member's files are.
    pub(crate) fn files(&self) -> DataDir<OsDisk> {
        DataDir::new(OsDisk, &self.data_dir(), self.wal_dir.as_deref())
    }

    /// The WAL directory, with its default filled in.
    pub(crate) fn wal_dir(&self) -> PathBuf {
        self.files().wal_dir
    }

    /// The data directory, with its default filled in.
    #[must_use]
    pub fn data_dir(&self) -> PathBuf {
        if self.data_dir.as_os_str().is_empty() {
            PathBuf::from(format!("{}.etcd", self.name))
        } else {
            self.data_dir.clone()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request_limit(max_request_bytes: usize) -> usize {
        Config { max_request_bytes, ..Config::default() }.with_defaults().max_request_bytes
    }

    #[test]
    fn the_largest_request_can_be_replicated_and_stored() {
        const OVERHEAD_BYTES: usize = 1 << 20;
        for configured in [512 << 20, 2 << 30, usize::MAX] {
            let bytes = request_limit(configured).saturating_add(OVERHEAD_BYTES);
            assert!(bytes as u64 <= transport::codec::MESSAGE_BYTES_MAX, "{configured}");
            assert!(4 * bytes <= bolt::VALUE_BYTES_MAX, "{configured}");
        }
        assert_eq!([0, 10 << 20, 500 << 20].map(request_limit), [0, 10 << 20, 500 << 20]);
    }
}
