//! The limits of the RPC layer, from the member's configuration.

use std::time::Duration;

use cluster::TimeLimits;
use settings::{DEFAULT_QUOTA_BYTES, ExtraSettings, table};

/// The limits of the RPC layer. Those that correspond to a flag of etcd name it;
/// [`Limits::default`] has etcd's defaults.
#[derive(Clone, Debug)]
pub struct Limits {
    /// `--max-request-bytes`: the largest encoded `InternalRaftRequest`.
    pub max_request_bytes: usize,
    /// `--max-txn-ops`: the maximum number of operations in a transaction.
    pub max_txn_ops: usize,
    /// `--max-concurrent-streams`: the maximum number of open streams on one connection.
    pub max_concurrent_streams: u32,
    /// `--grpc-keepalive-min-time`: a client that sends PINGs more often than this is disconnected.
    pub keepalive_min_time: Duration,
    /// `--grpc-keepalive-interval`: a client that is idle for this long gets a PING; zero means
    /// never.
    pub keepalive_interval: Duration,
    /// `--grpc-keepalive-timeout`: a client that does not acknowledge that PING in this time is
    /// disconnected.
    pub keepalive_timeout: Duration,
    /// How long a client may take until its protocol is known and, with HTTP/2, its first SETTINGS
    /// have arrived; grpc-go's `ConnectionTimeout`.
    pub handshake_timeout: Duration,
    /// How long a client may take to send the headers of an HTTP/1 request; etcd's
    /// `ReadHeaderTimeout`.
    pub header_timeout: Duration,
    /// The maximum number of open calls across all connections of the member. Beyond it, a
    /// connection may not open more calls than its fair share.
    pub calls_max: usize,
    /// The maximum bytes of incomplete requests across all connections. Beyond it, the oldest are
    /// aborted.
    pub incomplete_bytes_max: usize,
    /// The maximum bytes of unwritten responses across all connections. Beyond it, a client that
    /// exceeds its fair share gets no further responses, and is disconnected if it reads nothing
    /// for [`Limits::stall_timeout`].
    pub unwritten_bytes_max: usize,
    /// The maximum bytes of queued and in-flight proposals. The same limit applies separately to
    /// pending reads. Further requests are rejected.
    pub proposal_bytes_max: usize,
    /// The timeout for a client that has stopped reading its responses, under memory pressure.
    pub stall_timeout: Duration,
    /// `--warning-unary-request-duration`: a slower unary call is logged.
    pub warning_unary_request_duration: Duration,
    /// `--warning-apply-duration`: a slower read is logged and counted.
    pub warning_apply_duration: Duration,
    /// `--access-log-reads`: the access log has a line for each read, too.
    pub access_log_reads: bool,
    /// `--enable-hot-spots`: count requests for `/debug/busy`.
    pub enable_hot_spots: bool,
    /// The effective quota in bytes that `Status` and the metric show; 0 means no quota.
    pub quota_bytes: i64,
    /// `--election-timeout`: how long a follower waits for the leader before it starts an election.
    pub election_timeout: Duration,
    /// The shortest TTL in seconds that this member grants; see [`lease::ttl_min`].
    pub lease_ttl_min: i64,
    /// The allowance for disk I/O in the request timeout.
    pub disk_timeout: Duration,
    /// `--strict-reconfig-check`: reject membership changes that would cause quorum loss.
    pub strict_reconfig_check: bool,
    /// `--cors`: origins whose scripts may send HTTP requests. `*` allows all. Pages of other
    /// sites are rejected.
    pub cors: Vec<String>,
    /// `--host-whitelist`: host names that HTTP requests may be for. An empty list or `*` allows
    /// all.
    pub host_whitelist: Vec<String>,
    /// `--enable-grpc-gateway`: serve JSON under `/v3/`.
    pub enable_gateway: bool,
    /// `--enable-grpc-reflection`: describe services and messages with `grpc.reflection.v1` and
    /// `v1alpha`.
    pub enable_reflection: bool,
    /// Feature gate `StopGRPCServiceOnDefrag`: health is `NOT_SERVING` during a defragmentation.
    pub stop_grpc_service_on_defrag: bool,
    /// Feature gate `PriorityRequest`: `LeaseRevoke` does not wait with other writes under
    /// overload.
    pub priority_request: bool,
    /// How long a reactor that shuts down waits for open calls.
    pub drain_timeout: Duration,
    /// The settings that have no field above. A new setting is read from here.
    pub extra: ExtraSettings,
}

/// How much larger than `max_request_bytes` a message may be before gRPC itself rejects it, as in
/// etcd.
const GRPC_OVERHEAD_BYTES: usize = 512 << 10;

impl Limits {
    /// The largest message in bytes that a client may send.
    #[must_use]
    pub fn max_receive_bytes(&self) -> usize {
        self.max_request_bytes.saturating_add(GRPC_OVERHEAD_BYTES)
    }

    /// How long a request may wait for consensus: the disk timeout plus two election timeouts.
    #[must_use]
    pub fn request_timeout(&self) -> Duration {
        self.time_limits().request()
    }

    /// The timeouts for peers and disk I/O.
    pub(crate) fn time_limits(&self) -> TimeLimits {
        TimeLimits::new(self.election_timeout).with_disk(self.disk_timeout)
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_request_bytes: table::MAX_REQUEST_BYTES.default_value(),
            max_txn_ops: table::MAX_TXN_OPS.default_value(),
            max_concurrent_streams: table::MAX_CONCURRENT_STREAMS.default_value(),
            keepalive_min_time: table::GRPC_KEEPALIVE_MIN_TIME.default_value(),
            keepalive_interval: table::GRPC_KEEPALIVE_INTERVAL.default_value(),
            keepalive_timeout: table::GRPC_KEEPALIVE_TIMEOUT.default_value(),
            handshake_timeout: Duration::from_secs(120),
            header_timeout: Duration::from_secs(5 * 60),
            calls_max: 1_000_000,
            incomplete_bytes_max: 512 << 20,
            unwritten_bytes_max: 512 << 20,
            proposal_bytes_max: 256 << 20,
            stall_timeout: Duration::from_secs(10),
            warning_unary_request_duration: table::WARNING_UNARY_REQUEST_DURATION.default_value(),
            warning_apply_duration: table::WARNING_APPLY_DURATION.default_value(),
            access_log_reads: table::ACCESS_LOG_READS.default_value(),
            enable_hot_spots: table::ENABLE_HOT_SPOTS.default_value(),
            quota_bytes: DEFAULT_QUOTA_BYTES,
            election_timeout: Duration::from_millis(table::ELECTION_TIMEOUT.default_value()),
            lease_ttl_min: lease::ttl_min(
                table::HEARTBEAT_INTERVAL.default_value(),
                table::ELECTION_TIMEOUT.default_value(),
            ),
            disk_timeout: TimeLimits::DISK,
            strict_reconfig_check: table::STRICT_RECONFIG_CHECK.default_value(),
            cors: table::CORS.default_value(),
            host_whitelist: table::HOST_WHITELIST.default_value(),
            enable_gateway: table::ENABLE_GRPC_GATEWAY.default_value(),
            enable_reflection: table::ENABLE_GRPC_REFLECTION.default_value(),
            stop_grpc_service_on_defrag: false,
            priority_request: false,
            drain_timeout: Duration::from_secs(7),
            extra: ExtraSettings::default(),
        }
    }
}
