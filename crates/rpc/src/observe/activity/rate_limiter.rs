//! Rate-limits the lines about requests that changed nothing. Any client can cause those, so
//! without a limit it could rotate the record of the writes out of the files. Requests beyond the
//! limit are counted, and the counts are logged.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::Code;

/// The burst size of each class's token bucket, in bytes of log lines.
const BURST_BYTES: u32 = 128 << 10;
/// The time to refill one byte: 32 bytes per second.
const REFILL_TIME_PER_BYTE: Duration = Duration::from_micros(31_250);
/// The maximum number of request kinds that a summary distinguishes.
const KINDS_MAX: usize = 16;
/// While lines are suppressed, the interval between summaries doubles from this minimum up to the
/// maximum.
const SUMMARY_INTERVAL_MIN: Duration = Duration::from_secs(1);
const SUMMARY_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// A class of lines that share a token bucket. A flood in one class does not suppress the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RateLimitClass {
    AnonymousFailure,
    UserFailure,
    /// Reads without a user while authentication is on, such as health checks.
    AnonymousRead,
    /// Writes whose outcome this member does not know yet.
    UnknownOutcome,
}

impl RateLimitClass {
    pub(super) fn for_failure(user: Option<&Arc<str>>) -> Self {
        if user.is_some() { Self::UserFailure } else { Self::AnonymousFailure }
    }
}

/// Requests that a summary counts together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RequestKind {
    pub(super) method: &'static str,
    pub(super) host: String,
    pub(super) user: Option<Arc<str>>,
    pub(super) result: Code,
    pub(super) is_outcome_unknown: bool,
}

/// The requests whose lines were suppressed since the last summary.
#[derive(Debug, Default)]
pub(super) struct Suppressed {
    pub(super) total: u64,
    /// The first [`KINDS_MAX`] kinds, with their counts.
    pub(super) kinds: Vec<(RequestKind, u64)>,
}

/// What each [`RateLimitClass`] has used, and what was left out.
#[derive(Debug)]
pub(super) struct RateLimiter {
    /// When each bucket is full again.
    bucket_full_at: [Instant; 4],
    suppressed: Suppressed,
    next_summary_at: Instant,
    summary_interval: Duration,
}

impl RateLimiter {
    pub(super) fn new(now: Instant) -> Self {
        let suppressed = Suppressed::default();
        Self {
            bucket_full_at: [now; 4],
            suppressed,
            next_summary_at: now,
            summary_interval: SUMMARY_INTERVAL_MIN,
        }
    }

    pub(super) fn has_capacity(&self, class: RateLimitClass, now: Instant) -> bool {
        self.bucket_full_at[class as usize] < now + REFILL_TIME_PER_BYTE * BURST_BYTES
    }

    pub(super) fn charge(&mut self, class: RateLimitClass, bytes: usize, now: Instant) {
        let full_at = &mut self.bucket_full_at[class as usize];
        *full_at =
            now.max(*full_at) + REFILL_TIME_PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX);
    }

    /// Counts a request whose log line is suppressed.
    pub(super) fn count_suppressed(&mut self, kind: RequestKind) {
        let Suppressed { total, kinds } = &mut self.suppressed;
        *total += 1;
        if let Some((_, count)) = kinds.iter_mut().find(|(existing, _)| *existing == kind) {
            *count += 1;
        } else if kinds.len() < KINDS_MAX {
            kinds.push((kind, 1));
        }
    }

    /// Takes the counts if a summary is due.
    pub(super) fn take_suppressed_if_due(&mut self, now: Instant) -> Option<Suppressed> {
        let is_due = now >= self.next_summary_at;
        if is_due { self.take_suppressed(now) } else { None }
    }

    /// Takes the counts for a summary; `None` if no request was left out.
    pub(super) fn take_suppressed(&mut self, now: Instant) -> Option<Suppressed> {
        if self.suppressed.total == 0 {
            return None;
        }
        if now >= self.next_summary_at + SUMMARY_INTERVAL_MAX {
            self.summary_interval = SUMMARY_INTERVAL_MIN;
        }
        self.next_summary_at = now + self.summary_interval;
        self.summary_interval = SUMMARY_INTERVAL_MAX.min(2 * self.summary_interval);
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_hour_long_flood_uses_little_space_and_is_fully_counted() {
        let start = Instant::now();
        let class = RateLimitClass::AnonymousFailure;
        let mut limiter = RateLimiter::new(start);
        let mut lines = 0;
        let mut summaries = Vec::new();
        for tenth in 0..36_000 {
            let now = start + Duration::from_millis(100 * tenth);
            if limiter.has_capacity(class, now) {
                limiter.charge(class, 1000, now);
                lines += 1;
            } else {
                let host = tenth.to_string();
                let result = Code::PermissionDenied;
                let method = "KV/Put";
                let is_outcome_unknown = false;
                limiter.count_suppressed(RequestKind {
                    method,
                    host,
                    user: None,
                    result,
                    is_outcome_unknown,
                });
            }
            summaries.extend(limiter.take_suppressed_if_due(now));
            assert!(limiter.has_capacity(RateLimitClass::UserFailure, now));
        }
        summaries.extend(limiter.take_suppressed(start + Duration::from_secs(3600)));
        assert_eq!(lines, u64::from(BURST_BYTES + 32 * 3600).div_ceil(1000));
        assert_eq!(lines + summaries.iter().map(|item| item.total).sum::<u64>(), 36_000);
        assert!((60..70).contains(&summaries.len()), "{}", summaries.len());
        assert!(summaries.iter().all(|item| item.kinds.len() <= KINDS_MAX));
    }
}
