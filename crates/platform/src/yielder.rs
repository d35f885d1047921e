//! Lets long computations share a CPU with threads that serve requests.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// How long a computation runs before it yields its CPU to other threads.
const RUN_TIME: Duration = Duration::from_micros(300);
/// The system rounds this up to about 50 microseconds.
const SLEEP_TIME: Duration = Duration::from_micros(1);

/// Yields the CPU to waiting threads at short intervals. The scheduler would otherwise let a thread
/// that has just woken wait for some milliseconds.
///
/// It sleeps, because Linux returns from `sched_yield` at once if the waiting threads have lately
/// had more than their share. A lower priority does not help either, and a thread with one could be
/// interrupted for long while it holds a lock.
#[derive(Debug)]
pub struct Yielder {
    next_yield: Cell<Instant>,
}

impl Default for Yielder {
    fn default() -> Self {
        Self { next_yield: Cell::new(Instant::now() + RUN_TIME) }
    }
}

impl Yielder {
    /// Lets waiting threads run if it is time. Call it often, and never while holding a lock.
    pub fn yield_if_due(&self) {
        let start = Instant::now();
        if start >= self.next_yield.get() {
            std::thread::sleep(SLEEP_TIME);
            // After a long wait the computation runs longer, so that it keeps a share of a busy
            // machine.
            let end = Instant::now();
            self.next_yield.set(end + RUN_TIME.max((end - start) / 2));
        }
    }
}
