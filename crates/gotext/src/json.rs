//! JSON as Go's libraries write it, on [`serde_json`].

use std::io;

use serde::Serialize;
use serde_json::Serializer;
use serde_json::ser::{CharEscape, Formatter};

/// Which library's output is written. They differ in the characters that they escape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    /// `encoding/json`: also escapes what has a meaning in HTML or ends a line in JavaScript.
    Html,
    /// `encoding/json` after `SetEscapeHTML(false)`, and `protojson`: escapes only what JSON
    /// requires.
    Plain,
    /// zap's encoder: like `Plain`, but without the short forms `\b` and `\f`.
    Zap,
}

/// Appends a value as compact JSON. Values that JSON can't express, such as maps whose keys are not
/// strings, become `null`.
pub fn write(out: &mut String, value: &(impl Serialize + ?Sized), style: Style) {
    let start = out.len();
    if value.serialize(&mut Serializer::with_formatter(Writer(out), style)).is_err() {
        out.truncate(start);
        out.push_str("null");
    }
}

/// Returns a value as compact JSON; see [`write()`].
#[must_use]
pub fn to_string(value: &(impl Serialize + ?Sized), style: Style) -> String {
    let mut out = String::new();
    write(&mut out, value, style);
    out
}

impl Formatter for Style {
    fn write_string_fragment<W: ?Sized + io::Write>(
        &mut self,
        writer: &mut W,
        fragment: &str,
    ) -> io::Result<()> {
        if *self != Self::Html {
            return writer.write_all(fragment.as_bytes());
        }
        let mut rest = fragment;
        while let Some(at) = rest.find(['<', '>', '&', '\u{2028}', '\u{2029}']) {
            let (unescaped, special) = rest.split_at(at);
            let mut chars = special.chars();
            let code = chars.next().map_or(0, u32::from);
            write!(writer, "{unescaped}\\u{code:04x}")?;
            rest = chars.as_str();
        }
        writer.write_all(rest.as_bytes())
    }

    fn write_char_escape<W: ?Sized + io::Write>(
        &mut self,
        writer: &mut W,
        escape: CharEscape,
    ) -> io::Result<()> {
        match escape {
            CharEscape::Backspace if *self == Self::Zap => writer.write_all(b"\\u0008"),
            CharEscape::FormFeed if *self == Self::Zap => writer.write_all(b"\\u000c"),
            escape => serde_json::ser::CompactFormatter.write_char_escape(writer, escape),
        }
    }
}

/// Appends to a string what a serializer writes, which is always UTF-8.
struct Writer<'a>(&'a mut String);

impl io::Write for Writer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.push_str(str::from_utf8(bytes).map_err(io::Error::other)?);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
