//! Collects the message and the fields of an event.

use std::cell::Cell;
use std::fmt;

use gotext::json::{self, Style};
use gotext::zap;
use tracing::field::{Field, Visit};

/// A list of strings as the value of a field, written as a JSON array: `urls = ?List::new(…)`.
pub struct List(String);

thread_local! {
    /// Whether the value that was formatted last is a [`List`]. Its text alone does not tell,
    /// because a string from a client may look like a list.
    static IS_LIST: Cell<bool> = const { Cell::new(false) };
}

impl List {
    /// Creates a list from the items' `Display` output.
    pub fn new(items: impl IntoIterator<Item: fmt::Display>) -> Self {
        let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
        Self(json::to_string(&items, Style::Zap))
    }
}

impl fmt::Debug for List {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        IS_LIST.set(true);
        f.write_str(&self.0)
    }
}

/// The parts of an event.
#[derive(Default)]
pub(super) struct Fields {
    pub(super) message: String,
    pub(super) key_values: Vec<zap::Field<'static>>,
    pub(super) level: Option<&'static str>,
}

impl Fields {
    fn record_unquoted(&mut self, field: &Field, value: impl fmt::Display) {
        self.key_values.push(zap::Field::raw(field.name(), value.to_string()));
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "message" {
            self.message = format!("{value:?}");
            return;
        }
        IS_LIST.set(false);
        let text = format!("{value:?}");
        self.key_values.push(match IS_LIST.take() {
            true => zap::Field::raw(field.name(), text),
            false => zap::Field::new(field.name(), &text),
        });
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "message" => value.clone_into(&mut self.message),
            // zap's levels above error, which tracing does not have.
            "level" if value == "fatal" => self.level = Some("fatal"),
            "level" if value == "panic" => self.level = Some("panic"),
            name => self.key_values.push(zap::Field::new(name, value)),
        }
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.record_unquoted(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.record_unquoted(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.record_unquoted(field, value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.record_unquoted(field, value);
    }
}
