//! Changes: proposals to consensus, which leave the core in one batch at the end of a turn, and the calls that wait for
//! their outcome.

use std::time::Duration;

use api::Error;
use api::internal::{InternalRequestRef, OpRef};
use api::service::Rpc;
use bytes::Bytes;
use rustc_hash::FxHashMap;
use tokio::sync::mpsc::error::TrySendError;
use tokio::time::Instant;

use super::admission::{Admission, Grant};
use super::fair_queue::Queued;
use super::leaderless::LeaderlessProposals;
use super::{Failure, Leader};
use crate::call::{CallInfo, CallKey, Flow};
use crate::member::pool::Reservation;
use crate::observe::{KeptMessage, Observer, ProposalFailure};
use crate::task::password::LoginAttempt;
use crate::{Link, RequestIds};

/// About the memory of a call besides its proposal. Smaller proposals count only while they wait for their turn: otherwise the
/// limits on their number bound them.
const CALL_BYTES: usize = 1 << 10;

/// What a call needs besides its log entry while it waits.
#[derive(Debug, Default)]
pub(crate) enum Attachment {
    #[default]
    None,
    /// The change visits a range of keys, so its connection is charged for its time in apply.
    KeyRange,
    /// The revision of a physical compaction. Its response is sent when the compaction is finished.
    Purge(i64),
    /// The new member, for a `MemberAdd`.
    Member(Box<cluster::Member>),
    /// The login whose password was checked, for an `Authenticate`.
    Login(Box<LoginAttempt>),
}

/// A call that waits for its proposal to be applied.
#[derive(Debug)]
pub(crate) struct PendingProposal {
    pub(crate) call: CallInfo,
    /// When the call times out; `None` if it waits as long as its client does.
    deadline: Option<Instant>,
    /// The data of the log entry, which the log of slow requests shows.
    pub(crate) data: Bytes,
    pub(crate) attachment: Attachment,
    grant: Grant,
    /// Counts the data against the member's limit.
    _memory: Option<Reservation>,
}

impl PendingProposal {
    /// Whether it counts among the pending or failed proposals. As in etcd, a change of the members, which has no data
    /// here, does not.
    pub(crate) fn is_counted(&self) -> bool {
        !self.data.is_empty()
    }

    /// Counts and reports that it ends without a reply from apply.
    pub(crate) fn report(&self, why: ProposalFailure, link: &Link, observer: &mut Observer) {
        observer.fail_proposal(&self.call, &self.data, why);
        link.metrics.server_proposals_failed_total.inc_by(self.is_counted().into());
        if matches!(why, ProposalFailure::Refused | ProposalFailure::Expired(_)) {
            link.metrics.server_proposals_pending.sub(self.is_counted().into());
        }
    }

    fn has_range(&self) -> bool {
        matches!(self.attachment, Attachment::KeyRange)
    }

    fn into_failure(self, error: Error) -> Failure {
        Failure::new(self.call.key, error, Some(KeptMessage::Entry(self.data)))
    }

    /// Whether it has timed out. Once a physical compaction has begun, only the client's own deadline counts, because it may
    /// take long.
    fn check_expiry(&mut self, compacted: i64, now: Instant) -> bool {
        if self.deadline.is_none_or(|deadline| now < deadline) {
            return false;
        }
        if matches!(self.attachment, Attachment::Purge(revision) if revision <= compacted) {
            self.deadline = self.call.deadline;
            return self.call.is_late(now);
        }
        true
    }
}

/// The proposals of a core, from their handlers until their replies.
#[derive(Debug)]
pub(crate) struct Proposals {
    ids: RequestIds,
    /// The proposals of this turn.
    batch: Vec<replica::Proposal>,
    /// How many of `batch` no call waits for.
    silent: usize,
    leaderless: LeaderlessProposals,
    admission: Admission,
    /// The waiting calls, by the ids of their proposals.
    waiting: FxHashMap<u64, PendingProposal>,
    /// Whether some of `waiting` may have outlived their calls. This saves a lookup for each reply.
    may_have_orphans: bool,
}

impl Proposals {
    pub(super) fn new(ids: RequestIds) -> Self {
        Self {
            ids,
            batch: Vec::new(),
            silent: 0,
            leaderless: LeaderlessProposals::default(),
            admission: Admission::default(),
            waiting: FxHashMap::default(),
            may_have_orphans: false,
        }
    }

    /// A new positive lease id. It is unique for the same reasons as the id of a proposal.
    pub(crate) fn next_lease_id(&mut self) -> i64 {
        (self.ids.next_id() & (u64::MAX >> 1)).cast_signed()
    }

    /// Proposes a change in the name of `user`. Returns the id under which the reply arrives.
    #[inline]
    pub(crate) fn add(
        &mut self,
        call: &CallInfo,
        user: &auth::Identity,
        op: OpRef<'_>,
        attachment: Attachment,
        link: &Link,
        now: Instant,
    ) -> Result<u64, Error> {
        let id = self.ids.next_id();
        let data = encode(id, user, op);
        if data.len() > link.limits.max_request_bytes {
            return Err(Error::RequestTooLarge);
        }
        let mut proposed = PendingProposal {
            call: *call,
            deadline: Some(call.wait_deadline(&link.limits, now)),
            data: data.clone(),
            attachment,
            grant: Grant::None,
            _memory: None,
        };
        let cost = self.admission.cost(call.flow, data.len(), proposed.has_range());
        // Health checks list the alarms.
        let is_urgent = matches!(op, OpRef::Alarm(_))
            || (link.limits.priority_request && matches!(op, OpRef::LeaseRevoke(_)));
        if !link.state.has_leader() {
            let failed = |_: &Error| link.metrics.server_proposals_failed_total.inc();
            proposed._memory = reserve_if_large(data.len(), link).inspect_err(failed)?;
            self.leaderless.keep(call.key, replica::Proposal { id, data }).inspect_err(failed)?;
        } else if let Some(grant) = self.admission.admit(cost, is_urgent, &link.state) {
            proposed.grant = grant;
            proposed._memory = reserve_if_large(data.len(), link)
                .inspect_err(|_| self.admission.release(grant))?;
            self.batch.push(replica::Proposal { id, data });
        } else {
            let item = Queued { id, cost, bytes: CALL_BYTES + data.len() };
            self.enqueue(&mut proposed, item, user, link, now)?;
        }
        self.waiting.insert(id, proposed);
        Ok(id)
    }

    /// Makes a proposal wait for its turn. It waits only for the time of the disks, so that it can be applied before its call times out.
    #[cold]
    fn enqueue(
        &mut self,
        proposed: &mut PendingProposal,
        item: Queued,
        user: &auth::Identity,
        link: &Link,
        now: Instant,
    ) -> Result<(), Error> {
        let mut flow = proposed.call.flow;
        if !user.name.is_empty() {
            flow.client = Flow::number(user.name.as_bytes());
        }
        // The last quarter of the memory is for the clients that have little queued.
        let all = link.limits.proposal_bytes_max;
        let shared = all - all / 4;
        let max = if self.admission.exceeds_share(flow, shared / 2) { shared } else { all };
        proposed._memory = Some(reserve(item.bytes, max, link)?);
        proposed.deadline = proposed.deadline.min(Some(now + link.limits.disk_timeout));
        self.admission.enqueue(proposed.call.key, flow, item);
        Ok(())
    }

    /// Whether proposals wait for their turn.
    pub(super) fn has_queued(&self) -> bool {
        self.admission.has_queued()
    }

    /// Adds the waiting proposals for which there is room now to the turn's batch.
    pub(super) fn admit_queued(&mut self, link: &Link, now: Instant) {
        const WAITS: &str = "the call of a queued proposal waits";
        while link.state.has_leader()
            && let Some((id, grant)) = self
                .admission
                .dequeue(&link.state, |id| self.waiting.get(&id).expect(WAITS).call.key)
        {
            let proposed = self.waiting.get_mut(&id).expect(WAITS);
            let call = &proposed.call;
            let waited = now.saturating_duration_since(call.begun).min(link.limits.disk_timeout);
            proposed.deadline = Some(call.wait_deadline(&link.limits, now - waited));
            proposed.grant = grant;
            self.batch.push(replica::Proposal { id, data: proposed.data.clone() });
        }
    }

    /// Notes how long a proposal took to apply.
    #[inline]
    pub(crate) fn on_applied(&mut self, proposed: &PendingProposal, took: Duration, now: Instant) {
        if proposed.has_range() {
            self.admission.on_range_applied(proposed.call.flow, took, now);
        }
    }

    /// Proposes a change of the members, under an id of this core. Without a leader the change waits as long as the client
    /// does, as in etcd; only a promotion does not wait.
    pub(crate) fn add_conf_change(
        &mut self,
        call: &CallInfo,
        change: raft::ConfChange,
        attachment: Attachment,
        link: &Link,
        now: Instant,
    ) -> Result<(), Error> {
        let id = self.ids.next_id();
        let proposal = replica::ConfProposal {
            change: raft::ConfChange { id, ..change },
            needs_ready_learner: call.rpc == Rpc::ClusterMemberPromote,
        };
        let proposed = PendingProposal {
            call: *call,
            deadline: call.deadline,
            data: Bytes::new(),
            attachment,
            grant: Grant::None,
            _memory: None,
        };
        self.waiting.insert(id, proposed);
        let result = if link.state.has_leader() || proposal.needs_ready_learner {
            self.hand_over_change(proposal, link, now)
        } else {
            self.leaderless.keep_change(call.key, proposal)
        };
        result.inspect_err(|_| drop(self.waiting.remove(&id)))
    }

    /// Proposes a change that no call waits for. Without a leader it is dropped, because the condition that causes it
    /// will cause it again.
    pub(crate) fn add_silently(&mut self, op: OpRef<'_>, link: &Link) {
        if link.state.has_leader() {
            let id = self.ids.next_id();
            let data = encode(id, &auth::Identity::default(), op);
            self.batch.push(replica::Proposal { id, data });
            self.silent += 1;
        }
    }

    /// Removes and returns the call that waits for the reply to this proposal.
    #[inline]
    pub(crate) fn take(&mut self, id: u64) -> Option<PendingProposal> {
        // Another member with the same low bits in its id can cause a reply under the id of a proposal that still waits here.
        let proposed = self.waiting.remove(&id)?;
        match proposed.grant {
            Grant::None => drop(self.admission.withdraw(proposed.call.key)),
            grant => self.admission.release(grant),
        }
        Some(proposed)
    }

    /// The call that waits for the reply to this proposal.
    pub(crate) fn call_of(&self, id: u64) -> Option<CallInfo> {
        self.waiting.get(&id).map(|proposed| proposed.call)
    }

    /// Proposes once more what consensus has reported as lost. The call keeps its deadline.
    pub(crate) fn repeat(&mut self, id: u64, link: &Link) {
        if let Some(data) = self.entry(id) {
            // The hand-over counts it again.
            link.metrics.server_proposals_pending.dec();
            self.batch.push(replica::Proposal { id, data });
        }
    }

    /// Shares the log entry of a proposal whose call waits.
    pub(super) fn entry(&self, id: u64) -> Option<Bytes> {
        self.waiting.get(&id).map(|proposed| proposed.data.clone())
    }

    /// Drops the proposals of a call that has ended, if they were not handed to consensus yet.
    pub(crate) fn withdraw(&mut self, call: CallKey, link: &Link, observer: &mut Observer) {
        if !self.leaderless.is_empty() || self.has_queued() {
            for id in
                self.leaderless.withdraw(call).into_iter().chain(self.admission.withdraw(call))
            {
                if let Some(proposed) = self.waiting.remove(&id) {
                    proposed.report(ProposalFailure::Withdrawn, link, observer);
                }
            }
        }
        self.may_have_orphans = self.is_waiting();
    }

    /// Whether a call may have ended before the reply to its proposal.
    pub(crate) fn may_have_orphans(&self) -> bool {
        self.may_have_orphans
    }

    /// Notes that no proposal has outlived its call, if none is pending.
    pub(crate) fn forget_orphans(&mut self) {
        self.may_have_orphans &= self.is_waiting();
    }

    /// Whether proposals wait because there is no leader.
    pub(crate) fn waits_for_leader(&self) -> bool {
        !self.leaderless.is_empty()
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn has_batch(&self) -> bool {
        !self.batch.is_empty()
    }

    /// Sends the turn's proposals to consensus as one event. If its queue is full, their calls fail.
    pub(super) fn hand_over(
        &mut self,
        link: &Link,
        observer: &mut Observer,
        failures: &mut Vec<Failure>,
    ) {
        let batch = std::mem::take(&mut self.batch);
        let awaited = batch.len() - std::mem::take(&mut self.silent);
        let count = i64::try_from(awaited).unwrap_or(i64::MAX);
        let (refused, error) = match link.consensus.try_send(replica::Event::Propose(batch)) {
            Ok(()) => return link.metrics.server_proposals_pending.add(count),
            Err(TrySendError::Full(event)) => (event, Error::TooManyRequests),
            Err(TrySendError::Closed(event)) => (event, Error::Stopped),
        };
        let replica::Event::Propose(refused) = refused else { return };
        for proposal in refused {
            failures.extend(self.fail_unsent(proposal.id, error, link, observer));
        }
    }

    fn hand_over_change(
        &mut self,
        proposal: replica::ConfProposal,
        link: &Link,
        now: Instant,
    ) -> Result<(), Error> {
        let id = proposal.change.id;
        link.tell_consensus(replica::Event::ProposeConfChange(proposal))?;
        if let Some(proposed) = self.waiting.get_mut(&id) {
            // After this time, consensus drops a change that it could not propose.
            let timeout = now + link.limits.request_timeout();
            proposed.deadline = proposed.deadline.or(Some(timeout));
        }
        Ok(())
    }

    /// Lets the proposals that waited for a leader go first, now that there is one.
    pub(super) fn release_leaderless(
        &mut self,
        link: &Link,
        now: Instant,
        observer: &mut Observer,
        failures: &mut Vec<Failure>,
    ) {
        let (mut proposals, changes) = self.leaderless.take();
        proposals.append(&mut self.batch);
        self.batch = proposals;
        for change in changes {
            let id = change.change.id;
            if let Err(error) = self.hand_over_change(change, link, now) {
                failures.extend(self.fail_unsent(id, error, link, observer));
            }
        }
    }

    /// Fails the calls whose proposals wait for a leader.
    pub(super) fn stop_leaderless(
        &mut self,
        link: &Link,
        observer: &mut Observer,
        failures: &mut Vec<Failure>,
    ) {
        let (proposals, changes) = self.leaderless.take();
        let ids = proposals.into_iter().map(|proposal| proposal.id);
        for id in ids.chain(changes.into_iter().map(|proposal| proposal.change.id)) {
            failures.extend(self.fail_unsent(id, Error::Stopped, link, observer));
        }
    }

    /// Removes a proposal that consensus has not got. Returns the failure of its call, if it has one.
    fn fail_unsent(
        &mut self,
        id: u64,
        error: Error,
        link: &Link,
        observer: &mut Observer,
    ) -> Option<Failure> {
        let proposed = self.take(id)?;
        proposed.report(ProposalFailure::NotSent, link, observer);
        Some(proposed.into_failure(error))
    }

    /// Fails the calls that have timed out.
    pub(super) fn expire(
        &mut self,
        leader: &Leader,
        link: &Link,
        now: Instant,
        observer: &mut Observer,
        failures: &mut Vec<Failure>,
    ) {
        self.admission.forget_old(now);
        let compacted = link.reader.compact_revision();
        let expired = self.waiting.extract_if(|_, proposed| proposed.check_expiry(compacted, now));
        for (id, proposed) in expired {
            let call = proposed.call;
            self.admission.release(proposed.grant);
            let was_queued = self.admission.withdraw(call.key).is_some();
            let was_leaderless = !self.leaderless.withdraw(call.key).is_empty();
            let is_late = call.is_late(now);
            let (why, error) = if was_queued && link.state.has_leader() && !is_late {
                (ProposalFailure::NotSent, Error::TooManyRequests)
            } else if was_queued || was_leaderless {
                (ProposalFailure::ExpiredUnsent, Error::ContextDeadlineExceeded)
            } else if is_late {
                (ProposalFailure::Expired(id), Error::ContextDeadlineExceeded)
            } else {
                (ProposalFailure::Expired(id), leader.timeout_error(call.begun, link))
            };
            proposed.report(why, link, observer);
            failures.push(proposed.into_failure(error));
        }
    }
}

/// Counts the bytes of a proposal while its call waits, or refuses it if the member would hold more than `max`.
fn reserve(bytes: usize, max: usize, link: &Link) -> Result<Reservation, Error> {
    link.state.proposals_memory.reserve(bytes, max).ok_or(Error::TooManyRequests)
}

#[inline]
fn reserve_if_large(bytes: usize, link: &Link) -> Result<Option<Reservation>, Error> {
    (bytes >= CALL_BYTES).then(|| reserve(bytes, link.limits.proposal_bytes_max, link)).transpose()
}

/// Encodes the data of a log entry: its id, the user, and the operation in the form that every release reads alike.
fn encode(id: u64, user: &auth::Identity, op: OpRef<'_>) -> Bytes {
    let auth::Identity { name, revision } = user;
    let request = InternalRequestRef {
        id,
        username: name.as_bytes(),
        auth_revision: *revision,
        op: Some(op),
    };
    api::canonical::entry(&request).expect("the handler has decoded the request").into()
}
