//! Builds an index from sorted keys, a whole leaf at a time.

use super::leaf::Leaf;
use super::tree::Tally;
use super::{Index, KeyHistory};

/// An index that is being built.
#[derive(Debug, Default)]
pub(crate) struct Builder {
    index: Index,
    /// The keys of the next leaf, whose prefix is not known yet.
    open: Leaf,
    tally: Tally,
}

impl Builder {
    /// Adds a key that is above all others. `fill` gets its history, which is empty.
    pub(crate) fn push(&mut self, key: &[u8], fill: impl FnOnce(&mut KeyHistory)) {
        let Index { histories, packed, .. } = &mut self.index;
        let tally = histories.change(b"", packed, |history| {
            fill(history);
            Tally { live: usize::from(history.is_live()), since: history.created_or_deleted() }
        });
        self.tally = self.tally.plus(tally);
        self.open.push([key, b""], packed);
        if self.open.is_full() {
            self.close_leaf();
        }
    }

    pub(crate) fn finish(mut self) -> Index {
        self.close_leaf();
        self.index
    }

    fn close_leaf(&mut self) {
        if self.open.len() == 0 {
            return;
        }
        let leaf = self.open.part(0..self.open.len());
        let tally = std::mem::take(&mut self.tally);
        self.index.tree.change(&leaf.key(0), |last, last_tally| {
            if last.len() > 0 {
                return Some((leaf, tally));
            }
            *last = leaf;
            *last_tally = tally;
            None
        });
        self.open.clear();
    }
}
