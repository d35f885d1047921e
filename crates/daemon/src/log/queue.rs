//! The bounded queue between the threads that log and the thread that writes to one output.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

/// The queue's capacity in bytes, about 40,000 lines. Further lines are dropped.
pub(super) const QUEUE_BYTES_MAX: usize = 8 << 20;
/// The maximum size of a multi-line batch. On Linux, a pipe write of this size is atomic.
const BATCH_BYTES_MAX: usize = 4096;
/// The capacity, in lines, that a queue keeps after a burst.
const RETAINED_CAPACITY: usize = 256;

/// A formatted line, and those parts of it that the journal keeps as fields.
pub(super) struct Line {
    pub(super) text: Box<str>,
    pub(super) level: &'static str,
    pub(super) caller: String,
}

impl Line {
    /// An unformatted message. This appends the line break.
    pub(super) fn plain(text: &str) -> Arc<Self> {
        Arc::new(Self { text: format!("{text}\n").into(), level: "info", caller: String::new() })
    }

    /// Whether the line says why the process exits.
    pub(super) fn is_fatal(&self) -> bool {
        matches!(self.level, "fatal" | "panic")
    }
}

/// How long a flush waits.
#[derive(Clone, Copy)]
pub(super) struct Timeouts {
    /// For a blocked output.
    pub(super) stall: Duration,
    /// For an output that keeps taking lines; `None` waits until it has them all.
    pub(super) total: Option<Duration>,
}

/// The lines that wait for one output. Its lock is never held during a write.
pub(super) struct Queue {
    state: Mutex<State>,
    not_empty: Condvar,
    progressed: Condvar,
    dropped: Arc<AtomicU64>,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Arc<Line>>,
    queued_bytes: usize,
    /// How many lines were ever queued.
    queued_lines: u64,
    /// How many of those were written, or rejected by the output.
    processed_lines: u64,
    last_progress_at: Option<Instant>,
    /// A flush has timed out, and the output has taken nothing since. The next flush need not wait
    /// again.
    is_stalled: bool,
    is_closed: bool,
}

impl Queue {
    /// An empty queue, which counts its lost lines in `dropped`.
    pub(super) fn new(dropped: Arc<AtomicU64>) -> Self {
        Self {
            state: Mutex::default(),
            not_empty: Condvar::new(),
            progressed: Condvar::new(),
            dropped,
        }
    }

    /// Queues a line, or drops it if the queue is full. A fatal line is never dropped.
    pub(super) fn push(&self, line: &Arc<Line>) {
        let mut state = self.state.lock();
        if state.queued_bytes >= QUEUE_BYTES_MAX && !line.is_fatal() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        }
        state.queued_bytes += line.text.len();
        state.queued_lines += 1;
        state.lines.push_back(Arc::clone(line));
        drop(state);
        self.not_empty.notify_one();
    }

    /// Waits for lines, and takes the oldest ones. Returns `None` once the queue is closed and
    /// empty.
    pub(super) fn next_batch(&self) -> Option<Vec<Arc<Line>>> {
        let mut state = self.state.lock();
        while state.lines.is_empty() {
            if state.is_closed {
                return None;
            }
            state.lines.shrink_to(RETAINED_CAPACITY);
            self.not_empty.wait(&mut state);
        }
        let mut count = 0;
        let mut bytes = 0;
        for line in &state.lines {
            if count > 0 && bytes + line.text.len() > BATCH_BYTES_MAX {
                break;
            }
            count += 1;
            bytes += line.text.len();
        }
        state.queued_bytes -= bytes;
        Some(state.lines.drain(..count).collect())
    }

    /// Records that the writer has processed `count` lines, and written `written` of them.
    pub(super) fn finish(&self, count: usize, written: usize) {
        self.dropped.fetch_add((count - written) as u64, Ordering::Relaxed);
        let mut state = self.state.lock();
        state.processed_lines += count as u64;
        state.last_progress_at = Some(Instant::now());
        state.is_stalled = false;
        drop(state);
        self.progressed.notify_all();
    }

    /// Waits until the writer is done with the lines that are queued now. The timeouts count from
    /// `started_at`, so that those of several queues do not add up.
    pub(super) fn flush(&self, started_at: Instant, timeouts: Timeouts) {
        let mut state = self.state.lock();
        let target = state.queued_lines;
        while state.processed_lines < target && !state.is_stalled {
            let last_progress = state.last_progress_at.unwrap_or(started_at).max(started_at);
            let mut deadline = last_progress + timeouts.stall;
            if let Some(total) = timeouts.total {
                deadline = deadline.min(started_at + total);
            }
            if Instant::now() >= deadline {
                state.is_stalled = true;
                return;
            }
            self.progressed.wait_until(&mut state, deadline);
        }
    }

    /// Lets the writer exit after the last line.
    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
        self.not_empty.notify_one();
    }
}
