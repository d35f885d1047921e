//! Wall-clock timestamps and durations.

use std::time::{Duration, Instant};

use jiff::tz::TimeZone;
use jiff::{Span, SpanRelativeTo, Timestamp};

use crate::{Error, Result};

/// A time, in nanoseconds since the Unix epoch.
pub type Nanos = i64;

/// Reads the wall clock.
#[must_use]
pub fn now() -> Nanos {
    nanos_of(Timestamp::now())
}

/// A wall clock that ignores forward jumps.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SteadyClock {
    wall: Nanos,
    monotonic: Instant,
}

impl SteadyClock {
    pub(crate) fn start() -> Self {
        Self { wall: now(), monotonic: Instant::now() }
    }

    pub(crate) fn now(self) -> Nanos {
        self.at(now(), self.monotonic.elapsed())
    }

    fn at(self, wall: Nanos, elapsed: Duration) -> Nanos {
        let elapsed = elapsed.as_nanos().try_into().unwrap_or(Nanos::MAX);
        wall.min(self.wall.saturating_add(elapsed))
    }
}

/// Formats a time as in RFC 3339, in UTC. Nothing is rounded, so the string names exactly this
/// point.
#[must_use]
pub fn format_time(time: Nanos) -> String {
    format!("{:.9}", Timestamp::UNIX_EPOCH + jiff::SignedDuration::from_nanos(time))
}

/// Returns a message that a time is in the future, in the local time zone; `None` if it is not.
#[must_use]
pub fn describe_future(time: Nanos) -> Option<String> {
    let local = |time| {
        let time = Timestamp::UNIX_EPOCH + jiff::SignedDuration::from_nanos(time);
        gotext::rfc3339(time, &TimeZone::system())
    };
    let now = now();
    if time <= now {
        return None;
    }
    Some(format!("{} is in the future: it is now {}", local(time), local(now)))
}

/// Parses a duration such as `90s`, `1h30m`, `7d` or `2 weeks`. A day has 24 hours.
pub fn parse_age(text: &str) -> Result<Duration> {
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    let span = text.trim().parse::<Span>().ok();
    let age = span.and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()).ok());
    age.and_then(|age| age.try_into().ok()).ok_or_else(|| {
        Error::Rejected(format!("{text:?} is not a duration such as 90s, 1h30m or 7d"))
    })
}

pub(crate) fn nanos_of(time: Timestamp) -> Nanos {
    time.as_nanosecond().max(0).try_into().unwrap_or(Nanos::MAX)
}

pub(crate) fn before(time: Nanos, age: Duration) -> Nanos {
    time.saturating_sub(age.as_nanos().try_into().unwrap_or(Nanos::MAX))
}

/// The time from `start` to `end`; zero if `end` comes first.
pub(crate) fn between(start: Nanos, end: Nanos) -> Duration {
    Duration::from_nanos(end.saturating_sub(start).try_into().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_steady_clock_goes_back_with_the_wall_clock_but_not_ahead() {
        let clock = SteadyClock { wall: 100, monotonic: Instant::now() };
        let times = [50, 110, 1 << 60].map(|wall| clock.at(wall, Duration::from_nanos(10)));
        assert_eq!(times, [50, 110, 110]);
    }
}
