//! The thread that writes the access log. If a write fails, the lines are dropped with a warning,
//! and the member keeps running.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use daemon::log::RotatedFile;
use metrics::Metrics;
use parking_lot::Mutex;
use platform::Throttle;
use rpc::{AccessLog, Lines};
use tracing::{info, warn};

use crate::LaunchError;
use crate::shared::spawn::{join, start_thread};

/// How long lines wait in memory. A process that is killed loses them.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
/// About this much is written at once, so that a file is rotated close to its limit.
const WRITE_BYTES: usize = 64 << 10;
/// The capacity that a buffer keeps after a burst.
const RETAINED_BUFFER_BYTES: usize = 8 << 20;
/// How often the warning about lost lines is repeated.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// How often a shutdown checks whether the disk has stalled.
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The running thread.
#[derive(Debug)]
pub(crate) struct AccessLogWriter {
    pub(crate) queue: Arc<AccessLog>,
    stop: Sender<()>,
    /// Disconnects when the thread ends. The lock only keeps a member `Sync`.
    thread_exit: Mutex<Receiver<()>>,
    thread: JoinHandle<()>,
}

impl AccessLogWriter {
    pub(crate) fn start(file: RotatedFile, metrics: &Metrics) -> Result<Self, LaunchError> {
        let queue = Arc::new(AccessLog::default());
        let (stop, stopped) = mpsc::channel();
        let (running, thread_exit) = mpsc::channel();
        let writer_queue = Arc::clone(&queue);
        let dropped_lines = metrics.count_dropped_access_lines();
        let thread = start_thread("access-log", move || {
            let _running = running;
            let mut output = Output::new(file);
            let mut lines = Lines::default();
            let write = |file: &mut RotatedFile, chunk: &[u8]| {
                file.write(chunk).inspect(|()| writer_queue.note_progress())
            };
            loop {
                let result = stopped.recv_timeout(WRITE_INTERVAL);
                let is_last = result != Err(RecvTimeoutError::Timeout);
                if is_last {
                    writer_queue.take_last(&mut lines)
                } else {
                    writer_queue.take(&mut lines)
                }
                dropped_lines.inc_by(output.write(&lines, write));
                lines.dropped = 0;
                lines.text.clear();
                lines.text.shrink_to(RETAINED_BUFFER_BYTES);
                if is_last {
                    // This logs a gap after the last lines.
                    output.write(&lines, write);
                    return;
                }
            }
        })?;
        Ok(Self { queue, stop, thread_exit: Mutex::new(thread_exit), thread })
    }

    /// Writes the lines that are left, unless the disk has stalled.
    pub(crate) fn stop(self) {
        drop(self.stop);
        let thread_exit = self.thread_exit.into_inner();
        while thread_exit.recv_timeout(STALL_CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            if self.queue.is_stalled() {
                warn!("the access log has stalled; stopping without its last lines");
                return;
            }
        }
        join(self.thread);
    }
}

/// The file, and the count of dropped lines.
struct Output<F> {
    file: F,
    /// Lines that were lost since the last one in the file.
    gap_lines: u64,
    warning_throttle: Throttle<Instant>,
}

impl<F> Output<F> {
    fn new(file: F) -> Self {
        Self { file, gap_lines: 0, warning_throttle: Throttle::new(WARNING_INTERVAL) }
    }

    /// Writes lines with `write`, which writes all that it is given or nothing. Returns how many
    /// were lost.
    fn write(&mut self, lines: &Lines, write: impl Fn(&mut F, &[u8]) -> io::Result<()>) -> u64 {
        let mut rest = lines.text.as_bytes();
        let mut write_all = || {
            if self.gap_lines > 0 {
                write(&mut self.file, AccessLog::gap(self.gap_lines).as_bytes())?;
                self.gap_lines = 0;
            }
            while !rest.is_empty() {
                let line_end = rest.iter().skip(WRITE_BYTES).position(|byte| *byte == b'\n');
                let (chunk, tail) =
                    rest.split_at(line_end.map_or(rest.len(), |at| WRITE_BYTES + at + 1));
                write(&mut self.file, chunk)?;
                rest = tail;
            }
            Ok::<_, io::Error>(())
        };
        let failure = write_all().err();
        let lost_lines = lines.dropped + rest.iter().filter(|byte| **byte == b'\n').count() as u64;
        self.gap_lines += lost_lines;
        if lost_lines > 0 && self.warning_throttle.is_due(Instant::now()) {
            let error = failure.map_or("the disk has stalled".to_owned(), |err| err.to_string());
            warn!(
                error,
                "dropped-lines" = self.gap_lines,
                "cannot write the access log; requests are served without it until its disk takes lines again"
            );
        } else if self.gap_lines == 0 && self.warning_throttle.reset().is_some() {
            info!("the access log is written again");
        }
        lost_lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_lines_are_counted_in_the_file_when_there_is_space_again() {
        let mut output = Output::new(Vec::new());
        let mut write = |text: &str, dropped, capacity: usize| {
            output.write(&Lines { text: text.to_owned(), dropped }, |file, chunk| {
                let fits = file.len() + chunk.len() <= capacity;
                fits.then(|| file.extend(chunk)).ok_or(io::ErrorKind::StorageFull.into())
            })
        };
        let long = "x".repeat(WRITE_BYTES) + "\n";
        assert_eq!(write(&format!("{long}a\nb\n"), 0, long.len()), 2);
        assert_eq!(write("c\n", 4, long.len()), 5);
        assert_eq!(write("d\n", 3, usize::MAX), 3);
        assert_eq!(write("", 0, usize::MAX), 0);
        let text = String::from_utf8(output.file).expect("text");
        let lines: Vec<_> = text.lines().skip(1).collect();
        assert!(lines[0].ends_with(r#""method":"AccessLog/Gap","dropped":7}"#), "{}", lines[0]);
        assert_eq!(lines[1], "d");
        assert!(lines[2].ends_with(r#""dropped":3}"#) && lines.len() == 3, "{lines:?}");
    }
}
