//! The client of the server-side Lock service (v3lock).

use std::time::Duration;

use api::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use bytes::Bytes;
use tokio::runtime::Handle;

use super::attempt::remove;
use super::key::lease_name;
use crate::call::{Method, Progress};
use crate::client::Client;
use crate::error::Result;

const LOCK: Method = Method::once("/v3lockpb.Lock/Lock");
const UNLOCK: Method = Method::once("/v3lockpb.Lock/Unlock");

/// How long the client tries to release a lock after the call was dropped (the default TTL of
/// sessions).
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);

impl Client {
    /// Takes a lock with a single call, and waits until it is free. The response has the key that
    /// represents the lock. The lock is held until [`Client::unlock`] is called with that key, or
    /// until the lease expires or is revoked. [`super::Mutex`] uses the same keys, so both exclude
    /// each other. The namespace of the handle does not apply.
    ///
    /// If the future is dropped, the place in the queue is given up before the next call of this
    /// client with the same name and lease begins. Do not use a lease for several calls with the
    /// same name at a time.
    ///
    /// # Errors
    /// If the lease expires or is revoked, or the request fails.
    pub async fn lock(&self, name: impl Into<Bytes>, lease: i64) -> Result<LockResponse> {
        let name = name.into();
        let key = Bytes::from([&name[..], b"/", lease_name(lease).as_bytes()].concat());
        // The server knows nothing of the handle's namespace.
        let client =
            self.without_namespace().wait_for_pending_changes(|pending| *pending == key).await?;
        let runtime = Handle::current();
        let mut guard = LockGuard { client: client.clone(), key, lease, runtime };
        let result = client.unary(LOCK, LockRequest { name, lease }).await;
        if result.as_ref().err().is_none_or(|error| !error.may_have_taken_effect()) {
            guard.lease = 0;
        }
        result
    }

    /// Releases the lock that is held with `key`.
    ///
    /// If the future is dropped, the request may or may not take effect.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn unlock(&self, key: impl Into<Bytes>) -> Result<UnlockResponse> {
        self.unary(UNLOCK, UnlockRequest { key: key.into() }).await
    }
}

/// A lock that a call waits for. If this is dropped while it has a lease, the key of the lock is
/// removed.
struct LockGuard {
    client: Client,
    key: Bytes,
    /// 0 if there is nothing to remove, or if the server has chosen the lease, which then ends the
    /// lock soon.
    lease: i64,
    runtime: Handle,
}

impl Drop for LockGuard {
    fn drop(&mut self) {
        if self.lease == 0 {
            return;
        }
        let client = self.client.clone();
        let key = self.key.clone();
        let pending_guard = client.pending_changes().mark(key.clone());
        self.runtime.spawn(async move {
            // If this fails, the key is deleted when the lease expires or is revoked.
            let _ = remove(&client, &key, 0, REMOVAL_TIMEOUT, &Progress::default()).await;
            drop(pending_guard);
        });
    }
}
