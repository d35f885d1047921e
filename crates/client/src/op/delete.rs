//! Deletions of keys.

use api::etcdserverpb::DeleteRangeRequest;

use super::range::{to_from_key, to_prefix};

/// Deletes a key, or a range of keys.
#[derive(Clone, Debug)]
#[must_use = "nothing is sent until it is awaited"]
pub struct Delete<C = ()> {
    pub(crate) request: DeleteRangeRequest,
    /// Executes the operation when it is awaited. `()` if the operation belongs to a transaction.
    pub(crate) client: C,
}

impl Delete {
    /// Creates an operation for a transaction. To delete directly, use
    /// [`Client::delete`](crate::Client::delete).
    pub fn new(key: impl Into<Vec<u8>>) -> Self {
        Self::with_client(key, ())
    }
}

impl<C> Delete<C> {
    pub(crate) fn with_client(key: impl Into<Vec<u8>>, client: C) -> Self {
        let key = key.into().into();
        Self { request: DeleteRangeRequest { key, ..DeleteRangeRequest::default() }, client }
    }

    /// Deletes all keys with this prefix.
    pub fn prefix(mut self) -> Self {
        to_prefix(&mut self.request.key, &mut self.request.range_end);
        self
    }

    /// Deletes this key and all that follow it.
    pub fn from_key(mut self) -> Self {
        to_from_key(&mut self.request.key, &mut self.request.range_end);
        self
    }

    /// Deletes the keys from this one up to `end` (exclusive).
    pub fn range(mut self, end: impl Into<Vec<u8>>) -> Self {
        self.request.range_end = end.into().into();
        self
    }

    /// Returns the deleted keys with their values in the response.
    pub fn prev_kv(mut self) -> Self {
        self.request.prev_kv = true;
        self
    }
}
