//! Reads a shell script that only assigns and exports variables.

use super::invocation::Variables;
use crate::file::budget::Budget;

/// Whether a line begins with `export`, which only a shell understands.
pub(super) fn is_script(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    text.lines().any(|line| line.split_whitespace().next() == Some("export"))
}

/// Adds the assignments in a file to `variables`, and returns warnings. Messages never include
/// values, which may be passwords.
pub(super) fn read(
    bytes: &[u8],
    variables: &mut Variables,
    budget: &mut Budget,
) -> Result<Vec<String>, String> {
    // The result must apply to what the member really gets, so input that a shell would
    // misread is not corrected.
    let text = stdio::encoding::decode(bytes)?;
    if text.as_bytes() != bytes {
        return Err(
            "a shell reads neither a byte order mark nor UTF-16; save the file as plain UTF-8"
                .to_owned(),
        );
    }
    if text.contains("\r\n") {
        return Err(
            "a shell keeps the CR of each CRLF as part of the value; save the file with LF"
                .to_owned(),
        );
    }
    let mut parser = Parser { rest: &text, line: 1, budget };
    loop {
        parser.take_while(char::is_whitespace);
        let line = parser.line;
        if parser.rest.is_empty() {
            let warning = "it is read as a shell script; systemd would ignore the lines that begin with export";
            return Ok(vec![warning.to_owned()]);
        }
        if parser.rest.starts_with(['#', ';']) {
            parser.take_while(|c| c != '\n');
            continue;
        }
        let (name, value) =
            parser.assignment(variables).map_err(|reason| format!("line {line}: {reason}"))?;
        let Some(value) = value else { continue };
        variables.insert(name.to_owned(), value);
    }
}

fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t')
}

struct Parser<'a> {
    rest: &'a str,
    line: usize,
    budget: &'a mut Budget,
}

impl<'a> Parser<'a> {
    fn take_while(&mut self, predicate: impl Fn(char) -> bool) -> &'a str {
        let end = self.rest.find(|c| !predicate(c)).unwrap_or(self.rest.len());
        let (prefix, rest) = self.rest.split_at(end);
        self.line += prefix.matches('\n').count();
        self.rest = rest;
        prefix
    }

    fn next_if(&mut self, predicate: impl Fn(char) -> bool) -> Option<char> {
        let c = self.rest.chars().next().filter(|c| predicate(*c))?;
        self.line += usize::from(c == '\n');
        self.rest = &self.rest[c.len_utf8()..];
        Some(c)
    }

    /// Reads `NAME=value` or `export NAME=value`. `export NAME` has no value.
    fn assignment(&mut self, variables: &Variables) -> Result<(&'a str, Option<String>), String> {
        let mut name = self.take_while(is_name_char);
        self.take_while(is_blank);
        let is_exported = name == "export";
        if is_exported {
            name = self.take_while(is_name_char);
        }
        match self.next_if(|c| c == '=') {
            Some(_) if !name.is_empty() => {
                let value = self.value(variables)?;
                self.budget.spend_on(name)?;
                self.budget.spend_on(&value)?;
                Ok((name, Some(value)))
            }
            None if is_exported && !name.is_empty() => Ok((name, None)),
            _ => Err("expected NAME=value".to_owned()),
        }
    }

    fn value(&mut self, variables: &Variables) -> Result<String, String> {
        let mut value = String::new();
        while let Some(c) = self.next_if(|c| c != '\n' && c != ';' && !is_blank(c)) {
            match c {
                '\'' | '"' => self.read_quoted(c, variables, &mut value)?,
                '\\' => value.extend(self.next_if(|_| true).filter(|c| *c != '\n')),
                '$' | '`' => self.expand_variable(c, variables, &mut value)?,
                c => value.push(c),
            }
        }
        self.next_if(|c| c == ';');
        Ok(value)
    }

    /// Reads up to the closing quotation mark.
    fn read_quoted(
        &mut self,
        quote: char,
        variables: &Variables,
        value: &mut String,
    ) -> Result<(), String> {
        loop {
            match self.next_if(|_| true).ok_or("a quotation mark is not closed")? {
                c if c == quote => return Ok(()),
                c if quote == '\'' => value.push(c),
                '\\' => match self.next_if(|c| "\"\\`$\n".contains(c)) {
                    Some('\n') => {}
                    escaped => value.push(escaped.unwrap_or('\\')),
                },
                c @ ('$' | '`') => self.expand_variable(c, variables, value)?,
                c => value.push(c),
            }
        }
    }

    /// Expands the variable after `sigil` to the value assigned on an earlier line.
    fn expand_variable(
        &mut self,
        sigil: char,
        variables: &Variables,
        value: &mut String,
    ) -> Result<(), String> {
        let has_braces = self.next_if(|c| c == '{').is_some();
        let name = self.take_while(is_name_char);
        let is_simple = sigil == '$'
            && !name.is_empty()
            && (!has_braces || self.next_if(|c| c == '}').is_some());
        let expansion = if is_simple { variables.get(name) } else { None };
        let Some(expansion) = expansion else {
            return Err(
                "only a shell knows this value; source the file in one, and check without --env-file"
                    .to_owned(),
            );
        };
        self.budget.spend(expansion.len())?;
        value.push_str(expansion);
        Ok(())
    }
}
