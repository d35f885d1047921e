//! The process log: lines with zap's keys, as etcd writes them.
//!
//! `{"level":"info","ts":"2026-11-21T11:35:00.123456Z","caller":"server/member.rs:10","msg":"…", …}`
//!
//! Times are in the time zone of `TZ`, or of the system.

mod bus_error;
mod fields;
mod journal;
mod rotate;
mod sink;
mod subscriber;

use std::io;
use std::path::PathBuf;

use tracing::Level;

pub use bus_error::report_bus_errors;
pub use fields::List;
pub use journal::Journal;
pub use rotate::{RotatedFile, Rotation};

use sink::Sink;
use subscriber::Log;

/// The `tracing` target of events that show received header fields. They are written only with
/// [`LogOptions::http2_debug`].
pub const HTTP2_FIELDS_TARGET: &str = "http2";

/// Where lines are written, in which format, and from which level on.
#[derive(Debug)]
pub struct LogOptions {
    /// The least severe level that is written.
    pub level: Level,
    /// The format of a line.
    pub format: Format,
    /// The places to which every line is written.
    pub outputs: Vec<Output>,
    /// Also write the header fields that clients send. They go to standard error in the format of Go's own log, as in
    /// etcd under `GODEBUG=http2debug=2`.
    pub http2_debug: bool,
}

/// The format of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// One JSON object.
    Json,
    /// Columns that are separated by tabs.
    Console,
}

/// A place to which lines are written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Standard error.
    Stderr,
    /// Standard output.
    Stdout,
    /// A file to which lines are appended.
    File(PathBuf),
    /// A file that is replaced by a new one when it is full.
    RotatedFile(PathBuf, Rotation),
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            level: Level::INFO,
            format: Format::Json,
            outputs: vec![Output::Stderr],
            http2_debug: false,
        }
    }
}

/// Parses a level by its name in zap, in any letter case. zap's levels above error count as error.
///
/// DIFF(etcd): with those levels, etcd does not log errors.
#[must_use]
pub fn parse_level(text: &str) -> Option<Level> {
    match text.to_ascii_lowercase().as_str() {
        "debug" => Some(Level::DEBUG),
        "info" | "" => Some(Level::INFO),
        "warn" | "warning" => Some(Level::WARN),
        "error" | "dpanic" | "panic" | "fatal" => Some(Level::ERROR),
        _ => None,
    }
}

/// Sends all lines of the process to the outputs of `options`.
///
/// # Errors
/// If a file can't be opened, or the process has a log already.
pub fn init(options: &LogOptions) -> io::Result<()> {
    init_with_journal(options, None)
}

/// Like [`init`], and also sends the lines to a journal.
///
/// # Errors
/// As [`init`].
pub fn init_with_journal(options: &LogOptions, journal: Option<Journal>) -> io::Result<()> {
    let mut sinks = options.outputs.iter().map(Sink::open).collect::<io::Result<Vec<_>>>()?;
    sinks.extend(journal.map(Sink::Journal));
    tracing::subscriber::set_global_default(Log::new(options, sinks)).map_err(io::Error::other)
}

/// The least severe level that is written, if the log is that of [`init`]; otherwise the default.
#[must_use]
pub fn level() -> Level {
    let level = tracing::dispatcher::get_default(|log| log.downcast_ref().map(Log::level));
    level.unwrap_or(LogOptions::default().level)
}

/// Changes the least severe level that is written, if the log is that of [`init`].
pub fn set_level(level: Level) {
    tracing::dispatcher::get_default(|log| {
        log.downcast_ref().map(|log: &Log| log.set_level(level))
    });
    // Each place that logs remembers whether its lines are wanted.
    tracing::callsite::rebuild_interest_cache();
}

#[cfg(test)]
mod tests;
