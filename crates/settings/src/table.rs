//! The declarations of all settings. A row has this form:
//!
//! ```text
//! /// The help text.
//! ITEM: Type = flag("name", "default").option(..) => destination;
//! ```
//!
//! The types are in [`types`](crate::types). The options are the constant functions of
//! [`Declaration`]: `changeable`, `critical`, `not_in_etcd`, `one_of`, and those for the
//! configuration file. These are the destinations:
//!
//! | destination | the value |
//! |---|---|
//! | `extra(getter, setter)` | becomes a private field of [`ExtraSettings`] with these two methods. **For new settings.** |
//! | `config(field)` | is this field of `server::Config`; the binary may then adjust it as etcd does |
//! | `tls(side.field)` | is this field of the TLS options in `server::Config` |
//! | `derived(field, ..)` | is converted, or combined with others, to make these fields of `server::Config` |
//! | `program(part)` | is read by the `etcd` binary: at its `start`, in its `checks`, for its `log` or its `debug_pages` |
//! | `nowhere(reason)` | has no effect, and causes a warning |
//!
//! After a change, `UPDATE=1 cargo test --workspace --test reference && .ci/markdown` regenerates
//! `docs/reference/flags.md`.

use std::path::PathBuf;

use crate::Declaration;
use crate::FileSection::{ClientTls, Discovery, DiscoveryLogin, DiscoveryTls, PeerTls, Sockets};
use crate::declare::declare;
use crate::types::{Bool, Duration, Int, List, Names, Optional, Seconds, Text, Uint, Uint32, Urls};

const ONE_FREELIST: &str =
    "this server has one kind of free list, and the file is the same with both of bbolt's";

const MAX_SNAPSHOTS_WARNING: &str =
    "--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8.";
const V2_DEPRECATION_WARNING: &str = "--v2-deprecation is deprecated and scheduled for removal in v3.8. The default value is enforced, ignoring user input.";

const V2_PHASES: &[&str] = &["write-only", "write-only-skip-check", "write-only-drop-data", "gone"];
const LOG_LEVELS: &[&str] =
    &["debug", "info", "warn", "warning", "error", "dpanic", "panic", "fatal"];
const ROTATION: &str =
    r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#;
const ACCESS_ROTATION: &str = r#"{"maxsize": 100, "maxbackups": 10}"#;

declare! {
    "General" {
        /// Path to the server configuration file; it replaces all other flags and environment
        /// variables.
        CONFIG_FILE: Optional = flag("config-file", "").not_in_file() => program(start);

        /// Print the version and exit.
        VERSION: Bool = flag("version", "false").not_in_file() => program(start);
    }

    "Member" {
        /// Human-readable name for this member.
        NAME: Text = flag("name", "default") => config(name);

        /// Path to the data directory (default '${name}.etcd').
        DATA_DIR: Text<PathBuf> = flag("data-dir", "").critical() => config(data_dir);

        /// Path to the dedicated wal directory.
        WAL_DIR: Optional<PathBuf> = flag("wal-dir", "").critical() => config(wal_dir);

        /// Number of committed transactions to trigger a snapshot to disk.
        SNAPSHOT_COUNT: Uint<u64> = flag("snapshot-count", "10000") => config(snapshot_count);

        /// Time (in milliseconds) of a heartbeat interval.
        HEARTBEAT_INTERVAL: Uint<u64> = flag("heartbeat-interval", "100") => config(heartbeat_ms);

        /// Time (in milliseconds) for an election to timeout.
        ELECTION_TIMEOUT: Uint<u64> = flag("election-timeout", "1000") => config(election_ms);

        /// Whether to fast-forward initial election ticks on boot for faster election.
        INITIAL_ELECTION_TICK_ADVANCE: Bool = flag("initial-election-tick-advance", "true")
            => config(initial_election_tick_advance);

        /// List of URLs to listen on for peer traffic.
        LISTEN_PEER_URLS: Urls = flag("listen-peer-urls", "http://localhost:2380") => derived(listen_peer_urls);

        /// List of URLs to listen on for client grpc traffic and http as well.
        LISTEN_CLIENT_URLS: Urls = flag("listen-client-urls", "http://localhost:2379") => derived(listen_client_urls);

        /// List of URLs to listen on for http only client traffic.
        LISTEN_CLIENT_HTTP_URLS: Urls = flag("listen-client-http-urls", "") => derived(listen_client_http_urls);

        /// Maximum number of snapshot files to retain (0 is unlimited).
        MAX_SNAPSHOTS: Uint<u64> = flag("max-snapshots", "5").deprecated(MAX_SNAPSHOTS_WARNING)
            => config(max_snapshots);

        /// Maximum number of wal files to retain (0 is unlimited).
        MAX_WALS: Uint<u64> = flag("max-wals", "5") => config(max_wals);

        /// Enable to enforce etcd pages to stay in RAM.
        MEMORY_MLOCK: Bool = flag("memory-mlock", "false") => config(memory_mlock);

        /// Raise alarms when backend size exceeds the given quota (0 defaults to 2 GiB, negative
        /// disables).
        QUOTA_BACKEND_BYTES: Int<i64> = flag("quota-backend-bytes", "0").changeable(5) => config(quota_backend_bytes);

        /// When the backend nears its quota or the disk is nearly full, compact history older than
        /// this, defragment, and disarm the NOSPACE alarm (0 to disable).
        AUTO_FREE_RETENTION: Duration = flag("auto-free-retention", "0s").changeable(23).not_in_etcd()
            => extra(auto_free_retention, with_auto_free_retention);

        /// Comma-separated per-prefix quotas and write rate limits, such as '/tenants/* bytes=1GiB
        /// keys=100000 written=50MiB/1m report-only'.
        PREFIX_QUOTAS: List = flag("prefix-quotas", "").changeable(24).not_in_etcd()
            => extra(prefix_quotas, with_prefix_quotas);

        /// Type of the free list of the backend ('array' or 'map').
        BACKEND_BBOLT_FREELIST_TYPE: Text = flag("backend-bbolt-freelist-type", "map") => nowhere(ONE_FREELIST);

        /// Maximum time before the backend transaction is committed (0 is 100ms).
        BACKEND_BATCH_INTERVAL: Duration = flag("backend-batch-interval", "0s") => config(backend_batch_interval);

        /// Maximum operations before the backend transaction is committed (0 is 10000).
        BACKEND_BATCH_LIMIT: Int<usize> = flag("backend-batch-limit", "0") => config(backend_batch_limit);

        /// Maximum number of operations permitted in a transaction.
        MAX_TXN_OPS: Uint<usize> = flag("max-txn-ops", "128") => config(max_txn_ops);

        /// Maximum client request size in bytes the server will accept.
        MAX_REQUEST_BYTES: Uint<usize> = flag("max-request-bytes", "1572864") => config(max_request_bytes);

        /// Maximum concurrent streams that each client can open at a time.
        MAX_CONCURRENT_STREAMS: Uint32 = flag("max-concurrent-streams", "4294967295") => config(max_concurrent_streams);

        /// Number of client I/O threads, at most 62 (0 is half of the CPUs that the cgroup or
        /// GOMAXPROCS allows, at most 16).
        FRONT_DOOR_THREADS: Uint<usize> = flag("front-door-threads", "0").not_in_etcd() => config(front_door_threads);

        /// Minimum duration interval that a client should wait before pinging server.
        GRPC_KEEPALIVE_MIN_TIME: Duration = flag("grpc-keepalive-min-time", "5s") => config(keepalive_min_time);

        /// Frequency duration of server-to-client ping to check if a connection is alive (0 to
        /// disable).
        GRPC_KEEPALIVE_INTERVAL: Duration = flag("grpc-keepalive-interval", "2h") => config(keepalive_interval);

        /// Additional duration of wait before closing a non-responsive connection (0 to disable).
        GRPC_KEEPALIVE_TIMEOUT: Duration = flag("grpc-keepalive-timeout", "20s") => config(keepalive_timeout);

        /// Enable to set socket option SO_REUSEPORT on listeners.
        SOCKET_REUSE_PORT: Bool = flag("socket-reuse-port", "false").in_section(Sockets, "reuse-port")
            => config(socket_reuse_port);

        /// Enable to set socket option SO_REUSEADDR on listeners.
        SOCKET_REUSE_ADDRESS: Bool = flag("socket-reuse-address", "false").in_section(Sockets, "reuse-address")
            => config(socket_reuse_address);

        /// Enable GRPC gateway.
        ENABLE_GRPC_GATEWAY: Bool = flag("enable-grpc-gateway", "true").critical() => config(enable_grpc_gateway);

        /// Enable gRPC server reflection, which lets tools like grpcurl discover services and
        /// messages.
        ENABLE_GRPC_REFLECTION: Bool = flag("enable-grpc-reflection", "false").not_in_etcd()
            => config(enable_grpc_reflection);

        /// Read timeout set on each rafthttp connection.
        RAFT_READ_TIMEOUT: Duration = flag("raft-read-timeout", "5s") => config(raft_read_timeout);

        /// Write timeout set on each rafthttp connection.
        RAFT_WRITE_TIMEOUT: Duration = flag("raft-write-timeout", "5s") => config(raft_write_timeout);

        /// A set of key=value pairs that describe server level feature gates.
        FEATURE_GATES: Text = flag("feature-gates", "") => derived(feature_gates);
    }

    "Clustering" {
        /// List of this member's peer URLs to advertise to the rest of the cluster.
        INITIAL_ADVERTISE_PEER_URLS: Urls = flag("initial-advertise-peer-urls", "http://localhost:2380")
            => derived(advertise_peer_urls);

        /// Initial cluster configuration for bootstrapping.
        INITIAL_CLUSTER: Text = flag("initial-cluster", "default=http://localhost:2380") => config(initial_cluster);

        /// Initial cluster state ('new' when bootstrapping a new cluster or 'existing' when adding
        /// new members).
        INITIAL_CLUSTER_STATE: Text = flag("initial-cluster-state", "new").one_of(&["new", "existing"])
            => derived(initial_cluster_existing);

        /// Initial cluster token for the etcd cluster during bootstrap.
        INITIAL_CLUSTER_TOKEN: Text = flag("initial-cluster-token", "etcd-cluster") => config(initial_cluster_token);

        /// List of this member's client URLs to advertise to the public.
        ADVERTISE_CLIENT_URLS: Urls = flag("advertise-client-urls", "http://localhost:2379")
            => derived(advertise_client_urls);

        /// V3 discovery: discovery token for the etcd cluster to be bootstrapped.
        DISCOVERY_TOKEN: Text = flag("discovery-token", "").in_section(Discovery, "token") => derived(discovery);

        /// V3 discovery: list of gRPC endpoints of the discovery service.
        DISCOVERY_ENDPOINTS: List = flag("discovery-endpoints", "").in_section(Discovery, "endpoints")
            => derived(discovery);

        /// V3 discovery: dial timeout for client connections.
        DISCOVERY_DIAL_TIMEOUT: Duration = flag("discovery-dial-timeout", "2s").in_section(Discovery, "dial-timeout")
            => derived(discovery);

        /// V3 discovery: timeout for discovery requests (excluding dial timeout).
        DISCOVERY_REQUEST_TIMEOUT: Duration = flag("discovery-request-timeout", "5s")
            .in_section(Discovery, "request-timeout")
            => derived(discovery);

        /// V3 discovery: keepalive time for client connections.
        DISCOVERY_KEEPALIVE_TIME: Duration = flag("discovery-keepalive-time", "2s")
            .in_section(Discovery, "keepalive-time")
            => derived(discovery);

        /// V3 discovery: keepalive timeout for client connections.
        DISCOVERY_KEEPALIVE_TIMEOUT: Duration = flag("discovery-keepalive-timeout", "6s")
            .in_section(Discovery, "keepalive-timeout")
            => derived(discovery);

        /// V3 discovery: disable transport security for client connections.
        DISCOVERY_INSECURE_TRANSPORT: Bool = flag("discovery-insecure-transport", "true")
            .in_section(DiscoveryTls, "insecure-transport")
            => derived(discovery);

        /// V3 discovery: skip server certificate verification.
        DISCOVERY_INSECURE_SKIP_TLS_VERIFY: Bool = flag("discovery-insecure-skip-tls-verify", "false")
            .in_section(DiscoveryTls, "insecure-skip-tls-verify")
            => derived(discovery);

        /// V3 discovery: identify secure client using this TLS certificate file.
        DISCOVERY_CERT: Optional<PathBuf> = flag("discovery-cert", "").in_section(DiscoveryTls, "cert")
            => derived(discovery);

        /// V3 discovery: identify secure client using this TLS key file.
        DISCOVERY_KEY: Optional<PathBuf> = flag("discovery-key", "").in_section(DiscoveryTls, "key")
            => derived(discovery);

        /// V3 discovery: verify certificates of TLS-enabled secure servers using this CA bundle.
        DISCOVERY_CACERT: Optional<PathBuf> = flag("discovery-cacert", "").in_section(DiscoveryTls, "cacert")
            => derived(discovery);

        /// V3 discovery: username[:password] for authentication.
        DISCOVERY_USER: Optional = flag("discovery-user", "").in_section(DiscoveryLogin, "username")
            => derived(discovery);

        /// V3 discovery: password for authentication.
        DISCOVERY_PASSWORD: Optional = flag("discovery-password", "").in_section(DiscoveryLogin, "password")
            => derived(discovery);

        /// Expected behavior ('exit') when discovery services fails.
        DISCOVERY_FALLBACK: Text = flag("discovery-fallback", "exit").one_of(&["exit", "proxy"]).not_in_file()
            => program(checks);

        /// DNS srv domain used to bootstrap the cluster.
        DISCOVERY_SRV: Text = flag("discovery-srv", "") => derived(discovery);

        /// Suffix to the dns srv name queried when bootstrapping.
        DISCOVERY_SRV_NAME: Text = flag("discovery-srv-name", "") => derived(discovery);

        /// Reject reconfiguration requests that would cause quorum loss.
        STRICT_RECONFIG_CHECK: Bool = flag("strict-reconfig-check", "true") => config(strict_reconfig_check);

        /// Automatically repair or replace this member from its peers when its data is corrupted or
        /// lost.
        SELF_HEAL: Bool = flag("self-heal", "false").not_in_etcd() => config(self_heal);

        /// Run the periodic hash check and report what --self-heal would do, without doing it.
        SELF_HEAL_DRY_RUN: Bool = flag("self-heal-dry-run", "false").not_in_etcd()
            => extra(self_heal_dry_run, with_self_heal_dry_run);

        /// Run as a disaster recovery standby: while a learner, this member serves clients and is
        /// never promoted automatically. Enables `etcdctl standby`. A failover restarts the
        /// process; an application that embeds the member exits and must be restarted.
        STANDBY: Bool = flag("standby", "false").not_in_etcd() => extra(standby, with_standby);

        /// With --standby: reject serializable reads, new watches and snapshots while this
        /// learner's replication lag may exceed this duration.
        STANDBY_MAX_STALENESS: Duration = flag("standby-max-staleness", "5s").not_in_etcd()
            => extra(standby_max_staleness, with_standby_max_staleness);

        /// With --self-heal: add this member to the running cluster of --initial-cluster if it has
        /// no data and is not a member.
        JOIN: Bool = flag("join", "false").not_in_etcd() => extra(join, with_join);

        /// With --join: an identifier of this instance, such as its pod UID. A removed member
        /// rejoins only if the value has changed since its removal.
        JOIN_INCARNATION: Text = flag("join-incarnation", "").not_in_etcd()
            => extra(join_incarnation, with_join_incarnation);

        /// Pin the cluster version at or below this version, such as 3.5, to keep rollback possible
        /// (empty is no limit).
        MAX_CLUSTER_VERSION: Text = flag("max-cluster-version", "").not_in_etcd()
            => extra(max_cluster_version, with_max_cluster_version);

        /// Leadership priority of this member. A leader transfers leadership to a healthy voter
        /// with a higher priority.
        LEADER_PRIORITY: Uint<u64> = flag("leader-priority", "0").not_in_etcd()
            => extra(leader_priority, with_leader_priority);

        /// Transfer leadership if this member is much slower than a follower for several seconds.
        SLOW_LEADER_TRANSFER: Bool = flag("slow-leader-transfer", "true").not_in_etcd()
            => extra(slow_leader_transfer, with_slow_leader_transfer);

        /// Enable the raft Pre-Vote algorithm.
        PRE_VOTE: Bool = flag("pre-vote", "true") => config(pre_vote);

        /// Auto compaction retention length. 0 means disable auto compaction.
        AUTO_COMPACTION_RETENTION: Text = flag("auto-compaction-retention", "0").changeable(7)
            => derived(auto_compaction);

        /// Interpret 'auto-compaction-retention' one of: periodic|revision.
        AUTO_COMPACTION_MODE: Text = flag("auto-compaction-mode", "periodic").changeable(6) => derived(auto_compaction);

        /// Phase of v2store deprecation. Any phase but 'write-only' lets the member drop the v2 API
        /// keys in a data directory of etcd 3.5.
        V2_DEPRECATION: Text = flag("v2-deprecation", "write-only").one_of(V2_PHASES).deprecated(V2_DEPRECATION_WARNING)
            => extra(v2_deprecation, with_v2_deprecation);
    }

    "Security" {
        /// Path to the client server TLS cert file.
        CERT_FILE: Optional<PathBuf> = flag("cert-file", "").changeable(11).in_section(ClientTls, "cert-file")
            => tls(client_tls.cert);

        /// Path to the client server TLS key file.
        KEY_FILE: Optional<PathBuf> = flag("key-file", "").changeable(12).in_section(ClientTls, "key-file")
            => tls(client_tls.key);

        /// Enable client cert authentication.
        CLIENT_CERT_AUTH: Bool = flag("client-cert-auth", "false").in_section(ClientTls, "client-cert-auth")
            => tls(client_tls.client_cert_auth);

        /// Path to an explicit peer client TLS cert file otherwise cert file will be used.
        CLIENT_CERT_FILE: Optional<PathBuf> = flag("client-cert-file", "")
            .changeable(13).in_section(ClientTls, "client-cert-file")
            => tls(client_tls.client_cert);

        /// Path to an explicit peer client TLS key file otherwise key file will be used.
        CLIENT_KEY_FILE: Optional<PathBuf> = flag("client-key-file", "")
            .changeable(14).in_section(ClientTls, "client-key-file")
            => tls(client_tls.client_key);

        /// Path to the client certificate revocation list file.
        CLIENT_CRL_FILE: Optional<PathBuf> = flag("client-crl-file", "")
            .changeable(16).in_section(ClientTls, "crl-file")
            => tls(client_tls.crl);

        /// Comma-separated list of SAN hostnames for client cert authentication.
        CLIENT_CERT_ALLOWED_HOSTNAME: Names = flag("client-cert-allowed-hostname", "")
            .in_section(ClientTls, "allowed-hostname")
            => derived(client_tls.allowed_host_names);

        /// Path to the client server TLS trusted CA cert file.
        TRUSTED_CA_FILE: Optional<PathBuf> = flag("trusted-ca-file", "")
            .changeable(15).in_section(ClientTls, "trusted-ca-file")
            => tls(client_tls.trusted_ca);

        /// Client TLS using generated certificates.
        AUTO_TLS: Bool = flag("auto-tls", "false").in_section(ClientTls, "auto-tls") => config(client_auto_tls);

        /// Path to the peer server TLS cert file.
        PEER_CERT_FILE: Optional<PathBuf> = flag("peer-cert-file", "").changeable(17).in_section(PeerTls, "cert-file")
            => tls(peer_security.cert);

        /// Path to the peer server TLS key file.
        PEER_KEY_FILE: Optional<PathBuf> = flag("peer-key-file", "").changeable(18).in_section(PeerTls, "key-file")
            => tls(peer_security.key);

        /// Enable peer client cert authentication.
        PEER_CLIENT_CERT_AUTH: Bool = flag("peer-client-cert-auth", "false").in_section(PeerTls, "client-cert-auth")
            => tls(peer_security.client_cert_auth);

        /// Path to an explicit peer client TLS cert file otherwise peer cert file will be used.
        PEER_CLIENT_CERT_FILE: Optional<PathBuf> = flag("peer-client-cert-file", "")
            .changeable(19).in_section(PeerTls, "client-cert-file")
            => tls(peer_security.client_cert);

        /// Path to an explicit peer client TLS key file otherwise peer key file will be used.
        PEER_CLIENT_KEY_FILE: Optional<PathBuf> = flag("peer-client-key-file", "")
            .changeable(20).in_section(PeerTls, "client-key-file")
            => tls(peer_security.client_key);

        /// Path to the peer server TLS trusted CA file.
        PEER_TRUSTED_CA_FILE: Optional<PathBuf> = flag("peer-trusted-ca-file", "")
            .changeable(21).in_section(PeerTls, "trusted-ca-file")
            => tls(peer_security.trusted_ca);

        /// Comma-separated list of allowed CNs for inter peer TLS authentication.
        PEER_CERT_ALLOWED_CN: Names = flag("peer-cert-allowed-cn", "").in_section(PeerTls, "allowed-cn")
            => derived(peer_security.allowed_common_names);

        /// Comma-separated list of allowed SAN hostnames for inter peer TLS authentication.
        PEER_CERT_ALLOWED_HOSTNAME: Names = flag("peer-cert-allowed-hostname", "")
            .in_section(PeerTls, "allowed-hostname")
            => derived(peer_security.allowed_host_names);

        /// Peer TLS using self-generated certificates.
        PEER_AUTO_TLS: Bool = flag("peer-auto-tls", "false").in_section(PeerTls, "auto-tls") => config(peer_auto_tls);

        /// The validity period of the client and peer certificates that are generated, in years.
        SELF_SIGNED_CERT_VALIDITY: Uint<u32> = flag("self-signed-cert-validity", "1")
            => config(self_signed_cert_validity);

        /// Path to the peer certificate revocation list file.
        PEER_CRL_FILE: Optional<PathBuf> = flag("peer-crl-file", "").changeable(22).in_section(PeerTls, "crl-file")
            => tls(peer_security.crl);

        /// Comma-separated list of supported TLS cipher suites between client/server and peers.
        CIPHER_SUITES: List = flag("cipher-suites", "")
            => derived(client_tls.cipher_suites, peer_security.cipher_suites);

        /// Comma-separated whitelist of origins for CORS, or cross-origin resource sharing.
        /// Web pages of other sites are rejected.
        CORS: List = flag("cors", "") => config(cors);

        /// Acceptable hostnames from HTTP client requests, if server is not secure.
        HOST_WHITELIST: List = flag("host-whitelist", "*") => config(host_whitelist);

        /// Let clients of /debug/settings change the paths of certificates, keys, CAs and
        /// revocation lists while authentication is disabled.
        ALLOW_TLS_PATH_CHANGES: Bool = flag("allow-tls-path-changes", "false").not_in_etcd() => program(debug_pages);

        /// Minimum TLS version supported by etcd. Possible values: TLS1.2, TLS1.3.
        TLS_MIN_VERSION: Text = flag("tls-min-version", "TLS1.2")
            => derived(client_tls.min_version, peer_security.min_version);

        /// Maximum TLS version supported by etcd. Possible values: TLS1.2, TLS1.3.
        TLS_MAX_VERSION: Text = flag("tls-max-version", "")
            => derived(client_tls.max_version, peer_security.max_version);
    }

    "Auth" {
        /// Specify a v3 authentication token type and its options ('simple' or 'jwt').
        AUTH_TOKEN: Text = flag("auth-token", "simple") => config(auth_token);

        /// Cost of the bcrypt algorithm for hashing auth passwords, between 4 and 31.
        BCRYPT_COST: Uint<u32> = flag("bcrypt-cost", "10") => config(bcrypt_cost);

        /// Time (in seconds) after which an unused simple token expires.
        AUTH_TOKEN_TTL: Seconds = flag("auth-token-ttl", "300") => config(auth_token_ttl);
    }

    "Profiling and Monitoring" {
        /// Serve CPU profiles at /debug/pprof/profile, to clients without a login too.
        ENABLE_PPROF: Bool = flag("enable-pprof", "false") => program(pprof);

        /// Track hot keys, prefixes and clients, and the slowest requests, for /debug/busy.
        ENABLE_HOT_SPOTS: Bool = flag("enable-hot-spots", "true").not_in_etcd() => config(enable_hot_spots);

        /// Serve the /debug/backup, /debug/busy, /debug/settings and /debug/self-heal HTTP
        /// endpoints to clients that can access all keys on the same port.
        ENABLE_DEBUG_PAGES: Bool = flag("enable-debug-pages", "true").critical().not_in_etcd()
            => program(debug_pages);

        /// Set level of detail for exported metrics, specify 'extensive' to include server side
        /// grpc histogram metrics.
        METRICS: Text = flag("metrics", "basic") => derived(extensive_metrics);

        /// List of URLs to listen on for the /metrics and /health endpoints.
        LISTEN_METRICS_URLS: Urls = flag("listen-metrics-urls", "") => derived(listen_metrics_urls);
    }

    "Logging" {
        /// Currently only supports 'zap' for structured logging.
        LOGGER: Text = flag("logger", "zap") => program(checks);

        /// 'stdout', 'stderr', 'default', 'systemd/journal' or file paths, separated by commas.
        LOG_OUTPUTS: List = flag("log-outputs", "default") => program(log);

        /// Configures log level. Only supports debug, info, warn, error, panic, or fatal.
        LOG_LEVEL: Text = flag("log-level", "info").one_of(LOG_LEVELS).changeable(1) => program(log);

        /// Configures log format. Only supports json, console.
        LOG_FORMAT: Text = flag("log-format", "json").one_of(&["json", "console"]) => program(log);

        /// Enable log rotation of a single log-outputs file target.
        ENABLE_LOG_ROTATION: Bool = flag("enable-log-rotation", "false") => program(log);

        /// Configures log rotation if enabled with a JSON logger config.
        LOG_ROTATION_CONFIG_JSON: Text = flag("log-rotation-config-json", ROTATION) => program(log);

        /// Path to the access log (audit log), which records every write and every change to
        /// membership, users and settings. Values are never logged.
        ACCESS_LOG: Optional<PathBuf> = flag("access-log", "").critical().not_in_etcd() => derived(access_log);

        /// Also record reads in the access log.
        ACCESS_LOG_READS: Bool = flag("access-log-reads", "false").critical().changeable(2).not_in_etcd()
            => config(access_log_reads);

        /// Configures the rotation of the access log, like --log-rotation-config-json.
        ACCESS_LOG_ROTATION_CONFIG_JSON: Text = flag("access-log-rotation-config-json", ACCESS_ROTATION).not_in_etcd()
            => derived(access_log);

        /// Time duration after which a warning is generated if a unary request takes more time.
        WARNING_UNARY_REQUEST_DURATION: Duration = flag("warning-unary-request-duration", "300ms").changeable(4)
            => config(warning_unary_request_duration);
    }

    "Distributed tracing" {
        /// Enable distributed tracing.
        ENABLE_DISTRIBUTED_TRACING: Bool = flag("enable-distributed-tracing", "false") => derived(tracing);

        /// Distributed tracing collector address.
        DISTRIBUTED_TRACING_ADDRESS: Text = flag("distributed-tracing-address", "localhost:4317") => derived(tracing);

        /// Distributed tracing service name.
        DISTRIBUTED_TRACING_SERVICE_NAME: Text = flag("distributed-tracing-service-name", "etcd") => derived(tracing);

        /// Distributed tracing instance ID.
        DISTRIBUTED_TRACING_INSTANCE_ID: Text = flag("distributed-tracing-instance-id", "") => derived(tracing);

        /// Number of samples to collect per million spans.
        DISTRIBUTED_TRACING_SAMPLING_RATE: Int<u32> = flag("distributed-tracing-sampling-rate", "0")
            => derived(tracing);
    }

    "Features" {
        /// Duration of time between cluster corruption check passes.
        CORRUPT_CHECK_TIME: Duration = flag("corrupt-check-time", "0s") => config(corrupt_check_time);

        /// Duration of time between leader checks of followers' compaction hashes.
        COMPACT_HASH_CHECK_TIME: Duration = flag("compact-hash-check-time", "1m") => config(compact_hash_check_time);

        /// Maximum revisions deleted in each compaction batch.
        COMPACTION_BATCH_LIMIT: Int<usize> = flag("compaction-batch-limit", "1000").changeable(8)
            => config(compaction_batch_limit);

        /// Skip verification of SAN field in client certificate for peer connections.
        PEER_SKIP_CLIENT_SAN_VERIFICATION: Bool = flag("peer-skip-client-san-verification", "false")
            .in_section(PeerTls, "skip-client-san-verification")
            => tls(peer_security.skip_client_san_verification);

        /// Duration of periodical watch progress notification.
        WATCH_PROGRESS_NOTIFY_INTERVAL: Duration = flag("watch-progress-notify-interval", "10m")
            => config(watch_progress_notify_interval);

        /// Time duration after which a warning is generated if applying a request takes more time.
        WARNING_APPLY_DURATION: Duration = flag("warning-apply-duration", "100ms").changeable(3)
            => config(warning_apply_duration);

        /// Defragment the backend incrementally whenever this fraction of it is free space, for
        /// example 0.5 (0 to disable).
        AUTO_DEFRAG_RATIO: Text = flag("auto-defrag-ratio", "0").changeable(10).not_in_etcd()
            => derived(auto_defrag_ratio);

        /// Interval between background scrubs, which read the whole database from disk at a limited
        /// rate to detect corruption (0 to disable).
        SCRUB_INTERVAL: Duration = flag("scrub-interval", "24h").not_in_etcd()
            => extra(scrub_interval, with_scrub_interval);

        /// Enable the defrag during etcd server bootstrap on condition that it will free at least
        /// the provided threshold of disk space.
        BOOTSTRAP_DEFRAG_THRESHOLD_MEGABYTES: Uint<u64> = flag("bootstrap-defrag-threshold-megabytes", "0")
            => derived(bootstrap_defrag_threshold_bytes);

        /// Maximum number of learners that can be available in the cluster membership.
        MAX_LEARNERS: Int<usize> = flag("max-learners", "1") => config(max_learners);

        /// Sleep interval between each compaction batch.
        COMPACTION_SLEEP_INTERVAL: Duration = flag("compaction-sleep-interval", "10ms").changeable(9)
            => config(compaction_sleep_interval);

        /// Duration of time between two downgrade status checks.
        DOWNGRADE_CHECK_TIME: Duration = flag("downgrade-check-time", "5s") => config(downgrade_check_time);

        /// Number of entries for a slow follower to catch up after compacting the raft storage
        /// entries.
        SNAPSHOT_CATCHUP_ENTRIES: Uint<u64> = flag("snapshot-catchup-entries", "5000")
            => config(snapshot_catchup_entries);
    }

    "Unsafe feature" {
        /// Force to create a new one-member cluster.
        FORCE_NEW_CLUSTER: Bool = flag("force-new-cluster", "false") => config(force_new_cluster);

        /// Disables fsync, unsafe, will cause data loss.
        UNSAFE_NO_FSYNC: Bool = flag("unsafe-no-fsync", "false") => config(unsafe_no_fsync);
    }

    // The settings from here on have no flag.
    "Security" {
        /// List of allowed CNs for client cert authentication.
        CLIENT_CERT_ALLOWED_CN: Names = flag("client-cert-allowed-cn", "")
            .file_only().in_section(ClientTls, "allowed-cn")
            => derived(client_tls.allowed_common_names);

        /// Skip verification of the client's address against its certificate's SAN field on the
        /// metrics listeners.
        CLIENT_SKIP_CLIENT_SAN_VERIFICATION: Bool = flag("client-skip-client-san-verification", "false")
            .file_only().in_section(ClientTls, "skip-client-san-verification")
            => tls(client_tls.skip_client_san_verification);

        /// List of TLS cipher suites for clients only.
        CLIENT_CIPHER_SUITES: List = flag("client-cipher-suites", "").file_only().go_field("ClientTLSInfo.CipherSuites")
            => derived(client_tls.cipher_suites);

        /// List of TLS cipher suites for peers only.
        PEER_CIPHER_SUITES: List = flag("peer-cipher-suites", "").file_only().go_field("PeerTLSInfo.CipherSuites")
            => derived(peer_security.cipher_suites);

        /// Server name to verify in peer certificates.
        PEER_SERVER_NAME: Optional = flag("peer-server-name", "").file_only().go_field("PeerTLSInfo.ServerName")
            => tls(peer_security.server_name);

        /// Skip certificate verification on outgoing peer connections.
        PEER_INSECURE_SKIP_TLS_VERIFY: Bool = flag("peer-insecure-skip-tls-verify", "false")
            .file_only().go_field("PeerTLSInfo.InsecureSkipVerify")
            => tls(peer_security.insecure_skip_verify);
    }

    "Clustering" {
        /// V3 discovery: server name to verify in the discovery service's certificate.
        DISCOVERY_SERVER_NAME: Optional = flag("discovery-server-name", "")
            .file_only().in_section(DiscoveryTls, "server-name")
            => derived(discovery);

        /// V3 discovery: token for authentication.
        DISCOVERY_AUTH_TOKEN: Optional = flag("discovery-auth-token", "")
            .file_only().in_section(DiscoveryLogin, "token")
            => derived(discovery);
    }
}

/// The flags of old releases, which etcd still accepts.
pub(crate) static IGNORED: [Declaration; 15] = [
    Declaration::ignored("cluster-active-size"),
    Declaration::ignored("cluster-remove-delay"),
    Declaration::ignored("cluster-sync-interval"),
    Declaration::ignored("config"),
    Declaration::ignored("force"),
    Declaration::ignored("max-result-buffer"),
    Declaration::ignored("max-retry-attempts"),
    Declaration::ignored("peer-heartbeat-interval"),
    Declaration::ignored("peer-election-timeout"),
    Declaration::ignored("retry-interval"),
    Declaration::ignored("snapshot"),
    Declaration::ignored("v"),
    Declaration::ignored("vv"),
    Declaration::ignored("test.coverprofile"),
    Declaration::ignored("test.outputdir"),
];
