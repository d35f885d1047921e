//! Converts settings into the configuration of a member.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use cobra::go;
use server::{AutoCompaction, Config, Url};

use super::{Note, Settings, default_host, discovery, logging, security, traces};
use crate::table;

/// Minimum timeout for reads and writes between members. As in etcd, lower values are raised to it.
const RAFT_TIMEOUT_MIN: Duration = Duration::from_secs(5);

pub(super) fn read(settings: &Settings, notes: &mut Vec<Note>) -> Result<Config, String> {
    let name = settings.text("name").to_owned();
    let advertise_peer_urls = advertised(
        settings,
        "initial-advertise-peer-urls",
        "listen-peer-urls",
        notes,
        default_host::find,
    );
    let initial_cluster = initial_cluster(settings, &name, &advertise_peer_urls);
    let mut raft_timeout = |name: &str| {
        let timeout = settings.duration(name);
        if timeout < RAFT_TIMEOUT_MIN {
            notes.push(Note::Info(format!("{name} increased to minimum value: 5s")));
        }
        timeout.max(RAFT_TIMEOUT_MIN)
    };
    let raft_read_timeout = raft_timeout("raft-read-timeout");
    let raft_write_timeout = raft_timeout("raft-write-timeout");
    let mut config = Config {
        initial_cluster,
        name,
        data_dir: PathBuf::from(settings.text("data-dir")),
        wal_dir: Some(settings.text("wal-dir")).filter(|dir| !dir.is_empty()).map(PathBuf::from),
        snapshot_count: settings.number("snapshot-count"),
        snapshot_catchup_entries: settings.number("snapshot-catchup-entries"),
        max_snapshots: settings.number("max-snapshots"),
        max_wals: settings.number("max-wals"),
        heartbeat_ms: settings.number("heartbeat-interval"),
        election_ms: settings.number("election-timeout"),
        initial_election_tick_advance: settings.is_on("initial-election-tick-advance"),
        pre_vote: settings.is_on("pre-vote"),
        listen_peer_urls: settings.urls("listen-peer-urls"),
        listen_client_urls: settings.urls("listen-client-urls"),
        listen_client_http_urls: settings.urls("listen-client-http-urls"),
        listen_metrics_urls: settings.urls("listen-metrics-urls"),
        advertise_peer_urls,
        advertise_client_urls: advertised(
            settings,
            "advertise-client-urls",
            "listen-client-urls",
            notes,
            default_host::find,
        ),
        discovery: discovery::read(settings)?,
        initial_cluster_token: settings.text("initial-cluster-token").to_owned(),
        initial_cluster_existing: settings.text("initial-cluster-state") == "existing",
        force_new_cluster: settings.is_on("force-new-cluster"),
        strict_reconfig_check: settings.is_on("strict-reconfig-check"),
        self_heal: settings.is_on("self-heal"),
        max_learners: settings.number("max-learners"),
        raft_read_timeout,
        raft_write_timeout,
        socket_reuse_address: settings.is_on("socket-reuse-address"),
        socket_reuse_port: settings.is_on("socket-reuse-port"),
        cors: origins(settings),
        host_whitelist: settings.list("host-whitelist"),
        enable_grpc_gateway: settings.is_on("enable-grpc-gateway"),
        enable_grpc_reflection: settings.is_on("enable-grpc-reflection"),
        peer_security: security::peers(settings, notes)?,
        peer_auto_tls: settings.is_on("peer-auto-tls"),
        client_tls: security::clients(settings, notes)?,
        client_auto_tls: settings.is_on("auto-tls"),
        self_signed_cert_validity: settings.number("self-signed-cert-validity"),
        auth_token: settings.text("auth-token").to_owned(),
        auth_token_ttl: Duration::from_secs(settings.number("auth-token-ttl")),
        bcrypt_cost: settings.number("bcrypt-cost"),
        quota_backend_bytes: settings.number("quota-backend-bytes"),
        auto_defrag_ratio: settings
            .text("auto-defrag-ratio")
            .parse()
            .map_err(|why| format!("--auto-defrag-ratio: {why}"))?,
        bootstrap_defrag_threshold_bytes: settings
            .number::<u64>("bootstrap-defrag-threshold-megabytes")
            .saturating_mul(1 << 20),
        memory_mlock: settings.is_on("memory-mlock"),
        max_txn_ops: settings.number("max-txn-ops"),
        max_request_bytes: settings.number("max-request-bytes"),
        max_concurrent_streams: settings.number("max-concurrent-streams"),
        front_door_threads: settings.number("front-door-threads"),
        keepalive_min_time: settings.duration("grpc-keepalive-min-time"),
        keepalive_interval: settings.duration("grpc-keepalive-interval"),
        keepalive_timeout: settings.duration("grpc-keepalive-timeout"),
        auto_compaction: auto_compaction(settings)?,
        compaction_batch_limit: settings.number("compaction-batch-limit"),
        compaction_sleep_interval: settings.duration("compaction-sleep-interval"),
        watch_progress_notify_interval: settings.duration("watch-progress-notify-interval"),
        backend_batch_interval: settings.duration("backend-batch-interval"),
        backend_batch_limit: settings.number("backend-batch-limit"),
        corrupt_check_time: settings.duration("corrupt-check-time"),
        compact_hash_check_time: settings.duration("compact-hash-check-time"),
        downgrade_check_time: settings.duration("downgrade-check-time"),
        warning_unary_request_duration: settings.duration("warning-unary-request-duration"),
        warning_apply_duration: settings.duration("warning-apply-duration"),
        access_log: logging::access_log(settings)?,
        access_log_reads: settings.is_on("access-log-reads"),
        enable_hot_spots: settings.is_on("enable-hot-spots"),
        extensive_metrics: settings.text("metrics") == "extensive",
        tracing: traces::read(settings)?,
        unsafe_no_fsync: settings.is_on("unsafe-no-fsync"),
        git_sha: env!("GIT_SHA").to_owned(),
        ..Config::default()
    };
    let gates: Vec<&str> = settings.all("feature-gates").collect();
    config.feature_gates.set(&gates.join(","))?;
    validate(settings, &config)?;
    Ok(config.with_defaults())
}

/// The URLs that the member advertises. If it listens on all addresses and advertises `localhost`, which is the
/// default, it advertises the address of this machine instead, as in etcd. `find_host` determines that address.
fn advertised(
    settings: &Settings,
    name: &str,
    listen: &str,
    notes: &mut Vec<Note>,
    find_host: impl FnOnce() -> Result<IpAddr, String>,
) -> Vec<Url> {
    let urls = settings.urls(name);
    let default = table::find(name).expect("a flag of the table").default;
    let listen = settings.urls(listen);
    let Some(("0.0.0.0", port)) = listen.first().and_then(Url::host_port) else { return urls };
    // If `--initial-cluster` lists the default URL, it is kept. etcd would advertise another one and then not start.
    let listed = format!("{}={default}", settings.text("name"));
    let is_listed = settings
        .given("initial-cluster")
        .is_some_and(|list| list.split(',').any(|pair| pair.trim() == listed));
    if urls.iter().map(Url::as_str).ne([default]) || is_listed {
        return urls;
    }
    match find_host() {
        Ok(host) => {
            notes.push(Note::DefaultHost(host));
            let host = if host.is_ipv6() { format!("[{host}]") } else { host.to_string() };
            urls.iter().map(|url| url.with_address(&format!("{host}:{port}"))).collect()
        }
        Err(why) => {
            notes.push(Note::NoDefaultHost(why));
            urls
        }
    }
}

/// Like etcd, replaces the default of `--initial-cluster` with the member's own name and advertised URLs.
fn initial_cluster(settings: &Settings, name: &str, advertised: &[Url]) -> String {
    let text = settings.text("initial-cluster");
    let flag = |name| table::find(name).expect("a flag of the table");
    if text != flag("initial-cluster").default {
        return text.to_owned();
    }
    // A member with an empty name is not in this list, and is refused for that reason.
    let name = if name.is_empty() { flag("name").default } else { name };
    advertised.iter().map(|url| format!("{name}={url}")).collect::<Vec<_>>().join(",")
}

/// The allowed CORS origins: `*` or URLs.
fn origins(settings: &Settings) -> Vec<String> {
    match Url::parse_list(settings.text("cors")) {
        Ok(urls) => urls.iter().map(ToString::to_string).collect(),
        Err(_) => settings.list("cors"),
    }
}

/// The auto-compaction setting. A number without a unit means hours or revisions, depending on the mode.
fn auto_compaction(settings: &Settings) -> Result<Option<AutoCompaction>, String> {
    const HOUR: i64 = 3_600_000_000_000;
    let is_periodic = match settings.text("auto-compaction-mode") {
        "periodic" => true,
        "revision" => false,
        "" => return Err("undefined auto-compaction-mode".to_owned()),
        other => {
            return Err(format!(
                "unknown auto-compaction-mode {other:?}, supported values periodic, revision"
            ));
        }
    };
    let retention = match settings.text("auto-compaction-retention") {
        "" => "0",
        text => text,
    };
    let number = go::parse_int(retention, 10).ok().filter(|&number| number >= 0);
    let unit = if is_periodic { HOUR } else { 1 };
    // Like etcd, this accepts a duration in revision mode, too, and uses its nanoseconds as the number of revisions.
    let amount = match number {
        Some(number) => number.checked_mul(unit),
        None => Some(
            go::parse_duration(retention)
                .map_err(|why| format!("error parsing CompactionRetention: {why}"))?,
        ),
    };
    match amount {
        Some(0) => Ok(None),
        Some(amount @ 1..) if is_periodic => {
            Ok(Some(AutoCompaction::Periodic(Duration::from_nanos(amount.unsigned_abs()))))
        }
        Some(amount @ 1..) => Ok(Some(AutoCompaction::Revision(amount))),
        _ => Err(format!("error parsing CompactionRetention: {retention:?} is out of range")),
    }
}

/// Makes the checks that need the original settings, then those of the configuration itself.
fn validate(settings: &Settings, config: &Config) -> Result<(), String> {
    security::check(settings)?;
    if settings.text("discovery-fallback") == "proxy" {
        return Err(
            "v2 proxy is deprecated, and --discovery-fallback can't be configured as \"proxy\""
                .to_owned(),
        );
    }
    let nanos = settings.nanos("compact-hash-check-time");
    if nanos <= 0 {
        let shown = go::duration(nanos);
        return Err(format!("--compact-hash-check-time must be >0 (set to {shown})"));
    }
    let learners = settings.number::<i64>("max-learners");
    if learners < 0 {
        return Err(format!("--max-learners must be >=0 (set to {learners})"));
    }
    let (threads, max) = (config.front_door_threads, Config::FRONT_DOOR_THREADS_MAX);
    if threads > max {
        return Err(format!("--front-door-threads must be <={max} (set to {threads})"));
    }
    config.validate()
}

#[cfg(test)]
mod tests;
