use std::path::Path;
use std::sync::mpsc::{Receiver, sync_channel};

use api::key_value::KeyValueRef;
use api::wire::Encode;
use metrics::Metrics;
use mvcc::watch::{Command, Create};
use mvcc::{Event, EventKind};
use platform::{MemDisk, OsClock};
use rpc::State;

use super::*;
use crate::threads::test_state;

/// Apply's side of a hub with one watcher of the key `k`, and the queue of the hub's thread.
fn watched(prev_kv: bool) -> (Watchers, Receiver<WatchInput>) {
    let (_, hub, _) = test_state::empty(MemDisk::new(), Path::new("db"), apply::Options::default());
    let is_watched = Arc::new(AtomicBool::new(false));
    let mut stage = WatchStage {
        hub,
        responses: Vec::new(),
        taken: 0,
        clock: OsClock::default(),
        state: Arc::new(State::new(1, 1, "3.7.5")),
        is_watched: Arc::clone(&is_watched),
        inboxes: Arc::new([]),
        metrics: Arc::new(Metrics::new()),
    };
    let create = Command::Create(Create { key: "k".into(), prev_kv, ..Create::default() });
    stage.run_turn([WatchInput::Commands(vec![create])].into_iter());
    let (queue, inputs) = sync_channel(8);
    (Watchers::new(queue, Arc::new(Mutex::new(stage)), is_watched), inputs)
}

/// Passes on a revision with so many events. Returns the revisions of the responses, if the hub has made them at once.
fn notify(watchers: &mut Watchers, revision: i64, events: usize) -> Option<Vec<i64>> {
    let kv = KeyValueRef::deleted(b"k", revision).encode_to_vec().into();
    let events = Arc::new(vec![Event { kind: EventKind::Delete, kv, prev_kv: None }; events]);
    let batch = Arc::new(EventBatch { revision, events, with_prev: false });
    let notified = watchers.notify(&mut vec![batch])?;
    Some(notified.responses().iter().map(|response| response.revision).collect())
}

#[test]
fn events_never_overtake_those_in_the_queue() {
    let (mut watchers, inputs) = watched(false);
    let stage = Arc::clone(&watchers.stage);
    assert_eq!(notify(&mut watchers, 2, 1), Some(vec![2]));
    assert!(inputs.try_recv().is_err(), "the thread is not woken");

    let busy_thread = stage.lock();
    assert_eq!(notify(&mut watchers, 3, 1), None);
    drop(busy_thread);
    let received = inputs.try_recv().expect("revision 3");
    assert_eq!(notify(&mut watchers, 4, 1), None, "the thread has not handled revision 3 yet");
    stage.lock().run_turn([received].into_iter().chain(inputs.try_iter()));
    assert_eq!(notify(&mut watchers, 5, 1), Some(vec![5]));

    assert_eq!(notify(&mut watchers, 6, NOTIFICATIONS_MAX + 1), None, "too long for apply");
    assert_eq!(notify(&mut watchers, 7, 1), None);
}

#[test]
fn the_thread_is_woken_for_a_watcher_that_falls_behind_and_for_new_users() {
    let (mut watchers, inputs) = watched(true);
    watchers.on_users_changed();
    watchers.stage.lock().run_turn(inputs.try_iter());
    assert_eq!(watchers.stage.lock().taken, 1);
    assert_eq!(notify(&mut watchers, 2, 1), Some(Vec::new()), "the event lacks the previous row");
    assert_eq!(inputs.try_iter().count(), 1);
}
