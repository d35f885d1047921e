//! Sorts a batch of [`Row`]s by key. Comparing whole keys would take most of the startup time, so
//! they are sorted by eight-byte digits, most significant first.

use super::run::{Row, Run};
use crate::index::shared_len;

/// Records in revision order.
#[derive(Default)]
pub(super) struct Batch {
    /// For each record: the length of its packed `Row` in one byte, the key, and the packed `Row`.
    records: Vec<u8>,
    places: Vec<Place>,
}

/// The position of a record's key in the batch's buffer.
#[derive(Clone, Copy)]
struct Place {
    /// The part of the key by which the record is being sorted.
    digit: u64,
    start: u32,
    len: u32,
}

impl Batch {
    #[inline]
    pub(super) fn push(&mut self, key: &[u8], row: Row) {
        self.records.push(0);
        let start = self.records.len();
        self.records.extend_from_slice(key);
        row.pack(&mut self.records);
        self.records[start - 1] = (self.records.len() - start - key.len()) as u8;
        let narrow = |len| u32::try_from(len).expect("batches and keys are shorter than 2 GiB");
        self.places.push(Place { digit: 0, start: narrow(start), len: narrow(key.len()) });
    }

    /// The memory used by the records.
    pub(super) fn bytes(&self) -> usize {
        self.records.len() + size_of_val(self.places.as_slice())
    }

    /// Empties the batch, and returns its records sorted by key, then by revision.
    pub(super) fn take_sorted(&mut self) -> Run {
        self.sort();
        let run = Run::new(self.places.drain(..).map(|place| {
            let start = place.start as usize;
            let len = place.len as usize;
            (&self.records[start..start + len + usize::from(self.records[start - 1])], len)
        }));
        self.records.clear();
        run
    }

    fn sort(&mut self) {
        // The ranges still to be sorted, each with the length of its keys' common prefix. An
        // explicit stack avoids deep recursion on long keys, which clients control.
        let mut pending = vec![(0, self.places.len(), 0)];
        while let Some((start, end, from)) = pending.pop() {
            let range = &mut self.places[start..end];
            let Some(agreed) = agreed(&self.records, range, from) else {
                range.sort_unstable_by_key(|place| place.start);
                continue;
            };
            for place in range.iter_mut() {
                place.digit = eight_bytes(place.key(&self.records), agreed);
            }
            range.sort_unstable_by_key(|place| place.digit);
            let mut at = start;
            for same in range.chunk_by(|a, b| a.digit == b.digit) {
                if same.len() > 1 {
                    pending.push((at, at + same.len(), agreed));
                }
                at += same.len();
            }
        }
    }
}

impl Place {
    #[inline]
    fn key(self, records: &[u8]) -> &[u8] {
        &records[self.start as usize..][..self.len as usize]
    }
}

/// The length of the common prefix of the keys in `range`, which is known to be at least `from`.
/// `None` if all keys are equal.
fn agreed(records: &[u8], range: &[Place], from: usize) -> Option<usize> {
    let first = &range.first()?.key(records)[from..];
    let mut agreed = first.len();
    let mut same = true;
    for place in range {
        let key = &place.key(records)[from..];
        agreed = shared_len(&first[..agreed], key);
        same &= agreed == first.len() && agreed == key.len();
    }
    (!same).then_some(from + agreed)
}

/// Packs the next seven bytes of `key`, plus the remaining length capped at 8, into a `u64` that
/// sorts in the same order as the keys, as far as it goes.
fn eight_bytes(key: &[u8], from: usize) -> u64 {
    let rest = key.get(from..).unwrap_or_default();
    if let Some(bytes) = rest.first_chunk() {
        return (u64::from_be_bytes(*bytes) & !0xff) | 8;
    }
    let mut bytes = [0; 8];
    bytes[..rest.len()].copy_from_slice(rest);
    // A key that ends here sorts before one that continues with a zero byte.
    bytes[7] = rest.len() as u8;
    u64::from_be_bytes(bytes)
}
