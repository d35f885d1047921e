//! Reads a file of environment variables.
//!
//! A file with a line that begins with `export` is read as a shell reads it, and any other as
//! systemd's `EnvironmentFile=`. The two agree on quotes around a value and on backslashes. Only a
//! shell expands `$NAME` and `${NAME}`, and ends a value at a space.

use std::collections::BTreeMap;

use crate::file::budget::Budget;

pub(super) type Variables = BTreeMap<String, String>;

/// Adds the assignments in a file to `variables`, and returns warnings. Messages never include
/// values, which may be passwords.
pub(super) fn read(
    bytes: &[u8],
    variables: &mut Variables,
    budget: &mut Budget,
) -> Result<Vec<String>, String> {
    // The result must apply to what the member really gets, so input that systemd or a shell would
    // misread is not corrected.
    let text = stdio::encoding::decode(bytes)?;
    if text.as_bytes() != bytes {
        return Err(
            "systemd and shells read neither a byte order mark nor UTF-16; save the file as plain UTF-8"
                .to_owned(),
        );
    }
    let is_shell = text.lines().any(|line| line.split_whitespace().next() == Some("export"));
    if is_shell && text.contains("\r\n") {
        return Err(
            "a shell keeps the CR of each CRLF as part of the value; save the file with LF"
                .to_owned(),
        );
    }
    let text = text.replace("\r\n", "\n");
    let mut parser = Parser { rest: &text, line: 1, is_shell, budget };
    let mut warnings = Vec::new();
    loop {
        parser.take_while(char::is_whitespace);
        let line = parser.line;
        if parser.rest.is_empty() {
            return Ok(warnings);
        }
        if parser.rest.starts_with(['#', ';']) {
            parser.take_while(|c| c != '\n');
            continue;
        }
        let (name, value) =
            parser.assignment(variables).map_err(|reason| format!("line {line}: {reason}"))?;
        let Some(value) = value else { continue };
        if !is_shell && name.starts_with("ETCD_") && (value.contains("${") || value.contains(" #"))
        {
            warnings.push(format!(
                "line {line}: {name} has a variable or a comment, which systemd keeps as part of the value"
            ));
        }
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
    is_shell: bool,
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
        let is_shell = self.is_shell;
        let mut value = String::new();
        // systemd drops spaces at both ends, and recognises quotes only before the first plain
        // character.
        let mut trimmed_len = 0;
        let mut has_unquoted = false;
        let is_terminator = |c| c == '\n' || is_shell && (is_blank(c) || c == ';');
        while let Some(c) = self.next_if(|c| !is_terminator(c)) {
            match c {
                '\'' | '"' if is_shell || !has_unquoted => {
                    self.read_quoted(c, variables, &mut value)?
                }
                '\\' => value.extend(self.next_if(|_| true).filter(|c| *c != '\n')),
                '$' | '`' if is_shell => self.expand_variable(c, variables, &mut value)?,
                c if is_blank(c) => {
                    if has_unquoted {
                        value.push(c);
                    }
                    continue;
                }
                c => {
                    has_unquoted = true;
                    value.push(c);
                }
            }
            trimmed_len = value.len();
        }
        value.truncate(trimmed_len);
        if is_shell {
            self.next_if(|c| c == ';');
        }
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
                c @ ('$' | '`') if self.is_shell => self.expand_variable(c, variables, value)?,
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
