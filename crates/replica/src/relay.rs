//! Relays clients' questions about leases to the leader: decides which are sent when, and repeats those without an answer.
//!
//! Questions travel in batches if the leader takes those. The next batch leaves when the one before has its first answers, so
//! batches grow with the load. A follower also waits briefly until it has as many questions as were open then. Clients that wait
//! for each answer are not delayed, because they are all back by that time. Over a long link, a batch leaves after a small part of
//! a round trip, so no question waits for the answers to others.
//!
//! Each attempt needs a connection, and a leader of etcd takes one question in each. So the number of attempts follows the delay
//! of the answers, within the descriptors that the member can spare. If questions must wait, their clients take turns.

use std::collections::BTreeMap;
use std::time::Duration;

use known_bugs::known_bug;

use crate::TimeLimits;

/// The attempts that may be under way however few descriptors are left.
pub const RESERVED_ATTEMPTS: usize = 32;
/// The pause before the leader is asked again after a failure.
pub const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// While questions are open, the leader and their deadlines are checked at this interval.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The longest time between two batches for which a follower gathers questions. A request to the leader costs far more than a lease in it.
const GATHER_TIME: Duration = Duration::from_millis(3);
/// The most batches that leave during a long round trip, unless they are full.
const BATCHES_PER_DELAY: u32 = 32;
/// Each time of this length in the delay allows another attempt. That is 20,000 a second, which is about all that etcd can answer.
/// More connections would only cost handshakes.
const DELAY_PER_ATTEMPT: Duration = Duration::from_micros(50);
/// How long the fastest attempt stands for the delay if slower ones follow. Without any, it does so for twice this time.
const SAMPLE_TIME: Duration = Duration::from_millis(500);
/// A leader begins no attempt while so many of its own questions of that kind have no answer. Each of those takes
/// several times the memory of a question that waits here. Only answers about missing leases take a round trip.
const OWN_UNANSWERED_MAX: usize = 8192;

/// What the leader is asked about a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// Renew it.
    Renew(i64),
    /// Return its remaining time to live.
    TimeToLive {
        /// The lease.
        id: i64,
        /// Whether to return its keys, too.
        keys: bool,
    },
}

/// The request of a client.
#[derive(Clone, Copy, Debug)]
pub struct Question {
    /// Identifies the question. The tokens of a client ascend.
    pub token: u64,
    /// Identifies the client's connection.
    pub client: u64,
    /// When its call times out.
    pub deadline: Duration,
    /// What it asks.
    pub request: Request,
}

/// One request to the leader. The owner reports its answers and, within [`Attempt::timeout`], its end.
#[derive(Debug)]
pub struct Attempt {
    /// Identifies it in these reports.
    pub id: u64,
    /// The member to ask, which may be this one.
    pub leader: u64,
    /// Which of the leader's URLs to use. The count goes round.
    pub url_index: usize,
    /// Either renewals, or requests for times to live.
    pub requests: Vec<Request>,
}

impl Attempt {
    /// How long it may take. The keys of a lease can be many.
    #[must_use]
    pub fn timeout(&self, limits: TimeLimits) -> Duration {
        let wants_keys = |it: &Request| matches!(it, Request::TimeToLive { keys: true, .. });
        if self.requests.iter().any(wants_keys) {
            return limits.request().max(limits.lease_attempt());
        }
        limits.lease_attempt()
    }
}

/// How an attempt has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The leader has looked at all of its requests.
    Whole,
    /// The leader takes one lease at a time, as etcd does, and has looked only at the last.
    Single,
    /// It has failed, or has timed out.
    Failed,
}

/// The kinds of questions. Each has a queue and connections of its own, so that slow ones do not hold up the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Renewal,
    /// A renewal that the leader has refused, or has not answered in time.
    RepeatedRenewal,
    TimeToLive,
}

impl Kind {
    const ALL: [Self; 3] = [Self::Renewal, Self::RepeatedRenewal, Self::TimeToLive];

    /// Its part of [`RESERVED_ATTEMPTS`].
    const fn reserved_attempts(self) -> usize {
        match self {
            Self::Renewal => RESERVED_ATTEMPTS / 2,
            Self::RepeatedRenewal | Self::TimeToLive => RESERVED_ATTEMPTS / 4,
        }
    }

    /// The index of its page on the peer port. Earlier releases take batches only of renewals.
    fn page(self) -> usize {
        usize::from(self == Self::TimeToLive)
    }
}

/// The questions of one kind that are not under way.
#[derive(Debug, Default)]
struct Queue {
    /// By client and token.
    waiting: BTreeMap<(u64, u64), Question>,
    /// The client whose question was taken last.
    last_client: u64,
    /// How many attempts are under way.
    attempts: usize,
    /// No attempt begins before this time.
    resume_at: Duration,
    /// The batch whose first answers end the pause.
    awaited: Option<u64>,
    /// The number of questions that ends the pause, if that only gathers them.
    enough: Option<usize>,
}

impl Queue {
    fn add(&mut self, question: Question) {
        self.waiting.insert((question.client, question.token), question);
    }

    /// Takes the oldest question of the client whose turn it is.
    fn take(&mut self) -> Option<Question> {
        let mut later = self.waiting.range((self.last_client.wrapping_add(1), 0)..);
        let key = *later.next().or_else(|| self.waiting.first_key_value())?.0;
        self.last_client = key.0;
        self.waiting.remove(&key)
    }

    fn pause_until(&mut self, time: Duration) {
        self.resume_at = time;
        self.enough = None;
    }

    fn is_due(&self, now: Duration) -> bool {
        let has_enough = self.enough.is_some_and(|enough| self.waiting.len() >= enough);
        !self.waiting.is_empty() && (self.resume_at <= now || has_enough)
    }
}

/// The questions of an attempt.
#[derive(Debug)]
struct Sent {
    kind: Kind,
    url_index: usize,
    began: Duration,
    /// `None` for a question that is answered or has timed out.
    questions: Vec<Option<Question>>,
    /// How many of them the leader has not answered.
    unanswered: usize,
}

/// See the module.
#[derive(Debug, Default)]
pub struct Relay {
    own_id: u64,
    /// The most questions in one request.
    batch_max: usize,
    /// The id of the member that gets the questions, or 0 while no leader is known.
    leader: u64,
    /// Whether the leader has shown that it takes no batches, by [`Kind::page`].
    is_single: [bool; 2],
    /// When the fastest of the recent attempts has ended, and how long it took.
    fastest: Option<(Duration, Duration)>,
    /// Counts the failures that have made the attempts change to the leader's next URL.
    url_index: usize,
    queues: [Queue; 3],
    attempts: BTreeMap<u64, Sent>,
    last_attempt: u64,
    check_at: Duration,
    /// No open question has an earlier deadline.
    first_deadline: Duration,
}

impl Relay {
    /// Creates the relay of a member that knows no leader yet. A request has at most `batch_max` questions.
    #[must_use]
    pub fn new(own_id: u64, batch_max: usize) -> Self {
        Self { own_id, batch_max, ..Self::default() }
    }

    /// Whether no question is open, and no attempt is under way.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.attempts.is_empty() && self.queues.iter().all(|queue| queue.waiting.is_empty())
    }

    /// When the owner must next call [`Relay::follow`], [`Relay::expire`] and [`Relay::begin`], if nothing happens before.
    #[must_use]
    pub fn next_due(&self, now: Duration) -> Option<Duration> {
        let waiting = self.queues.iter().filter(|queue| !queue.waiting.is_empty());
        let pauses = waiting.map(|queue| queue.resume_at);
        let check = (!self.is_empty()).then_some(self.check_at);
        pauses.filter(|time| *time > now).chain(check).min()
    }

    /// Takes a client's question.
    pub fn add(&mut self, question: Question) {
        let is_renewal = matches!(question.request, Request::Renew(_));
        let kind = if is_renewal { Kind::Renewal } else { Kind::TimeToLive };
        self.first_deadline = self.first_deadline.min(question.deadline);
        self.queues[kind as usize].add(question);
    }

    /// Notes who leads, or 0. Returns whether that has changed. All attempts are given up then, and their questions go to the
    /// new leader first.
    pub fn follow(&mut self, leader: u64) -> bool {
        if leader == self.leader {
            return false;
        }
        let fresh = Self::new(self.own_id, self.batch_max);
        let fresh = Self { leader, last_attempt: self.last_attempt, ..fresh };
        let old = std::mem::replace(self, fresh);
        let sent = old.attempts.into_values().flat_map(|attempt| attempt.questions).flatten();
        let waiting = old.queues.into_iter().flat_map(|queue| queue.waiting.into_values());
        sent.chain(waiting).for_each(|question| self.add(question));
        true
    }

    /// How long the leader needs for an answer. Without a recent one, it is at least the age of the oldest attempt.
    fn delay(&self, now: Duration) -> Duration {
        match (self.fastest, self.attempts.first_key_value()) {
            (Some((at, took)), _) if now < at + 2 * SAMPLE_TIME => took,
            (_, Some((_, oldest))) => now.saturating_sub(oldest.began),
            (_, None) => Duration::ZERO,
        }
    }

    /// The attempts of a kind that are under way beyond its reserved ones; `None` if it has one of those left.
    fn extra_attempts(&self, kind: Kind) -> Option<usize> {
        self.queues[kind as usize].attempts.checked_sub(kind.reserved_attempts())
    }

    /// The questions of a kind that are under way without an answer.
    fn unanswered(&self, kind: Kind) -> usize {
        self.attempts.values().filter(|it| it.kind == kind).map(|it| it.unanswered).sum()
    }

    fn has_room(&self, kind: Kind, extra_max: usize, now: Duration) -> bool {
        if self.leader == self.own_id && self.unanswered(kind) >= OWN_UNANSWERED_MAX {
            return false;
        }
        let Some(extra) = self.extra_attempts(kind) else { return true };
        if self.is_single[kind.page()] && known_bug!("few-requests-to-etcd") {
            return false;
        }
        let all: usize = Kind::ALL.into_iter().filter_map(|it| self.extra_attempts(it)).sum();
        let useful = self.delay(now).as_micros() / DELAY_PER_ATTEMPT.as_micros();
        all < extra_max && (extra as u128) < useful
    }

    /// Begins the next attempt that is due. The member has descriptors for `extra_max` attempts beyond [`RESERVED_ATTEMPTS`].
    pub fn begin(&mut self, extra_max: usize, now: Duration) -> Option<Attempt> {
        let kind = Kind::ALL.into_iter().find(|&kind| {
            let is_due = self.queues[kind as usize].is_due(now);
            self.leader != 0 && is_due && self.has_room(kind, extra_max, now)
        })?;
        self.last_attempt += 1;
        let id = self.last_attempt;
        let pause = GATHER_TIME.max(self.delay(now) / BATCHES_PER_DELAY);
        let queue = &mut self.queues[kind as usize];
        queue.attempts += 1;
        let mut count = 1;
        if !self.is_single[kind.page()] {
            count = queue.waiting.len().min(self.batch_max);
            queue.pause_until(now + if count == self.batch_max { GATHER_TIME } else { pause });
            queue.awaited = Some(id);
        }
        let questions: Vec<_> = (0..count).map(|_| queue.take()).collect();
        let requests = questions.iter().flatten().map(|question| question.request).collect();
        let url_index = self.url_index;
        self.attempts
            .insert(id, Sent { kind, url_index, began: now, questions, unanswered: count });
        Some(Attempt { id, leader: self.leader, url_index, requests })
    }

    /// Notes that a request of an attempt is answered. Returns the token of its question, if that is still open.
    pub fn on_answer(&mut self, id: u64, position: usize) -> Option<u64> {
        let attempt = self.attempts.get_mut(&id)?;
        let queue = &mut self.queues[attempt.kind as usize];
        if queue.awaited.take_if(|awaited| *awaited == id).is_some() {
            queue.pause_until(attempt.began);
            // The leader's own batches need no request, so they are not worth waiting for.
            if attempt.kind != Kind::RepeatedRenewal && self.leader != self.own_id {
                queue.resume_at += GATHER_TIME;
                let open = attempt.questions.len() + queue.waiting.len();
                queue.enough = Some(open.min(self.batch_max));
            }
        }
        attempt.unanswered = attempt.unanswered.saturating_sub(1);
        Some(attempt.questions.get_mut(position)?.take()?.token)
    }

    /// Ends an attempt. Its open questions are asked again.
    pub fn on_end(&mut self, id: u64, end: End, now: Duration) {
        let Some(Sent { kind, url_index, began, questions, .. }) = self.attempts.remove(&id) else {
            return;
        };
        if end == End::Failed {
            self.url_index = self.url_index.max(url_index + 1);
        } else {
            self.is_single[kind.page()] = end == End::Single;
            let took = now.saturating_sub(began);
            if self.fastest.is_none_or(|(at, fastest)| took <= fastest || at + SAMPLE_TIME <= now) {
                self.fastest = Some((now, took));
            }
        }
        let queue = &mut self.queues[kind as usize];
        queue.attempts -= 1;
        let open = questions.iter().flatten().copied();
        if end == End::Single {
            open.for_each(|question| queue.add(question));
            return;
        }
        if questions.iter().all(Option::is_none) {
            return;
        }
        // The pause counts from the beginning, so that many slow failures do not add up to a long one.
        queue.pause_until(queue.resume_at.max(began + RETRY_INTERVAL));
        let next_kind = if kind == Kind::Renewal { Kind::RepeatedRenewal } else { kind };
        let next = &mut self.queues[next_kind as usize];
        if next.waiting.is_empty() {
            next.pause_until(now + RETRY_INTERVAL);
        }
        open.for_each(|question| next.add(question));
    }

    /// Removes the questions whose deadline has passed, and returns their tokens.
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
        let mut is_late = |question: &Question| {
            let is_late = question.deadline <= now;
            if is_late {
                tokens.push(question.token);
            } else {
                self.first_deadline = self.first_deadline.min(question.deadline);
            }
            is_late
        };
        for question in self.attempts.values_mut().flat_map(|attempt| &mut attempt.questions) {
            question.take_if(|question| is_late(question));
        }
        for queue in &mut self.queues {
            queue.waiting.retain(|_, question| !is_late(question));
        }
        tokens
    }
}

#[cfg(test)]
mod tests;
