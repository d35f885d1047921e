//! `--only stalls`: write latency while a member deletes old WAL segments or an old database file.

use std::time::{Duration, Instant};

use client::Put;
use harness::Outcome;
use workload::Values;

use crate::Row;
use crate::cluster::MeasuredCluster;
use crate::keys::{MAX_IN_FLIGHT, call_all, key};
use crate::pace::block_on;
use crate::rounds::{Measurement, Result, Setup, measurement};
use crate::steady::{self, Summary, Write};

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
    setup.alternate("stalls", |side| {
        measure(&MeasuredCluster::plaintext(side, &setup.work, 1)?, &size)
    })
}

fn measure(cluster: &MeasuredCluster, size: &Size) -> Result<Vec<Measurement>> {
    block_on(load(cluster, size.keys))?;
    let after_load = steady::write_for(cluster, 0, size.after_load)?;
    let (during, took) = steady::during(cluster, 0, || block_on(defragment(cluster)))?;
    let after = steady::write_for(cluster, 0, size.after_defragmentation)?;
    let mut measurements = vec![measurement("defragmentation: duration", "s", took.as_secs_f64())];
    measurements.extend(latencies("after a bulk load", &after_load));
    measurements.extend(latencies("during defragmentation", &during));
    measurements.extend(latencies("after defragmentation", &after));
    Ok(measurements)
}

/// Writes each key in a Raft entry of its own. etcd releases WAL segments only after a snapshot,
/// which it takes after a number of entries.
async fn load(cluster: &MeasuredCluster, keys: u64) -> Result {
    let client = cluster.connect(0).await?;
    let values = Values::new(1);
    let put = |number| Put::new(key(number), values.make(number, VALUE_BYTES));
    call_all(MAX_IN_FLIGHT, (0..keys).map(|number| client.txn().then(put(number)))).await
}

async fn defragment(cluster: &MeasuredCluster) -> Result<Duration> {
    let client = cluster.connect(0).await?;
    let started_at = Instant::now();
    client.defragment(&cluster.url(0)).await?;
    Ok(started_at.elapsed())
}

fn latencies(phase: &str, writes: &[Write]) -> [Measurement; 2] {
    let summary = Summary::of(writes);
    [
        measurement(format!("{phase}: p99 latency"), "ms", summary.p99),
        measurement(format!("{phase}: maximum latency"), "ms", summary.longest),
    ]
}
