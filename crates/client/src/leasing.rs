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
//!
//! In doubt, a read goes to the cluster: while the key is being written, shortly after another
//! client has written it, and if the cluster grants no lease. A key with a TTL is never cached.
//!
//! If a holder crashes or is cut off, writes of its keys wait until its session has expired, which
//! takes a minute. Do not revoke that session, or delete keys below the prefix with a plain client:
//! their holder would serve old values until it notices.

mod cache;
mod holder;
mod protocol;
mod write;

use std::sync::Arc;

use api::etcdserverpb::range_request::{SortOrder, SortTarget};
use api::etcdserverpb::{RangeRequest, ResponseHeader, TxnRequest};
use tokio::sync::watch;
use tracing::debug;

use crate::call::Progress;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::op::{Delete, Get, GetResponse, Kv, Op, OpResponse, Put, Txn, TxnResponse, writes};
use holder::{Holder, Phase};
use protocol::LeaseKeys;

/// A client that serves reads from its cache where possible. Clones share the cache. When the last
/// one is dropped, a task releases the leases.
#[derive(Clone, Debug)]
pub struct Leasing(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    client: Client,
    lease_keys: LeaseKeys,
    phase: watch::Receiver<Phase>,
    /// Tells the task to release the leases and end. Dropping it does the same.
    is_closed: watch::Sender<bool>,
}

impl Leasing {
    /// Stores its leases as keys below this prefix. All applications that write the same keys must
    /// use the same prefix. Nothing is cached unless the user may read and write all keys below it.
    #[must_use]
    pub fn new(client: &Client, prefix: impl Into<Vec<u8>>) -> Self {
        let lease_keys = LeaseKeys::new(prefix.into().into());
        let (phase_sender, phase) = watch::channel(Phase::Starting);
        let (is_closed, closed) = watch::channel(false);
        tokio::spawn(holder::run(client.clone(), lease_keys.clone(), phase_sender, closed));
        Self(Arc::new(Inner { client: client.clone(), lease_keys, phase, is_closed }))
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

    /// Releases all leases, for all clones. These then send all reads to the cluster.
    ///
    /// If the future is dropped, a task still releases the leases.
    ///
    /// # Errors
    /// If the request fails. The leases then expire by themselves.
    pub async fn close(self) -> Result<()> {
        self.0.is_closed.send_replace(true);
        let mut phase = self.0.phase.clone();
        match phase.wait_for(|phase| matches!(phase, Phase::Closed(_))).await.as_deref() {
            Ok(Phase::Closed(result)) => result.clone(),
            _ => Err(Error::stopped()),
        }
    }

    /// Waits for the end of the first attempt to open a session.
    async fn started(&self) {
        // This fails only if the runtime is shutting down. There is no holder then.
        let _ = self.0.phase.clone().wait_for(|phase| !matches!(phase, Phase::Starting)).await;
    }

    fn holder(&self) -> Option<Arc<Holder>> {
        match &*self.0.phase.borrow() {
            Phase::Caching(holder) => Some(Arc::clone(holder)),
            Phase::Starting | Phase::NoSession | Phase::Closed(_) => None,
        }
    }

    async fn read(&self, request: RangeRequest) -> Result<GetResponse> {
        if !self.is_cacheable(&request) {
            return self.fetch(request).await;
        }
        if let Some(response) = self.holder().and_then(|holder| holder.get(&request)) {
            return Ok(response);
        }
        if request.serializable {
            return self.fetch(request).await;
        }
        // All steps share the timeout of one call.
        let client = &self.0.client;
        let reading = Box::pin(self.read_and_cache(request));
        client.caller().run_with_timeout(client.options(), &Progress::default(), reading).await
    }

    fn is_cacheable(&self, request: &RangeRequest) -> bool {
        request.range_end.is_empty()
            && request.revision == 0
            // It is for the server to reject an invalid option.
            && SortOrder::try_from(request.sort_order).is_ok()
            && SortTarget::try_from(request.sort_target).is_ok()
            // Lease keys change without a lease on them.
            && self.0.lease_keys.leased_key(&request.key).is_none()
    }

    /// Reads a key, and takes a lease on it if that is possible.
    async fn read_and_cache(&self, request: RangeRequest) -> Result<GetResponse> {
        self.started().await;
        if let Some(holder) = self.holder() {
            match holder.acquire(&request).await {
                Ok(Some(response)) => return Ok(response),
                Ok(None) => {}
                Err(error @ Error::DeadlineExceeded { .. }) => return Err(error),
                // A cluster that rejects writes may still serve reads.
                Err(error) => debug!(%error, "failed to take a lease on a key"),
            }
        }
        self.fetch(request).await
    }

    async fn fetch(&self, request: RangeRequest) -> Result<GetResponse> {
        Get { request, client: self.0.client.clone() }.await
    }

    async fn write(&self, request: TxnRequest) -> Result<TxnResponse> {
        let Inner { client, lease_keys, .. } = &*self.0;
        if !writes(&request) {
            return Txn { request, client: client.clone() }.await;
        }
        // A write needs no session, but then the read that follows it does not wait for one.
        let started = async {
            self.started().await;
            Ok(())
        };
        let progress = Progress::default();
        let started = client.caller().run_with_timeout(client.options(), &progress, started).await;
        started.map_err(Error::into_not_sent)?;
        let holder = self.holder();
        let cache = holder.as_deref().map(Holder::cache);
        Box::pin(write::send(client, lease_keys, cache, request)).await
    }

    /// Sends a put or a deletion as a transaction.
    async fn write_one(&self, op: Op) -> Result<OpResponse> {
        let TxnResponse { header, responses, .. } = self.write(Txn::new().then(op).request).await?;
        let mut response = responses.into_iter().next().unwrap_or_default().try_into()?;
        *header_of(&mut response) = header;
        Ok(response)
    }
}

impl Kv for Leasing {
    async fn execute(&self, op: Op) -> Result<OpResponse> {
        let mut response = match op {
            Op::Get(get) => OpResponse::Get(self.read(get.request).await?),
            Op::Txn(txn) => OpResponse::Txn(self.write(txn.request).await?),
            Op::Put(_) | Op::Delete(_) => self.write_one(op).await?,
        };
        if let (Some(holder), Some(header)) = (self.holder(), header_of(&mut response)) {
            holder.cache().on_revision(header.revision);
        }
        Ok(response)
    }
}

fn header_of(response: &mut OpResponse) -> &mut Option<ResponseHeader> {
    match response {
        OpResponse::Get(get) => &mut get.header,
        OpResponse::Put(put) => &mut put.header,
        OpResponse::Delete(delete) => &mut delete.header,
        OpResponse::Txn(txn) => &mut txn.header,
    }
}
