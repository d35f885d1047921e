//! What happens on the recorded disks. Each scenario names the phases in which the power is cut.

use std::thread;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request;
use harness::process;
use harness::server::initial_cluster;

use crate::recorder::{Recorder, SUBJECT};
use crate::{Result, TIMEOUT};

pub(crate) struct Story {
    pub(crate) name: &'static str,
    pub(crate) play: fn(&mut Recorder<'_>) -> Result,
}

pub(crate) const CONTROL: &str = "control";
pub(crate) const STORIES: [Story; 5] = [
    Story { name: CONTROL, play: control },
    Story { name: "database", play: database },
    Story { name: "segments", play: segments },
    Story { name: "follower", play: follower },
    Story { name: "restore", play: restore },
];

/// Limits for the size of a value.
const SMALL: &[usize] = &[30, 300, 3000];
const MIXED: &[usize] = &[30, 300, 3000, 3000, 20_000, 150_000];

const FREQUENT_SNAPSHOTS: &[&str] =
    &["--snapshot-count=25", "--snapshot-catchup-entries=5", "--max-wals=1"];

/// A member without fsync must lose data. It gets several phases, since the kernel may happen to
/// flush at the end of one.
fn control(story: &mut Recorder<'_>) -> Result {
    story.start(&[])?;
    story.cluster.restart(SUBJECT, &["--unsafe-no-fsync"])?;
    for _ in 0..5 {
        story.phase("writes", |story| story.write(5, SMALL))?;
    }
    Ok(())
}

fn database(story: &mut Recorder<'_>) -> Result {
    story.phase("first-start", |story| story.start(FREQUENT_SNAPSHOTS))?;
    story.phase("writes", |story| story.write(60, MIXED))?;
    story.phase("compaction", |story| {
        let request = pb::CompactionRequest { revision: story.revision(), physical: true };
        story.write_during(|client| client.call("KV/Compact", &request), SMALL)
    })?;
    // With this much data, a defragmentation copies in several steps.
    story.write(12, &[600_000])?;
    story.phase("defragmentation", |story| {
        story.write_during(|client| client.call("Maintenance/Defragment", &()), SMALL)?;
        story.write(3, SMALL)
    })?;
    story.phase("kill", |story| {
        story.cluster.kill(SUBJECT);
        story.start(FREQUENT_SNAPSHOTS)?;
        story.write(3, MIXED)
    })?;
    story.phase("offline-defragmentation", |story| {
        story.cluster.stop(SUBJECT)?;
        let mut defrag = story.host.command(&story.setup.programs.etcdutl);
        process::succeed(
            defrag.args(["defrag", "--data-dir"]).arg(story.setup.data_dir()),
            TIMEOUT,
        )?;
        Ok(())
    })
}

/// The WAL begins a new segment, and the old one is purged.
fn segments(story: &mut Recorder<'_>) -> Result {
    story.start(FREQUENT_SNAPSHOTS)?;
    let first = story.segments()?.pop().ok_or("the WAL has no segment")?;
    // The branch that a transaction does not take fills the segment of 64 MB, but not the database.
    let put = pb::PutRequest {
        key: "filler".into(),
        value: vec![1; 1_000_000].into(),
        ..Default::default()
    };
    let failure = vec![pb::RequestOp { request: Some(Request::RequestPut(put)) }];
    let filler = pb::TxnRequest { failure, ..Default::default() };
    let client = story.client()?;
    for _ in 0..63 {
        client.call::<()>("KV/Txn", &filler)?;
    }
    story.repeat_until("rotation", |story| {
        story.write(2, &[3000, 20_000])?;
        Ok(story.segments()?.last() != Some(&first))
    })?;
    story.repeat_until("purge", |story| {
        // With such a trickle of writes, the database lags furthest behind the WAL.
        thread::sleep(Duration::from_millis(300));
        let is_purged = !story.segments()?.contains(&first);
        story.write(1, SMALL)?;
        Ok(is_purged)
    })
}

/// The member gets a snapshot, and then is one of the two members that acknowledge writes.
fn follower(story: &mut Recorder<'_>) -> Result {
    let leader = story.add_peer("leader");
    let witness = story.add_peer("witness");
    story.cluster.flags = FREQUENT_SNAPSHOTS.iter().map(ToString::to_string).collect();
    story.cluster.start_all()?;
    story.write(10, MIXED)?;
    story.cluster.stop(SUBJECT)?;
    story.cluster.wait_all_healthy()?;
    story.endpoint = story.cluster.endpoint(leader);
    story.write(80, MIXED)?;
    story.cluster.kill(witness);
    story.witness = Some(story.cluster.member(witness).clone());
    story.phase("snapshot", |story| story.start(&[]))?;
    story.cluster.server(SUBJECT)?.wait_for_log("applied snapshot")?;
    story.phase("writes", |story| story.write(10, MIXED))
}

/// A restored directory is durable as soon as `etcdutl` has returned.
fn restore(story: &mut Recorder<'_>) -> Result {
    let setup = story.setup;
    let member = story.cluster.member(SUBJECT).clone();
    let source = format!("--data-dir={}", setup.folder.join("source").display());
    story.start(&[&source, "--wal-dir=", "--unsafe-no-fsync"])?;
    story.write(30, MIXED)?;
    story.cluster.stop(SUBJECT)?;

    let mut restore = story.host.command(&setup.programs.etcdutl);
    restore.args(["snapshot", "restore", "--skip-hash-check"]);
    restore.arg(setup.folder.join("source/member/snap/db"));
    restore.args(["--name", &member.name, "--initial-cluster", &initial_cluster([&member])]);
    restore.args(["--initial-advertise-peer-urls", &member.peer_url()]);
    restore.arg("--data-dir").arg(&member.dir).args(setup.wal_flag());
    process::succeed(&mut restore, TIMEOUT)?;
    story.phase("return", |_| Ok(()))?;
    story.phase("first-start", |story| story.start(&[]))
}
