//! The disks of three voters, a standby and a backup are full to the last byte, with every feature
//! on.
//!
//! Clients keep trying to write, and leases expire. Reads must go on, no process may exit, and
//! writes must resume when there is space.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use harness::Cluster;
use harness::process::{LogFile, Process};
use harness::server::{Member, http_post};
use serde_json::{Value, json};

use super::cluster::{POLL_INTERVAL, TIMEOUT, WAIT};
use super::disk::SmallDisk;

const VOTERS: usize = 3;
/// The intervals are short, so that every periodic write meets the full disk.
const FLAGS: [&str; 9] = [
    "--self-heal",
    "--join",
    "--auto-free-retention=2s",
    "--auto-compaction-retention=5s",
    "--corrupt-check-time=2s",
    "--scrub-interval=5s",
    "--snapshot-count=20",
    "--max-cluster-version=3.6",
    "--prefix-quotas=/t/* bytes=100MiB keys=100000 written=50MiB/1m",
];
/// `/t/a/k` in Base64, to which further groups of four characters can be appended.
const KEY: &str = "L3QvYS9r";
const LEASES: u64 = 50;

/// Keeps the disks full for `time`. Returns false if this user may not mount file systems.
pub(super) fn run(
    quorate: &Path,
    etcdutl: &Path,
    chart_flags: &[String],
    dir: &Path,
    time: Duration,
) -> Result<bool, String> {
    let mut disks = Vec::new();
    for (name, binary) in
        [("m0", quorate), ("m1", quorate), ("m2", quorate), ("m3", quorate), ("backup", etcdutl)]
    {
        fs::create_dir_all(dir.join(name)).map_err(|e| format!("{name}: {e}"))?;
        let Some(disk) = SmallDisk::take(&dir.join(name), binary)? else { return Ok(false) };
        disks.push(disk);
    }
    let cluster = start_members(quorate, chart_flags, dir, &disks)?;
    let backup = start_backup(&disks[VOTERS + 1].wrapper, &dir.join("backup"), &cluster)?;
    for id in 1..=LEASES {
        call(
            &cluster,
            0,
            "lease/grant",
            &json!({"ID": id, "TTL": 2 + id * time.as_secs() / LEASES}),
        )?;
    }

    keep_full(&cluster, &disks, time)?;
    disks.iter().try_for_each(SmallDisk::free)?;

    let bases = stored_bases(&backup);
    for member in cluster.running() {
        WAIT.until("a put after space has returned", || put(&cluster, member, 0))?;
    }
    WAIT.until("another base in the backup", || {
        put(&cluster, 0, 0).is_ok() && stored_bases(&backup) > bases
    })?;
    Ok(true)
}

fn start_members(
    quorate: &Path,
    chart_flags: &[String],
    dir: &Path,
    disks: &[SmallDisk],
) -> Result<Cluster, String> {
    let member =
        |number: usize| Member::named(&format!("m{number}"), dir.join(format!("m{number}")));
    let mut cluster = Cluster::new(quorate, (0..VOTERS).map(member), TIMEOUT);
    cluster.flags = [&FLAGS.map(str::to_owned), chart_flags].concat();
    for (node, disk) in cluster.nodes.iter_mut().zip(disks) {
        node.plan.binary.clone_from(&disk.wrapper);
    }
    cluster.start_all()?;
    let standby = cluster.add(member(VOTERS));
    cluster.nodes[standby].plan.binary.clone_from(&disks[standby].wrapper);
    cluster.launch(standby, &["--standby", "--initial-cluster-state=existing"])?;
    WAIT.until("a put through the standby", || put(&cluster, standby, 0))?;
    Ok(cluster)
}

/// Takes all space that becomes free, for `time` and until a put is rejected. Each member must
/// answer every linearizable read.
fn keep_full(cluster: &Cluster, disks: &[SmallDisk], time: Duration) -> Result<(), String> {
    let end = Instant::now() + time;
    let mut was_rejected = false;
    let mut round = 0;
    while Instant::now() < end || !was_rejected {
        if Instant::now() > end + TIMEOUT {
            return Err("no put was refused for lack of space".to_owned());
        }
        round += 1;
        for member in cluster.running() {
            disks.iter().try_for_each(SmallDisk::fill)?;
            was_rejected |= put(cluster, member, round)
                .is_err_and(|reason| reason.contains("database space exceeded"));
            // NOSPACE lets deletions into the WAL, whose segment is preallocated.
            call(cluster, member, "kv/deleterange", &json!({"key": key(round / 2)}))?;
            call(cluster, member, "kv/range", &json!({"key": key(round)}))?;
            sleep(5 * POLL_INTERVAL);
        }
    }
    Ok(())
}

fn key(number: usize) -> String {
    format!("{KEY}{number:08}")
}

fn put(cluster: &Cluster, member: usize, number: usize) -> Result<(), String> {
    call(cluster, member, "kv/put", &json!({"key": key(number), "value": KEY.repeat(500)}))
}

fn call(cluster: &Cluster, member: usize, path: &str, request: &Value) -> Result<(), String> {
    let port = cluster.member(member).client_port;
    match http_post(port, &format!("/v3/{path}"), &request.to_string()) {
        Ok(response) if response.split(' ').nth(1) == Some("200") => Ok(()),
        Ok(response) => Err(format!("m{member}: {path}: {response}")),
        Err(error) => Err(format!("m{member}: {path}: {error}")),
    }
}

/// Starts the backup process with its store in `dir`, and waits for its first base snapshot.
fn start_backup(etcdutl: &Path, dir: &Path, cluster: &Cluster) -> Result<Process<LogFile>, String> {
    let mut follow = Command::new(etcdutl);
    follow.args(["backup", "follow", "--flush-interval=1s", "--base-interval=5s"]);
    follow.arg(format!("--endpoints={}", cluster.endpoints())).arg(dir.join("store"));
    let backup = Process::spawn_to(&dir.with_extension("log"), &mut follow)?;
    WAIT.until("a base in the backup", || stored_bases(&backup) > 0)?;
    Ok(backup)
}

fn stored_bases(backup: &Process<LogFile>) -> usize {
    backup.log().matches("stored a base").count()
}
