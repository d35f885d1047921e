//! The list of connections that are readable or writable.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};

use parking_lot::Mutex;

/// The connections that were woken, by index. A waker must work on any thread, hence the lock, but
/// in practice only the reactor's own thread takes it.
#[derive(Debug, Default)]
pub(super) struct ReadyList {
    list: Mutex<List>,
}

#[derive(Debug, Default)]
struct List {
    entries: Vec<Arc<Entry>>,
    /// The reactor's waker, from when the reactor has emptied the list until the next connection is
    /// woken.
    reactor_waker: Option<Waker>,
}

#[derive(Debug)]
struct Entry {
    index: u32,
    ready_list: Arc<ReadyList>,
    is_scheduled: AtomicBool,
}

impl ReadyList {
    /// Moves all indexes into `out`. The next connection that is woken wakes `reactor_waker`.
    pub(super) fn take(&self, out: &mut Vec<u32>, reactor_waker: &Waker) {
        let mut list = self.list.lock();
        for entry in &list.entries {
            entry.is_scheduled.store(false, Ordering::Release);
            out.push(entry.index);
        }
        list.entries.clear();
        list.reactor_waker = Some(reactor_waker.clone());
    }
}

/// Creates the waker of the connection with this index.
pub(super) fn waker(ready: &Arc<ReadyList>, index: u32) -> Waker {
    let entry =
        Entry { index, ready_list: Arc::clone(ready), is_scheduled: AtomicBool::new(false) };
    Waker::from(Arc::new(entry))
}

impl Wake for Entry {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_scheduled.swap(true, Ordering::AcqRel) {
            return;
        }
        let reactor_waker = {
            let mut list = self.ready_list.list.lock();
            list.entries.push(Arc::clone(self));
            list.reactor_waker.take()
        };
        if let Some(reactor_waker) = reactor_waker {
            reactor_waker.wake();
        }
    }
}
