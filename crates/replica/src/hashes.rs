//! Connects the hashes of `mvcc` with the comparisons of `cluster`.

use cluster::hashes::Hash;
use mvcc::KvHash;

/// A store's hash in the form that [`cluster::hashes`] compares.
#[must_use]
pub fn to_hash(hash: KvHash) -> Hash {
    Hash { value: hash.hash, compact_revision: hash.compact_revision, revision: hash.revision }
}
