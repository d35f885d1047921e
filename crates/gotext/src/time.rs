//! The time of a log line.

use jiff::Timestamp;
use jiff::tz::TimeZone;

/// Formats a time as zap's `ISO8601TimeEncoder` does for etcd: with microseconds, and the zone as
/// `Z` or `+0100`.
#[must_use]
pub fn log_time(time: Timestamp, zone: &TimeZone) -> String {
    format(time, zone, "%Y-%m-%dT%H:%M:%S%.6f", "")
}

/// Formats a time as Go's `time.RFC3339`: in whole seconds, and the zone as `Z` or `+01:00`.
#[must_use]
pub fn rfc3339(time: Timestamp, zone: &TimeZone) -> String {
    format(time, zone, "%Y-%m-%dT%H:%M:%S", ":")
}

fn format(time: Timestamp, zone: &TimeZone, pattern: &str, zone_separator: &str) -> String {
    let offset = zone.to_offset(time);
    let text = offset.to_datetime(time).strftime(pattern);
    match offset.seconds() {
        0 => format!("{text}Z"),
        seconds => {
            let sign = if seconds < 0 { '-' } else { '+' };
            let minutes = seconds.unsigned_abs() / 60;
            format!("{text}{sign}{:02}{zone_separator}{:02}", minutes / 60, minutes % 60)
        }
    }
}
