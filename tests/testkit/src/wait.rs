//! Waits for conditions. [`Wait`] returns an error on timeout, and [`eventually`] fails the test.

use std::thread;
use std::time::{Duration, Instant};

/// The default timeout. A longer wait means a hang, however busy the machine is.
pub const PATIENCE: Duration = Duration::from_secs(120);
/// The polling interval.
pub(crate) const PAUSE: Duration = Duration::from_millis(10);

/// Calls `look` until it returns something.
#[track_caller]
pub fn eventually<T>(what: &str, look: impl FnMut() -> Option<T>) -> T {
    eventually_within(PATIENCE, what, look)
}

/// Like [`eventually`], for a condition that a timeout of the product would also bring about after
/// `limit`.
#[track_caller]
pub fn eventually_within<T>(limit: Duration, what: &str, look: impl FnMut() -> Option<T>) -> T {
    let Some(found) = wait_for(limit, PAUSE, look) else { panic!("waited in vain: {what}") };
    found
}

/// Calls `look`, with pauses, until it returns something. After `limit` the result is `None`.
pub fn wait_for<T>(
    limit: Duration,
    pause: Duration,
    mut look: impl FnMut() -> Option<T>,
) -> Option<T> {
    let deadline = Instant::now() + limit;
    loop {
        let found = look();
        if found.is_some() || Instant::now() > deadline {
            return found;
        }
        thread::sleep(pause);
    }
}

/// A timeout and a polling interval.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    limit: Duration,
    pause: Duration,
}

impl Wait {
    pub const fn new(limit: Duration) -> Self {
        Self { limit, pause: Duration::from_millis(50) }
    }

    pub const fn every(self, pause: Duration) -> Self {
        Self { pause, ..self }
    }

    /// Calls `look` until it succeeds. On timeout, the error contains the last reason.
    pub fn until<A: Attempt>(
        self,
        what: &str,
        mut look: impl FnMut() -> A,
    ) -> Result<A::Found, String> {
        let mut last = String::new();
        let found =
            wait_for(self.limit, self.pause, || look().result().map_err(|why| last = why).ok());
        found.ok_or_else(|| self.failure(what, &last))
    }

    /// Like [`Wait::until`], without blocking the thread.
    #[cfg(feature = "tokio")]
    pub async fn until_async<A: Attempt>(
        self,
        what: &str,
        mut look: impl AsyncFnMut() -> A,
    ) -> Result<A::Found, String> {
        let deadline = Instant::now() + self.limit;
        loop {
            match look().await.result() {
                Ok(found) => return Ok(found),
                Err(why) if Instant::now() > deadline => return Err(self.failure(what, &why)),
                Err(_) => {}
            }
            tokio::time::sleep(self.pause).await;
        }
    }

    fn failure(self, what: &str, why: &str) -> String {
        let colon = if why.is_empty() { "" } else { ": " };
        format!("waited {:?} in vain for {what}{colon}{why}", self.limit)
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
