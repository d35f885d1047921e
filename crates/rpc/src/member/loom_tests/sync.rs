//! Loom's counterparts of the types in `member::sync`, and of a runtime's `block_on`.

use std::mem::ManuallyDrop;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

pub(super) use loom::sync::atomic::AtomicBool;
use loom::sync::{MutexGuard, Notify};

/// Loom's lock with the interface of `parking_lot`.
#[derive(Debug, Default)]
pub(super) struct Mutex<T>(loom::sync::Mutex<T>);

impl<T> Mutex<T> {
    pub(super) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().expect("no thread has panicked")
    }
}

/// Stands for no runtime. Tokio keeps the entered one in a thread-local, which all of loom's
/// threads would share.
#[derive(Clone)]
pub(super) struct Handle;

impl Handle {
    pub(super) fn current() -> Self {
        Self
    }

    pub(super) fn enter(&self) -> &Self {
        self
    }
}

/// Runs a future, and sleeps until it is woken. Unlike with loom's own function, a deadlock fails
/// only its test: dropping the future then would take a lock, panic again, and abort the process.
pub(super) fn block_on(future: impl Future<Output = ()>) {
    let sleeper = Arc::new(Sleeper(Notify::new()));
    let waker = Waker::from(Arc::clone(&sleeper));
    let mut future = ManuallyDrop::new(Box::pin(future));
    while future.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
        sleeper.0.wait();
    }
    drop(ManuallyDrop::into_inner(future));
}

struct Sleeper(Notify);

impl Wake for Sleeper {
    fn wake(self: Arc<Self>) {
        self.0.notify();
    }
}
