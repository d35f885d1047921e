//! Waits for conditions. [`Wait`] returns an error on timeout, and [`eventually`] fails the test.

use std::thread;
use std::time::{Duration, Instant};

use crate::must;

/// The default timeout. A longer wait means a hang, however busy the machine is.
pub const PATIENCE: Duration = Duration::from_secs(120);
/// The polling interval.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Calls `poll` until it returns `true`, `Some` or `Ok`.
#[track_caller]
pub fn eventually<A: Attempt>(what: &str, poll: impl FnMut() -> A) -> A::Found {
    eventually_within(PATIENCE, what, poll)
}

/// Like [`eventually`], for a condition that a timeout of the product would also bring about after
/// `timeout`.
#[track_caller]
pub fn eventually_within<A: Attempt>(
    timeout: Duration,
    what: &str,
    poll: impl FnMut() -> A,
) -> A::Found {
    must(Wait::new(timeout).every(POLL_INTERVAL).until(what, poll))
}

/// Like [`eventually`], without blocking the thread.
#[cfg(feature = "tokio")]
pub async fn eventually_async<A: Attempt>(what: &str, poll: impl AsyncFnMut() -> A) -> A::Found {
    must(Wait::new(PATIENCE).every(POLL_INTERVAL).until_async(what, poll).await)
}

/// Awaits `future`, and fails the test if that takes longer than [`PATIENCE`] on tokio's clock.
#[cfg(feature = "tokio")]
pub async fn in_time<T>(what: &str, future: impl Future<Output = T>) -> T {
    let result = tokio::time::timeout(PATIENCE, future).await;
    must(result.map_err(|_| Wait::new(PATIENCE).failure(what, "")))
}

/// Calls `poll`, with pauses, until it returns something. After `timeout` the result is `None`.
pub fn wait_for<T>(
    timeout: Duration,
    interval: Duration,
    mut poll: impl FnMut() -> Option<T>,
) -> Option<T> {
    let deadline = Instant::now() + timeout;
    loop {
        let result = poll();
        if result.is_some() || Instant::now() > deadline {
            return result;
        }
        thread::sleep(interval);
    }
}

/// A timeout and a polling interval.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    timeout: Duration,
    interval: Duration,
}

impl Wait {
    pub const fn new(timeout: Duration) -> Self {
        Self { timeout, interval: Duration::from_millis(50) }
    }

    pub const fn every(self, interval: Duration) -> Self {
        Self { interval, ..self }
    }

    /// Calls `poll` until it succeeds. On timeout, the error contains the last reason.
    pub fn until<A: Attempt>(
        self,
        what: &str,
        mut poll: impl FnMut() -> A,
    ) -> Result<A::Found, String> {
        let mut last = String::new();
        let result = wait_for(self.timeout, self.interval, || {
            poll().result().map_err(|reason| last = reason).ok()
        });
        result.ok_or_else(|| self.failure(what, &last))
    }

    /// Like [`Wait::until`], without blocking the thread.
    #[cfg(feature = "tokio")]
    pub async fn until_async<A: Attempt>(
        self,
        what: &str,
        mut poll: impl AsyncFnMut() -> A,
    ) -> Result<A::Found, String> {
        let deadline = Instant::now() + self.timeout;
        loop {
            match poll().await.result() {
                Ok(value) => return Ok(value),
                Err(reason) if Instant::now() > deadline => return Err(self.failure(what, &reason)),
                Err(_) => {}
            }
            tokio::time::sleep(self.interval).await;
        }
    }

    fn failure(self, what: &str, reason: &str) -> String {
        let colon = if reason.is_empty() { "" } else { ": " };
        format!("waited {:?} in vain for {what}{colon}{reason}", self.timeout)
    }
}

/// The result of one check of a condition. Only a `Result` gives a reason for its failure.
pub trait Attempt {
    type Found;

    fn result(self) -> Result<Self::Found, String>;
}

impl<T> Attempt for Result<T, String> {
    type Found = T;

    fn result(self) -> Self {
        self
    }
}

impl<T> Attempt for Option<T> {
    type Found = T;

    fn result(self) -> Result<T, String> {
        self.ok_or_else(String::new)
    }
}

impl Attempt for bool {
    type Found = ();

    fn result(self) -> Result<(), String> {
        self.then_some(()).result()
    }
}
