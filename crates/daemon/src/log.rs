//! The process log: lines with zap's keys, as etcd writes them.
//!
//! `{"level":"info","ts":"…","caller":"server/member.rs:10","msg":"…", …}`
//!
//! Times are in the time zone of `TZ`, or of the system.
//!
//! A thread that logs only queues its line, and never waits for an output.
//!
//! DIFF(etcd): etcd writes each line at once, so an output that blocks freezes it.

mod bus_error;
mod fields;
mod journal;
mod queue;
mod rotate;
mod sink;
mod subscriber;
mod writers;

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tracing::{Dispatch, Level};

pub use bus_error::report_bus_errors;
pub use fields::List;
pub use journal::Journal;
pub use rotate::{RotatedFile, Rotation};

use queue::Timeouts;
use subscriber::Log;
use writers::Writers;

/// The `tracing` target of events that show received header fields. They are written only with
/// [`LogOptions::http2_debug`].
pub const HTTP2_FIELDS_TARGET: &str = "http2";

/// How long to wait for a blocked output.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeouts after a shutdown, when waiting for a slow reader harms no client.
const FLUSH_TIMEOUTS: Timeouts = Timeouts { stall: STALL_TIMEOUT, total: None };
/// The timeouts of a process that may have failed, and whose other threads still run.
const BRIEF_FLUSH_TIMEOUTS: Timeouts =
    Timeouts { stall: STALL_TIMEOUT, total: Some(Duration::from_secs(5)) };

/// The global subscriber, if [`init`] has set it. `tracing` does not find that on a thread with a
/// subscriber of its own, nor at exit, when thread-local storage is gone.
static GLOBAL_SUBSCRIBER: OnceLock<Dispatch> = OnceLock::new();

/// The log outputs, format and level.
#[derive(Debug)]
pub struct LogOptions {
    /// The least severe level that is written.
    pub level: Level,
    /// The format of a line.
    pub format: Format,
    /// The destinations to which every line is written.
    pub outputs: Vec<Output>,
    /// Also write the header fields that clients send. They go to standard error in the format of
    /// Go's own log, as in etcd under `GODEBUG=http2debug=2`.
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

/// A log destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Standard error.
    Stderr,
    /// Standard output.
    Stdout,
    /// A file to which lines are appended.
    File(PathBuf),
    /// A file with size-based rotation.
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
/// Lines are written in the background, and dropped if an output is far behind. They are flushed
/// when `main` returns, and at [`std::process::exit`]. Call [`flush`] before the process exits in
/// any other way.
///
/// # Errors
/// If a file can't be opened, or a logger is already installed.
pub fn init(options: &LogOptions) -> io::Result<()> {
    init_with_journal(options, None)
}

/// Like [`init`], and also sends the lines to a journal.
///
/// # Errors
/// As [`init`].
pub fn init_with_journal(options: &LogOptions, journal: Option<Journal>) -> io::Result<()> {
    extern "C" fn flush_at_exit() {
        flush_briefly();
    }
    let log = Dispatch::new(Log::new(options, Writers::start(options, journal)?));
    tracing::dispatcher::set_global_default(log.clone()).map_err(io::Error::other)?;
    GLOBAL_SUBSCRIBER.get_or_init(|| log);
    platform::at_exit(flush_at_exit)
}

/// Waits until all earlier lines are written, if [`init`] installed the logger. It gives up on an
/// output that is blocked for 3 seconds.
pub fn flush() {
    with_log(|log| log.writers.flush(FLUSH_TIMEOUTS));
}

/// Like [`flush`], for a process that must exit soon. It waits for at most 5 seconds.
pub fn flush_briefly() {
    with_log(|log| log.writers.flush(BRIEF_FLUSH_TIMEOUTS));
}

/// Prints a fatal error to standard error, after any queued log lines. Unlike `eprintln!`, this
/// gives up if standard error is blocked.
pub fn print_error(text: &str) {
    let print = |writers: &Writers| {
        writers.push_plain(text);
        writers.flush(BRIEF_FLUSH_TIMEOUTS);
    };
    if with_log(|log| print(&log.writers)).is_some() {
        return;
    }
    match Writers::start(&LogOptions::default(), None) {
        Ok(writers) => print(&writers),
        // No thread can be spawned, which is probably the error being reported.
        Err(_) => drop(writeln!(io::stderr(), "{text}")),
    }
}

/// The counter of lines that were dropped or could not be written, counted once per affected
/// output. It stays 0 unless [`init`] installed the logger.
#[must_use]
pub fn dropped_lines() -> Arc<AtomicU64> {
    with_log(|log| Arc::clone(&log.writers.dropped)).unwrap_or_default()
}

/// Calls `action` if [`init`] installed the logger.
fn with_log<T>(action: impl Fn(&Log) -> T) -> Option<T> {
    let run_action = |log: &Dispatch| log.downcast_ref().map(&action);
    tracing::dispatcher::get_default(run_action).or_else(|| run_action(GLOBAL_SUBSCRIBER.get()?))
}

/// The current log level if [`init`] installed the logger; otherwise the default.
#[must_use]
pub fn level() -> Level {
    with_log(Log::level).unwrap_or(LogOptions::default().level)
}

/// Sets the log level, if [`init`] installed the logger.
pub fn set_level(level: Level) {
    with_log(|log| log.set_level(level));
    // Each call site caches whether it is enabled.
    tracing::callsite::rebuild_interest_cache();
}

#[cfg(test)]
mod tests;
