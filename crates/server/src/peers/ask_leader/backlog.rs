//! The questions about leases that the leader has not answered yet. Decides which are sent when, and does no I/O.
//!
//! Renewals travel in batches if the leader takes those. The next batch leaves when the one before has its first answers, so
//! batches grow with the load, and the leader confirms its leadership once for each.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rpc::{AskLeader, LeaderRequest};
use tokio::time::Instant;
use transport::{LeasesPerRequest, RENEWALS_PER_REQUEST_MAX};

use super::RETRY_INTERVAL;
use crate::shared::queues::LEADER_QUESTIONS_MAX;

/// The longest time for which a batch without answers holds back the next.
const BATCH_WAIT_MAX: Duration = Duration::from_millis(50);
/// The least time between two batches while renewals overlap. A request to the leader costs far more than a lease in it.
/// A client that waits for each answer before it renews the next lease is not delayed.
const GATHER_TIME: Duration = Duration::from_millis(3);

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
struct Queue {
    waiting: VecDeque<AskLeader>,
    /// How many attempts are under way.
    attempts: usize,
    /// No attempt begins before this time.
    resume_at: Instant,
    /// The batch whose first answers end the pause.
    awaited: Option<u64>,
}

/// Questions that are sent in one request.
struct Attempt {
    kind: Kind,
    began: Instant,
    /// `None` for a question that is answered or has timed out.
    questions: Vec<Option<AskLeader>>,
}

/// See the module.
pub(super) struct Backlog {
    queues: [Queue; 3],
    attempts: BTreeMap<u64, Attempt>,
    last_attempt: u64,
    leases_per_request: LeasesPerRequest,
    /// Whether this member is the leader. Then a batch needs no request, and is not worth waiting for.
    is_local: bool,
    gathers_until: Instant,
}

impl Backlog {
    pub(super) fn new(now: Instant) -> Self {
        let queue =
            |_| Queue { waiting: VecDeque::new(), attempts: 0, resume_at: now, awaited: None };
        Self {
            queues: Kind::ALL.map(queue),
            attempts: BTreeMap::new(),
            last_attempt: 0,
            leases_per_request: LeasesPerRequest::Many,
            is_local: false,
            gathers_until: now,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.attempts.is_empty() && self.waiting() == 0
    }

    pub(super) fn is_full(&self) -> bool {
        self.waiting() >= LEADER_QUESTIONS_MAX
    }

    /// Whether no renewal would be sent now, so that a new one need not wake the thread.
    pub(super) fn is_gathering(&self, now: Instant) -> bool {
        now < self.gathers_until
    }

    /// When the next pause ends that holds back a question.
    pub(super) fn next_resume(&self, now: Instant) -> Option<Instant> {
        let waiting = self.queues.iter().filter(|queue| !queue.waiting.is_empty());
        let times = waiting.map(|queue| queue.resume_at).chain([self.gathers_until]);
        times.filter(|time| *time > now).min()
    }

    pub(super) fn add(&mut self, question: AskLeader) {
        let is_renewal = matches!(question.request, LeaderRequest::LeaseRenew(_));
        let kind = if is_renewal { Kind::Renewal } else { Kind::TimeToLive };
        self.queues[kind as usize].waiting.push_back(question);
    }

    /// Begins the next attempt that is due. Returns its id and its requests, which are renewals, or one other request.
    pub(super) fn begin(&mut self, now: Instant) -> Option<(u64, Vec<LeaderRequest>)> {
        let kind = Kind::ALL.into_iter().find(|kind| {
            let queue = &self.queues[*kind as usize];
            !queue.waiting.is_empty()
                && queue.attempts < kind.attempts_max()
                && queue.resume_at <= now
        })?;
        self.last_attempt += 1;
        let id = self.last_attempt;
        let queue = &mut self.queues[kind as usize];
        queue.attempts += 1;
        let mut count = 1;
        if kind != Kind::TimeToLive && self.leases_per_request == LeasesPerRequest::Many {
            count = queue.waiting.len().min(RENEWALS_PER_REQUEST_MAX);
            queue.resume_at = now + BATCH_WAIT_MAX;
            queue.awaited = Some(id);
        }
        let requests = queue.waiting.range(..count).map(|question| question.request).collect();
        let questions = queue.waiting.drain(..count).map(Some).collect();
        if queue.waiting.is_empty() {
            queue.waiting.shrink_to(RENEWALS_PER_REQUEST_MAX);
        }
        self.attempts.insert(id, Attempt { kind, began: now, questions });
        Some((id, requests))
    }

    /// Notes that a request of an attempt is answered. Returns the token of its question, if that is still open.
    pub(super) fn on_answer(&mut self, id: u64, position: usize) -> Option<u64> {
        let attempt = self.attempts.get_mut(&id)?;
        let queue = &mut self.queues[attempt.kind as usize];
        if queue.awaited.take_if(|awaited| *awaited == id).is_some() {
            queue.resume_at = attempt.began;
            let overlap = attempt.questions.len() > 1 || !queue.waiting.is_empty();
            let has_room = queue.waiting.len() < RENEWALS_PER_REQUEST_MAX;
            if attempt.kind == Kind::Renewal && overlap && has_room && !self.is_local {
                queue.resume_at += GATHER_TIME;
                self.gathers_until = queue.resume_at;
            }
        }
        Some(attempt.questions.get_mut(position)?.take()?.token)
    }

    /// Ends an attempt; its open questions are asked again. `learned` is what the leader's answer has shown, if anything.
    pub(super) fn on_end(&mut self, id: u64, learned: Option<LeasesPerRequest>, now: Instant) {
        let Some(Attempt { kind, questions, .. }) = self.attempts.remove(&id) else { return };
        self.leases_per_request = learned.unwrap_or(self.leases_per_request);
        let open: Vec<AskLeader> = questions.into_iter().flatten().collect();
        let queue = &mut self.queues[kind as usize];
        queue.attempts -= 1;
        if learned == Some(LeasesPerRequest::One) {
            // The leader has not looked at the others.
            open.into_iter().rev().for_each(|question| queue.waiting.push_front(question));
            return;
        }
        if open.is_empty() {
            return;
        }
        queue.resume_at = now + RETRY_INTERVAL;
        let next_kind = if kind == Kind::Renewal { Kind::RepeatedRenewal } else { kind };
        let next = &mut self.queues[next_kind as usize];
        if next.waiting.is_empty() {
            next.resume_at = now + RETRY_INTERVAL;
        }
        next.waiting.extend(open);
    }

    /// Gives up all attempts, because the leader has changed. Their questions go to the new one first.
    pub(super) fn restart(&mut self, is_local: bool, now: Instant) {
        let fresh = Self { last_attempt: self.last_attempt, is_local, ..Self::new(now) };
        let old = std::mem::replace(self, fresh);
        let sent = old.attempts.into_values().flat_map(|attempt| attempt.questions).flatten();
        let waiting = old.queues.into_iter().rev().flat_map(|queue| queue.waiting);
        sent.chain(waiting).for_each(|question| self.add(question));
    }

    /// Removes the questions whose deadline has passed, and returns their tokens.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<u64> {
        let mut tokens = Vec::new();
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

    fn waiting(&self) -> usize {
        self.queues.iter().map(|queue| queue.waiting.len()).sum()
    }
}

#[cfg(test)]
mod tests;
