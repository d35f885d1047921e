//! Log lines as Go's zap writes them. The caller supplies the time, and writes the line to its
//! output.

use serde::Serialize;

use crate::json::{self, Style};

/// One line of a log.
#[derive(Clone, Debug)]
pub struct Line<'a> {
    /// zap's name of the level, such as `info`.
    pub level: &'a str,
    /// The formatted time, for example from [`log_time`](crate::log_time).
    pub time: String,
    /// The name of the logger, if it has one.
    pub logger: Option<&'a str>,
    /// The source location, as `dir/file:line`.
    pub caller: &'a str,
    /// The log message.
    pub message: &'a str,
    /// The details, in the order in which they are written.
    pub fields: Vec<Field<'a>>,
}

/// A name and a value that follow the message.
#[derive(Clone, Debug)]
pub struct Field<'a> {
    name: &'a str,
    json: String,
}

/// How the fields of a line are separated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spacing {
    /// `{"a":1,"b":2}`
    Compact,
    /// `{"a": 1, "b": 2}`
    Spaced,
}

impl<'a> Field<'a> {
    /// A field with any value that JSON can express.
    #[must_use]
    pub fn new(name: &'a str, value: &(impl Serialize + ?Sized)) -> Self {
        Self::raw(name, json::to_string(value, Style::Zap))
    }

    /// A field whose value is JSON already.
    #[must_use]
    pub fn raw(name: &'a str, json: String) -> Self {
        Self { name, json }
    }
}

impl Line<'_> {
    /// The line as one JSON object, as from zap's JSON encoder, without the line break.
    #[must_use]
    pub fn to_json(&self) -> String {
        let head = [
            Some(Field::new("level", self.level)),
            Some(Field::new("ts", &self.time)),
            self.logger.map(|logger| Field::new("logger", logger)),
            Some(Field::new("caller", self.caller)),
            Some(Field::new("msg", self.message)),
        ];
        let mut out = String::new();
        write_object(&mut out, head.iter().flatten().chain(&self.fields), Spacing::Compact);
        out
    }

    /// The line as columns that are separated by tabs, as from zap's console encoder, without the
    /// line break. The fields are a JSON object in the last column.
    #[must_use]
    pub fn to_console(&self, spacing: Spacing) -> String {
        let mut out = format!("{}\t{}", self.time, self.level);
        for column in self.logger.into_iter().chain([self.caller, self.message]) {
            out.push('\t');
            out.push_str(column);
        }
        if !self.fields.is_empty() {
            out.push('\t');
            write_object(&mut out, self.fields.iter(), spacing);
        }
        out
    }
}

fn write_object<'a>(
    out: &mut String,
    fields: impl Iterator<Item = &'a Field<'a>>,
    spacing: Spacing,
) {
    let space = match spacing {
        Spacing::Compact => "",
        Spacing::Spaced => " ",
    };
    out.push('{');
    for (at, field) in fields.enumerate() {
        if at > 0 {
            out.push(',');
            out.push_str(space);
        }
        json::write(out, field.name, Style::Zap);
        out.push(':');
        out.push_str(space);
        out.push_str(&field.json);
    }
    out.push('}');
}
