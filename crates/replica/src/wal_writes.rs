//! Measures how long the disk takes to acknowledge writes.

use std::collections::VecDeque;

/// Writes that the disk has not acknowledged yet.
#[derive(Debug, Default)]
pub(crate) struct PendingWalWrites {
    /// Ticks since startup.
    current_tick: u64,
    /// The tick in which writes were begun, and the number of responses still expected for them.
    /// Invariant: ascending, with no more than one item for each tick.
    pending: VecDeque<Pending>,
}

#[derive(Debug)]
struct Pending {
    tick: u64,
    responses: usize,
}

impl PendingWalWrites {
    pub(crate) fn tick(&mut self) {
        self.current_tick += 1;
    }

    /// Records a write that will return this number of responses.
    pub(crate) fn submit(&mut self, responses: usize) {
        match self.pending.back_mut() {
            _ if responses == 0 => {}
            Some(last) if last.tick == self.current_tick => last.responses += responses,
            _ => self.pending.push_back(Pending { tick: self.current_tick, responses }),
        }
    }

    /// Records responses. They belong to the oldest writes, because the disk keeps the order.
    pub(crate) fn end(&mut self, mut responses: usize) {
        while let Some(Pending { responses: expected, .. }) = self.pending.front_mut() {
            let acked = responses.min(*expected);
            *expected -= acked;
            responses -= acked;
            if *expected > 0 {
                return;
            }
            self.pending.pop_front();
        }
    }

    /// Whether the disk has acknowledged all writes.
    pub(crate) fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    /// The age of the oldest unacknowledged write in ticks; 0 if all writes are acknowledged.
    pub(crate) fn oldest_age_ticks(&self) -> u64 {
        self.pending.front().map_or(0, |oldest| self.current_tick - oldest.tick)
    }
}

#[cfg(test)]
mod tests;
