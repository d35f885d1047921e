use std::path::Path;
use std::sync::mpsc::{Receiver, sync_channel};

use api::key_value::KeyValueRef;
use api::wire::Encode;
use metrics::Metrics;
use mvcc::watch::{Command, Create};
use mvcc::{Event, EventBatch, EventKind};
use platform::{MemDisk, OsClock};
use rpc::State;

use super::unsent_events::UnsentEvents;
use super::watchers::NOTIFICATIONS_MAX;
use super::*;
use crate::shared::queues::UNSENT_EVENT_BYTES_MAX;
use crate::threads::test_state;

/// Apply's side of a hub with one watcher of the key `k`, the hub's stage, and the queue of its
/// thread.
fn watched(prev_kv: bool) -> (Watchers, Arc<Mutex<WatchStage>>, Receiver<WatchInput>) {
    let (_, hub, _) = test_state::empty(MemDisk::new(), Path::new("db"), apply::Options::default());
    let state = Arc::new(State::new(1, 1, "3.7.5"));
    let metrics = Arc::new(Metrics::new());
    let mut stage = WatchStage::new(hub, OsClock::default(), state, Arc::new([]), metrics);
    let create = Command::Create(Create { key: "k".into(), prev_kv, ..Create::default() });
    stage.run_iteration([WatchInput::Commands(vec![create])].into_iter());
    let (queue, inputs) = sync_channel(8);
    let stage = Arc::new(Mutex::new(stage));
    (Watchers::new(queue, Arc::clone(&stage)), stage, inputs)
}

/// Passes on a revision with so many events. Returns the revisions of the responses, if the hub has
/// made them at once.
fn notify(watchers: &mut Watchers, revision: i64, events: usize) -> Option<Vec<i64>> {
    let kv = KeyValueRef::deleted(b"k", revision).encode_to_vec().into();
    let events = Arc::new(vec![Event { kind: EventKind::Delete, kv, prev_kv: None }; events]);
    let batch = Arc::new(EventBatch { revision, events, with_prev: false });
    let notified = watchers.notify(&mut vec![batch])?;
    Some(notified.responses().iter().map(|response| response.revision).collect())
}

#[test]
fn events_never_overtake_those_in_the_queue() {
    let (mut watchers, stage, inputs) = watched(false);
    assert_eq!(notify(&mut watchers, 2, 1), Some(vec![2]));
    assert!(inputs.try_recv().is_err(), "the thread is not woken");

    let busy_thread = stage.lock();
    assert_eq!(notify(&mut watchers, 3, 1), None);
    drop(busy_thread);
    let received = inputs.try_recv().expect("revision 3");
    assert_eq!(notify(&mut watchers, 4, 1), None, "the thread has not handled revision 3 yet");
    stage.lock().run_iteration([received].into_iter().chain(inputs.try_iter()));
    assert_eq!(notify(&mut watchers, 5, 1), Some(vec![5]));

    assert_eq!(notify(&mut watchers, 6, NOTIFICATIONS_MAX + 1), None, "too long for apply");
    assert_eq!(notify(&mut watchers, 7, 1), None);
}

#[test]
fn the_thread_is_woken_for_a_watcher_that_falls_behind_and_for_new_users() {
    let (mut watchers, stage, inputs) = watched(true);
    watchers.on_users_changed();
    stage.lock().run_iteration(inputs.try_iter());
    assert_eq!(stage.lock().dequeued_inputs, 1);
    assert_eq!(notify(&mut watchers, 2, 1), Some(Vec::new()), "the event lacks the previous row");
    assert_eq!(inputs.try_iter().count(), 1);
}

#[test]
fn events_wait_for_a_full_queue_up_to_the_limit() {
    let kv = bytes::Bytes::from(vec![0; UNSENT_EVENT_BYTES_MAX / 4]);
    let event = Event { kind: EventKind::Put, kv, prev_kv: None };
    let events = Arc::new(vec![event]);
    for (last, expected) in [(4, &[2, 3, 4][..]), (6, &[5, 6])] {
        let (watch, inputs) = sync_channel(1);
        let mut unsent = UnsentEvents::default();
        for revision in 1..=last {
            let batch = EventBatch { revision, events: Arc::clone(&events), with_prev: false };
            unsent.append(&mut vec![Arc::new(batch)]);
            unsent.send(&watch);
        }
        inputs.try_recv().expect("the first revision");
        unsent.send(&watch);
        let Ok(WatchInput::Events(batches)) = inputs.try_recv() else { panic!("no events") };
        assert_eq!(batches.iter().map(|batch| batch.revision).collect::<Vec<_>>(), expected);
        assert!(unsent.is_empty());
    }
}
