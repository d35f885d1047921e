//! Runs clients that make requests until a total is reached.

use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use client::Client;
use stdio::bar::Progress;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::report::{Record, Report, Watch};
use crate::session::Failure;

/// The number of shards over which the clients' measurements are spread, to reduce lock contention.
const SHARDS: usize = 16;

/// The number of requests, and their rate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Amount {
    pub(crate) total: u64,
    /// Requests per second; 0 means no limit.
    pub(crate) rate: u64,
}

/// Schedules the requests at a rate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pace {
    begun: Instant,
    rate: u64,
}

impl Pace {
    pub(crate) fn new(rate: u64) -> Self {
        Self { begun: Instant::now(), rate }
    }

    /// Waits until the request is due. Returns the time from which its latency is measured: when it
    /// was due, even if no client was free then. This avoids coordinated omission: a stalled server
    /// would otherwise receive fewer requests during the stall, and look better than it is.
    pub(crate) async fn wait(&self, number: u64) -> Instant {
        if self.rate == 0 {
            return Instant::now();
        }
        let nanos = u128::from(number) * 1_000_000_000 / u128::from(self.rate);
        let due = self.begun + Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
        sleep_until(due).await;
        due
    }
}

/// Measurements shared between tasks.
#[derive(Clone, Debug)]
pub(crate) struct Shared(Arc<[Mutex<Record>]>);

impl Shared {
    pub(crate) fn new(samples: bool) -> Self {
        Self((0..SHARDS).map(|_| Mutex::new(Record::new(samples))).collect())
    }

    /// Gives task `number` access to its record.
    pub(crate) fn with(&self, number: usize, say: impl FnOnce(&mut Record)) {
        let shard = &self.0[number % SHARDS];
        say(&mut shard.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Merges all records into one.
    pub(crate) fn collect(&self, samples: bool) -> Record {
        let mut all = Record::new(samples);
        for shard in self.0.iter() {
            let record = shard.lock().unwrap_or_else(PoisonError::into_inner).clone();
            all.merge(record);
        }
        all
    }
}

/// Waits for all tasks, and returns their results.
pub(crate) async fn join_all<T: 'static>(
    mut tasks: JoinSet<client::Result<T>>,
) -> Result<Vec<T>, Failure> {
    let mut all = Vec::new();
    while let Some(task) = tasks.join_next().await {
        all.push(task.map_err(Failure::new)?.map_err(Failure::new)?);
    }
    Ok(all)
}

/// The result of a request.
pub(crate) type Answer = Result<(), client::Error>;

/// Lets each client make one request at a time, until the total is reached. `request` gets the
/// client and the number of the request.
pub(crate) async fn drive<F>(
    clients: &[Client],
    amount: Amount,
    samples: bool,
    request: impl Fn(Client, u64) -> F + Clone + Send + 'static,
) -> Result<Report, Failure>
where
    F: Future<Output = Answer> + Send,
{
    let split = move |client, number| {
        let answer = request(client, number);
        async move { (0, answer.await) }
    };
    let mut reports = drive_kinds(clients, amount, samples, 1, split).await?;
    Ok(reports.remove(0))
}

/// Like [`drive`], for requests of several kinds, each of which has its own report.
pub(crate) async fn drive_kinds<F>(
    clients: &[Client],
    amount: Amount,
    samples: bool,
    kinds: usize,
    request: impl Fn(Client, u64) -> F + Clone + Send + 'static,
) -> Result<Vec<Report>, Failure>
where
    F: Future<Output = (usize, Answer)> + Send,
{
    let records: Vec<Shared> = (0..kinds).map(|_| Shared::new(samples)).collect();
    let next = Arc::new(AtomicU64::new(0));
    let progress = Progress::new(amount.total);
    let watch = Watch::start();
    let pace = Pace::new(amount.rate);
    let mut tasks = JoinSet::new();
    for (at, client) in clients.iter().enumerate() {
        let client = client.clone();
        let request = request.clone();
        let records = records.clone();
        let next = Arc::clone(&next);
        let progress = progress.clone();
        tasks.spawn(async move {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= amount.total {
                    return;
                }
                let begun = pace.wait(number).await;
                let (kind, answer) = request(client.clone(), number).await;
                let took = begun.elapsed();
                records[kind].with(at, |record| match answer {
                    Ok(()) => record.add(took),
                    Err(why) => record.add_error(&why),
                });
                progress.add(1);
            }
        });
    }
    let ended = progress.until(async {
        while let Some(task) = tasks.join_next().await {
            task.map_err(Failure::new)?;
        }
        Ok(())
    });
    ended.await.map(|()| records.iter().map(|one| watch.stop(one.collect(samples))).collect())
}
