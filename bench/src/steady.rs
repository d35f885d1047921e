//! A modest client that writes at a steady rate while something else happens to its cluster.

use std::collections::BTreeSet;
use std::sync::mpsc::{self, TryRecvError};
use std::thread;
use std::time::{Duration, Instant};

use client::Client;

use crate::cluster::MeasuredCluster;
use crate::list;
use crate::pace::{block_on, on_schedule};
use crate::rounds::Result;
use crate::upkeep::{VALUE, percentiles};

const INTERVAL: Duration = Duration::from_millis(5);

/// One write of the client. Each has a key of its own.
pub(crate) struct Write {
    key: String,
    /// When it was due, after the first one.
    pub(crate) time: Duration,
    /// From when it was due until its response or its error.
    took: Duration,
    has_failed: bool,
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

/// Writes through `member` for as long as `work` runs on another thread, and checks the writes afterwards.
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
            let (running, ended) = mpsc::channel::<()>();
            let worker = scope.spawn(move || {
                let _running = running;
                work().map_err(|err| err.to_string())
            });
            let jobs = (0..u32::MAX).map(|number| (INTERVAL * number, number));
            let jobs = jobs.take_while(move |_| ended.try_recv() == Err(TryRecvError::Empty));
            let start = |due: Instant, number: u32| {
                let key = format!("{prefix}{number:09}");
                let put = client.put(key.as_str(), VALUE);
                async move {
                    let has_failed = put.await.is_err();
                    Write { key, time: INTERVAL * number, took: due.elapsed(), has_failed }
                }
            };
            let writes = on_schedule(jobs, start).await;
            let result = worker.join().expect("the work does not panic")?;
            check(&client, &prefix, &writes).await?;
            Ok((writes, result))
        })
    })
}

/// Checks that each acknowledged write is there, and that none was applied twice.
async fn check(client: &Client, prefix: &str, writes: &[Write]) -> Result {
    let acknowledged = writes.iter().filter(|write| !write.has_failed);
    let mut missing: BTreeSet<_> = acknowledged.map(|write| write.key.as_bytes()).collect();
    if missing.is_empty() {
        return Err("no write of the steady client has succeeded".into());
    }
    list::in_pages(client, prefix, |found| {
        missing.remove(&*found.key);
        match found.version {
            1 => Ok(()),
            times => Err(format!("{:?} was written {times} times", found.key).into()),
        }
    })
    .await?;
    match missing.len() {
        0 => Ok(()),
        count => Err(format!("{count} acknowledged writes are lost").into()),
    }
}
