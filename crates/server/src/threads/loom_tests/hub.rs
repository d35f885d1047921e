//! Apply notifies the hub itself or through its queue, while the watch thread creates the first
//! watcher.

use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};

use backend::Backend;
use metrics::Metrics;
use mvcc::Store;
use mvcc::watch::{Command, Create, Hub};
use platform::{MemDisk, OsClock};
use rpc::{State, WatchInput};

use super::stage::{self, WatchStage};
use super::sync::{Mutex, Queue};
use super::watchers::Watchers;
use super::{model, spawn};

/// All schedules share the metrics, because creating them takes longer than a schedule.
static METRICS: LazyLock<Arc<Metrics>> = LazyLock::new(|| Arc::new(Metrics::new()));

/// Checks that a watcher of all revisions has got each event when the watch thread sleeps for good.
/// Apply's events lack the previous key-value pair, so with `prev_kv` each of them makes the
/// watcher fall behind.
fn check(puts: usize, prev_kv: bool) {
    model(4, move || {
        let (mut backend, _committer) =
            Backend::open(MemDisk::new(), "db".as_ref(), backend::Options::default())
                .expect("a database");
        let (mut store, _) = Store::restore(&mut backend).expect("a store");
        let stage = Arc::new(Mutex::new(WatchStage::new(
            Hub::new(mvcc::watch::Options::default(), store.reader()),
            OsClock::default(),
            Arc::new(State::new(1, 1, "3.7.5")),
            Arc::new([]),
            Arc::clone(&METRICS),
        )));
        let queue = Queue::new(1);
        let create = Create { key: "k".into(), start_revision: 2, prev_kv, ..Create::default() };
        queue.send(WatchInput::Commands(vec![Command::Create(create)])).expect("there is room");
        let is_watched = Arc::clone(&stage.lock().is_watched);
        let mut watchers = Watchers::new(Arc::clone(&queue), Arc::clone(&stage));
        let thread = {
            let queue = Arc::clone(&queue);
            let stage = Arc::clone(&stage);
            spawn(move || stage::run(&queue, &stage))
        };
        for _ in 0..puts {
            // Loom cannot see the store. This lets it order the put and the hub's first look at the
            // store in both ways.
            is_watched.load(Ordering::SeqCst);
            let mut txn = store.begin(&mut backend, false);
            txn.put(b"k", b"v", 0, false).expect("a put");
            watchers.notify(&mut vec![Arc::new(txn.finish().expect("an event"))]);
        }
        while watchers.has_unsent() {
            loom::thread::yield_now();
            watchers.notify(&mut Vec::new());
        }
        queue.close();
        thread.join().expect("no panic");
        // No response is acknowledged, so all events that were sent are pending.
        assert_eq!(stage.lock().hub.stats().pending_events, puts, "the watch thread sleeps");
    });
}

#[test]
fn the_first_watcher_gets_each_event() {
    check(3, false);
}

#[test]
fn a_watcher_that_falls_behind_catches_up() {
    check(2, true);
}
