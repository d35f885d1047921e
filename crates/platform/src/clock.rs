//! Monotonic and wall clocks.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A clock, from which `server` and the simulator read the time to pass it to the core
/// as an argument.
pub trait Clock: Clone + std::fmt::Debug + Send + Sync + 'static {
    /// Time since an origin of the clock's choice; never goes back.
    fn monotonic(&self) -> Duration;
    /// Time since the Unix epoch; may jump.
    fn unix_time(&self) -> Duration;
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
