//! The hash of a whole database.

use bolt::{Checked, Item};

use crate::backend::{CONSISTENT_INDEX_KEY, TERM_KEY};
use crate::overlay::Overlay;
use crate::{Bucket, Error};

/// The CRC-32C over every bucket's name and then its keys and values, in order.
#[derive(Clone, Copy, Debug, Default)]
pub struct FileHash(pub u32);

impl FileHash {
    /// Adds what a check of the file has come to.
    pub fn add(&mut self, checked: Checked<'_>) {
        self.0 = match checked {
            Checked::Page => self.0,
            Checked::Bucket(name) => crc32c::crc32c_append(self.0, name),
            Checked::Record { key, value, .. } => {
                crc32c::crc32c_append(crc32c::crc32c_append(self.0, key), value)
            }
        };
    }
}

/// Calculates the [`FileHash`] of a database.
///
/// `skip` selects records that are left out, by bucket and key: [`skip_local`] for etcd's Hash RPC,
/// which compares members.
pub fn hash(tx: &bolt::ReadTx, skip: impl Fn(&[u8], &[u8]) -> bool) -> Result<u32, Error> {
    hash_with(tx, &Overlay::default(), skip)
}

/// The [`hash`] that the database would have after a commit of `buffered`.
pub(crate) fn hash_with(
    tx: &bolt::ReadTx,
    buffered: &Overlay,
    skip: impl Fn(&[u8], &[u8]) -> bool,
) -> Result<u32, Error> {
    let mut hash = FileHash::default();
    let mut buckets = tx.root()?.cursor();
    while let Some(Item { key: bucket, .. }) = buckets.next()? {
        let Some(contents) = buckets.bucket()? else { continue };
        hash.add(Checked::Bucket(bucket));
        let mut add = |key: &[u8], value: Option<&[u8]>| {
            if let Some(value) = value.filter(|_| !skip(bucket, key)) {
                hash.add(Checked::Record { bucket, key, value });
            }
        };
        let mut changes = Bucket::ALL
            .into_iter()
            .filter(|known| known.name() == bucket)
            .flat_map(|known| buffered.bucket(known).iter_from(b""))
            .map(|(key, value)| (key.as_slice(), value.as_deref()))
            .peekable();
        let mut records = contents.cursor().in_bulk();
        while let Some(Item { key, value, .. }) = records.next()? {
            while let Some((earlier, value)) = changes.next_if(|(changed, _)| *changed < key) {
                add(earlier, value);
            }
            let change = changes.next_if(|(changed, _)| *changed == key);
            add(key, change.map_or(Some(value), |(_, value)| value));
        }
        changes.for_each(|(key, value)| add(key, value));
    }
    Ok(hash.0)
}

/// Whether a record may differ between members that hold the same data: the records in bucket
/// `meta` for the consistent index, its term and the storage version.
#[must_use]
pub fn skip_local(bucket: &[u8], key: &[u8]) -> bool {
    bucket == Bucket::Meta.name()
        && (key == CONSISTENT_INDEX_KEY || key == TERM_KEY || key == b"storageVersion")
}
