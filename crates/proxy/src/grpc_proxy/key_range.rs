//! A key or a range of keys, as requests name it.

use api::range::prefix_end;
use bytes::Bytes;

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct KeyRange {
    pub(super) key: Bytes,
    /// Empty for a single key, and a zero byte for all keys from `key` on.
    pub(super) end: Bytes,
}

impl KeyRange {
    /// Copies the keys, so that the range does not keep a whole request in memory.
    pub(super) fn new(key: &[u8], end: &[u8]) -> Self {
        Self { key: Bytes::copy_from_slice(key), end: Bytes::copy_from_slice(end) }
    }

    /// Whether the range ends before this key.
    pub(super) fn ends_before(&self, key: &[u8]) -> bool {
        match &*self.end {
            [] => *self.key < *key,
            [0] => false,
            end => end <= key,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ends_before(&self.key)
    }

    pub(super) fn overlaps(&self, other: &Self) -> bool {
        !self.ends_before(&other.key) && !other.ends_before(&self.key)
    }

    /// The same range with the namespace prefix, as stored on the members.
    pub(super) fn in_namespace(&self, namespace: &[u8]) -> Self {
        let end = match &*self.end {
            [] => Bytes::new(),
            [0] => prefix_end(namespace),
            end => [namespace, end].concat().into(),
        };
        Self { key: [namespace, &self.key].concat().into(), end }
    }
}
