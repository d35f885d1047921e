//! Reads a file of variables as systemd's `EnvironmentFile=` does; see systemd.exec(5).
//!
//! systemd accepts almost anything, and skips what it does not understand. The check must see what
//! the member gets, so nothing is corrected here. Each likely mistake causes a warning instead.

use super::invocation::Variables;
use crate::file::budget::Budget;

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Adds the assignments in a file to `variables`, and returns warnings. Messages never include
/// values, which may be passwords.
pub(super) fn read(
    bytes: &[u8],
    variables: &mut Variables,
    budget: &mut Budget,
) -> Result<Vec<String>, String> {
    if bytes.contains(&0) {
        let text = "systemd reads no file with NUL bytes, as UTF-16 has; save the file as UTF-8";
        return Err(text.to_owned());
    }
    let mut parser = Parser { rest: bytes, line: 1 };
    let mut warnings = Vec::new();
    loop {
        parser.take_while(|byte| is_blank(byte) || ends_line(byte));
        if parser.rest.is_empty() {
            return Ok(warnings);
        }
        let line = parser.line;
        let in_line = |text: &str| format!("line {line}: {text}");
        let warning = parser.statement(variables, budget).map_err(|reason| in_line(&reason))?;
        if let Some(warning) = warning {
            budget.spend(warning.len())?;
            warnings.push(in_line(&warning));
        }
    }
}

fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t')
}

/// A CR ends a line by itself, so a backslash before CRLF does not continue the line.
fn ends_line(byte: u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

pub(super) fn is_name(name: &str) -> bool {
    name.starts_with(|c: char| !c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// systemd does not count Unicode's noncharacters as UTF-8.
fn decode(bytes: &[u8]) -> Result<&str, &'static str> {
    let is_noncharacter =
        |c: char| matches!(c, '\u{fdd0}'..='\u{fdef}') || u32::from(c) & 0xfffe == 0xfffe;
    let text = str::from_utf8(bytes).ok().filter(|text| !text.contains(is_noncharacter));
    text.ok_or("systemd reads no file with an assignment that is not UTF-8; save the file as UTF-8")
}

/// The warning for a line that is neither an assignment nor a comment.
fn ignored(start: &[u8]) -> Option<String> {
    let reason = match start.strip_prefix(BYTE_ORDER_MARK) {
        Some([] | [b'#' | b';', ..]) => return None,
        Some(_) => "it begins with a byte order mark; save the file as plain UTF-8",
        None if start.starts_with(b"export ") => "it begins with export",
        None => "it is not NAME=value",
    };
    Some(format!("systemd ignores this line, because {reason}"))
}

struct Parser<'a> {
    rest: &'a [u8],
    line: usize,
}

#[derive(Default)]
struct Value {
    bytes: Vec<u8>,
    /// Whether a quotation has taken the rest of the file.
    is_unclosed: bool,
    /// Whether a `#` follows a quotation.
    has_comment: bool,
}

impl<'a> Parser<'a> {
    fn next_if(&mut self, predicate: impl Fn(u8) -> bool) -> Option<u8> {
        let (&byte, rest) = self.rest.split_first().filter(|(byte, _)| predicate(**byte))?;
        self.line += usize::from(byte == b'\n');
        self.rest = rest;
        Some(byte)
    }

    fn take_while(&mut self, predicate: impl Fn(u8) -> bool) -> &'a [u8] {
        let start = self.rest;
        while self.next_if(&predicate).is_some() {}
        &start[..start.len() - self.rest.len()]
    }

    /// Reads a comment or an assignment, and returns a warning about it.
    fn statement(
        &mut self,
        variables: &mut Variables,
        budget: &mut Budget,
    ) -> Result<Option<String>, String> {
        let start = self.rest;
        if matches!(self.next_if(|_| true), Some(b'#' | b';')) {
            return Ok(self.comment());
        }
        let mut name = &start[..1 + self.take_while(|byte| byte != b'=' && !ends_line(byte)).len()];
        if self.next_if(|byte| byte == b'=').is_none() {
            return Ok(ignored(name));
        }
        while let [rest @ .., b' ' | b'\t'] = name {
            name = rest;
        }
        let Value { bytes, is_unclosed, has_comment } = self.value();
        let name = decode(name)?;
        let value = decode(&bytes)?;
        if !is_name(name) {
            return Ok(ignored(name.as_bytes()));
        }
        budget.spend_on(name)?;
        budget.spend_on(value)?;
        variables.insert(name.to_owned(), value.to_owned());
        let mistake = if is_unclosed {
            "a quotation mark that is not closed, so systemd takes the rest of the file as its value"
        } else if name.starts_with("ETCD_")
            && (has_comment || value.contains("${") || value.contains(" #"))
        {
            "a variable or a comment, which systemd keeps as part of the value"
        } else {
            return Ok(None);
        };
        Ok(Some(format!("{name} has {mistake}")))
    }

    /// Skips a comment, and warns if it hides the next line from older releases of systemd.
    fn comment(&mut self) -> Option<String> {
        let text = self.take_while(|byte| !ends_line(byte));
        let backslashes = text.iter().rev().take_while(|byte| **byte == b'\\').count();
        let next = self.rest.strip_prefix(b"\n")?.iter().find(|byte| !is_blank(**byte))?;
        let warning = "the comment ends with a backslash, so systemd before 254 ignores the next line; remove the backslash";
        (backslashes % 2 == 1 && !b"#;\r\n".contains(next)).then(|| warning.to_owned())
    }

    /// Reads any number of quotations, and then plain text, in which quotation marks are ordinary.
    /// Blanks around these parts are dropped.
    fn value(&mut self) -> Value {
        let mut value = Value::default();
        self.take_while(is_blank);
        while let Some(quote) = self.next_if(|byte| matches!(byte, b'\'' | b'"')) {
            value.is_unclosed = self.quotation(quote, &mut value.bytes).is_none();
            self.take_while(is_blank);
            value.has_comment = self.rest.starts_with(b"#");
        }
        let mut kept = value.bytes.len();
        while let Some(byte) = self.next_if(|byte| !ends_line(byte)) {
            match byte {
                b'\\' => value.bytes.extend(self.next_if(|_| true).filter(|c| !ends_line(*c))),
                byte => value.bytes.push(byte),
            }
            if !is_blank(byte) {
                kept = value.bytes.len();
            }
        }
        value.bytes.truncate(kept);
        value
    }

    /// Reads up to the closing quotation mark; `None` if the file ends first.
    fn quotation(&mut self, quote: u8, value: &mut Vec<u8>) -> Option<()> {
        loop {
            match self.next_if(|_| true)? {
                byte if byte == quote => return Some(()),
                b'\\' if quote == b'"' => match self.next_if(|_| true)? {
                    b'\n' => {}
                    byte @ (b'"' | b'\\' | b'`' | b'$') => value.push(byte),
                    byte => value.extend([b'\\', byte]),
                },
                byte => value.push(byte),
            }
        }
    }
}
