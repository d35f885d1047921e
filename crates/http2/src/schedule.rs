//! Fair queueing: decides which stream sends the next DATA frame. One frame is a stream's
//! *quantum*.
//!
//! Streams with a short body and streams with a long one are served round-robin in separate queues,
//! and each queue gets half of the bytes. A small message therefore waits for about one frame of
//! the long bodies, however many of them there are.

use std::collections::VecDeque;

/// The bytes that short bodies may send between two frames of long ones.
const SHORT_RUN_BYTES: usize = 16_384;
/// The number of closed streams that may stay in the queues before they are purged.
const CLOSED_MAX: usize = 64;

/// The IDs of the streams that have data and a window for it.
#[derive(Debug, Default)]
pub(crate) struct Scheduler {
    short: VecDeque<u32>,
    long: VecDeque<u32>,
    /// The bytes that short bodies have sent since the last quantum of a long one.
    short_run: usize,
    /// The number of IDs in the queues whose streams are closed.
    closed: usize,
}

impl Scheduler {
    pub(crate) fn push(&mut self, id: u32, is_long: bool) {
        if is_long { self.long.push_back(id) } else { self.short.push_back(id) }
    }

    /// Takes the next ID. If its stream is closed, the caller must call
    /// [`Scheduler::on_closed_popped`].
    pub(crate) fn pop(&mut self) -> Option<u32> {
        if self.short_run < SHORT_RUN_BYTES && !self.short.is_empty() {
            return self.short.pop_front();
        }
        self.short_run = 0;
        self.long.pop_front().or_else(|| self.short.pop_front())
    }

    pub(crate) fn on_short_sent(&mut self, bytes: usize) {
        self.short_run += bytes;
    }

    /// Records that a stream in a queue was closed.
    pub(crate) fn on_closed(&mut self, is_open: impl Fn(&u32) -> bool) {
        self.closed += 1;
        if self.closed > CLOSED_MAX && self.closed > self.len() / 2 {
            self.short.retain(&is_open);
            self.long.retain(&is_open);
            self.closed = 0;
        }
    }

    pub(crate) fn on_closed_popped(&mut self) {
        self.closed -= 1;
    }

    /// Whether no open stream waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == self.closed
    }

    pub(crate) fn len(&self) -> usize {
        self.short.len() + self.long.len()
    }

    pub(crate) fn memory(&self) -> usize {
        (self.short.capacity() + self.long.capacity()) * size_of::<u32>()
    }
}
