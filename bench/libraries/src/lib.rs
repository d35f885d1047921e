//! The workloads with which `raft` and `client` are compared with their peers.
//!
//! Each library has a program in `bin` that runs one workload, checks its result, and prints the
//! CPU time of its own process for each operation. `main.rs` runs these programs in turn.

pub mod commits;
pub mod ready_loop;
pub mod requests;

use std::str::FromStr;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::{Builder, Runtime};

/// The result of a step of the benchmark.
pub type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Measures the CPU time of all threads of this process, in user space and in the kernel.
#[derive(Debug)]
pub struct Stopwatch(Duration);

impl Stopwatch {
    /// Starts to measure.
    pub fn start() -> Self {
        Self(cpu_time())
    }

    /// Prints the nanoseconds for each of so many operations since the start.
    pub fn report(self, operations: u64) {
        println!("{}", (cpu_time() - self.0).as_nanos() / u128::from(operations));
    }
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().expect("CPU time is not negative")
}

/// Parses the command-line argument at `position`, which counts from 1.
pub fn argument<T: FromStr>(position: usize, name: &str) -> Result<T> {
    let value = std::env::args().nth(position).and_then(|text| text.parse().ok());
    value.ok_or_else(|| format!("argument {position} must be {name}").into())
}

/// Returns a runtime with one thread, so that no library pays for waking other threads.
pub fn runtime() -> Result<Runtime> {
    Ok(Builder::new_current_thread().enable_all().build()?)
}
