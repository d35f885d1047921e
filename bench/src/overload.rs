//! `--only overload`: three members receive ten times the write load that they can sustain, while a
//! light client keeps running. Before that, the load alternates every second between zero and their
//! capacity.
//!
//! A heavy request writes 4 KB if the values of 2,000 keys pass a comparison. Each member must read
//! those values, so a request costs the cluster far more than the load generator, which can
//! therefore offer the tenfold load from the same machine.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::thread;
use std::time::{Duration, Instant};

use client::{Client, Compare, Comparison, Put};
use harness::Outcome;
use tokio::task::{JoinSet, spawn_local};
use tokio::time::sleep;

use crate::cluster::MeasuredCluster;
use crate::keys::{KEY_PREFIX, VALUE, key, write};
use crate::memory::Sampler;
use crate::pace::{block_on, on_schedule};
use crate::rounds::{Measurement, Result, Setup, measurement};
use crate::steady::{self, Summary};
use crate::{Row, Side};

const MEMBERS: usize = 3;
const CONNECTIONS: usize = 2 * MEMBERS;
const FACTOR: f64 = 10.0;
const COMPARED_KEYS: u64 = 2000;
const WRITTEN_BYTES: usize = 4000;
/// The requests in flight while the capacity is measured.
const MAX_IN_FLIGHT: usize = 120;
/// How long the capacity and the normal latency are measured.
const SAMPLE: Duration = Duration::from_secs(5);
/// The duration of the on/off load, unless the overload is shorter.
const ON_OFF_DURATION: Duration = Duration::from_secs(45);
/// The length of each phase of the on/off load.
const PHASE: Duration = Duration::from_secs(1);
/// The time after the load's end within which the latency must be normal again.
const RECOVERY: Duration = Duration::from_secs(10);
/// The median write counts as normal up to this multiple of that before the load.
const NORMAL_MAX: f64 = 2.0;
const LEASE_TTL: i64 = 5;
/// The maximum anonymous memory of a member: its limit for waiting writes, and as much again for
/// the rest.
const MEMORY_MB_MAX: f64 = 537.0;

/// What the overloading client has seen.
struct Flood {
    sent: usize,
    succeeded: usize,
    /// When it sent its last request, and how long that was after the first.
    ended: Option<(Instant, Duration)>,
    expired_leases: usize,
    checks: HealthChecks,
}

/// Lists of the alarms and of the members, over the overloaded connections.
#[derive(Clone, Copy, Default)]
struct HealthChecks {
    longest: Duration,
    failed: u32,
}

pub(crate) fn run(setup: &Setup, outcome: &mut Outcome) -> Result<Vec<Row>> {
    setup.quorate_only("overload", |side| measure(setup, side, outcome))
}

fn measure(setup: &Setup, side: &Side, outcome: &mut Outcome) -> Result<Vec<Measurement>> {
    let cluster = start(setup, side)?;
    let term = block_on(cluster.term())?;
    let before = without_load(&cluster)?;
    let [idle, busy, constant] = measure_on_off(&cluster, setup.duration.min(ON_OFF_DURATION))?;
    let capacity = block_on(async { saturate(&connect(&cluster).await?, SAMPLE).await })?;
    eprintln!("bench: the cluster carries {capacity:.0} heavy requests a second");

    let memory = Sampler::start(cluster.pids());
    let flooding = || {
        block_on(async { flood(connect(&cluster).await?, FACTOR * capacity, setup.duration).await })
    };
    let (writes, flood) = steady::during(&cluster, 0, flooding)?;
    let (ended, flood_duration) = flood.ended.ok_or("no request was sent")?;
    let memory = memory.finish("overload")?;
    thread::sleep(RECOVERY.saturating_sub(ended.elapsed()));
    let waited = ended.elapsed();
    let during = Summary::of(&writes);
    let after = without_load(&cluster)?;
    let elections = block_on(cluster.term())? - term;

    let mut check_max = |name: &str, value: f64, max: f64| {
        outcome.case(
            name,
            if value <= max { Ok(()) } else { Err(format!("{value:.1}, and the bound is {max}")) },
        );
    };
    check_max("memory stays bounded", memory[0].2, MEMORY_MB_MAX);
    check_max("no leader is lost", elections as f64, 0.0);
    check_max("no renewed lease expires", flood.expired_leases as f64, 0.0);
    check_max("health checks and lists of members succeed", flood.checks.failed.into(), 0.0);
    check_max("the light client's writes succeed", during.failed, 0.0);
    let failed = before.failed + idle.failed + busy.failed + constant.failed;
    check_max("they also succeed while the load jumps or is constant", failed, 0.0);
    check_max(
        "the load's requests have ended in time",
        waited.as_secs() as f64,
        RECOVERY.as_secs() as f64,
    );
    check_max("the latency is normal again", after.median / before.median, NORMAL_MAX);
    let rate = |count: usize| count as f64 / flood_duration.as_secs_f64();
    let mut measurements = vec![
        measurement("heavy requests that the cluster carries", "1/s", capacity),
        measurement("overload: requests sent", "1/s", rate(flood.sent)),
        measurement("overload: requests done", "1/s", rate(flood.succeeded)),
        measurement(
            "overload: longest health check",
            "ms",
            flood.checks.longest.as_secs_f64() * 1e3,
        ),
    ];
    measurements.extend(memory);
    for (when, writes) in [
        ("without load", before),
        ("in the idle seconds of the jumps", idle),
        ("in the busy seconds of the jumps", busy),
        ("under constant load", constant),
        ("during the overload", during),
        ("10 s after the overload", after),
    ] {
        measurements.push(measurement(format!("light client {when}: median"), "ms", writes.median));
        measurements.push(measurement(format!("light client {when}: p99"), "ms", writes.p99));
    }
    Ok(measurements)
}

/// The latency of the light client in the idle and in the busy seconds of the on/off load, and
/// under the same load when it is constant.
fn measure_on_off(cluster: &MeasuredCluster, duration: Duration) -> Result<[Summary; 3]> {
    let (writes, busy_times) =
        steady::during(cluster, 0, || block_on(run_on_off_load(cluster, duration)))?;
    let (busy, idle): (Vec<_>, Vec<_>) =
        writes.iter().partition(|write| busy_times.iter().any(|time| time.contains(&write.time)));
    let hold = async || saturate(&connect(cluster).await?, duration / 2).await;
    let (constant, _) = steady::during(cluster, 0, || block_on(hold()))?;
    Ok([Summary::of(idle), Summary::of(busy), Summary::of(&constant)])
}

/// Switches the load off and on, and returns the times since the call in which heavy requests were
/// in flight.
async fn run_on_off_load(
    cluster: &MeasuredCluster,
    duration: Duration,
) -> Result<Vec<Range<Duration>>> {
    let started_at = Instant::now();
    let clients = connect(cluster).await?;
    let mut busy_times = Vec::new();
    while started_at.elapsed() < duration {
        sleep(PHASE).await;
        let from = started_at.elapsed();
        saturate(&clients, PHASE).await?;
        busy_times.push(from..started_at.elapsed());
    }
    Ok(busy_times)
}

/// Starts a cluster that has the keys which heavy requests compare.
fn start(setup: &Setup, side: &Side) -> Result<MeasuredCluster> {
    let cluster = MeasuredCluster::plaintext(side, &setup.work, MEMBERS)?;
    let puts = (0..COMPARED_KEYS).map(|number| Put::new(key(number), VALUE));
    block_on(async { write(&cluster.connect(0).await?, puts).await })?;
    Ok(cluster)
}

/// The latency of the light client when it is alone.
fn without_load(cluster: &MeasuredCluster) -> Result<Summary> {
    Ok(Summary::of(&steady::write_for(cluster, 0, SAMPLE)?))
}

async fn connect(cluster: &MeasuredCluster) -> Result<Vec<Client>> {
    let mut clients = Vec::new();
    for number in 0..CONNECTIONS {
        clients.push(cluster.connect(number % MEMBERS).await?);
    }
    Ok(clients)
}

/// Sends one heavy request, and returns whether it has succeeded.
fn send_heavy_txn(clients: &[Client], number: usize) -> impl Future<Output = bool> + use<> {
    let values_not_empty = Compare::value(KEY_PREFIX, Comparison::NotEqual, "").prefix();
    let put = Put::new(format!("/heavy/{}", number % 1000), vec![b'v'; WRITTEN_BYTES]);
    let txn = clients[number % clients.len()].txn().when(values_not_empty).then(put).into_future();
    async move { txn.await.is_ok_and(|response| response.succeeded) }
}

/// Keeps a constant number of heavy requests in flight, which must all succeed. Returns how many do
/// in a second.
async fn saturate(clients: &[Client], duration: Duration) -> Result<f64> {
    let started_at = Instant::now();
    let mut running = JoinSet::new();
    let mut sent = 0;
    loop {
        while running.len() < MAX_IN_FLIGHT && started_at.elapsed() < duration {
            running.spawn_local(send_heavy_txn(clients, sent));
            sent += 1;
        }
        match running.join_next().await.transpose()? {
            Some(true) => {}
            Some(false) => return Err("a heavy request has failed without overload".into()),
            None => return Ok(sent as f64 / started_at.elapsed().as_secs_f64()),
        }
    }
}

/// Sends heavy requests on schedule. Each connection also renews a lease and checks the member's
/// health.
async fn flood(clients: Vec<Client>, rate: f64, duration: Duration) -> Result<Flood> {
    let checks = Rc::new(Cell::new(HealthChecks::default()));
    let mut leases = Vec::new();
    for client in &clients {
        let id = client.lease_grant(LEASE_TTL).await?.id;
        leases.push((id, client.lease_keep_alive(id)));
        spawn_local(check_health(client.clone(), Rc::clone(&checks)));
    }
    let jobs = (0..).map(move |number| (Duration::from_secs_f64(number as f64 / rate), number));
    let started_at = Instant::now();
    let ended = Cell::new(None);
    let start = |_, number| {
        ended.set(Some((Instant::now(), started_at.elapsed())));
        send_heavy_txn(&clients, number)
    };
    let results = on_schedule(jobs.take_while(move |(time, _)| *time < duration), start).await;
    let mut expired_leases = 0;
    for (id, _keep_alive) in &leases {
        expired_leases += usize::from(clients[0].lease_time_to_live(*id, false).await?.ttl < 0);
    }
    let succeeded = results.iter().filter(|succeeded| **succeeded).count();
    Ok(Flood {
        sent: results.len(),
        succeeded,
        ended: ended.get(),
        expired_leases,
        checks: checks.get(),
    })
}

/// Does what `etcdctl endpoint health` and `etcdctl member list` do, once a second.
async fn check_health(client: Client, checks: Rc<Cell<HealthChecks>>) {
    loop {
        let started_at = Instant::now();
        let is_healthy = client.get("health").await.is_ok()
            && client.alarm_list().await.is_ok()
            && client.member_list().await.is_ok();
        let HealthChecks { longest, failed } = checks.get();
        checks.set(HealthChecks {
            longest: longest.max(started_at.elapsed()),
            failed: failed + u32::from(!is_healthy),
        });
        sleep(Duration::from_secs(1)).await;
    }
}
