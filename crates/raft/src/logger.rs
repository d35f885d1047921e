//! The log lines that etcd's Raft writes, collected for the caller.
//!
//! The library itself does no logging. If [`Config::log_level`](crate::Config::log_level) is set,
//! it keeps the lines of that level and above until the caller takes them with
//! [`RawNode::take_log_lines`](crate::RawNode::take_log_lines); otherwise it formats no lines at
//! all. The messages are etcd's, because operators and tests search for them.

use std::fmt;

/// The severity of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Replication details.
    Debug,
    /// Elections and configurations.
    Info,
    /// Something unexpected that Raft can handle.
    Warning,
    /// A request that was ignored.
    Error,
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Debug => "DEBUG",
            Self::Info => "INFO",
            Self::Warning => "WARN",
            Self::Error => "ERROR",
        })
    }
}

/// One log line, without a line end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLine {
    /// The line's severity.
    pub level: Level,
    /// The line's text.
    pub text: String,
}

/// The log lines that the caller has not taken yet.
#[derive(Debug, Default)]
pub(crate) struct Logger {
    level: Option<Level>,
    lines: Vec<LogLine>,
}

impl Logger {
    pub(crate) const fn new(level: Option<Level>) -> Self {
        Self { level, lines: Vec::new() }
    }

    #[inline]
    pub(crate) fn is_enabled(&self, level: Level) -> bool {
        self.level.is_some_and(|min_level| level >= min_level)
    }

    #[cold]
    pub(crate) fn push(&mut self, level: Level, text: fmt::Arguments<'_>) {
        self.lines.push(LogLine { level, text: text.to_string() });
    }

    pub(crate) fn take(&mut self) -> Vec<LogLine> {
        std::mem::take(&mut self.lines)
    }
}

macro_rules! log_line {
    ($logger:expr, $level:ident, $($text:tt)+) => {
        if $logger.is_enabled($crate::logger::Level::$level) {
            $logger.push($crate::logger::Level::$level, format_args!($($text)+));
        }
    };
}
pub(crate) use log_line;
