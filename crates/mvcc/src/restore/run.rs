//! A run: records in key order, packed about as tightly as in the index.
//!
//! ```text
//! entry bytes shared with the previous key | length of the rest | the rest | change | origin | lease
//! ```

use crate::index::{Change, Origin, common_prefix_len, varint};

/// What the index needs of a record, besides its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct IndexEntry {
    pub(super) change: Change,
    pub(super) origin: Origin,
    pub(super) lease: i64,
}

impl IndexEntry {
    #[inline]
    pub(super) fn pack(self, out: &mut Vec<u8>) {
        self.change.pack(0, out);
        self.origin.pack(out);
        varint::put(out, self.lease.cast_unsigned());
    }

    #[inline]
    fn unpack(bytes: &mut &[u8]) -> Self {
        let change = Change::unpack(0, bytes);
        let origin = Origin::unpack(bytes);
        Self { change, origin, lease: varint::take(bytes).cast_signed() }
    }
}

/// Sorted records that are read once.
pub(super) struct SortedRun {
    /// The current record and its key; `None` before the first record and after the last.
    pub(super) entry: Option<IndexEntry>,
    pub(super) key: Vec<u8>,
    block: Vec<u8>,
    /// How many bytes of `block` were read.
    offset: usize,
    remaining_blocks: std::vec::IntoIter<Vec<u8>>,
}

/// An input item of a [`SortedRun`].
pub(super) struct KeyedRecord<'a> {
    /// A key followed by its packed record.
    pub(super) bytes: &'a [u8],
    pub(super) key_len: usize,
}

impl SortedRun {
    pub(super) fn new<'a>(sorted: impl Iterator<Item = KeyedRecord<'a>>) -> Self {
        let mut blocks = Vec::new();
        let mut block = Vec::new();
        let mut previous: &[u8] = b"";
        for KeyedRecord { bytes: record, key_len } in sorted {
            let key = &record[..key_len];
            let shared_len = common_prefix_len(previous, key);
            varint::put(&mut block, shared_len as u64);
            varint::put(&mut block, (key.len() - shared_len) as u64);
            block.extend_from_slice(&record[shared_len..]);
            previous = key;
            if block.len() >= knobs::RESTORE_BLOCK_BYTES.get() {
                // A clone has no spare capacity.
                blocks.push(block.clone());
                block.clear();
            }
        }
        block.shrink_to_fit();
        blocks.push(block);
        let remaining_blocks = blocks.into_iter();
        Self { entry: None, key: Vec::new(), block: Vec::new(), offset: 0, remaining_blocks }
    }

    /// Goes to the next record. Returns how many leading bytes its key shares with the previous
    /// one; `None` at the end.
    pub(super) fn advance(&mut self) -> Option<usize> {
        self.entry = None;
        while self.offset == self.block.len() {
            self.block = self.remaining_blocks.next()?;
            self.offset = 0;
        }
        let mut bytes = &self.block[self.offset..];
        let shared_len = varint::take(&mut bytes) as usize;
        let len = varint::take(&mut bytes) as usize;
        let (rest, mut bytes) = bytes.split_at(len);
        self.key.truncate(shared_len);
        self.key.extend_from_slice(rest);
        self.entry = Some(IndexEntry::unpack(&mut bytes));
        self.offset = self.block.len() - bytes.len();
        Some(shared_len)
    }
}
