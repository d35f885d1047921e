//! The commands and their flags, with etcd's names and defaults.

use std::time::Duration;

use cobra::Kind::{Duration as Time, Int, List, Text, Uint};
use cobra::{Command, Flag, Input, Outcome, Program};
use tracing::warn;

/// The kind of proxy to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Gateway,
    GrpcProxy,
}

pub(crate) fn interpret(arguments: &[String]) -> Outcome<Mode> {
    let args: Vec<Vec<u8>> = arguments.iter().map(|arg| arg.clone().into_bytes()).collect();
    PROGRAM.interpret(&args)
}

/// Warns of words that are no flags, and of negative values, which count as 0. In
/// `--insecure-discovery false`, the second word is ignored, and the flag is on. That is an error
/// for the flags that turn the verification of members off.
///
/// DIFF(etcd): etcd accepts it.
pub(crate) fn check(mode: Mode, input: &Input) -> Result<(), String> {
    let skips_verification = input.bool("insecure-discovery")
        || (mode == Mode::GrpcProxy && input.bool("insecure-skip-tls-verify"));
    for argument in &input.args {
        let argument = String::from_utf8_lossy(argument);
        let text = format!("{argument:?} is not a valid flag; write a value as --NAME=VALUE");
        if skips_verification && matches!(gotext::parse_bool(&argument), Ok(false)) {
            return Err(text);
        }
        warn!("{text}");
    }
    let flags = if mode == Mode::Gateway { GATEWAY } else { GRPC_PROXY };
    if let Err(error) = input.reject_negative(flags) {
        warn!("{error}");
    }
    Ok(())
}

/// The value of a duration; `None` unless it is positive.
pub(crate) fn duration(input: &Input, name: &str) -> Option<Duration> {
    Some(input.duration(name)).filter(|duration| !duration.is_zero())
}

/// The value of a string; `None` if it is empty.
pub(crate) fn text(input: &Input, name: &str) -> Option<String> {
    let text = input.text(name);
    if text.is_empty() { None } else { Some(text) }
}

const PROGRAM: Program<Mode> = Program::new(Command::parent("etcd", "etcd server", COMMANDS));

const COMMANDS: &[Command<Mode>] = &[
    Command::parent(
        "gateway <subcommand>",
        "gateway related command",
        &[Command::new("start", "start the gateway", Mode::Gateway).flags(GATEWAY)],
    ),
    Command::parent(
        "grpc-proxy <subcommand>",
        "grpc-proxy related command",
        &[Command::new("start", "start the grpc proxy", Mode::GrpcProxy).flags(GRPC_PROXY)],
    ),
];

const LISTEN: Flag =
    Flag::new("listen-addr", Text, "127.0.0.1:23790", "listen address for client connections");
const ENDPOINTS: Flag = Flag::new(
    "endpoints",
    List,
    "[127.0.0.1:2379]",
    "endpoints of the members, separated by commas",
);
const SRV: Flag =
    Flag::new("discovery-srv", Text, "", "domain whose SRV records list the endpoints");
const SRV_NAME: Flag =
    Flag::new("discovery-srv-name", Text, "", "suffix of the service name in the SRV records");
const INSECURE_SRV: Flag = Flag::switch(
    "insecure-discovery",
    "use SRV records without checking the members' certificates",
);

#[rustfmt::skip]
const GATEWAY: &[Flag] = &[
    LISTEN, ENDPOINTS, SRV, SRV_NAME, INSECURE_SRV,
    Flag::new("trusted-ca-file", Text, "", "CA bundle for checking the endpoints from SRV records"),
    Flag::new("retry-delay", Time, "1m0s", "time until an endpoint that failed is tried again"),
];

#[rustfmt::skip]
const GRPC_PROXY: &[Flag] = &[
    LISTEN, ENDPOINTS, SRV, SRV_NAME, INSECURE_SRV,
    Flag::new("metrics-addr", Text, "", "URL of an additional listener for the metrics and health endpoints"),
    Flag::new("endpoints-auto-sync-interval", Time, "0s", "interval at which the endpoints are replaced by the members' client URLs (0 to disable)"),
    Flag::new("dial-keepalive-time", Time, "0s", "keepalive time for connections to members (0 to disable)"),
    Flag::new("dial-keepalive-timeout", Time, "20s", "keepalive timeout for connections to members"),
    Flag::switch("permit-without-stream", "send keepalive pings to members even with no active RPCs"),
    Flag::new("advertise-client-url", Text, "127.0.0.1:23790", "address of this proxy in the member list (empty to show the real members)"),
    Flag::new("resolver-prefix", Text, "", "key prefix under which proxies register, so that each lists all of them"),
    Flag::new("resolver-ttl", Int, "0", "TTL of the registration in seconds"),
    Flag::new("namespace", Text, "", "prefix that is added to all keys"),
    Flag::switch("enable-pprof", "accepted for compatibility; only members serve profiles"),
    Flag::new("data-dir", Text, "default.proxy", "directory for the certificate of --auto-tls"),
    Flag::new("max-send-bytes", Int, "1572864", "maximum size of a request sent to a member"),
    Flag::new("max-recv-bytes", Int, "2147483647", "maximum size of a response received from a member"),
    Flag::new("grpc-keepalive-min-time", Time, "5s", "minimum interval between a client's keepalive pings"),
    Flag::new("grpc-keepalive-interval", Time, "2h0m0s", "keepalive time for client connections (0 to disable)"),
    Flag::new("grpc-keepalive-timeout", Time, "20s", "keepalive timeout for client connections (0 to disable)"),
    Flag::new("cert", Text, "", "certificate that is presented to members; it must have no common name"),
    Flag::new("key", Text, "", "key of --cert"),
    Flag::new("cacert", Text, "", "CA bundle for the certificates of members"),
    Flag::switch("insecure-skip-tls-verify", "accept any certificate of a member (for tests only)"),
    Flag::new("cert-file", Text, "", "certificate that is presented to clients"),
    Flag::new("key-file", Text, "", "key of --cert-file"),
    Flag::new("trusted-ca-file", Text, "", "CA bundle for client certificates; makes mTLS mandatory"),
    Flag::new("listen-cipher-suites", List, "[]", "TLS 1.2 cipher suites for clients, separated by commas (empty for all secure ones)"),
    Flag::switch("auto-tls", "present a self-signed certificate to clients"),
    Flag::new("client-crl-file", Text, "", "list of revoked client certificates"),
    Flag::new("self-signed-cert-validity", Uint, "1", "years for which the certificate of --auto-tls is valid"),
    Flag::new("tls-min-version", Text, "TLS1.2", "minimum TLS version for clients: TLS1.2 or TLS1.3"),
    Flag::new("tls-max-version", Text, "", "maximum TLS version for clients: TLS1.2 or TLS1.3"),
    Flag::switch("experimental-serializable-ordering", "never return an older revision than before, whichever member responds"),
    Flag::new("experimental-leasing-prefix", Text, "", "key prefix for leases that let the proxy serve linearizable reads itself"),
    Flag::switch("experimental-enable-grpc-logging", "log all requests and responses"),
    Flag::switch("debug", "log at level debug"),
    Flag::new("max-concurrent-streams", Uint, "4294967295", "maximum concurrent streams per client connection"),
];
