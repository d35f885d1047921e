//! Monotonic and wall clocks.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A clock, from which `server` and the simulator read the time to pass it to the core
/// as an argument.
///
/// A clock must implement [`Clock::monotonic`] and [`Clock::unix_time`], or their former names. The
/// compiler does not check this: each name calls the other by default, so that clocks and callers
/// may use either.
pub trait Clock: Clone + std::fmt::Debug + Send + Sync + 'static {
    /// Time since an origin of the clock's choice; never goes back.
    #[expect(deprecated, reason = "a clock may implement only the former name")]
    fn monotonic(&self) -> Duration {
        self.now_mono()
    }

    /// Time since the Unix epoch; may jump.
    #[expect(deprecated, reason = "a clock may implement only the former name")]
    fn unix_time(&self) -> Duration {
        self.now_wall()
    }

    /// The former name of [`Clock::monotonic`].
    #[deprecated(note = "renamed to `monotonic`")]
    fn now_mono(&self) -> Duration {
        self.monotonic()
    }

    /// The former name of [`Clock::unix_time`].
    #[deprecated(note = "renamed to `unix_time`")]
    fn now_wall(&self) -> Duration {
        self.unix_time()
    }
}

/// The operating system's clocks.
#[derive(Clone, Copy, Debug)]
pub struct OsClock {
    origin: Instant,
}

impl OsClock {
    /// A clock whose monotonic origin is now.
    #[must_use]
    pub fn new() -> Self {
        Self { origin: Instant::now() }
    }
}

impl Default for OsClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for OsClock {
    fn monotonic(&self) -> Duration {
        self.origin.elapsed()
    }

    fn unix_time(&self) -> Duration {
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
    }
}

/// The time since the machine was started. Unlike [`Instant`], it includes the time in which the
/// machine was suspended.
#[cfg(unix)]
#[must_use]
pub fn uptime() -> Duration {
    use rustix::time::ClockId;
    #[cfg(target_os = "linux")]
    if let Some(time) = read_clock(ClockId::Boottime) {
        return time;
    }
    // On macOS this clock goes on during sleep.
    read_clock(ClockId::Monotonic).unwrap_or_default()
}

/// `None` if the kernel lacks the clock or a sandbox rejects it. rustix's `clock_gettime` would
/// panic then.
#[cfg(unix)]
pub(crate) fn read_clock(id: rustix::time::ClockId) -> Option<Duration> {
    use rustix::time::{DynamicClockId, clock_gettime_dynamic};
    clock_gettime_dynamic(DynamicClockId::Known(id)).ok()?.try_into().ok()
}

/// The time since the machine was started, including the time in which it was suspended.
#[cfg(windows)]
#[must_use]
pub fn uptime() -> Duration {
    // SAFETY: the function has no preconditions.
    Duration::from_millis(unsafe {
        windows_sys::Win32::System::SystemInformation::GetTickCount64()
    })
}

#[cfg(test)]
mod tests {
    use super::{Clock, Duration};

    #[derive(Clone, Debug)]
    struct WithFormerNames;

    impl Clock for WithFormerNames {
        fn now_mono(&self) -> Duration {
            Duration::from_secs(1)
        }

        fn now_wall(&self) -> Duration {
            Duration::from_secs(2)
        }
    }

    #[test]
    fn a_clock_that_implements_the_deprecated_methods_supports_the_new_ones() {
        assert_eq!(WithFormerNames.monotonic(), Duration::from_secs(1));
        assert_eq!(WithFormerNames.unix_time(), Duration::from_secs(2));
    }
}
