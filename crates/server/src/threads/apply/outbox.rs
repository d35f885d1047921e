//! The way of consensus to apply, on which it waits neither for a long entry nor for the database's file.

use std::collections::VecDeque;
use std::sync::Weak;
use std::sync::mpsc::{SyncSender, TrySendError};

use apply::{Input, Output};
use parking_lot::Mutex;
use platform::Clock as _;
use raft::Entry;

use super::ApplyStage;

/// Keeps inputs in order while the queue of apply is full, so that heartbeats and votes go on during a long entry. Raft limits
/// the bytes of the entries that wait for apply.
pub(crate) struct ApplyOutbox {
    queue: SyncSender<Input>,
    unsent: VecDeque<Input>,
    stage: Weak<Mutex<ApplyStage>>,
    /// Whether the last input was something other than entries. Their index does not show whether apply has handled it.
    is_last_unnumbered: bool,
    out: Output,
}

impl ApplyOutbox {
    pub(super) fn new(queue: SyncSender<Input>, stage: Weak<Mutex<ApplyStage>>) -> Self {
        let (unsent, out) = Default::default();
        Self { queue, unsent, stage, is_last_unnumbered: false, out }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.unsent.is_empty()
    }

    /// Applies committed entries on this thread if they are short and apply has nothing to do before them. Otherwise sends them.
    pub(crate) fn apply(&mut self, entries: Vec<Entry>) {
        let stage = self.stage.upgrade().filter(|_| !self.is_last_unnumbered && !may_pause());
        let free = stage.as_deref().and_then(Mutex::try_lock);
        let Some(mut stage) = free.filter(|stage| stage.applier.is_short(&entries)) else {
            return self.send(Input::Entries(entries));
        };
        stage.handle(Input::Entries(entries), &mut self.out);
        stage.dispatch(&mut self.out);
        let next_turn = stage.next_turn(stage.clock.monotonic());
        if next_turn < stage.wakes_at {
            stage.wakes_at = next_turn;
            drop(stage);
            // This wakes the thread, which then sleeps for the right time.
            self.send(Input::Entries(Vec::new()));
        }
    }

    /// Sends an input, or keeps it for [`ApplyOutbox::retry`].
    pub(crate) fn send(&mut self, input: Input) {
        self.is_last_unnumbered = !matches!(input, Input::Entries(_));
        if !self.unsent.is_empty() {
            return self.unsent.push_back(input);
        }
        if let Err(TrySendError::Full(input)) = self.queue.try_send(input) {
            self.unsent.push_back(input);
        }
    }

    /// Sends as much as the queue takes.
    pub(crate) fn retry(&mut self) {
        while let Some(input) = self.unsent.pop_front() {
            if let Err(TrySendError::Full(input)) = self.queue.try_send(input) {
                return self.unsent.push_front(input);
            }
        }
    }
}

/// Whether a failpoint of apply is set. As in etcd, a sleep there must not stop consensus.
fn may_pause() -> bool {
    #[cfg(feature = "failpoints")]
    {
        use failpoints::points as at;
        [
            &at::beforeApplyOneEntryNormal,
            &at::beforeWritebackBuf,
            &at::afterWritebackBuf,
            &at::commitBeforePreCommitHook,
            &at::commitAfterPreCommitHook,
        ]
        .iter()
        .any(|point| point.is_set())
    }
    #[cfg(not(feature = "failpoints"))]
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_neither_blocks_nor_reorders() {
        let (queue, inputs) = std::sync::mpsc::sync_channel(2);
        let mut outbox = ApplyOutbox::new(queue, Weak::new());
        let mut terms = Vec::new();
        let mut take = || {
            terms.extend(inputs.try_iter().map(|input| match input {
                Input::LeaderChanged { term, .. } => term,
                other => panic!("{other:?}"),
            }));
        };
        for term in 1..=7 {
            outbox.send(Input::LeaderChanged { term, leader: 1 });
            if term == 5 {
                take();
            }
        }
        while !outbox.is_empty() {
            outbox.retry();
            take();
        }
        assert_eq!(terms, [1, 2, 3, 4, 5, 6, 7]);
    }
}
