//! CPU profiles of this process, in the format of `go tool pprof`.
//!
//! [`platform::sampler`] copies the stacks of the running threads. A [`Profiler`] unwinds the
//! copies with framehop, and names the functions from the symbol tables. So the binary needs no
//! frame pointers, and nothing runs between two profiles.
//!
//! A profile has only the names of threads, files and functions, and addresses within those files.
//! It shows neither the data on a stack, nor where the code is mapped.

mod image;
pub mod pprof;
mod report;
mod unwind;

use std::collections::BTreeMap;
use std::time::Duration;
use std::{io, thread};

use platform::sampler::Sampler;
use platform::{Clock as _, OsClock};

use crate::image::{Frame, Images};
use crate::unwind::Unwinder;

/// The CPU time between two samples of a thread, as in Go.
const PERIOD: Duration = Duration::from_millis(10);
/// How often new threads are looked for.
const THREAD_SCAN_INTERVAL: Duration = Duration::from_millis(100);

/// Why there is no profile.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Another profile is being taken. The message is Go's.
    #[error("cpu profiling already in use")]
    InUse,
    /// The system cannot sample this process.
    #[error("{0}; a profile needs Linux, /proc and POSIX timers")]
    System(#[from] io::Error),
}

/// The sampled periods, by their stacks.
#[derive(Debug, Default)]
struct Recording {
    periods: BTreeMap<Stack, u64>,
    lost_periods: u64,
    /// The time since the Unix epoch.
    started_at: Duration,
    duration: Duration,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Stack {
    thread: String,
    /// The innermost comes first.
    frames: Vec<Frame>,
}

/// The right to take a profile, which only one caller in the process has at a time.
#[derive(Debug)]
pub struct Profiler(Sampler);

impl Profiler {
    /// Takes that right. This returns at once.
    ///
    /// # Errors
    /// If another profile is being taken, or the system does not support profiles.
    pub fn new() -> Result<Self, Error> {
        Sampler::new(PERIOD).map(Self).map_err(|error| match error.kind() {
            io::ErrorKind::ResourceBusy => Error::InUse,
            _ => Error::System(error),
        })
    }

    /// Samples the process for `duration`, or until `is_cancelled`, and returns a gzipped
    /// [`pprof::Profile`]. This blocks the calling thread.
    ///
    /// # Errors
    /// If the threads cannot be listed or sampled.
    pub fn run(
        self,
        duration: Duration,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<Vec<u8>, Error> {
        let Self(mut sampler) = self;
        let images = Images::load(sampler.code_mappings()?);
        let recording = record(&mut sampler, &images, duration, is_cancelled)?;
        // The sampler lives until the end, so that only one profile has symbol tables in memory.
        Ok(report::build(&recording, &images).to_gzip())
    }
}

fn record(
    sampler: &mut Sampler,
    images: &Images,
    duration: Duration,
    is_cancelled: impl Fn() -> bool,
) -> io::Result<Recording> {
    let clock = OsClock::new();
    let mut unwinder = Unwinder::new(images);
    let mut recording = Recording { started_at: clock.unix_time(), ..Recording::default() };
    let start = clock.monotonic();
    let mut next_scan = Duration::ZERO;
    while recording.duration < duration && !is_cancelled() {
        if recording.duration >= next_scan {
            sampler.follow_threads()?;
            next_scan = recording.duration + THREAD_SCAN_INTERVAL;
        }
        thread::sleep(PERIOD);
        recording.lost_periods += sampler.drain(|sample| {
            let stack = Stack { thread: sample.thread.to_owned(), frames: unwinder.walk(&sample) };
            *recording.periods.entry(stack).or_default() += u64::from(sample.periods);
        });
        recording.duration = clock.monotonic() - start;
    }
    Ok(recording)
}
