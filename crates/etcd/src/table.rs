//! All flags of etcd v3.7, as data. Parsing, environment, configuration file and help use this one table.

/// The type of a flag's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Any text.
    Text,
    /// `true` or `false`; without a value on the command line, it means `true`.
    Bool,
    /// A signed number.
    Int,
    /// An unsigned number.
    Uint,
    /// An unsigned number of 32 bits.
    Uint32,
    /// A duration in Go's form, `1h2m3.5s`; in a configuration file also a whole number of nanoseconds.
    Duration,
    /// Comma-separated texts.
    List,
    /// Comma-separated URLs.
    Urls,
    /// One of these words.
    Choice(&'static [&'static str]),
}

/// How this server supports a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Support {
    /// The flag works as in etcd.
    Full,
    /// Accepted, with a warning that says why the flag has no effect.
    Idle(&'static str),
    /// Accepted without any meaning, as in etcd, so that old scripts keep working.
    Ignored,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Flag {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) default: &'static str,
    pub(crate) section: &'static str,
    pub(crate) support: Support,
    pub(crate) help: &'static str,
}

impl Flag {
    /// The environment variable for this flag.
    pub(crate) fn variable(&self) -> String {
        format!("ETCD_{}", self.name.replace('-', "_").to_ascii_uppercase())
    }

    /// Describes the valid values, for error messages.
    pub(crate) fn expected(&self) -> String {
        match self.kind {
            Text => "a text".to_owned(),
            List => "a list of strings".to_owned(),
            Bool => "true or false".to_owned(),
            Int => "a whole number".to_owned(),
            Uint => "a whole number of 0 or more".to_owned(),
            Uint32 => format!("a whole number from 0 to {}", u32::MAX),
            Duration => "a duration like 100ms or 1h30m".to_owned(),
            Urls => "URLs like http://127.0.0.1:2379".to_owned(),
            Choice(words) => format!("one of {}", words.join(", ")),
        }
    }
}

const fn flag(
    section: &'static str,
    name: &'static str,
    kind: Kind,
    default: &'static str,
    support: Support,
    help: &'static str,
) -> Flag {
    Flag { name, kind, default, section, support, help }
}

use Kind::{Bool, Choice, Duration, Int, List, Text, Uint, Uint32, Urls};
use Support::{Full, Idle, Ignored};

const NO_PROFILES: Support =
    Idle("this server has no Go runtime whose profiles could be served under /debug/pprof");
const ONE_FREELIST: Support =
    Idle("this server has one kind of free list, and the file is the same with both of bbolt's");

const CLUSTER_STATES: &[&str] = &["new", "existing"];
const FALLBACKS: &[&str] = &["exit", "proxy"];
const V2_PHASES: &[&str] = &["write-only", "write-only-skip-check", "write-only-drop-data", "gone"];
const LOG_LEVELS: &[&str] =
    &["debug", "info", "warn", "warning", "error", "dpanic", "panic", "fatal"];
const LOG_FORMATS: &[&str] = &["json", "console"];
const ROTATION: &str =
    r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#;
const ACCESS_ROTATION: &str = r#"{"maxsize": 100, "maxbackups": 10}"#;

const MEMBER: &str = "Member";
const CLUSTERING: &str = "Clustering";
const SECURITY: &str = "Security";
const AUTH: &str = "Auth";
const MONITORING: &str = "Profiling and Monitoring";
const LOGGING: &str = "Logging";
const TRACING: &str = "Distributed tracing";
const FEATURES: &str = "Features";
const UNSAFE: &str = "Unsafe feature";
const GENERAL: &str = "General";

/// All flags, in the order of the help text.
#[rustfmt::skip]
pub(crate) const FLAGS: &[Flag] = &[
    //   section     name                                    type                    default                          support             help
    flag(GENERAL,    "config-file",                          Text,                   "",                              Full,             "Path to the server configuration file; all other flags and variables are then ignored."),
    flag(GENERAL,    "version",                              Bool,                   "false",                         Full,             "Print the version and exit."),

    flag(MEMBER,     "name",                                 Text,                   "default",                       Full,             "Human-readable name for this member."),
    flag(MEMBER,     "data-dir",                             Text,                   "",                              Full,             "Path to the data directory (default '${name}.etcd')."),
    flag(MEMBER,     "wal-dir",                              Text,                   "",                              Full,             "Path to the dedicated wal directory."),
    flag(MEMBER,     "snapshot-count",                       Uint,                   "10000",                         Full,             "Number of committed transactions to trigger a snapshot to disk."),
    flag(MEMBER,     "heartbeat-interval",                   Uint,                   "100",                           Full,             "Time (in milliseconds) of a heartbeat interval."),
    flag(MEMBER,     "election-timeout",                     Uint,                   "1000",                          Full,             "Time (in milliseconds) for an election to timeout."),
    flag(MEMBER,     "initial-election-tick-advance",        Bool,                   "true",                          Full,             "Whether to fast-forward initial election ticks on boot for faster election."),
    flag(MEMBER,     "listen-peer-urls",                     Urls,                   "http://localhost:2380",         Full,             "List of URLs to listen on for peer traffic."),
    flag(MEMBER,     "listen-client-urls",                   Urls,                   "http://localhost:2379",         Full,             "List of URLs to listen on for client grpc traffic and http as well."),
    flag(MEMBER,     "listen-client-http-urls",              Urls,                   "",                              Full,             "List of URLs to listen on for http only client traffic."),
    flag(MEMBER,     "max-snapshots",                        Uint,                   "5",                             Full,             "Maximum number of snapshot files to retain (0 is unlimited)."),
    flag(MEMBER,     "max-wals",                             Uint,                   "5",                             Full,             "Maximum number of wal files to retain (0 is unlimited)."),
    flag(MEMBER,     "memory-mlock",                         Bool,                   "false",                         Full,             "Enable to enforce etcd pages to stay in RAM."),
    flag(MEMBER,     "quota-backend-bytes",                  Int,                    "0",                             Full,             "Raise alarms when backend size exceeds the given quota (0 defaults to 2 GiB, negative disables)."),
    flag(MEMBER,     "backend-bbolt-freelist-type",          Text,                   "map",                           ONE_FREELIST,     "Type of the free list of the backend ('array' or 'map')."),
    flag(MEMBER,     "backend-batch-interval",               Duration,               "0s",                            Full,             "Maximum time before the backend transaction is committed (0 is 100ms)."),
    flag(MEMBER,     "backend-batch-limit",                  Int,                    "0",                             Full,             "Maximum operations before the backend transaction is committed (0 is 10000)."),
    flag(MEMBER,     "max-txn-ops",                          Uint,                   "128",                           Full,             "Maximum number of operations permitted in a transaction."),
    flag(MEMBER,     "max-request-bytes",                    Uint,                   "1572864",                       Full,             "Maximum client request size in bytes the server will accept."),
    flag(MEMBER,     "max-concurrent-streams",               Uint32,                 "4294967295",                    Full,             "Maximum concurrent streams that each client can open at a time."),
    // etcd does not have this flag.
    flag(MEMBER,     "front-door-threads",                   Uint,                   "0",                             Full,             "Number of threads that serve clients, up to 62 (0 is one for every second processor that the cgroup or GOMAXPROCS allows, up to 16)."),
    flag(MEMBER,     "grpc-keepalive-min-time",              Duration,               "5s",                            Full,             "Minimum duration interval that a client should wait before pinging server."),
    flag(MEMBER,     "grpc-keepalive-interval",              Duration,               "2h",                            Full,             "Frequency duration of server-to-client ping to check if a connection is alive (0 to disable)."),
    flag(MEMBER,     "grpc-keepalive-timeout",               Duration,               "20s",                           Full,             "Additional duration of wait before closing a non-responsive connection (0 to disable)."),
    flag(MEMBER,     "socket-reuse-port",                    Bool,                   "false",                         Full,             "Enable to set socket option SO_REUSEPORT on listeners."),
    flag(MEMBER,     "socket-reuse-address",                 Bool,                   "false",                         Full,             "Enable to set socket option SO_REUSEADDR on listeners."),
    flag(MEMBER,     "enable-grpc-gateway",                  Bool,                   "true",                          Full,             "Enable GRPC gateway."),
    // etcd does not have this flag.
    flag(MEMBER,     "enable-grpc-reflection",               Bool,                   "false",                         Full,             "Enable gRPC server reflection, by which tools like grpcurl learn of services and messages."),
    flag(MEMBER,     "raft-read-timeout",                    Duration,               "5s",                            Full,             "Read timeout set on each rafthttp connection."),
    flag(MEMBER,     "raft-write-timeout",                   Duration,               "5s",                            Full,             "Write timeout set on each rafthttp connection."),
    flag(MEMBER,     "feature-gates",                        Text,                   "",                              Full,             "A set of key=value pairs that describe server level feature gates."),

    flag(CLUSTERING, "initial-advertise-peer-urls",          Urls,                   "http://localhost:2380",         Full,             "List of this member's peer URLs to advertise to the rest of the cluster."),
    flag(CLUSTERING, "initial-cluster",                      Text,                   "default=http://localhost:2380", Full,             "Initial cluster configuration for bootstrapping."),
    flag(CLUSTERING, "initial-cluster-state",                Choice(CLUSTER_STATES), "new",                           Full,             "Initial cluster state ('new' when bootstrapping a new cluster or 'existing' when adding new members)."),
    flag(CLUSTERING, "initial-cluster-token",                Text,                   "etcd-cluster",                  Full,             "Initial cluster token for the etcd cluster during bootstrap."),
    flag(CLUSTERING, "advertise-client-urls",                Urls,                   "http://localhost:2379",         Full,             "List of this member's client URLs to advertise to the public."),
    flag(CLUSTERING, "discovery-token",                      Text,                   "",                              Full,             "V3 discovery: discovery token for the etcd cluster to be bootstrapped."),
    flag(CLUSTERING, "discovery-endpoints",                  List,                   "",                              Full,             "V3 discovery: list of gRPC endpoints of the discovery service."),
    flag(CLUSTERING, "discovery-dial-timeout",               Duration,               "2s",                            Full,             "V3 discovery: dial timeout for client connections."),
    flag(CLUSTERING, "discovery-request-timeout",            Duration,               "5s",                            Full,             "V3 discovery: timeout for discovery requests (excluding dial timeout)."),
    flag(CLUSTERING, "discovery-keepalive-time",             Duration,               "2s",                            Full,             "V3 discovery: keepalive time for client connections."),
    flag(CLUSTERING, "discovery-keepalive-timeout",          Duration,               "6s",                            Full,             "V3 discovery: keepalive timeout for client connections."),
    flag(CLUSTERING, "discovery-insecure-transport",         Bool,                   "true",                          Full,             "V3 discovery: disable transport security for client connections."),
    flag(CLUSTERING, "discovery-insecure-skip-tls-verify",   Bool,                   "false",                         Full,             "V3 discovery: skip server certificate verification."),
    flag(CLUSTERING, "discovery-cert",                       Text,                   "",                              Full,             "V3 discovery: identify secure client using this TLS certificate file."),
    flag(CLUSTERING, "discovery-key",                        Text,                   "",                              Full,             "V3 discovery: identify secure client using this TLS key file."),
    flag(CLUSTERING, "discovery-cacert",                     Text,                   "",                              Full,             "V3 discovery: verify certificates of TLS-enabled secure servers using this CA bundle."),
    flag(CLUSTERING, "discovery-user",                       Text,                   "",                              Full,             "V3 discovery: username[:password] for authentication."),
    flag(CLUSTERING, "discovery-password",                   Text,                   "",                              Full,             "V3 discovery: password for authentication."),
    flag(CLUSTERING, "discovery-fallback",                   Choice(FALLBACKS),      "exit",                          Full,             "Expected behavior ('exit') when discovery services fails."),
    flag(CLUSTERING, "discovery-srv",                        Text,                   "",                              Full,             "DNS srv domain used to bootstrap the cluster."),
    flag(CLUSTERING, "discovery-srv-name",                   Text,                   "",                              Full,             "Suffix to the dns srv name queried when bootstrapping."),
    flag(CLUSTERING, "strict-reconfig-check",                Bool,                   "true",                          Full,             "Reject reconfiguration requests that would cause quorum loss."),
    // etcd does not have this flag.
    flag(CLUSTERING, "self-heal",                            Bool,                   "false",                         Full,             "Replace this member with data from the others when its own data is damaged or gone."),
    // etcd does not have this flag.
    flag(CLUSTERING, "self-heal-dry-run",                    Bool,                   "false",                         Full,             "Audit this member's data and report what --self-heal would do, but do none of it."),
    flag(CLUSTERING, "pre-vote",                             Bool,                   "true",                          Full,             "Enable the raft Pre-Vote algorithm."),
    flag(CLUSTERING, "auto-compaction-retention",            Text,                   "0",                             Full,             "Auto compaction retention length. 0 means disable auto compaction."),
    flag(CLUSTERING, "auto-compaction-mode",                 Text,                   "periodic",                      Full,             "Interpret 'auto-compaction-retention' one of: periodic|revision."),
    flag(CLUSTERING, "v2-deprecation",                       Choice(V2_PHASES),      "write-only",                    Full,             "Phase of v2store deprecation; accepted, there is no v2 store."),

    flag(SECURITY,   "cert-file",                            Text,                   "",                              Full,             "Path to the client server TLS cert file."),
    flag(SECURITY,   "key-file",                             Text,                   "",                              Full,             "Path to the client server TLS key file."),
    flag(SECURITY,   "client-cert-auth",                     Bool,                   "false",                         Full,             "Enable client cert authentication."),
    flag(SECURITY,   "client-cert-file",                     Text,                   "",                              Full,             "Path to an explicit peer client TLS cert file otherwise cert file will be used."),
    flag(SECURITY,   "client-key-file",                      Text,                   "",                              Full,             "Path to an explicit peer client TLS key file otherwise key file will be used."),
    flag(SECURITY,   "client-crl-file",                      Text,                   "",                              Full,             "Path to the client certificate revocation list file."),
    flag(SECURITY,   "client-cert-allowed-hostname",         List,                   "",                              Full,             "Comma-separated list of SAN hostnames for client cert authentication."),
    flag(SECURITY,   "trusted-ca-file",                      Text,                   "",                              Full,             "Path to the client server TLS trusted CA cert file."),
    flag(SECURITY,   "auto-tls",                             Bool,                   "false",                         Full,             "Client TLS using generated certificates."),
    flag(SECURITY,   "peer-cert-file",                       Text,                   "",                              Full,             "Path to the peer server TLS cert file."),
    flag(SECURITY,   "peer-key-file",                        Text,                   "",                              Full,             "Path to the peer server TLS key file."),
    flag(SECURITY,   "peer-client-cert-auth",                Bool,                   "false",                         Full,             "Enable peer client cert authentication."),
    flag(SECURITY,   "peer-client-cert-file",                Text,                   "",                              Full,             "Path to an explicit peer client TLS cert file otherwise peer cert file will be used."),
    flag(SECURITY,   "peer-client-key-file",                 Text,                   "",                              Full,             "Path to an explicit peer client TLS key file otherwise peer key file will be used."),
    flag(SECURITY,   "peer-trusted-ca-file",                 Text,                   "",                              Full,             "Path to the peer server TLS trusted CA file."),
    flag(SECURITY,   "peer-cert-allowed-cn",                 List,                   "",                              Full,             "Comma-separated list of allowed CNs for inter peer TLS authentication."),
    flag(SECURITY,   "peer-cert-allowed-hostname",           List,                   "",                              Full,             "Comma-separated list of allowed SAN hostnames for inter peer TLS authentication."),
    flag(SECURITY,   "peer-auto-tls",                        Bool,                   "false",                         Full,             "Peer TLS using self-generated certificates."),
    flag(SECURITY,   "self-signed-cert-validity",            Uint,                   "1",                             Full,             "The validity period of the client and peer certificates that are generated, in years."),
    flag(SECURITY,   "peer-crl-file",                        Text,                   "",                              Full,             "Path to the peer certificate revocation list file."),
    flag(SECURITY,   "cipher-suites",                        List,                   "",                              Full,             "Comma-separated list of supported TLS cipher suites between client/server and peers."),
    flag(SECURITY,   "cors",                                 List,                   "*",                             Full,             "Comma-separated whitelist of origins for CORS, or cross-origin resource sharing."),
    flag(SECURITY,   "host-whitelist",                       List,                   "*",                             Full,             "Acceptable hostnames from HTTP client requests, if server is not secure."),
    // etcd does not have this flag.
    flag(SECURITY,   "allow-tls-path-changes",               Bool,                   "false",                         Full,             "Let clients of /debug/settings change the paths of certificates, keys, CAs and revocation lists while authentication is off."),
    flag(SECURITY,   "tls-min-version",                      Text,                   "TLS1.2",                        Full,             "Minimum TLS version supported by etcd. Possible values: TLS1.2, TLS1.3."),
    flag(SECURITY,   "tls-max-version",                      Text,                   "",                              Full,             "Maximum TLS version supported by etcd. Possible values: TLS1.2, TLS1.3."),

    flag(AUTH,       "auth-token",                           Text,                   "simple",                        Full,             "Specify a v3 authentication token type and its options ('simple' or 'jwt')."),
    flag(AUTH,       "bcrypt-cost",                          Uint,                   "10",                            Full,             "Cost of the bcrypt algorithm for hashing auth passwords, between 4 and 31."),
    flag(AUTH,       "auth-token-ttl",                       Uint,                   "300",                           Full,             "Time (in seconds) of the auth-token-ttl."),

    flag(MONITORING, "enable-pprof",                         Bool,                   "false",                         NO_PROFILES,      "Enable runtime profiling data via HTTP server."),
    flag(MONITORING, "enable-hot-spots",                     Bool,                   "true",                          Full,             "Count the busiest keys, prefixes and clients, and keep the slowest requests, for /debug/busy."),
    // etcd does not have this flag.
    flag(MONITORING, "enable-debug-pages",                   Bool,                   "true",                          Full,             "Serve /debug/busy, /debug/settings and /debug/self-heal to clients that may use all keys on the same port."),
    flag(MONITORING, "metrics",                              Text,                   "basic",                         Full,             "Set level of detail for exported metrics, specify 'extensive' to include server side grpc histogram metrics."),
    flag(MONITORING, "listen-metrics-urls",                  Urls,                   "",                              Full,             "List of URLs to listen on for the /metrics and /health endpoints."),

    flag(LOGGING,    "logger",                               Text,                   "zap",                           Full,             "Currently only supports 'zap' for structured logging."),
    flag(LOGGING,    "log-outputs",                          List,                   "default",                       Full,             "'stdout', 'stderr', 'default', 'systemd/journal' or file paths, separated by commas."),
    flag(LOGGING,    "log-level",                            Choice(LOG_LEVELS),     "info",                          Full,             "Configures log level. Only supports debug, info, warn, error, panic, or fatal."),
    flag(LOGGING,    "log-format",                           Choice(LOG_FORMATS),    "json",                          Full,             "Configures log format. Only supports json, console."),
    flag(LOGGING,    "enable-log-rotation",                  Bool,                   "false",                         Full,             "Enable log rotation of a single log-outputs file target."),
    flag(LOGGING,    "log-rotation-config-json",             Text,                   ROTATION,                        Full,             "Configures log rotation if enabled with a JSON logger config."),
    flag(LOGGING,    "access-log",                           Text,                   "",                              Full,             "Path of a file with one line for each write, and for each change of members, users and settings. Values are never logged."),
    flag(LOGGING,    "access-log-reads",                     Bool,                   "false",                         Full,             "Write a line to the access log for each read, too."),
    flag(LOGGING,    "access-log-rotation-config-json",      Text,                   ACCESS_ROTATION,                 Full,             "Configures the rotation of the access log, like --log-rotation-config-json."),
    flag(LOGGING,    "warning-unary-request-duration",       Duration,               "300ms",                         Full,             "Time duration after which a warning is generated if a unary request takes more time."),

    flag(TRACING,    "enable-distributed-tracing",           Bool,                   "false",                         Full,             "Enable distributed tracing."),
    flag(TRACING,    "distributed-tracing-address",          Text,                   "localhost:4317",                Full,             "Distributed tracing collector address."),
    flag(TRACING,    "distributed-tracing-service-name",     Text,                   "etcd",                          Full,             "Distributed tracing service name."),
    flag(TRACING,    "distributed-tracing-instance-id",      Text,                   "",                              Full,             "Distributed tracing instance ID."),
    flag(TRACING,    "distributed-tracing-sampling-rate",    Int,                    "0",                             Full,             "Number of samples to collect per million spans."),

    flag(FEATURES,   "corrupt-check-time",                   Duration,               "0s",                            Full,             "Duration of time between cluster corruption check passes."),
    flag(FEATURES,   "compact-hash-check-time",              Duration,               "1m",                            Full,             "Duration of time between leader checks of followers' compaction hashes."),
    flag(FEATURES,   "compaction-batch-limit",               Int,                    "1000",                          Full,             "Maximum revisions deleted in each compaction batch."),
    flag(FEATURES,   "peer-skip-client-san-verification",    Bool,                   "false",                         Full,             "Skip verification of SAN field in client certificate for peer connections."),
    flag(FEATURES,   "watch-progress-notify-interval",       Duration,               "10m",                           Full,             "Duration of periodical watch progress notification."),
    flag(FEATURES,   "warning-apply-duration",               Duration,               "100ms",                         Full,             "Time duration after which a warning is generated if applying a request takes more time."),
    flag(FEATURES,   "auto-defrag-ratio",                    Text,                   "0",                             Full,             "Defragment the database in small steps whenever this share of it is free, for example 0.5. 0 turns this off."),
    flag(FEATURES,   "bootstrap-defrag-threshold-megabytes", Uint,                   "0",                             Full,             "Enable the defrag during etcd server bootstrap on condition that it will free at least the provided threshold of disk space."),
    flag(FEATURES,   "max-learners",                         Int,                    "1",                             Full,             "Maximum number of learners that can be available in the cluster membership."),
    flag(FEATURES,   "compaction-sleep-interval",            Duration,               "10ms",                          Full,             "Sleep interval between each compaction batch."),
    flag(FEATURES,   "downgrade-check-time",                 Duration,               "5s",                            Full,             "Duration of time between two downgrade status checks."),
    flag(FEATURES,   "snapshot-catchup-entries",             Uint,                   "5000",                          Full,             "Number of entries for a slow follower to catch up after compacting the raft storage entries."),

    flag(UNSAFE,     "force-new-cluster",                    Bool,                   "false",                         Full,             "Force to create a new one-member cluster."),
    flag(UNSAFE,     "unsafe-no-fsync",                      Bool,                   "false",                         Full,             "Disables fsync, unsafe, will cause data loss."),

    flag("",         "cluster-active-size",                  Text,                   "",                              Ignored,          ""),
    flag("",         "cluster-remove-delay",                 Text,                   "",                              Ignored,          ""),
    flag("",         "cluster-sync-interval",                Text,                   "",                              Ignored,          ""),
    flag("",         "config",                               Text,                   "",                              Ignored,          ""),
    flag("",         "force",                                Bool,                   "",                              Ignored,          ""),
    flag("",         "max-result-buffer",                    Text,                   "",                              Ignored,          ""),
    flag("",         "max-retry-attempts",                   Text,                   "",                              Ignored,          ""),
    flag("",         "peer-heartbeat-interval",              Text,                   "",                              Ignored,          ""),
    flag("",         "peer-election-timeout",                Text,                   "",                              Ignored,          ""),
    flag("",         "retry-interval",                       Text,                   "",                              Ignored,          ""),
    flag("",         "snapshot",                             Bool,                   "",                              Ignored,          ""),
    flag("",         "v",                                    Bool,                   "",                              Ignored,          ""),
    flag("",         "vv",                                   Bool,                   "",                              Ignored,          ""),
    flag("",         "test.coverprofile",                    Text,                   "",                              Ignored,          ""),
    flag("",         "test.outputdir",                       Text,                   "",                              Ignored,          ""),
];

/// Settings that exist only in the configuration file, with the names that their flags would have.
#[rustfmt::skip]
const FILE_ONLY: &[Flag] = &[
    flag(SECURITY,   "client-cert-allowed-cn", List, "", Full, "List of allowed CNs for client cert authentication."),
    flag(SECURITY,   "client-skip-client-san-verification", Bool, "false", Full, "Do not check the addresses of clients at the ports for metrics."),
    flag(SECURITY,   "client-cipher-suites",   List, "", Full, "List of TLS cipher suites for clients only."),
    flag(SECURITY,   "peer-cipher-suites",     List, "", Full, "List of TLS cipher suites for peers only."),
    flag(SECURITY,   "peer-server-name",       Text, "", Full, "The name for which the certificates of other members must be valid."),
    flag(SECURITY,   "peer-insecure-skip-tls-verify", Bool, "false", Full, "Do not verify the members to which this one connects."),
    flag(CLUSTERING, "discovery-server-name",  Text, "", Full, "V3 discovery: the name for which the certificate of the service must be valid."),
    flag(CLUSTERING, "discovery-auth-token",   Text, "", Full, "V3 discovery: token for authentication."),
];

/// Finds the flag with this name.
pub(crate) fn find(name: &str) -> Option<&'static Flag> {
    FLAGS.iter().find(|flag| flag.name == name)
}

/// Finds the flag with this name, or the setting that exists only in the configuration file.
pub(crate) fn find_setting(name: &str) -> Option<&'static Flag> {
    settings().find(|flag| flag.name == name)
}

/// All flags, and the settings that exist only in the configuration file.
pub(crate) fn settings() -> impl Iterator<Item = &'static Flag> {
    FLAGS.iter().chain(FILE_ONLY)
}
