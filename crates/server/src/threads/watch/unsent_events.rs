//! The events that wait for capacity in the queue of the watch thread.

use std::sync::Arc;
use std::sync::mpsc::TrySendError;

use mvcc::{Event, EventBatch};
use rpc::WatchInput;

use super::sync::SyncSender;
use crate::shared::queues::UNSENT_EVENT_BYTES_MAX;

/// Apply never waits for the hub. It keeps the events instead, because a compaction would cancel
/// the watchers that have to read them from the store.
#[derive(Debug, Default)]
pub(super) struct UnsentEvents {
    batches: Vec<Arc<EventBatch>>,
    /// The number and total size of the leading batches that found the queue full.
    counted_batches: usize,
    counted_bytes: usize,
}

impl UnsentEvents {
    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    pub(super) fn append(&mut self, batches: &mut Vec<Arc<EventBatch>>) {
        self.batches.append(batches);
    }

    pub(super) fn clear(&mut self) {
        self.batches.clear();
        self.counted_batches = 0;
        self.counted_bytes = 0;
    }

    /// Sends all events, or keeps them if the queue is full. Returns whether they were sent.
    pub(super) fn send(&mut self, watch: &SyncSender<WatchInput>) -> bool {
        let input = WatchInput::Events(std::mem::take(&mut self.batches));
        let Err(TrySendError::Full(WatchInput::Events(mut batches))) = watch.try_send(input) else {
            self.clear();
            return true;
        };
        let new_events =
            batches[self.counted_batches..].iter().flat_map(|batch| batch.events.iter());
        self.counted_bytes += new_events.map(memory_size).sum::<usize>();
        if self.counted_bytes > UNSENT_EVENT_BYTES_MAX {
            // The hub notices the gap before the last batch, and reads the missing events from the
            // store.
            batches.drain(..batches.len() - 1);
            self.counted_bytes = 0;
        }
        self.counted_batches = batches.len();
        self.batches = batches;
        false
    }
}

fn memory_size(event: &Event) -> usize {
    size_of::<Event>() + event.kv.len() + event.prev_kv.as_ref().map_or(0, |kv| kv.len())
}
