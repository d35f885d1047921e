//! The log lines of a member's startup and shutdown. They have etcd's messages and fields, because
//! operators' tools and etcd's own tests look for them.

use std::path::Path;
use std::time::Duration;

use cluster::{Cluster, hex};
use daemon::log::List;
use datadir::{MEMBER, SET_ASIDE_PREFIX};
use gotext::std_duration;
use platform::{Disk, OsDisk, Resources};
use tracing::{info, warn};

use crate::{AutoCompaction, Config, Discovery, ETCD_VERSION, FeatureGates, GO_VERSION};

/// The deprecation stage of etcd's v2 store. This is the only remaining stage, regardless of the
/// flag.
const V2_DEPRECATION: &str = "write-only";

/// The names that a data directory may contain. `proxy` belongs to the proxy of etcd 2.
const DATA_DIR_ENTRIES: [&str; 2] = [MEMBER, "proxy"];
/// Below this memory limit, startup may fail: it loads the key index, and up to 128 MiB of a WAL
/// that was written without a limit. An OOM kill leaves no time to log an error, so the member
/// warns in advance.
const SMALL_MEMORY_BYTES: u64 = 256 << 20;
/// The permissions that etcd gives its directories.
const PRIVATE_MODE: u32 = 0o700;

/// Logs warnings about the command line, before anything is touched.
pub(crate) fn warnings(config: &Config) {
    // DIFF(etcd): etcd warns of HTTP and gRPC on one port, where its watchers can starve.
    if config.feature_gates.lease_checkpoint && !config.feature_gates.lease_checkpoint_persist {
        warn!(
            "Detected that checkpointing is enabled without persistence. Consider enabling feature gate LeaseCheckpointPersist"
        );
    }
    if config.name == "default" {
        warn!(
            name = config.name,
            "it isn't recommended to use default name, please set a value for --name. Note that etcd might run into issue when multiple members have the same default name"
        );
    }
}

/// Warns of simple tokens. They are the default even without authentication, so a check of the
/// settings does not call this.
pub(crate) fn tokens(config: &Config) {
    let kind = config.auth_token.split(',').next();
    // `etcdctl` shows the last warnings of a migration's shadow as the cause of a failure.
    // DIFF(etcd): etcd gives no member name a special meaning.
    if kind == Some("simple") && config.name != cluster::SHADOW_NAME {
        warn!("simple token is not cryptographically signed");
    }
}

/// Logs what is in the data directory. Returns whether a member has used it before.
pub(crate) fn data_dir(config: &Config) -> bool {
    let data_dir = config.data_dir();
    let path = data_dir.display();
    if config.data_dir.as_os_str().is_empty() {
        warn!("data-dir" = %path, "'data-dir' was empty; using default");
    }
    // If the directory can't be listed, startup soon fails with the reason.
    let names = OsDisk.list(&data_dir).unwrap_or_default();
    let is_known =
        |name: &str| DATA_DIR_ENTRIES.contains(&name) || name.starts_with(SET_ASIDE_PREFIX);
    for name in names.iter().filter(|name| !is_known(name)) {
        warn!(filename = name, "data-dir" = %path, "found invalid file under data directory");
    }
    let files = config.files();
    for dir in [data_dir.clone(), files.member_dir(), files.snap_dir()] {
        if let Some(error) = OsDisk.mode(&dir).ok().and_then(|mode| permission_warning(&dir, mode))
        {
            warn!(error, "check file permission");
        }
    }
    let is_member = names.iter().any(|name| name == MEMBER);
    if is_member {
        info!("data-dir" = %path, "dir-type" = "member", "server has already been initialized");
    } else {
        info!("data-dir" = %path, "dir-type" = "empty", "Initialize and start etcd server");
    }
    is_member
}

/// etcd's message for a directory whose permissions are not those that etcd gives it.
fn permission_warning(dir: &Path, mode: u32) -> Option<String> {
    if mode & 0o777 == PRIVATE_MODE {
        return None;
    }
    Some(format!(
        "directory {dir:?} exist, but the permission is \"{}\". The recommended permission is \"-rwx------\" to prevent possible unprivileged access to the data",
        go_mode(mode)
    ))
}

/// The mode of a directory as Go writes it: `drwxr-xr-x`.
fn go_mode(mode: u32) -> String {
    let special = [(0o4000, 'u'), (0o2000, 'g'), (0o1000, 't')];
    let special = special.into_iter().filter(|(bit, _)| mode & bit != 0).map(|(_, letter)| letter);
    let bits = (0..9).rev().zip("rwxrwxrwx".chars());
    let bits = bits.map(|(bit, letter)| if mode >> bit & 1 == 1 { letter } else { '-' });
    std::iter::once('d').chain(special).chain(bits).collect()
}

/// Logs the whole configuration on one line, after the knobs if they are drawn.
pub(crate) fn configuration(config: &Config, resources: Resources, is_initialized: bool) {
    if let Some(seed) = knobs::seed() {
        info!(seed, values = knobs::describe(seed), "drew the knobs of a build for tests");
    }
    let wal_dir = config.wal_dir.as_deref().unwrap_or_else(|| Path::new(""));
    let (mode, retention) = match config.auto_compaction {
        None => ("periodic", Duration::ZERO),
        Some(AutoCompaction::Periodic(period)) => ("periodic", period),
        // etcd logs the number of revisions as a duration.
        Some(AutoCompaction::Revision(count)) => {
            ("revision", Duration::from_nanos(count.unsigned_abs()))
        }
    };
    let service = match &config.discovery {
        Some(Discovery::Service(service)) => Some(service),
        _ => None,
    };
    let uses_initial_cluster = !is_initialized && config.discovery.is_none();
    let (system, architecture) = platform::go_target();
    let state = if config.initial_cluster_existing { "existing" } else { "new" };
    info!(
        "etcd-version" = ETCD_VERSION,
        "git-sha" = config.git_sha,
        "go-version" = GO_VERSION,
        "go-os" = system,
        "go-arch" = architecture,
        "max-cpu-set" = resources.processors,
        "max-cpu-available" = resources.available_processors,
        "member-initialized" = is_initialized,
        name = config.name,
        "data-dir" = %config.data_dir().display(),
        "wal-dir" = %wal_dir.display(),
        "wal-dir-dedicated" = %wal_dir.display(),
        "member-dir" = %config.files().member_dir().display(),
        "force-new-cluster" = config.force_new_cluster,
        "heartbeat-interval" = std_duration(Duration::from_millis(config.heartbeat_ms)),
        "election-timeout" = std_duration(Duration::from_millis(config.election_ms)),
        "initial-election-tick-advance" = config.initial_election_tick_advance,
        "snapshot-count" = config.snapshot_count,
        "max-wals" = config.max_wals,
        "max-snapshots" = config.max_snapshots,
        "snapshot-catchup-entries" = config.snapshot_catchup_entries,
        "initial-advertise-peer-urls" = ?List::new(&config.advertise_peer_urls),
        "listen-peer-urls" = ?List::new(&config.listen_peer_urls),
        "advertise-client-urls" = ?List::new(&config.advertise_client_urls),
        "listen-client-urls" = ?List::new(&config.listen_client_urls),
        "listen-metrics-urls" = ?List::new(&config.listen_metrics_urls),
        "initial-cluster" = if uses_initial_cluster { config.initial_cluster.as_str() } else { "" },
        "initial-cluster-state" = state,
        "initial-cluster-token" = if is_initialized { "" } else { &config.initial_cluster_token },
        "quota-backend-bytes" = config.quota().map_or(config.quota_backend_bytes, u64::cast_signed),
        "max-request-bytes" = config.max_request_bytes,
        "max-concurrent-streams" = config.max_concurrent_streams,
        "pre-vote" = config.pre_vote,
        "feature-gates" = feature_gates(config),
        "initial-corrupt-check" = config.feature_gates.initial_corrupt_check,
        "corrupt-check-time-interval" = std_duration(config.corrupt_check_time),
        "compact-check-time-interval" = std_duration(config.compact_hash_check_time),
        "auto-compaction-mode" = mode,
        "auto-compaction-retention" = std_duration(retention),
        "auto-compaction-interval" = std_duration(retention),
        "discovery-token" = service.map(|service| &service.token),
        "discovery-endpoints" = service.map(|service| service.endpoints.join(",")),
        "v2-deprecation" = V2_DEPRECATION,
        "quorate-version" = env!("CARGO_PKG_VERSION"),
        "starting an etcd server"
    );
}

/// Logs the host's resource limits.
pub(crate) fn host(config: &Config, resources: Resources) {
    info!(
        "front-door-threads" = config.front_door_threads,
        processors = resources.processors,
        "memory-limit" = resources.memory_bytes.map_or("none".to_owned(), in_mib),
        "fitted the member to its host"
    );
    if let Some(bytes) = resources.memory_bytes.filter(|bytes| *bytes < SMALL_MEMORY_BYTES) {
        warn!(
            "memory-limit" = in_mib(bytes),
            "the memory limit is below {}; if the kernel ends this member, raise it so that the key index and the log fit",
            in_mib(SMALL_MEMORY_BYTES)
        );
    }
}

/// A memory limit in the unit in which operators set it.
fn in_mib(bytes: u64) -> String {
    format!("{}MiB", bytes >> 20)
}

/// The feature gates that differ from their defaults, in the form of `--feature-gates`.
fn feature_gates(config: &Config) -> String {
    let defaults = FeatureGates::default().list();
    let changed = config.feature_gates.reported().filter(|gate| !defaults.contains(gate));
    changed.map(|(name, _, is_on)| format!("{name}={is_on}")).collect::<Vec<_>>().join(",")
}

/// Logs the quota of the backend.
pub(crate) fn quota(config: &Config) {
    const NAME: &str = "v3-applier";
    match config.quota() {
        None => {
            info!(
                "quota-name" = NAME,
                "quota-size-bytes" = config.quota_backend_bytes,
                "disabled backend quota"
            );
        }
        Some(bytes) => {
            let message = if config.quota_backend_bytes == 0 {
                "enabled backend quota with default value"
            } else {
                "enabled backend quota"
            };
            info!(
                "quota-name" = NAME,
                "quota-size-bytes" = bytes,
                "quota-size" = gotext::size(bytes),
                "{message}"
            );
        }
    }
}

/// Logs the member's identity and addresses, once all listeners are bound and the data directory is
/// open.
pub(crate) fn starting(config: &Config, cluster: &Cluster, member_id: u64) {
    let local_id = hex(member_id);
    let version = cluster.version();
    info!(
        "local-member-id" = local_id,
        "local-server-version" = ETCD_VERSION,
        // As in etcd, the ID of a new cluster is logged only once the cluster has a version.
        "cluster-id" = version.map(|_| hex(cluster.id())),
        "cluster-version" =
            version.map_or_else(|| "to_be_decided".to_owned(), |version| version.major_minor()),
        "starting etcd server"
    );
    info!(
        "local-member-id" = local_id,
        "initial-advertise-peer-urls" = ?List::new(&config.advertise_peer_urls),
        "listen-peer-urls" = ?List::new(&config.listen_peer_urls),
        "advertise-client-urls" = ?List::new(&config.advertise_client_urls),
        "listen-client-urls" = ?List::new(&config.listen_client_urls),
        "listen-metrics-urls" = ?List::new(&config.listen_metrics_urls),
        "now serving peer/client/metrics"
    );
}

/// Logs a shutdown step, with the member's name and addresses.
pub(crate) fn stop(config: &Config, message: &str) {
    info!(
        name = config.name,
        "data-dir" = config.data_dir().display().to_string(),
        "advertise-peer-urls" = ?List::new(&config.advertise_peer_urls),
        "advertise-client-urls" = ?List::new(&config.advertise_client_urls),
        "{message}"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_are_written_as_go_writes_them() {
        for (mode, expected) in [
            (0o40755, "drwxr-xr-x"),
            (0o41777, "dtrwxrwxrwx"),
            (0o42770, "dgrwxrwx---"),
            (0o40000, "d---------"),
        ] {
            assert_eq!(go_mode(mode), expected);
        }
        assert_eq!(permission_warning(Path::new("/data"), 0o40700), None);
        // The special bits do not count as permissions.
        assert_eq!(permission_warning(Path::new("/data"), 0o42700), None);
        let text = permission_warning(Path::new("/data"), 0o40755).expect("too open");
        assert!(
            text.starts_with("directory \"/data\" exist, but the permission is \"drwxr-xr-x\".")
        );
    }

    #[test]
    fn only_changed_gates_are_logged() {
        let mut config = Config::default();
        assert_eq!(feature_gates(&config), "");
        config.feature_gates.set("LeaseCheckpoint=true,FastLeaseKeepAlive=false").expect("gates");
        assert_eq!(feature_gates(&config), "FastLeaseKeepAlive=false,LeaseCheckpoint=true");
    }
}
