//! Runs jobs in parallel, since a test spends most of its time waiting for processes.

use std::sync::Mutex;
use std::thread;

/// Calls `work` for each job, on `workers` threads, and returns the results in the order in which
/// they arrived.
pub fn run_parallel<Job: Send, Result: Send>(
    jobs: impl IntoIterator<Item = Job, IntoIter: Send>,
    workers: usize,
    work: impl Fn(Job) -> Result + Sync,
) -> Vec<Result> {
    let jobs = Mutex::new(jobs.into_iter());
    let results = Mutex::new(Vec::new());
    let worker = || {
        loop {
            // The lock is released before the work begins.
            let next = jobs.lock().map_or(None, |mut jobs| jobs.next());
            let Some(job) = next else { break };
            let result = work(job);
            if let Ok(mut results) = results.lock() {
                results.push(result);
            }
        }
    };
    // If a worker panics, the scope panics as well.
    thread::scope(|scope| {
        for _ in 0..workers {
            scope.spawn(worker);
        }
    });
    results.into_inner().unwrap_or_default()
}

/// Runs two jobs at the same time, and returns both results. A panic in the first one becomes an
/// error.
pub fn run_both<T: Send>(
    first: impl FnOnce() -> Result<T, String> + Send,
    second: impl FnOnce() -> Result<T, String>,
) -> (Result<T, String>, Result<T, String>) {
    thread::scope(|scope| {
        let first = scope.spawn(first);
        let second = second();
        (first.join().unwrap_or_else(|_| Err("it panicked".to_owned())), second)
    })
}
