//! The keys that a [`Deletion`](crate::Deletion) hides from readers until their tombstones are in
//! the index.

use std::collections::BTreeSet;
use std::ops::Bound;

use super::{End, Span};

/// Reads at `revision` or later do not see these keys. Nothing else may change them.
#[derive(Debug)]
pub(crate) struct PendingDeletion {
    pub(crate) revision: i64,
    pub(crate) keys: Keys,
    /// How many of them have no tombstone yet.
    pub(crate) remaining: usize,
}

/// The keys of a large deletion.
#[derive(Debug)]
pub(crate) enum Keys {
    /// The `key` and `range_end` of a request, which are not an empty range.
    Range(Box<[u8]>, Box<[u8]>),
    /// The keys of a lease. A key leaves the set when it gets its tombstone.
    Set(BTreeSet<Box<[u8]>>),
}

impl PendingDeletion {
    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.overlaps(&Span { from: key, end: End::Single })
    }

    pub(crate) fn overlaps(&self, span: &Span<'_>) -> bool {
        match &self.keys {
            Keys::Range(key, range_end) => Span::new(key, range_end).is_some_and(|deleted| {
                deleted.ends_after(span.from) && span.ends_after(deleted.from)
            }),
            Keys::Set(keys) => keys
                .range::<[u8], _>((Bound::Included(span.from), Bound::Unbounded))
                .next()
                .is_some_and(|first| span.ends_after(first)),
        }
    }
}

impl Span<'_> {
    /// Whether `key` lies in the span or before it.
    fn ends_after(&self, key: &[u8]) -> bool {
        match self.end {
            End::Single => key <= self.from,
            End::Before(end) => key < end,
            End::Unbounded => true,
        }
    }
}
