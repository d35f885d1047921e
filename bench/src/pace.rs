//! An open-loop load generator: requests start on schedule, whether or not earlier ones have
//! completed. A server pause thus counts against every request that was due during it, which avoids
//! coordinated omission.

use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::mpsc::unbounded_channel;
use tokio::task::{JoinSet, LocalSet};

use crate::rounds::Result;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Runs a future on this thread, where it can spawn local tasks.
pub(crate) fn block_on<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    LocalSet::new().block_on(&harness::runtime()?, future)
}

/// Starts each job at its time after now, and returns the results when all have ended. `start` also
/// gets the moment at which the job was due.
pub(crate) async fn on_schedule<Job: Send + 'static, Call: Future + 'static>(
    jobs: impl Iterator<Item = (Duration, Job)> + Send + 'static,
    start: impl Fn(Instant, Job) -> Call,
) -> Vec<Call::Output> {
    let (sender, mut due_jobs) = unbounded_channel();
    // A thread keeps the time, because tokio's timers are rounded to milliseconds.
    thread::spawn(move || {
        let started_at = Instant::now();
        let mut next_report = PROGRESS_INTERVAL;
        for (time, job) in jobs {
            thread::sleep(time.saturating_sub(started_at.elapsed()));
            if sender.send((started_at + time, job)).is_err() {
                return;
            }
            if time >= next_report {
                eprintln!("bench:   {} s of load sent", time.as_secs());
                next_report += PROGRESS_INTERVAL;
            }
        }
    });
    let mut calls = JoinSet::new();
    let mut results = Vec::new();
    loop {
        tokio::select! {
            Some((due, job)) = due_jobs.recv() => drop(calls.spawn_local(start(due, job))),
            Some(result) = calls.join_next() => results.push(result.expect("a job does not panic")),
            else => return results,
        }
    }
}
