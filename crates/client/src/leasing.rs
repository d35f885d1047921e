//! A client-side cache for frequently read keys. It serves repeated reads locally, and is never
//! stale.
//!
//! A client that reads a key also takes a lease on it. This lease is a key of its own, and allows
//! the client to serve further reads from its cache. A client that writes a key on which another
//! one has a lease first asks the holder to release it, and waits. So each read sees the last
//! write, as if all reads had gone to the cluster. This pays off for keys that are read often and
//! written rarely. It requires that all applications that write these keys use a [`Leasing`] with
//! the same prefix (or etcd's `leasing` package, in Go).
//!
//! ```
//! # async fn example(client: client::Client) -> client::Result<()> {
//! use client::leasing::Leasing;
//!
//! let leasing = Leasing::new(&client, "leases/");
//! leasing.put("config", "1").await?;
//! for _ in 0..1000 {
//!     // The first of them queries the cluster.
//!     leasing.get("config").await?;
//! }
//! leasing.close().await?;
//! # Ok(()) }
//! ```

mod cache;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::response_op::Response;
use api::etcdserverpb::{
    DeleteRangeRequest, RangeRequest, RequestOp, ResponseHeader, ResponseOp, TxnRequest,
};
use api::mvccpb::KeyValue;
use api::mvccpb::event::EventType;
use bytes::Bytes;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tracing::debug;

use crate::client::Client;
use crate::concurrency::Session;
use crate::error::{Error, Result};
use crate::op::{
    Compare, Comparison, Delete, Get, GetResponse, Kv, NO_END, Op, OpResponse, Put, Txn,
    TxnResponse,
};
use cache::{Cache, LockedKey};

/// The value that a writer gives the lease of a key to ask its holder to release it.
const REVOKE: &str = "REVOKE";

/// How long the leases live if the client fails, in seconds (the default of sessions).
const TTL_S: i64 = 60;

/// A client that serves reads from its cache where possible. Clones share the cache.
#[derive(Clone, Debug)]
pub struct Leasing(Arc<Inner>);

/// The session, or why the cluster has rejected one; `None` while that is not known.
type SessionState = Option<Result<Session>>;

#[derive(Debug)]
struct Inner {
    keys: Arc<LeasedKeys>,
    session: watch::Receiver<SessionState>,
    session_task: AbortHandle,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.session_task.abort();
        self.keys.is_abandoned.store(true, Ordering::Relaxed);
    }
}

/// A range of keys as in etcd's requests: an empty `end` means the key `start` alone.
struct KeySpan {
    start: Bytes,
    end: Bytes,
}

/// The cached keys, with the client that reads and writes them.
#[derive(Debug)]
struct LeasedKeys {
    client: Client,
    prefix: Bytes,
    cache: Cache,
    /// All handles are gone, so the session is not kept alive, and its leases expire by themselves.
    is_abandoned: AtomicBool,
}

impl Leasing {
    /// Stores its leases as keys below this prefix. All applications that write the same keys must
    /// use the same prefix.
    #[must_use]
    pub fn new(client: &Client, prefix: impl Into<Vec<u8>>) -> Self {
        let client = client.clone();
        let prefix = prefix.into().into();
        let cache = Cache::default();
        let is_abandoned = AtomicBool::new(false);
        let keys = Arc::new(LeasedKeys { client, prefix, cache, is_abandoned });
        let (sender, session) = watch::channel(None);
        let session_task = tokio::spawn(keep_session(Arc::clone(&keys), sender)).abort_handle();
        Self(Arc::new(Inner { keys, session, session_task }))
    }

    /// Reads a key. Reads of ranges and of earlier revisions are always sent to the cluster.
    ///
    /// The future can be dropped at any time.
    pub fn get(&self, key: impl Into<Vec<u8>>) -> Get<Self> {
        Get::with_client(key, self.clone())
    }

    /// Sets a key.
    ///
    /// If the future is dropped, the request may or may not take effect.
    pub fn put(&self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Put<Self> {
        Put::with_client(key, value, self.clone())
    }

    /// Deletes a key, or a range of keys.
    ///
    /// If the future is dropped, the request may or may not take effect.
    pub fn delete(&self, key: impl Into<Vec<u8>>) -> Delete<Self> {
        Delete::with_client(key, self.clone())
    }

    /// Begins a transaction. Transactions are always sent to the cluster.
    ///
    /// If the future is dropped, the transaction is applied completely or not at all.
    pub fn txn(&self) -> Txn<Self> {
        Txn::with_client(self.clone())
    }

    /// Releases all leases, for all clones.
    ///
    /// If the future is dropped, the leases expire by themselves.
    ///
    /// # Errors
    /// If the request fails. The leases then expire by themselves.
    pub async fn close(self) -> Result<()> {
        self.0.session_task.abort();
        self.0.keys.cache.clear();
        let session = self.0.session.borrow().clone();
        match session {
            Some(Ok(session)) => session.close().await,
            Some(Err(_)) | None => Ok(()),
        }
    }

    /// Returns the session that holds the leases. Waits until there is one, or the cluster rejects
    /// one.
    async fn session(&self) -> Result<Session> {
        let mut session = self.0.session.clone();
        let state = session.wait_for(Option::is_some).await;
        match state.as_deref() {
            Ok(Some(result)) => result.clone(),
            Ok(None) | Err(_) => Err(Error::SessionExpired),
        }
    }

    async fn read(&self, get: Get) -> Result<GetResponse> {
        let Inner { keys, session, .. } = &*self.0;
        let request = &get.request;
        let session =
            session.borrow().clone().and_then(Result::ok).filter(|session| !session.is_done());
        let Some(session) = session else { return keys.fetch(get).await };
        let is_cacheable = request.range_end.is_empty() && request.revision == 0;
        if !is_cacheable {
            return keys.fetch(get).await;
        }
        let fetch = || keys.fetch(Get::new(request.key.clone()));
        if let Some(response) = keys.cache.get(request, fetch).await {
            return response;
        }
        if request.serializable || !keys.cache.may_acquire(&request.key) {
            return keys.fetch(get).await;
        }
        // A task does this, since a lease that was taken must be watched even if this future is
        // dropped.
        let acquired = tokio::spawn(Arc::clone(keys).acquire(get.request, session.lease())).await;
        acquired.map_err(|_| Error::Unexpected("the runtime is shutting down"))?
    }

    async fn write(&self, request: TxnRequest) -> Result<TxnResponse> {
        self.session().await?;
        self.0.keys.write(request).await
    }
}

impl Kv for Leasing {
    async fn execute(&self, op: Op) -> Result<OpResponse> {
        let txn = match op {
            Op::Get(get) => return Ok(OpResponse::Get(self.read(get).await?)),
            Op::Txn(txn) => return Ok(OpResponse::Txn(self.write(txn.request).await?)),
            Op::Put(_) | Op::Delete(_) => Txn::new().then(op),
        };
        let response = self.write(txn.request).await?;
        let header = response.header;
        match response.responses.into_iter().next().and_then(|op| op.response) {
            Some(Response::ResponsePut(mut put)) => {
                put.header = header;
                Ok(OpResponse::Put(put))
            }
            Some(Response::ResponseDeleteRange(mut delete)) => {
                delete.header = header;
                Ok(OpResponse::Delete(delete))
            }
            _ => Err(Error::Unexpected("the answer to another operation")),
        }
    }
}

/// Keeps a session open. When one ends, its leases are gone, so the cache is cleared and a new
/// session begins.
async fn keep_session(keys: Arc<LeasedKeys>, sender: watch::Sender<SessionState>) {
    loop {
        match keys.client.session().ttl(TTL_S).await {
            Ok(session) => {
                sender.send_replace(Some(Ok(session.clone())));
                session.done().await;
                sender.send_replace(None);
                keys.cache.clear();
            }
            Err(error) => {
                debug!(%error, "no session for leases on keys");
                sender.send_replace(if is_access_denied(&error) { Some(Err(error)) } else { None });
                tokio::time::sleep(cache::RETRY_BACKOFF).await;
            }
        }
    }
}

/// Whether the cluster denies this client access, so that a write must not wait for a session.
fn is_access_denied(error: &Error) -> bool {
    use api::Error as E;
    [E::UserEmpty, E::PermissionDenied, E::InvalidAuthToken, E::AuthFailed]
        .into_iter()
        .any(|denial| error.is(denial))
}

impl LeasedKeys {
    /// Backs off before a failed lease request is retried. Returns `false` if no retry is needed.
    async fn wait_for_retry(&self) -> bool {
        tokio::time::sleep(cache::RETRY_BACKOFF).await;
        !self.is_abandoned.load(Ordering::Relaxed)
    }

    fn lease_key(&self, key: &[u8]) -> Bytes {
        [&self.prefix, key].concat().into()
    }

    /// The range of the leases on the keys in a range.
    fn lease_range(&self, key: &[u8], range_end: &[u8]) -> KeySpan {
        let end = match range_end {
            [] => Bytes::new(),
            NO_END => crate::op::prefix_end(&self.prefix),
            end => self.lease_key(end),
        };
        KeySpan { start: self.lease_key(key), end }
    }

    async fn fetch(&self, get: Get) -> Result<GetResponse> {
        Get { request: get.request, client: self.client.clone() }.await
    }

    /// Reads a key, and takes a lease on it if no client has one.
    async fn acquire(self: Arc<Self>, request: RangeRequest, lease: i64) -> Result<GetResponse> {
        let key = request.key.clone();
        let lease_key = self.lease_key(&request.key);
        // Always read the whole key, since the cache must be able to serve other reads, too.
        let get = || Get::new(key.clone());
        let txn = self
            .client
            .txn()
            .when(Compare::create_revision(lease_key.clone(), Comparison::Equal, 0))
            .when(Compare::lease(key.clone(), Comparison::Equal, 0))
            .then(get())
            .then(Put::new(lease_key.clone(), "").lease(lease))
            .otherwise(get())
            .otherwise(Get::new(lease_key));
        let response: TxnResponse = match txn.await {
            Ok(response) => response,
            Err(error) => {
                if error.may_have_taken_effect() {
                    // The lease may exist, and writers would wait for it.
                    tokio::spawn(monitor(self, key, None));
                }
                return Err(error);
            }
        };
        let header = response.header.unwrap_or_default();
        let mut ranges = response.responses.into_iter().map(|op| match op.response {
            Some(Response::ResponseRange(range)) => range,
            _ => GetResponse::default(),
        });
        let mut full_response = ranges.next().unwrap_or_default();
        let holder = ranges.next().and_then(|range| range.kvs.into_iter().next());
        let is_our_lease = |holder: KeyValue| holder.lease == lease && holder.value.is_empty();
        full_response.header = Some(header);
        let filtered = cache::eval_get(&full_response, &request);
        if response.succeeded || holder.is_some_and(is_our_lease) {
            self.cache.add(key.clone(), full_response, header.revision);
            tokio::spawn(monitor(self, key, Some(header.revision)));
        }
        Ok(filtered)
    }

    /// Sends a transaction on the condition that no other client has a lease on the keys that it
    /// writes. While there is one, asks its holder to release it, and retries.
    ///
    /// DIFF(etcd): a write is sent once, even for a key without a lease, and is not retried after a
    /// failure.
    async fn write(&self, request: TxnRequest) -> Result<TxnResponse> {
        let mut writes = Vec::new();
        collect_writes(&request.success, &mut writes);
        collect_writes(&request.failure, &mut writes);
        loop {
            // No read may be served from the cache while the cluster changes these keys.
            let locked = self.cache.lock_keys(&writes).await;
            let mut txn = self.client.txn();
            for KeySpan { start: key, end: range_end } in &writes {
                txn = txn.when(self.no_other_lease(key, range_end, &locked));
                let KeySpan { start, end } = self.lease_range(key, range_end);
                txn = txn.otherwise(if end.is_empty() {
                    Get::new(start)
                } else {
                    Get::new(start).range(end)
                });
            }
            let user_txn = Op::Txn(Txn { request: request.clone(), client: () });
            let response = txn.then(user_txn).await?;
            if !response.succeeded {
                self.cache.evict_locked(locked);
                self.revoke_all(response).await?;
                continue;
            }
            let Some(ResponseOp { response: Some(Response::ResponseTxn(mut inner)) }) =
                response.responses.into_iter().next()
            else {
                return Err(Error::Unexpected("the answer to another operation"));
            };
            inner.header = response.header;
            return Ok(inner);
        }
    }

    /// Asks the holders of all leases that have prevented a write to release them.
    async fn revoke_all(&self, failed_txn: TxnResponse) -> Result<()> {
        for op in failed_txn.responses {
            let Some(Response::ResponseRange(range)) = op.response else { continue };
            for holder in range.kvs {
                self.revoke(&holder).await?;
            }
        }
        Ok(())
    }

    /// The condition that there are no leases on these keys, except the given ones of this client.
    fn no_other_lease(&self, key: &Bytes, range_end: &Bytes, locked_keys: &[LockedKey]) -> Compare {
        let KeySpan { start, end } = self.lease_range(key, range_end);
        let lease_revision = if end.is_empty() {
            locked_keys.iter().find(|locked| locked.key == *key).map_or(0, |locked| locked.revision)
        } else {
            // A single revision is compared with all leases in the range. So the condition is a
            // range without leases.
            0
        };
        let condition =
            Compare::create_revision(start, Comparison::Less, lease_revision.saturating_add(1));
        if end.is_empty() { condition } else { condition.range(end) }
    }

    /// Asks the holder of a lease to release it, and waits until it has.
    async fn revoke(&self, holder: &KeyValue) -> Result<()> {
        let is_same_lease =
            Compare::create_revision(holder.key.clone(), Comparison::Equal, holder.create_revision);
        let put_revoke = Put::new(holder.key.clone(), REVOKE).ignore_lease();
        let txn_response = self.client.txn().when(is_same_lease).then(put_revoke).await?;
        if !txn_response.succeeded {
            return Ok(());
        }
        let since = txn_response.header.map_or(0, |header| header.revision).saturating_add(1);
        let mut watcher = self.client.watch(holder.key.clone()).start_revision(since).await?;
        while let Some(response) = watcher.next().await {
            let events = match response {
                // The caller tries the write again, and finds out whether the lease still exists.
                Err(Error::Compacted { .. }) => return Ok(()),
                response => response?.events,
            };
            if events.iter().any(|event| event.r#type() == EventType::Delete) {
                return Ok(());
            }
        }
        Err(Error::Unexpected("lost watcher waiting for a lease on a key"))
    }

    /// Releases a lease that a writer has requested at this revision.
    async fn rescind(&self, key: &Bytes, revision: i64) {
        if self.cache.evict(key) > revision {
            return;
        }
        let lease_key = self.lease_key(key);
        loop {
            let older = Compare::create_revision(lease_key.clone(), Comparison::Less, revision);
            let txn = self.client.txn().when(older).then(Delete::new(lease_key.clone()));
            match txn.await {
                Ok(_) => return,
                Err(error) => debug!(%error, "failed to release the lease on a key"),
            }
            if !self.wait_for_retry().await {
                return;
            }
        }
    }
}

/// Watches a lease of this client, and releases it when a writer requests it. Ends when the lease
/// is gone. `lease_revision` is a revision at which the lease existed.
async fn monitor(keys: Arc<LeasedKeys>, key: Bytes, mut lease_revision: Option<i64>) {
    let lease_key = keys.lease_key(&key);
    loop {
        if let Some(revision) = lease_revision {
            let watch = keys.client.watch(lease_key.clone());
            if let Ok(mut watcher) = watch.start_revision(revision.saturating_add(1)).await {
                while let Some(Ok(response)) = watcher.next().await {
                    for event in response.events {
                        let mod_revision = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
                        let is_revoke_request =
                            event.kv.as_ref().is_some_and(|kv| kv.value == REVOKE);
                        if event.r#type() == EventType::Delete {
                            keys.cache.evict_older(&key, mod_revision);
                            return;
                        }
                        if is_revoke_request {
                            return keys.rescind(&key, mod_revision).await;
                        }
                    }
                }
            }
        }
        // Events may have been missed, so the cached value can't be used until the key is read
        // again.
        keys.cache.evict_older(&key, i64::MAX);
        match keys.client.get(lease_key.clone()).await {
            Ok(get_response) => {
                let revision =
                    get_response.header.map_or(0, |header: ResponseHeader| header.revision);
                match get_response.kvs.first() {
                    Some(kv) if kv.value == REVOKE => return keys.rescind(&key, revision).await,
                    Some(_) => lease_revision = Some(revision),
                    None => return,
                }
            }
            Err(_) if keys.wait_for_retry().await => {}
            Err(_) => return,
        }
    }
}

/// Collects the key ranges that operations write.
fn collect_writes(ops: &[RequestOp], writes: &mut Vec<KeySpan>) {
    for op in ops {
        match &op.request {
            Some(Request::RequestPut(put)) => {
                writes.push(KeySpan { start: put.key.clone(), end: Bytes::new() });
            }
            Some(Request::RequestDeleteRange(DeleteRangeRequest { key, range_end, .. })) => {
                writes.push(KeySpan { start: key.clone(), end: range_end.clone() });
            }
            Some(Request::RequestTxn(txn)) => {
                collect_writes(&txn.success, writes);
                collect_writes(&txn.failure, writes);
            }
            Some(Request::RequestRange(_)) | None => {}
        }
    }
}
