//! Reads and writes of keys, through the cache and the options that change them.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Instant;

use api::etcdserverpb::RangeRequest;
use api::etcdserverpb::request_op::Request;
use api::request::RangeRequestRef;
use api::service::Rpc;
use api::txn::decode_txn_request;
use api::{Error, Status};
use bytes::Bytes;
use client::relay::{Relay, Retry};
use client::{Client, OpResponse};
use cobra::Input;

use super::cache::{AGE_MAX, Cache, CacheKey};
use super::call::{Call, decode, encode};
use super::leasing::KeyLeases;
use super::members::{Caller, MemberClients};
use super::metrics::Metrics;
use super::write_summary::WriteSummary;
use crate::flags;

/// The maximum number of comparisons and operations in a decoded transaction, including nested
/// ones. Members have their own limit, by default 128 per list.
// DIFF(etcd): etcd's proxy decodes any transaction.
const TXN_OPS_MAX: usize = 1 << 16;
/// The maximum sum of their nesting depths.
const TXN_DEPTHS_MAX: usize = 1 << 20;
/// The memory of a decoded operation and of its clones for further attempts, besides its keys.
const OP_BYTES: usize = 1024;

pub(super) struct Kv {
    client: Client,
    metrics: Rc<Metrics>,
    cache: Rc<RefCell<Cache>>,
    /// Off with ordering and with leasing, whose guarantees a cached response would break.
    uses_cache: bool,
    /// Whether no option needs messages to be decoded.
    is_passthrough: bool,
    /// The length of the prefixes that options add to keys.
    prefix_bytes: usize,
    /// With ordering, reads are linearizable until one succeeds, so that revisions don't go back
    /// after a restart.
    forces_linearizable: Cell<bool>,
    leases: Option<Rc<KeyLeases>>,
}

impl Kv {
    pub(super) fn start(input: &Input, members: &MemberClients, metrics: &Rc<Metrics>) -> Self {
        let is_ordered = input.bool("experimental-serializable-ordering");
        let client =
            if is_ordered { members.client().with_ordering() } else { members.client().clone() };
        let prefix = flags::text(input, "experimental-leasing-prefix");
        let prefix_bytes = members.namespace.len() + prefix.as_ref().map_or(0, String::len);
        let leases = prefix.map(|prefix| KeyLeases::start(client.clone(), prefix));
        let uses_cache = !is_ordered && leases.is_none();
        let cache = Rc::default();
        tokio::task::spawn_local(expire_entries(Rc::clone(&cache)));
        Self {
            client,
            metrics: Rc::clone(metrics),
            cache,
            uses_cache,
            is_passthrough: uses_cache && members.namespace.is_empty(),
            prefix_bytes,
            forces_linearizable: Cell::new(is_ordered),
            leases,
        }
    }

    pub(super) fn cached_entries(&self) -> usize {
        self.cache.borrow().len()
    }

    pub(super) async fn range(&self, call: &Call, request: Bytes) -> Result<Bytes, Status> {
        call.read(async || self.read(call, request.clone()).await).await
    }

    async fn read(&self, call: &Call, request: Bytes) -> Result<Bytes, Status> {
        let caller = &call.caller;
        let _permits = call.copy_permits(self.copy_bytes(&request, 0)).await;
        if !self.uses_cache {
            return self.forward(Rpc::KvRange, Retry::IfUnavailable, caller, request).await;
        }
        let range = RangeRequestRef::decode(&request)?;
        let cache_key = CacheKey::new(range, caller.token.clone());
        let now = Instant::now();
        if range.serializable {
            if let Some(response) = self.cache.borrow_mut().get(&cache_key, now) {
                self.metrics.cache_hits.inc();
                return Ok(response);
            }
            self.metrics.cache_misses.inc();
        }
        let seq = self.cache.borrow_mut().reserve(&cache_key, now);
        let result = self.forward(Rpc::KvRange, Retry::IfUnavailable, caller, request).await;
        self.cache.borrow_mut().fill(&cache_key, seq, result.as_ref().ok(), Instant::now());
        result
    }

    /// Serves a put, a deletion or a transaction.
    pub(super) async fn write(&self, call: &Call, request: Bytes) -> Result<Bytes, Status> {
        let summary = WriteSummary::read(call.head.rpc, &request)?;
        if !self.is_passthrough && (summary.ops > TXN_OPS_MAX || summary.depth_sum > TXN_DEPTHS_MAX)
        {
            return Err(Error::TooManyOps.into());
        }
        let send_request = async || self.send_write(call, &request, &summary).await;
        if summary.has_writes { send_request().await } else { call.read(send_request).await }
    }

    async fn send_write(
        &self,
        call: &Call,
        request: &Bytes,
        summary: &WriteSummary<'_>,
    ) -> Result<Bytes, Status> {
        let _permits = call.copy_permits(self.copy_bytes(request, summary.ops)).await;
        let retry = if summary.has_writes { Retry::IfUnsent } else { Retry::IfUnavailable };
        let result = self.forward(call.head.rpc, retry, &call.caller, request.clone()).await;
        // A write that failed may still have taken effect.
        let mut cache = self.cache.borrow_mut();
        match &summary.ranges {
            _ if cache.len() == 0 => {}
            Some(ranges) => ranges.iter().for_each(|range| cache.invalidate(range)),
            None => cache.clear(),
        }
        result
    }

    /// An upper estimate of the memory that a request with this many operations needs until it
    /// completes, besides its own bytes.
    fn copy_bytes(&self, request: &[u8], ops: usize) -> usize {
        if self.is_passthrough {
            // One copy is for the connection to the member, and one for the cache.
            return 2 * request.len();
        }
        // Leasing names each written range three times, and a prefix is added to both of its ends.
        let range_copies = if self.leases.is_some() { 3 } else { 1 };
        3 * range_copies * (request.len() + 2 * ops * self.prefix_bytes) + ops * OP_BYTES
    }

    /// Invalidates cached state that a successful RPC to another service may have deleted or
    /// forbidden.
    pub(super) fn after_call(&self, rpc: Rpc) {
        if matches!(
            rpc,
            Rpc::KvCompact
                | Rpc::LeaseRevoke
                | Rpc::AuthEnable
                | Rpc::AuthUserDelete
                | Rpc::AuthUserChangePassword
                | Rpc::AuthUserRevokeRole
                | Rpc::AuthRoleDelete
                | Rpc::AuthRoleGrantPermission
                | Rpc::AuthRoleRevokePermission
        ) {
            self.cache.borrow_mut().clear();
        }
        if let (Rpc::AuthEnable, Some(leases)) = (rpc, &self.leases) {
            leases.suspend();
        }
    }

    async fn forward(
        &self,
        rpc: Rpc,
        retry: Retry,
        caller: &Caller,
        request: Bytes,
    ) -> Result<Bytes, Status> {
        let relay = Relay::new(&self.client, caller.token.clone(), caller.requires_leader);
        if self.is_passthrough {
            return Box::pin(relay.unary(rpc, retry, request)).await;
        }
        Box::pin(self.execute(rpc, caller, relay, request)).await
    }

    /// Serves a request with the layers of `client` for namespaces, ordering and leasing.
    async fn execute(
        &self,
        rpc: Rpc,
        caller: &Caller,
        relay: Relay,
        request: Bytes,
    ) -> Result<Bytes, Status> {
        let mut request = match rpc {
            Rpc::KvRange => {
                // Leasing keeps the key, which must not keep the whole request in memory.
                let range: RangeRequest = decode(request)?;
                let key = Bytes::copy_from_slice(&range.key);
                Request::RequestRange(RangeRequest { key, ..range })
            }
            Rpc::KvPut => Request::RequestPut(decode(request)?),
            Rpc::KvDeleteRange => Request::RequestDeleteRange(decode(request)?),
            _ => Request::RequestTxn(decode_txn_request(&request, TXN_OPS_MAX)?),
        };
        if self.forces_linearizable.get() {
            make_linearizable(&mut request);
        }
        let response = match &self.leases {
            Some(leases) => Box::pin(leases.execute(caller, &relay, request.into())).await,
            None => relay.execute(request.into()).await,
        };
        Ok(match response? {
            OpResponse::Get(response) => {
                self.forces_linearizable.set(false);
                encode(&response)
            }
            OpResponse::Put(response) => encode(&response),
            OpResponse::Delete(response) => encode(&response),
            OpResponse::Txn(response) => encode(&response),
        })
    }
}

async fn expire_entries(cache: Rc<RefCell<Cache>>) {
    loop {
        tokio::time::sleep(AGE_MAX).await;
        cache.borrow_mut().expire(Instant::now());
    }
}

fn make_linearizable(request: &mut Request) {
    match request {
        Request::RequestRange(range) => range.serializable = false,
        Request::RequestTxn(txn) => {
            let ops = txn.success.iter_mut().chain(&mut txn.failure);
            ops.filter_map(|op| op.request.as_mut()).for_each(make_linearizable);
        }
        Request::RequestPut(_) | Request::RequestDeleteRange(_) => {}
    }
}
