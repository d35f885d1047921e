//! What a search looks for in a name or a value.

use memchr::memmem::Finder;

use crate::error::{Code, Result};
use crate::wire::Base64;

/// The maximum size of a pattern in bytes, counting one separator between parts.
const BYTES_MAX: usize = 1024;

/// Substrings that must occur in order. Matching is ASCII case-insensitive.
pub(super) struct Pattern(Vec<Finder<'static>>);

impl Pattern {
    pub(super) fn new(parts: &[Base64]) -> Result<Self> {
        if parts.iter().map(|part| part.0.len() + 1).sum::<usize>() > BYTES_MAX {
            return Err(Code::TooLarge.with_message("The search text is too long."));
        }
        let parts = parts.iter().filter(|part| !part.0.is_empty());
        Ok(Self(parts.map(|part| Finder::new(&part.0.to_ascii_lowercase()).into_owned()).collect()))
    }

    /// Whether the pattern has no parts, and so matches everything.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The time is linear in the length of `bytes`, whatever they and the parts are.
    pub(super) fn matches(&self, bytes: &[u8]) -> bool {
        if self.is_empty() {
            return true;
        }
        let lowered = bytes.to_ascii_lowercase();
        let rest = self.0.iter().try_fold(&lowered[..], |rest, part| {
            part.find(rest).map(|at| &rest[at + part.needle().len()..])
        });
        rest.is_some()
    }
}
