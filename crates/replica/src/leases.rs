//! Lease management on the leader: keep-alives, TTL queries and expiry.
//!
//! A keep-alive counts from its arrival. It is acknowledged at once if a quorum has confirmed the
//! leader recently, and otherwise after the next confirmation. It waits for apply only if the Raft
//! log has an entry for that same lease. The same holds for a TTL query. A lease is reported as
//! missing or expired only after a fresh confirmation.
//!
//! Revocations and checkpoints are proposed in batches, one at a time. So they are paced by the
//! Raft log and apply, and never pile up there.

mod confirmations;
mod terms;
mod unapplied;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use api::etcdserverpb::LeaseCheckpoint;
use apply::{LeaseRequests, LeasesDue};
use bytes::Bytes;
use known_bugs::known_bug;
use lease::{Primary, Succession};
use raft::Entry;

use self::confirmations::LeadershipConfirmations;
use self::unapplied::{LeaseEntry, UnappliedLeaseEntries};
use crate::Options;
use crate::message::{LeaseRequest, LeaseResponse};

pub(crate) use self::terms::Terms;

/// The type of a lease request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestKind {
    KeepAlive,
    TimeToLive,
    TimeToLiveWithKeys,
}

/// A pending request for one lease.
#[derive(Clone, Copy, Debug)]
struct PendingRequest {
    token: u64,
    id: i64,
    kind: RequestKind,
    arrived_at: Duration,
    /// The index that must be applied first; known once the leadership is confirmed.
    awaited_index: u64,
}

/// The progress of the current revocations and checkpoints.
#[derive(Debug)]
enum BatchState {
    Idle,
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
    unapplied: UnappliedLeaseEntries,
    /// No later entry of the log changes users or roles.
    users_changed_at: u64,
    /// The applied index up to which the primary lessor has followed the Raft log.
    applied_index: u64,
    /// Requests that have arrived since the last [`Leases::advance`], which timestamps them.
    new_requests: Vec<PendingRequest>,
    /// Those that wait for a confirmation, with its number.
    unconfirmed: VecDeque<(u64, PendingRequest)>,
    /// Those that need no further confirmation, until the next [`Leases::take_responses`].
    confirmed: Vec<PendingRequest>,
    /// Those that wait for apply, or for the end of a batch.
    waiting_requests: VecDeque<PendingRequest>,
    /// The highest index that one of them, or a checkpoint, has awaited.
    awaited_index: u64,
    /// Whether something has happened that they may wait for.
    should_retry_waiting: bool,
    confirmations: LeadershipConfirmations,
    /// The time after which clients give up.
    timeout: Duration,
    batch: BatchState,
    /// The leases that the current batch checkpoints, or has proposed to revoke. Their keep-alives
    /// wait for its end.
    leases_in_batch: BTreeSet<i64>,
    /// Whether an entry about one of them was applied before the batch was proposed. Its
    /// checkpoints are then dropped, and the keep-alives that wait for them are retried.
    is_batch_outdated: bool,
    /// The leases whose keep-alive needs their checkpoint cleared in the next batch.
    checkpoints_to_clear: BTreeSet<i64>,
    /// The last index of the log at the election.
    inherited_index: u64,
    /// The earliest start of the TTL countdown for the leases granted up to that index.
    extended_until: Duration,
    /// Whether the first extension is not over yet.
    is_in_first_extension: bool,
    tick: Duration,
    election_timeout: Duration,
    /// The minimum number of ticks left in the first extension, regardless of the clock. A former
    /// leader relies on them.
    extension_ticks: u32,
    /// Whether one of these ticks has passed since the last [`Leases::advance`].
    has_ticked: bool,
    /// See [`Leases::next_due`]. It is cached, because consensus reads it in every event loop
    /// iteration.
    next_due_at: Option<Duration>,
}

impl Leases {
    /// Starts tracking lease expiry. `unapplied` are the entries after the index `applied`.
    /// `gets_ticks` says whether ticks come without a pause.
    pub(crate) fn new(
        options: &Options,
        succession: Succession,
        applied: u64,
        unapplied: &[Entry],
        gets_ticks: bool,
        now: Duration,
    ) -> Self {
        let term = succession.term;
        let inherited_index = applied + unapplied.len() as u64;
        let election_timeout = options.tick * options.election_ticks;
        // Clients could not renew their leases while there was no leader, and the former one may
        // still acknowledge keep-alives.
        let extended_until = now + election_timeout;
        let mut primary =
            Primary::new(&options.leases.table(), options.lease_checkpoint, succession, now);
        primary.extend(extended_until);
        let mut leases = Self {
            term,
            table: options.leases.clone(),
            primary,
            unapplied: UnappliedLeaseEntries::default(),
            users_changed_at: applied.max(1),
            applied_index: applied,
            new_requests: Vec::new(),
            unconfirmed: VecDeque::new(),
            confirmed: Vec::new(),
            waiting_requests: VecDeque::new(),
            awaited_index: 0,
            should_retry_waiting: false,
            confirmations: LeadershipConfirmations::new(term, election_timeout),
            timeout: options.tick * options.change_ticks,
            batch: BatchState::Idle,
            leases_in_batch: BTreeSet::new(),
            is_batch_outdated: false,
            checkpoints_to_clear: BTreeSet::new(),
            inherited_index,
            extended_until,
            is_in_first_extension: true,
            tick: options.tick,
            election_timeout,
            extension_ticks: if gets_ticks { options.election_ticks } else { 0 },
            has_ticked: false,
            next_due_at: Some(now),
        };
        if leases.primary.next_checkpoint().is_some() {
            leases.awaited_index = inherited_index;
        }
        leases.handle_appended(unapplied);
        leases
    }

    /// Records entries that this leader has appended to its log.
    #[inline]
    pub(crate) fn handle_appended(&mut self, entries: &[Entry]) {
        self.unapplied.append(entries);
        if let Some(change) = entries.iter().rfind(|entry| apply::may_change_users(entry)) {
            self.users_changed_at = change.index;
        }
    }

    /// See [`Replica::users_changed_at`](crate::Replica::users_changed_at).
    #[inline]
    pub(crate) fn users_changed_at(&self) -> u64 {
        self.users_changed_at
    }

    #[inline]
    pub(crate) fn tick(&mut self) {
        if self.extension_ticks > 0 {
            self.extension_ticks -= 1;
            self.has_ticked = true;
        }
    }

    /// Whether the first extension still counts ticks. If they paused because the other members
    /// were removed, each later tick would extend all leases again.
    pub(crate) fn needs_ticks(&self) -> bool {
        self.extension_ticks > 0
    }

    /// Whether the applied index matters to a lease.
    #[inline]
    pub(crate) fn awaits_applied(&self) -> bool {
        !self.unapplied.is_empty()
            || matches!(self.batch, BatchState::Proposed(_))
            || self.applied_index < self.awaited_index
    }

    /// When [`Leases::advance`] is due although nothing has happened.
    #[inline]
    pub(crate) fn next_due(&self) -> Option<Duration> {
        self.next_due_at
    }

    /// Works out [`Leases::next_due`], as the last of the steps that begin with
    /// [`Leases::advance`].
    pub(crate) fn schedule(&mut self) {
        let next_checkpoint = self.primary.next_checkpoint().filter(|_| self.may_checkpoint());
        let next_batch_at = self.primary.next_expiry().into_iter().chain(next_checkpoint).min();
        let next_batch_at = next_batch_at.filter(|_| matches!(self.batch, BatchState::Idle));
        let extension_end =
            if self.is_in_first_extension { Some(self.extended_until) } else { None };
        self.next_due_at = next_batch_at.into_iter().chain(extension_end).min();
    }

    /// Whether the primary has seen all checkpoints that the former leader has cleared for
    /// keep-alives.
    fn may_checkpoint(&self) -> bool {
        self.applied_index >= self.inherited_index
    }

    /// Whether there is work at this time and applied index.
    #[inline]
    pub(crate) fn is_due(&self, applied: u64, now: Duration) -> bool {
        (applied > self.applied_index && self.awaits_applied())
            || !self.new_requests.is_empty()
            || self.has_ticked
            || (self.is_batch_outdated && matches!(self.batch, BatchState::Idle))
            || self
                .unconfirmed
                .front()
                .is_some_and(|&(number, _)| self.confirmations.is_confirmed(number))
            || self.needs_confirmation(now)
            || matches!(self.batch, BatchState::Encoded(_))
            || self.next_due_at.is_some_and(|due| due <= now)
    }

    /// Takes a request. Returns the response if that needs no confirmation.
    pub(crate) fn request(&mut self, token: u64, query: LeaseRequest) -> Option<LeaseResponse> {
        let (id, kind) = match query {
            LeaseRequest::Renew(id) => (id, RequestKind::KeepAlive),
            LeaseRequest::TimeToLive(id) => (id, RequestKind::TimeToLive),
            LeaseRequest::TimeToLiveBeforeKeys(id) => (id, RequestKind::TimeToLiveWithKeys),
            LeaseRequest::Sort(mut ids) => {
                self.primary.sort(&mut ids);
                return Some(LeaseResponse::Sorted(ids));
            }
        };
        let arrived_at = Duration::ZERO;
        self.new_requests.push(PendingRequest { token, id, kind, arrived_at, awaited_index: 0 });
        None
    }

    /// Follows the entries that are applied now, and counts the keep-alives that have arrived.
    /// `is_transferring` says that a later leader may be elected at any moment.
    // DIFF(etcd): etcd cannot renew a lease once it has expired.
    pub(crate) fn advance(&mut self, applied: u64, is_transferring: bool, now: Duration) {
        if std::mem::take(&mut self.has_ticked) {
            let end = now + self.tick * self.extension_ticks;
            if end > self.extended_until {
                self.extend(end);
            }
        }
        self.should_retry_waiting |= applied > self.applied_index;
        self.applied_index = applied;
        while let Some(LeaseEntry { index, lease_id }) = self.unapplied.take_applied(applied) {
            let from = if index <= self.inherited_index { self.extended_until } else { now };
            self.primary.follow(lease_id, &self.table.table(), from.max(now));
            self.is_batch_outdated |= !matches!(self.batch, BatchState::Proposed(_))
                && self.leases_in_batch.contains(&lease_id);
        }
        if matches!(self.batch, BatchState::Proposed(index) if index <= applied) {
            self.end_batch();
        }
        // DIFF(etcd): an etcd leader responds without a confirmation.
        let mut is_confirmed = self.confirmations.is_recent(now) && !is_transferring;
        if known_bug!("keep-alives-capped") {
            is_confirmed = false;
        }
        for request in self.new_requests.drain(..) {
            let PendingRequest { id, kind, .. } = request;
            let mut renews = kind == RequestKind::KeepAlive;
            if known_bug!("keep-alive-waits-for-apply") {
                renews = false;
            }
            if renews {
                self.primary.renew(id, now);
            }
            let request = PendingRequest { arrived_at: now, ..request };
            let is_alive = self.primary.get(id).is_some()
                && !self.primary.is_expired(id, now)
                && self.unapplied.awaited_index(id, true) == 0;
            if is_confirmed && is_alive {
                self.confirmed.push(request);
            } else {
                self.unconfirmed.push_back((self.confirmations.next_number(), request));
            }
        }
        let timeout = self.timeout;
        let is_timed_out = |request: &PendingRequest| request.arrived_at + timeout < now;
        while let Some(&(number, request)) = self.unconfirmed.front() {
            if self.confirmations.is_confirmed(number) {
                self.confirmed.push(request);
            } else if !is_timed_out(&request) {
                break;
            }
            self.unconfirmed.pop_front();
        }
        while self.waiting_requests.front().is_some_and(is_timed_out) {
            self.waiting_requests.pop_front();
        }
    }

    /// Whether the extension for the election has just ended. This is true once.
    pub(crate) fn take_extension_end(&mut self, now: Duration) -> bool {
        self.extended_until <= now && std::mem::take(&mut self.is_in_first_extension)
    }

    /// Extends all leases as if they were renewed at `from`.
    pub(crate) fn extend(&mut self, from: Duration) {
        self.extended_until = from;
        self.primary.extend(from);
    }

    /// Whether requests wait for a confirmation that was not requested yet, or the last one is
    /// getting old. The refresh needs no timer, because a leader with followers wakes up at each
    /// tick.
    #[inline]
    fn needs_confirmation(&self, now: Duration) -> bool {
        let confirmations = &self.confirmations;
        let is_awaited = self
            .unconfirmed
            .back()
            .is_some_and(|&(number, _)| number == confirmations.next_number());
        let needs_refresh = !self.primary.is_empty() && confirmations.needs_refresh(now);
        (is_awaited || needs_refresh) && confirmations.has_capacity()
    }

    /// The context of the next read index, if one is needed. All requests of an event loop
    /// iteration share it.
    pub(crate) fn next_confirmation(&mut self, now: Duration) -> Option<Bytes> {
        if self.needs_confirmation(now) { Some(self.confirmations.request(now)) } else { None }
    }

    /// Handles a read index that a quorum has confirmed, which may be that of a read.
    #[inline]
    pub(crate) fn handle_confirmation(&mut self, context: &[u8]) {
        self.confirmations.handle(context);
    }

    /// The responses that can be sent now. `committed` is the commit index.
    pub(crate) fn take_responses(
        &mut self,
        committed: u64,
        now: Duration,
    ) -> Vec<(u64, LeaseResponse)> {
        let mut requests = VecDeque::new();
        if std::mem::take(&mut self.should_retry_waiting) {
            std::mem::swap(&mut requests, &mut self.waiting_requests);
        }
        for request in self.confirmed.drain(..) {
            let exists = self.primary.get(request.id).is_some();
            let mut awaited_index = self.unapplied.awaited_index(request.id, exists);
            if known_bug!("keep-alive-waits-for-apply") {
                awaited_index = awaited_index.max(committed);
            }
            if request.kind == RequestKind::TimeToLiveWithKeys {
                awaited_index = awaited_index.max(committed);
            }
            self.awaited_index = self.awaited_index.max(awaited_index);
            requests.push_back(PendingRequest { awaited_index, ..request });
        }
        let mut responses = Vec::new();
        for request in requests {
            match self.respond(request, now) {
                Some(response) => responses.push((request.token, response)),
                None => self.waiting_requests.push_back(request),
            }
        }
        responses
    }

    fn respond(&mut self, request: PendingRequest, now: Duration) -> Option<LeaseResponse> {
        let PendingRequest { id, kind, awaited_index, .. } = request;
        if awaited_index > self.applied_index {
            return None;
        }
        let Some(lease) = self.primary.get(id) else {
            if known_bug!("revoked-lease-kept-alive") {
                return Some(LeaseResponse::Alive { remaining: 1, granted: 1 });
            }
            return Some(LeaseResponse::NotFound);
        };
        if kind != RequestKind::KeepAlive {
            let remaining = self.primary.remaining(id, now)?;
            return Some(LeaseResponse::Alive { remaining, granted: lease.ttl });
        }
        if self.leases_in_batch.contains(&id) {
            return None;
        }
        // The next leader would shorten the lease to its checkpoint.
        if lease.remaining_ttl != 0 {
            self.checkpoints_to_clear.insert(id);
            return None;
        }
        // A client may count the TTL from the response.
        self.primary.renew(id, now);
        Some(LeaseResponse::Alive { remaining: lease.ttl, granted: lease.ttl })
    }

    /// Begins the next batch, if the last one is over and something is due.
    pub(crate) fn start_batch(&mut self, now: Duration) -> Option<LeasesDue> {
        if !matches!(self.batch, BatchState::Idle) {
            return None;
        }
        self.is_batch_outdated = false;
        let expired = self.primary.take_expired(&self.table.table(), now);
        let mut checkpoints = Vec::new();
        if self.may_checkpoint() {
            let pending_extension = self.election_timeout * u32::from(self.is_in_first_extension);
            checkpoints = self.primary.take_checkpoints(pending_extension, now);
        }
        checkpoints
            .extend(std::mem::take(&mut self.checkpoints_to_clear).into_iter().map(|id| (id, 0)));
        if expired.is_empty() && checkpoints.is_empty() {
            return None;
        }
        self.batch = BatchState::Encoding;
        self.leases_in_batch = checkpoints.iter().map(|(id, _)| *id).collect();
        let checkpoint = |(id, remaining_ttl)| LeaseCheckpoint { id, remaining_ttl };
        let checkpoints = checkpoints.into_iter().map(checkpoint).collect();
        Some(LeasesDue { term: self.term, expired, checkpoints })
    }

    /// Takes the requests that apply has encoded, unless they are for an earlier term.
    pub(crate) fn handle_requests(&mut self, requests: LeaseRequests) {
        if requests.term == self.term {
            self.batch = BatchState::Encoded(requests);
        }
    }

    /// The entries of the batch, to be appended after `last_index`. Revocations are left out if
    /// their lease has been renewed or replaced while apply had them. So are the checkpoints if one
    /// could meet a new lease with the same ID.
    pub(crate) fn take_entries(&mut self, last_index: u64, now: Duration) -> Option<Vec<Entry>> {
        let BatchState::Encoded(requests) = &mut self.batch else { return None };
        let LeaseRequests { mut revocations, checkpoints, .. } = std::mem::take(requests);
        revocations
            .retain(|&(id, _)| self.primary.is_expired(id, now) && !self.unapplied.may_extend(id));
        let checkpoints = checkpoints.filter(|_| {
            !self.is_batch_outdated
                && !self.leases_in_batch.iter().any(|id| self.unapplied.may_extend(*id))
        });
        self.leases_in_batch.extend(revocations.iter().map(|(id, _)| *id));
        let data = revocations.into_iter().map(|(_, data)| data).chain(checkpoints);
        let entries: Vec<Entry> = data.map(|data| Entry { data, ..Entry::default() }).collect();
        if entries.is_empty() {
            self.end_batch();
            return None;
        }
        self.batch = BatchState::Proposed(last_index + entries.len() as u64);
        Some(entries)
    }

    /// Ends the batch. What it has not achieved is due again later.
    pub(crate) fn end_batch(&mut self) {
        self.batch = BatchState::Idle;
        self.leases_in_batch.clear();
        self.should_retry_waiting = true;
    }

    /// The tokens of all requests without a response.
    pub(crate) fn into_tokens(self) -> impl Iterator<Item = u64> {
        let unconfirmed = self.unconfirmed.into_iter().map(|(_, request)| request);
        let all = self.waiting_requests.into_iter().chain(unconfirmed).chain(self.new_requests);
        all.map(|request| request.token)
    }
}
