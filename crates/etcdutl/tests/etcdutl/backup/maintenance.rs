//! Pruning and merging: concurrent with readers and each other, interrupted, and on stores that
//! misbehave.

use std::fs;
use std::time::Duration;

use backup::{Catalog, PointSpec, Retention, Revisions};

use super::mock_s3::{Fault, MockS3};
use super::support::Setup;

#[test]
fn readers_that_listed_before_a_merge_still_succeed() {
    let setup = Setup::new();
    setup.back_up("", 2..=12);
    setup.with_store(async |store| {
        let catalog = Catalog::load(store, None).await?;
        let timeline = &catalog.timelines[0];
        let mut revisions = Revisions::new(store, timeline, 2..=12);
        let mut read = revisions.next().await?.expect("a segment");
        let (first, second) = tokio::join!(
            backup::merge(store, None, i64::MAX, false),
            backup::merge(store, None, i64::MAX, false)
        );
        assert!(first?.written + second?.written > 0);
        while let Some(more) = revisions.next().await? {
            read.extend(more);
        }
        assert!(read.iter().map(|revision| revision.number).eq(2..=12));
        let time = PointSpec::Time(read[5].committed_by - 1);
        backup::resolve(store, &catalog, time, Duration::MAX).await?;
        let target = backup::resolve(store, &catalog, PointSpec::Latest, Duration::ZERO).await?;
        backup::rebuild(store, &target, &setup.dir.join("db"), false).await.map(drop)
    });
    setup.succeeds("prune --keep 7d --merge-after 0");
    assert!(setup.files("segment").len() <= 3);
    setup.succeeds("verify");
    let _backup_process = setup.follow("", "following");
    setup.record(13..=13);
    assert_eq!(setup.succeeds("history --timeline 1").lines().count(), 12);
}

#[test]
fn a_merge_may_be_interrupted_at_each_deletion() {
    let mut setup = Setup::new();
    let s3 = MockS3::attach(&mut setup);
    let _backup_process = setup.follow("", "stored a base");
    setup.record(2..=5);
    let history = setup.succeeds("history");
    for remaining in [0, 1, 1] {
        s3.state().fault = Fault::DeletesLeft(remaining);
        setup.fails_with("prune --keep 7d --merge-after 0", "cannot delete");
        setup.succeeds("verify");
        assert_eq!(setup.succeeds("history"), history);
    }
    s3.state().fault = Fault::None;
    assert!(setup.succeeds("prune --keep 7d --merge-after 0").contains("Merged 1 segments"));
    assert_eq!(setup.succeeds("history"), history);
}

#[test]
fn a_merge_leaves_a_corrupted_segment_alone() {
    let setup = Setup::new();
    let _backup_process = setup.follow("", "stored a base");
    setup.record(2..=7);
    let corrupted = setup.object("segment", 4);
    let intact = fs::read(&corrupted).expect("read");
    fs::write(&corrupted, &intact[1..]).expect("write");
    assert!(setup.succeeds("prune --keep 7d --merge-after 0").contains("Merged 4 segments into 2"));
    setup.assert_restorable(3);
    fs::write(&corrupted, intact).expect("write");
    setup.assert_restorable(7);
}

#[test]
fn two_prunes_at_once_leave_an_intact_store() {
    for is_slow_one_late in [false, true] {
        let setup = Setup::new();
        let backup_process = setup.record_two_bases();
        setup.call(async |client| client.role_add("third").await);
        backup_process.wait_for_log("stored a base\t{\"revision\": 5");
        setup.record(6..=6);
        backup_process.stop();
        setup.with_store(async |store| {
            let catalog = Catalog::load(store, None).await?;
            let retention = Retention { window: Duration::ZERO, daily: Duration::ZERO };
            let prune = |base_snapshot: usize| {
                backup::prune(
                    store,
                    &[],
                    retention,
                    catalog.timelines[0].base_snapshots[base_snapshot].restore_point.first_seen_at,
                    false,
                )
            };
            if !is_slow_one_late {
                let (long, short) = tokio::join!(prune(1), prune(2));
                return long.and(short).map(drop);
            }
            // The marker of the prune that keeps more arrives after the other prune has ended.
            prune(1).await?;
            let marker = setup.files("pruned").remove(0);
            let bytes = fs::read(&marker)?;
            prune(2).await?;
            Ok(fs::write(marker, bytes)?)
        });
        setup.succeeds("verify");
        (5..=6).for_each(|revision| setup.assert_restorable(revision));
    }
}

#[test]
fn a_prune_keeps_the_newest_base_of_each_cluster() {
    let setup = Setup::new();
    setup.copy_fixture("two-clusters");
    setup.with_store(async |store| {
        let retention = Retention { window: Duration::ZERO, daily: Duration::ZERO };
        backup::prune(store, &[], retention, i64::MAX, false).await
    });
    assert_eq!(setup.succeeds("get --timeline 1"), "\"k\" \"production\"\n");
    assert_eq!(setup.succeeds("get --timeline 2"), "\"k\" \"staging\"\n");
}

#[test]
fn a_prune_does_not_rely_on_a_rejected_base() {
    let setup = Setup::new();
    setup.record_two_bases().stop();
    let marker = setup.object("base", 3).to_string_lossy().replace("/base-", "/rejected-");
    fs::write(marker, "").expect("write");
    assert!(setup.succeeds("prune --keep 0s").starts_with("Removed 0 objects"));
    setup.fails_with("list", "wrong data");
    assert!(setup.run("get").2.contains("read a base\t{\"revision\": 1"));
}

#[test]
fn a_truncated_read_is_not_treated_as_a_loss() {
    let mut setup = Setup::new();
    let s3 = MockS3::attach(&mut setup);
    setup.record_two_bases().stop();
    for kind in ["/head", "/base-", "/part-", "/segment-"] {
        s3.state().fault = Fault::Truncated(kind);
        setup.fails_with("verify", "the answer was cut short");
        let keep = if kind == "/segment-" { "7d" } else { "0s" };
        setup.fails_with(
            &format!("prune --keep {keep} --merge-after 0"),
            "the answer was cut short",
        );
    }
    let backup_process = setup.follow("", "the answer was cut short");
    s3.state().fault = Fault::None;
    drop(backup_process);
    let _backup_process = setup.follow("", "following");
    setup.record(6..=6);
    assert_eq!(setup.succeeds("history --timeline 1").lines().count(), 5);
    setup.assert_restorable(2);
}

#[test]
fn a_locked_or_versioned_bucket_is_named_and_loses_nothing() {
    let mut setup = Setup::new();
    let s3 = MockS3::attach(&mut setup);
    s3.state().is_locked = true;
    let backup_process = setup.record_two_bases();
    backup_process.wait_for_log("the bucket keeps versions");
    for fault in [Fault::DeletesLeft(0), Fault::IgnoresDeletes] {
        s3.state().fault = fault;
        setup.fails_with("prune --keep 0s", "The store may be locked");
        setup.succeeds("verify");
        setup.assert_restorable(2);
        assert_eq!(setup.succeeds("history").lines().count(), 4);
    }
    s3.state().fault = Fault::None;
    assert!(setup.succeeds("prune --keep 0s").contains("no space is freed"));
    setup.assert_restorable(5);
}

#[test]
fn a_store_that_may_mean_another_location_is_rejected() {
    let mut setup = Setup::new();
    let unused = setup.host.address(12484);
    setup.fails_with(&format!("follow --s3-endpoint http://{unused}"), "flags for S3 are given");
    setup.fails_with("follow --s3-role-credentials", "flags for S3 are given");
    let s3 = MockS3::attach(&mut setup);
    for store in [
        "s3:/bucket/x",
        "s3:bucket/x",
        "minio:bucket",
        "S3://bucket",
        "s3://../bucket",
        "s3:///bucket",
    ] {
        setup.store = store;
        setup.fails_with("follow", "cannot open the store");
    }
    setup.store = "s3://one/bucket";
    setup.env_vars.push(("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "true".to_owned()));
    setup.fails_with("follow", "IP address");
    assert_eq!(s3.state().requests, 0);
    assert_eq!(setup.dir.read_dir().expect("a folder").count(), 1);
}
