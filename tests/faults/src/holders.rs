//! Clients that hold leases and locks through all members during the faults, and record every call.
//!
//! Each client renews a lease at one member, as one of etcd's library does while its stream is
//! open. So it may be told that a lease is renewed by a leader that the others have replaced.

mod roaming;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use api::{Error, etcdserverpb as pb, v3electionpb, v3lockpb};
use bytes::Bytes;
use harness::grpc::{Address, Channel, Failure};
use parking_lot::Mutex;
use prost::Message;
use sim::rng::Rng;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use self::roaming::Contender;
use super::calls::known_error;
use super::cluster::{FaultyCluster, WAIT};
use super::history::leases::{Cause, LEASE_KEYS, LOCK_KEYS, LeaseCall, LeaseOperation};
use super::judge::PATIENCE;
use super::load::Recorder;

/// The TTL of all leases that are renewed.
pub(super) const TTL: Duration = Duration::from_secs(3);
/// The time between two keep-alives of a lease. A keep-alive does not wait for the response to the
/// one before.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(250);
/// How long a client waits for a response, also for a lock.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause before a client tries again after a failure.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// The lock for which each member has one contender.
const LOCK: Contest = Contest::Lock("a");
/// The contests of clients that retry, and of those that give up, each with its number of clients.
const RETRIED: ([Contest; 2], usize) = ([Contest::Lock("b"), Contest::Election("c")], 3);
const GIVEN_UP: ([Contest; 2], usize) = ([Contest::Lock("d"), Contest::Election("e")], 2);
/// The longest time for which a contender holds a lock before it releases or abandons it, in
/// milliseconds.
const HOLD_MAX_MS: u64 = 400;

/// A lock or an election, with its name.
#[derive(Clone, Copy, Debug)]
enum Contest {
    Lock(&'static str),
    Election(&'static str),
}

impl Contest {
    fn name(self) -> &'static str {
        let (Self::Lock(name) | Self::Election(name)) = self;
        name
    }
}

/// What a winner needs to release a lock, or to resign.
enum Victory {
    Lock(Bytes),
    Election(Option<v3electionpb::LeaderKey>),
}

/// The clients, which run until they are stopped.
pub(super) struct LeaseHolders {
    shared: Arc<Shared>,
    members: Vec<Arc<Client>>,
    clients: JoinSet<()>,
    /// The clients that keep their leases after a failed call. They end by themselves.
    giving_up: JoinSet<()>,
}

struct Shared {
    /// Has the clock of the history.
    record: Arc<Recorder>,
    calls: Mutex<Vec<LeaseCall>>,
    next_lease: AtomicI64,
    is_stopping: AtomicBool,
}

impl LeaseHolders {
    /// Starts clients of all members. `has_cleanup` says that each member can remove the keys of
    /// its failed calls.
    pub(super) fn start(
        cluster: &FaultyCluster,
        record: &Arc<Recorder>,
        has_cleanup: bool,
        mut rng: Rng,
    ) -> Self {
        let shared = Arc::new(Shared {
            record: Arc::clone(record),
            calls: Mutex::default(),
            next_lease: AtomicI64::new(1),
            is_stopping: AtomicBool::new(false),
        });
        let connect = |address| {
            Arc::new(Client {
                shared: Arc::clone(&shared),
                address,
                channel: tokio::sync::Mutex::default(),
            })
        };
        let members: Vec<Arc<Client>> = cluster.addresses().into_iter().map(connect).collect();
        let mut clients = JoinSet::new();
        for client in &members {
            clients.spawn(Arc::clone(client).keep_leases());
            clients.spawn(Arc::clone(client).contend(rng.fork()));
        }
        // After an abandoned call, etcd deletes the key with which the retry has won.
        let ours: Vec<Arc<Client>> =
            cluster.our_members().iter().map(|member| Arc::clone(&members[*member])).collect();
        let mut contenders = |(contests, count): ([Contest; 2], usize)| -> Vec<Contender> {
            let contender = |contest| Contender::new(ours.clone(), contest, rng.fork());
            contests.repeat(count).into_iter().map(contender).collect()
        };
        for contender in contenders(RETRIED) {
            clients.spawn(contender.retry());
        }
        let mut giving_up = JoinSet::new();
        for contender in contenders(GIVEN_UP).into_iter().filter(|_| has_cleanup) {
            giving_up.spawn(contender.give_up());
        }
        Self { shared, members, clients, giving_up }
    }

    pub(super) async fn grant_without_keep_alives(&self, ttl: Duration) -> Result<i64, String> {
        WAIT.until_async("a lease", async || self.members[0].grant_with_key(ttl).await).await
    }

    /// Records that a lease must end soon, although the faults go on.
    pub(super) fn mark_overdue(&self, lease: i64) {
        self.shared.begin(lease, LeaseOperation::Overdue);
    }

    /// Makes all clients abandon their leases. Returns the recorded calls.
    pub(super) async fn stop(&mut self) -> Vec<LeaseCall> {
        self.clients.shutdown().await;
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        // If a failed call's key stays for this long, the checker finds it.
        let ended = async { while self.giving_up.join_next().await.is_some() {} };
        let _ = timeout(PATIENCE + 2 * CALL_TIMEOUT, ended).await;
        self.giving_up.shutdown().await;
        self.shared.calls.lock().clone()
    }
}

impl Shared {
    /// Records that a call begins, and returns its number.
    fn begin(&self, lease: i64, operation: LeaseOperation) -> usize {
        let mut calls = self.calls.lock();
        let begin = self.record.now();
        calls.push(LeaseCall { begin, lease, operation, response: None, failure: None });
        calls.len() - 1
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
            let Some(lease) = self.grant(TTL).await else { continue };
            let attach_and_wait = async {
                self.attach_key(lease).await?;
                std::future::pending::<Option<()>>().await
            };
            self.renew_during(lease, KEEP_ALIVE_INTERVAL, attach_and_wait).await;
        }
    }

    /// Takes a lock repeatedly, with a new lease for each call.
    async fn contend(self: Arc<Self>, mut rng: Rng) {
        loop {
            let Some(lease) = self.grant(TTL).await else { continue };
            let hold = Duration::from_millis(rng.below(HOLD_MAX_MS));
            let holding = async {
                self.attach_key(lease).await?;
                let victory = self.acquire(lease, LOCK, None).await.ok()?;
                sleep(hold).await;
                Some(victory)
            };
            match (self.renew_during(lease, KEEP_ALIVE_INTERVAL, holding).await, rng.below(8)) {
                // The client dies, and the next one gets the lock when the lease has expired.
                (Some(_), 0) => {}
                (victory, 1..5) => self.leave(lease, victory).await,
                _ => self.leave(lease, None).await,
            }
        }
    }

    /// Renews a lease until `work` is done, or the lease is gone.
    async fn renew_during<T>(
        self: &Arc<Self>,
        lease: i64,
        interval: Duration,
        work: impl Future<Output = Option<T>>,
    ) -> Option<T> {
        let mut work = std::pin::pin!(work);
        let mut keep_alives = JoinSet::new();
        let mut ticks = tokio::time::interval(interval);
        loop {
            tokio::select! {
                result = &mut work => return result,
                Some(Ok(Some(..=0))) = keep_alives.join_next() => return None,
                _ = ticks.tick() => drop(keep_alives.spawn(Arc::clone(self).renew(lease))),
            }
        }
    }

    async fn grant(&self, ttl: Duration) -> Option<i64> {
        let id = self.shared.next_lease.fetch_add(1, Ordering::Relaxed);
        let request = pb::LeaseGrantRequest { id, ttl: ttl.as_secs() as i64 };
        let rpc = Rpc::new("/etcdserverpb.Lease/LeaseGrant", &request);
        let ttl_of = |response: &pb::LeaseGrantResponse| response.ttl;
        self.recorded_call(id, LeaseOperation::Grant, rpc, ttl_of).await.ok().map(|_| id)
    }

    /// Puts a key whose deletion shows in the history when the lease has ended.
    async fn attach_key(&self, lease: i64) -> Option<()> {
        let key = format!("{LEASE_KEYS}{lease}").into();
        self.call("/etcdserverpb.KV/Put", &pb::PutRequest { key, lease, ..Default::default() })
            .await
    }

    async fn grant_with_key(&self, ttl: Duration) -> Option<i64> {
        let lease = self.grant(ttl).await?;
        self.attach_key(lease).await?;
        Some(lease)
    }

    /// Returns the new TTL, which is 0 if the lease is gone.
    async fn renew(self: Arc<Self>, id: i64) -> Option<i64> {
        let request = pb::LeaseKeepAliveRequest { id };
        let rpc = Rpc::new("/etcdserverpb.Lease/LeaseKeepAlive", &request);
        let ttl_of = |response: &pb::LeaseKeepAliveResponse| response.ttl;
        self.recorded_call(id, LeaseOperation::Renew, rpc, ttl_of).await.ok().map(|reply| reply.ttl)
    }

    /// Waits for a lock, or campaigns. The member ends the call after `deadline`.
    async fn acquire(
        &self,
        lease: i64,
        contest: Contest,
        deadline: Option<Duration>,
    ) -> Result<Victory, Failure> {
        let name = format!("{LOCK_KEYS}{}", contest.name()).into();
        let operation = LeaseOperation::Lock(contest.name().to_owned());
        match contest {
            Contest::Lock(_) => {
                let request = v3lockpb::LockRequest { name, lease };
                let rpc = Rpc { deadline, ..Rpc::new("/v3lockpb.Lock/Lock", &request) };
                let response: v3lockpb::LockResponse =
                    self.recorded_call(lease, operation, rpc, |_| 0).await?;
                Ok(Victory::Lock(response.key))
            }
            Contest::Election(_) => {
                // At another member, a retry has another value.
                let value = self.address.place.clone().into();
                let request = v3electionpb::CampaignRequest { name, lease, value };
                let rpc = Rpc { deadline, ..Rpc::new("/v3electionpb.Election/Campaign", &request) };
                let response: v3electionpb::CampaignResponse =
                    self.recorded_call(lease, operation, rpc, |_| 0).await?;
                Ok(Victory::Election(response.leader))
            }
        }
    }

    /// Releases what the client has won, if anything, and revokes its lease.
    async fn leave(&self, lease: i64, victory: Option<Victory>) {
        match victory {
            Some(Victory::Lock(key)) => {
                let request = v3lockpb::UnlockRequest { key };
                self.try_once(lease, LeaseOperation::Unlock, "/v3lockpb.Lock/Unlock", &request)
                    .await;
            }
            Some(Victory::Election(leader)) => {
                let request = v3electionpb::ResignRequest { leader };
                self.try_once(
                    lease,
                    LeaseOperation::Unlock,
                    "/v3electionpb.Election/Resign",
                    &request,
                )
                .await;
            }
            None => {}
        }
        let request = pb::LeaseRevokeRequest { id: lease };
        self.try_once(lease, LeaseOperation::Revoke, "/etcdserverpb.Lease/LeaseRevoke", &request)
            .await;
    }

    /// Makes a recorded call whose failure does not matter, because the lease expires anyway.
    async fn try_once(
        &self,
        lease: i64,
        operation: LeaseOperation,
        path: &str,
        request: &impl Message,
    ) {
        let _ = self.recorded_call(lease, operation, Rpc::new(path, request), |(): &()| 0).await;
    }

    /// Makes a call that is in the history from just before it is sent, even if the client is
    /// stopped meanwhile.
    async fn recorded_call<A: Message + Default>(
        &self,
        lease: i64,
        operation: LeaseOperation,
        rpc: Rpc<'_, impl Message>,
        ttl_of: fn(&A) -> i64,
    ) -> Result<A, Failure> {
        let channel = self.connect().await.ok_or_else(|| Failure::broken("no connection"))?;
        let number = self.shared.begin(lease, operation);
        let cause = if rpc.deadline.is_some() { Cause::Deadline } else { Cause::Step };
        let result = self.send(&channel, rpc).await;
        let end = self.shared.record.now();
        let call = &mut self.shared.calls.lock()[number];
        call.response = result.as_ref().ok().map(|response| (end, ttl_of(response)));
        call.failure = matches!(result, Err(Failure::Status(..))).then_some((end, cause));
        result
    }

    /// Makes a call; `None` if it has failed, in which case it may still take effect.
    async fn call<A: Message + Default>(&self, path: &str, request: &impl Message) -> Option<A> {
        self.send(&self.connect().await?, Rpc::new(path, request)).await.ok()
    }

    async fn send<A: Message + Default>(
        &self,
        channel: &Arc<Channel>,
        rpc: Rpc<'_, impl Message>,
    ) -> Result<A, Failure> {
        let response = timeout(CALL_TIMEOUT, rpc.send(channel)).await.map_err(Failure::broken)?;
        if let Err(failure) = &response {
            if !matches!(failure, Failure::Status(..))
                || known_error(failure) == Some(Error::InvalidAuthToken)
            {
                // Calls that are in flight keep the connection open.
                self.channel.lock().await.take_if(|current| Arc::ptr_eq(current, channel));
            }
            sleep(RETRY_BACKOFF).await;
        }
        response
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

/// A call with one request and one response.
struct Rpc<'a, Q> {
    path: &'a str,
    request: &'a Q,
    /// The deadline that the member is told.
    deadline: Option<Duration>,
}

impl<'a, Q: Message> Rpc<'a, Q> {
    fn new(path: &'a str, request: &'a Q) -> Self {
        Self { path, request, deadline: None }
    }

    async fn send<A: Message + Default>(self, channel: &Channel) -> Result<A, Failure> {
        let deadline = self.deadline.map(|deadline| format!("{}m", deadline.as_millis()));
        let metadata = deadline.as_deref().map(|deadline| ("grpc-timeout", deadline));
        let mut call = channel.stream_with(self.path, metadata.as_slice()).await?;
        call.send(self.request, true)?;
        call.answer().await
    }
}
