//! Passes the `tracing` events of libraries to a tool, which shows them in a format of its own.

use std::fmt::Debug;

use serde_json::Value;
use tracing::field::{Field, Visit};
use tracing::{Event, Metadata, Subscriber, span};

/// The contents of an event.
#[derive(Debug, Default)]
pub struct Line {
    /// The formatted message.
    pub message: String,
    /// The other fields. Integers are numbers, and all other values are strings.
    pub fields: Vec<(&'static str, Value)>,
}

/// A subscriber that passes the events that `is_enabled` selects to `handle`, and ignores spans.
pub fn subscriber(
    is_enabled: fn(&Metadata<'_>) -> bool,
    handle: impl Fn(&Metadata<'_>, Line) + Send + Sync + 'static,
) -> impl Subscriber + Send + Sync {
    Events { is_enabled, handle }
}

struct Events<F> {
    is_enabled: fn(&Metadata<'_>) -> bool,
    handle: F,
}

impl<F: Fn(&Metadata<'_>, Line) + 'static> Subscriber for Events<F> {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && (self.is_enabled)(metadata)
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = Line::default();
        event.record(&mut line);
        (self.handle)(event.metadata(), line);
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

impl Visit for Line {
    fn record_i64(&mut self, field: &Field, value: i64) {
        self.fields.push((field.name(), value.into()));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.fields.push((field.name(), value.into()));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "message" => value.clone_into(&mut self.message),
            name => self.fields.push((name, value.into())),
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}
