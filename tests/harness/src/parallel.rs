//! Runs jobs in parallel, since a test spends most of its time waiting for processes, and
//! makes the runtimes for asynchronous jobs.

use std::thread;

use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};

/// A runtime whose tasks run only while a thread blocks on it.
pub fn runtime() -> Result<Runtime, String> {
    Builder::new_current_thread().enable_all().build().map_err(|e| e.to_string())
}

/// A runtime with this many threads of its own.
pub fn runtime_with(threads: usize) -> Result<Runtime, String> {
    let runtime = Builder::new_multi_thread().worker_threads(threads).enable_all().build();
    runtime.map_err(|e| e.to_string())
}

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
            let next = jobs.lock().next();
            let Some(job) = next else { break };
            let result = work(job);
            results.lock().push(result);
        }
    };
    // If a worker panics, the scope panics as well.
    thread::scope(|scope| {
        for _ in 0..workers {
            scope.spawn(worker);
        }
    });
    results.into_inner()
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
