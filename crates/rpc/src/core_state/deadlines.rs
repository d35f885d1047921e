//! Timeouts of calls that wait for other parts of the member, and the errors that the calls get.

use std::sync::atomic::Ordering;

use api::Error;
use tokio::time::Instant;

use super::CoreState;
use super::leader::{SeenLeader, Transfer};
use super::proposals::PendingProposal;
use super::reads::{PendingRead, ReadBatch};
use crate::call::CallInfo;

impl CoreState {
    /// Whether calls or requests wait, so that [`CoreState::tick`] must be called soon.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.pending_proposals.is_empty()
            || !self.pending_reads.is_empty()
            || !self.transfers.is_empty()
            || !self.commands.is_empty()
            || !self.watch_commands.is_empty()
    }

    /// Whether no call waits for another part of the member.
    pub(crate) fn is_idle(&self) -> bool {
        !self.is_waiting() && self.pending_commands.is_empty()
    }

    /// Ends calls that have timed out, and notes whether the leader has changed.
    pub(crate) fn tick(&mut self) {
        let leader = self.link.state.leader.load(Ordering::Relaxed);
        if leader != self.leader.id {
            self.leader = SeenLeader { id: leader, since: Some(self.now) };
        }
        self.expire_proposals();
        self.expire_reads();
        let (now, failures) = (self.now, &mut self.failures);
        let expired =
            |transfer: &mut Transfer| transfer.deadline <= now && transfer.target != leader;
        for transfer in self.transfers.extract_if(.., expired) {
            failures.push((transfer.call.key, Error::TimeoutLeaderTransfer.into(), None));
        }
    }

    /// Why an open call must end now: its deadline has passed, or its stream requires a leader and the leader is lost.
    pub(crate) fn reason_to_end(&self, call: &CallInfo) -> Option<Error> {
        if call.deadline.is_some_and(|deadline| deadline <= self.now) {
            return Some(Error::ContextDeadlineExceeded);
        }
        let needs_leader = call.requires_leader && !call.is_unary();
        (needs_leader && self.is_leader_lost()).then_some(Error::NoLeader)
    }

    fn expire_proposals(&mut self) {
        let now = self.now;
        let compacted = self.link.reader.compact_revision();
        let is_late = |deadline: Option<Instant>| deadline.is_some_and(|deadline| deadline <= now);
        let expired = |_: &u64, proposed: &mut PendingProposal| {
            if !is_late(proposed.deadline) {
                return false;
            }
            // Once a compaction has begun, only the client's own deadline counts, because it may take long.
            let is_begun = proposed.purge.is_some_and(|revision| revision <= compacted);
            if is_begun {
                proposed.deadline = proposed.call.deadline;
            }
            is_late(proposed.deadline)
        };
        let expired: Vec<_> = self.pending_proposals.extract_if(expired).collect();
        for (id, proposed) in expired {
            self.record_write(&proposed, None);
            let call = proposed.call;
            let was_held = !self.leaderless.withdraw(call.key).is_empty();
            let error = if was_held || is_late(call.deadline) {
                Error::ContextDeadlineExceeded
            } else {
                self.timeout_error(call.begun)
            };
            if was_held {
                self.note_withdrawn(call.key);
            } else {
                self.note_expired(id, call.key);
                self.link.metrics.server_proposals_pending.sub(proposed.is_counted().into());
            }
            self.fail_proposal(proposed, error.into());
        }
    }

    /// The error for a proposal that consensus has not answered in time, as far as this member can tell the reason:
    /// the leader was elected while the request waited, or this member has lost the connection to the leader, or as
    /// the leader the connections to a quorum.
    fn timeout_error(&self, begun: Instant) -> Error {
        let SeenLeader { id: leader, since } = self.leader;
        if leader == 0 {
            return Error::Timeout;
        }
        if let Some(elected) = since {
            let lost = elected.checked_sub(2 * self.link.limits.election_timeout);
            if lost.is_none_or(|lost| begun > lost) && begun < elected {
                return Error::TimeoutDueToLeaderFail;
            }
        }
        let state = &self.link.state;
        let (since, begun) = (state.active_since.read(), begun.into_std());
        let is_connected = |id: u64| since.get(&id).is_some_and(|since| *since < begun);
        let is_reachable = if leader == state.member_id {
            let cluster = state.cluster();
            let others = cluster.members().filter(|member| is_connected(member.id));
            1 + others.count() > cluster.members().len() / 2
        } else {
            is_connected(leader)
        };
        if is_reachable { Error::Timeout } else { Error::TimeoutDueToConnectionLost }
    }

    fn expire_reads(&mut self) {
        let now = self.now;
        let expired: Vec<(u64, ReadBatch)> = self
            .pending_reads
            .extract_if(|_, batch| batch.deadline.is_some_and(|deadline| deadline <= now))
            .collect();
        for (_, batch) in expired {
            self.refuse_reads(batch, Error::Timeout);
        }
        let mut late = Vec::new();
        for (id, batch) in &mut self.pending_reads {
            let passed = |waiter: &mut PendingRead| {
                waiter.call.deadline.is_some_and(|deadline| deadline <= now)
            };
            late.extend(batch.waiters.extract_if(.., passed).map(|waiter| (*id, waiter)));
        }
        let error = Error::ContextDeadlineExceeded;
        for (id, waiter) in late {
            let arena =
                self.pending_reads.get_mut(&id).map(|batch| std::mem::take(&mut batch.arena));
            let arena = arena.unwrap_or_default();
            self.record_failed_read(&waiter, &arena, &error.into());
            if let Some(batch) = self.pending_reads.get_mut(&id) {
                batch.arena = arena;
            }
            self.fail(waiter.call.key, error.into());
        }
    }
}
