//! Several backup processes on one store.
//!
//! On a slow machine, a spare may rightly take over before a test has planned it. So the tests ask
//! which process is active, and assert what the store can restore.

use testkit::process::Signal;
use testkit::{eventually, http};

use super::follow::{http_get, metric};
use super::mock_s3::{Fault, MockS3};
use super::support::{BackupProcess, Setup, wait_for};

const WAITING: &str = "waiting as a spare";

struct Candidate {
    process: BackupProcess,
    address: String,
}

/// Starts processes at the same time, and waits until one of them has stored a base.
fn start(setup: &Setup, count: u16) -> Vec<Candidate> {
    let candidates = Vec::from_iter((0..count).map(|index| {
        let address = setup.host.address(12490 + index);
        let process = setup.follow(&format!("--listen-metrics-urls http://{address}"), "");
        Candidate { process, address }
    }));
    candidates.iter().for_each(|candidate| candidate.process.wait_for_log("serving /metrics"));
    wait_until_healthy(&candidates);
    candidates
}

fn wait_until_healthy(candidates: &[Candidate]) {
    for Candidate { address, .. } in candidates {
        wait_for("HTTP/1.1 200", || http_get(address, "/health"));
    }
}

/// Waits until exactly one process is active, and takes it out of the list.
fn take_active(candidates: &mut Vec<Candidate>) -> Candidate {
    let index = eventually("one active process", || {
        let is_active = |index: &usize| metric(&candidates[*index].address, "active") == 1.0;
        let active = Vec::from_iter((0..candidates.len()).filter(is_active));
        if let [only] = active[..] { Some(only) } else { None }
    });
    candidates.remove(index)
}

/// Checks that one timeline has the revisions of [`Setup::record`] up to `last`.
fn assert_no_gap(setup: &Setup, last: i64) {
    assert_eq!(setup.succeeds("list -w json").lines().count(), 1);
    assert_eq!(setup.succeeds("history").lines().count() as i64, last - 1);
    setup.assert_restorable(last);
    setup.succeeds("verify");
}

fn bucket() -> (Setup, MockS3) {
    let mut setup = Setup::new();
    let s3 = MockS3::attach(&mut setup);
    (setup, s3)
}

#[test]
fn three_processes_elect_one_and_the_others_follow_after_a_stop_and_a_kill() {
    for setup in [Setup::new(), bucket().0] {
        let mut candidates = start(&setup, 3);
        setup.record(2..=3);
        take_active(&mut candidates).process.stop();
        setup.record(4..=5);
        drop(take_active(&mut candidates));
        setup.record(6..=7);
        take_active(&mut candidates).process.stop();
        assert_no_gap(&setup, 7);
        setup.succeeds("verify --restore");
    }
}

#[test]
fn a_spare_has_what_was_compacted_during_a_freeze_and_the_woken_process_becomes_a_spare() {
    let setup = Setup::new();
    let mut candidates = start(&setup, 2);
    setup.record(2..=2);
    let frozen = take_active(&mut candidates);
    let spare = &candidates[0];
    spare.process.wait_for_log(WAITING);
    frozen.process.signal(Signal::STOP);
    for revision in 3..=6 {
        setup.put("k", &revision.to_string());
    }
    // A compaction ends a watch that has not caught up.
    let watchers = || http(&setup.endpoint, "GET /metrics").1;
    wait_for("etcd_debugging_mvcc_slow_watcher_total 0", watchers);
    setup.call(async |client| client.compact(6, true).await);
    setup.record(7..=7);

    frozen.process.signal(Signal::CONT);
    frozen.process.wait_for_log("leaving the store to another follower");
    candidates.push(frozen);
    wait_until_healthy(&candidates);
    setup.record(8..=8);
    drop(take_active(&mut candidates));
    setup.record(9..=9);
    assert_no_gap(&setup, 9);
}

#[test]
fn the_late_write_of_a_replaced_process_does_no_harm() {
    let (setup, s3) = bucket();
    let mut candidates = start(&setup, 2);
    setup.record(2..=2);
    let stuck = take_active(&mut candidates);
    s3.state().fault = Fault::Blocks("/segment-000000000003-000000000003");
    setup.put("k", "3");
    eventually("a write that hangs", || s3.state().blocked > 0);
    setup.put("k", "4");
    setup.record(5..=5);
    s3.release();
    stuck.process.wait_for_log("leaving the store to another follower");
    setup.record(6..=6);
    assert_no_gap(&setup, 6);
}

#[test]
fn a_spare_replaces_a_frozen_process_without_any_new_revision() {
    let setup = Setup::new();
    let frozen = setup.follow("", "stored a base");
    let spare = setup.follow("", WAITING);
    frozen.signal(Signal::STOP);
    setup.call(async |client| client.role_add("new").await);
    spare.wait_for_log("users or roles have changed");
    spare.wait_for_log("stored a base");
    frozen.signal(Signal::CONT);
    frozen.wait_for_log("leaving the store to another follower");
}

#[test]
fn only_one_process_begins_a_timeline_for_a_restored_cluster() {
    let mut setup = Setup::new();
    let mut candidates = start(&setup, 3);
    setup.record(2..=4);
    setup.succeeds("restore --data-dir new --at 3");
    setup.serve("new");
    for Candidate { address, .. } in &candidates {
        eventually("the second timeline", || metric(address, "timeline") == 2.0);
    }
    wait_until_healthy(&candidates);
    drop(take_active(&mut candidates));
    setup.assert_is_followed("", "after");
    assert_eq!(setup.succeeds("list -w json").lines().count(), 2);
    setup.assert_restorable(4);
}
