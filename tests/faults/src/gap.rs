//! Measures write unavailability after the leader is killed, alternating between etcd and our
//! server.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use harness::grpc::{Channel, put_request};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, timeout};

use super::access::Access;
use super::cluster::{FaultyCluster, WAIT};

/// The interval at which puts begin through each survivor, whether or not earlier ones have ended.
const PUT_INTERVAL: Duration = Duration::from_millis(10);
/// The timeout for a put.
const PUT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the survivors must serve before the leader is killed, and again afterwards.
const STABLE_PERIOD: Duration = Duration::from_millis(500);
/// The longest gap that quorate may have, even on a slow machine. The measured times decide nothing
/// else.
const GAP_MAX: Duration = Duration::from_secs(10);

/// The time without an acknowledged put after each kill, in seconds.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    etcd: Vec<f64>,
    quorate: Vec<f64>,
}

impl Gaps {
    /// The median and the longest time of both servers, as text.
    pub(super) fn table(&self) -> String {
        let row = |name: &str, times: &[f64]| {
            let mut times = times.to_vec();
            times.sort_by(f64::total_cmp);
            let at = |index: usize| times.get(index).copied().unwrap_or_default();
            let below = times.len().saturating_sub(1) / 2;
            let above = times.len() / 2;
            let median = f64::midpoint(at(below), at(above));
            let longest = at(times.len().saturating_sub(1));
            format!(
                "{name:<12} median {median:6.3} s, longest {longest:6.3} s, {} times",
                times.len()
            )
        };
        format!("{}\n{}", row("etcd 3.7.5", &self.etcd), row("ours", &self.quorate))
    }

    /// Checks that quorate always went on within the bound.
    pub(super) fn check(&self) -> Result<(), String> {
        let longest = self.quorate.iter().copied().fold(0.0, f64::max);
        if longest <= GAP_MAX.as_secs_f64() { Ok(()) } else { Err(self.table()) }
    }
}

/// Kills the leader of each cluster `times` times. The clusters use etcd's default timeouts.
pub(super) async fn measure(
    etcd: &Path,
    quorate: &Path,
    our_flags: &[String],
    dir: &Path,
    times: usize,
) -> Result<Gaps, String> {
    let mut clusters = [("etcd", etcd), ("ours", quorate)].map(|(name, binary)| {
        FaultyCluster::new(binary, &dir.join(name), 3, &[], Access::default(), None)
    });
    clusters[1].add_quorate_flags(our_flags);
    for cluster in &mut clusters {
        cluster.start_all().await?;
    }
    let mut gaps = Gaps::default();
    for number in 1..=times {
        let [etcd, quorate] = &mut clusters;
        gaps.etcd.push(gap(etcd).await.map_err(|reason| format!("etcd: {reason}"))?);
        gaps.quorate.push(gap(quorate).await.map_err(|reason| format!("ours: {reason}"))?);
        let etcd = gaps.etcd[number - 1];
        let quorate = gaps.quorate[number - 1];
        eprintln!("faults: gap {number} of {times}: etcd {etcd:.3} s, ours {quorate:.3} s");
    }
    Ok(gaps)
}

/// Kills the leader once, and restarts it. Returns the longest time, in seconds, in which one of
/// the survivors acknowledged nothing.
async fn gap(cluster: &mut FaultyCluster) -> Result<f64, String> {
    let leader = cluster.leader(&cluster.members()).await?;
    let survivors = cluster.others(&[leader]);
    let mut puts = JoinSet::new();
    let mut records = Vec::new();
    for survivor in survivors {
        let channel = Channel::connect_to(&cluster.address(survivor)).await?;
        let acknowledged = Arc::new(Mutex::new(Vec::new()));
        puts.spawn(put_forever(channel, Arc::clone(&acknowledged)));
        records.push(acknowledged);
    }
    let steady = |record: &Mutex<Vec<Instant>>, since: Instant| {
        record.lock().last().is_some_and(|last| *last > since + STABLE_PERIOD)
    };
    let started_at = Instant::now();
    wait_for_puts(|| records.iter().all(|record| steady(record, started_at))).await?;
    let killed_at = Instant::now();
    cluster.kill(leader);
    // Waits for the first acknowledged put, and for some after it.
    let has_recovered = |record: &Mutex<Vec<Instant>>| {
        record.lock().iter().filter(|at| **at > killed_at + STABLE_PERIOD).count() > 20
    };
    wait_for_puts(|| records.iter().all(|record| has_recovered(record))).await?;
    puts.abort_all();
    let gaps = records.iter().map(|record| {
        let mut times = record.lock().clone();
        times.sort_unstable();
        let later = times.windows(2).filter(|pair| pair[1] > killed_at);
        later.map(|pair| (pair[1] - pair[0]).as_secs_f64()).fold(0.0, f64::max)
    });
    let longest = gaps.fold(0.0, f64::max);
    cluster.start(leader).await?;
    Ok(longest)
}

async fn wait_for_puts(condition: impl Fn() -> bool) -> Result<(), String> {
    WAIT.until_async("an acknowledged put", async || condition()).await
}

async fn put_forever(channel: Channel, acknowledged: Arc<Mutex<Vec<Instant>>>) {
    let channel = Arc::new(channel);
    let mut ticker = interval(PUT_INTERVAL);
    let mut puts = JoinSet::new();
    loop {
        ticker.tick().await;
        let channel = Arc::clone(&channel);
        let acknowledged = Arc::clone(&acknowledged);
        puts.spawn(async move {
            let request = put_request("gap", 1);
            let call = channel.unary::<pb::PutResponse>("/etcdserverpb.KV/Put", &request);
            if let Ok(Ok(_)) = timeout(PUT_TIMEOUT, call).await {
                acknowledged.lock().push(Instant::now());
            }
        });
        // Removes the puts that have ended.
        while puts.try_join_next().is_some() {}
    }
}
