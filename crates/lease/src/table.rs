//! The leases and their keys, as all members have them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Deref};
use std::sync::Arc;

use parking_lot::RwLock;

/// The replicated facts of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The granted TTL in seconds.
    pub ttl: i64,
    /// The remaining TTL at the last checkpoint; 0 means the whole TTL.
    pub remaining_ttl: i64,
    /// Tells the lease from an earlier one with its id. It counts the grants since the table was read from the database.
    pub(crate) generation: u64,
}

/// All leases of a member.
#[derive(Debug, Default)]
pub struct Table {
    pub(crate) leases: BTreeMap<i64, Lease>,
    /// Pairs of lease and key, in one ordered set. Most leases have few keys, so a separate set for each would mostly consist
    /// of empty nodes. The lease of a key is stored with the key, in mvcc.
    pub(crate) attachments: BTreeSet<(i64, Box<[u8]>)>,
}

impl Table {
    /// The lease with this id.
    #[must_use]
    pub fn get(&self, id: i64) -> Option<Lease> {
        self.leases.get(&id).copied()
    }

    /// The ids of all leases, in ascending order.
    pub fn ids(&self) -> impl Iterator<Item = i64> {
        self.leases.keys().copied()
    }

    /// The keys attached to a lease, in order.
    pub fn keys(&self, id: i64) -> impl Iterator<Item = &[u8]> {
        let from: (i64, Box<[u8]>) = (id, Box::default());
        self.attachments
            .range(from..)
            .take_while(move |(lease, _)| *lease == id)
            .map(|(_, key)| key.as_ref())
    }

    /// All attached keys with their leases, ordered by lease and then by key. They begin after `after`, if it is given.
    pub fn attachments(&self, after: Option<(i64, &[u8])>) -> impl Iterator<Item = (i64, &[u8])> {
        let from = after.map_or(Bound::Unbounded, |(id, key)| Bound::Excluded((id, key.into())));
        let attachments = self.attachments.range::<(i64, Box<[u8]>), _>((from, Bound::Unbounded));
        attachments.map(|(id, key)| (*id, key.as_ref()))
    }

    /// The first key at or after `from` that is attached to a lease.
    #[must_use]
    pub fn next_key(&self, id: i64, from: &[u8]) -> Option<&[u8]> {
        let from: (i64, Box<[u8]>) = (id, from.into());
        let (lease, key) = self.attachments.range(from..).next()?;
        (*lease == id).then_some(key)
    }
}

/// Reads a member's table from any thread, also while apply is in the middle of a long entry. The default has no leases.
#[derive(Clone, Debug, Default)]
pub struct Reader(pub(crate) Arc<RwLock<Table>>);

impl Reader {
    /// The table, which cannot change until the result is dropped. The lessor holds it only to change one lease or key.
    #[must_use]
    pub fn table(&self) -> impl Deref<Target = Table> {
        self.0.read()
    }
}
