//! Changes: proposals to consensus, which leave the core in one batch at the end of a turn, and the calls that wait for
//! their outcome.

use std::sync::mpsc::TrySendError;

use api::internal::{InternalRequestRef, OpRef};
use api::service::Rpc;
use api::wire::Encode as _;
use api::{Error, Status};
use bytes::Bytes;
use tokio::time::Instant;

use super::CoreState;
use crate::call::{CallInfo, CallKey, Next};
use crate::member::pool::Reservation;
use crate::service;

/// Committed entries that may wait to be applied before proposals are refused, as in etcd.
const BACKLOG_MAX: u64 = 5000;

/// A call that waits for its proposal to be applied.
#[derive(Debug)]
pub(crate) struct PendingProposal {
    pub(crate) call: CallInfo,
    /// When the call times out; `None` if it waits as long as its client does.
    pub(super) deadline: Option<Instant>,
    /// The data of the log entry, which the log of slow requests shows.
    pub(crate) data: Bytes,
    /// The revision of a physical compaction. Its response is sent when the compaction is finished.
    pub(super) purge: Option<i64>,
    /// The new member, for a `MemberAdd`.
    pub(crate) added: Option<Box<cluster::Member>>,
    /// The login whose password was checked, for an `Authenticate`.
    pub(crate) login: Option<Box<service::auth::LoginAttempt>>,
    /// Counts the data against the member's limit.
    _memory: Option<Reservation>,
}

impl PendingProposal {
    /// Whether it counts among the pending or failed proposals. As in etcd, a change of the members, which has no data
    /// here, does not.
    pub(crate) fn is_counted(&self) -> bool {
        !self.data.is_empty()
    }
}

impl CoreState {
    /// Proposes a change to consensus. The outcome arrives as a reply.
    pub(crate) fn propose(&mut self, call: &CallInfo, op: OpRef<'_>) -> Result<Next, Status> {
        self.propose_purge(call, op, None)
    }

    /// As [`CoreState::propose`]. `purge` is the revision of a physical compaction, whose response waits until it is
    /// finished.
    pub(crate) fn propose_purge(
        &mut self,
        call: &CallInfo,
        op: OpRef<'_>,
        purge: Option<i64>,
    ) -> Result<Next, Status> {
        let user = self.users.proposer(call.credentials)?;
        self.propose_entry(call, &user, op, (purge, None))
    }

    /// Proposes to give out a token. The entry names no user, because the client has no token yet.
    pub(crate) fn propose_login(
        &mut self,
        call: &CallInfo,
        op: OpRef<'_>,
        login: Box<service::auth::LoginAttempt>,
    ) -> Result<Next, Status> {
        self.propose_entry(call, &auth::Identity::default(), op, (None, Some(login)))
    }

    fn propose_entry(
        &mut self,
        call: &CallInfo,
        user: &auth::Identity,
        op: OpRef<'_>,
        (purge, login): (Option<i64>, Option<Box<service::auth::LoginAttempt>>),
    ) -> Result<Next, Status> {
        let has_priority = self.link.limits.priority_request && matches!(op, OpRef::LeaseRevoke(_));
        let backlog_max = if has_priority { 2 * BACKLOG_MAX } else { BACKLOG_MAX };
        if self.link.state.backlog() > backlog_max || self.is_log_behind() {
            return Err(Error::TooManyRequests.into());
        }
        let id = self.ids.next_id();
        let data = encode(id, user, op);
        if data.len() > self.link.limits.max_request_bytes {
            return Err(Error::RequestTooLarge.into());
        }
        let _memory = self.reserve_proposal(data.len())?;
        let proposal = replica::Proposal { id, data: data.clone() };
        self.note_proposal(call, id);
        if self.link.state.has_leader() {
            self.proposals.push(proposal);
        } else {
            let failed = &self.link.metrics.server_proposals_failed_total;
            self.leaderless.keep(call.key, proposal).inspect_err(|_| failed.inc())?;
        }
        self.note_write(call);
        self.traces.add_event(call.key, "Send raft proposal");
        let deadline = Some(self.deadline(call));
        let proposed =
            PendingProposal { call: *call, deadline, data, purge, added: None, login, _memory };
        self.pending_proposals.insert(id, proposed);
        Ok(Next::Wait)
    }

    /// Proposes a change of the members, under an id of this core. The outcome arrives as a reply. Without a leader
    /// the change waits as long as the client does, as in etcd; only a promotion does not wait.
    pub(crate) fn propose_conf_change(
        &mut self,
        call: &CallInfo,
        change: raft::ConfChange,
        added: Option<Box<cluster::Member>>,
    ) -> Result<Next, Status> {
        let id = self.ids.next_id();
        let proposal = replica::ConfProposal {
            change: raft::ConfChange { id, ..change },
            needs_ready_learner: call.rpc == Rpc::ClusterMemberPromote,
        };
        let (deadline, data) = (call.deadline, Bytes::new());
        let proposed = PendingProposal {
            call: *call,
            deadline,
            data,
            purge: None,
            added,
            login: None,
            _memory: None,
        };
        self.pending_proposals.insert(id, proposed);
        let result = if self.link.state.has_leader() || proposal.needs_ready_learner {
            self.hand_over_change(proposal)
        } else {
            self.leaderless.keep_change(call.key, proposal)
        };
        result.inspect_err(|_| drop(self.pending_proposals.remove(&id)))?;
        self.note_write(call);
        Ok(Next::Wait)
    }

    /// Proposes a change that no call waits for. Without a leader it is dropped, because the condition that causes it
    /// will cause it again.
    pub(crate) fn propose_silently(&mut self, op: OpRef<'_>) {
        if self.link.state.has_leader() {
            let id = self.ids.next_id();
            let data = encode(id, &auth::Identity::default(), op);
            self.proposals.push(replica::Proposal { id, data });
            self.silent_proposals += 1;
        }
    }

    /// Removes and returns the call that waits for the reply to this proposal.
    pub(crate) fn take_pending_proposal(&mut self, id: u64) -> Option<PendingProposal> {
        self.pending_proposals.remove(&id)
    }

    /// Drops the proposals of a call that has ended, if they were not handed to consensus yet.
    pub(crate) fn withdraw(&mut self, call: CallKey) {
        if !self.leaderless.is_empty() {
            for id in self.leaderless.withdraw(call) {
                if let Some(proposed) = self.pending_proposals.remove(&id) {
                    self.count_failed(&proposed);
                }
                self.note_withdrawn(call);
            }
        }
        self.may_have_orphans = !self.pending_proposals.is_empty();
        self.note_ended(call);
    }

    /// Whether a call may have ended before the reply to its proposal.
    pub(crate) fn may_have_orphans(&self) -> bool {
        self.may_have_orphans
    }

    /// Notes that no proposal has outlived its call, if none is pending.
    pub(crate) fn forget_orphans(&mut self) {
        self.may_have_orphans &= !self.pending_proposals.is_empty();
    }

    /// Counts a proposal that was refused, withdrawn or not answered in time.
    pub(crate) fn count_failed(&mut self, proposed: &PendingProposal) {
        let CallInfo { rpc, begun, .. } = proposed.call;
        self.durations.record_failed(rpc, self.now.saturating_duration_since(begun));
        self.link.metrics.server_proposals_failed_total.inc_by(proposed.is_counted().into());
    }

    /// Whether proposals wait because there is no leader.
    pub(crate) fn waits_for_leader(&self) -> bool {
        !self.leaderless.is_empty()
    }

    /// Ends the calls whose proposals wait for a leader.
    pub(crate) fn refuse_leaderless(&mut self, error: Error) {
        let (proposals, changes) = self.leaderless.take();
        let ids = proposals.into_iter().map(|proposal| proposal.id);
        for id in ids.chain(changes.into_iter().map(|proposal| proposal.change.id)) {
            if let Some(proposed) = self.pending_proposals.remove(&id) {
                self.fail_proposal(proposed, error.into());
            }
        }
    }

    /// Hands over the proposals that waited for a leader, now that there is one.
    pub(super) fn hand_over_leaderless(&mut self) {
        let (mut proposals, changes) = self.leaderless.take();
        proposals.append(&mut self.proposals);
        self.proposals = proposals;
        for change in changes {
            let id = change.change.id;
            if let Err(error) = self.hand_over_change(change)
                && let Some(proposed) = self.pending_proposals.remove(&id)
            {
                self.fail_proposal(proposed, error.into());
            }
        }
    }

    fn hand_over_change(&mut self, proposal: replica::ConfProposal) -> Result<(), Error> {
        let id = proposal.change.id;
        self.tell_consensus(replica::Event::ProposeConfChange(proposal))?;
        if let Some(proposed) = self.pending_proposals.get_mut(&id) {
            // After this time, consensus drops a change that it could not propose.
            let timeout = self.now + self.link.limits.request_timeout();
            proposed.deadline = proposed.deadline.or(Some(timeout));
        }
        Ok(())
    }

    /// Sends the turn's proposals to consensus as one event. If its queue is full, their calls end.
    pub(super) fn hand_over_proposals(&mut self) {
        let proposals = std::mem::take(&mut self.proposals);
        let awaited = proposals.len() - std::mem::take(&mut self.silent_proposals);
        let count = i64::try_from(awaited).unwrap_or(i64::MAX);
        let (refused, error) =
            match self.link.consensus.try_send(replica::Event::Propose(proposals)) {
                Ok(()) => {
                    self.link.metrics.server_proposals_pending.add(count);
                    return;
                }
                Err(TrySendError::Full(event)) => (event, Error::TooManyRequests),
                Err(TrySendError::Disconnected(event)) => (event, Error::Stopped),
            };
        let replica::Event::Propose(refused) = refused else { return };
        for proposal in refused {
            if let Some(proposed) = self.pending_proposals.remove(&proposal.id) {
                self.fail_proposal(proposed, error.into());
            }
        }
    }
}

/// Encodes the data of a log entry: its id, the user, and the operation's bytes as they are.
fn encode(id: u64, user: &auth::Identity, op: OpRef<'_>) -> Bytes {
    let auth::Identity { name, revision } = user;
    let request = InternalRequestRef { id, username: name, auth_revision: *revision, op: Some(op) };
    request.encode_to_vec().into()
}
