//! The client of the server-side Lock service (v3lock).

use std::sync::Arc;
use std::time::Duration;

use api::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use bytes::Bytes;
use tokio::runtime::Handle;

use super::attempt::SessionKeys;
use super::key::lease_name;
use super::removal::Removal;
use crate::call::Method;
use crate::client::Client;
use crate::error::{Error, Result};

const LOCK: Method = Method::once("/v3lockpb.Lock/Lock");
const UNLOCK: Method = Method::once("/v3lockpb.Lock/Unlock");

/// While the client fails to delete the key of a dropped call, it asks this often whether the lease
/// still lives (the default TTL of sessions).
const LEASE_CHECK_INTERVAL: Duration = Duration::from_secs(60);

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
        let keys = self.session_keys().of_lease(lease);
        // The key that the server creates must not be taken for that of an earlier `Mutex`.
        keys.set_late_creation_watch(&key, None);
        // The server knows nothing of the handle's namespace.
        let client = keys.wait_until_settled(&self.without_namespace(), &key).await?;
        let runtime = Handle::current();
        let mut guard = LockGuard { client: client.clone(), keys, key, lease, runtime };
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
    keys: Arc<SessionKeys>,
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
        let lease_is_abandoned =
            wait_for_end(client.with_timeout(LEASE_CHECK_INTERVAL), self.lease);
        let removal =
            Removal { client, key: self.key.clone(), create_revision: 0, progress: Arc::default() };
        removal.start(&self.runtime, &self.keys, lease_is_abandoned);
    }
}

/// Waits until a lease has ended, or the cluster does not respond, so that no one renews it.
async fn wait_for_end(client: Client, lease: i64) {
    loop {
        tokio::time::sleep(LEASE_CHECK_INTERVAL).await;
        match client.lease_time_to_live(lease, false).await {
            Ok(response) if response.ttl < 0 => return,
            Err(Error::DeadlineExceeded { .. }) => return,
            Ok(_) | Err(_) => {}
        }
    }
}
