//! The hash of a whole database.

use crate::backend::{CONSISTENT_INDEX_KEY, TERM_KEY};
use crate::{Bucket, Error};

/// Calculates the CRC-32C over every bucket's name and then its keys and values, in order.
///
/// `skip` selects records that are left out, by bucket and key: [`skip_local`] for etcd's Hash RPC,
/// which compares members; the hash of `etcdutl snapshot status` leaves out none.
pub fn hash(tx: &bolt::ReadTx, skip: impl Fn(&[u8], &[u8]) -> bool) -> Result<u32, Error> {
    let mut crc = 0;
    let mut buckets = tx.root()?.cursor();
    while let Some(item) = buckets.next()? {
        let Some(bucket) = buckets.bucket()? else { continue };
        crc = crc32c::crc32c_append(crc, item.key);
        let mut records = bucket.cursor().in_bulk();
        while let Some(record) = records.next()? {
            if !skip(item.key, record.key) {
                crc = crc32c::crc32c_append(crc, record.key);
                crc = crc32c::crc32c_append(crc, record.value);
            }
        }
    }
    Ok(crc)
}

/// Whether a record may differ between members that hold the same data: the records in bucket
/// `meta` for the consistent index, its term and the storage version.
#[must_use]
pub fn skip_local(bucket: &[u8], key: &[u8]) -> bool {
    bucket == Bucket::Meta.name()
        && (key == CONSISTENT_INDEX_KEY || key == TERM_KEY || key == b"storageVersion")
}
