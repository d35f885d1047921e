//! Hedged requests. A member that hangs keeps its connections open, so an RPC to it neither
//! succeeds nor fails. A request that is safe to repeat is therefore also sent to another member.
//! The earlier attempts keep running, since their members may only be slow.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

/// How long a request waits for a response before it is hedged. The shortest TTL is two seconds.
pub(crate) const HEDGE_DELAY: Duration = Duration::from_millis(500);

/// Waits until an attempt completes, removes it, and returns its index and its output. Without
/// attempts, it waits forever. This function is cancel safe.
pub(crate) async fn first_completed<F: Future>(
    attempts: &mut Vec<Pin<Box<F>>>,
) -> (usize, F::Output) {
    let (index, output) = poll_fn(|context| {
        for (index, attempt) in attempts.iter_mut().enumerate() {
            if let Poll::Ready(output) = attempt.as_mut().poll(context) {
                return Poll::Ready((index, output));
            }
        }
        Poll::Pending
    })
    .await;
    drop(attempts.remove(index));
    (index, output)
}

/// Starts attempts until one of them completes. The delay doubles, which limits the load on a
/// cluster that is slow.
pub(crate) async fn hedged<F: Future>(start: impl Fn() -> F) -> F::Output {
    let mut attempts = Vec::new();
    let mut delay = HEDGE_DELAY;
    loop {
        attempts.push(Box::pin(start()));
        if let Ok((_, output)) = tokio::time::timeout(delay, first_completed(&mut attempts)).await {
            return output;
        }
        delay = delay.saturating_mul(2);
    }
}
