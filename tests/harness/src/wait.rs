//! Waits for conditions, and says in the error what has not come about.

use std::time::{Duration, Instant};

use crate::wait_for;

/// How long to wait for a condition, and the pause between two checks of it.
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

    /// Calls `look` until it succeeds. At the end of the time limit, the error contains the last reason.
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
