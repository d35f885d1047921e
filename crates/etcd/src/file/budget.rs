//! Limits what a configuration expands to.
//!
//! Aliases, merge keys and variables let a small file describe a huge one. Readers pay for each
//! copy before they make it, so their time and memory are proportional to what they have spent.
//!
//! DIFF(etcd): etcd limits only the share of values that come from aliases.

use std::fmt;

/// The largest expanded size of a configuration.
const EXPANDED_BYTES_MAX: usize = 4 << 20;
/// What a value costs in addition to its text, because even an empty one takes memory.
const VALUE_BYTES: usize = 16;
/// The deepest nesting of lists and sections, with aliases expanded. Settings need four levels.
pub(super) const DEPTH_MAX: usize = 100;

/// The expanded size of one configuration so far.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Budget {
    spent_bytes: usize,
}

/// The limit that a configuration exceeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exceeded {
    Size,
    Depth,
}

impl Budget {
    pub(super) fn spent_bytes(&self) -> usize {
        self.spent_bytes
    }

    pub(crate) fn spend(&mut self, bytes: usize) -> Result<(), Exceeded> {
        self.spent_bytes = self.spent_bytes.saturating_add(bytes);
        if self.spent_bytes <= EXPANDED_BYTES_MAX { Ok(()) } else { Err(Exceeded::Size) }
    }

    /// Pays for a key or a value. Settings split lists at commas, so each begins another value.
    pub(crate) fn spend_on(&mut self, text: &str) -> Result<(), Exceeded> {
        self.spend(text.len() + VALUE_BYTES * (1 + text.matches(',').count()))
    }
}

impl fmt::Display for Exceeded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Size => write!(
                f,
                "the configuration expands to more than {EXPANDED_BYTES_MAX} bytes, counting {VALUE_BYTES} more for each key, value and comma; use fewer values, aliases or references to variables"
            ),
            Self::Depth => write!(
                f,
                "the configuration has more than {DEPTH_MAX} levels, with its aliases expanded; nest fewer lists and sections"
            ),
        }
    }
}

impl From<Exceeded> for String {
    fn from(exceeded: Exceeded) -> Self {
        exceeded.to_string()
    }
}
