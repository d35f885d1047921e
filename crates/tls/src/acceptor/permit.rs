//! Limits each thread to the CPU work of one handshake at a time, so that a connection storm does
//! not starve its other tasks.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

thread_local! {
    /// The handshake that holds the only permit may compute. It keeps the permit until the runtime
    /// has polled its sockets again.
    static PERMIT: Arc<Semaphore> = Arc::new(Semaphore::new(1));
}

/// A waker for a future that records the call and wakes the surrounding task.
#[derive(Default)]
struct WakeSignal {
    is_woken: AtomicBool,
    task: Mutex<Option<Waker>>,
}

impl Wake for WakeSignal {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        let task = self.task.lock().take();
        if let Some(task) = task {
            task.wake();
        }
    }
}

/// Runs `future`. Each poll waits for the thread's permit, and the future is polled again only
/// after it was woken.
pub(super) async fn run<T>(mut future: Pin<Box<impl Future<Output = T>>>) -> T {
    let signal = Arc::new(WakeSignal::default());
    let waker = Waker::from(Arc::clone(&signal));
    loop {
        let permits = PERMIT.with(Arc::clone);
        // The semaphore is never closed, so this does not fail.
        let permit = permits.acquire().await;
        signal.is_woken.store(false, Ordering::Release);
        let step = future.as_mut().poll(&mut Context::from_waker(&waker));
        tokio::task::yield_now().await;
        drop(permit);
        if let Poll::Ready(output) = step {
            return output;
        }
        std::future::poll_fn(|cx| {
            *signal.task.lock() = Some(cx.waker().clone());
            if signal.is_woken.load(Ordering::Acquire) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}
