//! The apply queue. Entries wait here while compaction or backend commits are behind.

use std::collections::VecDeque;
use std::time::Duration;

use raft::Entry;

use crate::{Applier, Input};

/// Applies backpressure: releases committed entries only as fast as the applier can free space for
/// them. Raft bounds the queued bytes.
///
/// The caller passes every input through [`ApplyQueue::push`], and calls [`ApplyQueue::pop`] after
/// each input and each tick.
#[derive(Debug, Default)]
pub struct ApplyQueue {
    /// The remainder of a partly released batch of entries.
    current_batch: VecDeque<Entry>,
    /// The inputs that follow them.
    queued_inputs: VecDeque<Input>,
    /// Whether [`Input::Stop`] was received. Backpressure is then disabled, so that all entries
    /// reach the backend.
    is_stopping: bool,
}

impl ApplyQueue {
    /// Queues entries, and the inputs that must follow earlier entries. Returns any other input,
    /// which the applier must get at once.
    #[must_use]
    pub fn push(&mut self, input: Input) -> Option<Input> {
        self.is_stopping |= matches!(input, Input::Stop);
        if !matches!(
            input,
            Input::Entries(_) | Input::Install(_) | Input::Command { .. } | Input::Stop
        ) {
            return Some(input);
        }
        self.queued_inputs.push_back(input);
        None
    }

    /// Takes the next input for `applier`, unless it has to wait.
    pub fn pop(&mut self, applier: &mut Applier, now: Duration) -> Option<Input> {
        if self.current_batch.is_empty() {
            match self.queued_inputs.pop_front()? {
                Input::Entries(entries) if !entries.is_empty() => {
                    self.current_batch = entries.into()
                }
                other => return Some(other),
            }
        }
        let admitted = if self.is_stopping {
            self.current_batch.len()
        } else {
            applier.admit(self.current_batch.make_contiguous(), now)
        };
        match admitted {
            0 => None,
            count if count < self.current_batch.len() => {
                Some(Input::Entries(self.current_batch.drain(..count).collect()))
            }
            _ => Some(Input::Entries(std::mem::take(&mut self.current_batch).into())),
        }
    }

    /// Whether the queue is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.current_batch.is_empty() && self.queued_inputs.is_empty()
    }
}
