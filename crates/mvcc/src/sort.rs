//! Top-k selection for a sorted range, in one pass and with memory for about twice its limit.
//!
//! Records that compare equal stay in key order, whatever the direction: etcd does not define their
//! order, but its sort does the same with short results.

use std::cmp::Ordering;
use std::ops::{ControlFlow, Range};

use backend::Bucket;
use bytes::Bytes;

use crate::index::Found;
use crate::rev::REV_KEY_BYTES;
use crate::view::{decode, index_row, missing, rev_of};
use crate::{Error, RangeArgs, Rev, SortOrder, SortTarget};

/// Takes keys in ascending order, and keeps those that can still be among the first ones of the
/// sort.
pub(crate) struct Sorter<'a> {
    args: &'a RangeArgs<'a>,
    /// The number of keys that were pushed.
    pushed: usize,
    /// Invariant: items that compare equal are in key order.
    items: Vec<Item>,
    /// Whether items were dropped. Then `items` begins with as many sorted ones as the limit
    /// allows.
    is_cut: bool,
    /// In a sort by value, the records of the keys that were pushed since the last
    /// [`Sorter::settle`].
    unread: Vec<(Bucket, [u8; REV_KEY_BYTES])>,
}

/// A key that is to be sorted.
pub(crate) struct Item {
    /// The revision of the record.
    pub(crate) modified: Rev,
    /// The record if the sort is by value, or the part of it to send if it is built from the index.
    /// Otherwise it is empty.
    pub(crate) row: Bytes,
    /// The number to sort by. The values decide between equal numbers.
    rank: i64,
    /// Where the value is in `row`, if the sort is by value.
    value: Range<usize>,
}

impl<'a> Sorter<'a> {
    pub(crate) fn new(args: &'a RangeArgs<'a>) -> Self {
        Self { args, pushed: 0, items: Vec::new(), is_cut: false, unread: Vec::new() }
    }

    pub(crate) fn pushed(&self) -> usize {
        self.pushed
    }

    /// Takes the next key. This is quick enough to be done while the index is locked.
    pub(crate) fn push(&mut self, key: &[u8], found: &Found) {
        self.pushed += 1;
        let modified = found.modified;
        let rank = match self.args.sort_target {
            SortTarget::Key => i64::try_from(self.pushed).expect("there are fewer than 2^63 keys"),
            SortTarget::Version => found.version,
            SortTarget::Create => found.created,
            SortTarget::Mod => modified.main,
            SortTarget::Value => return self.unread.push((Bucket::Key, modified.to_key())),
        };
        if self.admits(rank, b"") {
            let row = if self.args.is_from_index() { index_row(key, found) } else { Bytes::new() };
            self.items.push(Item { modified, row, rank, value: 0..0 });
        }
    }

    /// Does the slow part of the work for the keys that were pushed. It must follow each chunk of
    /// them, without the index lock.
    pub(crate) fn settle(&mut self, backend: &backend::Reader) -> Result<(), Error> {
        if !self.unread.is_empty() {
            self.read_values(backend)?;
        }
        if self.items.len() / 2 >= self.args.limit() {
            self.cut();
        }
        Ok(())
    }

    /// The first items in their order, as many as the limit allows.
    pub(crate) fn finish(mut self) -> Vec<Item> {
        self.cut();
        self.items
    }

    /// Reads the records without copying them, because the values of a range may not fit in memory.
    fn read_values(&mut self, backend: &backend::Reader) -> Result<(), Error> {
        let mut keys = std::mem::take(&mut self.unread);
        backend.get_many(&keys, |position, row| {
            let modified = rev_of(&keys[position].1);
            let row = row.unwrap_or_else(|| missing(modified));
            // Records that cannot be decoded are rejected when the store is restored.
            let value = decode(&row).map_or(b"".as_slice(), |kv| kv.value);
            let rank = rank_of(value);
            if self.admits(rank, value) {
                let value = place_in(&row, value);
                self.items.push(Item { modified, row: row.lend(), rank, value });
            }
            ControlFlow::Continue(())
        })?;
        keys.clear();
        self.unread = keys;
        Ok(())
    }

    /// Whether the next key can be within the limit. It loses a tie, because it is greater than all
    /// keys before it.
    fn admits(&self, rank: i64, value: &[u8]) -> bool {
        if !self.is_cut {
            return true;
        }
        let last = &self.items[self.args.limit() - 1];
        let ascending = rank.cmp(&last.rank).then_with(|| value.cmp(last.value()));
        directed(ascending, self.args.sort_order).is_lt()
    }

    /// Sorts the items, and drops those beyond the limit.
    fn cut(&mut self) {
        let order = self.args.sort_order;
        self.items.sort_by(|a, b| {
            directed(a.rank.cmp(&b.rank).then_with(|| a.value().cmp(b.value())), order)
        });
        self.is_cut |= self.items.len() > self.args.limit();
        self.items.truncate(self.args.limit());
    }
}

impl Item {
    fn value(&self) -> &[u8] {
        &self.row[self.value.clone()]
    }
}

fn directed(ascending: Ordering, order: SortOrder) -> Ordering {
    if order == SortOrder::Descend { ascending.reverse() } else { ascending }
}

/// An abbreviated sort key from the first eight bytes of a value. Most comparisons then avoid
/// touching the records, which are scattered in memory.
fn rank_of(value: &[u8]) -> i64 {
    i64::from_be_bytes(std::array::from_fn(|at| value.get(at).copied().unwrap_or(0))) ^ i64::MIN
}

/// Where `value` is in `row`. An empty value need not be a part of its record.
fn place_in(row: &[u8], value: &[u8]) -> Range<usize> {
    let start = if value.is_empty() { 0 } else { value.as_ptr().addr() - row.as_ptr().addr() };
    start..start + value.len()
}
