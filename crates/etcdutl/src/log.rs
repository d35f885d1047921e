//! Log lines on standard error, in the console format of Go's zap.

mod backup_events;

use std::panic::Location;

use gotext::json::{self, Style};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::Value;
use stdio::output;

pub(crate) use backup_events::BackupEvents;

/// The names and values after a message.
pub(crate) type Fields<'a> = &'a [(&'a str, Value)];

#[track_caller]
pub(crate) fn info(message: &str, fields: Fields<'_>) {
    write("info", message, fields);
}

#[track_caller]
pub(crate) fn warn(message: &str, fields: Fields<'_>) {
    write("warn", message, fields);
}

#[track_caller]
fn write(level: &str, message: &str, fields: Fields<'_>) {
    let caller = Location::caller();
    write_from(level, (caller.file(), caller.line()), message, fields);
}

fn write_from(level: &str, (file, line): (&str, u32), message: &str, fields: Fields<'_>) {
    let time = gotext::rfc3339(Timestamp::now(), &TimeZone::system());
    let file = file.rsplit('/').next().unwrap_or_default();
    let mut line = format!("{time}\t{level}\tetcdutl/{file}:{line}\t{message}");
    if !fields.is_empty() {
        let field = |(name, value): &(&str, Value)| {
            format!("\"{name}\": {}", json::to_string(value, Style::Zap))
        };
        line += &format!("\t{{{}}}", fields.iter().map(field).collect::<Vec<_>>().join(", "));
    }
    output::stderr(&(line + "\n"));
}
