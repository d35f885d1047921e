//! The threads that write the log. Each output has its own, so one that blocks delays neither the
//! application nor another output.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, mpsc};
use std::time::Instant;
use std::{io, thread};

use parking_lot::Mutex;

use super::queue::{Line, Queue, Timeouts};
use super::sink::Sink;
use super::{Journal, LogOptions, Output, STALL_TIMEOUT};

/// The queues of all outputs. Dropping this lets their threads exit.
pub(super) struct Writers {
    /// The queues that get every line.
    outputs: Vec<Arc<Queue>>,
    /// Standard error has a queue even if it is not a configured output, for plain text and as the
    /// fallback for other outputs.
    stderr: Arc<Queue>,
    /// Held while a line is queued, so that lines have the same order everywhere.
    order_lock: Mutex<()>,
    pub(super) dropped: Arc<AtomicU64>,
}

impl Writers {
    /// Opens the outputs, and starts their threads.
    pub(super) fn start(options: &LogOptions, journal: Option<Journal>) -> io::Result<Self> {
        let dropped = Arc::default();
        let stderr = Arc::new(Queue::new(Arc::clone(&dropped)));
        start_output(Output::Stderr, Arc::clone(&stderr), None)?;
        let mut writers = Self { outputs: Vec::new(), stderr, order_lock: Mutex::new(()), dropped };
        let has_stderr = options.outputs.contains(&Output::Stderr);
        for output in &options.outputs {
            if *output == Output::Stderr {
                writers.outputs.push(Arc::clone(&writers.stderr));
            } else {
                let fallback = if has_stderr { None } else { Some(Arc::clone(&writers.stderr)) };
                start_output(output.clone(), writers.add_queue(), fallback)?;
            }
        }
        if let Some(journal) = journal {
            start_journal(journal, writers.add_queue(), Arc::clone(&writers.stderr))?;
        }
        Ok(writers)
    }

    fn add_queue(&mut self) -> Arc<Queue> {
        let queue = Arc::new(Queue::new(Arc::clone(&self.dropped)));
        self.outputs.push(Arc::clone(&queue));
        queue
    }

    /// Queues a line for all outputs.
    pub(super) fn push(&self, line: Line) {
        let line = Arc::new(line);
        let _same_order = self.order_lock.lock();
        self.outputs.iter().for_each(|queue| queue.push(&line));
    }

    /// Queues a line of plain text for standard error.
    pub(super) fn push_plain(&self, text: &str) {
        self.stderr.push(&Line::plain(text));
    }

    /// Waits until the lines that are queued now are written.
    pub(super) fn flush(&self, timeouts: Timeouts) {
        let started_at = Instant::now();
        self.queues().for_each(|queue| queue.flush(started_at, timeouts));
    }

    /// Standard error comes last, because other outputs may pass lines to it.
    fn queues(&self) -> impl Iterator<Item = &Arc<Queue>> {
        self.outputs.iter().chain([&self.stderr])
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.queues().for_each(|queue| queue.close());
    }
}

/// Starts the thread of an output. That thread also opens it, because opening a FIFO without a
/// reader blocks. A fatal line that cannot be written goes to `fallback`.
fn start_output(output: Output, queue: Arc<Queue>, fallback: Option<Arc<Queue>>) -> io::Result<()> {
    let (open_result_tx, open_result_rx) = mpsc::channel();
    spawn(move || {
        let mut sink = None;
        let _ = open_result_tx.send(Sink::open(&output).map(|open| sink = Some(open)));
        while let Some(batch) = queue.next_batch() {
            if sink.is_none() {
                sink = Sink::open(&output).ok();
            }
            let written = sink.as_mut().map_or(0, |sink| sink.write(&batch));
            if let Some(fallback) = &fallback {
                for line in batch[written..].iter().filter(|line| line.is_fatal()) {
                    fallback.push(line);
                }
            }
            queue.finish(batch.len(), written);
        }
    })?;
    // A wrong path is the user's mistake. A full or stalled disk may recover, and must not prevent
    // startup.
    match open_result_rx.recv_timeout(STALL_TIMEOUT) {
        Ok(Err(err)) if !is_out_of_space(&err) => Err(err),
        _ => Ok(()),
    }
}

fn is_out_of_space(err: &io::Error) -> bool {
    matches!(err.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Starts the thread of the journal. A line that the journal rejects goes to `fallback`.
fn start_journal(journal: Journal, queue: Arc<Queue>, fallback: Arc<Queue>) -> io::Result<()> {
    spawn(move || {
        while let Some(batch) = queue.next_batch() {
            for line in batch {
                if journal.write(&line).is_err() {
                    fallback.push(&line);
                }
                queue.finish(1, 1);
            }
        }
    })
}

fn spawn(write: impl FnOnce() + Send + 'static) -> io::Result<()> {
    thread::Builder::new().name("log".to_owned()).spawn(write).map(drop)
}
