//! Writes of keys.

use api::etcdserverpb::PutRequest;

/// Sets a key.
#[derive(Clone, Debug)]
#[must_use = "nothing is sent until it is awaited"]
pub struct Put<C = ()> {
    pub(crate) request: PutRequest,
    /// Executes the operation when it is awaited. `()` if the operation belongs to a transaction.
    pub(crate) client: C,
}

impl Put {
    /// Creates an operation for a transaction. To write directly, use
    /// [`Client::put`](crate::Client::put).
    pub fn new(key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Self {
        Self::with_client(key, value, ())
    }
}

impl<C> Put<C> {
    pub(crate) fn with_client(
        key: impl Into<Vec<u8>>,
        value: impl Into<Vec<u8>>,
        client: C,
    ) -> Self {
        let key = key.into().into();
        let value = value.into().into();
        Self { request: PutRequest { key, value, ..PutRequest::default() }, client }
    }

    /// Attaches the key to this lease: it is deleted when the lease expires or is revoked.
    pub fn lease(mut self, id: i64) -> Self {
        self.request.lease = id;
        self
    }

    /// Returns the previous version of the key in the response.
    pub fn prev_kv(mut self) -> Self {
        self.request.prev_kv = true;
        self
    }

    /// Keeps the value of the key. The given value must be empty.
    pub fn ignore_value(mut self) -> Self {
        self.request.ignore_value = true;
        self
    }

    /// Keeps the lease of the key.
    pub fn ignore_lease(mut self) -> Self {
        self.request.ignore_lease = true;
        self
    }
}
