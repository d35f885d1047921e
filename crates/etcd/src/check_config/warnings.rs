//! Collects the warnings that a function logs.

use std::collections::HashSet;
use std::sync::mpsc;

use stdio::events::{self, Line};
use tracing::{Level, Metadata};

use super::Problem;

/// Runs `work`, and returns its result with its warnings. Equal ones are returned once.
pub(super) fn collect<T>(work: impl FnOnce() -> T) -> (T, Vec<Problem>) {
    let (sender, lines) = mpsc::channel();
    let is_warning = |event: &Metadata<'_>| *event.level() <= Level::WARN;
    // The receiver outlives the subscriber.
    let subscriber = events::subscriber(is_warning, move |_, line| drop(sender.send(line)));
    let result = tracing::subscriber::with_default(subscriber, work);
    let mut seen = HashSet::new();
    (result, lines.try_iter().map(warning).filter(|warning| seen.insert(warning.clone())).collect())
}

fn warning(line: Line) -> Problem {
    let mut warning = Problem::warning(line.message);
    for (name, value) in line.fields {
        let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        match name {
            "advice" => warning.advice = Some(value),
            // The value of an unknown variable may be a password, as that of Bitnami's
            // ETCD_ROOT_PASSWORD is.
            "environment-variable" => {
                warning.details.extend(value.split('=').next().map(Into::into))
            }
            name => warning.details.push(format!("{name}: {value}")),
        }
    }
    warning
}
