//! Hashes the leases, users and roles, which HashKV leaves out, so that members can compare them.

use std::ops::ControlFlow;

use api::leasepb;
use backend::Bucket;
use prost::Message as _;

use crate::Applier;

/// TTLs below this are hashed alike. Each member raises a short TTL to 1.5 times its own election
/// timeout, which is at most 50 seconds.
const TTL_COMPARABLE_MIN: i64 = 75;

/// The hash of the tables, which are the leases, users and roles. They have no revisions, so the
/// hash holds for a range of log indexes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TablesHash {
    /// CRC-32C.
    pub hash: u32,
    /// The tables have not changed since this index was applied.
    pub since: u64,
    /// The last applied index.
    pub until: u64,
}

impl TablesHash {
    /// Whether both hashes hold at some index, so that healthy members must agree on them.
    #[must_use]
    pub fn is_comparable(&self, other: &Self) -> bool {
        self.since.max(other.since) <= self.until.min(other.until)
    }
}

impl Applier {
    /// Hashes the stored records of the tables; `None` if they cannot be read.
    #[must_use]
    pub fn hash_tables(&self) -> Option<TablesHash> {
        let mut hash = 0;
        let mut add = |bytes: &[u8]| {
            hash = crc32c::crc32c_append(hash, &(bytes.len() as u64).to_be_bytes());
            hash = crc32c::crc32c_append(hash, bytes);
        };
        for bucket in [Bucket::Lease, Bucket::Auth, Bucket::AuthUsers, Bucket::AuthRoles] {
            add(bucket.name());
            let scanned = self.backend.reader().scan(bucket, b"", b"", 0, |key, value| {
                add(key);
                match bucket {
                    Bucket::Lease => add(&comparable_lease(value)),
                    _ => add(value),
                }
                ControlFlow::Continue(())
            });
            scanned.ok()?;
        }
        Some(TablesHash { hash, since: self.tables_changed_at, until: self.applied.index })
    }

    /// Records that the entry which is being applied changes the tables.
    pub(crate) fn record_tables_change(&mut self) {
        self.tables_changed_at = self.applied.index + 1;
    }
}

/// A lease record without the fields that depend on a member's flags: a short TTL, and the
/// persisted remaining TTL.
fn comparable_lease(record: &[u8]) -> Vec<u8> {
    let Ok(lease) = leasepb::Lease::decode(record) else { return record.to_vec() };
    let ttl = lease.ttl.max(TTL_COMPARABLE_MIN);
    leasepb::Lease { id: lease.id, ttl, remaining_ttl: 0 }.encode_to_vec()
}
