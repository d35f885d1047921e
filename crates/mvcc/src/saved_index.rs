//! Encodes the index, the lease attachments and the digests, so that the next startup need not read
//! the records.
//!
//! There are three lists. Each is a sequence of blocks of whole entries, and ends with an
//! empty block. All numbers except the first byte of a key are varints.
//!
//! ```text
//! history      key | 2 * changes + (1 if there is an origin) | origin | change...
//! attachment   key | lease ID minus the previous one
//! digests      length | a chunk of `digests`
//! key          bytes shared with the previous key, u8 | length of the rest | the rest
//! ```
//!
//! Because a key shares at most 255 bytes, decoding takes time and memory linear in the input.

use std::convert::Infallible;
use std::{fmt, io};

use bytes::Bytes;

use crate::digests::Digests;
use crate::index::{Builder, Change, Origin, common_prefix_len, varint};
use crate::restore::{Restored, restore};
use crate::store::REVISION_MAX;
use crate::{Error, Reader};

/// An index and its lease attachments, for [`Store::restore_with`](crate::Store::restore_with).
pub struct SavedIndex(pub(crate) Restored);

impl fmt::Debug for SavedIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SavedIndex").field("revision", &self.0.revision).finish_non_exhaustive()
    }
}

impl SavedIndex {
    /// Passes the index of `store` and the `attachments` of its keys to `write`, in blocks. The
    /// store must not be in a deletion or a compaction.
    ///
    /// Returns false, and the blocks are useless, if a key has a lease but no attachment. That
    /// lease does not exist, so the blocks lack its ID.
    ///
    /// # Errors
    /// Those of `write`.
    pub fn encode<'a>(
        store: &Reader,
        attachments: impl Iterator<Item = (i64, &'a [u8])>,
        mut write: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<bool> {
        let mut leased_keys = 0_usize;
        let mut list = ListWriter::new(&mut write);
        store.shared.index.read().try_for_each(|key, history| {
            leased_keys += usize::from(history.is_leased());
            let out = list.begin_keyed_entry(key)?;
            let origin = history.compacted_origin();
            varint::put(out, 2 * history.changes().len() as u64 + u64::from(origin.is_some()));
            if let Some(origin) = origin {
                origin.pack(out);
            }
            let mut main = 0;
            for change in history.changes() {
                change.pack(main, out);
                main = change.rev().main;
            }
            io::Result::Ok(())
        })?;
        list.finish()?;

        let mut attached_keys = 0;
        let mut previous_lease = 0;
        let mut list = ListWriter::new(&mut write);
        for (lease, key) in attachments {
            varint::put(
                list.begin_keyed_entry(key)?,
                lease.wrapping_sub(previous_lease).cast_unsigned(),
            );
            previous_lease = lease;
            attached_keys += 1;
        }
        list.finish()?;

        let mut list = ListWriter::new(&mut write);
        for chunk in store.shared.digests.lock().packed_chunks() {
            let out = list.begin_entry()?;
            varint::put(out, chunk.len() as u64);
            out.extend_from_slice(chunk);
        }
        list.finish()?;
        Ok(attached_keys == leased_keys)
    }

    /// Decodes the blocks of [`SavedIndex::encode`], which `read` returns in turn.
    ///
    /// # Errors
    /// Those of `read`, and [`io::ErrorKind::InvalidData`] for a malformed block.
    pub fn decode(mut read: impl FnMut() -> io::Result<Vec<u8>>) -> io::Result<Self> {
        let mut index = Builder::default();
        let mut revision = 1;
        let mut changes = Vec::new();
        let mut is_first = true;
        let mut leased_keys = 0;
        let mut records = 0;
        read_keyed_list(&mut read, |key, is_ascending, bytes| {
            let origin = take_history(bytes, &mut changes)?;
            records += changes.len();
            revision = revision.max(changes.last()?.rev().main);
            let is_in_order = std::mem::take(&mut is_first) || is_ascending;
            is_in_order.then(|| {
                index.push(key, |history| {
                    history.refill(origin, changes.drain(..));
                    leased_keys += usize::from(history.is_leased());
                    0
                });
            })
        })?;
        let mut index = index.finish();

        let mut leases = Vec::new();
        let mut lease = 0_i64;
        read_keyed_list(&mut read, |key, _, bytes| {
            lease = lease.wrapping_add_unsigned(varint::try_take(bytes)?);
            leases.push((Bytes::copy_from_slice(key), lease));
            index.supply_lease(key, lease).then_some(())
        })?;
        if leases.len() != leased_keys {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a key lacks its lease"));
        }

        let mut digests = Digests::default();
        read_list(&mut read, |bytes| {
            let len = usize::try_from(varint::try_take(bytes)?).ok()?;
            records = records.checked_sub(digests.push_packed(bytes.split_off(..len)?)?)?;
            Some(())
        })?;
        if records > 0 {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a record lacks its digest"));
        }
        Ok(Self(Restored { index, digests, revision, leases, leaves: None }))
    }

    /// Whether reading all records of `backend` gives the same result. This is meant for tests.
    ///
    /// # Errors
    /// If the backend fails or is corrupted.
    pub fn equals_scan(&self, backend: &backend::Reader) -> Result<bool, Error> {
        let content = |restored: &Restored| {
            let mut histories = Vec::new();
            let Ok(()) = restored.index.try_for_each(|key, history| {
                let origin = history.compacted_origin();
                histories.push((key.to_vec(), origin, history.changes().to_vec()));
                Ok::<(), Infallible>(())
            });
            let mut leases = restored.leases.clone();
            leases.sort_unstable();
            let digests: Vec<_> = restored.digests.entries().collect();
            (histories, restored.index.live(), restored.revision, leases, digests)
        };
        Ok(content(&self.0) == content(&restore(backend)?))
    }
}

/// Collects the entries of one list into blocks.
struct ListWriter<W> {
    write: W,
    block: Vec<u8>,
    /// As much of the previous key as the next one may share.
    previous_key: Vec<u8>,
}

impl<W: FnMut(&[u8]) -> io::Result<()>> ListWriter<W> {
    fn new(write: W) -> Self {
        Self { write, block: Vec::new(), previous_key: Vec::new() }
    }

    /// Returns the buffer for the next entry.
    fn begin_entry(&mut self) -> io::Result<&mut Vec<u8>> {
        if self.block.len() >= knobs::SAVED_INDEX_BLOCK_BYTES.get() {
            (self.write)(&self.block)?;
            self.block.clear();
        }
        Ok(&mut self.block)
    }

    /// Adds a key, and returns the buffer for the rest of its entry.
    fn begin_keyed_entry(&mut self, key: &[u8]) -> io::Result<&mut Vec<u8>> {
        self.begin_entry()?;
        let shared_len = common_prefix_len(&self.previous_key, key);
        self.block.push(shared_len as u8);
        varint::put(&mut self.block, (key.len() - shared_len) as u64);
        self.block.extend_from_slice(&key[shared_len..]);
        key[..key.len().min(u8::MAX.into())].clone_into(&mut self.previous_key);
        Ok(&mut self.block)
    }

    fn finish(mut self) -> io::Result<()> {
        if !self.block.is_empty() {
            (self.write)(&self.block)?;
        }
        (self.write)(&[])
    }
}

/// Calls `take_entry` for each entry of a list, with the bytes from which it must take the entry.
fn read_list(
    read: &mut impl FnMut() -> io::Result<Vec<u8>>,
    mut take_entry: impl FnMut(&mut &[u8]) -> Option<()>,
) -> io::Result<()> {
    loop {
        let block = read()?;
        if block.is_empty() {
            return Ok(());
        }
        let mut bytes = block.as_slice();
        while !bytes.is_empty() {
            take_entry(&mut bytes).ok_or_else(|| {
                io::Error::new(io::ErrorKind::InvalidData, "an entry is malformed")
            })?;
        }
    }
}

/// Like [`read_list`], for entries that begin with a key. `take_entry` gets the key, whether that
/// is above the previous key, and the bytes after it.
fn read_keyed_list(
    read: &mut impl FnMut() -> io::Result<Vec<u8>>,
    mut take_entry: impl FnMut(&[u8], bool, &mut &[u8]) -> Option<()>,
) -> io::Result<()> {
    let mut key = Vec::new();
    read_list(read, |bytes| {
        let is_ascending = take_key(bytes, &mut key)?;
        take_entry(&key, is_ascending, bytes)
    })
}

/// Replaces `key` by the next one. Returns whether that is above it.
fn take_key(bytes: &mut &[u8], key: &mut Vec<u8>) -> Option<bool> {
    let shared_len = usize::from(*bytes.split_off_first()?);
    let rest_len = usize::try_from(varint::try_take(bytes)?).ok()?;
    let rest = bytes.split_off(..rest_len)?;
    let is_ascending = rest > key.get(shared_len..)?;
    key.truncate(shared_len);
    key.extend_from_slice(rest);
    Some(is_ascending)
}

/// Appends the changes of a history to `changes`, which is empty, and returns its origin.
#[expect(clippy::option_option, reason = "the outer one is for malformed bytes")]
fn take_history(bytes: &mut &[u8], changes: &mut Vec<Change>) -> Option<Option<Origin>> {
    let count_and_flag = varint::try_take(bytes)?;
    let mut origin = None;
    if count_and_flag % 2 == 1 {
        let created = varint::try_take(bytes)?.cast_signed();
        origin = Some(Origin { created, version: varint::try_take(bytes)?.cast_signed() });
    }
    for _ in 0..count_and_flag / 2 {
        let previous = changes.last().map(|change| change.rev()).unwrap_or_default();
        let change = Change::try_unpack(previous.main, bytes)?;
        if change.rev() <= previous || change.rev().main > REVISION_MAX {
            return None;
        }
        changes.push(change);
    }
    Some(origin)
}
