//! The sliding window of append messages that were sent to a follower but are not acknowledged yet.

use std::collections::VecDeque;

/// Limits the append messages in flight to a follower, by number and by bytes.
///
/// The limit on bytes is soft: the message that exceeds it is still sent. Otherwise a message
/// larger than the limit would block the follower for ever.
#[derive(Clone, Debug)]
pub struct Inflights {
    /// Invariant: the indexes do not decrease.
    window: VecDeque<Inflight>,
    /// Invariant: the sum of the sizes in `window`.
    bytes: u64,
    count_max: usize,
    bytes_max: u64,
}

/// An unacknowledged append message.
#[derive(Clone, Copy, Debug)]
struct Inflight {
    last_index: u64,
    bytes: u64,
}

impl Inflights {
    /// Creates an empty window. A `bytes_max` of 0 means no limit.
    pub const fn new(count_max: usize, bytes_max: u64) -> Self {
        Self { window: VecDeque::new(), bytes: 0, count_max, bytes_max }
    }

    /// Records a sent message whose last entry is at `index`. Panics if the window is full.
    #[inline]
    pub fn add(&mut self, index: u64, bytes: u64) {
        assert!(!self.is_full(), "cannot add into a Full inflights");
        self.window.push_back(Inflight { last_index: index, bytes });
        self.bytes = self.bytes.saturating_add(bytes);
    }

    /// Removes the messages whose last entry is at or before `index`, because the follower has
    /// acknowledged them.
    #[inline]
    pub fn free_le(&mut self, index: u64) {
        while let Some(&Inflight { last_index, bytes }) = self.window.front() {
            if index < last_index {
                return;
            }
            self.window.pop_front();
            self.bytes = self.bytes.saturating_sub(bytes);
        }
        self.bytes = 0;
    }

    /// Whether a limit is reached, so that no further entries may be sent.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.window.len() >= self.count_max || (self.bytes_max != 0 && self.bytes >= self.bytes_max)
    }

    /// Number of messages in flight.
    pub fn count(&self) -> usize {
        self.window.len()
    }

    /// Size of the entries in flight.
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    #[cfg(test)]
    pub(super) fn sizes(&self) -> impl Iterator<Item = u64> {
        self.window.iter().map(|message| message.bytes)
    }

    pub(super) fn reset(&mut self) {
        self.window.clear();
        self.bytes = 0;
    }
}
