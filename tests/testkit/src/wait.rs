//! Waits for conditions.

use std::thread;
use std::time::{Duration, Instant};

/// A wait that takes longer than this hangs, however busy the machine is.
pub const PATIENCE: Duration = Duration::from_secs(120);
/// The pause between two checks of a condition.
pub(crate) const PAUSE: Duration = Duration::from_millis(10);

/// Calls `look` until it returns something.
#[track_caller]
pub fn eventually<T>(what: &str, look: impl FnMut() -> Option<T>) -> T {
    eventually_within(PATIENCE, what, look)
}

/// Like [`eventually`], for a condition that a timeout of the product would also bring about after `limit`.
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
