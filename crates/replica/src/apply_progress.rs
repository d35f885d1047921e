//! Tracks the entries submitted to the applier, and its lag.

use std::collections::VecDeque;

use raft::Message;

/// Apply is behind if it has had entries for this many ticks.
const BEHIND_TICKS: u64 = 3;
/// Apply has stalled if it has finished nothing for this many ticks.
const STALLED_TICKS: u64 = 6;

/// Raft's acknowledgements, which wait until their entries are applied.
#[derive(Debug, Default)]
pub(crate) struct ApplyProgress {
    /// Invariant: the indexes ascend.
    batches: VecDeque<Batch>,
    /// Ticks since startup.
    current_tick: u64,
    /// The tick in which apply last made progress.
    progressed_at: u64,
    /// The last tick in which an entry was applied, or none was on its way to apply.
    current_at: u64,
}

#[derive(Debug)]
struct Batch {
    last_index: u64,
    /// The tick in which it was submitted to apply.
    submitted_at: u64,
    response: Message,
}

impl Batch {
    /// Splits off a response for the entries up to `applied`.
    #[cold]
    fn split_applied(&mut self, applied: u64) -> Message {
        let mut rest = std::mem::take(&mut self.response.entries);
        let count = rest.partition_point(|entry| entry.index <= applied);
        let part = Message { entries: rest.drain(..count).collect(), ..self.response.clone() };
        self.response.entries = rest;
        part
    }
}

impl ApplyProgress {
    /// `is_storing` says that entries or a snapshot wait at an earlier stage.
    pub(crate) fn tick(&mut self, is_storing: bool) {
        self.current_tick += 1;
        if !is_storing && self.batches.is_empty() {
            self.current_at = self.current_tick;
        }
    }

    /// Records that the applied index has risen.
    pub(crate) fn record_applied(&mut self) {
        self.current_at = self.current_tick;
    }

    /// For how many ticks entries have waited at any stage, while none was applied.
    pub(crate) fn stalled_ticks(&self) -> u64 {
        self.current_tick - self.current_at
    }

    /// The last index that apply has been given, unless that is applied.
    pub(crate) fn last_index(&self) -> Option<u64> {
        self.batches.back().map(|batch| batch.last_index)
    }

    /// Keeps the responses to the entries up to `last_index`.
    pub(crate) fn submit(&mut self, last_index: u64, responses: Vec<Message>) {
        assert!(self.last_index() < Some(last_index), "entries are handed to apply in order");
        for response in responses {
            self.batches.push_back(Batch { last_index, submitted_at: self.current_tick, response });
        }
    }

    /// Takes the next response for entries up to `applied`. Apply may stop within a batch. Raft
    /// must then be notified of the applied part, because those entries may be compacted, and Raft
    /// reads all unapplied ones before a campaign.
    pub(crate) fn finish(&mut self, applied: u64) -> Option<Message> {
        let batch = self.batches.front_mut()?;
        if batch.last_index <= applied {
            self.progressed_at = self.current_tick;
            return self.batches.pop_front().map(|batch| batch.response);
        }
        if batch.response.entries.first()?.index > applied {
            return None;
        }
        self.progressed_at = self.current_tick;
        Some(batch.split_applied(applied))
    }

    /// Whether apply has entries, and has not stalled on them.
    pub(crate) fn is_working(&self) -> bool {
        let Some(oldest) = self.batches.front() else { return false };
        self.current_tick - oldest.submitted_at.max(self.progressed_at) < STALLED_TICKS
    }

    /// Whether apply makes progress but cannot keep up. Backpressure would not help if it has
    /// stalled.
    pub(crate) fn is_overloaded(&self) -> bool {
        self.batches
            .front()
            .is_some_and(|oldest| self.current_tick - oldest.submitted_at >= BEHIND_TICKS)
            && self.current_tick - self.progressed_at < STALLED_TICKS
    }
}
