//! The leader's care of leases: it renews them, says how long they have left, and ends those that expire.
//!
//! A renewal counts from its arrival. It is acknowledged when a quorum has confirmed that this member still leads, so that any
//! successor begins its own count later. It waits for apply only if the log has an entry about that very lease.
//!
//! Revocations and checkpoints go in rounds, one at a time. So they are as fast as the log and apply, and never pile up there.

mod unapplied;

use std::collections::BTreeSet;
use std::time::Duration;

use api::etcdserverpb::LeaseCheckpoint;
use apply::{LeaseRequests, LeasesDue};
use bytes::Bytes;
use known_bugs::known_bug;
use lease::Primary;
use raft::Entry;

use self::unapplied::Unapplied;
use crate::Options;
use crate::message::{LeaseAnswer, LeaseQuestion};

/// The contexts of read indexes for leases begin with this. Those of reads are shorter.
const CONTEXT_PREFIX: &[u8] = b"leases of the leader";

/// A question about one lease that has no answer yet.
#[derive(Clone, Copy, Debug)]
struct Question {
    token: u64,
    id: i64,
    is_renewal: bool,
    arrived_at: Duration,
    /// The index that must be applied first; known once the leadership is confirmed.
    awaited_index: u64,
}

/// The progress of the current revocations and checkpoints.
#[derive(Debug)]
enum Round {
    Over,
    /// Apply encodes the requests.
    Encoding,
    Encoded(LeaseRequests),
    /// They are in the log, up to this index.
    Proposed(u64),
}

/// The state of one term in which this member leads.
#[derive(Debug)]
pub(crate) struct Leases {
    term: u64,
    table: lease::Reader,
    primary: Primary,
    unapplied: Unapplied,
    /// The applied index up to which the primary has followed the log.
    followed: u64,
    /// Questions that have arrived since the last [`Leases::advance`], which has the time.
    arrived: Vec<Question>,
    /// Those that wait for the next confirmation of the leadership, and those that wait for the current one.
    unconfirmed: Vec<Question>,
    confirming: Vec<Question>,
    /// Those whose confirmation has just come, and those that wait for apply.
    confirmed: Vec<Question>,
    waiting: Vec<Question>,
    /// The number of confirmations that were asked for.
    confirmations: u64,
    /// The time after which clients give up.
    timeout: Duration,
    round: Round,
    /// The leases that the current round checkpoints, or has proposed to revoke. Their renewals wait for its end.
    in_round: BTreeSet<i64>,
    /// The leases whose renewal needs their checkpoint cleared in the next round.
    to_clear: BTreeSet<i64>,
    /// The last index of the log at the election.
    inherited_index: u64,
    /// The count of the leases that are granted up to that index begins at this time at the earliest.
    extended_until: Duration,
    /// Whether the first extension is not over yet.
    is_new: bool,
    /// See [`Leases::next_due`]. It is kept, because consensus asks for it at every turn.
    due: Option<Duration>,
}

impl Leases {
    /// Begins to count. `unapplied` are the entries after the index `applied`.
    pub(crate) fn new(
        options: &Options,
        term: u64,
        applied: u64,
        unapplied: &[Entry],
        now: Duration,
    ) -> Self {
        // Clients could not renew their leases while there was no leader.
        let extended_until = now + options.tick * options.election_ticks;
        let mut primary = Primary::new(&options.leases.table(), options.lease_checkpoint, now);
        primary.extend(extended_until);
        let mut leases = Self {
            term,
            table: options.leases.clone(),
            primary,
            unapplied: Unapplied::default(),
            followed: applied,
            arrived: Vec::new(),
            unconfirmed: Vec::new(),
            confirming: Vec::new(),
            confirmed: Vec::new(),
            waiting: Vec::new(),
            confirmations: 0,
            timeout: options.tick * options.change_ticks,
            round: Round::Over,
            in_round: BTreeSet::new(),
            to_clear: BTreeSet::new(),
            inherited_index: applied + unapplied.len() as u64,
            extended_until,
            is_new: true,
            due: Some(now),
        };
        leases.handle_appended(unapplied);
        leases
    }

    /// Notes entries that this leader has appended to its log.
    #[inline]
    pub(crate) fn handle_appended(&mut self, entries: &[Entry]) {
        self.unapplied.append(entries);
    }

    /// Whether the applied index matters to a lease.
    #[inline]
    pub(crate) fn awaits_applied(&self) -> bool {
        !self.unapplied.is_empty() || matches!(self.round, Round::Proposed(_))
    }

    /// When [`Leases::advance`] is due although nothing has happened.
    #[inline]
    pub(crate) fn next_due(&self) -> Option<Duration> {
        self.due
    }

    /// Works out [`Leases::next_due`], as the last of the steps that begin with [`Leases::advance`].
    pub(crate) fn schedule(&mut self) {
        let round = self.primary.next_due().filter(|_| matches!(self.round, Round::Over));
        self.due = round.into_iter().chain(self.is_new.then_some(self.extended_until)).min();
    }

    /// Whether there is work at this time and applied index.
    #[inline]
    pub(crate) fn is_due(&self, applied: u64, now: Duration) -> bool {
        (applied > self.followed && self.awaits_applied())
            || !self.arrived.is_empty()
            || !self.confirmed.is_empty()
            || matches!(self.round, Round::Encoded(_))
            || self.due.is_some_and(|due| due <= now)
    }

    /// Takes a question. Returns the answer if that needs no confirmation.
    pub(crate) fn ask(&mut self, token: u64, question: LeaseQuestion) -> Option<LeaseAnswer> {
        let (id, is_renewal) = match question {
            LeaseQuestion::Renew(id) => (id, true),
            LeaseQuestion::TimeToLive(id) => (id, false),
            LeaseQuestion::Sort(mut ids) => {
                self.primary.sort(&mut ids);
                return Some(LeaseAnswer::Sorted(ids));
            }
        };
        let arrived_at = Duration::ZERO;
        self.arrived.push(Question { token, id, is_renewal, arrived_at, awaited_index: 0 });
        None
    }

    /// Follows the entries that are applied now, and counts the renewals that have arrived.
    // DIFF(etcd): there a lease cannot be renewed once its time is over.
    pub(crate) fn advance(&mut self, applied: u64, now: Duration) {
        self.followed = applied;
        while let Some((index, id)) = self.unapplied.take_applied(applied) {
            let from = if index <= self.inherited_index { self.extended_until } else { now };
            self.primary.follow(id, &self.table.table(), from.max(now));
        }
        if matches!(self.round, Round::Proposed(index) if index <= applied) {
            self.end_round();
        }
        for question in self.arrived.drain(..) {
            if question.is_renewal && !known_bug!("renewal-behind-apply") {
                self.primary.renew(question.id, now);
            }
            self.unconfirmed.push(Question { arrived_at: now, ..question });
        }
        for questions in [&mut self.unconfirmed, &mut self.waiting] {
            let old = questions.partition_point(|it| it.arrived_at + self.timeout < now);
            questions.drain(..old);
        }
    }

    /// Whether the extension for the election has just ended. This is true once.
    pub(crate) fn take_extension_end(&mut self, now: Duration) -> bool {
        self.extended_until <= now && std::mem::take(&mut self.is_new)
    }

    /// Lets all leases last as if they were renewed at `from`.
    pub(crate) fn extend(&mut self, from: Duration) {
        self.extended_until = from;
        self.primary.extend(from);
    }

    /// The context of the next read index, if one is needed. Only one is under way, so the questions of a burst share a few.
    /// A leader repeats it with each heartbeat, and so it is never lost within a term.
    // DIFF(etcd): a leader of etcd answers without a confirmation.
    pub(crate) fn next_confirmation(&mut self) -> Option<Bytes> {
        if self.unconfirmed.is_empty() || !self.confirming.is_empty() {
            return None;
        }
        std::mem::swap(&mut self.unconfirmed, &mut self.confirming);
        self.confirmations += 1;
        Some(self.context().into())
    }

    fn context(&self) -> Vec<u8> {
        [CONTEXT_PREFIX, &self.term.to_be_bytes(), &self.confirmations.to_be_bytes()].concat()
    }

    /// Handles a read index that a quorum has confirmed, which may be that of a read.
    #[inline]
    pub(crate) fn handle_confirmation(&mut self, context: &[u8]) {
        if !self.confirming.is_empty() && context == self.context() {
            self.confirmed.append(&mut self.confirming);
        }
    }

    /// The answers that can be given now. `committed` is the commit index.
    pub(crate) fn take_answers(
        &mut self,
        committed: u64,
        now: Duration,
    ) -> Vec<(u64, LeaseAnswer)> {
        let mut questions = std::mem::take(&mut self.waiting);
        for question in self.confirmed.drain(..) {
            let exists = self.primary.get(question.id).is_some();
            let mut awaited_index = self.unapplied.awaited_index(question.id, exists);
            if known_bug!("renewal-behind-apply") {
                awaited_index = awaited_index.max(committed);
            }
            questions.push(Question { awaited_index, ..question });
        }
        let mut answers = Vec::new();
        for question in questions {
            match self.answer(question, now) {
                Some(answer) => answers.push((question.token, answer)),
                None => self.waiting.push(question),
            }
        }
        answers
    }

    fn answer(&mut self, question: Question, now: Duration) -> Option<LeaseAnswer> {
        let Question { id, is_renewal, awaited_index, .. } = question;
        if awaited_index > self.followed {
            return None;
        }
        let Some(lease) = self.primary.get(id) else {
            let revived = LeaseAnswer::Alive { remaining: 1, granted: 1 };
            return Some(if known_bug!("20615") { revived } else { LeaseAnswer::NotFound });
        };
        if !is_renewal {
            let remaining = self.primary.remaining(id, now)?;
            return Some(LeaseAnswer::Alive { remaining, granted: lease.ttl });
        }
        if self.in_round.contains(&id) {
            return None;
        }
        // The next leader would shorten the lease to its checkpoint.
        if lease.remaining_ttl > 0 {
            self.to_clear.insert(id);
            return None;
        }
        // A client may count the TTL from the answer.
        self.primary.renew(id, now);
        Some(LeaseAnswer::Alive { remaining: lease.ttl, granted: lease.ttl })
    }

    /// Begins the next round, if the last one is over and something is due.
    pub(crate) fn begin_round(&mut self, now: Duration) -> Option<LeasesDue> {
        if !matches!(self.round, Round::Over) {
            return None;
        }
        let expired = self.primary.take_expired(&self.table.table(), now);
        let mut checkpoints = self.primary.take_checkpoints(now);
        checkpoints.extend(std::mem::take(&mut self.to_clear).into_iter().map(|id| (id, 0)));
        if expired.is_empty() && checkpoints.is_empty() {
            return None;
        }
        self.round = Round::Encoding;
        self.in_round = checkpoints.iter().map(|(id, _)| *id).collect();
        let checkpoint = |(id, remaining_ttl)| LeaseCheckpoint { id, remaining_ttl };
        let checkpoints = checkpoints.into_iter().map(checkpoint).collect();
        Some(LeasesDue { term: self.term, expired, checkpoints })
    }

    /// Takes the requests that apply has encoded, unless they are for an earlier term.
    pub(crate) fn handle_requests(&mut self, requests: LeaseRequests) {
        if requests.term == self.term {
            self.round = Round::Encoded(requests);
        }
    }

    /// The entries of the round, to be appended after `last_index`. Revocations are left out if their lease has been renewed or
    /// replaced while apply had them.
    pub(crate) fn take_entries(&mut self, last_index: u64, now: Duration) -> Option<Vec<Entry>> {
        let Round::Encoded(requests) = &mut self.round else { return None };
        let LeaseRequests { mut revocations, checkpoints, .. } = std::mem::take(requests);
        revocations
            .retain(|&(id, _)| self.primary.is_expired(id, now) && !self.unapplied.may_prolong(id));
        self.in_round.extend(revocations.iter().map(|(id, _)| *id));
        let data = revocations.into_iter().map(|(_, data)| data).chain(checkpoints);
        let entries: Vec<Entry> = data.map(|data| Entry { data, ..Entry::default() }).collect();
        if entries.is_empty() {
            self.end_round();
            return None;
        }
        self.round = Round::Proposed(last_index + entries.len() as u64);
        Some(entries)
    }

    /// Ends the round. What it has not achieved is due again later.
    pub(crate) fn end_round(&mut self) {
        self.round = Round::Over;
        self.in_round.clear();
    }

    /// The tokens of all questions without an answer.
    pub(crate) fn into_tokens(self) -> impl Iterator<Item = u64> {
        let lists = [self.waiting, self.confirmed, self.confirming, self.unconfirmed, self.arrived];
        lists.into_iter().flatten().map(|question| question.token)
    }
}
