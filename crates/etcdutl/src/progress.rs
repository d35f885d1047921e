//! Reports the progress of long steps in the log.
//!
//! DIFF(etcd): the upstream tool is silent while it works.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use crate::log;

/// The time before the first report, and between two reports.
const INTERVAL: Duration = Duration::from_secs(2);

/// Runs a step whose size is unknown. The reports have its name and the elapsed time.
pub(crate) fn step<T>(name: &str, work: impl FnOnce() -> T) -> T {
    step_of_bytes(name, 0, |_| work())
}

/// Runs a step that counts how many of `total` bytes it has handled.
pub(crate) fn step_of_bytes<T>(name: &str, total: u64, work: impl FnOnce(&AtomicU64) -> T) -> T {
    let started_at = Instant::now();
    let done = &AtomicU64::new(0);
    thread::scope(|scope| {
        // The reporter ends when the sender is dropped.
        let (_running, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            while ended.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let mut fields =
                    vec![("elapsed", format!("{}s", started_at.elapsed().as_secs()).into())];
                if total > 0 {
                    fields.push(("done", gotext::size(done.load(Ordering::Relaxed)).into()));
                    fields.push(("total", gotext::size(total).into()));
                }
                log::info(name, &fields);
            }
        });
        work(done)
    })
}
