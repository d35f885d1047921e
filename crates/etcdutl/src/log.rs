//! Log lines on standard error, in the console format of Go's zap.

use std::panic::Location;

use gotext::zap::{Field, Line, Spacing};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::Value;
use stdio::{events, output};
use tracing::{Metadata, Subscriber};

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

/// Writes the events of the crate `backup`, and the warnings about proxies, to the log.
pub(crate) fn backup_events() -> impl Subscriber + Send + Sync {
    let is_enabled = |event: &Metadata<'_>| {
        event.target().starts_with("backup::") || event.target().starts_with("dial::proxy")
    };
    events::subscriber(is_enabled, |event, line| {
        let level = event.level().as_str().to_lowercase();
        let file = event.file().unwrap_or_default();
        write_from(&level, file, event.line().unwrap_or_default(), &line.message, &line.fields);
    })
}

#[track_caller]
fn write(level: &str, message: &str, fields: Fields<'_>) {
    let caller = Location::caller();
    write_from(level, caller.file(), caller.line(), message, fields);
}

fn write_from(level: &str, file: &str, line_number: u32, message: &str, fields: Fields<'_>) {
    let file = file.rsplit('/').next().unwrap_or_default();
    let line = Line {
        level,
        time: gotext::rfc3339(Timestamp::now(), &TimeZone::system()),
        logger: None,
        caller: &format!("etcdutl/{file}:{line_number}"),
        message,
        fields: fields.iter().map(|(name, value)| Field::new(name, value)).collect(),
    };
    output::stderr(&(line.to_console(Spacing::Spaced) + "\n"));
}
