//! Sorts a batch of rows by key. Comparing whole keys would take most of the time of a start, so they are sorted eight
//! bytes at a time.

use super::run::{Row, Run};
use crate::index::shared_len;

/// Rows in revision order.
#[derive(Default)]
pub(super) struct Batch {
    rows: Vec<Row>,
    /// The keys of all rows, one after the other, and where each one ends.
    keys: Vec<u8>,
    key_ends: Vec<usize>,
}

impl Batch {
    pub(super) fn push(&mut self, key: &[u8], row: Row) {
        self.rows.push(row);
        self.keys.extend_from_slice(key);
        self.key_ends.push(self.keys.len());
    }

    /// The memory that the rows take.
    pub(super) fn bytes(&self) -> usize {
        self.keys.len() + self.rows.len() * size_of::<(Row, usize)>()
    }

    /// Empties the batch, and returns its rows in key order.
    pub(super) fn take_sorted(&mut self) -> Run {
        let run = Run::new(self.order().into_iter().map(|row| (self.key(row), self.rows[row])));
        self.rows.clear();
        self.keys.clear();
        self.key_ends.clear();
        run
    }

    fn key(&self, row: usize) -> &[u8] {
        let start = row.checked_sub(1).map_or(0, |before| self.key_ends[before]);
        &self.keys[start..self.key_ends[row]]
    }

    /// The positions of the rows in key order; rows of the same key are in revision order.
    fn order(&self) -> Vec<usize> {
        let mut order: Vec<(u64, usize)> = (0..self.rows.len()).map(|row| (0, row)).collect();
        // Ranges of rows that are still to be sorted, with the number of leading bytes in which
        // their keys agree. This is a list and not a recursion because clients choose the keys, and
        // long ones would nest deeply.
        let mut pending = vec![(0, order.len(), 0)];
        while let Some((start, end, from)) = pending.pop() {
            let range = &mut order[start..end];
            let Some(agreed) = self.agreed(range, from) else {
                range.sort_unstable_by_key(|(_, row)| *row);
                continue;
            };
            for (prefix, row) in range.iter_mut() {
                *prefix = eight_bytes(self.key(*row), agreed);
            }
            range.sort_unstable_by_key(|(prefix, _)| *prefix);
            let mut at = start;
            for same in range.chunk_by(|a, b| a.0 == b.0) {
                if same.len() > 1 {
                    pending.push((at, at + same.len(), agreed));
                }
                at += same.len();
            }
        }
        order.into_iter().map(|(_, row)| row).collect()
    }

    /// The number of leading bytes in which all keys of `range` agree; they are known to agree in
    /// the first `from`. `None` if all keys are equal.
    fn agreed(&self, range: &[(u64, usize)], from: usize) -> Option<usize> {
        let (_, first) = range.first()?;
        let first = &self.key(*first)[from..];
        let mut agreed = first.len();
        let mut same = true;
        for (_, row) in range {
            let key = &self.key(*row)[from..];
            let common = shared_len(&first[..agreed], key);
            same &= common == first.len() && common == key.len();
            agreed = agreed.min(common);
        }
        (!same).then_some(from + agreed)
    }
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
