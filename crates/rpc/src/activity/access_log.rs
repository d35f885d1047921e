//! The queue between the threads that make lines of the access log and the one that writes them.

use std::sync::Arc;
use std::time::Instant;

use api::Status;
use parking_lot::Mutex;

use super::line::{Line, time_now};
use crate::transport::Remote;

/// The most bytes that wait for the disk. Further lines are dropped, because requests must not wait for this log.
const QUEUE_BYTES_MAX: usize = 64 << 20;

/// Lines that wait to be written. The writer looks at intervals, so that no request pays for waking it.
#[derive(Debug, Default)]
pub struct AccessLog {
    queue: Mutex<Lines>,
}

/// Lines of the access log.
#[derive(Debug, Default)]
pub struct Lines {
    /// Whole lines, each with its line end.
    pub text: String,
    /// How many lines were dropped because the queue was full.
    pub dropped: u64,
}

/// The client or the signal that has asked for a change of the settings.
#[derive(Clone, Debug)]
pub struct Requester {
    /// `None` for a signal to the process.
    remote: Option<Remote>,
    user: Option<Arc<str>>,
    begun: Instant,
}

impl Requester {
    /// The process itself, which has received a signal.
    #[must_use]
    pub fn signal() -> Self {
        Self { remote: None, user: None, begun: Instant::now() }
    }

    pub(crate) fn client(remote: Remote, user: Option<Arc<str>>) -> Self {
        Self { remote: Some(remote), user, begun: Instant::now() }
    }
}

impl AccessLog {
    pub(super) fn append(&self, text: &str) {
        let mut queue = self.queue.lock();
        if queue.text.len() < QUEUE_BYTES_MAX {
            queue.text.push_str(text);
        } else {
            queue.dropped += text.lines().count() as u64;
        }
    }

    /// Exchanges the waiting lines for `lines`, which must be empty. So both buffers keep their memory.
    pub fn take(&self, lines: &mut Lines) {
        std::mem::swap(&mut *self.queue.lock(), lines);
    }

    /// Logs a change of the settings, or an attempt. Each of `settings` is a name, or `name=value`.
    pub fn record_settings(&self, requester: &Requester, settings: &[String], status: &Status) {
        let mut text = String::new();
        let mut line = Line::begin(&mut text, &time_now(), "Settings/Change");
        if let Some(remote) = &requester.remote {
            line.client(remote, requester.user.as_deref());
        }
        line.list("settings", settings.iter().map(String::as_bytes), Line::quoted);
        line.result(requester.begun.elapsed(), status);
        line.end();
        self.append(&text);
    }

    /// The line that stands in the file for lines that were lost.
    #[must_use]
    pub fn gap(dropped: u64) -> String {
        let mut text = String::new();
        let mut line = Line::begin(&mut text, &time_now(), "AccessLog/Gap");
        line.number("dropped", dropped);
        line.end();
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_counts_the_lines_that_it_drops() {
        let (log, mut lines) = (AccessLog::default(), Lines::default());
        log.append(&("x".repeat(QUEUE_BYTES_MAX) + "\n"));
        log.append("a\nb\n");
        log.take(&mut lines);
        assert_eq!((lines.text.len(), lines.dropped), (QUEUE_BYTES_MAX + 1, 2));
        log.append("c\n");
        lines = Lines::default();
        log.take(&mut lines);
        assert_eq!((lines.text.as_str(), lines.dropped), ("c\n", 0));
    }
}
