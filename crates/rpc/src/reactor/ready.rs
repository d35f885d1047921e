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
    reactor: Option<Waker>,
}

#[derive(Debug)]
struct Entry {
    index: u32,
    ready: Arc<ReadyList>,
    is_listed: AtomicBool,
}

impl ReadyList {
    /// Moves all indexes into `into`. The next connection that is woken wakes `reactor`.
    pub(super) fn take(&self, into: &mut Vec<u32>, reactor: &Waker) {
        let mut list = self.list.lock();
        for entry in &list.entries {
            entry.is_listed.store(false, Ordering::Release);
            into.push(entry.index);
        }
        list.entries.clear();
        list.reactor = Some(reactor.clone());
    }
}

/// Creates the waker of the connection with this index.
pub(super) fn waker(ready: &Arc<ReadyList>, index: u32) -> Waker {
    let entry = Entry { index, ready: Arc::clone(ready), is_listed: AtomicBool::new(false) };
    Waker::from(Arc::new(entry))
}

impl Wake for Entry {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_listed.swap(true, Ordering::AcqRel) {
            return;
        }
        let reactor = {
            let mut list = self.ready.list.lock();
            list.entries.push(Arc::clone(self));
            list.reactor.take()
        };
        if let Some(reactor) = reactor {
            reactor.wake();
        }
    }
}
