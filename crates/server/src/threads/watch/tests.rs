use std::path::Path;
use std::sync::mpsc::{Receiver, sync_channel};

use api::key_value::KeyValueRef;
use api::wire::Encode;
use metrics::Metrics;
use mvcc::watch::{Command, Create};
use mvcc::{Event, EventBatch, EventKind};
use platform::{MemDisk, OsClock};
use rpc::{State, WatchInput, WatchQueue as _};

use super::unsent_events::UnsentEvents;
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
    stage.handle(WatchInput::Commands(vec![create]));
    stage.run_iteration(std::iter::empty());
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

    assert_eq!(
        notify(&mut watchers, 6, knobs::NOTIFICATIONS_MAX.get() + 1),
        None,
        "too long for apply"
    );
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

/// The reactors' side of the hub of [`watched`], with a queue of its own for one input.
fn requests(stage: &Arc<Mutex<WatchStage>>) -> (Requests, Receiver<WatchInput>) {
    let (queue, inputs) = sync_channel(1);
    (Requests::new(queue, Arc::clone(stage)), inputs)
}

fn creations(count: usize) -> WatchInput {
    let create = || Command::Create(Create { key: "k".into(), ..Create::default() });
    WatchInput::Commands(std::iter::repeat_with(create).take(count).collect())
}

fn watcher_count(stage: &Mutex<WatchStage>) -> usize {
    stage.lock().hub.stats().watchers
}

#[test]
fn commands_never_overtake_those_in_the_queue() {
    let (_watchers, stage, _) = watched(false);
    let (requests, inputs) = requests(&stage);
    requests.try_send(creations(1)).expect("the hub is idle");
    assert_eq!(watcher_count(&stage), 2);
    assert!(inputs.try_recv().is_err(), "the thread is not woken");

    let busy_thread = stage.lock();
    requests.try_send(creations(1)).expect("there is room");
    drop(busy_thread);
    assert!(requests.try_send(creations(1)).is_err(), "the queue is full");
    let received = inputs.try_recv().expect("the second batch");
    requests.try_send(creations(1)).expect("there is room");
    assert_eq!(watcher_count(&stage), 2, "the thread has not handled the second batch yet");
    stage.lock().run_iteration([received].into_iter().chain(inputs.try_iter()));
    requests.try_send(creations(1)).expect("the hub is idle");
    assert_eq!(watcher_count(&stage), 5);
}

#[test]
fn commands_never_overtake_a_snapshot() {
    let (mut watchers, stage, from_apply) = watched(false);
    let (requests, inputs) = requests(&stage);
    let (applier, ..) =
        test_state::empty(MemDisk::new(), Path::new("db"), apply::Options::default());
    watchers.restore(applier.reader());
    requests.try_send(creations(1)).expect("there is room");
    assert_eq!(watcher_count(&stage), 1);
    stage.lock().run_iteration(from_apply.try_iter().chain(inputs.try_iter()));
    requests.try_send(creations(1)).expect("the hub is idle");
    assert_eq!(watcher_count(&stage), 3);
}

#[test]
fn slow_commands_are_left_to_the_thread() {
    let (_watchers, stage, _) = watched(false);
    let (requests, inputs) = requests(&stage);
    let close = WatchInput::Commands(vec![Command::Close { stream: 0 }]);
    for input in [
        creations(knobs::VISITED_WATCHERS_MAX.get().max(knobs::INLINE_COMMANDS_MAX.get() + 1)),
        close,
    ] {
        let before = watcher_count(&stage);
        requests.try_send(input).expect("there is room");
        assert_eq!(watcher_count(&stage), before);
        stage.lock().run_iteration(inputs.try_iter());
        assert_ne!(watcher_count(&stage), before);
    }
}

#[test]
fn the_thread_is_woken_for_a_new_watcher_that_is_behind_or_needs_a_timer() {
    for (start_revision, progress_notify) in [(1, false), (0, true)] {
        let (_watchers, stage, _) = watched(false);
        let (requests, inputs) = requests(&stage);
        let create =
            Create { key: "k".into(), start_revision, progress_notify, ..Create::default() };
        requests.try_send(WatchInput::Commands(vec![Command::Create(create)])).expect("it is idle");
        assert_eq!(watcher_count(&stage), 2);
        assert_eq!(inputs.try_iter().count(), 1);
    }
}
