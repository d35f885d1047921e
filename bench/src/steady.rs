//! Steady loads, whose latency shows how much something else disturbs the clients of a cluster.
//!
//! The light client of [`during`] writes new keys, and checks them afterwards.
//! [`puts_and_reads_during`] uses keys that exist, so that the database keeps its size.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::mpsc::{self, TryRecvError};
use std::thread::{self, Scope};
use std::time::{Duration, Instant};

use client::{Client, Code};
use workload::list;

use crate::cluster::MeasuredCluster;
use crate::keys::{VALUE, connect, key};
use crate::pace::{block_on, on_schedule};
use crate::rounds::Result;

/// The time between two writes of the light client.
const INTERVAL: Duration = Duration::from_millis(5);
/// Puts and reads alternate at this interval, so there are 1,000 of each per second.
const MIXED_INTERVAL: Duration = Duration::from_micros(500);
/// Stands for the latency of a request that has timed out. The time until its error is a setting
/// of the server, and not a measurement.
const TIMED_OUT: Duration = Duration::MAX;

/// One write of the client. Each has a key of its own.
pub(crate) struct Write {
    key: String,
    /// When it was due, after the first one.
    pub(crate) time: Duration,
    due: Instant,
    /// From when it was due until its response or its error, or [`TIMED_OUT`].
    took: Duration,
    has_failed: bool,
}

/// The time from `instant` until the first response to a write that was due after it and succeeded.
pub(crate) fn first_success(writes: &[Write], instant: Instant) -> Option<Duration> {
    let succeeded = writes.iter().filter(|write| !write.has_failed && write.due >= instant);
    succeeded.map(|write| write.due - instant + write.took).min()
}

/// The latencies of some writes in milliseconds, including those that have failed.
pub(crate) struct Summary {
    pub(crate) median: f64,
    pub(crate) p99: f64,
    pub(crate) longest: f64,
    pub(crate) failed: f64,
}

impl Summary {
    pub(crate) fn of<'a>(writes: impl IntoIterator<Item = &'a Write>) -> Self {
        let writes: Vec<_> = writes.into_iter().collect();
        let mut latencies: Vec<_> = writes.iter().map(|write| write.took).collect();
        let [median, p99, _, longest] = percentiles(&mut latencies);
        let failed = writes.iter().filter(|write| write.has_failed).count() as f64;
        Self { median, p99, longest, failed }
    }
}

/// Writes through `member` for as long as `work` runs on another thread, and checks the writes
/// afterwards.
pub(crate) fn during<T: Send>(
    cluster: &MeasuredCluster,
    member: usize,
    work: impl FnOnce() -> Result<T> + Send,
) -> Result<(Vec<Write>, T)> {
    thread::scope(|scope| {
        block_on(async {
            let client = cluster.connect(member).await?;
            // The revision keeps these keys apart from those of an earlier call.
            let revision = client.put("/steady", "").await?.header.unwrap_or_default().revision;
            let prefix = format!("/steady/{revision}/");
            let start = |due: Instant, number: u32| {
                let key = format!("{prefix}{number:09}");
                let put = client.put(key.as_str(), VALUE);
                async move {
                    let error = put.await.err();
                    let has_timed_out = error.as_ref().is_some_and(is_timeout);
                    let took = if has_timed_out { TIMED_OUT } else { due.elapsed() };
                    Write { key, time: INTERVAL * number, due, took, has_failed: error.is_some() }
                }
            };
            let (writes, result) = repeat_during(scope, work, INTERVAL, start).await?;
            check(&client, &prefix, &writes).await?;
            Ok((writes, result))
        })
    })
}

/// Writes through `member` for some time, in which nothing else happens.
pub(crate) fn write_for(
    cluster: &MeasuredCluster,
    member: usize,
    time: Duration,
) -> Result<Vec<Write>> {
    let wait = || {
        thread::sleep(time);
        Ok(())
    };
    during(cluster, member, wait).map(|(writes, ())| writes)
}

fn is_timeout(error: &client::Error) -> bool {
    use api::Error::{Timeout, TimeoutDueToConnectionLost, TimeoutDueToLeaderFail};
    let timeouts = [Timeout, TimeoutDueToConnectionLost, TimeoutDueToLeaderFail];
    error.code() == Code::DeadlineExceeded || timeouts.into_iter().any(|timeout| error.is(timeout))
}

/// Puts and reads random keys among the first `keys` for as long as `work` runs on another thread.
/// Returns the latencies of the puts and of the reads.
pub(crate) fn puts_and_reads_during<T: Send>(
    endpoint: &str,
    keys: u64,
    work: impl FnOnce() -> Result<T> + Send,
) -> Result<([Vec<Duration>; 2], T)> {
    thread::scope(|scope| {
        block_on(async {
            let client = connect(endpoint).await?;
            let random = RefCell::new(fastrand::Rng::with_seed(1));
            let start = |due: Instant, number: u32| {
                let is_put = number.is_multiple_of(2);
                let client = client.clone();
                let key = key(random.borrow_mut().u64(..keys));
                async move { request(&client, &key, is_put).await.map(|()| (is_put, due.elapsed())) }
            };
            let (calls, result) = repeat_during(scope, work, MIXED_INTERVAL, start).await?;
            let mut puts = Vec::new();
            let mut reads = Vec::new();
            for call in calls {
                match call? {
                    (true, took) => puts.push(took),
                    (false, took) => reads.push(took),
                }
            }
            Ok(([puts, reads], result))
        })
    })
}

/// Runs `work` on a thread of `scope`, and starts a call after each `interval` until it ends.
/// `start` gets the moment at which the call was due, and its number.
async fn repeat_during<'scope, T: Send + 'scope, Call: Future + 'static>(
    scope: &'scope Scope<'scope, '_>,
    work: impl FnOnce() -> Result<T> + Send + 'scope,
    interval: Duration,
    start: impl Fn(Instant, u32) -> Call,
) -> Result<(Vec<Call::Output>, T)> {
    let (running, ended) = mpsc::channel::<()>();
    let worker = scope.spawn(move || {
        let _running = running;
        work().map_err(|err| err.to_string())
    });
    let jobs = (0..u32::MAX).map(move |number| (interval * number, number));
    let jobs = jobs.take_while(move |_| ended.try_recv() == Err(TryRecvError::Empty));
    let calls = on_schedule(jobs, start).await;
    Ok((calls, worker.join().expect("the work does not panic")?))
}

/// Checks that each acknowledged write is there, and that none was applied twice.
async fn check(client: &Client, prefix: &str, writes: &[Write]) -> Result {
    let acknowledged = writes.iter().filter(|write| !write.has_failed);
    let mut missing: BTreeSet<_> = acknowledged.map(|write| write.key.as_bytes()).collect();
    if missing.is_empty() {
        return Err("no write of the steady client has succeeded".into());
    }
    list::in_pages(client, prefix, |kv| {
        missing.remove(&*kv.key);
        match kv.version {
            1 => Ok(()),
            times => Err(format!("{:?} was written {times} times", kv.key).into()),
        }
    })
    .await?;
    match missing.len() {
        0 => Ok(()),
        count => Err(format!("{count} acknowledged writes are lost").into()),
    }
}

/// Makes a request, and retries it while the server is too busy for it.
async fn request(client: &Client, key: &str, is_put: bool) -> client::Result<()> {
    const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
    let started_at = Instant::now();
    loop {
        let result = match is_put {
            true => client.put(key, VALUE).await.map(drop),
            false => client.get(key).await.map(drop),
        };
        let is_busy =
            |err: &client::Error| matches!(err.code(), Code::ResourceExhausted | Code::Unavailable);
        if !result.as_ref().is_err_and(is_busy) || started_at.elapsed() > RETRY_TIMEOUT {
            return result;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// p50, p99, p99.9 and the maximum in milliseconds, by the nearest rank. A request that has timed
/// out takes infinitely long.
pub(crate) fn percentiles(latencies: &mut [Duration]) -> [f64; 4] {
    latencies.sort_unstable();
    [500, 990, 999, 1000].map(|per_mille| {
        let rank = (latencies.len() * per_mille).div_ceil(1000);
        match latencies.get(rank.saturating_sub(1)) {
            None => f64::NAN,
            Some(&TIMED_OUT) => f64::INFINITY,
            Some(took) => took.as_secs_f64() * 1e3,
        }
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
        latencies[0] = TIMED_OUT;
        assert_eq!(percentiles(&mut latencies)[2..], [1999e3, f64::INFINITY]);
    }

    #[test]
    fn only_a_later_write_that_succeeds_ends_an_outage() {
        let start = Instant::now();
        let write = |due, took, has_failed| {
            let [time, took] = [due, took].map(Duration::from_secs);
            Write { key: String::new(), time, due: start + time, took, has_failed }
        };
        let writes =
            [write(0, 2, false), write(2, 1, true), write(3, 9, false), write(4, 1, false)];
        let failure = start + Duration::from_secs(1);
        assert_eq!(first_success(&writes, failure), Some(Duration::from_secs(4)));
        assert_eq!(first_success(&writes[..2], failure), None);
    }
}
