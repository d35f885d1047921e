//! Samples the memory usage of processes to find its peak.

use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use harness::usage::status_bytes;

use crate::rounds::{Measurement, Result, measurement};

const INTERVAL: Duration = Duration::from_millis(50);
/// The lines of `/proc/PID/status`, and their names in the table. Anonymous memory is the heap and
/// the stacks. RSS adds the mapped pages of files, mostly of the database, which the kernel can
/// reclaim.
const MEASURES: [(&str, &str); 2] = [("RssAnon:", "anonymous memory"), ("VmRSS:", "RSS")];

/// A thread that samples memory until this is finished or dropped.
pub(crate) struct Sampler {
    running: Sender<()>,
    thread: JoinHandle<std::result::Result<[f64; 2], String>>,
}

impl Sampler {
    pub(crate) fn start(pids: Vec<u32>) -> Self {
        let (running, stop) = mpsc::channel();
        let thread = thread::spawn(move || {
            let mut peaks = [0.0_f64; 2];
            loop {
                for &pid in &pids {
                    for (peak, (line, _)) in peaks.iter_mut().zip(MEASURES) {
                        *peak = peak.max(status_bytes(pid, line)?);
                    }
                }
                if stop.recv_timeout(INTERVAL) != Err(RecvTimeoutError::Timeout) {
                    return Ok(peaks);
                }
            }
        });
        Self { running, thread }
    }

    /// The highest value of each measure that any one process had. The names of the results begin
    /// with `title`.
    pub(crate) fn finish(self, title: &str) -> Result<Vec<Measurement>> {
        drop(self.running);
        let peaks = self.thread.join().expect("the sampler does not panic");
        let peaks = peaks.map_err(|reason| format!("a member has ended: {reason}"))?;
        let named = |(bytes, (_, name)): (f64, (&str, &str))| {
            measurement(format!("{title}: peak {name} of a member"), "MB", bytes / 1e6)
        };
        Ok(peaks.into_iter().zip(MEASURES).map(named).collect())
    }
}
