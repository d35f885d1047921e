//! Loom's counterparts of the types in `shared::sync`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{RecvTimeoutError, SendError, TryRecvError, TrySendError};
use std::time::Duration;

use loom::sync::Condvar;
pub(super) use loom::sync::MutexGuard;

pub(super) type AtomicBool = Atomic<bool>;
pub(super) type AtomicU64 = Atomic<u64>;
pub(super) type Receiver<T> = Arc<Queue<T>>;
pub(super) type SyncSender<T> = Arc<Queue<T>>;

/// Loom's lock with the interface of `parking_lot`.
#[derive(Debug, Default)]
pub(super) struct Mutex<T>(loom::sync::Mutex<T>);

impl<T> Mutex<T> {
    pub(super) fn new(value: T) -> Self {
        Self(loom::sync::Mutex::new(value))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().expect("no thread has panicked")
    }

    pub(super) fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        self.0.try_lock().ok()
    }
}

/// An atomic that allows only `SeqCst`, with which it behaves like a value under a lock.
///
/// In both protocols, each side writes one variable and then reads another, which needs that
/// ordering. Loom's own atomics treat it as `AcqRel`, and would report lost wake-ups that cannot
/// happen.
#[derive(Debug, Default)]
pub(super) struct Atomic<T>(Mutex<T>);

impl<T: Copy> Atomic<T> {
    pub(super) fn load(&self, order: Ordering) -> T {
        *self.access(order)
    }

    pub(super) fn store(&self, value: T, order: Ordering) {
        *self.access(order) = value;
    }

    pub(super) fn swap(&self, value: T, order: Ordering) -> T {
        std::mem::replace(&mut self.access(order), value)
    }

    fn access(&self, order: Ordering) -> MutexGuard<'_, T> {
        assert_eq!(order, Ordering::SeqCst, "a load could overtake the store before it");
        self.0.lock()
    }
}

/// Both ends of a bounded channel. Loom's own has neither a bound nor timeouts.
pub(super) struct Queue<T> {
    state: Mutex<State<T>>,
    changed: Condvar,
    bound: usize,
}

struct State<T> {
    items: VecDeque<T>,
    is_closed: bool,
}

impl<T> Queue<T> {
    pub(super) fn new(bound: usize) -> Arc<Self> {
        let state = Mutex::new(State { items: VecDeque::new(), is_closed: false });
        Arc::new(Self { state, changed: Condvar::new(), bound })
    }

    pub(super) fn try_send(&self, item: T) -> Result<(), TrySendError<T>> {
        let mut state = self.state.lock();
        if state.items.len() == self.bound {
            return Err(TrySendError::Full(item));
        }
        state.items.push_back(item);
        self.changed.notify_all();
        Ok(())
    }

    pub(super) fn send(&self, mut item: T) -> Result<(), SendError<T>> {
        while let Err(TrySendError::Full(unsent)) = self.try_send(item) {
            item = unsent;
            loom::thread::yield_now();
        }
        Ok(())
    }

    pub(super) fn try_recv(&self) -> Result<T, TryRecvError> {
        self.state.lock().items.pop_front().ok_or(TryRecvError::Empty)
    }

    /// Sleeps until there is an item or the queue is closed, unless `timeout` is zero.
    pub(super) fn recv_timeout(&self, timeout: Duration) -> Result<T, RecvTimeoutError> {
        let mut state = self.state.lock();
        loop {
            match state.items.pop_front() {
                Some(item) => return Ok(item),
                None if timeout.is_zero() => return Err(RecvTimeoutError::Timeout),
                None if state.is_closed => return Err(RecvTimeoutError::Disconnected),
                None => state = self.changed.wait(state).expect("no thread has panicked"),
            }
        }
    }

    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        self.changed.notify_all();
    }
}
