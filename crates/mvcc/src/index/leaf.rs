//! A leaf of the index: neighbouring keys and their packed histories in one buffer.
//!
//! ```text
//! leaf     the prefix that all keys share | record...
//! record   length of the history, u8 | history | the key without the prefix
//! ```

use std::cmp::Ordering;
use std::ops::Range;

/// The steps in which the buffers grow. Doubling them would leave a third of the index's memory
/// unused.
const GROWTH_BYTES: usize = 256;
const GROWTH_KEYS: usize = 16;

/// A key of a leaf, with its history.
pub(super) struct Record<'a> {
    /// The key without the leaf's prefix.
    pub(super) suffix: &'a [u8],
    pub(super) history: &'a [u8],
}

/// Keys in ascending order, each with its packed history.
#[derive(Debug, Default)]
pub(super) struct Leaf {
    bytes: Vec<u8>,
    /// Where each record starts in `bytes`. The prefix ends where the first one starts.
    record_offsets: Vec<u32>,
}

impl Leaf {
    pub(super) fn len(&self) -> usize {
        self.record_offsets.len()
    }

    /// Whether the leaf is to be split. A single key may have any length.
    pub(super) fn is_full(&self) -> bool {
        self.len() >= knobs::LEAF_KEYS_MAX.get()
            || (self.len() > 1 && self.bytes.len() - self.start(0) >= knobs::LEAF_BYTES_MAX.get())
    }

    /// Whether the keys of both leaves fit into one without filling it, even if they share no
    /// prefix.
    pub(super) fn fits_with(&self, other: &Self) -> bool {
        let bytes = |leaf: &Self| leaf.bytes.len() + leaf.len() * leaf.start(0);
        self.len() + other.len() <= knobs::LEAF_KEYS_MAX.get() / 2
            && bytes(self) + bytes(other) < knobs::LEAF_BYTES_MAX.get()
    }

    #[inline]
    pub(super) fn prefix(&self) -> &[u8] {
        &self.bytes[..self.start(0)]
    }

    /// The key at position `pos` without the prefix, and its history.
    #[inline]
    pub(super) fn record(&self, pos: usize) -> Record<'_> {
        #[cfg(test)]
        crate::meter::step();
        let record = &self.bytes[self.start(pos)..self.start(pos + 1)];
        let (history, suffix) = record[1..].split_at(usize::from(record[0]));
        Record { suffix, history }
    }

    pub(super) fn key(&self, pos: usize) -> Vec<u8> {
        [self.prefix(), self.record(pos).suffix].concat()
    }

    pub(super) fn history(&self, pos: usize) -> &[u8] {
        self.record(pos).history
    }

    /// Binary search: `Ok` with the position of `key`, or `Err` with its insertion point.
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let Some(suffix) = key.strip_prefix(self.prefix()) else {
            return Err(if key < self.prefix() { 0 } else { self.len() });
        };
        let mut low = 0;
        let mut high = self.len();
        while low < high {
            let middle = low.midpoint(high);
            match self.record(middle).suffix.cmp(suffix) {
                Ordering::Less => low = middle + 1,
                Ordering::Equal => return Ok(middle),
                Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }

    /// How many keys of the leaf are less than `key`.
    pub(super) fn keys_before(&self, key: &[u8]) -> usize {
        self.search(key).unwrap_or_else(|pos| pos)
    }

    /// Whether `key` can be inserted without making the other records much longer. They grow if the
    /// key does not share the leaf's prefix.
    pub(super) fn accepts_cheaply(&self, key: &[u8]) -> bool {
        (self.start(0) - common_prefix_len(self.prefix(), key)) * self.len()
            <= knobs::LEAF_BYTES_MAX.get()
    }

    /// Inserts a key at the position that [`Leaf::search`] has returned.
    pub(super) fn insert(&mut self, pos: usize, key: &[u8], history: &[u8]) {
        if !key.starts_with(self.prefix()) {
            *self = self.copy(0..self.len(), &key[..common_prefix_len(self.prefix(), key)]);
        }
        let start = self.start(pos);
        let suffix = &key[self.start(0)..];
        let record = self.resize(start..start, 1 + history.len() + suffix.len(), pos);
        record[0] = length_byte(history);
        record[1..=history.len()].copy_from_slice(history);
        record[1 + history.len()..].copy_from_slice(suffix);
        if self.record_offsets.len() == self.record_offsets.capacity() {
            self.record_offsets.reserve_exact(GROWTH_KEYS);
        }
        self.record_offsets.insert(pos, offset(start));
    }

    pub(super) fn set_history(&mut self, pos: usize, history: &[u8]) {
        let start = self.start(pos);
        let old_len = std::mem::replace(&mut self.bytes[start], length_byte(history));
        let range = start + 1..start + 1 + usize::from(old_len);
        self.resize(range, history.len(), pos + 1).copy_from_slice(history);
    }

    /// Replaces the records from position `pos` on by those of `records`, which has the same keys
    /// without this leaf's prefix. Unlike [`Leaf::set_history`] for each of them, this moves the
    /// later records only once.
    pub(super) fn replace(&mut self, pos: usize, records: &Self) {
        let start = self.start(pos);
        let end = pos + records.len();
        self.resize(start..self.start(end), records.bytes.len(), end)
            .copy_from_slice(&records.bytes);
        for (old, new) in self.record_offsets[pos..end].iter_mut().zip(&records.record_offsets) {
            *old = offset(start) + new;
        }
    }

    pub(super) fn remove(&mut self, pos: usize) {
        self.resize(self.start(pos)..self.start(pos + 1), 0, pos + 1);
        self.record_offsets.remove(pos);
    }

    /// Appends a key that is above all others. `suffix` has the parts of the key after the prefix.
    #[inline]
    pub(super) fn push(&mut self, suffix: [&[u8]; 2], history: &[u8]) {
        self.record_offsets.push(offset(self.bytes.len()));
        self.bytes.push(length_byte(history));
        for part in [history, suffix[0], suffix[1]] {
            if !part.is_empty() {
                self.bytes.extend_from_slice(part);
            }
        }
    }

    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        self.record_offsets.clear();
    }

    /// A tightly allocated leaf with the keys in `range`, which must not be empty.
    pub(super) fn slice(&self, range: Range<usize>) -> Self {
        let first = self.key(range.start);
        let shared_len =
            common_prefix_len(self.record(range.start).suffix, self.record(range.end - 1).suffix);
        self.copy(range, &first[..self.start(0) + shared_len])
    }

    /// Appends the keys of `next`, which are above those of this leaf.
    pub(super) fn append(&mut self, next: &Self) {
        let mut merged = self.copy(0..self.len(), b"");
        merged.extend(next, 0..next.len());
        *self = merged.slice(0..merged.len());
    }

    /// Frees the memory of removed keys and revisions.
    pub(super) fn shrink(&mut self) {
        if self.bytes.capacity() - self.bytes.len() > 2 * GROWTH_BYTES {
            self.bytes.shrink_to_fit();
            self.record_offsets.shrink_to_fit();
        }
    }

    /// The memory of the buffers.
    #[cfg(test)]
    pub(super) fn heap_bytes(&self) -> usize {
        self.bytes.capacity() + self.record_offsets.capacity() * size_of::<u32>()
    }

    #[inline]
    fn start(&self, pos: usize) -> usize {
        self.record_offsets.get(pos).map_or(self.bytes.len(), |start| *start as usize)
    }

    /// A leaf with the keys at these positions, which all begin with `prefix`.
    fn copy(&self, range: Range<usize>, prefix: &[u8]) -> Self {
        let uncompressed_bytes =
            self.start(range.end) - self.start(range.start) + range.len() * self.start(0);
        let mut bytes =
            Vec::with_capacity(prefix.len() + uncompressed_bytes - range.len() * prefix.len());
        bytes.extend_from_slice(prefix);
        let mut leaf = Self { bytes, record_offsets: Vec::with_capacity(range.len()) };
        leaf.extend(self, range);
        leaf
    }

    /// Appends keys of `other`, which all begin with this leaf's prefix.
    fn extend(&mut self, other: &Self, range: Range<usize>) {
        let extra_prefix = other.prefix().get(self.start(0)..).unwrap_or_default();
        let skipped_len = self.start(0).saturating_sub(other.start(0));
        for Record { suffix, history } in range.map(|pos| other.record(pos)) {
            self.push([extra_prefix, &suffix[skipped_len..]], history);
        }
    }

    /// Makes `range` `len` bytes long and returns it. This moves the records from position
    /// `first_moved` on.
    fn resize(&mut self, range: Range<usize>, len: usize, first_moved: usize) -> &mut [u8] {
        if len != range.len() {
            let old_len = self.bytes.len();
            let new_len = self.bytes.len() - range.len() + len;
            if new_len > self.bytes.capacity() {
                self.bytes.reserve_exact(new_len.next_multiple_of(GROWTH_BYTES) - old_len);
            }
            self.bytes.resize(old_len.max(new_len), 0);
            #[cfg(test)]
            crate::meter::count(|cost| cost.moved_bytes += old_len - range.end);
            self.bytes.copy_within(range.end..old_len, range.start + len);
            self.bytes.truncate(new_len);
            let shift = offset(new_len).wrapping_sub(offset(old_len));
            for start in &mut self.record_offsets[first_moved..] {
                *start = start.wrapping_add(shift);
            }
        }
        &mut self.bytes[range.start..range.start + len]
    }
}

/// The length of the common prefix of two keys.
#[inline]
pub(crate) fn common_prefix_len(a: &[u8], b: &[u8]) -> usize {
    let mut len = 0;
    let end = a.len().min(b.len());
    while let (Some(a), Some(b)) = (a[len..].first_chunk(), b[len..].first_chunk()) {
        let difference = u64::from_le_bytes(*a) ^ u64::from_le_bytes(*b);
        if difference != 0 {
            return len + difference.trailing_zeros() as usize / 8;
        }
        len += 8;
    }
    while len < end && a[len] == b[len] {
        len += 1;
    }
    len
}

fn offset(len: usize) -> u32 {
    u32::try_from(len).expect("a key is shorter than 2 GiB, and a leaf with two long keys is split")
}

fn length_byte(history: &[u8]) -> u8 {
    u8::try_from(history.len()).expect("a packed history is short")
}
