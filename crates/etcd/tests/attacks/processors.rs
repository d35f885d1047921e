//! Lets only as many heavy tests run at once as there are CPUs, whatever the number of test
//! threads.
//!
//! Such a test keeps a CPU busy. More of them would not end sooner, but would starve each other's
//! servers.

use std::sync::{Condvar, Mutex};
use std::thread;

static RESERVED: Mutex<usize> = Mutex::new(0);
static RELEASED: Condvar = Condvar::new();

/// The right to keep a CPU busy, until this is dropped.
pub(crate) struct Processor(());

impl Processor {
    /// Waits until a CPU is free.
    pub(crate) fn reserve() -> Self {
        let all = thread::available_parallelism().map_or(1, usize::from);
        let reserved = RESERVED.lock().expect("no holder panics");
        *RELEASED.wait_while(reserved, |count| *count >= all).expect("no holder panics") += 1;
        Self(())
    }
}

impl Drop for Processor {
    fn drop(&mut self) {
        *RESERVED.lock().expect("no holder panics") -= 1;
        RELEASED.notify_one();
    }
}
