//! Sorts a batch of [`IndexEntry`]s by key. Comparing whole keys would take most of the startup
//! time, so they are sorted by eight-byte digits, most significant first.

use super::run::{IndexEntry, KeyedRecord, SortedRun};
use crate::index::common_prefix_len;

/// Records in revision order.
#[derive(Default)]
pub(super) struct Batch {
    /// For each record: the length of its packed `IndexEntry` in one byte, the key, and the packed
    /// `IndexEntry`.
    records: Vec<u8>,
    key_refs: Vec<KeyRef>,
}

/// The position of a record's key in the batch's buffer.
#[derive(Clone, Copy)]
struct KeyRef {
    /// The part of the key by which the record is being sorted.
    digit: u64,
    start: u32,
    len: u32,
}

impl Batch {
    #[inline]
    pub(super) fn push(&mut self, key: &[u8], entry: IndexEntry) {
        self.records.push(0);
        let start = self.records.len();
        self.records.extend_from_slice(key);
        entry.pack(&mut self.records);
        self.records[start - 1] = (self.records.len() - start - key.len()) as u8;
        let to_u32 = |len| u32::try_from(len).expect("batches and keys are shorter than 2 GiB");
        self.key_refs.push(KeyRef { digit: 0, start: to_u32(start), len: to_u32(key.len()) });
    }

    /// The memory used by the records.
    pub(super) fn bytes(&self) -> usize {
        self.records.len() + size_of_val(self.key_refs.as_slice())
    }

    /// Empties the batch, and returns its records sorted by key, then by revision.
    pub(super) fn take_sorted(&mut self) -> SortedRun {
        self.sort();
        let run = SortedRun::new(self.key_refs.drain(..).map(|key_ref| {
            let start = key_ref.start as usize;
            let len = key_ref.len as usize;
            let end = start + len + usize::from(self.records[start - 1]);
            KeyedRecord { bytes: &self.records[start..end], key_len: len }
        }));
        self.records.clear();
        run
    }

    fn sort(&mut self) {
        // The ranges still to be sorted, each with the length of its keys' common prefix. An
        // explicit stack avoids deep recursion on long keys, which clients control.
        let mut pending = vec![(0, self.key_refs.len(), 0)];
        while let Some((start, end, known_prefix_len)) = pending.pop() {
            let range = &mut self.key_refs[start..end];
            let Some(prefix_len) = range_prefix_len(&self.records, range, known_prefix_len) else {
                range.sort_unstable_by_key(|key_ref| key_ref.start);
                continue;
            };
            for key_ref in range.iter_mut() {
                key_ref.digit = sort_digit(key_ref.key(&self.records), prefix_len);
            }
            range.sort_unstable_by_key(|key_ref| key_ref.digit);
            let mut group_start = start;
            for group in range.chunk_by(|a, b| a.digit == b.digit) {
                if group.len() > 1 {
                    pending.push((group_start, group_start + group.len(), prefix_len));
                }
                group_start += group.len();
            }
        }
    }
}

impl KeyRef {
    #[inline]
    fn key(self, records: &[u8]) -> &[u8] {
        &records[self.start as usize..][..self.len as usize]
    }
}

/// The length of the common prefix of the keys in `range`, which is known to be at least
/// `known_prefix_len`. `None` if all keys are equal.
fn range_prefix_len(records: &[u8], range: &[KeyRef], known_prefix_len: usize) -> Option<usize> {
    let first = &range.first()?.key(records)[known_prefix_len..];
    let mut prefix_len = first.len();
    let mut are_all_equal = true;
    for key_ref in range {
        let key = &key_ref.key(records)[known_prefix_len..];
        prefix_len = common_prefix_len(&first[..prefix_len], key);
        are_all_equal &= prefix_len == first.len() && prefix_len == key.len();
    }
    if are_all_equal { None } else { Some(known_prefix_len + prefix_len) }
}

/// Packs the next seven bytes of `key`, plus the remaining length capped at 8, into a `u64` that
/// sorts in the same order as the keys, as far as it goes.
fn sort_digit(key: &[u8], known_prefix_len: usize) -> u64 {
    let rest = key.get(known_prefix_len..).unwrap_or_default();
    if let Some(bytes) = rest.first_chunk() {
        return (u64::from_be_bytes(*bytes) & !0xff) | 8;
    }
    let mut bytes = [0; 8];
    bytes[..rest.len()].copy_from_slice(rest);
    // A key that ends here sorts before one that continues with a zero byte.
    bytes[7] = rest.len() as u8;
    u64::from_be_bytes(bytes)
}
