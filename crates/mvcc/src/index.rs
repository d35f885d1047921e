//! The key index: the revisions of each key, in memory.
//!
//! The index takes most of a member's memory, so a key has no allocation of its own. Up to 128
//! neighbouring keys share a leaf, which stores their common prefix once and their revisions as
//! varints, and a B-tree finds the leaf. No operation moves more than a leaf or two, however many
//! keys there are. The tree also counts the keys, because each response of a paginated Range
//! reports how many remain, and so that a walk can skip deleted keys.

mod builder;
mod history;
mod leaf;
mod packed;
mod pending_deletion;
mod tree;
pub(crate) mod varint;

use std::ops::{Bound, ControlFlow, Range};

use known_bugs::known_bug;

pub(crate) use builder::Builder;
pub(crate) use history::{Change, ChangeKind, KeyHistory, KeyState, Origin};
pub(crate) use leaf::common_prefix_len;
use leaf::{Leaf, Record};
use packed::{Histories, add_lease};
pub(crate) use pending_deletion::{Keys, PendingDeletion};
use tree::{LiveCount, Part, ScanRange, Tree, in_direction};

use crate::Rev;
use crate::rev::LATEST_REVISION;

/// All keys with at least one revision that is not compacted.
#[derive(Debug, Default)]
pub(crate) struct Index {
    tree: Tree,
    histories: Histories,
    /// A reusable buffer for encoding a history.
    history_buffer: Vec<u8>,
    /// Reusable buffers for the records that a deletion writes to a leaf, and for its current key.
    record_buffer: Leaf,
    key: Vec<u8>,
    /// The keys of the deletion in progress.
    pub(crate) pending_deletion: Option<PendingDeletion>,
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
        if self.end == End::Single { Some(self.from) } else { None }
    }
}

/// Position of a walk over the index. A walk goes in chunks, so that the lock is never held for
/// long. Changes made between two chunks do not show, because a walk looks at one revision.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cursor {
    /// The first key that was not visited; `None` before the first chunk.
    resume_key: Option<Vec<u8>>,
    is_backward: bool,
    is_done: bool,
    visited_keys: usize,
}

impl Cursor {
    /// The start of a walk in descending order. The default is ascending.
    pub(crate) fn backward() -> Self {
        Self { is_backward: true, ..Self::default() }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.is_done
    }

    /// How many keys the walk has looked at, whether or not they exist at its revision.
    pub(crate) fn visited_keys(&self) -> usize {
        self.visited_keys
    }

    /// Gives `visit` the rest of `span`, in [parts](Tree::parts). `visit` ends the chunk by
    /// returning the first key that it has left out.
    fn resume<'t>(
        &mut self,
        tree: &'t Tree,
        span: &Span<'_>,
        can_use_count: impl Fn(LiveCount) -> bool,
        mut visit: impl FnMut(Part<'t>) -> Option<Vec<u8>>,
    ) {
        if self.is_done {
            return;
        }
        let end = match span.end {
            End::Single => Bound::Included(span.from),
            End::Before(end) => Bound::Excluded(end),
            End::Unbounded => Bound::Unbounded,
        };
        let mut scan_range =
            ScanRange { from: Some(span.from), end, is_backward: self.is_backward };
        let resume_key = self.resume_key.take();
        match &resume_key {
            Some(next) if self.is_backward => scan_range.end = Bound::Included(next),
            Some(next) => scan_range.from = Some(next),
            None => {}
        }
        tree.parts(scan_range, can_use_count, |part| {
            self.resume_key = visit(part);
            if self.resume_key.is_some() {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        });
        self.is_done = self.resume_key.is_none();
    }

    /// Moves past the next `keys_max` keys of `span`. Calls `visit` for each leaf that has some of
    /// them, with their positions. The keys of a node do not count if `is_skipped` returns true for
    /// its live count. `visit` can end the chunk after its leaf with `Break`.
    fn advance<'t>(
        &mut self,
        tree: &'t Tree,
        span: &Span<'_>,
        mut keys_max: usize,
        is_skipped: impl Fn(LiveCount) -> bool,
        mut visit: impl FnMut(&'t Leaf, Range<usize>) -> ControlFlow<()>,
    ) {
        let is_backward = self.is_backward;
        let mut visited_keys = 0;
        self.resume(tree, span, &is_skipped, |part| {
            let Part::Leaf(leaf, range, live_count) = part else { return None };
            if is_skipped(live_count) {
                return None;
            }
            let count = range.len().min(keys_max);
            keys_max -= count;
            visited_keys += count;
            if count > 0 {
                let start = if is_backward { range.end - count } else { range.start };
                if visit(leaf, start..start + count).is_break() {
                    keys_max = 0;
                }
            }
            if count == range.len() {
                return None;
            }
            Some(leaf.key(if is_backward { range.end - count - 1 } else { range.start + count }))
        });
        self.visited_keys += visited_keys;
    }

    /// Like [`Cursor::advance`], for callers that change the leaves: returns a key of each, and the
    /// positions.
    fn collect_leaves(
        &mut self,
        tree: &Tree,
        span: &Span<'_>,
        keys_max: usize,
        is_skipped: impl Fn(LiveCount) -> bool,
    ) -> Vec<(Vec<u8>, Range<usize>)> {
        let mut parts = Vec::new();
        self.advance(tree, span, keys_max, is_skipped, |leaf, range| {
            parts.push((leaf.key(range.start), range));
            ControlFlow::Continue(())
        });
        parts
    }
}

impl Index {
    /// Whether the index is a significant part of a member's memory, as it is above about 100,000
    /// keys.
    pub(crate) fn is_large(&self) -> bool {
        const LARGE_LEAF_COUNT: usize = 1024;
        self.tree.leaves() >= LARGE_LEAF_COUNT
    }

    /// An upper bound for the number of keys, including the deleted ones.
    pub(crate) fn capacity(&self) -> usize {
        self.tree.leaves() * knobs::LEAF_KEYS_MAX.get()
    }

    /// The number of keys that exist at the current revision.
    pub(crate) fn live(&self) -> usize {
        self.tree.live_count().live.saturating_sub(
            self.pending_deletion.as_ref().map_or(0, |pending_deletion| pending_deletion.remaining),
        )
    }

    /// Whether `span` has keys of the deletion in progress.
    pub(crate) fn overlaps_pending_deletion(&self, span: &Span<'_>) -> bool {
        self.deletion_hiding(span, LATEST_REVISION).is_some()
    }

    /// The deletion in progress, if it hides keys of `span` at revision `at_rev`.
    #[inline]
    fn deletion_hiding(&self, span: &Span<'_>, at_rev: i64) -> Option<&PendingDeletion> {
        self.pending_deletion.as_ref().filter(|pending_deletion| {
            pending_deletion.revision <= at_rev && pending_deletion.overlaps(span)
        })
    }

    /// The key as of revision `at_rev`.
    pub(crate) fn get(&self, key: &[u8], at_rev: i64) -> Option<KeyState> {
        if self.deletion_hiding(&Span { from: key, end: End::Single }, at_rev).is_some() {
            return None;
        }
        let leaf = self.tree.leaf_of(key);
        self.histories.get(leaf.history(leaf.search(key).ok()?), at_rev)
    }

    /// Adds a put; returns the state of the key that it replaces.
    pub(crate) fn put(&mut self, key: &[u8], rev: Rev, lease: i64) -> Option<KeyState> {
        assert!(
            self.pending_deletion.as_ref().is_none_or(|deletion| !deletion.contains(key)),
            "the key is not doomed"
        );
        let kind = if lease == 0 { ChangeKind::Put } else { ChangeKind::PutLeased };
        let change = Change::new(rev, kind);
        let mut previous = None;
        self.tree.change(key, |leaf, live_count| {
            let position = leaf.search(key);
            let history = position.map(|pos| leaf.history(pos)).unwrap_or_default();
            previous = self.histories.push(history, change, &mut self.history_buffer);
            add_lease(&mut self.history_buffer, lease);
            live_count.is_compactable |= position.is_ok();
            if previous.is_none() {
                live_count.live += 1;
                live_count.changed_at_rev = live_count.changed_at_rev.max(rev.main);
            }
            match position {
                Ok(pos) => {
                    leaf.set_history(pos, &self.history_buffer);
                    None
                }
                Err(pos) => {
                    let right_leaf = insert(leaf, pos, key, &self.history_buffer)?;
                    let are_all_live = live_count.live == leaf.len() + right_leaf.len();
                    let live = if are_all_live {
                        right_leaf.len()
                    } else {
                        count_in(&right_leaf, 0..right_leaf.len(), &self.histories, LATEST_REVISION)
                    };
                    live_count.live -= live;
                    Some((right_leaf, LiveCount { live, ..*live_count }))
                }
            }
        });
        previous
    }

    /// Supplies the lease of a key that was built without it. Returns false, and changes nothing,
    /// unless the key lacks its lease and `lease` is one.
    pub(crate) fn supply_lease(&mut self, key: &[u8], lease: i64) -> bool {
        let mut is_supplied = false;
        self.tree.change(key, |leaf, _| {
            let position = leaf.search(key).ok()?;
            let history = leaf.history(position);
            if lease != 0 && self.histories.get(history, LATEST_REVISION)?.lease.is_none() {
                history.clone_into(&mut self.history_buffer);
                add_lease(&mut self.history_buffer, lease);
                leaf.set_history(position, &self.history_buffer);
                is_supplied = true;
            }
            None
        });
        is_supplied
    }

    /// Calls `visit` for the keys of `span` that exist at revision `at_rev`, starting at `cursor`
    /// and in its direction. Looks at no more than `keys_max` keys, and not into nodes whose keys
    /// were all deleted up to `at_rev`. It begins no leaf after [`knobs::WALK_BYTES_MAX`] of keys.
    pub(crate) fn walk(
        &self,
        span: &Span<'_>,
        cursor: &mut Cursor,
        at_rev: i64,
        keys_max: usize,
        mut visit: impl FnMut(&[u8], KeyState),
    ) {
        let mut key = Vec::new();
        let mut bytes = 0;
        let is_backward = cursor.is_backward;
        let is_empty = |live_count: LiveCount| live_count.is_empty_at(at_rev);
        let mut hiding_deletion = self.deletion_hiding(span, at_rev);
        if known_bug!("deleted-keys-visible") {
            hiding_deletion = None;
        }
        cursor.advance(&self.tree, span, keys_max, is_empty, |leaf, range| {
            leaf.prefix().clone_into(&mut key);
            let prefix_len = key.len();
            for Record { suffix, history } in
                in_direction(range, is_backward).map(|position| leaf.record(position))
            {
                if let Some(state) = self.histories.get(history, at_rev) {
                    key.truncate(prefix_len);
                    key.extend_from_slice(suffix);
                    if hiding_deletion
                        .is_none_or(|pending_deletion| !pending_deletion.contains(&key))
                    {
                        bytes += key.len();
                        visit(&key, state);
                    }
                }
            }
            if bytes < knobs::WALK_BYTES_MAX.get() {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
    }

    /// Calls `visit` for each key in ascending order, also the deleted ones, until it fails.
    pub(crate) fn try_for_each<E>(
        &self,
        mut visit: impl FnMut(&[u8], &KeyHistory) -> Result<(), E>,
    ) -> Result<(), E> {
        let all = Span { from: b"", end: End::Unbounded };
        let mut key = Vec::new();
        let mut buffer = KeyHistory::default();
        let mut result = Ok(());
        let visit_leaf = |leaf: &Leaf, range: Range<usize>| {
            leaf.prefix().clone_into(&mut key);
            result = range.map(|position| leaf.record(position)).try_for_each(|record| {
                key.truncate(leaf.prefix().len());
                key.extend_from_slice(record.suffix);
                visit(&key, self.histories.unpack(record.history, &mut buffer))
            });
            if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        Cursor::default().advance(&self.tree, &all, usize::MAX, |_| false, visit_leaf);
        result
    }

    /// Counts the keys of `span` that exist at revision `at_rev`, in chunks like [`Index::walk`].
    /// It looks only into the leaves at the ends of the span, and those in which a key was created
    /// or deleted after `at_rev`. It begins no leaf after `keys_max` such keys.
    pub(crate) fn count(
        &self,
        span: &Span<'_>,
        cursor: &mut Cursor,
        at_rev: i64,
        keys_max: usize,
    ) -> usize {
        let is_backward = cursor.is_backward;
        let is_current = |live_count: LiveCount| live_count.changed_at_rev <= at_rev;
        let mut count = 0;
        if self.deletion_hiding(span, at_rev).is_some() {
            // The subtree counts still include the keys being deleted.
            self.walk(span, cursor, at_rev, keys_max, |_, _| count += 1);
            return count;
        }
        let mut visited_keys = 0;
        cursor.resume(&self.tree, span, is_current, |part| {
            match part {
                Part::Counted(keys) => count += keys,
                Part::Leaf(_, _, live_count) if live_count.is_empty_at(at_rev) => {}
                Part::Leaf(leaf, range, live_count)
                    if is_current(live_count) && live_count.live == leaf.len() =>
                {
                    count += range.len();
                }
                Part::Leaf(leaf, range, _) if visited_keys < keys_max => {
                    visited_keys += range.len();
                    count += count_in(leaf, range, &self.histories, at_rev);
                }
                Part::Leaf(leaf, range, _) => {
                    return Some(leaf.key(if is_backward { range.end - 1 } else { range.start }));
                }
            }
            None
        });
        cursor.visited_keys += visited_keys;
        count
    }

    /// Deletes the existing keys of `span`, in ascending chunks like [`Index::walk`], at `rev` and
    /// the sub revisions after it. `on_deleted` gets each key, its last state, and the revision of
    /// its deletion.
    pub(crate) fn delete(
        &mut self,
        span: &Span<'_>,
        cursor: &mut Cursor,
        mut rev: Rev,
        keys_max: usize,
        mut on_deleted: impl FnMut(&[u8], KeyState, Rev),
    ) {
        let Self { tree, histories, history_buffer, record_buffer: records, key, .. } = self;
        let mut delete_in = |leaf: &mut Leaf, live_count: &mut LiveCount, range: Range<usize>| {
            records.clear();
            leaf.prefix().clone_into(key);
            let prefix_len = key.len();
            for Record { suffix, history } in range.clone().map(|pos| leaf.record(pos)) {
                let Some(state) = histories.delete(history, rev, history_buffer) else {
                    records.push([suffix, b""], history);
                    continue;
                };
                records.push([suffix, b""], history_buffer);
                key.truncate(prefix_len);
                key.extend_from_slice(suffix);
                on_deleted(key, state, rev);
                rev.sub += 1;
                // Later revisions may have overtaken an incremental deletion.
                *live_count = LiveCount {
                    live: live_count.live - 1,
                    changed_at_rev: live_count.changed_at_rev.max(rev.main),
                    is_compactable: true,
                };
            }
            leaf.replace(range.start, records);
            None
        };
        if let Some(single) = span.single() {
            cursor.is_done = true;
            return tree.change(single, |leaf, live_count| {
                let pos = leaf.search(single).ok()?;
                delete_in(leaf, live_count, pos..pos + 1)
            });
        }
        for (first, range) in
            cursor.collect_leaves(tree, span, keys_max, |live_count| live_count.live == 0)
        {
            tree.change(&first, |leaf, live_count| delete_in(leaf, live_count, range));
        }
    }

    /// Like [`Index::delete`], for the next keys of the incremental deletion of `span`.
    pub(crate) fn delete_pending_range(
        &mut self,
        span: &Span<'_>,
        cursor: &mut Cursor,
        rev: Rev,
        keys_max: usize,
        mut on_deleted: impl FnMut(&[u8], KeyState, Rev),
    ) {
        let mut count = 0;
        self.delete(span, cursor, rev, keys_max, |key, state, rev| {
            count += 1;
            on_deleted(key, state, rev);
        });
        self.pending_deletion.as_mut().expect("a deletion is under way").remaining -= count;
    }

    /// Like [`Index::delete`], for the next keys of the incremental deletion of a key set. Returns
    /// whether these were the last ones.
    pub(crate) fn delete_pending_set(
        &mut self,
        mut rev: Rev,
        keys_max: usize,
        mut on_deleted: impl FnMut(&[u8], KeyState, Rev),
    ) -> bool {
        let Some(PendingDeletion { keys: Keys::Set(keys), remaining, .. }) =
            &mut self.pending_deletion
        else {
            unreachable!("a set is being deleted");
        };
        let next_keys: Vec<_> = std::iter::from_fn(|| keys.pop_first()).take(keys_max).collect();
        *remaining = keys.len();
        let is_done = keys.is_empty();
        for key in &next_keys {
            let span = Span { from: key, end: End::Single };
            self.delete(&span, &mut Cursor::default(), rev, 1, |key, state, deleted_at| {
                rev.sub += 1;
                on_deleted(key, state, deleted_at);
            });
        }
        is_done
    }

    /// Compacts no more than `keys_max` keys to revision `at_rev`, and calls `on_removed` for each
    /// revision that this removes. It does not look into nodes that have nothing to remove.
    pub(crate) fn compact(
        &mut self,
        cursor: &mut Cursor,
        at_rev: i64,
        keys_max: usize,
        mut on_removed: impl FnMut(Rev),
    ) {
        let Self { tree, histories, history_buffer, .. } = self;
        let all = Span { from: b"", end: End::Unbounded };
        let is_skipped = |live_count: LiveCount| !live_count.is_compactable;
        for (key, range) in cursor.collect_leaves(tree, &all, keys_max, is_skipped) {
            // The number of live keys is unchanged, because only deleted keys are removed.
            tree.change(&key, |leaf, live_count| {
                // Backwards, so that a removal does not move the keys that are still to be visited.
                for position in range.rev() {
                    let history = leaf.history(position);
                    if !histories.is_compactable(history) {
                        continue;
                    }
                    if histories.compact(history, at_rev, &mut on_removed, history_buffer) {
                        leaf.set_history(position, history_buffer);
                    } else {
                        leaf.remove(position);
                    }
                }
                leaf.shrink();
                live_count.is_compactable = (0..leaf.len())
                    .any(|position| histories.is_compactable(leaf.history(position)));
                None
            });
            tree.merge(&key);
        }
    }
}

/// How many of the keys at these positions exist at revision `at_rev`.
fn count_in(leaf: &Leaf, range: Range<usize>, histories: &Histories, at_rev: i64) -> usize {
    range.filter(|position| histories.get(leaf.history(*position), at_rev).is_some()).count()
}

/// Inserts a key at position `pos` of `leaf`. If that takes two leaves, returns the second one.
fn insert(leaf: &mut Leaf, pos: usize, key: &[u8], history: &[u8]) -> Option<Leaf> {
    if !leaf.accepts_cheaply(key) {
        // A key that lacks the prefix lies before or after all others.
        let mut new_leaf = Leaf::default();
        new_leaf.insert(0, key, history);
        return Some(if pos == 0 { std::mem::replace(leaf, new_leaf) } else { new_leaf });
    }
    leaf.insert(pos, key, history);
    if !leaf.is_full() {
        return None;
    }
    let right_leaf = leaf.slice(leaf.len() / 2..leaf.len());
    *leaf = leaf.slice(0..leaf.len() / 2);
    Some(right_leaf)
}

#[cfg(test)]
mod tests;
