//! Changes: proposals to consensus, which leave the core in one batch at the end of a turn, and the calls that wait for
//! their outcome.

use std::sync::mpsc::TrySendError;

use api::Error;
use api::internal::{InternalRequestRef, OpRef};
use api::service::Rpc;
use api::wire::Encode as _;
use bytes::Bytes;
use rustc_hash::FxHashMap;
use tokio::time::Instant;

use super::leaderless::{LeaderlessProposals, reserve};
use super::{Failure, Leader};
use crate::call::{CallInfo, CallKey};
use crate::member::pool::Reservation;
use crate::observe::{KeptMessage, Observer, ProposalFailure};
use crate::task::password::LoginAttempt;
use crate::{Link, RequestIds};

/// Committed entries that may wait to be applied before proposals are refused, as in etcd.
const BACKLOG_MAX: u64 = 5000;

/// What a call needs besides its log entry while it waits.
#[derive(Debug, Default)]
pub(crate) enum Attachment {
    #[default]
    None,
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
        let has_priority = link.limits.priority_request && matches!(op, OpRef::LeaseRevoke(_));
        let backlog_max = if has_priority { 2 * BACKLOG_MAX } else { BACKLOG_MAX };
        if link.state.backlog() > backlog_max {
            return Err(Error::TooManyRequests);
        }
        let id = self.ids.next_id();
        let data = encode(id, user, op);
        if data.len() > link.limits.max_request_bytes {
            return Err(Error::RequestTooLarge);
        }
        let _memory = reserve(data.len(), link)?;
        let proposal = replica::Proposal { id, data: data.clone() };
        if link.state.has_leader() {
            self.batch.push(proposal);
        } else {
            let failed = &link.metrics.server_proposals_failed_total;
            self.leaderless.keep(call.key, proposal).inspect_err(|_| failed.inc())?;
        }
        let deadline = Some(call.wait_deadline(&link.limits, now));
        self.waiting
            .insert(id, PendingProposal { call: *call, deadline, data, attachment, _memory });
        Ok(id)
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
    pub(crate) fn take(&mut self, id: u64) -> Option<PendingProposal> {
        self.waiting.remove(&id)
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
        if !self.leaderless.is_empty() {
            for id in self.leaderless.withdraw(call) {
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
            Err(TrySendError::Disconnected(event)) => (event, Error::Stopped),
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
        let proposed = self.waiting.remove(&id)?;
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
        let compacted = link.reader.compact_revision();
        let expired = self.waiting.extract_if(|_, proposed| proposed.check_expiry(compacted, now));
        for (id, proposed) in expired {
            let call = proposed.call;
            let was_leaderless = !self.leaderless.withdraw(call.key).is_empty();
            let error = if was_leaderless || call.is_late(now) {
                Error::ContextDeadlineExceeded
            } else {
                leader.timeout_error(call.begun, link)
            };
            let why = if was_leaderless {
                ProposalFailure::ExpiredWithoutLeader
            } else {
                ProposalFailure::Expired(id)
            };
            proposed.report(why, link, observer);
            failures.push(proposed.into_failure(error));
        }
    }
}

/// Encodes the data of a log entry: its id, the user, and the operation's bytes as they are.
fn encode(id: u64, user: &auth::Identity, op: OpRef<'_>) -> Bytes {
    let auth::Identity { name, revision } = user;
    let request = InternalRequestRef { id, username: name, auth_revision: *revision, op: Some(op) };
    request.encode_to_vec().into()
}
