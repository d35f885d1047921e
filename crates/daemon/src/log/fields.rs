//! Writes the fields of an event as JSON.

use std::cell::Cell;
use std::fmt::{self, Write as _};

use gotext::json::{self, Style};
use tracing::field::{Field, Visit};

/// A list of strings as the value of a field, written as a JSON array: `urls = ?List::new(…)`.
pub struct List(String);

thread_local! {
    /// Whether the value that was formatted last is a [`List`]. Its text alone does not tell, because a string from a
    /// client may look like a list.
    static IS_LIST: Cell<bool> = const { Cell::new(false) };
}

impl List {
    /// Creates a list of the texts of the items.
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

/// The fields of an event, as JSON members that each begin with a comma.
#[derive(Default)]
pub(super) struct Fields {
    pub(super) message: String,
    pub(super) rest: String,
    pub(super) level: Option<&'static str>,
}

impl Fields {
    fn record_unquoted(&mut self, field: &Field, value: impl fmt::Display) {
        self.key(field);
        let _ = write!(self.rest, "{value}");
    }

    fn key(&mut self, field: &Field) {
        self.rest.push(',');
        json::write(&mut self.rest, field.name(), Style::Zap);
        self.rest.push(':');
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
        self.key(field);
        if IS_LIST.take() {
            self.rest.push_str(&text);
        } else {
            json::write(&mut self.rest, &text, Style::Zap);
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "message" => value.clone_into(&mut self.message),
            // zap's levels above error, which tracing does not have.
            "level" if value == "fatal" => self.level = Some("fatal"),
            "level" if value == "panic" => self.level = Some("panic"),
            _ => {
                self.key(field);
                json::write(&mut self.rest, value, Style::Zap);
            }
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
