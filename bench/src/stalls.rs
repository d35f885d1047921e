//! `--only stalls`: write latency while a member deletes old WAL segments or an old database file.

use std::thread;
use std::time::{Duration, Instant};

use client::Put;
use harness::Outcome;
use workload::Values;

use crate::Row;
use crate::cluster::MeasuredCluster;
use crate::pace::block_on;
use crate::rounds::{Figure, Result, Setup, figure};
use crate::steady::{self, Summary, Write};
use crate::upkeep::{call_all, key};

const VALUE_BYTES: usize = 8000;

struct Size {
    keys: u64,
    after_load: Duration,
    after_defragmentation: Duration,
}

const FULL: Size = Size {
    keys: 100_000,
    // etcd purges WAL segments every 30 s, so a shorter time could miss its share of this work.
    after_load: Duration::from_secs(35),
    after_defragmentation: Duration::from_secs(5),
};
const QUICK: Size = Size {
    keys: 1000,
    after_load: Duration::from_secs(1),
    after_defragmentation: Duration::from_secs(1),
};

pub(crate) fn run(setup: &Setup, _: &mut Outcome) -> Result<Vec<Row>> {
    let size = if setup.quick { QUICK } else { FULL };
    setup.alternate("stalls", |side| measure(&MeasuredCluster::plain(side, &setup.work, 1)?, &size))
}

fn measure(cluster: &MeasuredCluster, size: &Size) -> Result<Vec<Figure>> {
    block_on(load(cluster, size.keys))?;
    let after_load = write_for(cluster, size.after_load)?;
    let (during, took) = steady::during(cluster, 0, || block_on(defragment(cluster)))?;
    let after = write_for(cluster, size.after_defragmentation)?;
    let mut figures = vec![figure("defragmentation: duration", "s", took.as_secs_f64())];
    figures.extend(latencies("after a bulk load", &after_load));
    figures.extend(latencies("during defragmentation", &during));
    figures.extend(latencies("after defragmentation", &after));
    Ok(figures)
}

/// Writes each key in a Raft entry of its own. etcd releases WAL segments only after a snapshot,
/// which it takes after a number of entries.
async fn load(cluster: &MeasuredCluster, keys: u64) -> Result {
    let client = cluster.connect(0).await?;
    let values = Values::new(1);
    let put = |number| Put::new(key(number), values.make(number, VALUE_BYTES));
    call_all((0..keys).map(|number| client.txn().then(put(number)))).await
}

async fn defragment(cluster: &MeasuredCluster) -> Result<Duration> {
    let client = cluster.connect(0).await?;
    let begun = Instant::now();
    client.defragment(&cluster.url(0)).await?;
    Ok(begun.elapsed())
}

fn write_for(cluster: &MeasuredCluster, duration: Duration) -> Result<Vec<Write>> {
    let (writes, ()) = steady::during(cluster, 0, || {
        thread::sleep(duration);
        Ok(())
    })?;
    Ok(writes)
}

fn latencies(phase: &str, writes: &[Write]) -> [Figure; 2] {
    let summary = Summary::of(writes);
    [
        figure(format!("{phase}: p99 latency"), "ms", summary.p99),
        figure(format!("{phase}: maximum latency"), "ms", summary.longest),
    ]
}
