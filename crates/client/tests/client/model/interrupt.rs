//! Drops a future at a chosen `await`.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use tokio::sync::Notify;

/// Runs a future, and drops it at this point. Returns `None` if it was not ready before.
///
/// Each `await` that suspends the future has two points. At point `2 * n`, it has just been
/// suspended at the one with the index `n`. At point `2 * n + 1`, it has been woken there, so that
/// what it waits for has happened, but it does not learn of that.
pub(crate) async fn drop_at<F: IntoFuture>(point: usize, future: F) -> Option<F::Output> {
    let mut future = pin!(future.into_future());
    // With a waker of its own, other futures of the same task cause no polls.
    let wakeup = Arc::new(Wakeup::default());
    let waker = Waker::from(Arc::clone(&wakeup));
    for index in 0..=point / 2 {
        let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
        if let Poll::Ready(output) = polled {
            return Some(output);
        }
        if point > 2 * index {
            wakeup.0.notified().await;
        }
    }
    None
}

#[derive(Default)]
struct Wakeup(Notify);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}
