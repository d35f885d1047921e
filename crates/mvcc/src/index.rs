//! The key index: the revisions of each key, in memory.
//!
//! The index takes most of a member's memory, so a key has no allocation of its own. Up to 128
//! neighbouring keys share a leaf, which stores their common prefix once and their revisions as
//! varints, and a B-tree finds the leaf. No operation moves more than a leaf or two, however many
//! keys there are. The tree also counts the keys, because each response of a paginated Range
//! reports how many remain, and so that a walk can skip deleted keys.

mod builder;
mod doomed;
mod history;
mod leaf;
mod packed;
mod tree;
pub(crate) mod varint;

use std::ops::{Bound, ControlFlow, Range};

use known_bugs::known_bug;

pub(crate) use builder::Builder;
pub(crate) use doomed::{Keys, PendingDeletion};
pub(crate) use history::{Change, Found, KeyHistory, Mark, Origin};
use leaf::Leaf;
pub(crate) use leaf::shared_len;
use packed::Histories;
use tree::{Part, Route, Tally, Tree, in_direction};

use crate::Rev;

/// All keys with at least one revision that is not compacted.
#[derive(Debug, Default)]
pub(crate) struct Index {
    tree: Tree,
    histories: Histories,
    /// A reusable buffer for encoding a history.
    packed: Vec<u8>,
    /// Reusable buffers for the records that a deletion writes to a leaf, and for its current key.
    records: Leaf,
    key: Vec<u8>,
    /// The keys of the deletion in progress.
    pub(crate) doomed: Option<PendingDeletion>,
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
}

/// Position of a walk over the index. A walk goes in chunks, so that the lock is never held for
/// long. Changes made between two chunks do not show, because a walk looks at one revision.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cursor {
    /// The first key that was not visited; `None` before the first chunk.
    next: Option<Vec<u8>>,
    is_backward: bool,
    done: bool,
}

impl Cursor {
    /// The start of a walk in descending order. The default is ascending.
    pub(crate) fn backward() -> Self {
        Self { is_backward: true, ..Self::default() }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.done
    }

    /// Gives `visit` the rest of `span`, in [parts](Tree::parts). `visit` ends the chunk by
    /// returning the first key that it has left out.
    fn resume<'t>(
        &mut self,
        tree: &'t Tree,
        span: &Span<'_>,
        suffices: impl Fn(Tally) -> bool,
        mut visit: impl FnMut(Part<'t>) -> Option<Vec<u8>>,
    ) {
        if self.done {
            return;
        }
        let end = match span.end {
            End::Single => Bound::Included(span.from),
            End::Before(end) => Bound::Excluded(end),
            End::Unbounded => Bound::Unbounded,
        };
        let mut route = Route { from: Some(span.from), end, is_backward: self.is_backward };
        let resumed = self.next.take();
        match &resumed {
            Some(next) if self.is_backward => route.end = Bound::Included(next),
            Some(next) => route.from = Some(next),
            None => {}
        }
        tree.parts(route, suffices, |part| {
            self.next = visit(part);
            if self.next.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        self.done = self.next.is_none();
    }

    /// Moves past the next `keys_max` keys of `span`. Calls `visit` for each leaf that has some of
    /// them, with their positions. The keys of a node do not count if the node's tally says that it
    /// `is_skipped`.
    fn advance<'t>(
        &mut self,
        tree: &'t Tree,
        span: &Span<'_>,
        mut keys_max: usize,
        is_skipped: impl Fn(Tally) -> bool,
        mut visit: impl FnMut(&'t Leaf, Range<usize>),
    ) {
        let is_backward = self.is_backward;
        self.resume(tree, span, &is_skipped, |part| {
            let Part::Leaf(leaf, range, tally) = part else { return None };
            if is_skipped(tally) {
                return None;
            }
            let count = range.len().min(keys_max);
            keys_max -= count;
            if count > 0 {
                let start = if is_backward { range.end - count } else { range.start };
                visit(leaf, start..start + count);
            }
            (count < range.len()).then(|| {
                leaf.key(if is_backward { range.end - count - 1 } else { range.start + count })
            })
        });
    }

    /// Like [`Cursor::advance`], for callers that change the leaves: returns a key of each, and the
    /// positions.
    fn take(
        &mut self,
        tree: &Tree,
        span: &Span<'_>,
        keys_max: usize,
        is_skipped: impl Fn(Tally) -> bool,
    ) -> Vec<(Vec<u8>, Range<usize>)> {
        let mut parts = Vec::new();
        self.advance(tree, span, keys_max, is_skipped, |leaf, range| {
            parts.push((leaf.key(range.start), range))
        });
        parts
    }
}

impl Index {
    /// Whether the index is a significant part of a member's memory, as it is above about 100,000
    /// keys.
    pub(crate) fn is_large(&self) -> bool {
        self.tree.leaves() >= 1024
    }

    /// The number of keys that exist at the current revision.
    pub(crate) fn live(&self) -> usize {
        self.tree.tally().live.saturating_sub(self.doomed.as_ref().map_or(0, |doomed| doomed.left))
    }

    /// Whether `span` has keys of the deletion in progress.
    pub(crate) fn is_doomed(&self, span: &Span<'_>) -> bool {
        self.hidden_in(span, i64::MAX).is_some()
    }

    /// The deletion in progress, if it hides keys of `span` at revision `at`.
    #[inline]
    fn hidden_in(&self, span: &Span<'_>, at: i64) -> Option<&PendingDeletion> {
        self.doomed.as_ref().filter(|doomed| doomed.revision <= at && doomed.overlaps(span))
    }

    /// The key as of revision `at`.
    pub(crate) fn get(&self, key: &[u8], at: i64) -> Option<Found> {
        if self.hidden_in(&Span { from: key, end: End::Single }, at).is_some() {
            return None;
        }
        let leaf = self.tree.leaf_of(key);
        self.histories.get(leaf.history(leaf.search(key).ok()?), at)
    }

    /// Adds a put; returns the state of the key that it replaces.
    pub(crate) fn put(&mut self, key: &[u8], rev: Rev, leased: bool) -> Option<Found> {
        assert!(self.doomed.as_ref().is_none_or(|it| !it.contains(key)), "the key is not doomed");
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

    /// Calls `visit` for the keys of `span` that exist at revision `at`, starting at `cursor` and
    /// in its direction. Looks at no more than `keys_max` keys, and not into nodes whose keys were
    /// all deleted up to `at`.
    pub(crate) fn walk(
        &self,
        span: &Span<'_>,
        cursor: &mut Cursor,
        at: i64,
        keys_max: usize,
        mut visit: impl FnMut(&[u8], Found),
    ) {
        let mut key = Vec::new();
        let is_backward = cursor.is_backward;
        let is_empty = |tally: Tally| tally.is_empty_at(at);
        let mut hidden = self.hidden_in(span, at);
        if known_bug!("deleted-keys-visible") {
            hidden = None;
        }
        cursor.advance(&self.tree, span, keys_max, is_empty, |leaf, range| {
            leaf.prefix().clone_into(&mut key);
            let shared = key.len();
            for (suffix, history) in
                in_direction(range, is_backward).map(|position| leaf.record(position))
            {
                if let Some(found) = self.histories.get(history, at) {
                    key.truncate(shared);
                    key.extend_from_slice(suffix);
                    if hidden.is_none_or(|doomed| !doomed.contains(&key)) {
                        visit(&key, found);
                    }
                }
            }
        });
    }

    /// Counts the keys of `span` that exist at revision `at`, in chunks like [`Index::walk`]. It
    /// looks only into the leaves at the ends of the span, and those in which a key was created or
    /// deleted after `at`. It begins no leaf after `keys_max` such keys.
    pub(crate) fn count(
        &self,
        span: &Span<'_>,
        cursor: &mut Cursor,
        at: i64,
        keys_max: usize,
    ) -> usize {
        let is_backward = cursor.is_backward;
        let is_current = |tally: Tally| tally.since <= at;
        let mut count = 0;
        if self.hidden_in(span, at).is_some() {
            // The subtree counts still include the keys being deleted.
            self.walk(span, cursor, at, keys_max, |_, _| count += 1);
            return count;
        }
        let mut looked_at = 0;
        cursor.resume(&self.tree, span, is_current, |part| {
            match part {
                Part::Counted(keys) => count += keys,
                Part::Leaf(_, _, tally) if tally.is_empty_at(at) => {}
                Part::Leaf(leaf, range, tally) if is_current(tally) && tally.live == leaf.len() => {
                    count += range.len();
                }
                Part::Leaf(leaf, range, _) if looked_at < keys_max => {
                    looked_at += range.len();
                    count += count_in(leaf, range, &self.histories, at);
                }
                Part::Leaf(leaf, range, _) => {
                    return Some(leaf.key(if is_backward { range.end - 1 } else { range.start }));
                }
            }
            None
        });
        count
    }

    /// Deletes the existing keys of `span`, in ascending chunks like [`Index::walk`], at `rev` and
    /// the sub revisions after it. `deleted` gets each key, its last state, and the revision of its
    /// deletion.
    pub(crate) fn delete(
        &mut self,
        span: &Span<'_>,
        cursor: &mut Cursor,
        mut rev: Rev,
        keys_max: usize,
        mut deleted: impl FnMut(&[u8], Found, Rev),
    ) {
        let Self { tree, histories, packed, records, key, .. } = self;
        let mut delete_in = |leaf: &mut Leaf, tally: &mut Tally, range: Range<usize>| {
            records.clear();
            leaf.prefix().clone_into(key);
            let shared = key.len();
            for (suffix, history) in range.clone().map(|at| leaf.record(at)) {
                let Some(found) = histories.delete(history, rev, packed) else {
                    records.push([suffix, b""], history);
                    continue;
                };
                records.push([suffix, b""], packed);
                key.truncate(shared);
                key.extend_from_slice(suffix);
                deleted(key, found, rev);
                rev.sub += 1;
                // Later revisions may have overtaken an incremental deletion.
                *tally = Tally { live: tally.live - 1, since: tally.since.max(rev.main) };
            }
            leaf.replace(range.start, records);
            None
        };
        if let Some(single) = span.single() {
            cursor.done = true;
            return tree.change(single, |leaf, tally| {
                let at = leaf.search(single).ok()?;
                delete_in(leaf, tally, at..at + 1)
            });
        }
        for (first, range) in cursor.take(tree, span, keys_max, |tally| tally.live == 0) {
            tree.change(&first, |leaf, tally| delete_in(leaf, tally, range));
        }
    }

    /// Like [`Index::delete`], for the next keys of the incremental deletion of `span`.
    pub(crate) fn delete_pending_range(
        &mut self,
        span: &Span<'_>,
        cursor: &mut Cursor,
        rev: Rev,
        keys_max: usize,
        mut deleted: impl FnMut(&[u8], Found, Rev),
    ) {
        let mut count = 0;
        self.delete(span, cursor, rev, keys_max, |key, found, rev| {
            count += 1;
            deleted(key, found, rev);
        });
        self.doomed.as_mut().expect("a deletion is under way").left -= count;
    }

    /// Like [`Index::delete`], for the next keys of the incremental deletion of a key set. Returns
    /// whether these were the last ones.
    pub(crate) fn delete_pending_set(
        &mut self,
        mut rev: Rev,
        keys_max: usize,
        mut deleted: impl FnMut(&[u8], Found, Rev),
    ) -> bool {
        let Some(PendingDeletion { keys: Keys::Set(keys), left, .. }) = &mut self.doomed else {
            unreachable!("a set is being deleted");
        };
        let next: Vec<_> = std::iter::from_fn(|| keys.pop_first()).take(keys_max).collect();
        *left = keys.len();
        let is_done = keys.is_empty();
        for key in &next {
            let span = Span { from: key, end: End::Single };
            self.delete(&span, &mut Cursor::default(), rev, 1, |key, found, used| {
                rev.sub += 1;
                deleted(key, found, used);
            });
        }
        is_done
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
        for (key, range) in cursor.take(&self.tree, &all, keys_max, |_| false) {
            // The live count is unchanged, because only deleted keys are removed.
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
