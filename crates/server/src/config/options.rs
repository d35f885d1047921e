//! Derives the options of each part of a member from the configuration.

mod apply_settings;

use std::time::Duration;

use cluster::Version;
use datadir::boot;
use platform::{Clock, OsClock, Resources};
use rpc::{Limits, Login, LoginOptions, RangeMemory, RequestIds, SERVER_REACTOR};

pub(crate) use self::apply_settings::apply_settings;
use crate::{Config, LaunchError, LaunchOptions};

/// The default limit on client I/O threads. All writes pass through one thread for consensus and
/// one for apply, so further threads help only reads, and each costs memory and descriptors.
const DEFAULT_THREADS_MAX: usize = 16;
/// Under a memory limit, there is at most one client I/O thread for this many bytes by default.
const BYTES_PER_THREAD: u64 = 128 << 20;
/// Under a memory limit, one in-flight RPC is allowed per this many bytes. An RPC needs about a
/// quarter of them.
const BYTES_PER_RPC: u64 = 4 << 10;
/// The memory limit divided by this number is [`replica::Options::log_bytes`], which is also the
/// volume of entries that triggers a snapshot.
const LOG_MEMORY_DIVISOR: u64 = 32;
/// The cap on that size, which also applies without a memory limit.
const LOG_BYTES_MAX: usize = 64 << 20;
/// The size of a WAL segment of a member with small files. Two segments are preallocated.
const SMALL_SEGMENT_BYTES: u64 = 4_000_000;
/// The initial size of the database's memory map of such a member.
const SMALL_MAP_BYTES: u64 = 64 << 20;

/// How many threads serve clients.
pub(crate) fn client_io_threads(config: &Config, resources: Resources) -> usize {
    match config.front_door_threads {
        0 => default_threads(resources),
        configured => configured.min(Config::FRONT_DOOR_THREADS_MAX),
    }
}

/// Half of the CPUs: the other half is for consensus, apply and the disk.
fn default_threads(resources: Resources) -> usize {
    let max_by_memory = memory_fraction(resources, BYTES_PER_THREAD).unwrap_or(usize::MAX);
    (resources.processors / 2).min(max_by_memory).clamp(1, DEFAULT_THREADS_MAX)
}

/// The memory limit divided by `divisor`; `None` if there is no limit.
fn memory_fraction(resources: Resources, divisor: u64) -> Option<usize> {
    usize::try_from(resources.memory_bytes? / divisor).ok()
}

fn log_bytes(resources: Resources) -> usize {
    memory_fraction(resources, LOG_MEMORY_DIVISOR)
        .map_or(LOG_BYTES_MAX, |bytes| bytes.min(LOG_BYTES_MAX))
}

/// Reads the settings for tokens and passwords.
///
/// # Errors
/// If an option or a key cannot be used; the log has the details.
pub(crate) fn auth_settings(config: &Config) -> Result<Login, LaunchError> {
    let options = LoginOptions {
        auth_token: config.auth_token.clone(),
        auth_token_ttl: config.auth_token_ttl,
        bcrypt_cost: config.bcrypt_cost,
        client_cert_auth: config.client_tls.client_cert_auth,
    };
    options.read(&config.client_tls).map_err(|error| LaunchError::Login(error.to_string()))
}

/// The options of the replica, which runs Raft.
pub(crate) fn replica(
    config: &Config,
    resources: Resources,
    member_id: u64,
    leases: lease::Reader,
    clock: OsClock,
) -> replica::Options {
    let tick = Duration::from_millis(config.heartbeat_ms);
    replica::Options {
        id: member_id,
        tick,
        election_ticks: config.election_ticks() as u32,
        leader_priority: config.extra.leader_priority(),
        hands_over_when_slow: config.extra.slow_leader_transfer(),
        pre_vote: config.pre_vote,
        change_ticks: config.timeouts().request_ticks(tick),
        catchup_entries: config.snapshot_catchup_entries,
        cache_bytes: log_bytes(resources).min(knobs::LOG_CACHE_BYTES_MAX.get()),
        log_bytes: Some(log_bytes(resources)),
        inflight_messages_max: replica::INFLIGHT_MESSAGES_MAX,
        leases,
        lease_checkpoint: config.feature_gates.lease_checkpoint,
        seed: clock.unix_time().as_nanos() as u64,
        // Raft does not format lines below this level.
        log_level: Some(if tracing::enabled!(tracing::Level::DEBUG) {
            raft::Level::Debug
        } else {
            raft::Level::Info
        }),
    }
}

/// The options with which the WAL and the database are opened.
pub(crate) fn boot(config: &Config, options: &LaunchOptions) -> boot::Options {
    let mut backend = backend(config);
    let mut log =
        wal::Options { unsafe_no_fsync: config.unsafe_no_fsync, ..wal::Options::default() };
    if options.has_small_files {
        backend.map_bytes = SMALL_MAP_BYTES;
        log.segment_bytes = SMALL_SEGMENT_BYTES;
    }
    let replay = apply::Options {
        lease_ttl_min: lease::ttl_min(config.heartbeat_ms, config.election_ms),
        lease_checkpoint_persist: config.feature_gates.lease_checkpoint_persist,
        ..apply::Options::default()
    };
    let unix_time = OsClock::new().unix_time();
    let is_explicit = config.advertise_peer_urls != config.implicit_peer_urls;
    let peer_urls = if is_explicit { config.peer_urls() } else { Vec::new() };
    boot::Options { backend, log, replay, max_learners: config.max_learners, peer_urls, unix_time }
}

fn backend(config: &Config) -> backend::Options {
    backend::Options {
        batch_interval: config.backend_batch_interval,
        batch_limit: config.backend_batch_limit,
        ..backend::Options::default()
    }
}

fn learner_space(config: &Config) -> apply::LearnerSpace {
    if config.extra.standby() {
        apply::LearnerSpace::FallsBehind
    } else if config.self_heal {
        apply::LearnerSpace::IgnoresQuota
    } else {
        apply::LearnerSpace::RaisesAlarm
    }
}

/// The options of the state machine.
pub(crate) fn apply(
    config: &Config,
    settings: apply::Settings,
    resources: Resources,
    member_id: u64,
    cluster_version: Version,
    clock: OsClock,
) -> apply::Options {
    apply::Options {
        member_id,
        settings,
        learner_space: learner_space(config),
        snapshot_count: config.snapshot_count,
        snapshot_bytes: log_bytes(resources),
        defers_long_ranges: true,
        // This is twice the limit at proposal, so that only a store that grows suddenly reaches it.
        response_bytes_max: range_memory(resources)
            .map_or(usize::MAX, |memory| 2 * memory.bytes())
            .min(api::frame::MESSAGE_BYTES_MAX),
        deletion_step_keys: std::num::NonZeroUsize::new(knobs::DELETION_STEP_KEYS.get()),
        lease_ttl_min: lease::ttl_min(config.heartbeat_ms, config.election_ms),
        lease_checkpoint_persist: config.feature_gates.lease_checkpoint_persist,
        attributes: cluster::Attributes {
            name: config.name.clone(),
            client_urls: config.advertise_client_urls.iter().map(ToString::to_string).collect(),
        },
        publish_timeout: config.request_timeout(),
        cluster_version,
        first_request_id: RequestIds::new(member_id, SERVER_REACTOR).next_id(),
        watch: mvcc::watch::Options {
            progress_notify_interval: config.watch_progress_notify_interval,
            seed: clock.unix_time().as_nanos() as u64,
            crowded_bytes: watch_reserve_bytes(resources) / 4,
            reserve_bytes: watch_reserve_bytes(resources),
            ..mvcc::watch::Options::default()
        },
        ..apply::Options::default()
    }
}

/// The limits of the RPC layer, shared by all its threads.
pub(crate) fn client_limits(config: &Config, resources: Resources) -> Limits {
    let limits = Limits {
        max_request_bytes: config.max_request_bytes,
        max_txn_ops: config.max_txn_ops,
        max_concurrent_streams: config.max_concurrent_streams,
        keepalive_min_time: config.keepalive_min_time,
        keepalive_interval: config.keepalive_interval,
        keepalive_timeout: config.keepalive_timeout,
        warning_unary_request_duration: config.warning_unary_request_duration,
        warning_apply_duration: config.warning_apply_duration,
        access_log_reads: config.access_log_reads,
        enable_hot_spots: config.enable_hot_spots,
        quota_bytes: config.quota().map_or(0, |bytes| bytes as i64),
        election_timeout: Duration::from_millis(config.election_ms),
        lease_ttl_min: lease::ttl_min(config.heartbeat_ms, config.election_ms),
        strict_reconfig_check: config.strict_reconfig_check,
        cors: config.cors.clone(),
        host_whitelist: config.host_whitelist.clone(),
        enable_gateway: config.enable_grpc_gateway,
        enable_reflection: config.enable_grpc_reflection,
        stop_grpc_service_on_defrag: config.feature_gates.stop_grpc_service_on_defrag,
        priority_request: config.feature_gates.priority_request,
        drain_timeout: config.request_timeout(),
        extra: config.extra.clone(),
        ..Limits::default()
    };
    fit_into_memory(limits, resources)
}

/// The memory for the events of watchers that pause.
fn watch_reserve_bytes(resources: Resources) -> usize {
    const BYTES_MAX: usize = 512 << 20;
    memory_fraction(resources, 16).map_or(BYTES_MAX, |bytes| bytes.min(BYTES_MAX))
}

/// The memory for the responses of large ranges. A single one may take half of the limit; etcd
/// holds each response twice.
pub(crate) fn range_memory(resources: Resources) -> Option<RangeMemory> {
    memory_fraction(resources, 4).map(RangeMemory::new)
}

/// Lowers the limits so that clients cannot make the member exceed its memory limit. Two requests
/// of the largest size always fit.
///
/// DIFF(etcd): etcd accepts requests until it is OOM-killed.
fn fit_into_memory(limits: Limits, resources: Resources) -> Limits {
    let two_requests_bytes = limits.max_receive_bytes().saturating_mul(2);
    let budget = |divisor| {
        memory_fraction(resources, divisor)
            .map_or(usize::MAX, |bytes| bytes.max(two_requests_bytes))
    };
    let max_rpcs =
        memory_fraction(resources, BYTES_PER_RPC).map_or(usize::MAX, |max_rpcs| max_rpcs.max(1));
    Limits {
        calls_max: limits.calls_max.min(max_rpcs),
        incomplete_bytes_max: limits.incomplete_bytes_max.min(budget(8)),
        unwritten_bytes_max: limits.unwritten_bytes_max.min(budget(8)),
        // The Raft log and the backend each hold a copy of an in-flight write.
        proposal_bytes_max: limits.proposal_bytes_max.max(two_requests_bytes).min(budget(16)),
        ..limits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(processors: usize, mib: Option<u64>) -> Resources {
        let memory_bytes = mib.map(|mib| mib << 20);
        Resources::new(processors, memory_bytes)
    }

    #[test]
    fn the_default_number_of_threads_follows_processors_and_memory() {
        let threads = |mib| [1, 2, 3, 4, 16, 64, 192].map(|cpus| default_threads(host(cpus, mib)));
        assert_eq!(threads(None), [1, 1, 1, 2, 8, 16, 16]);
        assert_eq!(threads(Some(512)), [1, 1, 1, 2, 4, 4, 4]);
        assert_eq!(threads(Some(64)), [1; 7]);
    }

    #[test]
    fn batches_wait_for_100_ms_unless_an_interval_is_given() {
        for (given_ms, expected_ms) in [(0, 100), (9000, 9000)] {
            let backend_batch_interval = Duration::from_millis(given_ms);
            let config = Config { backend_batch_interval, ..Config::default() }.with_defaults();
            assert_eq!(backend(&config).batch_interval.as_millis(), expected_ms);
        }
    }

    #[test]
    fn a_shutdown_waits_as_long_as_an_open_call_may_take() {
        for (election_ms, seconds) in [(1000, 7), (10_000, 25)] {
            let config = Config { election_ms, ..Config::default() };
            let limits = client_limits(&config, host(1, None));
            let times = [limits.request_timeout(), limits.drain_timeout];
            assert_eq!(times, [Duration::from_secs(seconds); 2]);
        }
    }

    #[test]
    fn limits_follow_the_memory_and_not_the_processors() {
        for processors in [1, 192] {
            let limits = |mib| {
                let fitted = fit_into_memory(Limits::default(), host(processors, mib));
                (
                    fitted.calls_max,
                    fitted.incomplete_bytes_max >> 20,
                    fitted.unwritten_bytes_max >> 20,
                )
            };
            assert_eq!(limits(None), (1_000_000, 512, 512));
            assert_eq!(limits(Some(4096)), (1_000_000, 512, 512));
            assert_eq!(limits(Some(128)), (32_768, 16, 16));
            assert_eq!(limits(Some(0)), (1, 4, 4));
        }
    }
}
