//! `--only neighbours`: the latency of a light client while another client of the same member sends
//! heavy requests.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use client::{Client, Get, OpResponse, Put, SortOrder, SortTarget};
use harness::Outcome;
use tokio::task::JoinSet;
use tokio::time::sleep;
use workload::Values;

use crate::Row;
use crate::cluster::MeasuredCluster;
use crate::keys::{KEY_PREFIX, VALUE, key, write};
use crate::memory::Sampler;
use crate::pace::block_on;
use crate::rounds::{Measurement, Result, Setup, measurement};
use crate::steady::{self, Summary};

const LARGE_BYTES: usize = 1_000_000;
/// The light client goes on for this long after a deletion, since the member may finish its work
/// after the response.
const SETTLE_TIME: Duration = Duration::from_secs(1);
const ERROR_BACKOFF: Duration = Duration::from_millis(100);

/// What the other client does.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Neighbour {
    LargePuts,
    Scans,
    Deletion,
}

#[derive(Clone, Copy)]
struct Size {
    /// The keys that are scanned or deleted.
    keys: u64,
    /// Repeated requests end after this time or this number, which keeps the database below its
    /// quota.
    duration: Duration,
    requests_max: u64,
}

pub(crate) fn run(setup: &Setup, _: &mut Outcome) -> Result<Vec<Row>> {
    let size = match setup.quick {
        true => Size { keys: 5_000, duration: Duration::from_secs(1), requests_max: 60 },
        false => Size { keys: 300_000, duration: Duration::from_secs(10), requests_max: 3_000 },
    };
    let mut rows = Vec::new();
    for (neighbour, title) in [
        (Neighbour::LargePuts, "50 puts of 1 MB".to_owned()),
        (Neighbour::Scans, format!("5 scans of {} keys", size.keys)),
        (Neighbour::Deletion, format!("deletion of {} keys", size.keys)),
    ] {
        rows.extend(setup.alternate(&title, |side| {
            measure(&MeasuredCluster::plaintext(side, &setup.work, 1)?, neighbour, &title, size)
        })?);
    }
    Ok(rows)
}

fn measure(
    cluster: &MeasuredCluster,
    neighbour: Neighbour,
    title: &str,
    size: Size,
) -> Result<Vec<Measurement>> {
    if neighbour != Neighbour::LargePuts {
        let puts = (0..size.keys).map(|number| Put::new(key(number), VALUE));
        block_on(async { write(&cluster.connect(0).await?, puts).await })?;
    }
    let values = Values::new(1);
    let memory = Sampler::start(cluster.pids());
    let heavy_load = async move || {
        let client = cluster.connect(0).await?;
        match neighbour {
            Neighbour::LargePuts => {
                let put = move |number| put_large(client.clone(), values.make(number, LARGE_BYTES));
                keep_in_flight(50, size, put).await
            }
            Neighbour::Scans => keep_in_flight(5, size, move |_| scan(client.clone(), size)).await,
            Neighbour::Deletion => delete(&client, size).await,
        }
    };
    let (writes, rate) = steady::during(cluster, 0, || block_on(heavy_load()))?;
    let writes = Summary::of(&writes);
    let mut measurements = vec![
        measurement(format!("{title}: p99 of the light client"), "ms", writes.p99),
        measurement(format!("{title}: its failed writes"), "count", writes.failed),
        measurement(format!("{title}: throughput of the heavy client"), "1/s", rate),
    ];
    if neighbour == Neighbour::LargePuts {
        measurements.extend(memory.finish(title)?);
    }
    Ok(measurements)
}

/// Keeps `count` requests in flight, and returns how many have succeeded in a second. A request
/// that the member rejects does not count, and one with a wrong response ends the run.
async fn keep_in_flight<Call: Future<Output = Result> + 'static>(
    count: usize,
    size: Size,
    request: impl Fn(u64) -> Call + 'static,
) -> Result<f64> {
    let request = Rc::new(request);
    let sent = Rc::new(Cell::new(0));
    let started_at = Instant::now();
    let mut callers = JoinSet::<Result<u32>>::new();
    for _ in 0..count {
        let request = Rc::clone(&request);
        let sent = Rc::clone(&sent);
        callers.spawn_local(async move {
            let mut done = 0;
            while started_at.elapsed() < size.duration && sent.get() < size.requests_max {
                sent.set(sent.get() + 1);
                match request(sent.get()).await {
                    Ok(()) => done += 1,
                    Err(err) if err.is::<client::Error>() => sleep(ERROR_BACKOFF).await,
                    Err(err) => return Err(err),
                }
            }
            Ok(done)
        });
    }
    match callers.join_all().await.into_iter().sum::<Result<u32>>()? {
        0 => Err("no heavy request has succeeded".into()),
        done => Ok(f64::from(done) / started_at.elapsed().as_secs_f64()),
    }
}

async fn put_large(client: Client, value: Vec<u8>) -> Result {
    client.put("/large", value).await?;
    Ok(())
}

/// Writes a key and asks for the greatest value of all keys. So the member must read each value,
/// while its index could answer a count or a filter, and the response is small.
async fn scan(client: Client, size: Size) -> Result {
    let get = Get::new(KEY_PREFIX).prefix().sort(SortTarget::Value, SortOrder::Descend).limit(1);
    let mut response = client.txn().then(Put::new("/scanner", VALUE)).then(get).await?;
    match response.responses.pop().map(OpResponse::try_from) {
        Some(Ok(OpResponse::Get(range))) if range.count == size.keys.cast_signed() => Ok(()),
        _ => Err("a scan has not counted all keys".into()),
    }
}

/// Deletes all keys at once, and returns the inverse of the seconds that it took.
async fn delete(client: &Client, size: Size) -> Result<f64> {
    let started_at = Instant::now();
    let deleted = client.delete(KEY_PREFIX).prefix().await?.deleted;
    let took = started_at.elapsed();
    sleep(SETTLE_TIME).await;
    let remaining = client.get(KEY_PREFIX).prefix().count_only().await?.count;
    if deleted != size.keys.cast_signed() || remaining != 0 {
        return Err(
            format!("{deleted} of {} keys are deleted, {remaining} are left", size.keys).into()
        );
    }
    Ok(1.0 / took.as_secs_f64())
}
