//! Forwards clients' lease requests to the leader, with batching and retries.
//!
//! Requests are batched if the leader supports that. The next batch is sent when the previous one
//! has its first responses, so batches grow with the load. A follower also lingers briefly until it
//! has as many requests as were pending then. Closed-loop clients are not delayed, because they
//! have all sent again by that time. Over a high-latency link, a batch is sent after a fraction of
//! the RTT, so no request waits for the responses to others.
//!
//! Each attempt needs a connection, and an etcd leader accepts one request per attempt. So
//! concurrency scales with the response latency, within the file descriptors that the member can
//! spare. Queued requests are served round robin by client.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::TimeLimits;
use known_bugs::known_bug;

/// The attempts that may be in flight however few descriptors are left.
pub const RESERVED_ATTEMPTS: usize = 32;
/// The delay before a retry after a failure.
pub const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// While requests are open, the leader and their deadlines are checked at this interval.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The maximum linger time between two batches. A request to the leader costs far more than one
/// more lease in it.
const LINGER_TIME: Duration = Duration::from_millis(3);
/// The maximum number of batches per RTT on a high-latency link, unless they are full.
const BATCHES_PER_DELAY: u32 = 32;
/// One more concurrent attempt is allowed per this much latency. That is 20,000 a second, which is
/// about all that etcd can serve. More connections would only cost handshakes.
const DELAY_PER_ATTEMPT: Duration = Duration::from_micros(50);
/// How long the minimum latency sample stays valid if slower ones follow. Without further samples,
/// it lasts twice as long.
const SAMPLE_TTL: Duration = Duration::from_millis(500);
/// A leader starts no attempt while this many of its own requests of that kind are outstanding.
/// Each uses several times the memory of a queued request. Only responses about missing leases need
/// a round trip.
const LOCAL_OUTSTANDING_MAX: usize = 8192;

/// A lease operation for the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// Renew the lease.
    Renew(i64),
    /// Renew the lease, unless the leader has newer users and roles than those that permitted it.
    RenewIfCurrent {
        /// The lease.
        id: i64,
        /// The epoch of those users and roles.
        auth_epoch: u64,
    },
    /// Return its remaining TTL.
    TimeToLive {
        /// The lease.
        id: i64,
        /// Whether to return its keys, too.
        keys: bool,
    },
}

/// The request of a client.
#[derive(Clone, Copy, Debug)]
pub struct ClientRequest {
    /// Identifies the request. The tokens of a client ascend.
    pub token: u64,
    /// Identifies the client's connection.
    pub client: u64,
    /// When its RPC times out.
    pub deadline: Duration,
    /// The operation.
    pub request: Request,
}

/// One request to the leader. The owner reports its responses and, within [`Attempt::timeout`], its
/// end.
#[derive(Debug)]
pub struct Attempt {
    /// Identifies it in these reports.
    pub id: u64,
    /// The target member, which may be this one.
    pub leader: u64,
    /// Which of the leader's URLs to use. The index wraps around.
    pub url_index: usize,
    /// Either keep-alives or TTL queries.
    pub requests: Vec<Request>,
}

impl Attempt {
    /// How long it may take. The keys of a lease can be many.
    #[must_use]
    pub fn timeout(&self, limits: TimeLimits) -> Duration {
        let wants_keys =
            |request: &Request| matches!(request, Request::TimeToLive { keys: true, .. });
        if self.requests.iter().any(wants_keys) {
            return limits.request().max(limits.lease_attempt());
        }
        limits.lease_attempt()
    }
}

/// How an attempt has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The leader has processed all of its requests.
    Whole,
    /// The leader takes one lease at a time, as etcd does, and has processed only the last.
    Single,
    /// It has failed, or has timed out.
    Failed,
}

/// The request types. Each has its own queue and connections, to avoid head-of-line blocking.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestKind {
    KeepAlive,
    /// A keep-alive that the leader has rejected, or has not responded to in time.
    RetriedKeepAlive,
    TimeToLive,
}

impl RequestKind {
    const ALL: [Self; 3] = [Self::KeepAlive, Self::RetriedKeepAlive, Self::TimeToLive];

    /// Its part of [`RESERVED_ATTEMPTS`].
    const fn reserved_attempts(self) -> usize {
        match self {
            Self::KeepAlive => RESERVED_ATTEMPTS / 2,
            Self::RetriedKeepAlive | Self::TimeToLive => RESERVED_ATTEMPTS / 4,
        }
    }

    /// The index of its endpoint on the peer port.
    fn endpoint(self) -> usize {
        usize::from(self == Self::TimeToLive)
    }
}

/// Identifies a waiting request. Requests are ordered by client first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RequestKey {
    client: u64,
    token: u64,
}

/// The requests of one kind that are not in flight.
#[derive(Debug, Default)]
struct Queue {
    waiting: BTreeMap<RequestKey, ClientRequest>,
    /// The client whose request was taken last.
    last_client: u64,
    /// How many attempts are in flight.
    attempts: usize,
    /// No attempt begins before this time.
    resume_at: Duration,
    /// The batch whose first responses end the pause.
    awaited_attempt: Option<u64>,
    /// The number of requests that ends the pause, if its only purpose is to fill a batch.
    fill_target: Option<usize>,
}

impl Queue {
    fn add(&mut self, request: ClientRequest) {
        self.waiting.insert(RequestKey { client: request.client, token: request.token }, request);
    }

    /// Takes the oldest request of the next client, round robin.
    fn take(&mut self) -> Option<ClientRequest> {
        let next_client = RequestKey { client: self.last_client.wrapping_add(1), token: 0 };
        let mut later = self.waiting.range(next_client..);
        let (&key, _) = later.next().or_else(|| self.waiting.first_key_value())?;
        self.last_client = key.client;
        self.waiting.remove(&key)
    }

    fn pause_until(&mut self, time: Duration) {
        self.resume_at = time;
        self.fill_target = None;
    }

    fn is_due(&self, now: Duration) -> bool {
        let has_enough =
            self.fill_target.is_some_and(|fill_target| self.waiting.len() >= fill_target);
        !self.waiting.is_empty() && (self.resume_at <= now || has_enough)
    }
}

/// The requests of an attempt.
#[derive(Debug)]
struct InFlightAttempt {
    kind: RequestKind,
    url_index: usize,
    started_at: Duration,
    /// `None` for a request that has completed or timed out.
    requests: Vec<Option<ClientRequest>>,
    /// How many of them still await the leader's response.
    outstanding: usize,
}

/// The latency of a successful attempt.
#[derive(Clone, Copy, Debug)]
struct LatencySample {
    ended_at: Duration,
    latency: Duration,
}

/// Forwards lease requests to the leader; see the module documentation.
#[derive(Debug, Default)]
pub struct Relay {
    local_id: u64,
    /// The maximum batch size.
    batch_max: usize,
    /// The ID of the member that gets the requests, or 0 while no leader is known.
    leader: u64,
    /// Whether the leader has shown that it takes no batches, by [`RequestKind::endpoint`].
    is_unbatched: [bool; 2],
    /// The fastest of the recent attempts.
    min_latency_sample: Option<LatencySample>,
    /// Counts the failures that have made the attempts change to the leader's next URL.
    url_index: usize,
    queues: [Queue; 3],
    attempts: BTreeMap<u64, InFlightAttempt>,
    last_attempt_id: u64,
    check_at: Duration,
    /// No open request has an earlier deadline.
    first_deadline: Duration,
}

impl Relay {
    /// Creates the relay of a member that knows no leader yet. A batch has at most `batch_max`
    /// requests.
    #[must_use]
    pub fn new(local_id: u64, batch_max: usize) -> Self {
        Self { local_id, batch_max, ..Self::default() }
    }

    /// Whether no request is open, and no attempt is in flight.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.attempts.is_empty() && self.queues.iter().all(|queue| queue.waiting.is_empty())
    }

    /// When the owner must next call [`Relay::follow`], [`Relay::expire`] and [`Relay::begin`], if
    /// nothing happens before.
    #[must_use]
    pub fn next_due(&self, now: Duration) -> Option<Duration> {
        let waiting = self.queues.iter().filter(|queue| !queue.waiting.is_empty());
        let resume_times = waiting.map(|queue| queue.resume_at);
        let check = if self.is_empty() { None } else { Some(self.check_at) };
        resume_times.filter(|time| *time > now).chain(check).min()
    }

    /// Takes a client's request.
    pub fn add(&mut self, request: ClientRequest) {
        let is_keep_alive = !matches!(request.request, Request::TimeToLive { .. });
        let kind = if is_keep_alive { RequestKind::KeepAlive } else { RequestKind::TimeToLive };
        self.first_deadline = self.first_deadline.min(request.deadline);
        self.queues[kind as usize].add(request);
    }

    /// Sets the leader, or 0 for none. Returns whether it has changed. If so, all attempts are
    /// abandoned, and their requests go to the new leader first.
    pub fn follow(&mut self, leader: u64) -> bool {
        if leader == self.leader {
            return false;
        }
        let fresh = Self::new(self.local_id, self.batch_max);
        let fresh = Self { leader, last_attempt_id: self.last_attempt_id, ..fresh };
        let old = std::mem::replace(self, fresh);
        let sent = old.attempts.into_values().flat_map(|attempt| attempt.requests).flatten();
        let waiting = old.queues.into_iter().flat_map(|queue| queue.waiting.into_values());
        sent.chain(waiting).for_each(|request| self.add(request));
        true
    }

    /// The leader's response latency. Without a recent sample, it is at least the age of the oldest
    /// attempt.
    fn delay(&self, now: Duration) -> Duration {
        match (self.min_latency_sample, self.attempts.first_key_value()) {
            (Some(sample), _) if now < sample.ended_at + 2 * SAMPLE_TTL => sample.latency,
            (_, Some((_, oldest))) => now.saturating_sub(oldest.started_at),
            (_, None) => Duration::ZERO,
        }
    }

    /// The attempts of a kind that are in flight beyond its reserved ones; `None` if it has one of
    /// those left.
    fn extra_attempts(&self, kind: RequestKind) -> Option<usize> {
        self.queues[kind as usize].attempts.checked_sub(kind.reserved_attempts())
    }

    /// The requests of a kind that are in flight without a response.
    fn outstanding(&self, kind: RequestKind) -> usize {
        self.attempts
            .values()
            .filter(|attempt| attempt.kind == kind)
            .map(|attempt| attempt.outstanding)
            .sum()
    }

    fn has_capacity(&self, kind: RequestKind, extra_attempts_max: usize, now: Duration) -> bool {
        if self.leader == self.local_id && self.outstanding(kind) >= LOCAL_OUTSTANDING_MAX {
            return false;
        }
        let Some(extra_attempts) = self.extra_attempts(kind) else { return true };
        if known_bug!("requests-to-etcd-capped") && self.is_unbatched[kind.endpoint()] {
            return false;
        }
        let total_extra_attempts: usize =
            RequestKind::ALL.into_iter().filter_map(|other| self.extra_attempts(other)).sum();
        let useful_attempts_max = self.delay(now).as_micros() / DELAY_PER_ATTEMPT.as_micros();
        total_extra_attempts < extra_attempts_max && (extra_attempts as u128) < useful_attempts_max
    }

    /// Begins the next attempt that is due. The member has descriptors for `extra_attempts_max`
    /// attempts beyond [`RESERVED_ATTEMPTS`].
    pub fn begin(&mut self, extra_attempts_max: usize, now: Duration) -> Option<Attempt> {
        let kind = RequestKind::ALL.into_iter().find(|&kind| {
            let is_due = self.queues[kind as usize].is_due(now);
            self.leader != raft::NONE && is_due && self.has_capacity(kind, extra_attempts_max, now)
        })?;
        self.last_attempt_id += 1;
        let id = self.last_attempt_id;
        let linger = LINGER_TIME.max(self.delay(now) / BATCHES_PER_DELAY);
        let queue = &mut self.queues[kind as usize];
        queue.attempts += 1;
        let mut count = 1;
        if !self.is_unbatched[kind.endpoint()] {
            count = queue.waiting.len().min(self.batch_max);
            queue.pause_until(now + if count == self.batch_max { LINGER_TIME } else { linger });
            queue.awaited_attempt = Some(id);
        }
        let batch: Vec<_> = (0..count).map(|_| queue.take()).collect();
        let requests = batch.iter().flatten().map(|request| request.request).collect();
        let url_index = self.url_index;
        self.attempts.insert(
            id,
            InFlightAttempt {
                kind,
                url_index,
                started_at: now,
                requests: batch,
                outstanding: count,
            },
        );
        Some(Attempt { id, leader: self.leader, url_index, requests })
    }

    /// Records a response within an attempt. Returns the token of its request, if that is still
    /// pending.
    pub fn on_answer(&mut self, id: u64, position: usize) -> Option<u64> {
        let attempt = self.attempts.get_mut(&id)?;
        let queue = &mut self.queues[attempt.kind as usize];
        if queue.awaited_attempt.take_if(|awaited_attempt| *awaited_attempt == id).is_some() {
            queue.pause_until(attempt.started_at);
            // The leader's own batches need no request, so they are not worth waiting for.
            if attempt.kind != RequestKind::RetriedKeepAlive && self.leader != self.local_id {
                queue.resume_at += LINGER_TIME;
                let pending_count = attempt.requests.len() + queue.waiting.len();
                queue.fill_target = Some(pending_count.min(self.batch_max));
            }
        }
        attempt.outstanding = attempt.outstanding.saturating_sub(1);
        Some(attempt.requests.get_mut(position)?.take()?.token)
    }

    /// Ends an attempt. Its pending requests are retried.
    pub fn on_end(&mut self, id: u64, end: End, now: Duration) {
        let Some(InFlightAttempt { kind, url_index, started_at, requests: batch, .. }) =
            self.attempts.remove(&id)
        else {
            return;
        };
        if end == End::Failed {
            self.url_index = self.url_index.max(url_index + 1);
        } else {
            self.is_unbatched[kind.endpoint()] = end == End::Single;
            let latency = now.saturating_sub(started_at);
            if self
                .min_latency_sample
                .is_none_or(|best| latency <= best.latency || best.ended_at + SAMPLE_TTL <= now)
            {
                self.min_latency_sample = Some(LatencySample { ended_at: now, latency });
            }
        }
        let queue = &mut self.queues[kind as usize];
        queue.attempts -= 1;
        let pending_requests = batch.iter().flatten().copied();
        if end == End::Single {
            pending_requests.for_each(|request| queue.add(request));
            return;
        }
        if batch.iter().all(Option::is_none) {
            return;
        }
        // The backoff counts from the start of the attempt, so that many slow failures do not add
        // up to a long one.
        queue.pause_until(queue.resume_at.max(started_at + RETRY_INTERVAL));
        let next_kind =
            if kind == RequestKind::KeepAlive { RequestKind::RetriedKeepAlive } else { kind };
        let next = &mut self.queues[next_kind as usize];
        if next.waiting.is_empty() {
            next.pause_until(now + RETRY_INTERVAL);
        }
        pending_requests.for_each(|request| next.add(request));
    }

    /// Removes the requests whose deadline has passed, and returns their tokens.
    pub fn expire(&mut self, now: Duration) -> Vec<u64> {
        let mut tokens = Vec::new();
        if now < self.check_at {
            return tokens;
        }
        self.check_at = now + CHECK_INTERVAL;
        if now < self.first_deadline {
            return tokens;
        }
        self.first_deadline = Duration::MAX;
        let mut is_expired = |request: &ClientRequest| {
            let is_expired = request.deadline <= now;
            if is_expired {
                tokens.push(request.token);
            } else {
                self.first_deadline = self.first_deadline.min(request.deadline);
            }
            is_expired
        };
        for request in self.attempts.values_mut().flat_map(|attempt| &mut attempt.requests) {
            request.take_if(|request| is_expired(request));
        }
        for queue in &mut self.queues {
            queue.waiting.retain(|_, request| !is_expired(request));
        }
        tokens
    }
}

#[cfg(test)]
mod tests;
