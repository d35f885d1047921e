//! Timeouts that detect an unresponsive peer, and so must not count the time for which this process
//! was suspended.
//!
//! After SIGSTOP or a debugger, timers fire before the runtime has polled the sockets. A timeout
//! therefore runs in steps, each of which begins when the process has noticed the end of the last.
//! A pause of any length uses up only one of them.

use std::time::Duration;

use tokio::time::error::Elapsed;
use tokio::time::timeout;

/// The number of steps of a timeout.
pub const TIMEOUT_STEPS: u32 = 5;

/// Like [`tokio::time::timeout`], but a pause of this process counts as at most a fifth of
/// `time_limit`.
///
/// # Errors
/// If `work` has not finished in time.
pub async fn timeout_awake<F: Future>(time_limit: Duration, work: F) -> Result<F::Output, Elapsed> {
    let step = time_limit / TIMEOUT_STEPS;
    let mut work = std::pin::pin!(work);
    for _ in 1..TIMEOUT_STEPS {
        if let Ok(output) = timeout(step, &mut work).await {
            return Ok(output);
        }
    }
    timeout(step, work).await
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, advance};

    use super::*;

    const LIMIT: Duration = Duration::from_secs(10);

    #[tokio::test(start_paused = true)]
    async fn an_unresponsive_peer_times_out_at_the_limit() {
        let started_at = Instant::now();
        assert!(timeout_awake(LIMIT, std::future::pending::<()>()).await.is_err());
        assert_eq!(started_at.elapsed(), LIMIT);
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_after_a_long_pause_is_in_time() {
        let (sender, answer) = tokio::sync::oneshot::channel();
        let other_side = async {
            advance(100 * LIMIT).await;
            tokio::time::sleep(LIMIT / 2).await;
            sender.send(())
        };
        let (result, _) = tokio::join!(biased; timeout_awake(LIMIT, answer), other_side);
        assert!(result.is_ok());
    }
}
