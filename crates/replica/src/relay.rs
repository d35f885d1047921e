//! Relays clients' questions about leases to the leader: decides which are sent when, and repeats those without an answer.
//!
//! Renewals travel in batches if the leader takes those. The next batch leaves when the one before has its first answers, so
//! batches grow with the load, and the leader confirms its leadership once for each. A follower also waits briefly until it has
//! as many renewals as were open then. Clients that wait for each answer are not delayed, because they are all back by that time.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// How long an attempt may take. A leader answers within a second unless the lease is being revoked.
pub const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause before the leader is asked again after a failure.
pub const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// While questions are open, the leader and their deadlines are checked at this interval.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The longest time for which a batch without answers holds back the next.
const BATCH_WAIT_MAX: Duration = Duration::from_millis(50);
/// The longest time between two batches for which a follower gathers renewals. A request to the leader costs far more than a lease in it.
const GATHER_TIME: Duration = Duration::from_millis(3);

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
    /// Identifies the client's call.
    pub token: u64,
    /// When that call times out.
    pub deadline: Duration,
    /// What it asks.
    pub request: Request,
}

/// One request to the leader. The owner reports its answers and, within [`ATTEMPT_TIMEOUT`], its end.
#[derive(Debug)]
pub struct Attempt {
    /// Identifies it in these reports.
    pub id: u64,
    /// The member to ask, which may be this one.
    pub leader: u64,
    /// Which of the leader's URLs to use. The count goes round.
    pub url_index: usize,
    /// Renewals, or one other request.
    pub requests: Vec<Request>,
}

/// How an attempt has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The leader has looked at all of its requests.
    Whole,
    /// The leader renews one lease at a time, as etcd does, and has looked only at the last.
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

    const fn attempts_max(self) -> usize {
        match self {
            Self::Renewal => 16,
            Self::RepeatedRenewal | Self::TimeToLive => 8,
        }
    }
}

/// The questions of one kind that are not under way.
#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<Question>,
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
}

/// See the module.
#[derive(Debug, Default)]
pub struct Relay {
    own_id: u64,
    /// The most renewals in one request.
    batch_max: usize,
    /// The id of the member that gets the questions, or 0 while no leader is known.
    leader: u64,
    /// Whether the leader has shown that it takes no batches.
    is_single: bool,
    /// Counts the failures that have made the attempts change to the leader's next URL.
    url_index: usize,
    queues: [Queue; 3],
    attempts: BTreeMap<u64, Sent>,
    last_attempt: u64,
    check_at: Duration,
}

impl Relay {
    /// Creates the relay of a member that knows no leader yet. A request has at most `batch_max` renewals.
    #[must_use]
    pub fn new(own_id: u64, batch_max: usize) -> Self {
        Self { own_id, batch_max, ..Self::default() }
    }

    /// Whether no question is open, and no attempt is under way.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.attempts.is_empty() && self.waiting() == 0
    }

    /// The number of questions that are not under way.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.queues.iter().map(|queue| queue.waiting.len()).sum()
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
        self.queues[kind as usize].waiting.push_back(question);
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
        let waiting = old.queues.into_iter().rev().flat_map(|queue| queue.waiting);
        sent.chain(waiting).for_each(|question| self.add(question));
        true
    }

    /// Begins the next attempt that is due.
    pub fn begin(&mut self, now: Duration) -> Option<Attempt> {
        let kind = Kind::ALL.into_iter().find(|kind| {
            let queue = &self.queues[*kind as usize];
            self.leader != 0 && queue.is_due(now) && queue.attempts < kind.attempts_max()
        })?;
        self.last_attempt += 1;
        let id = self.last_attempt;
        let queue = &mut self.queues[kind as usize];
        queue.attempts += 1;
        let mut count = 1;
        if kind != Kind::TimeToLive && !self.is_single {
            count = queue.waiting.len().min(self.batch_max);
            queue.pause_until(now + BATCH_WAIT_MAX);
            queue.awaited = Some(id);
        }
        let requests = queue.waiting.range(..count).map(|question| question.request).collect();
        let questions = queue.waiting.drain(..count).map(Some).collect();
        if queue.waiting.is_empty() {
            queue.waiting.shrink_to(self.batch_max);
        }
        let url_index = self.url_index;
        self.attempts.insert(id, Sent { kind, url_index, began: now, questions });
        Some(Attempt { id, leader: self.leader, url_index, requests })
    }

    /// Notes that a request of an attempt is answered. Returns the token of its question, if that is still open.
    pub fn on_answer(&mut self, id: u64, position: usize) -> Option<u64> {
        let attempt = self.attempts.get_mut(&id)?;
        let queue = &mut self.queues[attempt.kind as usize];
        if queue.awaited.take_if(|awaited| *awaited == id).is_some() {
            queue.pause_until(attempt.began);
            // The leader's own batches need no request, so they are not worth waiting for.
            if attempt.kind == Kind::Renewal && self.leader != self.own_id {
                queue.resume_at += GATHER_TIME;
                let open = attempt.questions.len() + queue.waiting.len();
                queue.enough = Some(open.min(self.batch_max));
            }
        }
        Some(attempt.questions.get_mut(position)?.take()?.token)
    }

    /// Ends an attempt. Its open questions are asked again.
    pub fn on_end(&mut self, id: u64, end: End, now: Duration) {
        let Some(Sent { kind, url_index, questions, .. }) = self.attempts.remove(&id) else {
            return;
        };
        if end == End::Failed {
            self.url_index = self.url_index.max(url_index + 1);
        } else if kind != Kind::TimeToLive {
            self.is_single = end == End::Single;
        }
        let open: Vec<Question> = questions.into_iter().flatten().collect();
        let queue = &mut self.queues[kind as usize];
        queue.attempts -= 1;
        if end == End::Single {
            open.into_iter().rev().for_each(|question| queue.waiting.push_front(question));
            return;
        }
        if open.is_empty() {
            return;
        }
        queue.pause_until(now + RETRY_INTERVAL);
        let next_kind = if kind == Kind::Renewal { Kind::RepeatedRenewal } else { kind };
        let next = &mut self.queues[next_kind as usize];
        if next.waiting.is_empty() {
            next.pause_until(now + RETRY_INTERVAL);
        }
        next.waiting.extend(open);
    }

    /// Removes the questions whose deadline has passed, and returns their tokens.
    pub fn expire(&mut self, now: Duration) -> Vec<u64> {
        let mut tokens = Vec::new();
        if now < self.check_at {
            return tokens;
        }
        self.check_at = now + CHECK_INTERVAL;
        for question in self.attempts.values_mut().flat_map(|attempt| &mut attempt.questions) {
            tokens.extend(question.take_if(|it| it.deadline <= now).map(|it| it.token));
        }
        for queue in &mut self.queues {
            queue.waiting.retain(|question| {
                let is_late = question.deadline <= now;
                if is_late {
                    tokens.push(question.token);
                }
                !is_late
            });
        }
        tokens
    }
}

#[cfg(test)]
mod tests;
