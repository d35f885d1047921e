//! The key index: the revisions of each key, in memory.
//!
//! The index takes most of a member's memory, so a key has no allocation of its own. Up to 128 neighbouring keys share a
//! leaf, which stores their common prefix once and their revisions as varints, and a B-tree finds the leaf. No operation
//! moves more than a leaf or two, however many keys there are.

mod builder;
mod history;
mod leaf;
mod packed;
pub(crate) mod varint;

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

pub(crate) use builder::Builder;
pub(crate) use history::{Change, Found, History, Mark, Origin};
use leaf::Leaf;
pub(crate) use leaf::shared_len;
use packed::Histories;

use crate::Rev;

/// The leaves, each under the least key that belongs in it. Invariant: the first leaf is under the empty key, and no
/// other leaf is empty.
type Leaves = BTreeMap<Box<[u8]>, Leaf>;

/// All keys with at least one revision that is not compacted.
#[derive(Debug)]
pub(crate) struct Index {
    leaves: Leaves,
    histories: Histories,
    /// The number of keys that exist at the current revision.
    live: usize,
    /// A history on its way into a leaf. It is a field so that its memory is reused.
    packed: Vec<u8>,
}

/// The keys of a request: one, or a range.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span<'a> {
    from: &'a [u8],
    end: End<'a>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End<'a> {
    /// `from` alone.
    Single,
    Before(&'a [u8]),
    Unbounded,
}

impl<'a> Span<'a> {
    /// Interprets `key` and `range_end` as etcd's requests do. `None` if the range is empty.
    pub(crate) fn new(key: &'a [u8], range_end: &'a [u8]) -> Option<Self> {
        let end = match range_end {
            b"" => End::Single,
            b"\0" => End::Unbounded,
            end if key < end => End::Before(end),
            _ => return None,
        };
        Some(Self { from: key, end })
    }

    pub(crate) fn single(&self) -> Option<&'a [u8]> {
        (self.end == End::Single).then_some(self.from)
    }

    /// How many keys of `leaf` lie before the end of the span.
    fn end_in(&self, leaf: &Leaf) -> usize {
        match self.end {
            End::Single => leaf.search(self.from).map_or_else(|at| at, |at| at + 1),
            End::Before(end) => leaf.search(end).unwrap_or_else(|at| at),
            End::Unbounded => leaf.len(),
        }
    }
}

/// Position of a walk over the index. A walk goes in chunks, so that the lock is never held for
/// long. Changes made between two chunks do not show, because a walk looks at one revision.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cursor {
    /// The first key that was not visited; `None` before the first chunk.
    next: Option<Vec<u8>>,
    done: bool,
}

impl Cursor {
    pub(crate) fn is_done(&self) -> bool {
        self.done
    }

    /// Moves past the next `keys_max` keys of `span`. Calls `visit` for each leaf that has some of them, with its key in
    /// `leaves` and their positions.
    fn advance<'l>(
        &mut self,
        leaves: &'l Leaves,
        span: &Span<'_>,
        mut keys_max: usize,
        mut visit: impl FnMut(&'l [u8], &'l Leaf, Range<usize>),
    ) {
        if self.done {
            return;
        }
        let from = self.next.as_deref().unwrap_or(span.from);
        let first = leaf_of(leaves, from);
        let mut start = first.1.search(from).unwrap_or_else(|at| at);
        // Most short ranges end in their first leaf, and need no second search.
        let after = || leaves.range::<[u8], _>((Bound::Excluded(first.0), Bound::Unbounded));
        let others = std::iter::once_with(after).flatten().map(|(from, leaf)| (&**from, leaf));
        for (leaf_key, leaf) in std::iter::once(first).chain(others) {
            let end = span.end_in(leaf);
            let count = (end - start).min(keys_max);
            if count > 0 {
                visit(leaf_key, leaf, start..start + count);
            }
            if start + count < end {
                self.next = Some(leaf.key(start + count));
                return;
            }
            if end < leaf.len() {
                break;
            }
            (start, keys_max) = (0, keys_max - count);
        }
        self.done = true;
    }

    /// Like [`Cursor::advance`], for callers that change the leaves: returns their keys and the positions.
    fn take(
        &mut self,
        leaves: &Leaves,
        span: &Span<'_>,
        keys_max: usize,
    ) -> Vec<(Vec<u8>, Range<usize>)> {
        let mut parts = Vec::new();
        self.advance(leaves, span, keys_max, |from, _, range| parts.push((from.to_vec(), range)));
        parts
    }
}

impl Default for Index {
    fn default() -> Self {
        let leaves = Leaves::from([Default::default()]);
        Self { leaves, histories: Histories::default(), live: 0, packed: Vec::new() }
    }
}

impl Index {
    /// Whether the index takes enough memory to matter beside the rest of a member: from about 100,000 keys on.
    pub(crate) fn is_large(&self) -> bool {
        self.leaves.len() >= 1024
    }

    /// The number of keys that exist at the current revision.
    pub(crate) fn live(&self) -> usize {
        self.live
    }

    /// The key as of revision `at`.
    pub(crate) fn get(&self, key: &[u8], at: i64) -> Option<Found> {
        let (_, leaf) = leaf_of(&self.leaves, key);
        self.histories.get(leaf.history(leaf.search(key).ok()?), at)
    }

    /// Adds a put; returns the state of the key that it replaces.
    pub(crate) fn put(&mut self, key: &[u8], rev: Rev, leased: bool) -> Option<Found> {
        let change = Change::new(rev, if leased { Mark::PutLeased } else { Mark::Put });
        let leaf = leaf_of_mut(&mut self.leaves, key);
        let position = leaf.search(key);
        let history = position.map(|at| leaf.history(at)).unwrap_or_default();
        let replaced = self.histories.push(history, change, &mut self.packed);
        self.live += usize::from(replaced.is_none());
        let next = match position {
            Ok(at) => {
                leaf.set_history(at, &self.packed);
                None
            }
            Err(at) => insert(leaf, at, key, &self.packed),
        };
        if let Some(next) = next {
            let from = separator(leaf, &next);
            self.leaves.insert(from, next);
        }
        replaced
    }

    /// Calls `visit` for the keys of `span` that exist at revision `at`, in ascending order,
    /// starting at `cursor`. Looks at no more than `keys_max` keys.
    pub(crate) fn walk(
        &self,
        span: &Span<'_>,
        cursor: &mut Cursor,
        at: i64,
        keys_max: usize,
        mut visit: impl FnMut(&[u8], Found),
    ) {
        let mut key = Vec::new();
        cursor.advance(&self.leaves, span, keys_max, |_, leaf, range| {
            leaf.prefix().clone_into(&mut key);
            let shared = key.len();
            for (suffix, history) in range.map(|position| leaf.record(position)) {
                if let Some(found) = self.histories.get(history, at) {
                    key.truncate(shared);
                    key.extend_from_slice(suffix);
                    visit(&key, found);
                }
            }
        });
    }

    /// Deletes the existing keys of `span`, in chunks like [`Index::walk`]. `delete` gets the key
    /// and its last state, and returns the revision of the delete.
    pub(crate) fn delete(
        &mut self,
        span: &Span<'_>,
        cursor: &mut Cursor,
        keys_max: usize,
        mut delete: impl FnMut(&[u8], Found) -> Rev,
    ) {
        for (from, range) in cursor.take(&self.leaves, span, keys_max) {
            let leaf = leaf_of_mut(&mut self.leaves, &from);
            for at in range {
                let Some(found) = self.histories.get(leaf.history(at), i64::MAX) else { continue };
                let change = Change::new(delete(&leaf.key(at), found), Mark::Tombstone);
                self.histories.push(leaf.history(at), change, &mut self.packed);
                leaf.set_history(at, &self.packed);
                self.live -= 1;
            }
        }
    }

    /// Compacts no more than `keys_max` keys to revision `at`, and calls `removed` for each
    /// revision that this removes. Returns how many revisions up to `at` remain.
    pub(crate) fn compact(
        &mut self,
        cursor: &mut Cursor,
        at: i64,
        keys_max: usize,
        mut removed: impl FnMut(Rev),
    ) -> usize {
        let all = Span { from: b"", end: End::Unbounded };
        let mut kept = 0;
        for (from, range) in cursor.take(&self.leaves, &all, keys_max) {
            let leaf = leaf_of_mut(&mut self.leaves, &from);
            // Backwards, so that a removal does not move the keys that are still to be visited.
            for position in range.rev() {
                let history = leaf.history(position);
                let compacted = self.histories.compact(history, at, &mut removed, &mut self.packed);
                kept += usize::from(compacted.kept);
                if compacted.empty {
                    leaf.remove(position);
                } else {
                    leaf.set_history(position, &self.packed);
                }
            }
            leaf.shrink();
            self.merge_with_previous(&from);
        }
        kept
    }

    /// Removes the leaf under `from` if it is empty, or if its keys can move to the leaf before it.
    fn merge_with_previous(&mut self, from: &[u8]) {
        let mut leaves = self.leaves.range_mut::<[u8], _>(up_to(from)).map(|(_, leaf)| leaf);
        let (Some(leaf), Some(previous)) = (leaves.next_back(), leaves.next_back()) else { return };
        if leaf.len() > 0 {
            if !previous.fits_with(leaf) {
                return;
            }
            previous.append(leaf);
        }
        self.leaves.remove(from);
    }
}

fn up_to(key: &[u8]) -> (Bound<&[u8]>, Bound<&[u8]>) {
    (Bound::Unbounded, Bound::Included(key))
}

/// The leaf in which `key` belongs, with its key in `leaves`.
fn leaf_of<'l>(leaves: &'l Leaves, key: &[u8]) -> (&'l [u8], &'l Leaf) {
    let found = leaves.range::<[u8], _>(up_to(key)).next_back();
    found.map(|(from, leaf)| (&**from, leaf)).expect("the first leaf is under the empty key")
}

fn leaf_of_mut<'l>(leaves: &'l mut Leaves, key: &[u8]) -> &'l mut Leaf {
    let found = leaves.range_mut::<[u8], _>(up_to(key)).next_back();
    found.expect("the first leaf is under the empty key").1
}

/// Inserts a key at position `at` of `leaf`. If that takes two leaves, returns the second one.
fn insert(leaf: &mut Leaf, at: usize, key: &[u8], history: &[u8]) -> Option<Leaf> {
    if !leaf.suits(key) {
        // A key that lacks the prefix lies before or after all others.
        let mut alone = Leaf::default();
        alone.insert(0, key, history);
        return Some(if at == 0 { std::mem::replace(leaf, alone) } else { alone });
    }
    leaf.insert(at, key, history);
    leaf.is_full().then(|| {
        let next = leaf.part(leaf.len() / 2..leaf.len());
        *leaf = leaf.part(0..leaf.len() / 2);
        next
    })
}

/// The shortest key that is above all keys of `before`, and not above those of `after`.
fn separator(before: &Leaf, after: &Leaf) -> Box<[u8]> {
    let first = after.key(0);
    first[..=shared_len(&before.key(before.len() - 1), &first)].into()
}

#[cfg(test)]
mod tests;
