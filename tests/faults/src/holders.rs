//! Clients that hold leases and locks through all members during the faults, and record every call.
//!
//! Each client stays with its member, as one of etcd's library does while its stream is open. So it
//! may be told that a lease is renewed by a leader that the others have replaced.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use api::{etcdserverpb as pb, v3lockpb};
use bytes::Bytes;
use harness::grpc::{Address, Channel};
use parking_lot::Mutex;
use prost::Message;
use sim::rng::Rng;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::history::leases::{LEASE_KEYS, LOCK_KEYS, LeaseCall, LeaseOperation};
use super::load::Recorder;

/// The TTL of all leases.
pub(super) const TTL: Duration = Duration::from_secs(3);
/// The time between two keep-alives of a lease. A keep-alive does not wait for the response to the
/// one before.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(250);
/// How long a client waits for a response, also for a lock.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause before a client tries again after a failure.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// The name of the lock, for which each member has one contender.
const LOCK: &str = "a";
/// The longest time for which a contender holds a lock before it releases or abandons it, in
/// milliseconds.
const HOLD_MAX_MS: u64 = 400;

/// The clients, which run until they are stopped.
#[derive(Debug)]
pub(super) struct LeaseHolders {
    shared: Arc<Shared>,
    clients: JoinSet<()>,
}

#[derive(Debug)]
struct Shared {
    /// Has the clock of the history.
    record: Arc<Recorder>,
    calls: Mutex<Vec<LeaseCall>>,
    next_lease: AtomicI64,
}

impl LeaseHolders {
    /// Starts clients of the members at these addresses.
    pub(super) fn start(addresses: &[Address], record: &Arc<Recorder>, mut rng: Rng) -> Self {
        let shared = Arc::new(Shared {
            record: Arc::clone(record),
            calls: Mutex::default(),
            next_lease: AtomicI64::new(1),
        });
        let mut clients = JoinSet::new();
        for address in addresses {
            let client = Arc::new(Client {
                shared: Arc::clone(&shared),
                address: address.clone(),
                channel: tokio::sync::Mutex::default(),
            });
            clients.spawn(Arc::clone(&client).keep_leases());
            clients.spawn(client.contend(LOCK, rng.fork()));
        }
        Self { shared, clients }
    }

    /// Makes all clients abandon their leases. Returns the recorded calls.
    pub(super) async fn stop(&mut self) -> Vec<LeaseCall> {
        self.clients.shutdown().await;
        self.shared.calls.lock().clone()
    }
}

/// The connection of the clients of one member.
struct Client {
    shared: Arc<Shared>,
    address: Address,
    channel: tokio::sync::Mutex<Option<Arc<Channel>>>,
}

impl Client {
    /// Renews one lease for as long as it exists, and then the next.
    async fn keep_leases(self: Arc<Self>) {
        loop {
            let Some(lease) = self.grant().await else { continue };
            let attach_and_wait = async {
                self.attach_key(lease).await?;
                std::future::pending::<Option<()>>().await
            };
            self.renew_during(lease, attach_and_wait).await;
        }
    }

    /// Takes a lock repeatedly. Each attempt has a new lease, because the server deletes the key of
    /// a failed one later.
    async fn contend(self: Arc<Self>, name: &str, mut rng: Rng) {
        loop {
            let Some(lease) = self.grant().await else { continue };
            let hold = Duration::from_millis(rng.below(HOLD_MAX_MS));
            let holding = async {
                self.attach_key(lease).await?;
                let key = self.lock(lease, name).await?;
                sleep(hold).await;
                Some(key)
            };
            match (self.renew_during(lease, holding).await, rng.below(8)) {
                // The client dies, and the next one gets the lock when the lease has expired.
                (Some(_), 0) => {}
                (Some(key), 1..5) => {
                    self.unlock(lease, key).await;
                    self.revoke(lease).await;
                }
                _ => self.revoke(lease).await,
            }
        }
    }

    /// Renews a lease until `work` is done, or the lease is gone.
    async fn renew_during<T>(
        self: &Arc<Self>,
        lease: i64,
        work: impl Future<Output = Option<T>>,
    ) -> Option<T> {
        let mut work = std::pin::pin!(work);
        let mut keep_alives = JoinSet::new();
        let mut ticks = tokio::time::interval(KEEP_ALIVE_INTERVAL);
        loop {
            tokio::select! {
                result = &mut work => return result,
                Some(Ok(Some(..=0))) = keep_alives.join_next() => return None,
                _ = ticks.tick() => drop(keep_alives.spawn(Arc::clone(self).renew(lease))),
            }
        }
    }

    async fn grant(&self) -> Option<i64> {
        let id = self.shared.next_lease.fetch_add(1, Ordering::Relaxed);
        let request = pb::LeaseGrantRequest { id, ttl: TTL.as_secs() as i64 };
        let ttl_of = |response: &pb::LeaseGrantResponse| response.ttl;
        self.recorded_call(id, LeaseOperation::Grant, &request, ttl_of).await.map(|_| id)
    }

    /// Puts a key whose deletion shows in the history when the lease has ended.
    async fn attach_key(&self, lease: i64) -> Option<pb::PutResponse> {
        let key = format!("{LEASE_KEYS}{lease}").into();
        let request = pb::PutRequest { key, lease, ..Default::default() };
        self.call(&self.connect().await?, "/etcdserverpb.KV/Put", &request).await
    }

    /// Returns the new TTL, which is 0 if the lease is gone.
    async fn renew(self: Arc<Self>, id: i64) -> Option<i64> {
        let request = pb::LeaseKeepAliveRequest { id };
        let ttl_of = |response: &pb::LeaseKeepAliveResponse| response.ttl;
        self.recorded_call(id, LeaseOperation::Renew, &request, ttl_of).await.map(|reply| reply.ttl)
    }

    async fn revoke(&self, id: i64) {
        let request = pb::LeaseRevokeRequest { id };
        let _: Option<pb::LeaseRevokeResponse> =
            self.recorded_call(id, LeaseOperation::Revoke, &request, |_| 0).await;
    }

    /// Returns the key that stands for the lock.
    async fn lock(&self, lease: i64, name: &str) -> Option<Bytes> {
        let request = v3lockpb::LockRequest { name: format!("{LOCK_KEYS}{name}").into(), lease };
        let operation = LeaseOperation::Lock(name.to_owned());
        let response: v3lockpb::LockResponse =
            self.recorded_call(lease, operation, &request, |_| 0).await?;
        Some(response.key)
    }

    async fn unlock(&self, lease: i64, key: Bytes) {
        let request = v3lockpb::UnlockRequest { key };
        let _: Option<v3lockpb::UnlockResponse> =
            self.recorded_call(lease, LeaseOperation::Unlock, &request, |_| 0).await;
    }

    /// Makes a call that is in the history from just before it is sent, even if the client is
    /// stopped meanwhile.
    async fn recorded_call<A: Message + Default>(
        &self,
        lease: i64,
        operation: LeaseOperation,
        request: &impl Message,
        ttl_of: fn(&A) -> i64,
    ) -> Option<A> {
        let path = match operation {
            LeaseOperation::Grant => "/etcdserverpb.Lease/LeaseGrant",
            LeaseOperation::Renew => "/etcdserverpb.Lease/LeaseKeepAlive",
            LeaseOperation::Revoke => "/etcdserverpb.Lease/LeaseRevoke",
            LeaseOperation::Lock(_) => "/v3lockpb.Lock/Lock",
            LeaseOperation::Unlock => "/v3lockpb.Lock/Unlock",
        };
        let channel = self.connect().await?;
        let number = {
            let mut calls = self.shared.calls.lock();
            calls.push(LeaseCall {
                begin: self.shared.record.now(),
                lease,
                operation,
                response: None,
            });
            calls.len() - 1
        };
        let response = self.call(&channel, path, request).await?;
        self.shared.calls.lock()[number].response =
            Some((self.shared.record.now(), ttl_of(&response)));
        Some(response)
    }

    /// Makes a call; `None` if it has failed, in which case it may still take effect.
    async fn call<A: Message + Default>(
        &self,
        channel: &Arc<Channel>,
        path: &str,
        request: &impl Message,
    ) -> Option<A> {
        let response = timeout(CALL_TIMEOUT, channel.unary(path, request)).await.ok()?;
        if response.is_err() {
            // The connection may be broken, or its token invalid. Calls that are in flight keep it
            // open.
            self.channel.lock().await.take_if(|current| Arc::ptr_eq(current, channel));
            sleep(RETRY_BACKOFF).await;
        }
        response.ok()
    }

    async fn connect(&self) -> Option<Arc<Channel>> {
        let connecting = async {
            let mut channel = self.channel.lock().await;
            if channel.is_none() {
                *channel = Channel::connect_to(&self.address).await.ok().map(Arc::new);
            }
            channel.clone()
        };
        let channel = timeout(CALL_TIMEOUT, connecting).await.ok().flatten();
        if channel.is_none() {
            sleep(RETRY_BACKOFF).await;
        }
        channel
    }
}
