//! Clients that write and read through all members during the faults, and record every call.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use harness::grpc::{Address, Channel};
use parking_lot::Mutex;
use sim::rng::Rng;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::calls::{self, Outcome};
use super::history::{Call, Keys, Operation, Reply};

/// The number of clients of each member. Each makes one call at a time.
const CLIENTS: usize = 3;
/// The number of keys in use, and of calls after which new keys replace them, so that the history
/// of each key stays short.
const KEYS: u64 = 8;
const CALLS_PER_GENERATION: u64 = 1500;
/// How long a client waits for a response.
const CALL_TIMEOUT: Duration = Duration::from_millis(1500);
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
    /// Starts clients of the members at these addresses.
    pub(super) fn start(addresses: &[Address], padding: usize, seed: u64) -> Self {
        let record = Arc::new(Recorder {
            epoch: Instant::now(),
            calls: Mutex::default(),
            invalid_responses: Mutex::default(),
            written: addresses.iter().map(|_| AtomicU64::new(0)).collect(),
            revision: AtomicI64::new(1),
            started_calls: AtomicU64::new(0),
            next_value: AtomicU64::new(1),
            is_stopped: AtomicBool::new(false),
            padding,
        });
        let mut rng = Rng::new(seed);
        let mut clients = JoinSet::new();
        for (member, address) in addresses.iter().enumerate() {
            for _ in 0..CLIENTS {
                clients.spawn(run_client(Arc::clone(&record), member, address.clone(), rng.fork()));
            }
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

async fn run_client(record: Arc<Recorder>, member: usize, address: Address, rng: Rng) {
    let mut client = Client { record, member, rng, last_seen: None };
    let mut channel = None;
    while !client.record.is_stopped.load(Ordering::Relaxed) {
        let connected = match channel.take() {
            Some(connected) => connected,
            None => match Channel::connect_to(&address).await {
                Ok(connected) => connected,
                Err(_) => {
                    sleep(RECONNECT_BACKOFF).await;
                    continue;
                }
            },
        };
        if client.call_once(&connected).await {
            channel = Some(connected);
        } else {
            sleep(RECONNECT_BACKOFF).await;
        }
        sleep(Duration::from_millis(client.rng.below(THINK_TIME_MAX_MS))).await;
    }
}

struct Client {
    record: Arc<Recorder>,
    member: usize,
    rng: Rng,
    /// A key that the client has seen, and its value.
    last_seen: Option<(String, Option<u64>)>,
}

impl Client {
    /// Makes and records a call. Returns whether the connection can still be used.
    async fn call_once(&mut self, channel: &Channel) -> bool {
        let operation = self.next_operation();
        let begin = self.record.now();
        let outcome =
            timeout(CALL_TIMEOUT, calls::call(channel, &operation, self.record.padding)).await;
        let end = self.record.now();
        let (call, is_connected) = match outcome {
            Ok(Outcome::Replied(revision, response)) => {
                self.observe(&operation, revision, &response);
                (Call { begin, end, operation, response: Some((revision, response)) }, true)
            }
            Ok(Outcome::Unknown(_)) => {
                (Call { begin, end: u64::MAX, operation, response: None }, false)
            }
            Ok(Outcome::Invalid(reason)) => {
                self.record.invalid_responses.lock().push(format!("{reason}: {operation}"));
                return true;
            }
            // The member may be paused, so the connection is kept until it goes on.
            Err(_) => (Call { begin, end: u64::MAX, operation, response: None }, true),
        };
        self.record.calls.lock().push(call);
        is_connected
    }

    fn observe(&mut self, operation: &Operation, revision: i64, response: &Reply) {
        self.record.revision.fetch_max(revision, Ordering::Relaxed);
        if matches!(response, Reply::Written | Reply::Deleted(Some(_))) {
            self.record.written[self.member].fetch_add(1, Ordering::Relaxed);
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
            return match (last_value, self.rng.below(4)) {
                (Some(expected), 0) => Operation::Drop { key, expected },
                (expected, _) => Operation::Swap { key, expected, value },
            };
        }
        let is_linearizable = self.rng.below(5) > 0;
        match self.rng.below(100) {
            0..38 => Operation::Put { key, value },
            38..46 => Operation::Delete { key },
            46..52 => Operation::Pair { keys: [format!("p{generation:03}/{number}"), key], value },
            52..90 => Operation::Read { keys: Keys::One(key), at: None, is_linearizable },
            90..96 => {
                let keys = Keys::Prefix(format!("k{generation:03}/"));
                Operation::Read { keys, at: None, is_linearizable }
            }
            _ => {
                let back = self.rng.below(300) as i64;
                let at = Some((self.record.revision() - back).max(1));
                Operation::Read { keys: Keys::Prefix("k".to_owned()), at, is_linearizable }
            }
        }
    }
}
