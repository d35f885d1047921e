//! Apply's non-blocking interface to the watch hub.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mvcc::EventBatch;
use mvcc::watch::Response;
use platform::Clock;
use rpc::WatchInput;

use super::stage::WatchStage;
use super::sync::{AtomicBool, Mutex, MutexGuard, SyncSender};
use super::unsent_events::UnsentEvents;

/// Passes apply's events to the hub, in order: inline if that is cheap, and otherwise through the
/// queue of its thread.
pub(crate) struct Watchers {
    queue: SyncSender<WatchInput>,
    /// How many inputs apply has put into the queue.
    queued_inputs: u64,
    unsent: UnsentEvents,
    stage: Arc<Mutex<WatchStage>>,
    is_watched: Arc<AtomicBool>,
}

/// The hub's responses to events. Dropping this delivers them, and lets the hub's thread go on.
pub(crate) struct Notified<'a> {
    stage: MutexGuard<'a, WatchStage>,
    started_at: Duration,
}

impl Watchers {
    pub(super) fn new(queue: SyncSender<WatchInput>, stage: Arc<Mutex<WatchStage>>) -> Self {
        let is_watched = Arc::clone(&stage.lock().is_watched);
        Self { queue, queued_inputs: 0, unsent: UnsentEvents::default(), stage, is_watched }
    }

    /// Whether events wait for capacity in the queue. [`Watchers::notify`] offers them again.
    pub(crate) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Takes new events. Returns the responses to them, unless they are left to the hub's thread.
    pub(crate) fn notify(&mut self, events: &mut Vec<Arc<EventBatch>>) -> Option<Notified<'_>> {
        // The store has the revision of these events already, and a hub that gets its first stream
        // starts from there.
        if !self.is_watched.load(Ordering::SeqCst) {
            events.clear();
            self.unsent.clear();
            return None;
        }
        if self.unsent.is_empty() {
            if events.is_empty() {
                return None;
            }
            if let Some(mut stage) = self.stage.try_lock()
                && stage.dequeued_inputs == self.queued_inputs
                && is_cheap_enough(&stage, events)
            {
                let started_at = stage.clock.monotonic();
                stage.handle(WatchInput::Events(std::mem::take(events)));
                if stage.hub.has_work() {
                    // A watcher has fallen behind.
                    wake(&self.queue, &mut self.queued_inputs);
                }
                return Some(Notified { stage, started_at });
            }
        }
        self.unsent.append(events);
        self.queued_inputs += u64::from(self.unsent.send(&self.queue));
        None
    }

    /// Makes the hub reload the RBAC state that apply has published.
    pub(crate) fn on_users_changed(&mut self) {
        wake(&self.queue, &mut self.queued_inputs);
    }

    /// Gives the hub the reader of a snapshot that has replaced the state.
    pub(crate) fn restore(&mut self, reader: mvcc::Reader) {
        self.stage.lock().pending_restores += 1;
        self.queued_inputs += u64::from(self.queue.send(WatchInput::Restored(reader)).is_ok());
    }
}

/// Wakes the hub's thread. If the queue is full, it runs anyway.
fn wake(queue: &SyncSender<WatchInput>, queued: &mut u64) {
    *queued += u64::from(queue.try_send(WatchInput::Events(Vec::new())).is_ok());
}

fn is_cheap_enough(stage: &WatchStage, batches: &[Arc<EventBatch>]) -> bool {
    #[cfg(feature = "failpoints")]
    if failpoints::points::beforeSendWatchResponse.is_set() {
        return false;
    }
    let events: usize = batches.iter().map(|batch| batch.events.len()).sum();
    events.saturating_mul(stage.hub.stats().watchers.max(1)) <= knobs::NOTIFICATIONS_MAX.get()
}

impl Notified<'_> {
    pub(crate) fn responses(&self) -> &[Response] {
        &self.stage.responses
    }
}

impl Drop for Notified<'_> {
    fn drop(&mut self) {
        self.stage.send_responses(self.started_at);
    }
}
