//! The API servers: each has its own member and a connection for each resource, and sends what
//! Kubernetes sends.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use client::{Client, Compare, Comparison, Delete, EtcdError, Get, KeyValue, OpResponse, Put};
use tokio::sync::Mutex;
use tokio::task::{JoinSet, spawn_local};
use tokio::time::error::Elapsed;
use tokio::time::{sleep, timeout, timeout_at};

use crate::cache::Cache;
use crate::model::Model;
use crate::resource::{Object, Resource};
use crate::schedule::{Action, Change, Request};
use crate::values::Values;
use crate::write_log::{Entry, WriteLog};
use crate::{PATIENCE, Release, Result, list};

pub const COMPACTION_KEY: &str = "compact_rev_key";
const SEED: u64 = 1;
const EVENTS_PER_LEASE: u32 = 1000;
/// The number of puts that are in flight at once while the first objects are stored.
const PUTS_IN_FLIGHT: usize = 64;
/// A full model stores its objects in transactions, which end at either of these limits.
const TXN_PUTS: usize = 128;
const TXN_BYTES: usize = 128 << 10;
/// In a real cluster: the TTL of events, and the keys in a page of a cache check.
const EVENT_TTL: i64 = 3660;
const CHECK_PAGE_KEYS: i64 = 10_000;

/// The result of a request: its latency, and its error if it failed.
#[derive(Debug)]
pub struct Answer {
    /// For a write, the time since it was due. A failure counts as [`PATIENCE`], so that rejecting
    /// is never fast.
    pub write_took: Option<Duration>,
    /// The same for a get.
    pub get_took: Option<Duration>,
    pub error: Option<String>,
}

struct ApiServer {
    release: Release,
    clients: BTreeMap<Resource, Client>,
    caches: BTreeMap<Resource, Rc<Cache>>,
    compactor: Client,
    event_lease: Mutex<Option<SharedLease>>,
}

struct SharedLease {
    id: i64,
    granted_at: Instant,
    events: u32,
}

/// What the API servers know of an object.
#[derive(Default)]
struct ObjectState {
    /// The revision of its last acknowledged put, or 0 if it does not exist.
    revision: Cell<i64>,
    /// Keeps its writes in order when the server falls behind.
    write_lock: Mutex<()>,
}

#[derive(Default)]
struct Compactions {
    /// The version of [`COMPACTION_KEY`].
    version: i64,
    /// The revision of the last round, to which the next one compacts.
    next: i64,
    compact_revision: i64,
}

#[expect(missing_debug_implementations, reason = "it holds every object and write")]
pub struct ControlPlane {
    model: Model,
    servers: Vec<ApiServer>,
    values: Rc<Values>,
    period: Duration,
    objects: RefCell<BTreeMap<Object, Rc<ObjectState>>>,
    write_logs: BTreeMap<Resource, RefCell<WriteLog>>,
    compactions: Mutex<Compactions>,
    last_stamp: Cell<u64>,
    value_bytes: Cell<usize>,
    /// The first event that has a lease.
    expiring: Cell<Option<Object>>,
    /// The first response that was wrong.
    first_violation: RefCell<Option<String>>,
}

impl ApiServer {
    async fn start(
        connect: impl AsyncFn() -> Result<Client>,
        release: Release,
        model: Model,
        values: &Rc<Values>,
    ) -> Result<Self> {
        let mut clients = BTreeMap::new();
        let mut caches = BTreeMap::new();
        for resource in Resource::all() {
            let client = connect().await?;
            if resource.is_cached() {
                let count = Some(model.stored(resource));
                let bytes = model.value_bytes(resource);
                let cache =
                    Cache::start(&client, release, resource, bytes, count, Rc::clone(values));
                caches.insert(resource, timeout(model.list_patience(resource), cache).await??);
            }
            clients.insert(resource, client);
        }
        let compactor = connect().await?;
        let mut rounds = compactor.watch(COMPACTION_KEY).await?;
        spawn_local(async move { while rounds.next().await.is_some() {} });
        Ok(Self { release, clients, caches, compactor, event_lease: Mutex::default() })
    }

    /// Lists and watches again where a watch has ended.
    async fn restart_caches(&mut self, model: Model, values: &Rc<Values>) -> Result {
        for (resource, cache) in &mut self.caches {
            if cache.has_ended() {
                let client = &self.clients[resource];
                let bytes = model.value_bytes(*resource);
                let restarted =
                    Cache::start(client, self.release, *resource, bytes, None, Rc::clone(values));
                *cache = timeout(PATIENCE, restarted).await??;
            }
        }
        Ok(())
    }

    /// The cache from which single objects of a resource are read, if they are.
    fn cache_for_objects(&self, resource: Resource) -> Option<&Rc<Cache>> {
        self.caches.get(&resource).filter(|_| self.release == Release::V1_38)
    }

    /// The lease for a new event. It is shared for half a period and lasts two, so that events
    /// expire within the run.
    async fn lease(&self, period: Duration) -> Result<i64> {
        let mut shared = self.event_lease.lock().await;
        if let Some(lease) = &mut *shared
            && lease.events < EVENTS_PER_LEASE
            && lease.granted_at.elapsed() < period / 2
        {
            lease.events += 1;
            return Ok(lease.id);
        }
        let granted_at = Instant::now();
        let ttl = (2 * period).as_secs().cast_signed();
        let id = self.clients[&Resource::Events].lease_grant(ttl).await?.id;
        *shared = Some(SharedLease { id, granted_at, events: 1 });
        Ok(id)
    }
}

impl ControlPlane {
    /// Stores the first objects, and starts the API servers. `connect` opens a connection for the
    /// API server with this number. Events last for two periods.
    pub async fn start(
        connect: impl AsyncFn(usize) -> Result<Client>,
        release: Release,
        model: Model,
        period: Duration,
    ) -> Result<Self> {
        let mut plane = Self {
            model,
            servers: Vec::new(),
            values: Rc::new(Values::new(SEED)),
            period,
            objects: RefCell::default(),
            write_logs: Resource::all().map(|resource| (resource, RefCell::default())).collect(),
            compactions: Mutex::default(),
            last_stamp: Cell::default(),
            value_bytes: Cell::default(),
            expiring: Cell::default(),
            first_violation: RefCell::default(),
        };
        let client = connect(0).await?;
        if model.is_full {
            plane.store_in_transactions(&client).await?;
        } else {
            plane.store(&client).await?;
        }
        drop(client);
        for number in 0..model.api_servers() {
            let connect = async || connect(number).await;
            let server = ApiServer::start(connect, release, model, &plane.values).await?;
            plane.servers.push(server);
        }
        Ok(plane)
    }

    /// The first objects, in a mixed order.
    fn first_objects(&self) -> Vec<Object> {
        let stored = |resource: Resource| {
            (0..self.model.stored(resource)).map(move |number| resource.object(number))
        };
        let mut objects: Vec<_> = Resource::all().flat_map(stored).collect();
        fastrand::Rng::with_seed(SEED).shuffle(&mut objects);
        objects
    }

    /// Puts the objects one by one. Large transactions would be faster, but etcd keeps its last
    /// entries in memory, which would distort that row.
    async fn store(&self, client: &Client) -> Result {
        let mut running = JoinSet::<Result>::new();
        for object in self.first_objects() {
            if running.len() == PUTS_IN_FLIGHT {
                running.join_next().await.transpose()?.transpose()?;
            }
            let value = self.values.make(self.new_stamp(), self.model.value_bytes(object.resource));
            let put = client.put(object.key(), value);
            let state = self.object_state(object);
            running.spawn_local(async move {
                state.revision.set(put.await?.header.unwrap_or_default().revision);
                Ok(())
            });
        }
        running.join_all().await.into_iter().collect()
    }

    /// Stores the objects of a full model. Its events have leases, which outlast a run.
    async fn store_in_transactions(&self, client: &Client) -> Result {
        let events_per_lease = u64::from(EVENTS_PER_LEASE);
        let mut leases = Vec::new();
        for _ in 0..self.model.stored(Resource::Events).div_ceil(events_per_lease) {
            leases.push(client.lease_grant(EVENT_TTL).await?.id);
        }
        let mut objects = self.first_objects().into_iter().peekable();
        let mut running = JoinSet::<Result>::new();
        while objects.peek().is_some() {
            if running.len() == PUTS_IN_FLIGHT {
                running.join_next().await.transpose()?.transpose()?;
            }
            let mut txn = client.txn();
            let mut states = Vec::new();
            let mut bytes = 0;
            for object in objects.by_ref().take(TXN_PUTS) {
                let value =
                    self.values.make(self.new_stamp(), self.model.value_bytes(object.resource));
                bytes += value.len();
                let mut put = Put::new(object.key(), value);
                // No request names a stored event, so it needs no state.
                if object.resource == Resource::Events {
                    put = put.lease(leases[(object.number / events_per_lease) as usize]);
                } else {
                    states.push(self.object_state(object));
                }
                txn = txn.then(put);
                if bytes >= TXN_BYTES {
                    break;
                }
            }
            running.spawn_local(async move {
                let revision = txn.await?.header.unwrap_or_default().revision;
                for state in states {
                    state.revision.set(revision);
                }
                Ok(())
            });
        }
        running.join_all().await.into_iter().collect()
    }

    fn new_stamp(&self) -> u64 {
        self.last_stamp.replace(self.last_stamp.get() + 1)
    }

    fn object_state(&self, object: Object) -> Rc<ObjectState> {
        Rc::clone(self.objects.borrow_mut().entry(object).or_default())
    }

    /// The bytes of the values in all acknowledged writes of the run.
    pub fn value_bytes(&self) -> usize {
        self.value_bytes.get()
    }

    pub async fn perform(self: Rc<Self>, due: Instant, (server, action): Request) -> Answer {
        let execution = Box::pin(self.execute(&self.servers[server], action, due));
        let patience = match action {
            Action::PagedList(resource) => self.model.list_patience(resource),
            _ => PATIENCE,
        };
        let result = timeout_at((due + patience).into(), execution).await;
        let error = result.unwrap_or_else(|elapsed| Err(elapsed.into())).err();
        let took = if error.is_some() { PATIENCE } else { due.elapsed() };
        let write_took = matches!(action, Action::Write(..)).then_some(took);
        let get_took = matches!(action, Action::Get(_)).then_some(took);
        if let Action::Write(object, _) = action {
            self.write_logs[&object.resource].borrow_mut().indeterminate +=
                usize::from(error.is_some());
        }
        // All errors but those of the client and of timers come from the checks of responses.
        let is_violation =
            error.as_ref().is_some_and(|err| !err.is::<client::Error>() && !err.is::<Elapsed>());
        let error = error.map(|err| format!("{action:?}: {err}"));
        if is_violation && self.first_violation.borrow().is_none() {
            self.first_violation.replace(error.clone());
        }
        Answer { write_took, get_took, error }
    }

    async fn execute(&self, server: &ApiServer, action: Action, due: Instant) -> Result {
        match action {
            Action::Write(object, change) => self.write(server, object, change, due).await,
            Action::Get(object) => self.get(server, object).await,
            Action::ConsistentList(resource) => {
                server.caches[&resource].catch_up(&server.clients[&resource]).await
            }
            Action::PagedList(resource) => {
                let check = |kv: &KeyValue| self.check_value(resource, kv);
                let keys = if self.model.is_full { CHECK_PAGE_KEYS } else { list::PAGE_KEYS };
                list::in_pages_of(keys, &server.clients[&resource], &resource.prefix(), check).await
            }
            Action::CountEvents => {
                let events = server.clients[&Resource::Events].get(Resource::Events.prefix());
                Ok(events.prefix().count_only().await.map(drop)?)
            }
            Action::Compact => self.compact(&server.compactor).await,
        }
    }

    /// Changes an object if it has the known revision. Otherwise the object is read, by the
    /// transaction or from the cache, and the transaction is retried.
    async fn write(
        &self,
        server: &ApiServer,
        object: Object,
        change: Change,
        due: Instant,
    ) -> Result {
        let resource = object.resource;
        let key = object.key();
        let state = self.object_state(object);
        let _guard = state.write_lock.lock().await;
        let stamp = (change != Change::Delete).then(|| self.new_stamp());
        let lease = if resource == Resource::Events { server.lease(self.period).await? } else { 0 };
        let client = &server.clients[&resource];
        let cache = server.cache_for_objects(resource).filter(|_| change != Change::Create);
        let mut is_outdated = change == Change::ConflictingUpdate;
        loop {
            // No object has the revision 1, which is that of the empty database.
            let expected = if is_outdated { 1 } else { state.revision.get() };
            let unchanged = Compare::mod_revision(key.as_str(), Comparison::Equal, expected);
            let mut txn = client.txn().when(unchanged);
            txn = match stamp.map(|stamp| self.values.make(stamp, self.model.value_bytes(resource)))
            {
                Some(value) => txn.then(Put::new(key.as_str(), value).lease(lease)),
                None => txn.then(Delete::new(key.as_str())),
            };
            if change != Change::Create && cache.is_none() {
                txn = txn.otherwise(Get::new(key.as_str()));
            }
            let mut response = txn.await?;
            let revision = response.header.unwrap_or_default().revision;
            if response.succeeded && is_outdated {
                return Err("an update of an outdated revision has succeeded".into());
            }
            if response.succeeded {
                state.revision.set(if stamp.is_some() { revision } else { 0 });
                return self.record(object, expected, Entry { revision, stamp, time: due });
            }
            let read = response.responses.pop().and_then(|op| OpResponse::try_from(op).ok());
            let current = match (cache, read) {
                (Some(cache), None) => self.read_cached(client, cache, object, revision).await?,
                (None, Some(OpResponse::Get(range))) => {
                    range.kvs.first().map_or(0, |range| range.mod_revision)
                }
                // A creation finds an object that a failed write has left behind.
                (None, None) if change == Change::Create => {
                    self.read_stored(client, object).await?
                }
                _ => return Err("a transaction has neither written nor read its object".into()),
            };
            // Only a failed write that took effect can have changed the object unnoticed.
            if current != state.revision.get()
                && self.write_logs[&resource].borrow().indeterminate == 0
            {
                return Err("the object does not have the revision of its last write".into());
            }
            state.revision.set(current);
            is_outdated = false;
        }
    }

    /// Records a successful write to an object that had the revision `previous`.
    fn record(&self, object: Object, previous: i64, write: Entry) -> Result {
        if write.stamp.is_some() {
            self.value_bytes.set(self.value_bytes.get() + self.model.value_bytes(object.resource));
        } else if previous == 0 {
            // The object's creation has failed, so its deletion has changed nothing.
            return Ok(());
        }
        if object.resource == Resource::Events && self.expiring.get().is_none() {
            self.expiring.set(Some(object));
        }
        Ok(self.write_logs[&object.resource].borrow_mut().acknowledge(write)?)
    }

    /// Reads an object, which must be at least as new as its last acknowledged write.
    async fn get(&self, server: &ApiServer, object: Object) -> Result {
        let client = &server.clients[&object.resource];
        let acknowledged = self.object_state(object).revision.get();
        let mod_revision = match server.cache_for_objects(object.resource) {
            Some(cache) => {
                let revision = cache.current_revision(client).await?;
                self.read_cached(client, cache, object, revision).await?
            }
            None => self.read_stored(client, object).await?,
        };
        let is_valid = match mod_revision {
            0 => matches!(object.resource, Resource::Pods | Resource::Events),
            _ => mod_revision >= acknowledged,
        };
        if is_valid { Ok(()) } else { Err("the object is outdated or missing".into()) }
    }

    /// Reads an object from the server. Returns its `mod_revision`, or 0 if it does not exist.
    async fn read_stored(&self, client: &Client, object: Object) -> Result<i64> {
        let response = client.get(object.key()).limit(1).await?;
        let Some(kv) = response.kvs.first() else { return Ok(0) };
        self.check_value(object.resource, kv)?;
        Ok(kv.mod_revision)
    }

    /// The same from a cache, once that has reached `revision`. If it does not in time, the server
    /// is asked.
    async fn read_cached(
        &self,
        client: &Client,
        cache: &Cache,
        object: Object,
        revision: i64,
    ) -> Result<i64> {
        match cache.look_up(client, &object.key(), revision).await {
            Some(mod_revision) => Ok(mod_revision),
            None => self.read_stored(client, object).await,
        }
    }

    fn check_value(&self, resource: Resource, kv: &KeyValue) -> Result {
        self.values
            .stamp_of(&kv.value, self.model.value_bytes(resource))
            .ok_or("a value is damaged")?;
        Ok(())
    }

    /// Claims the round, and compacts to the revision of the previous one. The first round has
    /// none.
    async fn compact(&self, client: &Client) -> Result {
        let mut rounds = self.compactions.lock().await;
        let unclaimed = Compare::version(COMPACTION_KEY, Comparison::Equal, rounds.version);
        let claim = Put::new(COMPACTION_KEY, rounds.next.to_string());
        let txn = client.txn().when(unclaimed).then(claim).otherwise(Get::new(COMPACTION_KEY));
        let revision = txn.await?.header.unwrap_or_default().revision;
        rounds.version += 1;
        let previous = std::mem::replace(&mut rounds.next, revision);
        if previous > 0 {
            client.compact(previous, false).await?;
            rounds.compact_revision = previous;
        }
        Ok(())
    }

    fn caches(&self) -> impl Iterator<Item = (&Cache, &RefCell<WriteLog>)> {
        let caches = self.servers.iter().flat_map(|server| &server.caches);
        caches.map(|(resource, cache)| (&**cache, &self.write_logs[resource]))
    }

    /// Gives the watches time to get the last writes. [`Self::verify`] reports those that have not.
    pub async fn await_watches(&self) {
        let all = async {
            for (cache, write_log) in self.caches() {
                let last = write_log.borrow().last_revision();
                cache.wait_for_revision(last).await;
            }
        };
        let _ = timeout(PATIENCE, all).await;
    }

    /// Returns the lag of each event, and whether the server has done all its work.
    pub async fn verify(&self) -> (Vec<Duration>, std::result::Result<(), String>) {
        let mut lags = Vec::new();
        let mut verified = self.first_violation.take().map_or(Ok(()), Err);
        for (cache, write_log) in self.caches() {
            verified = verified.and(cache.check(&write_log.borrow(), &mut lags));
        }
        if verified.is_ok() {
            verified = self.check_removals().await.map_err(|err| err.to_string());
        }
        (lags, verified)
    }

    /// Checks the responses and events of one round of an endless run, and forgets them, so that
    /// memory stays bounded.
    pub async fn finish_round(&mut self) -> Result {
        if let Some(first_violation) = self.first_violation.take() {
            return Err(first_violation.into());
        }
        for (resource, write_log) in &mut self.write_logs {
            let write_log = write_log.get_mut();
            let mut slowest = i64::MAX;
            for cache in self.servers.iter().filter_map(|server| server.caches.get(resource)) {
                let explain = |reason| format!("a watch of {}: {reason}", resource.prefix());
                slowest = slowest.min(cache.check_round(write_log).map_err(explain)?);
            }
            *write_log = write_log.between(slowest, i64::MAX);
        }
        self.objects.get_mut().retain(|object, _| object.resource != Resource::Events);
        for server in &mut self.servers {
            // Its member may be down. A watch that is not renewed in the next rounds either counts
            // as stuck.
            let _ = server.restart_caches(self.model, &self.values).await;
        }
        Ok(())
    }

    /// Checks that compacted revisions are gone, and that events expire.
    async fn check_removals(&self) -> Result {
        let client = &self.servers[0].compactor;
        let compacted = self.compactions.lock().await.compact_revision;
        let old = client.get(COMPACTION_KEY).revision(compacted - 1).await;
        if !old.is_err_and(|err| err.is(EtcdError::Compacted)) {
            return Err("the history is not compacted".into());
        }
        let event = self.expiring.get().ok_or("no event was written")?.key();
        let deadline = Instant::now() + PATIENCE;
        while client.get(event.as_str()).await?.count > 0 {
            if Instant::now() > deadline {
                return Err("the first event has not expired".into());
            }
            sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    }
}
