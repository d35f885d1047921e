//! The key index: the revisions of each key, in memory.
//!
//! The index takes most of a member's memory, so a key has no allocation of its own. Up to 128 neighbouring keys share a
//! leaf, which stores their common prefix once and their revisions as varints, and a B-tree finds the leaf. No operation
//! moves more than a leaf or two, however many keys there are. The tree also counts the keys, because each page of a list
//! says how many remain.

mod builder;
mod history;
mod leaf;
mod packed;
mod tree;
pub(crate) mod varint;

use std::ops::{ControlFlow, Range};

pub(crate) use builder::Builder;
pub(crate) use history::{Change, Found, History, Mark, Origin};
use leaf::Leaf;
pub(crate) use leaf::shared_len;
use packed::Histories;
use tree::{Part, Tally, Tree};

use crate::Rev;

/// All keys with at least one revision that is not compacted.
#[derive(Debug, Default)]
pub(crate) struct Index {
    tree: Tree,
    histories: Histories,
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
            End::Before(end) => leaf.keys_before(end),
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

    /// Moves past the next `keys_max` keys of `span`. Calls `visit` for each leaf that has some of them, with their positions.
    fn advance<'t>(
        &mut self,
        tree: &'t Tree,
        span: &Span<'_>,
        mut keys_max: usize,
        mut visit: impl FnMut(&'t Leaf, Range<usize>),
    ) {
        if self.done {
            return;
        }
        let resumed = self.next.take();
        let from = resumed.as_deref().unwrap_or(span.from);
        let mut first = Some(from);
        let _ = tree.leaves_from(from, |leaf| {
            let start = first.take().map_or(0, |from| leaf.keys_before(from));
            let end = span.end_in(leaf);
            let count = (end - start).min(keys_max);
            if count > 0 {
                visit(leaf, start..start + count);
            }
            keys_max -= count;
            if start + count < end {
                self.next = Some(leaf.key(start + count));
            }
            if start + count < leaf.len() {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        });
        self.done = self.next.is_none();
    }

    /// Like [`Cursor::advance`], for callers that change the leaves: returns a key of each, and the positions.
    fn take(
        &mut self,
        tree: &Tree,
        span: &Span<'_>,
        keys_max: usize,
    ) -> Vec<(Vec<u8>, Range<usize>)> {
        let mut parts = Vec::new();
        self.advance(tree, span, keys_max, |leaf, range| {
            parts.push((leaf.key(range.start), range))
        });
        parts
    }
}

impl Index {
    /// Whether the index takes enough memory to matter beside the rest of a member: from about 100,000 keys on.
    pub(crate) fn is_large(&self) -> bool {
        self.tree.leaves() >= 1024
    }

    /// The number of keys that exist at the current revision.
    pub(crate) fn live(&self) -> usize {
        self.tree.tally().live
    }

    /// The key as of revision `at`.
    pub(crate) fn get(&self, key: &[u8], at: i64) -> Option<Found> {
        let leaf = self.tree.leaf_of(key);
        self.histories.get(leaf.history(leaf.search(key).ok()?), at)
    }

    /// Adds a put; returns the state of the key that it replaces.
    pub(crate) fn put(&mut self, key: &[u8], rev: Rev, leased: bool) -> Option<Found> {
        let change = Change::new(rev, if leased { Mark::PutLeased } else { Mark::Put });
        let mut replaced = None;
        self.tree.change(key, |leaf, tally| {
            let position = leaf.search(key);
            let history = position.map(|at| leaf.history(at)).unwrap_or_default();
            replaced = self.histories.push(history, change, &mut self.packed);
            if replaced.is_none() {
                *tally = tally.plus(Tally { live: 1, since: rev.main });
            }
            match position {
                Ok(at) => {
                    leaf.set_history(at, &self.packed);
                    None
                }
                Err(at) => {
                    let next = insert(leaf, at, key, &self.packed)?;
                    let are_all_live = tally.live == leaf.len() + next.len();
                    let live = if are_all_live {
                        next.len()
                    } else {
                        count_in(&next, 0..next.len(), &self.histories, i64::MAX)
                    };
                    tally.live -= live;
                    Some((next, Tally { live, ..*tally }))
                }
            }
        });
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
        cursor.advance(&self.tree, span, keys_max, |leaf, range| {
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

    /// Counts the keys of `span` that exist at revision `at`, in chunks like [`Index::walk`]. It looks only into the leaves at the
    /// ends of the span, and those in which a key was created or deleted after `at`. It begins no leaf after `keys_max` such keys.
    pub(crate) fn count(
        &self,
        span: &Span<'_>,
        cursor: &mut Cursor,
        at: i64,
        keys_max: usize,
    ) -> usize {
        if std::mem::replace(&mut cursor.done, true) {
            return 0;
        }
        let end = match span.end {
            End::Single => return usize::from(self.get(span.from, at).is_some()),
            End::Before(end) => Some(end),
            End::Unbounded => None,
        };
        let resumed = cursor.next.take();
        let from = resumed.as_deref().unwrap_or(span.from);
        let mut count = 0;
        let mut looked_at = 0;
        let _ = self.tree.parts(from, end, at, |part| {
            match part {
                Part::Counted(keys) => count += keys,
                Part::Leaf(leaf, tally) => {
                    let range = leaf.keys_before(from)..span.end_in(leaf);
                    if tally.since <= at && tally.live == leaf.len() {
                        count += range.len();
                    } else if looked_at < keys_max {
                        looked_at += range.len();
                        count += count_in(leaf, range, &self.histories, at);
                    } else if !range.is_empty() {
                        cursor.next = Some(leaf.key(range.start));
                        return ControlFlow::Break(());
                    }
                }
            }
            ControlFlow::Continue(())
        });
        cursor.done = cursor.next.is_none();
        count
    }

    /// Deletes the existing keys of `span`, in chunks like [`Index::walk`], at `rev` and the sub revisions after it. `deleted`
    /// gets each key, its last state, and the revision of its deletion.
    pub(crate) fn delete(
        &mut self,
        span: &Span<'_>,
        cursor: &mut Cursor,
        mut rev: Rev,
        keys_max: usize,
        mut deleted: impl FnMut(&[u8], Found, Rev),
    ) {
        let mut key = Vec::new();
        for (first, range) in cursor.take(&self.tree, span, keys_max) {
            self.tree.change(&first, |leaf, tally| {
                leaf.prefix().clone_into(&mut key);
                let shared = key.len();
                for at in range {
                    let (suffix, history) = leaf.record(at);
                    let Some(found) = self.histories.delete(history, rev, &mut self.packed) else {
                        continue;
                    };
                    key.truncate(shared);
                    key.extend_from_slice(suffix);
                    deleted(&key, found, rev);
                    rev.sub += 1;
                    leaf.set_history(at, &self.packed);
                    *tally = Tally { live: tally.live - 1, since: rev.main };
                }
                None
            });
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
        for (key, range) in cursor.take(&self.tree, &all, keys_max) {
            // The tally stays true: only deleted keys leave.
            self.tree.change(&key, |leaf, _| {
                // Backwards, so that a removal does not move the keys that are still to be visited.
                for position in range.rev() {
                    let history = leaf.history(position);
                    let compacted =
                        self.histories.compact(history, at, &mut removed, &mut self.packed);
                    kept += usize::from(compacted.kept);
                    if compacted.empty {
                        leaf.remove(position);
                    } else {
                        leaf.set_history(position, &self.packed);
                    }
                }
                leaf.shrink();
                None
            });
            self.tree.merge(&key);
        }
        kept
    }
}

/// How many of the keys at these positions exist at revision `at`.
fn count_in(leaf: &Leaf, range: Range<usize>, histories: &Histories, at: i64) -> usize {
    range.filter(|position| histories.get(leaf.history(*position), at).is_some()).count()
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

#[cfg(test)]
mod tests;
