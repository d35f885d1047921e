//! A steady load whose latency shows whether maintenance disturbs clients.

use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use client::{Client, Code};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::task::JoinSet;

use super::{VALUE, connect, key, runtime};

/// Puts and reads take turns, so there are 1,000 of each per second.
const INTERVAL: Duration = Duration::from_micros(500);

/// The time of each request from when it was due until its response. A request is sent whether or not the earlier
/// ones are answered, so a pause of the server counts against all requests that are due in it.
#[derive(Default)]
pub(super) struct Latencies {
    pub(super) puts: Vec<Duration>,
    pub(super) reads: Vec<Duration>,
}

/// Puts and reads random keys of the first `keys` for as long as `work` runs.
pub(super) fn during(
    endpoint: &str,
    keys: u64,
    work: impl FnOnce() -> Result<(), String> + Send,
) -> Result<Latencies, String> {
    let runtime = runtime()?;
    let client = runtime.block_on(connect(endpoint))?;
    let (due, requests) = unbounded_channel();
    let (finished, result) = mpsc::channel();
    thread::scope(|scope| {
        scope.spawn(move || finished.send(work()));
        // A thread keeps the time, because tokio's timers are rounded to milliseconds.
        let ticker = scope.spawn(move || {
            let mut next = Instant::now();
            loop {
                next += INTERVAL;
                match result.recv_timeout(next.saturating_duration_since(Instant::now())) {
                    Ok(result) => return result,
                    Err(mpsc::RecvTimeoutError::Timeout) => drop(due.send(next)),
                    Err(err) => return Err(err.to_string()),
                }
            }
        });
        let latencies = runtime.block_on(send(&client, keys, requests));
        ticker.join().expect("the ticker does not panic").and(latencies)
    })
}

async fn send(
    client: &Client,
    keys: u64,
    mut requests: UnboundedReceiver<Instant>,
) -> Result<Latencies, String> {
    let mut random = fastrand::Rng::with_seed(1);
    let mut latencies = Latencies::default();
    let mut calls = JoinSet::new();
    let mut is_put = false;
    loop {
        tokio::select! {
            Some(due) = requests.recv() => {
                is_put = !is_put;
                let client = client.clone();
                let key = key(random.u64(..keys));
                calls.spawn(async move {
                    request(&client, &key, is_put).await.map(|()| (is_put, due.elapsed()))
                });
            }
            Some(call) = calls.join_next() => {
                match call.expect("a call does not panic").map_err(|err| err.to_string())? {
                    (true, took) => latencies.puts.push(took),
                    (false, took) => latencies.reads.push(took),
                }
            }
            else => return Ok(latencies),
        }
    }
}

/// Makes a request, and repeats it while the server is too busy for it.
async fn request(client: &Client, key: &str, is_put: bool) -> client::Result<()> {
    const PATIENCE: Duration = Duration::from_secs(60);
    let begun = Instant::now();
    loop {
        let result = match is_put {
            true => client.put(key, VALUE).await.map(drop),
            false => client.get(key).await.map(drop),
        };
        let is_busy =
            |err: &client::Error| matches!(err.code(), Code::ResourceExhausted | Code::Unavailable);
        if !result.as_ref().is_err_and(is_busy) || begun.elapsed() > PATIENCE {
            return result;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// p50, p99, p99.9 and the maximum in milliseconds, by the nearest rank.
pub(crate) fn percentiles(latencies: &mut [Duration]) -> [f64; 4] {
    latencies.sort_unstable();
    [500, 990, 999, 1000].map(|per_mille| {
        let rank = (latencies.len() * per_mille).div_ceil(1000);
        latencies.get(rank.saturating_sub(1)).map_or(f64::NAN, |took| took.as_secs_f64() * 1e3)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_the_values_at_the_nearest_rank() {
        let mut latencies: Vec<_> = (1..=2000).rev().map(Duration::from_secs).collect();
        assert_eq!(percentiles(&mut latencies), [1000e3, 1980e3, 1998e3, 2000e3]);
        assert_eq!(percentiles(&mut latencies[..1]), [1e3; 4]);
    }
}
