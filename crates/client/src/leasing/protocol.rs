//! The lease keys, and the transactions that change them. They are compatible with clientv3's.
//!
//! The lease on a key is the key of the same name below the prefix, attached to the holder's
//! session. Its value is empty until a writer marks it with [`REVOKE`]. The holder then deletes it.

use api::mvccpb::KeyValue;
use bytes::Bytes;

use crate::op::{Compare, Comparison, Delete, Get, NO_END, Put, Txn, is_within, prefix_end};

/// The value with which a writer asks the holder of a lease to release it.
pub(super) const REVOKE: &str = "REVOKE";

/// A range of keys as in etcd's requests: an empty `end` means the key `start` alone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeySpan {
    pub(super) start: Bytes,
    pub(super) end: Bytes,
}

/// The keys below the prefix.
#[derive(Clone, Debug)]
pub(super) struct LeaseKeys(Bytes);

impl LeaseKeys {
    pub(super) fn new(prefix: Bytes) -> Self {
        Self(prefix)
    }

    pub(super) fn prefix(&self) -> Bytes {
        self.0.clone()
    }

    fn of_key(&self, key: &[u8]) -> Bytes {
        [&self.0, key].concat().into()
    }

    /// The key that a lease key stands for, or `None` if it is no lease key.
    pub(super) fn leased_key<'a>(&self, lease_key: &'a [u8]) -> Option<&'a [u8]> {
        lease_key.strip_prefix(&*self.0)
    }

    /// The lease keys of the keys in a range.
    pub(super) fn of_span(&self, span: &KeySpan) -> KeySpan {
        let end = match &*span.end {
            [] => Bytes::new(),
            NO_END => prefix_end(&self.0),
            end => self.of_key(end),
        };
        KeySpan { start: self.of_key(&span.start), end }
    }

    /// The part of a range that consists of lease keys.
    pub(super) fn within(&self, span: &KeySpan) -> Option<KeySpan> {
        let start = (&span.start).max(&self.0).clone();
        if !start.starts_with(&self.0) || !is_within(&start, &span.start, &span.end) {
            return None;
        }
        let ends_early = span.end.is_empty() || span.end.starts_with(&self.0) && span.end != NO_END;
        let end = if ends_early { span.end.clone() } else { prefix_end(&self.0) };
        Some(KeySpan { start, end })
    }

    /// Reads a key, and puts its lease key unless another client has it or a writer has marked it.
    /// If it fails, it also reads the lease key.
    pub(super) fn acquire(&self, key: &Bytes, lease_revision: i64, session: i64) -> Txn {
        let lease_key = self.of_key(key);
        Txn::new()
            .when(is_unchanged(lease_key.clone(), lease_revision))
            // A key with a TTL is deleted without a write.
            .when(Compare::lease(key.clone(), Comparison::Equal, 0))
            .then(Get::new(key.clone()))
            .then(Put::new(lease_key.clone(), "").lease(session))
            .otherwise(Get::new(key.clone()))
            .otherwise(Get::new(lease_key))
    }
}

/// The condition that a lease key is missing, or was last put at this revision.
pub(super) fn is_unchanged(lease_key: Bytes, lease_revision: i64) -> Compare {
    Compare::mod_revision(lease_key, Comparison::Less, lease_revision.saturating_add(1))
}

/// The condition that no session holds any of these lease keys.
pub(super) fn are_free(span: &KeySpan) -> Compare {
    Compare::lease(span.start.clone(), Comparison::Equal, 0).range(span.end.clone())
}

/// Asks the holder of a lease to release it. It has no effect on a later lease.
pub(super) fn mark(lease: &KeyValue) -> Txn {
    if_same(lease).then(Put::new(lease.key.clone(), REVOKE).ignore_lease())
}

/// Releases a lease. It has no effect on a later lease.
pub(super) fn release(lease: &KeyValue) -> Txn {
    if_same(lease).then(Delete::new(lease.key.clone()))
}

fn if_same(lease: &KeyValue) -> Txn {
    let key = lease.key.clone();
    Txn::new().when(Compare::create_revision(key, Comparison::Equal, lease.create_revision))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_have_exactly_the_lease_keys_of_their_keys_and_those_among_their_keys() {
        let names: [&[u8]; 9] =
            [b"\0", b"a", b"l", b"l/", b"l/a", b"l/z", b"l0", b"\xff", b"\xff\xff"];
        let has = |span: &KeySpan, key: &[u8]| is_within(key, &span.start, &span.end);
        for prefix in [&b"l/"[..], b"l", b"\xff"] {
            let lease_keys = LeaseKeys::new(prefix.into());
            for start in names {
                for end in names.into_iter().chain([&b""[..]]) {
                    let span = KeySpan { start: start.into(), end: end.into() };
                    for key in names {
                        let is_guarded = has(&lease_keys.of_span(&span), &lease_keys.of_key(key));
                        assert_eq!(is_guarded, has(&span, key), "{key:?} in {span:?}");
                        let is_within = lease_keys.within(&span).is_some_and(|it| has(&it, key));
                        let expected = has(&span, key) && key.starts_with(prefix);
                        assert_eq!(is_within, expected, "{key:?} in {span:?} and {prefix:?}");
                    }
                }
            }
        }
    }
}
