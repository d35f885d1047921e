//! The leases and their keys, as all members have them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Deref, RangeBounds};
use std::sync::Arc;

use parking_lot::RwLock;

/// The replicated state of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The granted TTL in seconds.
    pub ttl: i64,
    /// The remaining TTL at the last checkpoint; 0 means the whole TTL. A negative value is a term
    /// checkpoint, which only the primary interprets.
    pub remaining_ttl: i64,
    /// Distinguishes the lease from an earlier one with its ID. It counts the grants since the
    /// table was read from the database.
    pub(crate) generation: u64,
}

/// All leases of a member.
#[derive(Debug, Default)]
pub struct Table {
    pub(crate) leases: BTreeMap<i64, Lease>,
    /// The keys of each lease that has some. The lease of a key is stored with the key, in mvcc.
    attachments: BTreeMap<i64, Keys>,
    /// The keys in this range count as detached.
    pub(crate) hidden_range: Option<KeyRange>,
}

type Key = Box<[u8]>;

/// The keys from `start` on, and before `end` if there is one. The range is empty unless `end` is
/// above `start`.
#[derive(Debug)]
pub(crate) struct KeyRange {
    pub(crate) start: Key,
    pub(crate) end: Option<Key>,
}

impl KeyRange {
    fn contains(&self, key: &[u8]) -> bool {
        *self.start <= *key && self.end.as_deref().is_none_or(|end| key < end)
    }

    /// Moves a lower bound to the end of the range, unless it is past that already. Returns `None`
    /// if the range has no end.
    fn skip<'a>(&'a self, from: Bound<&'a [u8]>) -> Option<Bound<&'a [u8]>> {
        let end = self.end.as_deref()?.max(&*self.start);
        Some(match from {
            Bound::Included(key) | Bound::Excluded(key) if key >= end => from,
            _ => Bound::Included(end),
        })
    }
}

/// The keys of one lease. Most leases have a single one, for which a set would mostly consist of an
/// empty node.
#[derive(Debug)]
enum Keys {
    One(Key),
    #[expect(clippy::box_collection, reason = "so a single key takes no more room than its box")]
    Many(Box<BTreeSet<Key>>),
}

impl Keys {
    fn iter_from<'a>(&'a self, from: Bound<&[u8]>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let bounds = (from, Bound::Unbounded);
        let (one, many) = match self {
            Self::One(key) => (RangeBounds::<[u8]>::contains(&bounds, &**key).then_some(key), None),
            Self::Many(keys) => (None, Some(keys.range::<[u8], _>(bounds))),
        };
        one.into_iter().chain(many.into_iter().flatten()).map(AsRef::as_ref)
    }
}

impl Table {
    /// The lease with this ID.
    #[must_use]
    pub fn get(&self, id: i64) -> Option<Lease> {
        self.leases.get(&id).copied()
    }

    /// The IDs of all leases, in ascending order.
    pub fn ids(&self) -> impl Iterator<Item = i64> {
        self.leases.keys().copied()
    }

    /// The keys attached to a lease, in order.
    pub fn keys(&self, id: i64) -> impl Iterator<Item = &[u8]> {
        self.keys_from(id, Bound::Unbounded)
    }

    /// The number of keys attached to a lease, including hidden ones.
    #[must_use]
    pub fn attached(&self, id: i64) -> usize {
        match self.attachments.get(&id) {
            None => 0,
            Some(Keys::One(_)) => 1,
            Some(Keys::Many(keys)) => keys.len(),
        }
    }

    /// All attached keys with their leases, ordered by lease and then by key. They begin after
    /// `after`, if it is given.
    pub fn attachments(&self, after: Option<(i64, &[u8])>) -> impl Iterator<Item = (i64, &[u8])> {
        let leases = self.attachments.range(after.map_or(i64::MIN, |(id, _)| id)..);
        leases.flat_map(move |(&id, _)| {
            let after = after.filter(|(first, _)| *first == id);
            let from = after.map_or(Bound::Unbounded, |(_, key)| Bound::Excluded(key));
            self.keys_from(id, from).map(move |key| (id, key))
        })
    }

    /// The first key at or after `from` that is attached to a lease.
    #[must_use]
    pub fn next_key(&self, id: i64, from: &[u8]) -> Option<&[u8]> {
        self.keys_from(id, Bound::Included(from)).next()
    }

    /// The keys of a lease from a bound on: those before the hidden range, and then those after it.
    fn keys_from<'a>(
        &'a self,
        id: i64,
        from: Bound<&[u8]>,
    ) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let keys = self.attachments.get(&id);
        let hidden = self.hidden_range.as_ref();
        let is_before = move |key: &&[u8]| hidden.is_none_or(|range| **key < *range.start);
        let all = keys.map(|keys| keys.iter_from(from));
        let after = keys.and_then(|keys| Some(keys.iter_from(hidden?.skip(from)?)));
        all.into_iter().flatten().take_while(is_before).chain(after.into_iter().flatten())
    }

    pub(crate) fn attach(&mut self, id: i64, key: &[u8]) {
        let keys = self.attachments.entry(id).or_insert_with(|| Keys::One(key.into()));
        match keys {
            Keys::One(first) if **first == *key => {}
            Keys::One(first) => {
                *keys = Keys::Many(Box::new([std::mem::take(first), key.into()].into()));
            }
            Keys::Many(keys) => drop(keys.insert(key.into())),
        }
    }

    pub(crate) fn detach(&mut self, id: i64, key: &[u8]) {
        let is_last = match self.attachments.get_mut(&id) {
            None => false,
            Some(Keys::One(only)) => **only == *key,
            Some(Keys::Many(keys)) => keys.remove(key) && keys.is_empty(),
        };
        if is_last {
            self.attachments.remove(&id);
        }
    }

    /// Detaches all keys of a lease, and returns those that are not hidden. If none can be hidden,
    /// it visits none of them.
    pub(crate) fn detach_all(&mut self, id: i64) -> BTreeSet<Key> {
        let mut keys = match self.attachments.remove(&id) {
            None => BTreeSet::new(),
            Some(Keys::One(key)) => [key].into(),
            Some(Keys::Many(keys)) => *keys,
        };
        if let Some(hidden) = &self.hidden_range {
            keys.retain(|key| !hidden.contains(key));
        }
        keys
    }
}

/// Reads a member's table from any thread, also while apply is in the middle of a long entry. The
/// default has no leases.
#[derive(Clone, Debug, Default)]
pub struct Reader(pub(crate) Arc<RwLock<Table>>);

impl Reader {
    /// The table, which cannot change until the result is dropped. The lessor holds the lock only
    /// to change one lease or key.
    #[must_use]
    pub fn table(&self) -> impl Deref<Target = Table> {
        self.0.read()
    }
}
