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
pub fn eventually_within<T>(limit: Duration, what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + limit;
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < deadline, "waited in vain: {what}");
        thread::sleep(PAUSE);
    }
}
