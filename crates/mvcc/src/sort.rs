//! Top-k selection for a sorted range, in one pass and with memory for about twice its limit.
//!
//! Records that compare equal stay in key order, whatever the direction: etcd does not define their
//! order, but its sort does the same with short results.
// DIFF(etcd): in a longer result, etcd's order of equal records is arbitrary.

use std::cmp::Ordering;
use std::ops::{ControlFlow, Range};

use api::key_value::KeyValueRef;
use backend::Bucket;
use bytes::Bytes;

use crate::index::KeyState;
use crate::record::{decode, encode_index_kv, index_kv, missing_record, rev_of};
use crate::rev::REV_KEY_BYTES;
use crate::{Error, RangeArgs, Rev, SortOrder, SortTarget};

/// Takes keys in ascending order, and keeps those that can still be among the first ones of the
/// sort.
pub(crate) struct Sorter<'a> {
    args: &'a RangeArgs<'a>,
    /// The key-value pair at which an ascending sort resumes. Those before it are dropped.
    first: Option<KeyValueRef<'a>>,
    /// The number of keys that were pushed.
    key_count: usize,
    /// Invariant: items that compare equal are in key order.
    items: Vec<Item>,
    /// Whether items were dropped. Then `items` begins with as many sorted ones as the limit
    /// allows.
    is_truncated: bool,
    /// In a sort by value, the records of the keys that were pushed since the last
    /// [`Sorter::flush`].
    keys_to_read: Vec<(Bucket, [u8; REV_KEY_BYTES])>,
}

/// A key that is to be sorted.
pub(crate) struct Item {
    /// The revision of the record.
    pub(crate) modified: Rev,
    /// The record if the sort is by value, or the part of it to send if it is built from the index.
    /// Otherwise it is empty.
    pub(crate) record: Bytes,
    /// The number to sort by. The values decide between equal numbers.
    sort_key: i64,
    /// Where the value is in `record`, if the sort is by value.
    value: Range<usize>,
}

impl<'a> Sorter<'a> {
    pub(crate) fn new(args: &'a RangeArgs<'a>, first: Option<KeyValueRef<'a>>) -> Self {
        Self {
            args,
            first,
            key_count: 0,
            items: Vec::new(),
            is_truncated: false,
            keys_to_read: Vec::new(),
        }
    }

    pub(crate) fn key_count(&self) -> usize {
        self.key_count
    }

    /// Takes the next key. This is quick enough to be done while the index is locked.
    pub(crate) fn push(&mut self, key: &[u8], state: &KeyState) {
        self.key_count += 1;
        let modified = state.modified;
        let target = self.args.sort_target;
        let Some(sort_key) = number(target, &index_kv(key, state, 0)) else {
            return self.keys_to_read.push((Bucket::Key, modified.to_key()));
        };
        if self
            .first
            .is_some_and(|first| (Some(sort_key), key) < (number(target, &first), first.key))
        {
            return;
        }
        if self.is_within_limit(sort_key, b"") {
            let record = if self.args.is_from_index() { encode_index_kv(key, state) } else { None };
            let record = record.unwrap_or_default();
            self.items.push(Item { modified, record, sort_key, value: 0..0 });
        }
    }

    /// Does the slow part of the work for the keys that were pushed. It must follow each chunk of
    /// them, without the index lock.
    pub(crate) fn flush(&mut self, backend: &backend::Reader) -> Result<(), Error> {
        if !self.keys_to_read.is_empty() {
            self.read_values(backend)?;
        }
        if self.items.len() / 2 >= self.args.limit() {
            self.sort_and_truncate();
        }
        Ok(())
    }

    /// The first items in their order, as many as the limit allows.
    pub(crate) fn finish(mut self) -> Vec<Item> {
        self.sort_and_truncate();
        self.items
    }

    /// Reads the records without copying them, because the values of a range may not fit in memory.
    fn read_values(&mut self, backend: &backend::Reader) -> Result<(), Error> {
        let mut keys = std::mem::take(&mut self.keys_to_read);
        backend.get_many(&keys, |position, record| {
            let modified = rev_of(&keys[position].1);
            let record = record.unwrap_or_else(|| missing_record(modified));
            // Records that cannot be decoded are rejected when the store is restored.
            let KeyValueRef { key, value, .. } = decode(&record).unwrap_or_default();
            let sort_key = abbreviated_key(value);
            if self.first.is_none_or(|first| (value, key) >= (first.value, first.key))
                && self.is_within_limit(sort_key, value)
            {
                let value = range_in(&record, value);
                self.items.push(Item { modified, record: record.lend(), sort_key, value });
            }
            ControlFlow::Continue(())
        })?;
        keys.clear();
        self.keys_to_read = keys;
        Ok(())
    }

    /// Whether the next key can be within the limit. It loses a tie, because it is greater than all
    /// keys before it.
    fn is_within_limit(&self, sort_key: i64, value: &[u8]) -> bool {
        if !self.is_truncated {
            return true;
        }
        let last = &self.items[self.args.limit() - 1];
        let ascending = sort_key.cmp(&last.sort_key).then_with(|| value.cmp(last.value()));
        apply_order(ascending, self.args.sort_order).is_lt()
    }

    /// Sorts the items, and drops those beyond the limit.
    fn sort_and_truncate(&mut self) {
        let order = self.args.sort_order;
        self.items.sort_by(|a, b| {
            apply_order(a.sort_key.cmp(&b.sort_key).then_with(|| a.value().cmp(b.value())), order)
        });
        self.is_truncated |= self.items.len() > self.args.limit();
        self.items.truncate(self.args.limit());
    }
}

impl Item {
    fn value(&self) -> &[u8] {
        &self.record[self.value.clone()]
    }
}

/// The number by which a key-value pair is sorted; `None` if it is sorted by its value.
#[inline]
fn number(target: SortTarget, kv: &KeyValueRef<'_>) -> Option<i64> {
    match target {
        SortTarget::Key => unreachable!("the index has the keys in their order"),
        SortTarget::Version => Some(kv.version),
        SortTarget::Create => Some(kv.create_revision),
        SortTarget::Mod => Some(kv.mod_revision),
        SortTarget::Value => None,
    }
}

fn apply_order(ascending: Ordering, order: SortOrder) -> Ordering {
    if order == SortOrder::Descend { ascending.reverse() } else { ascending }
}

/// An abbreviated sort key from the first eight bytes of a value. Most comparisons then avoid
/// touching the records, which are scattered in memory.
fn abbreviated_key(value: &[u8]) -> i64 {
    i64::from_be_bytes(std::array::from_fn(|pos| value.get(pos).copied().unwrap_or(0))) ^ i64::MIN
}

/// Where `value` is in `record`. An empty value need not be a part of its record.
fn range_in(record: &[u8], value: &[u8]) -> Range<usize> {
    let start = if value.is_empty() { 0 } else { value.as_ptr().addr() - record.as_ptr().addr() };
    start..start + value.len()
}
