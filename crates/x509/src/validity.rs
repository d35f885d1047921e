//! Certificate validity periods.

use der::{Tag, Tagged as _};
use jiff::SignedDuration;
use jiff::civil::{DateTime, datetime};

use crate::{Error, schema};

const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);

/// When a certificate, or a whole chain, is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// The first second, since the Unix epoch.
    pub not_before: i64,
    /// The last second.
    pub not_after: i64,
}

impl Validity {
    /// All times.
    pub const ALWAYS: Self = Self { not_before: i64::MIN, not_after: i64::MAX };

    pub(crate) fn parse(validity: &schema::Validity<'_>) -> Result<Self, Error> {
        Ok(Self { not_before: time(validity.not_before)?, not_after: time(validity.not_after)? })
    }

    /// Whether `now` is within the period.
    #[must_use]
    pub fn contains(self, now: i64) -> bool {
        (self.not_before..=self.not_after).contains(&now)
    }

    /// The time in which both are valid.
    #[must_use]
    pub fn intersect(self, other: Self) -> Self {
        Self {
            not_before: self.not_before.max(other.not_before),
            not_after: self.not_after.min(other.not_after),
        }
    }

    /// Checks that `now` is within the period.
    ///
    /// # Errors
    /// Go's error, if it is not.
    pub fn check(self, now: i64) -> Result<(), Error> {
        if self.contains(now) { Ok(()) } else { Err(Error::Expired { now, validity: self }) }
    }

    /// Describes why `now` is outside the period, as Go reports it.
    pub(crate) fn describe_violation(self, now: i64) -> String {
        let (relation, limit) = if now < self.not_before {
            ("before", self.not_before)
        } else {
            ("after", self.not_after)
        };
        format!("current time {} is {relation} {}", text(now), text(limit))
    }
}

fn text(seconds: i64) -> String {
    let time = EPOCH.checked_add(SignedDuration::from_secs(seconds));
    time.map_or_else(|_| seconds.to_string(), |time| format!("{time}Z"))
}

fn time(value: schema::Value<'_>) -> Result<i64, Error> {
    let text = value.0.value();
    match value.tag() {
        Tag::UtcTime => seconds(text, false).ok_or_else(|| Error::malformed("malformed UTCTime")),
        Tag::GeneralizedTime => {
            seconds(text, true).ok_or_else(|| Error::malformed("malformed GeneralizedTime"))
        }
        _ => Err(Error::malformed("unsupported time format")),
    }
}

/// Reads a time as Go does, which also takes offsets, years before 1970, and a `UTCTime` without
/// seconds.
fn seconds(text: &[u8], has_century: bool) -> Option<i64> {
    let (local, offset) = match text {
        [local @ .., b'Z'] => (local, 0),
        [local @ .., sign @ (b'+' | b'-'), _, _, _, _] => {
            let &[hours @ ..=24, minutes @ ..60] =
                &two_digit_numbers(&text[local.len() + 1..])?[..]
            else {
                return None;
            };
            let offset = (i64::from(hours) * 60 + i64::from(minutes)) * 60;
            if offset == 0 {
                return None;
            }
            (local, if *sign == b'+' { offset } else { -offset })
        }
        _ => return None,
    };
    let mut numbers = two_digit_numbers(local)?;
    if !has_century {
        numbers.insert(0, if *numbers.first()? < 50 { 20 } else { 19 });
        if numbers.len() == 6 {
            numbers.push(0);
        }
    }
    let &[century, year, month, day, hour, minute, second] = &numbers[..] else { return None };
    let year = i16::from(century) * 100 + i16::from(year);
    let time = DateTime::new(year, month, day, hour, minute, second, 0).ok()?;
    Some(time.duration_since(EPOCH).as_secs() - offset)
}

/// Reads numbers of two digits each.
fn two_digit_numbers(digits: &[u8]) -> Option<Vec<i8>> {
    let number = |pair: &[u8]| match *pair {
        [tens @ b'0'..=b'9', ones @ b'0'..=b'9'] => {
            i8::try_from((tens - b'0') * 10 + (ones - b'0')).ok()
        }
        _ => None,
    };
    digits.chunks(2).map(number).collect()
}
