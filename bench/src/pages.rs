//! `--only pages`: the time for a paginated list of all keys, and how it scales with the key count.

use std::time::{Duration, Instant};

use client::Put;
use harness::Outcome;
use tokio::time::timeout;
use workload::list;

use crate::Row;
use crate::cluster::MeasuredCluster;
use crate::keys::{KEY_PREFIX, VALUE, key, write};
use crate::pace::block_on;
use crate::rounds::{Measurement, Result, Setup, measurement};

/// A list is given up after this time. If each page counts the remaining keys, a million keys take
/// many minutes.
const TIME_LIMIT: Duration = Duration::from_secs(120);

pub(crate) fn run(setup: &Setup, _: &mut Outcome) -> Result<Vec<Row>> {
    let sizes = if setup.quick { [1_000, 10_000] } else { [100_000, 1_000_000] };
    setup.alternate("pages", |side| {
        let cluster = MeasuredCluster::plaintext(side, &setup.work, 1)?;
        block_on(measure(&cluster, sizes))
    })
}

async fn measure(cluster: &MeasuredCluster, sizes: [u64; 2]) -> Result<Vec<Measurement>> {
    let client = cluster.connect(0).await?;
    let mut measurements = Vec::new();
    let mut times = Vec::new();
    for (stored, keys) in [0, sizes[0]].into_iter().zip(sizes) {
        eprintln!("bench:   writing and listing {keys} keys");
        write(&client, (stored..keys).map(|number| Put::new(key(number), VALUE))).await?;
        let mut listed = 0;
        let started_at = Instant::now();
        let list = list::in_pages(&client, KEY_PREFIX, |kv| {
            listed += 1;
            if *kv.value == VALUE { Ok(()) } else { Err("a listed value is wrong".into()) }
        });
        let is_complete = timeout(TIME_LIMIT, list).await.ok().transpose()?.is_some();
        let seconds = if is_complete { started_at.elapsed().as_secs_f64() } else { f64::NAN };
        if is_complete && listed != keys {
            return Err(format!("the list has {listed} of {keys} keys").into());
        }
        let share = 100.0 * listed as f64 / keys as f64;
        measurements.push(measurement(format!("pages, {keys} keys: all of them"), "s", seconds));
        measurements.push(measurement(
            format!("pages, {keys} keys: listed in {TIME_LIMIT:?}"),
            "%",
            share,
        ));
        times.push(seconds);
    }
    measurements.push(measurement(
        "pages: time for ten times the keys",
        "times",
        times[1] / times[0],
    ));
    Ok(measurements)
}
