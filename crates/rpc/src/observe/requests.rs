//! What is reported about a request: that its handler begins it, that it goes to another thread,
//! and how it ends.

use std::ops::Range;
use std::time::Duration;

use api::etcdserverpb::TxnRequest;
use api::service::Rpc;
use api::{Error, Status};
use apply::{Outcome, SideEffect, TxnOutcome};

use super::activity::Applied;
use super::durations::RequestType;
use super::operation::Operation;
use super::{Observer, RequestLocation, SLOW_STEP_THRESHOLD, user_name};
use crate::call::users::Users;
use crate::call::{CallInfo, CallKey};
use crate::message::Frame;

/// How a range or a read-only transaction ended.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReadOutcome {
    /// The reactor read the store in this iteration, which took the given time.
    Inline(Duration),
    /// A worker thread has read the store. The request may have failed after that.
    OnWorker { store_time: Duration, is_success: bool },
    /// The read index request failed.
    Rejected,
    /// The client's deadline has passed while it waited for a read index.
    Expired,
}

impl ReadOutcome {
    /// The time that has passed since the iteration started.
    #[inline]
    fn inline_time(self) -> Duration {
        if let Self::Inline(store_time) = self { store_time } else { Duration::ZERO }
    }
}

/// What apply has replied to a proposal.
#[derive(Debug)]
pub(crate) struct Reply {
    /// `None` if apply has reported an error.
    pub(crate) outcome: Option<Outcome>,
    pub(crate) side_effect: Option<Box<SideEffect>>,
    /// Whether the handler has accepted the outcome.
    pub(crate) has_response: bool,
}

/// Why a proposal ends without a reply from apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProposalFailure {
    /// It has waited too long in the queue of writes, the queue to consensus was full, or the
    /// member stops.
    NotSent,
    /// Consensus has rejected it.
    Rejected,
    /// Its call has ended while it waited for a leader or in the queue of writes.
    Withdrawn,
    /// It has timed out while it waited for one of these.
    ExpiredUnsent,
    /// It has timed out after it was handed to consensus under this ID, so it may still be applied.
    Expired(u64),
}

impl Observer {
    /// Starts a request that has passed its handler's checks. `operation` is only called if the
    /// call is traced. The request ends with its call at the latest.
    #[inline]
    pub(crate) fn start_request(&mut self, call: &CallInfo, operation: impl FnOnce() -> Operation) {
        self.traces.start(call.key, operation);
    }

    /// Records that a request waits in this part of the arena of a batch of reads.
    #[inline]
    pub(crate) fn on_read_batched(&mut self, call: &CallInfo, batch_id: u64, range: Range<usize>) {
        if call.rpc == Rpc::KvRange {
            self.record_location(call, RequestLocation::Reads(batch_id, range));
        }
    }

    /// Records that a request has become the log entry with this ID.
    #[inline]
    pub(crate) fn on_proposed(&mut self, call: &CallInfo, id: u64, users: &mut Users) {
        // Other entries differ from their requests.
        if matches!(call.rpc, Rpc::KvPut | Rpc::KvDeleteRange | Rpc::KvTxn) {
            self.record_location(call, RequestLocation::Proposal(id));
        }
        self.on_change_requested(call, users);
        self.traces.add_event(call.key, "Send raft proposal");
    }

    /// Records that a request has submitted a change to another component. The change proceeds even
    /// if the call ends.
    #[inline]
    pub(crate) fn on_change_requested(&mut self, call: &CallInfo, users: &mut Users) {
        if let Some(logger) = &mut self.activity.logger {
            logger.record_write(call.key, user_name(users, call));
        }
    }

    /// Whether a read has waited long enough for its read index that
    /// [`Observer::on_late_read_index`] should be called.
    #[inline]
    pub(crate) fn has_waited_long(&self, call: &CallInfo) -> bool {
        self.age(call) > SLOW_STEP_THRESHOLD
    }

    /// Records that the read index of a range or a read-only transaction has come. The call must
    /// not have ended.
    pub(crate) fn on_late_read_index(&mut self, call: &CallInfo) {
        let waited = self.age(call);
        self.slow_steps.on_read_index(call.key, waited);
    }

    /// Ends a `Range`.
    #[inline]
    pub(crate) fn end_range(
        &mut self,
        call: &CallInfo,
        request: &[u8],
        read_outcome: ReadOutcome,
        result: Result<&Frame, &Status>,
    ) {
        let latency = self.age(call) + read_outcome.inline_time();
        if self.may_log(latency) {
            self.slow_requests.on_range(call.key, request, latency, result, &self.limits);
            self.slow_steps.on_range(call.key, request, latency, read_outcome, result.ok());
        }
        match read_outcome {
            ReadOutcome::Inline(store_time) => {
                self.durations.record_range(result.is_ok(), store_time);
                self.durations.record_request(RequestType::Range, result.is_ok(), latency);
            }
            ReadOutcome::OnWorker { store_time, is_success } => {
                self.durations.record_range(is_success, store_time);
                self.durations.record_request(RequestType::Range, is_success, latency);
            }
            ReadOutcome::Rejected => {
                self.durations.record_request(RequestType::Range, false, latency)
            }
            ReadOutcome::Expired => {}
        }
    }

    /// Ends a transaction that only reads.
    pub(crate) fn end_read_only_txn(
        &mut self,
        call: &CallInfo,
        request: &TxnRequest,
        read_outcome: ReadOutcome,
        result: Result<(&Frame, TxnOutcome), &Status>,
    ) {
        let latency = self.age(call) + read_outcome.inline_time();
        if self.may_log(latency) {
            let borrowed = result.as_ref().map(|(response, outcome)| (*response, outcome));
            let borrowed = borrowed.map_err(|status| *status);
            self.slow_requests.on_txn(call.key, request, latency, borrowed, &self.limits);
            self.slow_steps.on_txn(
                call.key,
                latency,
                read_outcome,
                borrowed.ok().map(|(_, outcome)| outcome),
            );
        }
        if !matches!(read_outcome, ReadOutcome::Expired) {
            self.durations.record_request(RequestType::ReadonlyTxn, result.is_ok(), latency);
        }
        if self.limits.access_log_reads
            && let Ok((_, outcome)) = result
        {
            let outcome = Some(Outcome::Txn(outcome));
            self.record_reply(call.key, Reply { outcome, side_effect: None, has_response: true });
        }
    }

    /// Ends a proposal that was applied. `entry` is the data of its log entry, and `response` what
    /// the handler has written. `apply_time` is how long it took to apply, if that was long.
    #[inline]
    pub(crate) fn end_proposal(
        &mut self,
        call: &CallInfo,
        entry: &[u8],
        reply: Reply,
        apply_time: Duration,
        response: &Frame,
    ) {
        let latency = self.age(call);
        self.traces.add_event(call.key, "Receive raft result");
        self.durations.record_applied(call.rpc, latency);
        if self.may_log(latency) {
            let applied = reply.outcome.as_ref().map(|outcome| (response, outcome));
            self.slow_requests.on_write(call.key, entry, latency, applied, &self.limits);
            if let Some(outcome) = &reply.outcome {
                self.slow_steps.on_write(entry, latency, apply_time, outcome);
            }
        }
        self.record_reply(call.key, reply);
    }

    /// Ends a proposal that has got no reply from apply.
    pub(crate) fn fail_proposal(&mut self, call: &CallInfo, entry: &[u8], reason: ProposalFailure) {
        let latency = self.age(call);
        self.durations.record_failed(call.rpc, latency);
        if !matches!(reason, ProposalFailure::NotSent | ProposalFailure::Withdrawn) {
            self.slow_requests.on_write(call.key, entry, latency, None, &self.limits);
        }
        let Some(logger) = &mut self.activity.logger else { return };
        match reason {
            ProposalFailure::NotSent | ProposalFailure::Rejected => {}
            ProposalFailure::Withdrawn | ProposalFailure::ExpiredUnsent => {
                logger.on_withdrawn(call.key, self.now);
            }
            ProposalFailure::Expired(id) => logger.record_expired(id, call.key),
        }
    }

    /// Takes the result of a proposal for which no call waits any more.
    #[cold]
    pub(crate) fn on_late_result(
        &mut self,
        proposal_id: u64,
        result: Result<Outcome, Error>,
        side_effect: Option<Box<SideEffect>>,
    ) {
        let Some(logger) = &mut self.activity.logger else { return };
        let status = match &result {
            Ok(_) => Status::OK,
            Err(error) => (*error).into(),
        };
        let applied = Applied::new(result.ok(), side_effect.map(|effect| *effect));
        logger.on_late_result(proposal_id, applied, &status, self.now);
    }

    /// Ends the oldest keep-alive of a LeaseKeepAlive stream.
    #[inline]
    pub(crate) fn end_keep_alive(&mut self, call: CallKey) {
        self.traces.end_operation(call);
    }

    /// Ends the requests of a watch stream whose watchers these responses reject or cancel.
    #[inline]
    pub(crate) fn on_watch_responses(
        &mut self,
        call: CallKey,
        responses: &[mvcc::watch::Response],
    ) {
        self.traces.on_watch_responses(call, responses);
    }

    /// Tells the access log what a request has done, unless its response shows that.
    #[inline]
    fn record_reply(&mut self, call: CallKey, reply: Reply) {
        let Reply { outcome, side_effect, has_response } = reply;
        if let Some(logger) = &mut self.activity.logger
            && (!has_response || side_effect.is_some() || matches!(outcome, Some(Outcome::Txn(_))))
            && let Some(applied) = Applied::new(outcome, side_effect.map(|effect| *effect))
        {
            logger.record_outcome(call, applied);
        }
    }
}
