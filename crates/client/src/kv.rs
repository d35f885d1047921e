//! The KV API: reads, writes, transactions and compaction.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use api::etcdserverpb::{
    CompactionRequest, CompactionResponse as CompactResponse, RangeRequest, RangeStreamResponse,
};
use bytes::Bytes;
use futures_core::Stream;
use tokio::time::Instant;

use crate::call::{Method, Progress};
use crate::channel::ResponseStream;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::namespace;
use crate::op::{Delete, Get, GetResponse, Kv, Op, OpResponse, Put, Txn, TxnResponse, writes};
use crate::watch::{Command, Watch};

const RANGE: Method = Method::read("/etcdserverpb.KV/Range");
const RANGE_STREAM: Method = Method::read("/etcdserverpb.KV/RangeStream");
const PUT: Method = Method::once("/etcdserverpb.KV/Put");
const DELETE_RANGE: Method = Method::once("/etcdserverpb.KV/DeleteRange");
/// For read-only transactions.
const TXN_READ: Method = Method::read("/etcdserverpb.KV/Txn");
const TXN: Method = Method::once("/etcdserverpb.KV/Txn");
/// For transactions whose conditions let them take effect only once, however often they are sent.
const TXN_IDEMPOTENT: Method = Method::idempotent("/etcdserverpb.KV/Txn");
const COMPACT: Method = Method::once("/etcdserverpb.KV/Compact");

/// How often each endpoint is queried for a response that is new enough (as in clientv3).
const STALE_READ_RETRY_ROUNDS: usize = 5;

/// The wait between two of these attempts.
const STALE_READ_BACKOFF: Duration = Duration::from_millis(5);

impl Client {
    /// Reads a key, or with the options of [`Get`] a range of keys.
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

    /// Deletes a key, or with the options of [`Delete`] a range of keys.
    ///
    /// If the future is dropped, the request may or may not take effect.
    pub fn delete(&self, key: impl Into<Vec<u8>>) -> Delete<Self> {
        Delete::with_client(key, self.clone())
    }

    /// Begins a transaction.
    ///
    /// If the future is dropped, the transaction is applied completely or not at all.
    pub fn txn(&self) -> Txn<Self> {
        Txn::with_client(self.clone())
    }

    /// Compacts the history: revisions before `revision` can no longer be read or watched. With
    /// `physical`, the call returns only when their data was removed from the database.
    ///
    /// If the future is dropped, the request may or may not take effect.
    ///
    /// # Errors
    /// If the revision was already compacted or does not exist yet, or the request fails.
    pub async fn compact(&self, revision: i64, physical: bool) -> Result<CompactResponse> {
        self.unary(COMPACT, CompactionRequest { revision, physical }).await
    }

    /// Watches a key, or with the options of [`Watch`] a range of keys.
    ///
    /// If the future is dropped before the watcher exists, nothing is watched.
    pub fn watch(&self, key: impl Into<Vec<u8>>) -> Watch {
        Watch::new(self.clone(), key)
    }

    /// Asks the server to send a progress notification to all watchers on this handle's stream. A
    /// server may ignore the request while one of them is catching up, so repeat it until the
    /// notification arrives.
    pub fn request_progress(&self) {
        // Sending fails only if the runtime is shutting down.
        let _ = self.watch_stream().send(Command::Progress);
    }

    /// Sends an operation. Returns its response, and the revision in the response header.
    async fn send(&self, op: Op) -> Result<(OpResponse, i64)> {
        let revision = |header: Option<api::etcdserverpb::ResponseHeader>| {
            header.map_or(0, |header| header.revision)
        };
        Ok(match op {
            Op::Get(get) => {
                let response: GetResponse = self.unary(RANGE, get.request).await?;
                let revision = revision(response.header);
                (OpResponse::Get(response), revision)
            }
            Op::Put(put) => {
                let response: crate::PutResponse = self.unary(PUT, put.request).await?;
                let revision = revision(response.header);
                (OpResponse::Put(response), revision)
            }
            Op::Delete(delete) => {
                let response: crate::DeleteResponse =
                    self.unary(DELETE_RANGE, delete.request).await?;
                let revision = revision(response.header);
                (OpResponse::Delete(response), revision)
            }
            Op::Txn(txn) => {
                let method = if writes(&txn.request) { TXN } else { TXN_READ };
                let response: TxnResponse = self.unary(method, txn.request).await?;
                let revision = revision(response.header);
                (OpResponse::Txn(response), revision)
            }
        })
    }

    /// Sends an operation, and retries it as long as the response is older than what the handle has
    /// already returned. A write is never retried. Its response is older only if the cluster was
    /// restored or replaced.
    async fn send_in_order(&self, op: Op) -> Result<OpResponse> {
        let Some(highest_revision) = self.highest_revision() else {
            let (response, _revision) = self.send(op).await?;
            return Ok(response);
        };
        let min_revision = highest_revision.load(Ordering::Relaxed);
        let is_write = match &op {
            Op::Get(_) => false,
            Op::Put(_) | Op::Delete(_) => true,
            Op::Txn(txn) => writes(&txn.request),
        };
        for _ in 0..STALE_READ_RETRY_ROUNDS * self.endpoints().len().max(1) {
            let (response, revision) = self.send(op.clone()).await?;
            if Self::is_in_order(highest_revision, min_revision, revision) || is_write {
                return Ok(response);
            }
            tokio::time::sleep(STALE_READ_BACKOFF).await;
        }
        Err(Error::NoGreaterRevision)
    }

    /// Sends an idempotent transaction, and retries it like a read. Does not wait for pending keys,
    /// since such a transaction is what settles them.
    pub(crate) async fn txn_idempotent(&self, txn: Txn) -> Result<TxnResponse> {
        self.send_txn(TXN_IDEMPOTENT, txn).await
    }

    /// Sends a transaction without waiting for pending keys.
    pub(crate) async fn txn_once(&self, txn: Txn) -> Result<TxnResponse> {
        self.send_txn(TXN, txn).await
    }

    async fn send_txn(&self, method: Method, txn: Txn) -> Result<TxnResponse> {
        let prefix = self.prefix();
        let mut request = txn.request;
        namespace::add_to_txn(&prefix, &mut request)?;
        let mut response: TxnResponse = self.unary(method, request).await?;
        namespace::strip_txn(&prefix, &mut response);
        Ok(response)
    }

    /// Waits until no key that `matches` selects is pending. Returns a handle whose timeout is
    /// what remains of this one's.
    pub(crate) async fn wait_for_pending_changes(
        &self,
        matches: impl Fn(&Bytes) -> bool,
    ) -> Result<Self> {
        let started_at = Instant::now();
        let progress = Progress::default();
        let settled = async {
            self.pending_changes().wait(matches).await;
            Ok(())
        };
        self.caller().run_with_timeout(self.options(), &progress, settled).await?;
        Ok(match self.options().timeout {
            Some(timeout) => self.with_timeout(timeout.saturating_sub(started_at.elapsed())),
            None => self.clone(),
        })
    }
}

impl Kv for Client {
    async fn execute(&self, mut op: Op) -> Result<OpResponse> {
        let prefix = self.prefix();
        namespace::add_to_op(&prefix, &mut op)?;
        let mut response = if self.pending_changes().any(|key| op.touches(key)) {
            let client = self.wait_for_pending_changes(|key| op.touches(key)).await?;
            client.send_in_order(op).await?
        } else {
            self.send_in_order(op).await?
        };
        namespace::strip_response(&prefix, &mut response);
        Ok(response)
    }
}

impl Get<Client> {
    /// Reads the range in chunks, if it may be too large to be held in memory at once. All chunks
    /// are read at the same revision.
    ///
    /// The server rejects this for reads with a sort order or with limits on the revisions of keys.
    ///
    /// The future can be dropped at any time.
    ///
    /// # Errors
    /// If the server rejects the request, or the request fails.
    pub async fn stream(self) -> Result<RangeStream> {
        let mut request: RangeRequest = self.request;
        // With a negative revision, etcd reads each chunk at the revision that is current by then.
        request.revision = request.revision.max(0);
        let client: Client = self.client;
        let prefix = client.prefix();
        namespace::add(&prefix, &mut request.key, &mut request.range_end)?;
        let caller = client.caller();
        let options = client.options();
        let progress = Progress::default();
        let opening = caller.server_streaming(options, &progress, RANGE_STREAM, request);
        let responses = caller.run_with_timeout(options, &progress, opening).await?;
        Ok(RangeStream { responses, prefix })
    }
}

/// A range of keys that arrives in chunks.
#[derive(Debug)]
pub struct RangeStream {
    responses: ResponseStream<RangeStreamResponse>,
    prefix: Bytes,
}

impl RangeStream {
    /// Returns the next chunk, or `None` after the last. The last chunk has the header and the
    /// count.
    ///
    /// If the future is dropped, nothing is lost: the next call continues where it stopped.
    ///
    /// # Errors
    /// If the stream breaks. The chunks received so far then cover only part of the range.
    pub async fn next(&mut self) -> Result<Option<GetResponse>> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await.transpose()
    }
}

impl Stream for RangeStream {
    type Item = Result<GetResponse>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.responses.poll_next(context).map_err(Error::from).map_ok(|response| {
            let mut response = response.range_response.unwrap_or_default();
            namespace::strip_all(&self.prefix, &mut response.kvs);
            response
        })
    }
}
