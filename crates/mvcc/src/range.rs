//! Range requests, and their results without the key-value pairs. [`View`](crate::view::View)
//! executes them.

pub use api::etcdserverpb::range_request::{SortOrder, SortTarget};

use crate::Error;
use crate::index::KeyState;

/// A range request, with the fields of etcd's `RangeRequest`. The default has no limit, filter or
/// order.
#[derive(Clone, Copy, Debug, Default)]
pub struct RangeArgs<'a> {
    /// The key, or the first key of the range.
    pub key: &'a [u8],
    /// Empty: `key` alone. `"\0"`: all keys from `key` on. Otherwise the first key after the range.
    pub range_end: &'a [u8],
    /// The maximum number of key-value pairs, after the sort; 0 or less means no limit.
    // DIFF(etcd): without a sort order, etcd applies the limit before the sort.
    pub limit: i64,
    /// The revision to read at; 0 or less means the current one.
    pub revision: i64,
    /// The direction of the sort. Without one, the order is ascending.
    pub sort_order: SortOrder,
    /// The field to sort by.
    pub sort_target: SortTarget,
    /// Leaves out the values.
    // DIFF(etcd): etcd 3.7 also leaves out the leases, unless the sort is by value.
    pub keys_only: bool,
    /// Only counts the keys.
    pub count_only: bool,
    /// Drops key-value pairs modified before this revision; 0 means no filter, also in the next
    /// three fields.
    pub min_mod_revision: i64,
    /// Drops key-value pairs modified after this revision.
    pub max_mod_revision: i64,
    /// Drops key-value pairs created before this revision.
    pub min_create_revision: i64,
    /// Drops key-value pairs created after this revision.
    pub max_create_revision: i64,
}

/// The result of a range, without the key-value pairs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RangeResult {
    /// The current revision of the view, for the response header.
    pub revision: i64,
    /// The number of keys in the range at that revision, before filters and limit.
    pub count: i64,
    /// Whether the limit left out key-value pairs.
    pub more: bool,
}

/// The result of one chunk of a range stream, without the key-value pairs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeChunk {
    /// The current revision when the chunk was read. If the request names no revision, later chunks
    /// must be read at this one.
    pub revision: i64,
    /// The number of key-value pairs in the chunk.
    pub records: usize,
    /// The first key of the next chunk; `None` if no key of the range is left.
    pub next: Option<Vec<u8>>,
}

impl RangeArgs<'_> {
    /// The revision to read at, or why it cannot be read.
    pub(crate) fn revision_at(&self, current_rev: i64, compact_rev: i64) -> Result<i64, Error> {
        if self.revision > current_rev {
            return Err(Error::Future);
        }
        let at_rev = if self.revision > 0 { self.revision } else { current_rev };
        if at_rev < compact_rev { Err(Error::Compacted) } else { Ok(at_rev) }
    }

    /// The most key-value pairs that the range returns.
    #[must_use]
    pub fn limit(&self) -> usize {
        if self.limit > 0 { usize::try_from(self.limit).unwrap_or(usize::MAX) } else { usize::MAX }
    }

    /// After this many existing keys, the range only counts the others.
    pub(crate) fn walked_keys_max(&self) -> usize {
        if self.count_only {
            return 0;
        }
        let stops_at_limit = self.sort_target == SortTarget::Key && !self.is_filtered();
        if stops_at_limit { self.limit() } else { usize::MAX }
    }

    fn is_filtered(&self) -> bool {
        let bounds = [
            self.min_mod_revision,
            self.max_mod_revision,
            self.min_create_revision,
            self.max_create_revision,
        ];
        bounds != [0; 4]
    }

    pub(crate) fn passes_filters(&self, state: &KeyState) -> bool {
        let modified = state.modified.main;
        let created = state.created;
        (self.max_mod_revision == 0 || modified <= self.max_mod_revision)
            && (self.min_mod_revision == 0 || modified >= self.min_mod_revision)
            && (self.max_create_revision == 0 || created <= self.max_create_revision)
            && (self.min_create_revision == 0 || created >= self.min_create_revision)
    }

    pub(crate) fn in_key_order(&self) -> bool {
        self.sort_target == SortTarget::Key && self.sort_order != SortOrder::Descend
    }

    /// Whether key-value pairs are built from the index. The backend is then read only for a key
    /// that had a lease, and has changed since the revision of the range.
    pub(crate) fn is_from_index(&self) -> bool {
        self.keys_only && self.sort_target != SortTarget::Value
    }
}
