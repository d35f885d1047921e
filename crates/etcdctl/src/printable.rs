//! Makes text from a server safe for a terminal, and shortens it to a number of columns.
//!
//! A terminal obeys control characters, escape sequences and bidirectional overrides, so a key or a
//! member's name that contains them could rewrite the screen.

use std::fmt::Write as _;

pub(crate) use gotext::escape;
use gotext::is_print;

/// Replaces the middle of a shortened string.
const ELLIPSIS: char = '…';

/// Escapes the characters of compact JSON that are not printable. JSON allows most of them in
/// strings. The value does not change.
pub(crate) fn escape_json(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    for c in json.chars() {
        if is_print(c) {
            out.push(c);
            continue;
        }
        for unit in c.encode_utf16(&mut [0; 2]) {
            write!(out, "\\u{unit:04x}").expect("writing to a String cannot fail");
        }
    }
    out
}

/// The columns that a character takes: two in the blocks of East Asian scripts and emoji, otherwise
/// at most one.
pub(crate) fn char_width(c: char) -> usize {
    match u32::from(c) {
        0x1100..=0x115f
        | 0x2e80..=0xa4cf
        | 0xac00..=0xd7a3
        | 0xf900..=0xfaff
        | 0xfe30..=0xfe6f
        | 0xff00..=0xff60
        | 0xffe0..=0xffe6
        | 0x1f300..=0x1faff
        | 0x20000..=0x3ffff => 2,
        _ => 1,
    }
}

/// The columns that a string takes.
pub(crate) fn width(text: &str) -> usize {
    text.chars().map(char_width).sum()
}

/// Shortens a string to `columns` by leaving out its middle: keys often differ only at their end.
pub(crate) fn shorten(text: &str, columns: usize) -> String {
    if width(text) <= columns {
        return text.to_owned();
    }
    let max_width = columns.saturating_sub(1);
    let head = &text[..bytes_that_fit(text.chars(), max_width / 2)];
    let tail = &text[text.len() - bytes_that_fit(text.chars().rev(), max_width - width(head))..];
    format!("{head}{ELLIPSIS}{tail}")
}

/// The length in bytes of the first characters that fit into `max_width` columns.
fn bytes_that_fit(chars: impl Iterator<Item = char>, max_width: usize) -> usize {
    let mut used = 0;
    let fits = |c: &char| {
        used += char_width(*c);
        used <= max_width
    };
    chars.take_while(fits).map(char::len_utf8).sum()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::{escape, escape_json, shorten, width};

    /// Clears the screen, sets the title, begins a line, and reverses the text after it, each in
    /// several ways.
    pub(crate) const HOSTILE: &str =
        "\x1b[2J\x1b]0;x\x07\r\n\t\x08\x7f\u{9b}2J\u{85}\u{202e}\u{2066}\u{200f}\u{2028}\u{e0041}";

    /// Checks output without colours: it may have line ends, printable ASCII and the few other
    /// characters of ours.
    pub(crate) fn assert_harmless(output: &str) {
        let is_expected = |c: char| matches!(c, '\n' | ' '..='~' | 'µ' | '…' | '─'..='┼');
        assert!(output.chars().all(is_expected), "{output:?}");
    }

    #[test]
    fn only_unprintable_characters_are_escaped() {
        assert_eq!(escape("a\x1b[2J\n\u{9b}\u{202e}"), r"a\x1b[2J\n\u009b\u202e");
        assert_eq!(escape(r#"it's "größe" 鍵 \x00"#), r#"it's "größe" 鍵 \x00"#);
        assert_harmless(&escape(HOSTILE));
    }

    #[test]
    fn escaped_json_has_the_same_value() {
        let json = escape_json(&serde_json::to_string(HOSTILE).expect("JSON"));
        assert_harmless(&json);
        assert_eq!(serde_json::from_str::<String>(&json).expect("JSON"), HOSTILE);
    }

    #[test]
    fn shortened_text_keeps_both_ends() {
        assert_eq!(shorten("/registry/pods/web-17", 12), "/regi…web-17");
        assert_eq!(shorten("short", 5), "short");
        for columns in 1..12 {
            assert!(width(&shorten("鍵a鍵鍵é鍵鍵鍵", columns)) <= columns, "{columns}");
        }
    }
}
