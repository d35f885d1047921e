//! Proposals to consensus, which leave the reactor in one batch at the end of an event loop
//! iteration, and the calls that wait for their outcome. [`Admission`] decides when a proposal is
//! submitted and when it ends; this module encodes, sends and reports.

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::Error;
use api::internal::{InternalRequestRef, OpRef};
use bytes::Bytes;
use mvcc::quota::QuotaReservation;
use replica::admission::{Admission, Call, Ended, KeyScope, Member, Stage};
use tokio::sync::mpsc::error::TrySendError;
use tokio::time::Instant;

use super::late_results::LateResults;
use super::quota_holds::{InDoubtHolds, QuotaHold};
use super::{CONSENSUS_QUEUE_FULL, Failure, Leader};
use crate::call::{CallInfo, CallKey, Flow};
use crate::member::pool::Reservation;
use crate::member::range_memory::RangeReservation;
use crate::observe::{Observer, ProposalFailure, RetainedMessage};
use crate::task::password::AuthAttempt;
use crate::{Link, RequestIds};

/// What a call needs besides its log entry while it waits.
#[derive(Debug, Default)]
pub(crate) enum Attachment {
    #[default]
    None,
    /// The change scans a range of keys, so its connection is charged for its time in apply.
    Scan(KeyScope),
    /// The revision of a physical compaction. Its response is sent when the compaction is finished.
    PhysicalCompaction(i64),
    /// The new member, for a `MemberAdd`.
    Member(Box<cluster::Member>),
    /// The authentication attempt whose password was verified, for an `Authenticate`.
    Auth(Box<AuthAttempt>),
    /// This member has chosen the ID of the lease, for a `LeaseGrant`.
    ChosenLeaseId,
    /// The write's share of the prefix quotas.
    Quota(QuotaHold),
}

impl Attachment {
    /// The attachment of a write that touches these keys, and may have reserved quota for them.
    #[inline]
    pub(crate) fn of_write(key_scope: KeyScope, reservation: Option<QuotaReservation>) -> Self {
        match (reservation, key_scope) {
            (Some(reservation), _) => Self::Quota(QuotaHold::new(reservation, key_scope)),
            (None, KeyScope::Keys) => Self::None,
            (None, _) => Self::Scan(key_scope),
        }
    }
}

/// A call that waits for its proposal to be applied.
#[derive(Debug)]
pub(crate) struct PendingProposal {
    pub(crate) call: CallInfo,
    /// The Raft entry's data, for logging slow requests.
    pub(crate) data: Bytes,
    pub(crate) attachment: Attachment,
}

impl PendingProposal {
    /// Whether it counts among the pending or failed proposals. As in etcd, a membership change,
    /// which has no data here, does not.
    pub(crate) fn is_counted(&self) -> bool {
        !self.data.is_empty()
    }

    /// The log entry that is proposed in place of `data`, if the quota check has pinned the put.
    #[inline]
    pub(crate) fn wrapper(&self) -> Option<&Bytes> {
        if let Attachment::Quota(hold) = &self.attachment { hold.wrapper() } else { None }
    }

    /// Counts and reports that it ends without a reply from apply.
    pub(crate) fn report(&self, reason: ProposalFailure, link: &Link, observer: &mut Observer) {
        observer.fail_proposal(&self.call, &self.data, reason);
        link.metrics.server_proposals_failed_total.inc_by(self.is_counted().into());
        if matches!(reason, ProposalFailure::Rejected | ProposalFailure::Expired(_)) {
            link.metrics.server_proposals_pending.sub(self.is_counted().into());
        }
    }

    fn into_failure(self, error: Error) -> Failure {
        Failure::new(self.call.key, error, Some(RetainedMessage::Entry(self.data)))
    }
}

impl Call for PendingProposal {
    type Key = CallKey;
    type Time = Instant;
    type Memory = Reservation;

    #[inline]
    fn key(&self) -> CallKey {
        self.call.key
    }

    #[inline]
    fn flow(&self) -> Flow {
        self.call.flow
    }

    #[inline]
    fn deadline(&self) -> Option<Instant> {
        self.call.deadline
    }

    #[inline]
    fn data(&self) -> &Bytes {
        self.wrapper().unwrap_or(&self.data)
    }

    #[inline]
    fn key_scope(&self) -> KeyScope {
        match &self.attachment {
            Attachment::Scan(key_scope) => *key_scope,
            Attachment::Quota(hold) => hold.key_scope(),
            _ => KeyScope::Keys,
        }
    }

    #[inline]
    fn checked_at(&self) -> u64 {
        self.call.checked_at
    }
}

/// The member as [`Admission`] sees it.
struct MemberView<'a>(&'a Link);

impl Member for MemberView<'_> {
    type Memory = Reservation;

    #[inline]
    fn has_leader(&self) -> bool {
        self.0.state.has_leader()
    }

    #[inline]
    fn unapplied(&self) -> u64 {
        self.0.state.backlog()
    }

    #[inline]
    fn apply_time(&self) -> Duration {
        Duration::from_nanos(self.0.state.apply_nanos.load(Ordering::Relaxed))
    }

    #[inline]
    fn unwritten_bytes(&self) -> u64 {
        self.0.state.unwritten_bytes.load(Ordering::Relaxed) as u64
    }

    fn memory_max(&self) -> usize {
        self.0.limits.proposal_bytes_max
    }

    fn reserve(&self, bytes: usize, max_bytes: usize) -> Option<Reservation> {
        self.0.state.proposals_memory.reserve(bytes, max_bytes)
    }

    #[inline]
    fn request_timeout(&self) -> Duration {
        self.0.limits.request_timeout()
    }
}

/// Tracks a reactor's proposals until their replies arrive.
#[derive(Debug)]
pub(crate) struct Proposals {
    ids: RequestIds,
    admission: Admission<PendingProposal>,
    /// The number of this iteration's proposals that have no waiting call.
    unawaited_count: usize,
    /// Whether some proposals may have outlived their calls. This saves a lookup for each reply.
    may_have_orphans: bool,
    in_doubt: InDoubtHolds,
    pub(crate) late_results: LateResults,
    /// The data of the entries of membership changes, until they are applied or their calls end.
    change_entries: HashMap<CallKey, Bytes>,
    /// The memory for large responses, until their calls end.
    response_memory: HashMap<CallKey, RangeReservation>,
}

impl Proposals {
    pub(super) fn new(ids: RequestIds) -> Self {
        Self {
            ids,
            admission: Admission::default(),
            unawaited_count: 0,
            may_have_orphans: false,
            in_doubt: InDoubtHolds::default(),
            late_results: LateResults::default(),
            change_entries: HashMap::new(),
            response_memory: HashMap::new(),
        }
    }

    /// A new positive lease ID. It is made like a request ID, but a client may have taken it.
    pub(crate) fn next_lease_id(&mut self) -> i64 {
        (self.ids.next_id() & (u64::MAX >> 1)).cast_signed()
    }

    /// The scope of a write that scans a range. The store is not queried if the connection has
    /// already sent large ranges, because a flood would otherwise use a lot of CPU time before
    /// being rejected.
    pub(crate) fn range_scope(&self, call: &CallInfo, is_short: impl FnOnce() -> bool) -> KeyScope {
        if self.admission.has_shown_long_ranges(call.flow) || !is_short() {
            KeyScope::LongRange
        } else {
            KeyScope::ShortRange
        }
    }

    /// Proposes a change on behalf of `user`. Returns the ID under which the reply arrives.
    #[inline]
    pub(crate) fn add(
        &mut self,
        call: &CallInfo,
        user: &auth::Identity,
        op: OpRef<'_>,
        mut attachment: Attachment,
        link: &Link,
        now: Instant,
    ) -> Result<u64, Error> {
        let id = self.ids.next_id();
        let data = encode(id, user, op);
        if data.len() > link.limits.max_request_bytes {
            return Err(Error::RequestTooLarge);
        }
        if let Attachment::Quota(hold) = &mut attachment {
            hold.encode_wrapper(|txn| encode(id, user, OpRef::Txn(txn)));
        }
        // Health checks list the alarms.
        let is_urgent = matches!(op, OpRef::Alarm(_))
            || (link.limits.priority_request && matches!(op, OpRef::LeaseRevoke(_)));
        let pending_proposal = PendingProposal { call: *call, data, attachment };
        let added =
            self.admission.add(id, pending_proposal, &user.name, is_urgent, &MemberView(link), now);
        if added.is_err() {
            link.metrics.server_proposals_failed_total.inc_by((!link.state.has_leader()).into());
        }
        added.map(|()| id)
    }

    /// Proposes a membership change, under an ID of this reactor.
    pub(crate) fn add_conf_change(
        &mut self,
        call: &CallInfo,
        change: raft::ConfChange,
        attachment: Attachment,
    ) -> Result<(), Error> {
        let proposal = replica::ConfProposal {
            change: raft::ConfChange { id: self.ids.next_id(), ..change },
            needs_ready_learner: false,
        };
        let pending_proposal = PendingProposal { call: *call, data: Bytes::new(), attachment };
        self.change_entries.insert(call.key, proposal.change.encode_to_vec().into());
        self.admission.add_change(proposal, pending_proposal)
    }

    /// Proposes a change that no call waits for. Returns its ID.
    pub(crate) fn add_unawaited(&mut self, op: OpRef<'_>) -> u64 {
        let id = self.ids.next_id();
        let data = encode(id, &auth::Identity::default(), op);
        self.admission.add_unawaited(replica::Proposal::new(id, data));
        self.unawaited_count += 1;
        id
    }

    /// Records that a proposal without a waiting call was applied. Returns whether it was pinned.
    pub(crate) fn on_unawaited_reply(&mut self, reply: &apply::Reply) -> bool {
        self.late_results.on_reply(reply);
        self.in_doubt.on_applied(reply.id)
    }

    /// Keeps the quota reservation and the listener of a write that ends without a result, if it
    /// may still be applied.
    fn retain_if_sent(&mut self, ended: &mut Ended<PendingProposal>) {
        if ended.stage != Stage::Sent {
            return;
        }
        self.late_results.on_in_doubt(ended.call.key(), ended.id, ended.call.data());
        if let Attachment::Quota(hold) = std::mem::take(&mut ended.call.attachment) {
            self.in_doubt.add(ended.id, hold);
        }
    }

    /// Removes and returns the RPC that waits for the reply to this proposal.
    #[inline]
    pub(crate) fn take(&mut self, id: u64) -> Option<PendingProposal> {
        self.admission.take(id)
    }

    /// The same for an applied entry, if it is the one that the RPC has proposed.
    // DIFF(etcd): etcd compares only the IDs, which members with similar IDs can share.
    #[inline]
    pub(crate) fn take_applied(
        &mut self,
        reply: &apply::Reply,
        link: &Link,
        now: Instant,
    ) -> Option<PendingProposal> {
        let is_own = |pending: &PendingProposal| {
            if pending.is_counted() {
                is_same_entry(pending.data(), &reply.entry)
            } else {
                take_change_entry(&mut self.change_entries, pending.key(), &reply.entry)
            }
        };
        self.admission.take_applied(reply.id, is_own, reply.took, &MemberView(link), now)
    }

    /// The RPC that has proposed the entry of this reply.
    pub(crate) fn call_of_unfinished(&self, reply: &apply::UnfinishedReply) -> Option<CallKey> {
        let pending = self.admission.get(reply.id())?;
        is_same_entry(pending.data(), reply.entry()).then(|| pending.key())
    }

    /// The RPC that waits for the reply to this proposal.
    pub(crate) fn call_of(&self, id: u64) -> Option<CallKey> {
        self.admission.get(id).map(Call::key)
    }

    /// Shares the log entry of a proposal whose call waits.
    pub(super) fn entry(&self, id: u64) -> Option<Bytes> {
        self.admission.get(id).map(|pending_proposal| pending_proposal.data.clone())
    }

    /// See [`Admission::on_lost`]. The proposal must be pending.
    pub(crate) fn on_lost(
        &mut self,
        id: u64,
        is_open: bool,
        link: &Link,
        now: Instant,
    ) -> Option<PendingProposal> {
        let ended = self.admission.on_lost(id, is_open, now);
        if ended.is_none() {
            // It is counted again when it is resubmitted.
            link.metrics.server_proposals_pending.dec();
        }
        ended
    }

    /// See [`Admission::on_doubt`].
    pub(crate) fn on_in_doubt(
        &mut self,
        id: u64,
        is_open: bool,
        link: &Link,
        observer: &mut Observer,
    ) {
        if let Some(mut ended) = self.admission.on_doubt(id, is_open) {
            self.retain_if_sent(&mut ended);
            report_withdrawn(ended, link, observer);
        }
    }

    /// Keeps the memory for the response of an open RPC, at most until [`Proposals::withdraw`].
    pub(crate) fn hold_memory(&mut self, call: CallKey, reservation: RangeReservation) {
        self.response_memory.insert(call, reservation);
    }

    /// Takes the memory that [`Proposals::hold_memory`] has kept for an RPC.
    #[inline]
    pub(crate) fn take_memory(&mut self, call: CallKey) -> Option<RangeReservation> {
        if self.response_memory.is_empty() { None } else { self.response_memory.remove(&call) }
    }

    /// Drops the proposal of an RPC that has ended, unless it is in flight.
    pub(crate) fn withdraw(&mut self, call: CallKey, link: &Link, observer: &mut Observer) {
        drop(self.take_memory(call));
        if !self.change_entries.is_empty() {
            self.change_entries.remove(&call);
        }
        if self.admission.has_waiting()
            && let Some(mut ended) = self.admission.withdraw(call)
        {
            self.retain_if_sent(&mut ended);
            report_withdrawn(ended, link, observer);
        }
        self.late_results.on_call_ended(call);
        self.may_have_orphans = self.is_waiting();
    }

    /// Whether an RPC may have ended before the reply to its proposal.
    pub(crate) fn may_have_orphans(&self) -> bool {
        self.may_have_orphans
    }

    /// Records that no proposal has outlived its call, if none is pending.
    pub(crate) fn reset_orphan_flag(&mut self) {
        self.may_have_orphans &= self.is_waiting();
    }

    /// Whether proposals wait because there is no leader.
    pub(crate) fn waits_for_leader(&self) -> bool {
        self.admission.waits_for_leader()
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.admission.is_empty()
    }

    /// Whether the iteration must end with [`Proposals::admit_waiting`].
    pub(super) fn has_waiting(&self) -> bool {
        self.admission.has_waiting()
    }

    /// Adds the waiting proposals that may leave the queue to the batch, and sends the membership
    /// changes to consensus.
    pub(super) fn admit_waiting(
        &mut self,
        link: &Link,
        now: Instant,
        observer: &mut Observer,
        failures: &mut Vec<Failure>,
    ) {
        for proposal in self.admission.admit_waiting(&MemberView(link), now) {
            let id = proposal.change.id;
            if let Err(error) = link.send_to_consensus(replica::Event::ProposeConfChange(proposal))
            {
                failures.extend(
                    self.take(id).map(|pending| fail_unsent(pending, error, link, observer)),
                );
            }
        }
    }

    pub(super) fn batch_len(&self) -> usize {
        self.admission.batch_len()
    }

    /// Sends the iteration's proposals to consensus as one event. If its queue is full, their calls
    /// fail.
    pub(super) fn submit(
        &mut self,
        link: &Link,
        now: Instant,
        observer: &mut Observer,
        failures: &mut Vec<Failure>,
    ) {
        let batch = self.admission.take_batch(&MemberView(link), now);
        let awaited = batch.len() - std::mem::take(&mut self.unawaited_count);
        let count = i64::try_from(awaited).unwrap_or(i64::MAX);
        let (rejected, error) = match link.consensus.try_send(replica::Event::Propose(batch)) {
            Ok(()) => return link.metrics.server_proposals_pending.add(count),
            Err(TrySendError::Full(event)) => {
                (event, observer.too_many_requests(CONSENSUS_QUEUE_FULL))
            }
            Err(TrySendError::Closed(event)) => (event, Error::Stopped),
        };
        let replica::Event::Propose(rejected) = rejected else { return };
        for pending_proposal in
            rejected.iter().filter_map(|proposal| self.admission.take(proposal.id))
        {
            failures.push(fail_unsent(pending_proposal, error, link, observer));
        }
    }

    /// Fails the calls whose proposals wait for a leader.
    pub(super) fn stop_leaderless(
        &mut self,
        link: &Link,
        observer: &mut Observer,
        failures: &mut Vec<Failure>,
    ) {
        for ended in self.admission.end_leaderless(&MemberView(link)) {
            failures.push(fail_unsent(ended.call, Error::Stopped, link, observer));
        }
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
        // A physical compaction that has started may take long.
        let compact_revision = link.reader.compact_revision();
        let is_running = |pending: &PendingProposal| matches!(pending.attachment, Attachment::PhysicalCompaction(revision) if revision <= compact_revision);
        for mut ended in self.admission.expire(&MemberView(link), now, is_running) {
            self.retain_if_sent(&mut ended);
            let Ended { id, call: pending_proposal, stage } = ended;
            let call = &pending_proposal.call;
            let reason = match stage {
                Stage::QueueTimeout => ProposalFailure::NotSent,
                Stage::Unsent => ProposalFailure::ExpiredUnsent,
                Stage::Sent => ProposalFailure::Expired(id),
            };
            let error = match stage.timeout_error() {
                Error::Timeout if !call.is_expired(now) => {
                    leader.timeout_error(call.started_at, link)
                }
                error => {
                    observer.log_overload(error, "earlier writes have not ended within the timeout")
                }
            };
            pending_proposal.report(reason, link, observer);
            failures.push(pending_proposal.into_failure(error));
        }
        if self.in_doubt.is_probe_due(link, now) {
            // The probe lists the alarms, which members of all releases apply without a user.
            let id = self.add_unawaited(OpRef::Alarm(&[]));
            self.in_doubt.on_probe(id, now);
        }
    }
}

/// Whether an applied entry has the proposed data. A leader applies the very buffer.
#[inline]
fn is_same_entry(proposed: &[u8], applied: &[u8]) -> bool {
    std::ptr::eq(proposed, applied) || proposed == applied
}

/// Removes the entry of a call's membership change. Returns false, and keeps it, if the applied one
/// is another.
#[cold]
fn take_change_entry(entries: &mut HashMap<CallKey, Bytes>, call: CallKey, applied: &[u8]) -> bool {
    // A call that has ended has no entry, and its reply is dropped.
    let is_own = entries.get(&call).is_none_or(|entry| entry == applied);
    if is_own {
        entries.remove(&call);
    }
    is_own
}

/// Reports a proposal that never reached consensus, and returns the failure of its call.
fn fail_unsent(
    pending_proposal: PendingProposal,
    error: Error,
    link: &Link,
    observer: &mut Observer,
) -> Failure {
    pending_proposal.report(ProposalFailure::NotSent, link, observer);
    pending_proposal.into_failure(error)
}

/// Reports a proposal that was withdrawn because its call ended.
#[cold]
fn report_withdrawn(ended: Ended<PendingProposal>, link: &Link, observer: &mut Observer) {
    let reason = match ended.stage {
        Stage::Sent => ProposalFailure::Expired(ended.id),
        Stage::Unsent | Stage::QueueTimeout => ProposalFailure::Withdrawn,
    };
    ended.call.report(reason, link, observer);
}

/// Encodes the data of a log entry: its ID, the user, and the operation in the form that every
/// release reads alike.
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
