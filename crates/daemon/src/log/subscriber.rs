//! Formats each event as a log line.

use gotext::log_time;
use gotext::zap::{self, Spacing};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use parking_lot::Mutex;
use tracing::span;
use tracing::{Event, Level, Metadata, Subscriber};

use super::fields::Fields;
use super::queue::Line;
use super::writers::Writers;
use super::{Format, HTTP2_FIELDS_TARGET, LogOptions};

/// Queues the events of `tracing` for all outputs.
pub(super) struct Log {
    level: Mutex<Level>,
    format: Format,
    http2_debug: bool,
    zone: TimeZone,
    pub(super) writers: Writers,
}

impl Log {
    pub(super) fn new(options: &LogOptions, writers: Writers) -> Self {
        Self {
            level: Mutex::new(options.level),
            format: options.format,
            http2_debug: options.http2_debug,
            zone: TimeZone::system(),
            writers,
        }
    }

    pub(super) fn level(&self) -> Level {
        *self.level.lock()
    }

    pub(super) fn set_level(&self, level: Level) {
        *self.level.lock() = level;
    }
}

impl Subscriber for Log {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let is_enabled = if metadata.target() == HTTP2_FIELDS_TARGET {
            self.http2_debug
        } else {
            *metadata.level() <= self.level()
        };
        !metadata.is_span() && is_enabled
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn event(&self, event: &Event<'_>) {
        let now = Timestamp::now();
        let mut fields = Fields::default();
        event.record(&mut fields);
        let metadata = event.metadata();
        if metadata.target() == HTTP2_FIELDS_TARGET {
            let ts = self.zone.to_datetime(now).strftime("%Y/%m/%d %H:%M:%S");
            self.writers.push_plain(&format!("{ts} {}", fields.message));
            return;
        }
        let level = fields.level.take().unwrap_or_else(|| level_name(*metadata.level()));
        let caller = caller(metadata);
        let line = zap::Line {
            level,
            time: log_time(now, &self.zone),
            logger: None,
            caller: &caller,
            message: &fields.message,
            fields: fields.key_values,
        };
        let mut text = match self.format {
            Format::Json => line.to_json(),
            Format::Console => line.to_console(Spacing::Compact),
        };
        text.push('\n');
        self.writers.push(Line { text: text.into(), level, caller });
    }

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

fn level_name(level: Level) -> &'static str {
    match level {
        Level::ERROR => "error",
        Level::WARN => "warn",
        Level::INFO => "info",
        _ => "debug",
    }
}

/// `crates/server/src/member.rs` becomes `server/member.rs`.
fn caller(metadata: &Metadata<'_>) -> String {
    let path = metadata.file().unwrap_or("unknown");
    let short = path.strip_prefix("crates/").unwrap_or(path).replacen("/src/", "/", 1);
    format!("{short}:{}", metadata.line().unwrap_or(0))
}
