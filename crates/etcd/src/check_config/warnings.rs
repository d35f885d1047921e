//! Collects the warnings that a function logs.

use std::collections::HashSet;
use std::fmt;
use std::sync::mpsc::{self, Sender};

use tracing::field::{Field, Visit};
use tracing::{Event, Level, Metadata, Subscriber, span};

use super::Problem;

/// Runs `work`, and returns its result with its warnings. Equal ones are returned once.
pub(super) fn collect<T>(work: impl FnOnce() -> T) -> (T, Vec<Problem>) {
    let (sender, lines) = mpsc::channel();
    let result = tracing::subscriber::with_default(Collector(sender), work);
    let mut seen = HashSet::new();
    (result, lines.try_iter().filter(|warning| seen.insert(warning.clone())).collect())
}

struct Collector(Sender<Problem>);

impl Subscriber for Collector {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= Level::WARN
    }

    fn event(&self, event: &Event<'_>) {
        let mut warning = Problem::default();
        event.record(&mut warning);
        // The receiver outlives the collector.
        let _ = self.0.send(warning);
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

impl Visit for Problem {
    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "message" => value.clone_into(&mut self.message),
            "advice" => self.advice = Some(value.to_owned()),
            // The value of an unknown variable may be a password, as that of Bitnami's
            // ETCD_ROOT_PASSWORD is.
            "environment-variable" => self.details.extend(value.split('=').next().map(Into::into)),
            name => self.details.push(format!("{name}: {value}")),
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}
