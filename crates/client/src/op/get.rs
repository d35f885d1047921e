//! Reads of keys.

use api::etcdserverpb::RangeRequest;
use api::etcdserverpb::range_request::{SortOrder, SortTarget};

use super::range::{to_from_key, to_prefix};

/// Reads a key, or a range of keys.
///
/// ```
/// # async fn example(client: client::Client) -> client::Result<()> {
/// use client::{SortOrder, SortTarget};
///
/// let users = client.get("users/").prefix();
/// let response = users.sort(SortTarget::Mod, SortOrder::Descend).limit(10).await?;
/// for kv in &response.kvs {
///     println!("{} = {}", kv.key_lossy(), kv.value_lossy());
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
#[must_use = "nothing is sent until it is awaited"]
pub struct Get<C = ()> {
    pub(crate) request: RangeRequest,
    /// Executes the operation when it is awaited. `()` if the operation belongs to a transaction.
    pub(crate) client: C,
}

impl Get {
    /// Creates an operation for a transaction. To read directly, use
    /// [`Client::get`](crate::Client::get).
    pub fn new(key: impl Into<Vec<u8>>) -> Self {
        Self::with_client(key, ())
    }
}

impl<C> Get<C> {
    pub(crate) fn with_client(key: impl Into<Vec<u8>>, client: C) -> Self {
        Self { request: RangeRequest { key: key.into().into(), ..RangeRequest::default() }, client }
    }

    /// Reads all keys with this prefix.
    pub fn prefix(mut self) -> Self {
        to_prefix(&mut self.request.key, &mut self.request.range_end);
        self
    }

    /// Reads this key and all that follow it.
    pub fn from_key(mut self) -> Self {
        to_from_key(&mut self.request.key, &mut self.request.range_end);
        self
    }

    /// Reads the keys from this one up to `end` (exclusive).
    pub fn range(mut self, end: impl Into<Vec<u8>>) -> Self {
        self.request.range_end = end.into().into();
        self
    }

    /// Limits the number of keys. [`GetResponse::more`](crate::GetResponse::more) says whether
    /// there are further ones.
    pub fn limit(mut self, keys: i64) -> Self {
        self.request.limit = keys;
        self
    }

    /// Reads the keys as of this revision, instead of the current one.
    pub fn revision(mut self, revision: i64) -> Self {
        self.request.revision = revision;
        self
    }

    /// Sorts the keys in the response.
    pub fn sort(mut self, target: SortTarget, order: SortOrder) -> Self {
        // Keys arrive in ascending order anyway. If that were requested, the server would sort the
        // whole range before it applies the limit.
        let is_natural = target == SortTarget::Key && order == SortOrder::Ascend;
        let order = if is_natural { SortOrder::None } else { order };
        self.request.sort_target = target.into();
        self.request.sort_order = order.into();
        self
    }

    /// Makes the read serializable: one member serves it without contacting a quorum. This is fast,
    /// but the data may be stale.
    pub fn serializable(mut self) -> Self {
        self.request.serializable = true;
        self
    }

    /// Returns the keys without their values.
    pub fn keys_only(mut self) -> Self {
        self.request.keys_only = true;
        self
    }

    /// Returns only the number of keys.
    pub fn count_only(mut self) -> Self {
        self.request.count_only = true;
        self
    }

    /// Returns only keys that were last changed at this revision or later.
    pub fn min_mod_revision(mut self, revision: i64) -> Self {
        self.request.min_mod_revision = revision;
        self
    }

    /// Returns only keys that were last changed at this revision or earlier.
    pub fn max_mod_revision(mut self, revision: i64) -> Self {
        self.request.max_mod_revision = revision;
        self
    }

    /// Returns only keys that were created at this revision or later.
    pub fn min_create_revision(mut self, revision: i64) -> Self {
        self.request.min_create_revision = revision;
        self
    }

    /// Returns only keys that were created at this revision or earlier.
    pub fn max_create_revision(mut self, revision: i64) -> Self {
        self.request.max_create_revision = revision;
        self
    }

    /// Reads only the first of all keys with this prefix, when they are sorted by `target`.
    pub fn first_by(self, target: SortTarget) -> Self {
        self.prefix().sort(target, SortOrder::Ascend).limit(1)
    }

    /// Reads only the last of all keys with this prefix, when they are sorted by `target`.
    pub fn last_by(self, target: SortTarget) -> Self {
        self.prefix().sort(target, SortOrder::Descend).limit(1)
    }
}
