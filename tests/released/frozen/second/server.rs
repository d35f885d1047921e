//! A program that embeds a member, keeps its log, and answers the requests for its settings.

use std::collections::BTreeMap;
use std::net::{IpAddr, TcpListener};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::mpsc::{self, SyncSender};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use client::Client;
use server::log::{Format, Journal, List, LogOptions, Output, Rotation};
use server::settings::{
    Reconfigurer, Requester, SettingChange, SettingValue, SettingsAction, SettingsAnswer,
    SettingsRequest,
};
use server::{
    AccessLogFile, AutoCompaction, Config, DefragRatio, Discovery, DiscoveryLogin,
    DiscoveryService, FeatureGates, Member, MemberNotice, RestartToHeal, StartError, TlsFiles,
    Tracing, Url, tls,
};
use tokio::sync::oneshot;
use tracing::Level;

use crate::support::{PATIENCE, member_config, run};

fields! { Config {
    name: String, data_dir: PathBuf, wal_dir: Option<PathBuf>, snapshot_count: u64,
    snapshot_catchup_entries: u64, max_snapshots: u64, max_wals: u64, heartbeat_ms: u64,
    election_ms: u64, initial_election_tick_advance: bool, pre_vote: bool,
    listen_peer_urls: Vec<Url>, listen_client_urls: Vec<Url>, listen_client_http_urls: Vec<Url>,
    listen_metrics_urls: Vec<Url>, advertise_peer_urls: Vec<Url>, advertise_client_urls: Vec<Url>,
    initial_cluster: String, discovery: Option<Discovery>, initial_cluster_token: String,
    initial_cluster_existing: bool, force_new_cluster: bool, strict_reconfig_check: bool,
    self_heal: bool, max_learners: usize, raft_read_timeout: Duration, raft_write_timeout: Duration,
    socket_reuse_address: bool, socket_reuse_port: bool, cors: Vec<String>,
    host_whitelist: Vec<String>, enable_grpc_gateway: bool, enable_grpc_reflection: bool,
    peer_tls: Option<TlsFiles>, peer_security: tls::Options, peer_auto_tls: bool,
    client_tls: tls::Options, client_auto_tls: bool, self_signed_cert_validity: u32,
    auth_token: String, auth_token_ttl: Duration, bcrypt_cost: u32, quota_backend_bytes: i64,
    bootstrap_defrag_threshold_bytes: u64, auto_defrag_ratio: DefragRatio,
    backend_batch_interval: Duration, backend_batch_limit: usize, memory_mlock: bool,
    max_txn_ops: usize, max_request_bytes: usize, max_concurrent_streams: u32,
    keepalive_min_time: Duration, keepalive_interval: Duration, keepalive_timeout: Duration,
    auto_compaction: Option<AutoCompaction>, compaction_batch_limit: usize,
    compaction_sleep_interval: Duration, watch_progress_notify_interval: Duration,
    warning_unary_request_duration: Duration, warning_apply_duration: Duration,
    access_log: Option<AccessLogFile>, access_log_reads: bool, enable_hot_spots: bool,
    corrupt_check_time: Duration, compact_hash_check_time: Duration, downgrade_check_time: Duration,
    extensive_metrics: bool, tracing: Option<Tracing>, unsafe_no_fsync: bool,
    feature_gates: FeatureGates, front_door_threads: usize, git_sha: String,
} }
methods! { Config {
    with_defaults: fn(Self) -> Self;
    quota: fn(&Self) -> Option<u64>;
    election_ticks: fn(&Self) -> usize;
    request_timeout: fn(&Self) -> Duration;
    data_dir: fn(&Self) -> PathBuf;
    validate: fn(&Self) -> Result<(), String>;
} }
fields! { FeatureGates {
    auto_promote_learners: bool, compact_hash_check: bool, initial_corrupt_check: bool,
    lease_checkpoint: bool, lease_checkpoint_persist: bool, fast_lease_keep_alive: bool,
    priority_request: bool, set_member_local_addr: bool, stop_grpc_service_on_defrag: bool,
    txn_mode_write_with_shared_buffer: bool,
} }
methods! { FeatureGates {
    list: fn(&Self) -> [(&'static str, &'static str, bool); 11];
    set: fn(&mut Self, &str) -> Result<(), String>;
} }
variants! { StartError {
    DataDir(String), Disk(String), Wal(wal::Error), Log(String), Backend(backend::Error),
    Database(String), Initial(cluster::InitialError),
    Boot { wal_dir: PathBuf, db: PathBuf, source: replica::BootError }, Join(String),
    Corrupt(String), Listen(String), Unsupported(String),
} }
methods! { StartError {
    exit_code: fn(&Self) -> u8;
} }
methods! { Member {
    start: fn(&Config) -> Result<Self, StartError>;
    launch: fn(&Config, fn(MemberNotice)) -> Result<Self, StartError>;
    launch_with_settings: fn(&Config, fn(MemberNotice), Option<SyncSender<SettingsRequest>>) -> Result<Self, StartError>;
    client_addresses: fn(&Self) -> &[String];
    reconfigurer: fn(&Self) -> Reconfigurer;
    stop: fn(Self);
} }
variants! { MemberNotice { Ready, Removed } }
methods! { Reconfigurer {
    reconfigure: fn(&mut Self, &Config) -> Result<(), String>;
    record: fn(&Self, &Requester, &[String], Option<&str>);
} }
fields! { AccessLogFile { path: PathBuf, rotation: Rotation } }
variants! { DiscoveryLogin { Password(String, String), Token(String) } }
fields! { LogOptions { level: Level, format: Format, outputs: Vec<Output>, http2_debug: bool } }
variants! { Format { Json, Console } }
variants! { Output { Stderr, Stdout, File(PathBuf), RotatedFile(PathBuf, Rotation) } }
fields! { Rotation {
    max_megabytes: u64, max_days: u64, max_backups: u64, is_local_time: bool, compresses: bool,
} }
methods! { Journal {
    open: fn(&Path, &str) -> io::Result<Self>;
} }
variants! { AutoCompaction { Periodic(Duration), Revision(i64) } }
methods! { Requester {
    signal: fn() -> Self;
} }
fields! { SettingChange { name: &'static str, from: String, to: String } }
fields! { SettingValue { name: &'static str, value: String } }
variants! { SettingsAction { List, Set(BTreeMap<String, String>), Reload } }
variants! { SettingsAnswer {
    List { settings: Vec<SettingValue>, need_restart: Vec<&'static str> },
    Changed { changed: Vec<SettingChange>, need_restart: Vec<&'static str> },
} }
fields! { SettingsRequest {
    action: SettingsAction, requester: Requester,
    answer: Option<oneshot::Sender<Result<SettingsAnswer, String>>>,
} }
fields! { cluster::Version { major: u64, minor: u64, patch: u64 } }
methods! { cluster::Version {
    new: fn(u64, u64, u64) -> Self;
    parse: fn(&str) -> Option<Self>;
    parse_downgrade_target: fn(&str) -> Option<Self>;
    cluster: fn(Self) -> Self;
    storage: fn(Self) -> Option<Self>;
    migration_steps: fn(Self, Self) -> Result<Vec<Self>, String>;
    major_minor: fn(Self) -> String;
    is_valid_downgrade: fn(Self, Self) -> bool;
    is_valid_change: fn(Self, Self) -> bool;
} }
variants! { backend::Error {
    Bolt(bolt::Error), NoSpace { path: PathBuf, needed_bytes: u64 },
    Disk { operation: &'static str, path: PathBuf, source: io::Error },
} }
variants! { bolt::Error {
    Disk { operation: &'static str, path: PathBuf, source: io::Error }, Damaged(Box<bolt::Damage>),
    Locked(PathBuf), Failed(PathBuf), IncompatibleValue, KeyRequired, KeyTooLarge, ValueTooLarge,
} }
fields! { bolt::Damage { path: PathBuf, page: u64, what: String } }
variants! { replica::BootError {
    Config(raft::ConfigError), Bootstrap(raft::BootstrapError), Storage(raft::StorageError),
    LogBehindBackend { applied: u64, last: u64 }, BackendBehindLog { applied: u64, first: u64 },
} }
fields! { apply::Alarm { member_id: u64, alarm: i32 } }
fields! { cluster::Member {
    id: u64, peer_urls: Vec<String>, is_learner: bool, name: String, client_urls: Vec<String>,
} }
fields! { cluster::Downgrade { target_version: String, enabled: bool } }
methods! { tls::Options {
    has_cert: fn(&Self) -> bool;
    self_signed: fn(&Path, &[&str], u32) -> Result<Self, tls::Error>;
} }
methods! { tls::CipherSuite {
    is_known: fn(&str) -> bool;
    parse: fn(&str) -> Result<Self, tls::Error>;
} }
variants! { tls::Version { V12, V13 } }
methods! { tls::Version {
    parse: fn(&str) -> Result<Option<Self>, tls::Error>;
} }
fields! { tls::Refused {
    server_name: String, names: Option<(Vec<IpAddr>, Vec<String>)>, error: io::Error,
} }
methods! { tls::Refused {
    log: fn(&Self, &dyn std::fmt::Display, &str);
} }
methods! { tls::Acceptor {
    new: fn(&tls::Options, &[&str]) -> Result<Self, tls::Error>;
    replace: fn(&Self, &Self);
    checking_origin: fn(Self) -> Self;
    with_timeout: fn(Self, Duration) -> Self;
} }
methods! { tls::Connector {
    new: fn(&tls::Options, &[&str]) -> Result<Self, tls::Error>;
    replace: fn(&Self, &Self);
    common_name: fn(&Self) -> Option<String>;
} }
const _: fn(&str) -> Option<Level> = server::log::parse_level;
const _: fn(&LogOptions) -> io::Result<()> = server::log::init;
const _: fn(&LogOptions, Option<Journal>) -> io::Result<()> = server::log::init_with_journal;
const _: fn() -> Level = server::log::level;
const _: fn(Level) = server::log::set_level;
const _: fn(&Url, bool) -> Result<TcpListener, StartError> = server::bind::tcp;
const _: fn(&str) -> Result<UnixListener, StartError> = server::bind::unix;
const _: fn() = server::systemd::ready;
const _: fn() = server::systemd::stopping;
const _: fn(&str) -> Option<bool> = server::parse_bool;
const _: [&str; 4] = [server::ETCD_VERSION, server::GIT_SHA, server::GO_VERSION, Journal::SOCKET];
const _: (i64, cluster::Version) = (server::DEFAULT_QUOTA_BYTES, server::VERSION);
const _: fn(Vec<String>) -> List = List::new;
const _: fn(server::Notice) -> MemberNotice = |notice| notice;
const _: fn(server::TlsVersion) -> transport::TlsVersion = |version| version;
const _: fn(Url) -> transport::PeerUrl = |url| url;
const _: fn(&str) -> Option<DefragRatio> = |text| text.parse().ok();
const _: fn(tls::Options, DiscoveryLogin) -> [Discovery; 2] = |tls, login| {
    let mut service = DiscoveryService::default();
    service.token = String::new();
    service.endpoints = Vec::<String>::new();
    service.dial_timeout = Duration::ZERO;
    service.request_timeout = Duration::ZERO;
    service.keepalive_time = Duration::ZERO;
    service.keepalive_timeout = Duration::ZERO;
    service.tls = Some(tls);
    service.login = Some(login);
    [
        Discovery::Service(Box::new(service)),
        Discovery::Dns { domain: String::new(), suffix: String::new() },
    ]
};
const _: fn(Tracing) -> (String, BTreeMap<String, String>, u32) =
    |it| (it.address, it.resource, it.samples_per_million);
shared!(
    Config,
    LogOptions,
    Member,
    Reconfigurer,
    RestartToHeal,
    SettingsRequest,
    StartError,
    tls::Error
);

/// Reads all that a member tells about itself.
fn check_state(member: &Member) {
    let state = member.state();
    let _: [&AtomicU64; 4] = [&state.term, &state.leader, &state.committed, &state.applied];
    let _: [&AtomicI64; 2] = [&state.db_size, &state.db_size_in_use];
    let _: [&AtomicBool; 2] = [&state.is_learner, &state.defragmenting];
    let _: BTreeMap<u64, Instant> = state.active_since.read().clone();
    let _: Vec<apply::Alarm> = state.alarms.read().clone();
    let _: Arc<cluster::Cluster> = state.cluster.read().clone();
    let _: Option<String> = state.cluster_version.read().clone();
    let _: Option<String> = state.storage_version.read().clone();
    let _: (u64, (u64, u64)) = (state.backlog(), state.progress());
    let _ = &state.login;
    assert!(!state.auth.read().is_enabled() && state.check_admin(None).is_ok());
    assert!(state.has_leader() && state.is_leader());
    assert_eq!(state.leader.load(Ordering::Relaxed), state.member_id);
    assert_eq!(state.version, server::ETCD_VERSION);
    let cluster = state.cluster();
    assert_eq!(cluster.id(), state.cluster_id);
    assert_eq!(cluster.members().map(|member| &*member.name).collect::<Vec<_>>(), ["default"]);
}

fn answer_settings(requests: mpsc::Receiver<SettingsRequest>) {
    for SettingsRequest { action, requester: _, answer } in requests {
        let reply = match action {
            SettingsAction::List => {
                let settings = vec![SettingValue { name: "colour", value: "blue".to_owned() }];
                Ok(SettingsAnswer::List { settings, need_restart: Vec::new() })
            }
            SettingsAction::Set(_) | SettingsAction::Reload => Err("fixed".to_owned()),
        };
        let _ = answer.expect("a client waits").send(reply);
    }
}

#[test]
fn an_embedded_member_serves() -> Result<(), Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    let log = folder.path().join("log");
    let outputs = vec![Output::File(log.clone())];
    server::log::init(&LogOptions {
        level: Level::INFO,
        format: Format::Json,
        outputs,
        http2_debug: false,
    })?;

    let access_log = folder.path().join("access");
    let mut config = Config {
        access_log: Some(AccessLogFile { path: access_log.clone(), rotation: Rotation::default() }),
        auto_compaction: Some(AutoCompaction::Revision(1000)),
        ..member_config(folder.path())
    };
    config.feature_gates.set("LeaseCheckpoint=true")?;
    config.validate()?;
    let (notify, notices) = mpsc::channel();
    let (settings, requests) = mpsc::sync_channel(1);
    thread::spawn(move || answer_settings(requests));
    let member = Member::launch_with_settings(
        &config,
        move |notice| {
            let _ = notify.send(notice);
        },
        Some(settings),
    )?;
    assert!(matches!(notices.recv_timeout(PATIENCE)?, MemberNotice::Ready));
    check_state(&member);

    let mut reconfigurer = member.reconfigurer();
    reconfigurer.reconfigure(&Config { quota_backend_bytes: 1 << 30, ..config.clone() })?;
    reconfigurer.record(&Requester::signal(), &["quota-backend-bytes".to_owned()], None);
    drop(reconfigurer);
    run(async {
        let endpoint = config.listen_client_urls[0].as_str();
        let client = Client::connect(client::Config::new([endpoint])).await.expect("a client");
        client.put("greeting", "hello").await.expect("a write");
        assert_eq!(client.status(endpoint).await.expect("a status").db_size_quota, 1 << 30);
        let page = client.http(endpoint, "/debug/settings", None).await.expect("a page");
        assert!(String::from_utf8_lossy(&page.body).contains("blue"), "{page:?}");
    });
    member.stop();
    assert!(fs::read_to_string(access_log)?.contains("greeting"));
    assert!(fs::read_to_string(log)?.contains(r#""level":"info""#));
    Ok(())
}
