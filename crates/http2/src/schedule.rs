//! Fair queueing: decides which stream sends the next DATA frames. A stream's *quantum* is
//! one full frame, or as many bytes in shorter ones.
//!
//! Streams with a short body and streams with a long one are served round-robin in separate queues,
//! and each queue gets half of the bytes. A small message therefore waits for about one frame of
//! the long bodies, however many of them there are.

use std::collections::VecDeque;

/// The bytes that short bodies may send between two frames of long ones.
const SHORT_BURST_BYTES: usize = 16_384;
/// The number of closed streams that may stay in the queues before they are purged.
const CLOSED_MAX: usize = 64;

/// The IDs of the streams that have data and a window for it.
#[derive(Debug, Default)]
pub(crate) struct Scheduler {
    short_queue: VecDeque<u32>,
    long_queue: VecDeque<u32>,
    /// The bytes that short bodies have sent since the last quantum of a long one.
    short_burst_bytes: usize,
    /// The number of IDs in the queues whose streams are closed.
    closed_count: usize,
}

impl Scheduler {
    pub(crate) fn push(&mut self, id: u32, is_long: bool) {
        if is_long { self.long_queue.push_back(id) } else { self.short_queue.push_back(id) }
    }

    /// Takes the next ID. If its stream is closed, the caller must call
    /// [`Scheduler::on_closed_popped`].
    pub(crate) fn pop(&mut self) -> Option<u32> {
        if self.short_burst_bytes < SHORT_BURST_BYTES && !self.short_queue.is_empty() {
            return self.short_queue.pop_front();
        }
        self.short_burst_bytes = 0;
        self.long_queue.pop_front().or_else(|| self.short_queue.pop_front())
    }

    /// Whether both queues are empty, which ends a burst.
    #[inline]
    pub(crate) fn check_idle(&mut self) -> bool {
        let is_idle = self.short_queue.is_empty() && self.long_queue.is_empty();
        if is_idle {
            self.short_burst_bytes = 0;
        }
        is_idle
    }

    pub(crate) fn on_short_sent(&mut self, bytes: usize) {
        self.short_burst_bytes += bytes;
    }

    /// Records that a stream in a queue was closed.
    pub(crate) fn on_closed(&mut self, is_open: impl Fn(&u32) -> bool) {
        self.closed_count += 1;
        if self.closed_count > CLOSED_MAX && self.closed_count > self.len() / 2 {
            self.short_queue.retain(&is_open);
            self.long_queue.retain(&is_open);
            self.closed_count = 0;
        }
    }

    pub(crate) fn on_closed_popped(&mut self) {
        self.closed_count -= 1;
    }

    /// Whether no open stream waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == self.closed_count
    }

    pub(crate) fn len(&self) -> usize {
        self.short_queue.len() + self.long_queue.len()
    }

    pub(crate) fn memory(&self) -> usize {
        (self.short_queue.capacity() + self.long_queue.capacity()) * size_of::<u32>()
    }
}
