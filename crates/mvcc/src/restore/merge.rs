//! Merges runs with a tree of losers and offset-value coding.
//!
//! A key is represented by a code: where it first differs from a smaller key, and its bytes at that
//! place. Codes that refer to the same smaller key order as their keys do. So most matches compare
//! two numbers, and the time for a record hardly grows with the number of runs.

use std::hint::select_unpredictable;

use super::run::{IndexEntry, SortedRun};
use crate::index::common_prefix_len;

/// Keys are coded in columns of this many bytes.
const COLUMN_BYTES: usize = 4;
/// The code of a key that equals the one it refers to, and that of a run without further records.
const EQUAL_CODE: u64 = 0;
const EXHAUSTED_CODE: u64 = u64::MAX;

/// The records of several runs in key order. Records of the same key come in the order of their
/// runs.
pub(super) struct KWayMerge {
    runs: Vec<SortedRun>,
    /// The loser of each match, coded against the winner of that match. Node `n` is the parent of
    /// `2n` and `2n + 1`, and run `r` is node `runs.len() + r`.
    losers: Vec<Candidate>,
    /// The run with the next record, coded against the previous record.
    winner: Candidate,
}

#[derive(Clone, Copy, Default)]
struct Candidate {
    code: u64,
    run: usize,
}

impl KWayMerge {
    /// Begins to merge at least one run.
    pub(super) fn new(runs: Vec<SortedRun>) -> Self {
        let losers = vec![Candidate::default(); runs.len()];
        let mut merge = Self { runs, losers, winner: Candidate::default() };
        merge.winner = merge.build_subtree(1);
        merge
    }

    /// The next record, with its key.
    pub(super) fn peek(&self) -> Option<(&[u8], IndexEntry)> {
        let run = &self.runs[self.winner.run];
        Some((&run.key, run.entry?))
    }

    /// Takes all records of the next key.
    pub(super) fn take_key(&mut self) -> impl Iterator<Item = IndexEntry> {
        let mut is_first = true;
        std::iter::from_fn(move || {
            if std::mem::take(&mut is_first) || self.winner.code == EQUAL_CODE {
                self.take()
            } else {
                None
            }
        })
    }

    fn take(&mut self) -> Option<IndexEntry> {
        let entry = self.runs[self.winner.run].entry?;
        let mut winner = self.advance(self.winner.run);
        let mut node = (self.runs.len() + winner.run) / 2;
        while node > 0 {
            (winner, self.losers[node]) = self.compare(winner, self.losers[node]);
            node /= 2;
        }
        self.winner = winner;
        Some(entry)
    }

    /// Plays the first match at `node` and at all nodes below it; returns the winner.
    fn build_subtree(&mut self, node: usize) -> Candidate {
        if let Some(run) = node.checked_sub(self.runs.len()) {
            return self.advance(run);
        }
        let left = self.build_subtree(2 * node);
        let right = self.build_subtree(2 * node + 1);
        let (winner, loser) = self.compare(left, right);
        self.losers[node] = loser;
        winner
    }

    fn advance(&mut self, run: usize) -> Candidate {
        let shared_len = self.runs[run].advance();
        Candidate {
            code: shared_len
                .map_or(EXHAUSTED_CODE, |shared_len| code(&self.runs[run].key, shared_len)),
            run,
        }
    }

    /// Returns the winner and the loser. If their codes differ, the loser's code is also valid
    /// relative to the winner.
    #[inline]
    fn compare(&self, a: Candidate, b: Candidate) -> (Candidate, Candidate) {
        if a.code == b.code && a.code != EXHAUSTED_CODE {
            return self.compare_keys(a, b);
        }
        let a_wins = a.code < b.code;
        (select_unpredictable(a_wins, a, b), select_unpredictable(a_wins, b, a))
    }

    #[cold]
    fn compare_keys(&self, a: Candidate, b: Candidate) -> (Candidate, Candidate) {
        let key = |candidate: Candidate| self.runs[candidate.run].key.as_slice();
        let shared_len = common_prefix_len(key(a), key(b));
        let a_wins = (key(a).get(shared_len), a.run) < (key(b).get(shared_len), b.run);
        let (winner, loser) = if a_wins { (a, b) } else { (b, a) };
        (winner, Candidate { code: code(key(loser), shared_len), ..loser })
    }
}

/// The code of `key` against a key that is not greater and has the same first `shared_len` bytes.
/// From the highest bit: the inverted number of the column (29 bits, since a key is shorter than 2
/// GiB), its bytes (32), and their count (3).
#[inline]
fn code(key: &[u8], shared_len: usize) -> u64 {
    if shared_len == key.len() {
        return EQUAL_CODE;
    }
    let column = shared_len / COLUMN_BYTES;
    let rest = &key[column * COLUMN_BYTES..];
    let padded = || std::array::from_fn(|at| rest.get(at).copied().unwrap_or(0));
    let bytes = u32::from_be_bytes(rest.first_chunk().copied().unwrap_or_else(padded));
    (!(column as u64) << 35) | (u64::from(bytes) << 3) | rest.len().min(COLUMN_BYTES) as u64
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::Rev;
    use crate::index::{Change, ChangeKind, Origin};
    use crate::restore::batch::Batch;

    proptest! {
        #[test]
        fn records_come_in_key_order_and_then_in_revision_order(
            batches in vec(vec(vec(prop_oneof![5 => Just(0_u8), 1 => Just(255)], 0..14), 0..20), 1..9),
        ) {
            let mut expected = BTreeMap::<_, Vec<IndexEntry>>::new();
            let mut batch = Batch::default();
            let mut runs = Vec::new();
            let mut main = 0;
            for keys in batches {
                for key in keys {
                    main += 1;
                    let change = Change::new(Rev::first_of(main), ChangeKind::PutLeased);
                    let entry = IndexEntry { change, origin: Origin::of(change), lease: -main };
                    batch.push(&key, entry);
                    expected.entry(key).or_default().push(entry);
                }
                runs.push(batch.take_sorted());
            }
            let mut merge = KWayMerge::new(runs);
            for (key, entries) in expected {
                prop_assert_eq!(merge.peek(), Some((key.as_slice(), entries[0])));
                prop_assert_eq!(merge.take_key().collect::<Vec<_>>(), entries);
            }
            prop_assert_eq!(merge.peek(), None);
        }
    }
}
