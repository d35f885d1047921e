//! Parses human-readable recovery points.

mod calendar;

use jiff::{Timestamp, ZonedDateTime};

use crate::time::{before, nanos_of};
use crate::{Error, Nanos, Result, parse_age};

/// How the user specifies a recovery point in a cluster's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PointSpec {
    /// The newest revision that was backed up.
    Latest,
    /// The same revision, with a warning if the backup ends some time ago.
    Now,
    /// The state after this revision.
    Revision(i64),
    /// The state at this time.
    Time(Nanos),
}

impl PointSpec {
    /// Parses `latest`, `now`, a revision, or a time. `now` supplies a missing day or time zone.
    ///
    /// # Errors
    /// The string has an unsupported format, or names an ambiguous time.
    pub fn parse(text: &str, now: &ZonedDateTime) -> Result<Self> {
        let text = text.trim();
        if text.eq_ignore_ascii_case("latest") {
            return Ok(Self::Latest);
        }
        if text.eq_ignore_ascii_case("now") {
            return Ok(Self::Now);
        }
        if let Ok(revision) = text.parse() {
            return Ok(Self::Revision(revision));
        }
        if let Some(age) = text.strip_suffix(" ago") {
            return Ok(Self::Time(before(nanos_of(now.timestamp()), parse_age(age)?)));
        }
        let time = match with_offset(text) {
            Some(time) => time,
            None => calendar::parse(text, now)
                .map_err(|reason| Error::Rejected(format!("{text:?} {reason}")))?,
        };
        Ok(Self::Time(nanos_of(time)))
    }
}

fn with_offset(text: &str) -> Option<Timestamp> {
    if let Some(seconds) = text.strip_prefix('@') {
        return Timestamp::from_second(seconds.parse().ok()?).ok();
    }
    let text = text.replace(" +", "+").replace(" -", "-");
    text.parse().ok().or_else(|| Some(text.parse::<ZonedDateTime>().ok()?.timestamp()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_write_them() {
        let now = "2020-07-01T15:00[Europe/Berlin]".parse().expect("a time");
        let parse = |text| PointSpec::parse(text, &now).ok();
        for text in [
            "2020-07-01T12:30:00Z",
            "2020-07-01 12:30 UTC",
            "2020-07-01 08:30:00 -0400",
            "2020-07-01T13:30[Europe/London]",
            " 2020-07-01 14:30\n",
            "14:30",
            "12:30:00 UTC",
            "30m ago",
            "30 minutes ago",
            "@1593606600",
        ] {
            assert_eq!(parse(text), Some(PointSpec::Time(1_593_606_600_000_000_000)), "{text}");
        }
        assert_eq!(parse("1430"), Some(PointSpec::Revision(1430)));
        for text in ["", "-5m ago", "14:30+05:00", "2020-10-25 02:30", "2020-07-01T13:30[No/Zone]"]
        {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
