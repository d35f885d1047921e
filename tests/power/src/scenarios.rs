//! What happens on the recorded disks. Each scenario names the phases in which the power is cut.

use std::thread;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request;
use harness::process;
use harness::server::restore_as;

use crate::recorder::{MEMBER_UNDER_TEST, Recorder};
use crate::{Result, TIMEOUT};

pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    pub(crate) run: fn(&mut Recorder<'_>) -> Result,
}

pub(crate) const CONTROL: &str = "control";
pub(crate) const SCENARIOS: [Scenario; 5] = [
    Scenario { name: CONTROL, run: control },
    Scenario { name: "database", run: database },
    Scenario { name: "segments", run: segments },
    Scenario { name: "follower", run: follower },
    Scenario { name: "restore", run: restore },
];

/// Limits for the size of a value.
const SMALL: &[usize] = &[30, 300, 3000];
const MIXED: &[usize] = &[30, 300, 3000, 3000, 20_000, 150_000];

const FREQUENT_SNAPSHOTS: &[&str] =
    &["--snapshot-count=25", "--snapshot-catchup-entries=5", "--max-wals=1"];

/// A member without fsync must lose data. It gets several phases, since the kernel may happen to
/// flush at the end of one.
fn control(recorder: &mut Recorder<'_>) -> Result {
    recorder.start(&[])?;
    // Backend commits are still fsynced. After one, the database would be ahead of the WAL, and the
    // member would refuse to start instead of losing writes.
    let flags = ["--unsafe-no-fsync", "--backend-batch-interval=1h"];
    recorder.cluster.restart(MEMBER_UNDER_TEST, &flags)?;
    for _ in 0..5 {
        recorder.phase("writes", |recorder| recorder.write(5, SMALL))?;
    }
    Ok(())
}

fn database(recorder: &mut Recorder<'_>) -> Result {
    recorder.phase("first-start", |recorder| recorder.start(FREQUENT_SNAPSHOTS))?;
    recorder.phase("writes", |recorder| recorder.write(60, MIXED))?;
    recorder.phase("compaction", |recorder| {
        let request = pb::CompactionRequest { revision: recorder.revision(), physical: true };
        recorder.write_during(|client| client.call("KV/Compact", &request), SMALL)
    })?;
    // With this much data, a defragmentation copies in several steps.
    recorder.write(12, &[600_000])?;
    recorder.phase("defragmentation", |recorder| {
        recorder.write_during(|client| client.call("Maintenance/Defragment", &()), SMALL)?;
        recorder.write(3, SMALL)
    })?;
    recorder.phase("kill", |recorder| {
        recorder.cluster.kill(MEMBER_UNDER_TEST);
        recorder.start(FREQUENT_SNAPSHOTS)?;
        recorder.write(3, MIXED)
    })?;
    recorder.phase("stop", |recorder| {
        recorder.cluster.stop(MEMBER_UNDER_TEST)?;
        recorder.start(FREQUENT_SNAPSHOTS)?;
        recorder.write(3, MIXED)
    })?;
    recorder.phase("offline-defragmentation", |recorder| {
        recorder.cluster.stop(MEMBER_UNDER_TEST)?;
        let mut defrag = recorder.host.command(&recorder.setup.binaries.etcdutl);
        process::succeed(
            defrag.args(["defrag", "--data-dir"]).arg(recorder.setup.data_dir()),
            TIMEOUT,
        )?;
        Ok(())
    })
}

/// The WAL begins a new segment, and the old one is purged.
fn segments(recorder: &mut Recorder<'_>) -> Result {
    recorder.start(FREQUENT_SNAPSHOTS)?;
    let first = recorder.segments()?.pop().ok_or("the WAL has no segment")?;
    // The branch that a transaction does not take fills the segment of 64 MB, but not the database.
    let put = pb::PutRequest {
        key: "filler".into(),
        value: vec![1; 1_000_000].into(),
        ..Default::default()
    };
    let failure = vec![pb::RequestOp { request: Some(Request::RequestPut(put)) }];
    let filler = pb::TxnRequest { failure, ..Default::default() };
    let client = recorder.client()?;
    for _ in 0..63 {
        client.call::<()>("KV/Txn", &filler)?;
    }
    recorder.repeat_until("rotation", |recorder| {
        recorder.write(2, &[3000, 20_000])?;
        Ok(recorder.segments()?.last() != Some(&first))
    })?;
    recorder.repeat_until("purge", |recorder| {
        // The purge runs on a timer, and the pause keeps the recording short until then.
        thread::sleep(Duration::from_millis(300));
        let is_purged = !recorder.segments()?.contains(&first);
        recorder.write(1, SMALL)?;
        Ok(is_purged)
    })
}

/// The member gets a snapshot, and then is one of the two members that acknowledge writes.
fn follower(recorder: &mut Recorder<'_>) -> Result {
    let leader = recorder.add_peer("leader");
    let stale_peer = recorder.add_peer("witness");
    recorder.cluster.flags = FREQUENT_SNAPSHOTS.iter().map(ToString::to_string).collect();
    recorder.cluster.start_all()?;
    recorder.write(10, MIXED)?;
    recorder.cluster.stop(MEMBER_UNDER_TEST)?;
    recorder.cluster.wait_all_healthy()?;
    recorder.endpoint = recorder.cluster.endpoint(leader);
    recorder.write(80, MIXED)?;
    recorder.cluster.kill(stale_peer);
    recorder.stale_peer = Some(recorder.cluster.member(stale_peer).clone());
    recorder.phase("snapshot", |recorder| recorder.start(&[]))?;
    recorder.cluster.try_server(MEMBER_UNDER_TEST)?.wait_for_log("applied snapshot")?;
    recorder.phase("writes", |recorder| recorder.write(10, MIXED))
}

/// A restored directory is durable as soon as `etcdutl` has returned.
fn restore(recorder: &mut Recorder<'_>) -> Result {
    let setup = recorder.setup;
    let member = recorder.cluster.member(MEMBER_UNDER_TEST).clone();
    let source = format!("--data-dir={}", setup.dir.join("source").display());
    recorder.start(&[&source, "--wal-dir=", "--unsafe-no-fsync"])?;
    recorder.write(30, MIXED)?;
    recorder.cluster.stop(MEMBER_UNDER_TEST)?;

    let mut restore = recorder.host.command(&setup.binaries.etcdutl);
    restore.args(["snapshot", "restore", "--skip-hash-check"]);
    restore.arg(setup.dir.join("source/member/snap/db"));
    process::succeed(restore_as(&mut restore, &member, [&member]).args(setup.wal_flag()), TIMEOUT)?;
    recorder.phase("return", |_| Ok(()))?;
    recorder.phase("first-start", |recorder| recorder.start(&[]))
}
