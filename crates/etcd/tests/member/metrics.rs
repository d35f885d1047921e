//! Tests of the metrics that a server exports.

use std::collections::BTreeMap;

use testkit::etcd::Launch;
use testkit::{Scratch, eventually};

use crate::support::{compact, grant};

#[test]
fn metrics_have_etcds_names_and_count() {
    let scratch = Scratch::new("metrics");
    let server = Launch::new(&scratch.data()).flags(&["--quota-backend-bytes=77777777"]).start();
    // Two threads publish these indexes, and a response may come before either.
    let at_index = |minimum: f64| {
        eventually("the indexes are published", || {
            let metrics = server.metrics();
            let [committed, applied] = ["committed", "applied"]
                .map(|kind| metrics[&format!("etcd_server_proposals_{kind}_total")]);
            (committed == applied && applied >= minimum).then_some(metrics)
        })
    };
    let before = at_index(server.client().status().raft_index as f64);
    let client = server.client();
    for _ in 0..5 {
        client.put(b"k", b"v").expect("put");
    }
    client.get(b"k").expect("get");
    client.delete(b"k").expect("delete");
    let metrics = at_index(client.status().raft_index as f64);
    for (name, delta) in [
        ("etcd_mvcc_put_total", 5.0),
        ("etcd_mvcc_delete_total", 1.0),
        ("etcd_debugging_mvcc_current_revision", 6.0),
        ("etcd_server_proposals_applied_total", 6.0),
        ("etcd_server_proposals_committed_total", 6.0),
    ] {
        assert_eq!(metrics[name] - before[name], delta, "{name}");
    }
    for (name, value) in [
        ("etcd_server_has_leader", 1.0),
        ("etcd_server_is_leader", 1.0),
        ("etcd_server_is_learner", 0.0),
        ("etcd_server_quota_backend_bytes", 77_777_777.0),
        ("etcd_debugging_mvcc_keys_total", 0.0),
        ("etcd_cluster_version{cluster_version=\"3.7\"}", 1.0),
        ("etcd_server_version{server_version=\"3.7.5\"}", 1.0),
        ("etcd_server_leader_changes_seen_total", 1.0),
    ] {
        assert_eq!(metrics.get(name), Some(&value), "{name}");
    }
    for name in [
        "etcd_disk_wal_fsync_duration_seconds_count",
        "etcd_disk_wal_write_bytes_total",
        "etcd_mvcc_db_total_size_in_bytes",
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        "etcd_network_client_grpc_received_bytes_total",
        "etcd_network_client_grpc_sent_bytes_total",
        "process_resident_memory_bytes",
        "process_open_fds",
        "os_fd_limit",
        "os_fd_used",
    ] {
        assert!(metrics.get(name).is_some_and(|&value| value > 0.0), "{name}");
    }
    let handled = "grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"}";
    assert_eq!(metrics.get(handled), Some(&5.0));
    let is_missing = |name: &&&str| {
        !metrics.keys().any(|sample| {
            let rest = sample.strip_prefix(**name);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['{', '_']))
        })
    };
    let missing: Vec<&&str> = ETCD_NAMES.iter().filter(is_missing).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

#[test]
fn metrics_report_background_work() {
    let scratch = Scratch::new("background");
    let server = Launch::new(&scratch.data()).flags(&["--snapshot-count=10"]).start();
    let client = server.client();
    grant(&client, 7, 600).expect("grant");
    let mut revision = 0;
    for _ in 0..30 {
        revision = client.put(b"k", b"v").expect("put");
    }
    compact(&client, revision, true);
    let metrics = server.metrics();
    for (name, value) in [
        ("etcd_debugging_lease_ttl_total_sum", 600.0),
        ("etcd_debugging_mvcc_db_compaction_keys_total", 29.0),
        ("etcd_debugging_mvcc_db_compaction_total_duration_milliseconds_count", 1.0),
    ] {
        assert_eq!(metrics.get(name), Some(&value), "{name}");
    }
    // A physical compaction returns after the backend was committed.
    for name in [
        "etcd_disk_backend_commit_duration_seconds_count",
        "etcd_debugging_disk_backend_commit_write_duration_seconds_sum",
        "etcd_debugging_disk_backend_commit_spill_duration_seconds_sum",
        "etcd_disk_wal_fsync_duration_seconds_sum",
        "etcd_disk_wal_write_duration_seconds_sum",
        "etcd_debugging_mvcc_db_compaction_last",
    ] {
        assert!(metrics.get(name).is_some_and(|&value| value > 0.0), "{name}");
    }
}

/// As in etcd 3.7.5, a member's own requests are counted like those of clients.
#[test]
fn internal_requests_are_counted() {
    let scratch = Scratch::new("own-requests");
    let server = Launch::new(&scratch.data()).start();
    grant(&server.client(), 7, 1).expect("grant");
    let counts = |metrics: &BTreeMap<String, f64>, prefix: &str| {
        let matching = metrics.iter().filter(|(name, _)| name.starts_with(prefix));
        matching.map(|(name, count)| format!("{name} {count}")).collect::<Vec<_>>()
    };
    eventually("the end of the lease", || {
        server.metrics().into_iter().any(|(name, _)| {
            name.starts_with("etcd_server_request_duration_seconds_count")
                && name.contains("LeaseRevoke")
        })
    });
    // Reads the metrics again, because the request may have ended while they were read one after
    // the other.
    let metrics = server.metrics();
    let types = ["ClusterMemberAttrSet", "ClusterVersionSet", "LeaseGrant", "LeaseRevoke"];
    let name = "etcd_server_request_duration_seconds_count";
    let expected = types.map(|kind| format!("{name}{{success=\"true\",type=\"{kind}\"}} 1"));
    assert_eq!(counts(&metrics, name), expected);
    let name = "etcd_server_apply_duration_seconds_count";
    let expected =
        types.map(|kind| format!("{name}{{op=\"{kind}\",success=\"true\",version=\"v3\"}} 1"));
    assert_eq!(counts(&metrics, name), expected);
}

/// The metrics that a member exports from startup, except those of the v2 store.
const ETCD_NAMES: &[&str] = &[
    "etcd_debugging_auth_revision",
    "etcd_debugging_disk_backend_commit_rebalance_duration_seconds",
    "etcd_debugging_disk_backend_commit_spill_duration_seconds",
    "etcd_debugging_disk_backend_commit_write_duration_seconds",
    "etcd_debugging_lease_granted_total",
    "etcd_debugging_lease_renewed_total",
    "etcd_debugging_lease_revoked_total",
    "etcd_debugging_lease_ttl_total",
    "etcd_debugging_mvcc_compact_revision",
    "etcd_debugging_mvcc_db_compaction_keys_total",
    "etcd_debugging_mvcc_db_compaction_last",
    "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
    "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
    "etcd_debugging_mvcc_events_total",
    "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds",
    "etcd_debugging_mvcc_pending_events_total",
    "etcd_debugging_mvcc_slow_watcher_total",
    "etcd_debugging_mvcc_total_put_size_in_bytes",
    "etcd_debugging_mvcc_watch_stream_total",
    "etcd_debugging_mvcc_watcher_total",
    "etcd_debugging_server_lease_expired_total",
    "etcd_debugging_snap_save_total_duration_seconds",
    "etcd_disk_backend_commit_duration_seconds",
    "etcd_disk_backend_defrag_duration_seconds",
    "etcd_disk_backend_snapshot_duration_seconds",
    "etcd_disk_defrag_inflight",
    "etcd_disk_wal_write_duration_seconds",
    "etcd_mvcc_hash_duration_seconds",
    "etcd_mvcc_hash_rev_duration_seconds",
    "etcd_mvcc_range_total",
    "etcd_mvcc_txn_total",
    "etcd_server_apply_duration_seconds",
    "etcd_server_client_requests_total",
    "etcd_server_feature_enabled",
    "etcd_server_go_version",
    "etcd_server_health_failures",
    "etcd_server_health_success",
    "etcd_server_heartbeat_send_failures_total",
    "etcd_server_id",
    "etcd_server_proposals_failed_total",
    "etcd_server_proposals_pending",
    "etcd_server_range_duration_seconds",
    "etcd_server_read_indexes_failed_total",
    "etcd_server_request_duration_seconds",
    "etcd_server_slow_apply_total",
    "etcd_server_slow_read_indexes_total",
    "etcd_server_snapshot_apply_in_progress_total",
    "etcd_snap_db_fsync_duration_seconds",
    "etcd_snap_db_save_total_duration_seconds",
    "etcd_snap_fsync_duration_seconds",
];

#[test]
fn each_memory_budget_has_its_use_and_its_limit() {
    let scratch = Scratch::new("metrics-budgets");
    let server = Launch::new(&scratch.data()).env("QUORATE_MEMORY_LIMIT", "1GiB").start();
    server.client().put(b"k", &[0; 100_000]).expect("put");
    let name = |kind: &str, budget: &str, unit: &str| {
        format!("etcd_server_memory_budget_{kind}{{budget=\"{budget}\",unit=\"{unit}\"}}")
    };
    let metrics = eventually("the Raft log holds the value", || {
        let metrics = server.metrics();
        let used = |budget| metrics.get(&name("used", budget, "bytes")).copied().unwrap_or(0.0);
        (used("backlog").min(used("log_cache")) > 100_000.0).then_some(metrics)
    });
    const MIB: u32 = 1 << 20;
    for (budget, unit, limit) in [
        ("incomplete_requests", "bytes", 128 * MIB),
        ("unread_responses", "bytes", 128 * MIB),
        ("large_ranges", "bytes", 256 * MIB),
        ("range_pages", "bytes", 64 * MIB),
        ("range_streams", "bytes", 32 * MIB),
        ("slow_watchers", "bytes", 64 * MIB),
        ("rpcs", "requests", 262_144),
        ("keep_alives", "requests", 262_144),
        ("queued_writes", "bytes", 64 * MIB),
        ("pending_reads", "bytes", 64 * MIB),
        ("credentials", "bytes", 64 * MIB),
        ("backlog", "bytes", 64 * MIB),
        ("throttled_writes", "bytes", 192 * MIB),
        ("log_cache", "bytes", 4 * MIB),
        ("inflight_entries", "bytes", 32 * MIB),
    ] {
        assert_eq!(metrics[&name("limit", budget, unit)], f64::from(limit), "{budget}");
        assert!(metrics[&name("used", budget, unit)] < f64::from(MIB), "{budget}");
    }
    // The binary alone has more mapped pages than this.
    let mapped = metrics["process_resident_memory_bytes"] - metrics["go_memstats_heap_inuse_bytes"];
    assert!(mapped > f64::from(MIB) && metrics["go_memstats_heap_inuse_bytes"] > 0.0, "{mapped}");
}
