//! Reads and writes of keys, through the cache and the options that change them.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Instant;

use api::Status;
use api::etcdserverpb::TxnRequest;
use api::etcdserverpb::request_op::Request;
use api::request::{DeleteRangeRequestRef, PutRequestRef, RangeRequestRef};
use api::service::Rpc;
use api::txn::decode_txn_request;
use bytes::Bytes;
use client::relay::{self, Relay, Retry};
use client::{Client, Kv as _, OpResponse};
use cobra::Input;

use super::cache::{AGE_MAX, Cache, Query};
use super::call::{decode, encode};
use super::key_range::KeyRange;
use super::leasing::KeyLeases;
use super::members::{Caller, Members};
use super::metrics::Metrics;
use crate::flags;

/// The most operations in one list of a transaction. Members have their own limit, which is 128 by default.
const TXN_OPS_MAX: usize = 1 << 16;
/// A change of more ranges clears the cache, which is cheaper than a search for each.
const INVALIDATIONS_MAX: usize = 256;

pub(super) struct Kv {
    client: Client,
    metrics: Rc<Metrics>,
    cache: Rc<RefCell<Cache>>,
    /// Off with ordering and with leasing, whose guarantees a cached response would break.
    uses_cache: bool,
    /// Whether no option needs messages to be decoded.
    passes_bytes: bool,
    /// With ordering, reads are linearizable until one succeeds, so that revisions don't go back after a restart.
    recovers_order: Cell<bool>,
    leases: Option<Rc<KeyLeases>>,
}

impl Kv {
    pub(super) fn start(input: &Input, members: &Members, metrics: &Rc<Metrics>) -> Self {
        let is_ordered = input.bool("experimental-serializable-ordering");
        let client =
            if is_ordered { members.client().with_ordering() } else { members.client().clone() };
        let prefix = flags::text(input, "experimental-leasing-prefix");
        let leases = prefix.map(|prefix| KeyLeases::start(client.clone(), prefix));
        let uses_cache = !is_ordered && leases.is_none();
        let cache = Rc::default();
        tokio::task::spawn_local(expire_entries(Rc::clone(&cache)));
        Self {
            client,
            metrics: Rc::clone(metrics),
            cache,
            uses_cache,
            passes_bytes: uses_cache && members.namespace.is_empty(),
            recovers_order: Cell::new(is_ordered),
            leases,
        }
    }

    pub(super) fn cached_entries(&self) -> usize {
        self.cache.borrow().len()
    }

    pub(super) async fn range(&self, caller: &Caller, request: Bytes) -> Result<Bytes, Status> {
        if !self.uses_cache {
            return self.forward(Rpc::KvRange, Retry::IfUnavailable, caller, request).await;
        }
        let range = RangeRequestRef::decode(&request)?;
        let (query, now) = (Query::new(range, caller.token.clone()), Instant::now());
        if range.serializable {
            if let Some(response) = self.cache.borrow_mut().get(&query, now) {
                self.metrics.cache_hits.inc();
                return Ok(response);
            }
            self.metrics.cache_misses.inc();
        }
        let ticket = self.cache.borrow_mut().reserve(&query, now);
        let result = self.forward(Rpc::KvRange, Retry::IfUnavailable, caller, request).await;
        self.cache.borrow_mut().fill(&query, ticket, result.as_ref().ok());
        result
    }

    /// Serves a put, a deletion or a transaction.
    pub(super) async fn change(
        &self,
        rpc: Rpc,
        caller: &Caller,
        request: Bytes,
    ) -> Result<Bytes, Status> {
        let touched = Touched::read(rpc, &request)?;
        let retry = if touched.writes { Retry::IfUnsent } else { Retry::IfUnavailable };
        let result = self.forward(rpc, retry, caller, request).await;
        // A write that failed may still have taken effect.
        let mut cache = self.cache.borrow_mut();
        if touched.ranges.len() > INVALIDATIONS_MAX {
            cache.clear();
        } else if cache.len() > 0 {
            touched.ranges.iter().for_each(|range| cache.invalidate(range));
        }
        result
    }

    /// Forgets what a successful call of another service may have deleted or forbidden.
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
        if self.passes_bytes {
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
            Rpc::KvRange => Request::RequestRange(decode(request)?),
            Rpc::KvPut => Request::RequestPut(decode(request)?),
            Rpc::KvDeleteRange => Request::RequestDeleteRange(decode(request)?),
            _ => Request::RequestTxn(decode_txn_request(&request, TXN_OPS_MAX)?),
        };
        if self.recovers_order.get() {
            make_linearizable(&mut request);
        }
        let response = match self.leases.as_ref().and_then(|leases| leases.for_caller(caller)) {
            Some(leasing) => Box::pin(leasing.execute(request.into())).await.map_err(relay::status),
            None => relay.execute(request.into()).await,
        };
        Ok(match response? {
            OpResponse::Get(response) => {
                self.recovers_order.set(false);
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

/// The keys that a request writes or compares. A comparison that fails shows that the client has read an old value, so
/// its next read must not come from the cache.
#[derive(Default)]
struct Touched {
    ranges: Vec<KeyRange>,
    writes: bool,
}

impl Touched {
    fn read(rpc: Rpc, request: &Bytes) -> Result<Self, Status> {
        let mut touched = Self::default();
        match rpc {
            Rpc::KvPut => touched.add_write(PutRequestRef::decode(request)?.key, &[]),
            Rpc::KvDeleteRange => {
                let delete = DeleteRangeRequestRef::decode(request)?;
                touched.add_write(delete.key, delete.range_end);
            }
            _ => touched.add_txn(&decode_txn_request(request, TXN_OPS_MAX)?),
        }
        Ok(touched)
    }

    fn add(&mut self, key: &[u8], end: &[u8]) {
        if self.ranges.len() <= INVALIDATIONS_MAX {
            self.ranges.push(KeyRange::new(key, end));
        }
    }

    fn add_write(&mut self, key: &[u8], end: &[u8]) {
        self.writes = true;
        self.add(key, end);
    }

    fn add_txn(&mut self, txn: &TxnRequest) {
        txn.compare.iter().for_each(|compare| self.add(&compare.key, &compare.range_end));
        for op in txn.success.iter().chain(&txn.failure) {
            match &op.request {
                Some(Request::RequestPut(put)) => self.add_write(&put.key, &[]),
                Some(Request::RequestDeleteRange(it)) => self.add_write(&it.key, &it.range_end),
                Some(Request::RequestTxn(nested)) => self.add_txn(nested),
                Some(Request::RequestRange(_)) | None => {}
            }
        }
    }
}
