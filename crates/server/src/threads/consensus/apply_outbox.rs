//! Pending messages from consensus to apply.

use std::collections::VecDeque;
use std::sync::mpsc::{SyncSender, TrySendError};

use apply::Input;

/// Buffers inputs in order while the apply queue is full, so that a slow entry does not block
/// heartbeats and votes. Raft bounds the size of the unapplied entries.
#[derive(Debug)]
pub(super) struct ApplyOutbox {
    queue: SyncSender<Input>,
    unsent: VecDeque<Input>,
}

impl ApplyOutbox {
    pub(super) fn new(queue: SyncSender<Input>) -> Self {
        Self { queue, unsent: VecDeque::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unsent.is_empty()
    }

    /// Sends an input, or keeps it for [`ApplyOutbox::retry`].
    pub(super) fn send(&mut self, input: Input) {
        if !self.unsent.is_empty() {
            return self.unsent.push_back(input);
        }
        if let Err(TrySendError::Full(input)) = self.queue.try_send(input) {
            self.unsent.push_back(input);
        }
    }

    /// Sends as much as the queue takes.
    pub(super) fn retry(&mut self) {
        while let Some(input) = self.unsent.pop_front() {
            if let Err(TrySendError::Full(input)) = self.queue.try_send(input) {
                return self.unsent.push_front(input);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_neither_blocks_nor_reorders() {
        let (queue, inputs) = std::sync::mpsc::sync_channel(2);
        let mut outbox = ApplyOutbox::new(queue);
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
        for _ in 1..=7 {
            outbox.retry();
            take();
        }
        assert!(outbox.is_empty());
        assert_eq!(terms, [1, 2, 3, 4, 5, 6, 7]);
    }
}
