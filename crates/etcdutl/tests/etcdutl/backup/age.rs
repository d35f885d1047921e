//! Buckets with years of history, and background tasks that must survive restarts.

use std::collections::BTreeSet;

use backup::RestorePoint;
use prost::Message;
use sha2::{Digest, Sha256};
use testkit::eventually;

use super::follow::{metrics_listener, replace_cluster, wait_for_metric};
use super::mock_s3::{Fault, MockS3};
use super::support::Setup;

const DAY: i64 = 24 * 3600 * 1_000_000_000;
const PREFIX: &str = "some/prefix/";

#[derive(Message)]
struct Head {
    #[prost(message, required, tag = "1")]
    restore_point: RestorePoint,
    #[prost(message, repeated, tag = "2")]
    base_snapshots: Vec<RestorePoint>,
    #[prost(message, required, tag = "25")]
    maintenance: Maintenance,
}

#[derive(Message)]
struct Maintenance {
    #[prost(uint64, optional, tag = "3")]
    retention_window_secs: Option<u64>,
    #[prost(uint64, optional, tag = "4")]
    daily_retention_secs: Option<u64>,
    #[prost(int64, tag = "5")]
    pruning_suspended_until: i64,
}

/// A bucket whose timeline has a base and a segment for each past day, as the first format wrote
/// them. Its head records a retention of `keep_days`, and a pause that has ended.
struct AgedStore {
    setup: Setup,
    s3: MockS3,
    old_keys: BTreeSet<String>,
    head_key: String,
}

impl AgedStore {
    fn new(days: i64, revision_bump: i64, keep_days: u64) -> Self {
        let mut setup = Setup::new();
        setup.follow("", "stored a base").stop();
        setup.serve_bumped("", revision_bump);
        setup.put("k", "v");
        let s3 = MockS3::attach(&mut setup);
        setup.follow("", "stored a base").stop();
        let key =
            s3.state().objects.keys().find(|key| key.contains("/base-")).cloned().expect("a base");
        let (timeline_dir, numbers) = key[PREFIX.len()..].split_once("/base-").expect("a name");
        let numbers =
            Vec::from_iter(numbers.split('-').map(|digits| digits.parse().expect("a number")));
        let point = RestorePoint {
            revision: numbers[0],
            first_seen_at: numbers[1],
            current_until: numbers[2],
        };
        let write = |name: &str, message: Vec<u8>| {
            let mut bytes = [&b"etcdbak1"[..], &message].concat();
            bytes.extend(Sha256::digest(
                [format!("{timeline_dir}/{name}").as_bytes(), &bytes].concat(),
            ));
            let key = format!("{PREFIX}{timeline_dir}/{name}");
            s3.state().objects.insert(key.clone(), bytes);
            key
        };
        let maintenance = Maintenance {
            retention_window_secs: Some(keep_days * 24 * 3600),
            daily_retention_secs: Some(0),
            pruning_suspended_until: point.first_seen_at,
        };
        let mut head = Head { restore_point: point, base_snapshots: Vec::new(), maintenance };
        let mut old_keys = BTreeSet::new();
        for age in (1..=days).rev() {
            let revision = point.revision - age;
            let time = point.first_seen_at - age * DAY;
            let mut base_snapshot = backup::BaseSnapshot::default();
            base_snapshot.restore_point =
                RestorePoint { revision, first_seen_at: time, current_until: time };
            base_snapshot.bytes = 1;
            head.base_snapshots.push(base_snapshot.restore_point);
            old_keys.extend([
                write(&format!("base-{revision:012}-{time}-{time}"), base_snapshot.encode_to_vec()),
                write(&format!("part-{revision:012}-{time}-{time}-000000"), Vec::new()),
                write(&format!("segment-{0:012}-{0:012}-{time}-{time}", revision + 1), Vec::new()),
            ]);
        }
        head.base_snapshots.push(point);
        let head_key = write("head", head.encode_to_vec());
        Self { setup, s3, old_keys, head_key }
    }
}

#[test]
fn the_backup_process_touches_no_more_of_an_old_bucket_than_of_a_young_one() {
    let [young, old] = [60, 1095].map(|days| {
        let AgedStore { setup, s3, old_keys, head_key } = AgedStore::new(days, 10_000, 9999);
        let (listen, address) = metrics_listener(&setup);
        let backup_process =
            setup.follow(&format!("--keep 9999d --merge-after 9999d {listen}"), "following");
        setup.put("k", "new");
        setup.call(async |client| client.role_add("new").await);
        backup_process.wait_for_log("stored a base");
        wait_for_metric(&address, "retention_timestamp_seconds", 1.0);
        backup_process.stop();
        assert!(s3.state().objects[&head_key].len() < 1000);
        let touched = s3.state().accessed_keys.intersection(&old_keys).count();
        // The head no longer lists this base.
        let lost = old_keys.first().expect("a base");
        s3.state().objects.remove(lost);
        if days < 100 {
            setup.fails_with("list", &lost[PREFIX.len()..]);
        }
        touched
    });
    assert!(young == old && old < 100, "{young} and {old} objects");
}

#[test]
fn a_long_prune_blocks_neither_revisions_nor_base_snapshots() {
    // With the second, the revisions gain a digit, and their names sort in another order.
    for revision_bump in [10_000, 1_000_000_000_002] {
        let AgedStore { setup, s3, old_keys, .. } = AgedStore::new(40, revision_bump, 7);
        s3.state().fault = Fault::Blocks("DELETE");
        let backup_process = setup.follow("--keep 7d", "following");
        eventually("a deletion", || s3.state().blocked > 0);
        setup.record(revision_bump + 2..=revision_bump + 2);
        setup.call(async |client| client.role_add("new").await);
        backup_process.wait_for_log("stored a base");
        s3.release();
        backup_process.wait_for_log("pruned the timeline");
        assert_eq!(s3.state().objects.keys().filter(|key| old_keys.contains(*key)).count(), 3 * 7);
        setup.succeeds("list");
    }
}

#[test]
fn a_slow_base_outlives_the_sessions_of_the_backup_process() {
    let mut setup = Setup::new();
    let s3 = MockS3::attach(&mut setup);
    s3.state().fault = Fault::Blocks("/part-000000000001-");
    let backup_process = setup.follow("", "taking a base");
    eventually("an upload", || s3.state().blocked > 0);
    for sessions in 2..=3 {
        setup.serve("data");
        let count = || backup_process.log().matches("following the cluster").count();
        eventually("a session", || count() >= sessions);
    }
    s3.release();
    setup.record(2..=2);
    assert_eq!(
        backup_process.log().matches("taking a base").count(),
        1,
        "{}",
        backup_process.log()
    );
    setup.succeeds("verify --timeline 1");
}

#[test]
fn a_takeover_or_restart_with_the_same_retention_prunes_at_once() {
    let setup = Setup::new();
    let first = setup.follow("--keep 7d", "stored a base");
    setup.record(2..=3);
    let (listen, address) = metrics_listener(&setup);
    let start = |expected_log| {
        let backup_process = setup.follow(&format!("--keep 7d {listen}"), expected_log);
        wait_for_metric(&address, "retention_timestamp_seconds", 1.0);
        backup_process
    };
    let spare = setup.follow(&format!("--keep 7d {listen}"), "waiting as a spare");
    drop(first);
    wait_for_metric(&address, "retention_timestamp_seconds", 1.0);
    spare.stop();
    drop(start("following"));
    start("following");
}

#[test]
fn the_pause_after_a_changed_retention_survives_stops_and_kills_and_does_not_grow() {
    for (old, new) in
        [("", "--keep 0s"), ("--keep 7d", "--keep 0s"), ("--keep 7d --keep-daily 30d", "--keep 7d")]
    {
        let setup = Setup::new();
        setup.back_up(old, 2..=2);
        let mut seconds_left = 3600;
        for (start, is_killed) in [true, false, false, true, true].into_iter().enumerate() {
            let backup_process = setup.follow(new, "pruning is paused");
            let log = backup_process.log();
            assert_eq!(log.contains("removes nothing for an hour"), start == 0, "{log}");
            let seconds =
                log.split_once("\"seconds\": ").and_then(|(_, rest)| rest.split_once('}'));
            let seconds = seconds.expect("a duration").0.parse().expect("a number");
            assert!((1800..=seconds_left).contains(&seconds), "{log}");
            seconds_left = seconds;
            if !is_killed {
                backup_process.stop();
            }
        }
    }
}

#[test]
fn a_pause_survives_a_kill_before_the_first_flush_and_a_new_timeline() {
    let mut setup = Setup::new();
    setup.follow("--keep 7d", "stored a base").stop();
    // Without a flush, only the head of the startup tells the next process about the pause.
    for is_replaced in [false, true] {
        let mut flags = "--keep 0s".to_owned();
        if is_replaced {
            replace_cluster(&mut setup);
            flags = format!("{flags} {}", setup.accept_flag());
        }
        drop(setup.follow(&format!("{flags} --flush-interval 1h"), "following"));
        let log = setup.follow("--keep 0s", "pruning is paused").log();
        assert!(!log.contains("removes nothing for an hour"), "{log}");
    }
}

#[test]
fn the_pause_after_a_long_downtime_survives_restarts() {
    let mut setup = Setup::new();
    setup.copy_fixture("etcdbak1");
    setup.succeeds("restore --data-dir new --bump-revision=0");
    setup.serve_with_former_id("new");
    let backup_process = setup.follow("--keep 0s", "ends more than a day ago");
    setup.record(8..=8);
    backup_process.stop();
    for _ in 0..2 {
        let log = setup.follow("--keep 0s", "pruning is paused").log();
        assert!(!log.contains("removes nothing for an hour"), "{log}");
    }
    setup.assert_restorable(2);
}

#[test]
fn a_snapshot_that_is_ahead_of_the_segments_does_not_outlive_its_session() {
    let mut setup = Setup::new();
    let s3 = MockS3::attach(&mut setup);
    let backup_process = setup.follow("", "stored a base");
    // While the segment of revision 2 is held, the backup process does not read revision 3.
    s3.state().fault = Fault::Blocks("/segment-000000000002-");
    setup.put("k", "2");
    eventually("a segment", || s3.state().blocked > 0);
    setup.put("k", "3");
    setup.call(async |client| client.role_add("new").await);
    let has_part = || s3.state().objects.keys().any(|key| key.contains("/part-000000000003-"));
    eventually("a part", has_part);
    // Another cluster ends the session, which then writes its segment again.
    replace_cluster(&mut setup);
    eventually("the end of the session", || s3.state().blocked > 1);
    setup.serve("data");
    s3.release();
    backup_process.wait_for_log("dropping a snapshot");
    backup_process.wait_for_log("stored a base\t{\"revision\": 3");
}
