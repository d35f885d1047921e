//! `--only values`: the work that grows with the size of the values. quorate verifies the checksum
//! of each page that a compaction frees, and reads the whole database after a crash, as etcd does.

use std::time::Instant;

use client::Put;
use harness::Outcome;
use workload::Values;

use crate::Row;
use crate::cluster::MeasuredCluster;
use crate::keys::key;
use crate::pace::block_on;
use crate::rounds::{Measurement, Result, Setup, measurement};

/// The size of a pod, and that of a large custom resource.
const VALUE_KILOBYTES: [usize; 2] = [10, 500];
/// The values of one transaction together, which is below the limit of a request.
const TRANSACTION_KILOBYTES: usize = 1000;

pub(crate) fn run(setup: &Setup, _: &mut Outcome) -> Result<Vec<Row>> {
    let transactions = if setup.quick { 10 } else { 500 };
    let mut rows = Vec::new();
    for kilobytes in VALUE_KILOBYTES {
        let title = format!("values of {kilobytes} kB");
        rows.extend(setup.alternate(&title, |side| {
            let mut cluster = MeasuredCluster::plaintext(side, &setup.work, 1)?;
            // The second pass leaves the revisions of the first to the compaction.
            for _ in 0..2 {
                block_on(write_keys(&cluster, transactions, kilobytes))?;
            }
            measure(&mut cluster, &title)
        })?);
    }
    Ok(rows)
}

async fn write_keys(cluster: &MeasuredCluster, transactions: u64, kilobytes: usize) -> Result {
    let client = cluster.connect(0).await?;
    let values = Values::new(1);
    let puts = (TRANSACTION_KILOBYTES / kilobytes) as u64;
    for first in (0..transactions).map(|number| number * puts) {
        let put = |number| Put::new(key(number), values.make(number, kilobytes * 1000));
        (first..first + puts).fold(client.txn(), |txn, number| txn.then(put(number))).await?;
    }
    Ok(())
}

fn measure(cluster: &mut MeasuredCluster, title: &str) -> Result<Vec<Measurement>> {
    let restart = cluster.cold_restart()?.as_secs_f64();
    let cpu_before = cluster.cpu_seconds()?;
    let compaction = block_on(compact(cluster))?;
    let cpu = cluster.cpu_seconds()? - cpu_before;
    Ok(vec![
        measurement(format!("{title}: cold restart after a kill"), "s", restart),
        measurement(format!("{title}: CPU time of that restart"), "s", cpu_before),
        measurement(format!("{title}: compaction"), "s", compaction),
        measurement(format!("{title}: CPU time of that compaction"), "s", cpu),
    ])
}

/// Returns the seconds until all old revisions are removed from the file.
async fn compact(cluster: &MeasuredCluster) -> Result<f64> {
    let client = cluster.connect(0).await?;
    let revision = client.get("/").await?.header().revision;
    let started_at = Instant::now();
    client.compact(revision, true).await?;
    Ok(started_at.elapsed().as_secs_f64())
}
