//! Limits the memory that the requests of all connections take together.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use slab::Slab;
use tokio::sync::Semaphore;
use tokio::task::AbortHandle;

use super::connection_state::{ConnectionState, RequestUsage};

/// The memory limit for all requests. Beyond it, the proxy sheds load by aborting some.
// DIFF(etcd): etcd's proxy has no such limit.
const REQUEST_BYTES_MAX: usize = 512 << 20;
/// The maximum bytes for decoded and copied reads and writes, of all connections. Further ones
/// wait.
const COPY_BYTES_MAX: usize = 128 << 20;
/// A request that holds less than this is aborted only if aborting all larger ones is not enough.
const SMALL_BYTES: usize = 64 << 10;

/// What the connections of a proxy hold for requests.
pub(super) struct MemoryLimiter {
    /// The sum of the request bytes of all connections.
    bytes: Cell<usize>,
    bytes_max: usize,
    /// Numbers the requests in the order in which they began to hold memory.
    last_seq: Cell<u64>,
    connections: RefCell<Slab<Weak<RefCell<ConnectionState>>>>,
    /// The task that was aborted last. Its memory is no longer counted, but is in use until the
    /// task is dropped.
    last_aborted: RefCell<Option<AbortHandle>>,
    /// Has a permit for each byte.
    pub(super) copy_semaphore: Arc<Semaphore>,
}

/// The order in which requests are aborted.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum AbortOrder {
    /// The oldest comes first, because an ordinary request does not hold much memory for long.
    Large { seq: u64 },
    /// Long-lived small requests, such as locks, are normal. The connection that holds the most
    /// memory comes first.
    Small { connection_bytes: Reverse<usize>, seq: Reverse<u64> },
}

impl Default for MemoryLimiter {
    fn default() -> Self {
        Self::new(REQUEST_BYTES_MAX)
    }
}

impl MemoryLimiter {
    fn new(bytes_max: usize) -> Self {
        Self {
            bytes: Cell::new(0),
            bytes_max,
            last_seq: Cell::new(0),
            connections: RefCell::default(),
            last_aborted: RefCell::default(),
            copy_semaphore: Arc::new(Semaphore::new(COPY_BYTES_MAX)),
        }
    }

    /// Adds a connection, and returns its key for [`Self::unregister`].
    pub(super) fn register(&self, connection: &Rc<RefCell<ConnectionState>>) -> usize {
        self.connections.borrow_mut().insert(Rc::downgrade(connection))
    }

    pub(super) fn unregister(&self, key: usize) {
        self.connections.borrow_mut().remove(key);
    }

    /// Updates the total after a request has changed its size.
    pub(super) fn update_total(&self, before: usize, after: usize) {
        self.bytes.set(self.bytes.get() + after - before);
    }

    pub(super) fn next_seq(&self) -> u64 {
        self.last_seq.replace(self.last_seq.get() + 1)
    }

    /// Whether the tasks of aborted requests still hold memory.
    pub(super) fn is_freeing(&self) -> bool {
        self.last_aborted.borrow().as_ref().is_some_and(|task| !task.is_finished())
    }

    /// Aborts requests if the memory limit is exceeded. It frees an eighth more than necessary,
    /// because it looks at all requests. No connection may be borrowed.
    pub(super) fn enforce(&self) {
        if self.bytes.get() <= self.bytes_max {
            return;
        }
        let connections: Vec<_> =
            self.connections.borrow().iter().filter_map(|(_, weak)| weak.upgrade()).collect();
        let mut ranked = Vec::new();
        for connection in &connections {
            let connection_state = connection.borrow();
            let connection_bytes = Reverse(connection_state.request_bytes());
            ranked.extend(connection_state.memory_usage().map(
                |RequestUsage { stream, seq, bytes }| match bytes {
                    SMALL_BYTES.. => (AbortOrder::Large { seq }, connection, stream),
                    _ => (
                        AbortOrder::Small { connection_bytes, seq: Reverse(seq) },
                        connection,
                        stream,
                    ),
                },
            ));
        }
        ranked.sort_unstable_by(|(left, ..), (right, ..)| left.cmp(right));
        for (_, connection, stream) in ranked {
            if self.bytes.get() <= self.bytes_max - self.bytes_max / 8 {
                return;
            }
            let cause = "grpc-proxy: the requests of all connections hold too much memory";
            self.last_aborted.replace(connection.borrow_mut().abort(stream, cause));
        }
    }
}

#[cfg(test)]
mod tests {
    use http2::StreamId;

    use super::*;
    use crate::grpc_proxy::connection_state::AbortMode;

    /// Opens a connection whose requests have received these numbers of bytes.
    fn connect(memory: &Rc<MemoryLimiter>, requests: &[usize]) -> Rc<RefCell<ConnectionState>> {
        let connection = Rc::new(RefCell::new(ConnectionState::new(u32::MAX, memory)));
        memory.register(&connection);
        for (stream, bytes) in (1..).step_by(2).map(StreamId).zip(requests) {
            let task = tokio::spawn(std::future::pending::<()>()).abort_handle();
            connection.borrow_mut().open(stream, task, AbortMode::Head, false);
            connection.borrow_mut().on_data(stream, &vec![0; *bytes], false);
            memory.enforce();
        }
        connection
    }

    #[tokio::test]
    async fn the_oldest_large_requests_are_aborted_first() {
        let memory = Rc::new(MemoryLimiter::new(1 << 20));
        let requests = [100, 400_000, 400_000, 400_000];
        let connections = requests.map(|bytes| connect(&memory, &[bytes]));
        assert_eq!(
            connections.map(|connection_state| connection_state.borrow().request_bytes()),
            [100, 0, 400_000, 400_000]
        );
        assert!(memory.is_freeing());
        testkit::eventually_async("the release of the memory", async || !memory.is_freeing()).await;
    }

    #[tokio::test]
    async fn small_requests_are_ended_on_the_connection_that_holds_the_most() {
        let memory = Rc::new(MemoryLimiter::new(1 << 20));
        let modest = connect(&memory, &[1000; 10]);
        let _greedy = connect(&memory, &[1000; 2000]);
        assert!(memory.bytes.get() <= 1 << 20);
        assert_eq!(modest.borrow().request_bytes(), 10_000);
    }
}
