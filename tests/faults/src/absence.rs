//! A member returns to a cluster that has written many times its quota meanwhile, and whose
//! databases are close to that quota.
//!
//! No write may fail while it catches up, and it must stay within its quota and within the memory
//! that any member may need.

use std::path::Path;

use api::etcdserverpb as pb;
use api::service::Rpc;
use harness::Cluster;
use harness::grpc::{Channel, put_request};
use harness::process::Signal;
use harness::server::Member;

use super::cluster::{TIMEOUT, WAIT};
use super::flood::{MEMORY_MIB, call, connect, track_peak_memory, write};

const QUOTA: i64 = 32 << 20;
/// Each round fills four fifths of the quota, and ends with a compaction.
const ROUNDS: usize = 16;
const PUTS: usize = 200;
const VALUE_BYTES: usize = 120_000;
const KEYS: usize = 10;

/// How the member is away, and what it misses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Absence {
    /// It is killed, and gets the entries.
    Entries,
    /// It is paused, and gets the entries.
    Paused,
    /// It is killed, and gets a snapshot.
    Snapshot,
    /// It is killed. The others raise NOSPACE, and an operator frees space on them.
    Alarm,
}

pub(super) const CASES: [(&str, Absence); 4] = [
    ("absence-entries", Absence::Entries),
    ("absence-paused", Absence::Paused),
    ("absence-snapshot", Absence::Snapshot),
    ("absence-alarm", Absence::Alarm),
];

/// Runs the test, and returns a line with its measurements.
pub(super) fn run(quorate: &Path, dir: &Path, absence: Absence) -> Result<String, String> {
    let members = ["m0", "m1", "m2"].map(|name| Member::named(name, dir.join(name)));
    let mut cluster = Cluster::new(quorate, members, TIMEOUT);
    cluster.flags.push(format!("--quota-backend-bytes={QUOTA}"));
    // The leader reads the missed entries from its WAL.
    cluster.flags.push("--max-wals=0".to_owned());
    if absence == Absence::Snapshot {
        cluster.flags.push("--snapshot-catchup-entries=10".to_owned());
    }
    cluster.start_all()?;
    let leader = cluster.leader()?;
    let [absent, other] = [1, 2].map(|step| (leader + step) % 3);
    match absence {
        Absence::Paused => cluster.try_server(absent)?.signal(Signal::STOP)?,
        _ => cluster.kill(absent),
    }
    // An earlier transfer has left this database behind.
    let unused = cluster.member(absent).dir.join("member/snap/0000000000000001.snap.db");
    std::fs::write(&unused, "").map_err(|e| format!("{}: {e}", unused.display()))?;
    super::runtime()?.block_on(Box::pin(async {
        let live_members = [connect(&cluster, leader).await?, connect(&cluster, other).await?];
        let peaks = with_memory(&cluster, Box::pin(write_history(&live_members, absence))).await?;
        let usual_memory = peaks.into_iter().max().unwrap_or(0);
        match absence {
            Absence::Paused => cluster.try_server(absent)?.signal(Signal::CONT)?,
            // With the same quota, chance would decide whether its file reaches it.
            Absence::Alarm => {
                let quota = format!("--quota-backend-bytes={}", QUOTA / 2);
                cluster.launch(absent, &[&quota])?;
            }
            _ => cluster.launch(absent, &[]).map(drop)?,
        }
        let catch_up = Box::pin(write_until_served(&cluster, &live_members[0], absent));
        let memory = with_memory(&cluster, catch_up).await?[absent];
        let size = database_size(&connect(&cluster, absent).await?).await?;
        let line = format!(
            "a database of {} MiB and {memory} MiB of memory; the others had {} MiB and {usual_memory} MiB",
            size >> 20,
            database_size(&live_members[0]).await? >> 20
        );
        let log = cluster.try_server(absent)?.log();
        if log.contains("applied snapshot") != (absence == Absence::Snapshot) {
            return Err(format!("the member has caught up in another way: {line}"));
        }
        if absence == Absence::Snapshot && unused.exists() {
            return Err(format!("{} has stayed", unused.display()));
        }
        if log.contains("defragmenting") != (absence == Absence::Alarm) {
            return Err(format!("only a missed alarm calls for a defragmentation: {line}"));
        }
        if size < QUOTA && memory < MEMORY_MIB { Ok(line) } else { Err(line) }
    }))
}

/// Returns the peak anonymous memory of each running member during `work`, in MiB.
async fn with_memory(
    cluster: &Cluster,
    work: impl Future<Output = Result<(), String>>,
) -> Result<[u64; 3], String> {
    let mut peaks = [0; 3];
    tokio::select! {
        result = work => result?,
        reason = track_peak_memory(cluster, &mut peaks) => return Err(reason),
    }
    Ok(peaks)
}

async fn write_history(live_members: &[Channel; 2], absence: Absence) -> Result<(), String> {
    if absence == Absence::Alarm {
        return raise_and_clear_alarm(live_members).await;
    }
    for _ in 0..ROUNDS {
        for number in 0..PUTS {
            write(&live_members[0], &put_request(&(number % KEYS).to_string(), VALUE_BYTES))
                .await?;
        }
        compact(&live_members[0]).await?;
    }
    Ok(())
}

async fn raise_and_clear_alarm(live_members: &[Channel; 2]) -> Result<(), String> {
    let leader = &live_members[0];
    let mut written = 0;
    while write(leader, &put_request("large", VALUE_BYTES)).await.is_ok() {
        written += VALUE_BYTES;
        if written > 10 * QUOTA as usize {
            return Err("ten times the quota was written without a failure".to_owned());
        }
    }
    compact(leader).await?;
    for channel in live_members {
        // After a linearizable read, the member knows the compaction.
        revision(channel).await?;
        let request = pb::DefragmentRequest::default();
        call::<pb::DefragmentResponse>(channel, Rpc::MaintenanceDefragment, &request).await?;
    }
    let list = pb::AlarmRequest::default();
    let raised = call::<pb::AlarmResponse>(leader, Rpc::MaintenanceAlarm, &list).await?.alarms;
    if raised.is_empty() {
        return Err("a write has failed without an alarm".to_owned());
    }
    for pb::AlarmMember { member_id, alarm } in raised {
        let action = pb::alarm_request::AlarmAction::Deactivate.into();
        let request = pb::AlarmRequest { action, member_id, alarm };
        call::<pb::AlarmResponse>(leader, Rpc::MaintenanceAlarm, &request).await?;
    }
    Ok(())
}

/// Writes through the leader until a write through the member `absent` has succeeded.
async fn write_until_served(
    cluster: &Cluster,
    leader: &Channel,
    absent: usize,
) -> Result<(), String> {
    let request = put_request("small", 1);
    let write_steadily = async {
        loop {
            if let Err(reason) = write(leader, &request).await {
                return reason;
            }
            tokio::time::sleep(super::cluster::POLL_INTERVAL).await;
        }
    };
    let attempt = async || write(&connect(cluster, absent).await?, &request).await;
    tokio::select! {
        reason = write_steadily => return Err(format!("a write has failed: {reason}")),
        served = WAIT.until_async("a write through the returned member", attempt) => served?,
    };
    write(leader, &request).await.map(drop)
}

async fn revision(channel: &Channel) -> Result<i64, String> {
    let request = pb::RangeRequest { key: "none".into(), ..Default::default() };
    let response = call::<pb::RangeResponse>(channel, Rpc::KvRange, &request).await?;
    Ok(response.header.unwrap_or_default().revision)
}

async fn compact(channel: &Channel) -> Result<(), String> {
    let request = pb::CompactionRequest { revision: revision(channel).await?, physical: true };
    call::<pb::CompactionResponse>(channel, Rpc::KvCompact, &request).await.map(drop)
}

async fn database_size(channel: &Channel) -> Result<i64, String> {
    Ok(call::<pb::StatusResponse>(channel, Rpc::MaintenanceStatus, &()).await?.db_size)
}
