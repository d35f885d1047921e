//! Parses a date and time, in common human formats or as `date` prints them.
//!
//! Each word must be understood, and nothing is guessed: a wrong time would restore the wrong data.

use jiff::civil::{Date, DateTime, Time, Weekday};
use jiff::fmt::strtime::{self, BrokenDownTime};
use jiff::tz::{Offset, TimeZone};
use jiff::{Timestamp, ZonedDateTime};

/// The names that stand for the same offset everywhere.
const UTC_NAMES: [&str; 3] = ["UTC", "GMT", "Z"];
const TIME_FORMATS: [&str; 5] = ["%H:%M:%S%.f", "%H:%M", "%I:%M:%S%.f%p", "%I:%M%p", "%I%p"];
const NOT_A_POINT: &str = "is not a point. Write a revision, \"latest\", \"now\", \"10m ago\", \"HH:MM\", \
    \"yesterday HH:MM\", the output of `date`, or \"YYYY-MM-DD HH:MM:SS\", which may end with Z or an offset";

/// Parses a time. An error is the rest of a sentence that begins with the input.
pub(super) fn parse(text: &str, now: &ZonedDateTime) -> Result<Timestamp, String> {
    let tokens = tokenize(text);
    let fields =
        Fields::from_iso(&tokens).or_else(|| Fields::from_tokens(&tokens)).ok_or(NOT_A_POINT)?;
    let date = fields.date(now)?;
    if fields.weekday.is_some_and(|weekday| weekday != date.weekday()) {
        return Err(format!("contradicts itself: {date} is a {}", date.strftime("%A")));
    }
    let time = fields.time.ok_or("has no time of day. Add one, such as 14:00")?;
    let local = date.to_datetime(time);
    let zone = now.time_zone();
    match fields.zone {
        Some(Zone::Offset(offset)) => offset.to_timestamp(local).map_err(|_| NOT_A_POINT.into()),
        Some(Zone::Abbreviation(name)) => in_named_zone(local, name, zone),
        None => zone.to_ambiguous_timestamp(local).unambiguous().map_err(|_| {
            "is a time that the local time zone skips or repeats. Add the date and an offset".into()
        }),
    }
}

/// Splits a string into words. AM and PM become part of the word before them.
fn tokenize(text: &str) -> Vec<String> {
    let mut tokens: Vec<String> = Vec::new();
    for token in text.split_whitespace().map(|token| token.trim_end_matches(',')) {
        match tokens.last_mut() {
            Some(last) if is_one_of(token, &["AM", "PM"]) => last.push_str(token),
            _ => tokens.push(token.to_owned()),
        }
    }
    tokens
}

fn is_one_of(token: &str, names: &[&str]) -> bool {
    names.iter().any(|name| name.eq_ignore_ascii_case(token))
}

/// Many zones share an abbreviation, so only those of UTC and of the local zone at that time are
/// accepted.
fn in_named_zone(local: DateTime, name: &str, zone: &TimeZone) -> Result<Timestamp, String> {
    let candidates = || zone.to_ambiguous_timestamp(local);
    let has_name = |time: &Timestamp| {
        zone.to_datetime(*time) == local
            && zone.to_offset_info(*time).abbreviation().eq_ignore_ascii_case(name)
    };
    let mut times = Vec::from_iter(
        [candidates().earlier(), candidates().later()].into_iter().flatten().filter(has_name),
    );
    // With `TZ=UTC+3`, `date` calls the local time UTC. The name then has two meanings.
    if is_one_of(name, &UTC_NAMES) {
        times.extend(Offset::UTC.to_timestamp(local));
    }
    times.dedup();
    match times[..] {
        [time] => Ok(time),
        _ => Err(format!(
            "has the unknown or ambiguous time zone {name:?}. Only UTC and the abbreviation of the local zone at \
             that time are accepted. Write the date and an offset such as +02:00, as `date -Iseconds` does"
        )),
    }
}

#[derive(Clone, Copy)]
enum Zone<'a> {
    Offset(Offset),
    Abbreviation(&'a str),
}

#[derive(Default)]
struct Fields<'a> {
    /// 0 for `today`, and 1 for `yesterday`.
    days_ago: Option<i64>,
    date: Option<Date>,
    year: Option<i16>,
    month: Option<i8>,
    day: Option<i8>,
    weekday: Option<Weekday>,
    time: Option<Time>,
    zone: Option<Zone<'a>>,
}

impl<'a> Fields<'a> {
    /// Parses an ISO 8601 local time, optionally followed by a zone name. A date alone means
    /// midnight.
    fn from_iso(tokens: &'a [String]) -> Option<Self> {
        let (local, zone) = match tokens.split_last()? {
            (last, rest) if is_zone_name(last) => (rest.join(" "), Some(Zone::Abbreviation(last))),
            _ => (tokens.join(" "), None),
        };
        // The parser of local times would ignore an offset or a zone.
        let clock = local.split_once(['T', 't', ' ']).map_or("", |(_, clock)| clock);
        if local.contains(['+', '[']) || clock.contains('-') {
            return None;
        }
        let local: DateTime = local.parse().ok()?;
        Some(Self { date: Some(local.date()), time: Some(local.time()), zone, ..Self::default() })
    }

    /// Reads words in any order, since the order of `date` depends on the locale and the system.
    fn from_tokens(tokens: &'a [String]) -> Option<Self> {
        let mut fields = Self::default();
        tokens.iter().try_for_each(|token| fields.add(token))?;
        Some(fields)
    }

    /// Returns `None` if the word is unknown, or its field is already set.
    fn add(&mut self, token: &'a str) -> Option<()> {
        let read = |formats: &[&str]| -> Option<BrokenDownTime> {
            formats.iter().find_map(|format| strtime::parse(format, token).ok())
        };
        let digits = if token.bytes().all(|byte| byte.is_ascii_digit()) { token.len() } else { 0 };
        if token.eq_ignore_ascii_case("today") {
            set_once(&mut self.days_ago, 0)
        } else if token.eq_ignore_ascii_case("yesterday") {
            set_once(&mut self.days_ago, 1)
        } else if matches!(digits, 1 | 2) {
            set_once(&mut self.day, token.parse().ok()?)
        } else if digits == 4 {
            set_once(&mut self.year, token.parse().ok()?)
        } else if token.starts_with(['+', '-']) {
            set_once(&mut self.zone, Zone::Offset(read(&["%z", "%:z", "%:::z"])?.offset()?))
        } else if let Some(read) = read(&["%a", "%A"]) {
            set_once(&mut self.weekday, read.weekday()?)
        } else if let Some(read) = read(&["%b", "%B"]) {
            set_once(&mut self.month, read.month()?)
        } else if let Some(read) = read(&TIME_FORMATS) {
            set_once(&mut self.time, read.to_time().ok()?)
        } else if is_zone_name(token) {
            set_once(&mut self.zone, Zone::Abbreviation(token))
        } else if token.len() == "YYYY-MM-DD".len() {
            set_once(&mut self.date, token.parse().ok()?)
        } else {
            None
        }
    }

    fn date(&self, now: &ZonedDateTime) -> Result<Date, String> {
        match (self.days_ago, self.date, self.year, self.month, self.day) {
            (None, Some(date), None, None, None) => Ok(date),
            (None, None, Some(year), Some(month), Some(day)) => {
                Date::new(year, month, day).map_err(|_| "names a day that does not exist".into())
            }
            (None, None, None, Some(_), Some(_)) => Err("has no year. Add it".into()),
            (Some(_), None, None, None, None) => self.recent_date(now),
            (None, None, None, None, None) if self.time.is_some() && self.weekday.is_none() => {
                self.recent_date(now)
            }
            _ => Err(NOT_A_POINT.into()),
        }
    }

    /// The date of an input that has none, or only `today` or `yesterday`.
    fn recent_date(&self, now: &ZonedDateTime) -> Result<Date, String> {
        let today = match self.zone {
            Some(Zone::Offset(_)) => return Err("has an offset, but no date. Add it".into()),
            Some(Zone::Abbreviation(name)) if is_one_of(name, &UTC_NAMES) => {
                Offset::UTC.to_datetime(now.timestamp()).date()
            }
            _ => now.date(),
        };
        match self.days_ago {
            Some(_) if today != now.date() => {
                Err("is ambiguous, since the local date is not that of UTC. Write the date".into())
            }
            Some(1) => today.yesterday().map_err(|_| NOT_A_POINT.into()),
            _ => Ok(today),
        }
    }
}

fn is_zone_name(token: &str) -> bool {
    (1..=6).contains(&token.len()) && token.bytes().all(|byte| byte.is_ascii_alphabetic())
}

fn set_once<T>(field: &mut Option<T>, value: T) -> Option<()> {
    match field.replace(value) {
        None => Some(()),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str, zone: &str) -> Result<String, String> {
        let zone = TimeZone::get(zone).or_else(|_| TimeZone::posix(zone)).expect("a zone");
        let now: Timestamp = "2020-10-25T22:30Z".parse().expect("a time");
        parse(text, &ZonedDateTime::new(now, zone)).map(|time| time.to_string())
    }

    #[test]
    fn the_forms_of_date_and_of_people_are_read() {
        for text in [
            "Sat Oct 24 13:09:00 CEST 2020",
            "Sat Oct 24 11:09:00 UTC 2020",
            "Sat Oct 24 01:09:00 PM CEST 2020",
            "Sat 24 Oct 2020 01:09:00 PM CEST",
            "Sat 24 Oct 13:09:00 CEST 2020",
            "Sat 24 Oct 2020 11:09:00 GMT",
            "Sat, 24 Oct 2020 07:09:00 -0400",
            "Sat Oct 24 08:09:00 -03 2020",
            "Sat Oct 24 16:54:00 +0545 2020",
            "Saturday, October 24, 2020 1:09\u{202f}pm",
            "2020-10-24 1:09 PM",
            "2020-10-24T13:09 CEST",
            "Sat 2020-10-24 13:09:00 CEST",
            "yesterday 13:09",
            "1:09pm Yesterday",
            "yesterday 11:09 utc",
        ] {
            assert_eq!(read(text, "Europe/Berlin"), Ok("2020-10-24T11:09:00Z".into()), "{text}");
        }
        for (text, expected) in [
            ("today 13:09", "2020-10-25T12:09:00Z"),
            ("1:09pm", "2020-10-25T12:09:00Z"),
            ("12:09am", "2020-10-24T22:09:00Z"),
            ("12 pm", "2020-10-25T11:00:00Z"),
            ("Sun Oct 25 02:30:00 CEST 2020", "2020-10-25T00:30:00Z"),
            ("Sun Oct 25 02:30:00 CET 2020", "2020-10-25T01:30:00Z"),
            ("Thu Oct  1 02:30:00 CEST 2020", "2020-10-01T00:30:00Z"),
            ("2020-10-01", "2020-09-30T22:00:00Z"),
        ] {
            assert_eq!(read(text, "Europe/Berlin"), Ok(expected.into()), "{text}");
        }
    }

    #[test]
    fn what_could_be_misread_is_rejected() {
        for (text, zone, reason) in [
            ("Fri Oct 24 13:09:00 UTC 2020", "UTC", "is a Saturday"),
            ("Sat Oct 24 13:09:00 CST 2020", "Europe/Berlin", "time zone \"CST\""),
            ("Sat Oct 24 13:09:00 CET 2020", "Europe/Berlin", "time zone \"CET\""),
            ("Sun Mar 29 02:30:00 CET 2020", "Europe/Berlin", "time zone \"CET\""),
            ("Sun Oct 26 01:30:00 MSK 2014", "Europe/Moscow", "time zone \"MSK\""),
            ("Sat Oct 24 13:09:00 UTC 2020", "UTC+3", "time zone \"UTC\""),
            ("today 02:30", "Europe/Berlin", "skips or repeats"),
            ("yesterday 13:09 UTC", "Asia/Tokyo", "Write the date"),
            ("yesterday", "UTC", "no time of day"),
            ("Oct 24 13:09", "UTC", "no year"),
            ("Feb 30 2020 13:09", "UTC", "does not exist"),
            ("13:09 +02:00", "UTC", "no date"),
        ] {
            let result = read(text, zone);
            assert!(
                result.as_ref().is_err_and(|message| message.contains(reason)),
                "{text}: {result:?}"
            );
        }
        for text in [
            "13:09pm",
            "0:09am",
            "25:00",
            "Fri 13:09",
            "last Friday 13:09",
            "tomorrow 13:09",
            "today yesterday 13:09",
            "yesterday 14",
            "13:09 14:09",
            "10/11/2020 13:09",
            "24 Oct 20 13:09",
            "20201024T1309-0400 UTC",
            "2020-10-24 13:09 GMT+2",
            "2020-10-24 13:09 UTC +02",
        ] {
            assert!(read(text, "UTC").is_err(), "{text}");
        }
    }
}
