//! Durations, in nanoseconds.

use std::time::Duration;

use crate::quote;

/// `time.ParseDuration`.
///
/// # Errors
/// Returns Go's error message.
pub fn parse_duration(text: &str) -> Result<i64, String> {
    let fail = |reason: &str| format!("time: {reason} duration {}", quote(text.as_bytes()));
    let invalid = || fail("invalid");
    let (is_negative, mut rest) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut total: u64 = 0;
    while !rest.is_empty() {
        let (integer, after) = split_digits(rest);
        let (fraction, after) = after.strip_prefix('.').map_or(("", after), split_digits);
        if integer.is_empty() && fraction.is_empty() {
            return Err(invalid());
        }
        let end = after.find(|c: char| c == '.' || c.is_ascii_digit()).unwrap_or(after.len());
        let (unit, after) = after.split_at(end);
        let scale: u64 = match unit {
            "" => return Err(fail("missing unit in")),
            "ns" => 1,
            "us" | "µs" | "μs" => 1_000,
            "ms" => 1_000_000,
            "s" => 1_000_000_000,
            "m" => 60_000_000_000,
            "h" => 3_600_000_000_000,
            _ => return Err(fail(&format!("unknown unit {} in", quote(unit.as_bytes())))),
        };
        let integer: u64 =
            if integer.is_empty() { 0 } else { integer.parse().map_err(|_| invalid())? };
        let part = integer.checked_mul(scale).ok_or_else(invalid)?;
        total = part
            .checked_add(fraction_of(scale, fraction))
            .and_then(|part| total.checked_add(part))
            .ok_or_else(invalid)?;
        rest = after;
    }
    let signed = if is_negative { -i128::from(total) } else { i128::from(total) };
    i64::try_from(signed).map_err(|_| invalid())
}

fn split_digits(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()))
}

/// The part of `scale` that the digits after a decimal point mean. Like Go, it ignores digits
/// beyond 63 bits.
fn fraction_of(scale: u64, digits: &str) -> u64 {
    let mut value = 0_u64;
    let mut divisor = 1.0;
    for digit in digits.bytes() {
        let next_value = value.checked_mul(10).and_then(|v| v.checked_add(u64::from(digit - b'0')));
        let Some(next_value) = next_value.filter(|value| *value <= 1 << 63) else { break };
        value = next_value;
        divisor *= 10.0;
    }
    (value as f64 * (scale as f64 / divisor)) as u64
}

/// `time.Duration.String`.
#[must_use]
pub fn duration(nanos: i64) -> String {
    let sign = if nanos < 0 { "-" } else { "" };
    let total = nanos.unsigned_abs();
    let text = match total {
        0 => "0s".to_owned(),
        1..1_000 => format!("{total}ns"),
        1_000..1_000_000 => format!("{}µs", decimal(total, 3)),
        1_000_000..1_000_000_000 => format!("{}ms", decimal(total, 6)),
        _ => {
            let minutes = total / 60_000_000_000;
            let rest = total % 60_000_000_000;
            let seconds = decimal(rest, 9);
            match (minutes / 60, minutes % 60) {
                (0, 0) => format!("{seconds}s"),
                (0, minutes) => format!("{minutes}m{seconds}s"),
                (hours, minutes) => format!("{hours}h{minutes}m{seconds}s"),
            }
        }
    };
    format!("{sign}{text}")
}

/// `time.Duration.String` for a Rust `Duration`.
#[must_use]
pub fn std_duration(value: Duration) -> String {
    duration(i64::try_from(value.as_nanos()).unwrap_or(i64::MAX))
}

/// Formats `value` with a decimal point before the last `places` digits, without trailing zeros.
fn decimal(value: u64, places: u32) -> String {
    let unit = 10_u64.pow(places);
    let digits = format!("{:0width$}", value % unit, width = places as usize);
    match digits.trim_end_matches('0') {
        "" => format!("{}", value / unit),
        digits => format!("{}.{digits}", value / unit),
    }
}
