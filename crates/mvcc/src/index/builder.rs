//! Builds an index from sorted keys, a whole leaf at a time.

use super::leaf::Leaf;
use super::{History, Index, separator};

/// An index that is being built.
#[derive(Debug, Default)]
pub(crate) struct Builder {
    index: Index,
    leaves: Vec<(Box<[u8]>, Leaf)>,
    /// The keys of the next leaf, whose prefix is not known yet.
    open: Leaf,
}

impl Builder {
    /// Adds a key that is above all others. `fill` gets its history, which is empty.
    pub(crate) fn push(&mut self, key: &[u8], fill: impl FnOnce(&mut History)) {
        let Index { histories, packed, live, .. } = &mut self.index;
        histories.change(b"", packed, |history| {
            fill(history);
            *live += usize::from(history.is_live());
        });
        self.open.push([key, b""], packed);
        if self.open.is_full() {
            self.close_leaf();
        }
    }

    pub(crate) fn finish(mut self) -> Index {
        self.close_leaf();
        self.index.leaves.append(&mut self.leaves.into_iter().collect());
        self.index
    }

    fn close_leaf(&mut self) {
        if self.open.len() == 0 {
            return;
        }
        let leaf = self.open.part(0..self.open.len());
        let from = self.leaves.last().map(|(_, before)| separator(before, &leaf));
        self.leaves.push((from.unwrap_or_default(), leaf));
        self.open.clear();
    }
}
