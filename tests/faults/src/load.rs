//! Clients that write and read through all members during the faults, and record every call.
//!
//! Most stay with one member. A few go from member to member, abandon calls, and retry them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use api::Error;
use api::etcdserverpb::range_request::SortTarget;
use harness::grpc::{Address, Channel};
use parking_lot::Mutex;
use sim::rng::Rng;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::calls::{self, Outcome};
use super::cluster::FaultyCluster;
use super::history::leases::LEASE_KEYS;
use super::history::lists::{List, ORDERS, TARGETS};
use super::history::{Call, Keys, Operation, Reply};

/// The number of clients of each member. Each makes one call at a time.
const CLIENTS: usize = 3;
/// The number of clients that go from member to member.
const ROAMING_CLIENTS: usize = 2;
/// The longest time after which such a client abandons a call, in milliseconds.
const ABANDON_MAX_MS: u64 = 5;
/// The number of keys in use, and of calls after which new keys replace them, so that the history
/// of each key stays short.
const KEYS: u64 = 8;
const CALLS_PER_GENERATION: u64 = 1500;
/// How long a client waits for a response.
const CALL_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long it waits for a connection and its login.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause before a client connects again to a member that could not be reached.
const RECONNECT_BACKOFF: Duration = Duration::from_millis(30);
/// The longest delay between two calls of a client, in milliseconds.
const THINK_TIME_MAX_MS: u64 = 12;

/// The record of all clients' calls.
#[derive(Debug)]
pub(super) struct Recorder {
    epoch: Instant,
    calls: Mutex<Vec<Call>>,
    invalid_responses: Mutex<Vec<String>>,
    /// The number of writes that each member has acknowledged.
    written: Vec<AtomicU64>,
    rejected_for_space: AtomicU64,
    /// The highest revision in any response.
    revision: AtomicI64,
    started_calls: AtomicU64,
    next_value: AtomicU64,
    is_stopped: AtomicBool,
    /// The number of additional bytes in each value.
    padding: usize,
}

impl Recorder {
    /// The time in the history.
    pub(super) fn now(&self) -> u64 {
        self.epoch.elapsed().as_nanos() as u64
    }

    /// How many writes a member has acknowledged.
    pub(super) fn written(&self, member: usize) -> u64 {
        self.written[member].load(Ordering::Relaxed)
    }

    /// How many writes were rejected because the database is full.
    pub(super) fn rejected_for_space(&self) -> u64 {
        self.rejected_for_space.load(Ordering::Relaxed)
    }

    pub(super) fn revision(&self) -> i64 {
        self.revision.load(Ordering::Relaxed)
    }
}

/// The clients, which run until they are stopped.
#[derive(Debug)]
pub(super) struct Load {
    pub(super) record: Arc<Recorder>,
    clients: JoinSet<()>,
}

impl Load {
    /// Starts clients of all members.
    pub(super) fn start(cluster: &FaultyCluster, padding: usize, seed: u64) -> Self {
        let record = Arc::new(Recorder {
            epoch: Instant::now(),
            calls: Mutex::default(),
            invalid_responses: Mutex::default(),
            written: cluster.members().iter().map(|_| AtomicU64::new(0)).collect(),
            rejected_for_space: AtomicU64::new(0),
            revision: AtomicI64::new(1),
            started_calls: AtomicU64::new(0),
            next_value: AtomicU64::new(1),
            is_stopped: AtomicBool::new(false),
            padding,
        });
        let mut rng = Rng::new(seed);
        let mut clients = JoinSet::new();
        let ours = cluster.our_members();
        let staying = cluster.members().into_iter().flat_map(|member| vec![vec![member]; CLIENTS]);
        for members in staying.chain(vec![ours.clone(); ROAMING_CLIENTS]) {
            let link =
                |&member: &usize| Link { member, address: cluster.address(member), channel: None };
            let client = Client {
                record: Arc::clone(&record),
                links: members.iter().map(link).collect(),
                uses_etcd: members.iter().any(|member| !ours.contains(member)),
                rng: rng.fork(),
                last_seen: None,
            };
            clients.spawn(client.run());
        }
        Self { record, clients }
    }

    /// Lets each client end its call. Returns all recorded calls, and the responses that no server
    /// may give.
    pub(super) async fn stop(mut self) -> (Vec<Call>, Vec<String>) {
        self.record.is_stopped.store(true, Ordering::Relaxed);
        while self.clients.join_next().await.is_some() {}
        let calls = std::mem::take(&mut *self.record.calls.lock());
        (calls, std::mem::take(&mut *self.record.invalid_responses.lock()))
    }
}

/// A client's connection to a member.
struct Link {
    member: usize,
    address: Address,
    channel: Option<Channel>,
}

struct Client {
    record: Arc<Recorder>,
    links: Vec<Link>,
    /// Whether its member runs etcd, which answers some lists and comparisons wrongly.
    uses_etcd: bool,
    rng: Rng,
    /// A key that the client has seen, and its value.
    last_seen: Option<(String, Option<u64>)>,
}

impl Client {
    async fn run(mut self) {
        let mut unanswered = None;
        while !self.record.is_stopped.load(Ordering::Relaxed) {
            let link = self.rng.below(self.links.len() as u64) as usize;
            let Some(channel) = self.take_channel(link).await else {
                sleep(RECONNECT_BACKOFF).await;
                continue;
            };
            let operation = match unanswered.take() {
                Some(operation) if self.is_roaming() => self.retry(operation),
                _ => self.next_operation(),
            };
            let (call, is_usable) =
                self.call_once(&channel, self.links[link].member, operation).await;
            unanswered = (call.end == u64::MAX).then(|| call.operation.clone());
            self.record.calls.lock().push(call);
            if is_usable {
                self.links[link].channel = Some(channel);
            } else {
                sleep(RECONNECT_BACKOFF).await;
            }
            sleep(Duration::from_millis(self.rng.below(THINK_TIME_MAX_MS))).await;
        }
    }

    fn is_roaming(&self) -> bool {
        self.links.len() > 1
    }

    async fn take_channel(&mut self, link: usize) -> Option<Channel> {
        let Link { address, channel, .. } = &mut self.links[link];
        match channel.take() {
            Some(channel) => Some(channel),
            None => timeout(CONNECT_TIMEOUT, Channel::connect_to(address)).await.ok()?.ok(),
        }
    }

    /// Makes a call. Also returns whether the connection can still be used.
    async fn call_once(
        &mut self,
        channel: &Channel,
        member: usize,
        operation: Operation,
    ) -> (Call, bool) {
        let depth = if self.rng.below(8) == 0 { 1 + self.rng.below(3) as usize } else { 0 };
        let patience = self.patience(&operation);
        let begin = self.record.now();
        let outcome =
            timeout(patience, calls::call(channel, &operation, depth, self.record.padding)).await;
        let end = self.record.now();
        let mut call =
            Call { begin, end: u64::MAX, operation, depth, is_rejected: false, response: None };
        let is_usable = match outcome {
            Ok(Outcome::Replied(revision, response)) => {
                self.observe(member, &call.operation, revision, &response);
                call.end = end;
                call.response = Some((revision, response));
                true
            }
            Ok(Outcome::Rejected(error)) => {
                self.record
                    .rejected_for_space
                    .fetch_add(u64::from(error == Error::NoSpace), Ordering::Relaxed);
                call.end = end;
                call.is_rejected = true;
                error != Error::InvalidAuthToken
            }
            Ok(Outcome::Unknown(_)) => false,
            Ok(Outcome::Invalid(reason)) => {
                self.record.invalid_responses.lock().push(format!("{reason}: call {call}"));
                true
            }
            // The member may be paused, so the connection is kept until it goes on.
            Err(_) => true,
        };
        (call, is_usable)
    }

    /// How long to wait for a call. Deletions are not abandoned, because the history cannot tell
    /// them apart, and the search for a linearization would try each for each.
    fn patience(&mut self, operation: &Operation) -> Duration {
        let is_deletion = matches!(operation, Operation::Delete { .. } | Operation::Drop { .. });
        if self.is_roaming() && !is_deletion && self.rng.below(5) == 0 {
            Duration::from_millis(self.rng.below(ABANDON_MAX_MS))
        } else {
            CALL_TIMEOUT
        }
    }

    /// The same operation with a new value, which shows which of the two calls took effect.
    fn retry(&self, mut operation: Operation) -> Operation {
        if let Operation::Put { value, .. }
        | Operation::Pair { value, .. }
        | Operation::Swap { value, .. }
        | Operation::Invalid { value, .. } = &mut operation
        {
            *value = self.record.next_value.fetch_add(1, Ordering::Relaxed);
        }
        operation
    }

    fn observe(&mut self, member: usize, operation: &Operation, revision: i64, response: &Reply) {
        self.record.revision.fetch_max(revision, Ordering::Relaxed);
        if matches!(response, Reply::Written | Reply::Deleted(Some(_))) {
            self.record.written[member].fetch_add(1, Ordering::Relaxed);
        }
        let observed = match (operation, response) {
            (
                Operation::Put { key, value } | Operation::Swap { key, value, .. },
                Reply::Written,
            ) => Some((key, Some(*value))),
            (Operation::Swap { key, .. }, Reply::Found(rows))
            | (Operation::Drop { key, .. }, Reply::Found(rows))
            | (Operation::Read { keys: Keys::One(key), at: None, .. }, Reply::Found(rows)) => {
                Some((key, rows.first().and_then(|row| row.value)))
            }
            _ => None,
        };
        self.last_seen = observed.map(|(key, value)| (key.clone(), value));
    }

    fn next_operation(&mut self) -> Operation {
        let started_calls = self.record.started_calls.fetch_add(1, Ordering::Relaxed);
        let generation = started_calls / CALLS_PER_GENERATION;
        let number = self.rng.below(KEYS);
        let key = format!("k{generation:03}/{number}");
        let value = self.record.next_value.fetch_add(1, Ordering::Relaxed);
        // A client that has seen a value mostly makes a call that depends on it.
        if let Some((key, last_value)) = self.last_seen.take()
            && self.rng.below(100) < 60
        {
            return match (last_value, self.rng.below(5)) {
                (Some(expected), 0) => Operation::Drop { key, expected },
                (expected, 1) if !self.uses_etcd => Operation::Compare { key, expected },
                (expected, _) => Operation::Swap { key, expected, value },
            };
        }
        let is_linearizable = self.rng.below(5) > 0;
        match self.rng.below(100) {
            0..38 => Operation::Put { key, value },
            38..46 => Operation::Delete { key },
            46..52 => Operation::Pair { keys: [format!("p{generation:03}/{number}"), key], value },
            52..55 => Operation::Invalid { key, value },
            55..61 if !self.uses_etcd => Operation::Compare { key, expected: None },
            61..69 if !self.uses_etcd => Operation::List(self.next_list(generation)),
            55..90 => Operation::Read { keys: Keys::One(key), at: None, is_linearizable },
            90..96 => {
                let keys = Keys::Prefix(format!("k{generation:03}/"));
                Operation::Read { keys, at: None, is_linearizable }
            }
            _ => {
                let at = Some(self.past_revision());
                Operation::Read { keys: Keys::Prefix("k".to_owned()), at, is_linearizable }
            }
        }
    }

    /// A list of the clients' own keys, or of those with leases.
    fn next_list(&mut self, generation: u64) -> List {
        let target = *self.rng.pick(&TARGETS);
        // The history does not have the values of keys with leases.
        let has_leases = target != SortTarget::Value && self.rng.below(3) == 0;
        List {
            prefix: if has_leases { LEASE_KEYS.to_owned() } else { format!("k{generation:03}/") },
            at: if self.rng.below(4) == 0 { self.past_revision() } else { 0 },
            target,
            order: *self.rng.pick(&ORDERS),
            limit: self.rng.below(KEYS) as usize,
            is_keys_only: self.rng.below(2) == 0,
        }
    }

    fn past_revision(&mut self) -> i64 {
        (self.record.revision() - self.rng.below(300) as i64).max(1)
    }
}
