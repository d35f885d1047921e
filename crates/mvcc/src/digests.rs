//! The digest of each record, in revision order.
//!
//! A compaction must report the hash of all records that it keeps. It concatenates their digests,
//! so it need not read them. The scrub [compares](crate::Reader::verify_record) the digests with
//! the file.
//!
//! A record takes about eight bytes, in a chunk of some 250 records:
//!
//! ```text
//! entry   change, relative to the one before it in the chunk | length, varint | CRC-32C, u32
//! ```

use std::collections::BTreeMap;

use crate::Rev;
use crate::digest::Digest;
use crate::index::{Change, ChangeKind, varint};

const ENTRY_BYTES_MAX: usize = 24;

/// The digests of all records in bucket `key`, except those that a compaction is removing.
#[derive(Debug, Default)]
pub(crate) struct Digests {
    /// By first revision. Invariant: no chunk is empty, and each ends before the next begins.
    chunks: BTreeMap<Rev, Chunk>,
}

/// The revision and the digest of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    change: Change,
    pub(crate) digest: Digest,
}

/// The entries of neighbouring records.
#[derive(Debug, Default)]
pub(crate) struct Chunk {
    packed: Vec<u8>,
    last: Rev,
    /// The digest of all its records, if that was computed after the last change.
    digest: Option<Digest>,
}

impl Digests {
    /// Adds a record, which must be new.
    #[inline]
    pub(crate) fn insert(&mut self, entry: Entry) {
        match self.chunks.last_entry() {
            Some(mut newest) if newest.get().accepts(entry) => newest.get_mut().push(entry),
            _ => self.insert_anywhere(entry),
        }
    }

    /// Later revisions overtake the tombstones of an incremental deletion. The first of those
    /// splits a chunk, and the others are appended to its first part.
    fn insert_anywhere(&mut self, entry: Entry) {
        match self.chunks.range_mut(..entry.rev()).next_back() {
            Some((_, chunk)) if chunk.accepts(entry) => chunk.push(entry),
            Some((_, chunk)) if chunk.last > entry.rev() => {
                let old = std::mem::take(chunk);
                let is_earlier = |other: &Entry| other.rev() < entry.rev();
                *chunk = old.entries().take_while(is_earlier).chain([entry]).collect();
                self.add_chunk(old.entries().skip_while(is_earlier).collect());
            }
            _ => {
                let mut chunk = Chunk {
                    packed: Vec::with_capacity(knobs::DIGEST_CHUNK_BYTES.get()),
                    ..Chunk::default()
                };
                chunk.push(entry);
                self.add_chunk(chunk);
            }
        }
    }

    fn add_chunk(&mut self, chunk: Chunk) {
        let first = chunk.entries().next();
        if let Some(first) = first {
            self.chunks.insert(first.rev(), chunk);
        }
    }

    /// The first chunk that begins at `from` or later, with its first revision.
    pub(crate) fn chunk_from(&mut self, from: Rev) -> Option<(Rev, &mut Chunk)> {
        self.chunks.range_mut(from..).next().map(|(first, chunk)| (*first, chunk))
    }

    /// Calls `keep` for each entry of the chunk that begins at `first`, in order, and removes those
    /// that it rejects. The others fill up the chunk before, so that no small chunks accumulate.
    pub(crate) fn retain_in_chunk(&mut self, first: Rev, keep: impl FnMut(&Entry) -> bool) {
        let old = self.chunks.remove(&first).expect("a chunk begins at this revision");
        let mut kept = old.entries().filter(keep).fuse();
        if let Some((_, previous)) = self.chunks.range_mut(..first).next_back() {
            while !previous.is_full()
                && let Some(entry) = kept.next()
            {
                previous.push(entry);
            }
        }
        self.add_chunk(kept.collect());
    }

    /// Replaces the entry of a revision, if it has one. Returns whether that has changed it.
    pub(crate) fn correct(&mut self, entry: Entry) -> bool {
        let Some((_, chunk)) = self.chunks.range_mut(..=entry.rev()).next_back() else {
            return false;
        };
        let is_replaced = |old: &Entry| old.rev() == entry.rev();
        let is_changed = chunk.entries().find(is_replaced).is_some_and(|old| old != entry);
        if is_changed {
            *chunk =
                chunk.entries().map(|old| if is_replaced(&old) { entry } else { old }).collect();
        }
        is_changed
    }

    /// All entries, in revision order.
    pub(crate) fn entries(&self) -> impl Iterator<Item = Entry> {
        self.chunks.values().flat_map(Chunk::entries)
    }

    /// The bytes of each chunk, for [`Digests::push_packed`].
    pub(crate) fn packed_chunks(&self) -> impl Iterator<Item = &[u8]> {
        self.chunks.values().map(|chunk| chunk.packed.as_slice())
    }

    /// Appends a chunk from untrusted bytes. Returns the number of its entries, or `None` if they
    /// are malformed or out of order.
    pub(crate) fn push_packed(&mut self, packed: &[u8]) -> Option<usize> {
        let mut last = self.chunks.last_key_value().map_or(Rev::default(), |(_, chunk)| chunk.last);
        let mut rest = packed;
        let mut count = 0;
        while !rest.is_empty() {
            let base = if count == 0 { 0 } else { last.main };
            let rev = Entry::unpack(base, &mut rest)?.rev();
            last = (rev > last).then_some(rev)?;
            count += 1;
        }
        self.add_chunk(Chunk { packed: packed.to_vec(), last, digest: None });
        Some(count)
    }
}

impl Entry {
    /// The entry of the record that has `key` and `value` in the backend. The key is that of `rev`.
    #[inline]
    pub(crate) fn new((rev, is_tombstone): (Rev, bool), key: &[u8], value: &[u8]) -> Self {
        let kind = if is_tombstone { ChangeKind::Tombstone } else { ChangeKind::Put };
        Self { change: Change::new(rev, kind), digest: Digest::of_record(key, value) }
    }

    pub(crate) fn rev(self) -> Rev {
        self.change.rev()
    }

    pub(crate) fn is_tombstone(self) -> bool {
        self.change.is_tombstone()
    }

    /// The key of the record in the backend.
    pub(crate) fn key(self) -> Vec<u8> {
        match self.is_tombstone() {
            true => self.rev().to_tombstone_key().to_vec(),
            false => self.rev().to_key().to_vec(),
        }
    }

    #[inline]
    fn unpack(base: i64, bytes: &mut &[u8]) -> Option<Self> {
        let change = Change::try_unpack(base, bytes)?;
        let len = u32::try_from(varint::try_take(bytes)?).ok()?.into();
        let (crc, rest) = bytes.split_first_chunk()?;
        *bytes = rest;
        Some(Self { change, digest: Digest { crc: u32::from_le_bytes(*crc), len } })
    }
}

impl Chunk {
    /// The revision of its last record.
    pub(crate) fn last(&self) -> Rev {
        self.last
    }

    /// Whether [`Chunk::digest`] need not visit the entries.
    pub(crate) fn knows_digest(&self) -> bool {
        self.digest.is_some()
    }

    /// The digest of all its records.
    pub(crate) fn digest(&mut self) -> Digest {
        let concatenate = || self.entries().fold(Digest::default(), |all, it| all.then(it.digest));
        let digest = self.digest.unwrap_or_else(concatenate);
        *self.digest.insert(digest)
    }

    fn is_full(&self) -> bool {
        self.packed.len() + ENTRY_BYTES_MAX > knobs::DIGEST_CHUNK_BYTES.get()
    }

    fn accepts(&self, entry: Entry) -> bool {
        self.last < entry.rev() && !self.is_full()
    }

    #[inline]
    fn push(&mut self, Entry { change, digest }: Entry) {
        change.pack(self.last.main, &mut self.packed);
        varint::put(&mut self.packed, digest.len);
        self.packed.extend_from_slice(&digest.crc.to_le_bytes());
        self.last = change.rev();
        self.digest = None;
    }

    fn entries(&self) -> impl Iterator<Item = Entry> {
        let mut rest = self.packed.as_slice();
        let mut main = 0;
        std::iter::from_fn(move || {
            #[cfg(test)]
            crate::meter::step();
            Entry::unpack(main, &mut rest).inspect(|entry| main = entry.rev().main)
        })
    }
}

impl FromIterator<Entry> for Chunk {
    fn from_iter<I: IntoIterator<Item = Entry>>(entries: I) -> Self {
        let mut chunk = Self::default();
        entries.into_iter().for_each(|entry| chunk.push(entry));
        chunk
    }
}
