//! Mail addresses, in the form of RFC 2821.

use std::fmt;

use super::is_domain;

/// A mail address, in a form that can be compared.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Mailbox {
    /// The part before the `@`, without quotes and escapes.
    local: String,
    /// In lower case.
    pub(crate) domain: String,
}

impl Mailbox {
    /// Parses an address in ASCII.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (local, domain) = match text.strip_prefix('"') {
            Some(rest) => quoted_local(rest)?,
            None => unquoted_local(text)?,
        };
        if !is_domain(domain) {
            return None;
        }
        Some(Self { local, domain: domain.to_ascii_lowercase() })
    }
}

impl fmt::Display for Mailbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.local, self.domain)
    }
}

/// Splits what follows an opening quote into the local part and the domain.
fn quoted_local(text: &str) -> Option<(String, &str)> {
    let mut local = String::new();
    let mut rest = text.chars();
    loop {
        match rest.next()? {
            '"' => return Some((local, rest.as_str().strip_prefix('@')?)),
            '\\' => local.push(rest.next().filter(|c| !matches!(c, '\0' | '\n' | '\r'))?),
            '\0' | '\t' | '\n' | '\r' => return None,
            character => local.push(character),
        }
    }
}

/// Splits an address without quotes into the local part and the domain.
fn unquoted_local(text: &str) -> Option<(String, &str)> {
    let mut local = String::new();
    let mut rest = text.chars();
    loop {
        match rest.next()? {
            '@' => break,
            '\\' => local.push(rest.next()?),
            c if c.is_ascii_alphanumeric() || "!#$%&'*+-./=?^_`{|}~".contains(c) => local.push(c),
            _ => return None,
        }
    }
    if local.split('.').any(str::is_empty) {
        return None;
    }
    Some((local, rest.as_str()))
}
