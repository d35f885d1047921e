//! The queue of responses for the owner of a watcher.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use super::WatchResponse;
use crate::error::{Error, Result};

/// The number of bytes that a queue may always buffer.
///
/// DIFF(etcd): clientv3 queues all responses, without any limit.
const QUEUE_BYTES_MAX: usize = 8 << 20;
/// A longer queue pauses its watcher if all queues of the client have more bytes than this. A
/// compaction can end a paused watcher, so this must be rare.
const TOTAL_BYTES_MAX: usize = 256 << 20;

/// The size of an event in addition to its keys and values.
const EVENT_BYTES: usize = 128;

/// The queue of a watcher. The stream's task fills it, and the owner of the watcher empties it.
#[derive(Debug)]
pub(crate) struct Queue {
    key: u64,
    state: Mutex<State>,
    created_notify: bool,
    /// The bytes in all queues of the client.
    total_bytes: Arc<AtomicUsize>,
}

#[derive(Debug, Default)]
struct State {
    responses: VecDeque<(WatchResponse, usize)>,
    queued_bytes: usize,
    is_created: bool,
    /// The watcher is cancelled on the server until the queue has capacity.
    is_paused: bool,
    /// The error that ends the watch, until it is taken. Then `has_ended` is set.
    final_error: Option<Error>,
    has_ended: bool,
    /// The waker of the owner, while it waits.
    waker: Option<Waker>,
}

/// The next item of a queue.
#[derive(Debug)]
pub(crate) struct Popped {
    pub(crate) response: Result<WatchResponse>,
    /// The watcher was paused, and must be created again on the stream.
    pub(crate) should_resume: bool,
}

impl Queue {
    pub(crate) fn new(key: u64, created_notify: bool, total_bytes: Arc<AtomicUsize>) -> Self {
        Self { key, state: Mutex::default(), created_notify, total_bytes }
    }

    /// Identifies the watcher on its stream. Later watchers have higher keys.
    pub(crate) fn key(&self) -> u64 {
        self.key
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that the server has created the watcher. Only the first time matters.
    pub(crate) fn set_created(&self, response: WatchResponse) {
        let mut state = self.state();
        if !state.is_created {
            state.is_created = true;
            if self.created_notify {
                state.responses.push_back((response, 0));
            }
            wake_owner(state);
        }
    }

    /// Adds a response. Returns whether the queue has capacity for more; if not, the watcher is
    /// paused.
    pub(crate) fn push(&self, response: WatchResponse) -> bool {
        let mut state = self.state();
        let bytes = estimated_bytes(&response);
        state.responses.push_back((response, bytes));
        state.queued_bytes += bytes;
        let total_bytes = self.total_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        state.is_paused = state.queued_bytes > QUEUE_BYTES_MAX && total_bytes > TOTAL_BYTES_MAX;
        let has_capacity = !state.is_paused;
        wake_owner(state);
        has_capacity
    }

    /// Whether the watcher is cancelled on the server until the queue has capacity.
    pub(crate) fn is_paused(&self) -> bool {
        self.state().is_paused
    }

    /// Ends the watch with this error, after the responses that are already in the queue.
    pub(crate) fn finish(&self, error: Error) {
        let mut state = self.state();
        if !state.has_ended && state.final_error.is_none() {
            state.final_error = Some(error);
        }
        wake_owner(state);
    }

    /// Ready when the server has created the watcher.
    pub(crate) fn poll_created(&self, context: &Context<'_>) -> Poll<Result<()>> {
        let mut state = self.state();
        if state.is_created {
            return Poll::Ready(Ok(()));
        }
        if let Some(error) = state.final_error.take() {
            state.has_ended = true;
            return Poll::Ready(Err(error));
        }
        state.waker = Some(context.waker().clone());
        Poll::Pending
    }

    /// Polls for the next response. `None` follows the last.
    pub(crate) fn poll_pop(&self, context: &Context<'_>) -> Poll<Option<Popped>> {
        let mut state = self.state();
        if let Some((response, bytes)) = state.responses.pop_front() {
            state.queued_bytes -= bytes;
            self.total_bytes.fetch_sub(bytes, Ordering::Relaxed);
            let should_resume = state.is_paused && state.queued_bytes <= QUEUE_BYTES_MAX / 2;
            state.is_paused &= !should_resume;
            return Poll::Ready(Some(Popped { response: Ok(response), should_resume }));
        }
        if let Some(error) = state.final_error.take() {
            state.has_ended = true;
            return Poll::Ready(Some(Popped { response: Err(error), should_resume: false }));
        }
        if state.has_ended {
            return Poll::Ready(None);
        }
        state.waker = Some(context.waker().clone());
        Poll::Pending
    }
}

/// Releases the lock, and wakes the owner of the watcher if it waits.
fn wake_owner(mut state: MutexGuard<'_, State>) {
    let waker = state.waker.take();
    drop(state);
    if let Some(waker) = waker {
        waker.wake();
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.total_bytes.fetch_sub(self.state().queued_bytes, Ordering::Relaxed);
    }
}

fn estimated_bytes(response: &WatchResponse) -> usize {
    let kvs = response.events.iter().flat_map(|event| event.kv.iter().chain(&event.prev_kv));
    let bytes: usize = kvs.map(|kv| kv.key.len() + kv.value.len()).sum();
    bytes + EVENT_BYTES * (1 + response.events.len())
}
