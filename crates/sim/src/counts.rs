//! Counts faults and other events by name, for the summary and the check of coverage.

use std::collections::BTreeMap;

/// How often each event has happened.
#[derive(Clone, Debug, Default)]
pub struct Counts(BTreeMap<&'static str, u64>);

impl Counts {
    /// Counts an event.
    pub fn add(&mut self, name: &'static str) {
        self.extend([(name, 1)]);
    }

    /// Counts an event only once, however often it happens.
    pub fn mark(&mut self, name: &'static str) {
        self.0.insert(name, 1);
    }

    /// How often an event has happened.
    #[must_use]
    pub fn get(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }

    /// The events that have happened, in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.0.iter().map(|(name, count)| (*name, *count))
    }
}

impl Extend<(&'static str, u64)> for Counts {
    fn extend<I: IntoIterator<Item = (&'static str, u64)>>(&mut self, counts: I) {
        for (name, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
            *self.0.entry(name).or_default() += count;
        }
    }
}
