//! Runs clients that make requests until a total is reached.

use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use client::Client;
use stdio::bar::Progress;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::report::{Recorder, Report, Stopwatch};
use crate::session::{Failure, Workload};

/// The number of shards over which the clients' measurements are spread, to reduce lock contention.
const SHARDS: usize = 16;

/// Schedules the requests at a rate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pacer {
    started_at: Instant,
    rate: u64,
}

impl Pacer {
    pub(crate) fn new(rate: u64) -> Self {
        Self { started_at: Instant::now(), rate }
    }

    /// Waits until the request is due. Returns the time from which its latency is measured: when it
    /// was due, even if no client was free then. This avoids coordinated omission: a stalled server
    /// would otherwise receive fewer requests during the stall, and look better than it is.
    pub(crate) async fn wait(&self, number: u64) -> Instant {
        if self.rate == 0 {
            return Instant::now();
        }
        let nanos = u128::from(number) * 1_000_000_000 / u128::from(self.rate);
        let due = self.started_at + Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
        sleep_until(due).await;
        due
    }
}

/// Measurements shared between tasks.
#[derive(Clone, Debug)]
pub(crate) struct ShardedRecorder(Arc<[Mutex<Recorder>]>);

impl ShardedRecorder {
    pub(crate) fn new(per_second_stats: bool) -> Self {
        Self((0..SHARDS).map(|_| Mutex::new(Recorder::new(per_second_stats))).collect())
    }

    /// Gives task `number` access to its recorder.
    pub(crate) fn with(&self, number: usize, update: impl FnOnce(&mut Recorder)) {
        let shard = &self.0[number % SHARDS];
        update(&mut shard.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Merges all recorders into one.
    pub(crate) fn collect(&self, per_second_stats: bool) -> Recorder {
        let mut merged = Recorder::new(per_second_stats);
        for shard in self.0.iter() {
            let recorder = shard.lock().unwrap_or_else(PoisonError::into_inner).clone();
            merged.merge(recorder);
        }
        merged
    }
}

/// Waits for all tasks, and returns their results.
pub(crate) async fn join_all<T: 'static>(
    mut tasks: JoinSet<client::Result<T>>,
) -> Result<Vec<T>, Failure> {
    let mut results = Vec::new();
    while let Some(task) = tasks.join_next().await {
        results.push(task??);
    }
    Ok(results)
}

/// The result of a request.
pub(crate) type RequestResult = Result<(), client::Error>;

/// Lets each client make one request at a time, until the total is reached. `request` gets the
/// client and the number of the request.
pub(crate) async fn run_load<F>(
    clients: &[Client],
    workload: Workload,
    per_second_stats: bool,
    request: impl Fn(Client, u64) -> F + Clone + Send + 'static,
) -> Result<Report, Failure>
where
    F: Future<Output = RequestResult> + Send,
{
    let with_kind = move |client, number| {
        let result = request(client, number);
        async move { (0, result.await) }
    };
    let mut reports = run_mixed_load(clients, workload, per_second_stats, 1, with_kind).await?;
    Ok(reports.remove(0))
}

/// Like [`run_load`], for requests of several kinds, each of which has its own report.
pub(crate) async fn run_mixed_load<F>(
    clients: &[Client],
    workload: Workload,
    per_second_stats: bool,
    kind_count: usize,
    request: impl Fn(Client, u64) -> F + Clone + Send + 'static,
) -> Result<Vec<Report>, Failure>
where
    F: Future<Output = (usize, RequestResult)> + Send,
{
    let recorders: Vec<ShardedRecorder> =
        (0..kind_count).map(|_| ShardedRecorder::new(per_second_stats)).collect();
    let next_request = Arc::new(AtomicU64::new(0));
    let progress = Progress::new(workload.total);
    let stopwatch = Stopwatch::start();
    let pacer = Pacer::new(workload.rate);
    let mut tasks = JoinSet::new();
    for (index, client) in clients.iter().enumerate() {
        let client = client.clone();
        let request = request.clone();
        let recorders = recorders.clone();
        let next_request = Arc::clone(&next_request);
        let progress = progress.clone();
        tasks.spawn(async move {
            loop {
                let number = next_request.fetch_add(1, Ordering::Relaxed);
                if number >= workload.total {
                    return Ok(());
                }
                let started_at = pacer.wait(number).await;
                let (kind, result) = request(client.clone(), number).await;
                let latency = started_at.elapsed();
                recorders[kind].with(index, |recorder| match result {
                    Ok(()) => recorder.add(latency),
                    Err(error) => recorder.add_error(&error),
                });
                progress.add(1);
            }
        });
    }
    progress.until(join_all(tasks)).await?;
    Ok(recorders.iter().map(|shards| stopwatch.stop(shards.collect(per_second_stats))).collect())
}
