//! Groups of watchers, indexed by the keys that they watch.

use std::collections::BTreeMap;

use super::interval::{End, IntervalMap};

/// The keys that a watcher watches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Keys {
    /// One key.
    Single(Box<[u8]>),
    /// A range of keys.
    Range(Box<[u8]>, End),
}

/// A group of watchers, each a number, indexed by their keys.
#[derive(Debug, Default)]
pub(crate) struct WatcherGroup {
    singles: BTreeMap<Box<[u8]>, Vec<usize>>,
    ranges: IntervalMap<Vec<usize>>,
}

impl WatcherGroup {
    /// Adds a watcher. Returns its position among the watchers of the same keys, which
    /// [`WatcherGroup::remove`] needs.
    pub(crate) fn add(&mut self, keys: &Keys, watcher: usize) -> usize {
        let watchers = match keys {
            Keys::Single(key) => match self.singles.get_mut(key) {
                Some(watchers) => watchers,
                None => self.singles.entry(key.clone()).or_default(),
            },
            Keys::Range(start, end) => self.ranges.entry(start, end),
        };
        watchers.push(watcher);
        watchers.len() - 1
    }

    /// Removes the watcher at `position`. Returns the watcher that has moved to this position, if
    /// any.
    pub(crate) fn remove(&mut self, keys: &Keys, position: usize) -> Option<usize> {
        let watchers = match keys {
            Keys::Single(key) => self.singles.get_mut(key),
            Keys::Range(start, end) => self.ranges.get_mut(start, end),
        };
        let watchers = watchers.expect("the watcher is in the group that it was added to");
        watchers.swap_remove(position);
        let moved = watchers.get(position).copied();
        if watchers.is_empty() {
            match keys {
                Keys::Single(key) => drop(self.singles.remove(key)),
                Keys::Range(start, end) => self.ranges.remove(start, end),
            }
        }
        moved
    }

    /// Appends the watchers of `key` to `matched_watchers`.
    pub(crate) fn find(&self, key: &[u8], matched_watchers: &mut Vec<usize>) {
        if let Some(watchers) = self.singles.get(key) {
            matched_watchers.extend_from_slice(watchers);
        }
        self.ranges.stab(key, |watchers| matched_watchers.extend_from_slice(watchers));
    }
}
