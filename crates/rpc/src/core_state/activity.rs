//! Tells the core's [`Recorder`](crate::observe::activity::Recorder) about calls, with their users and their responses.

use std::ops::Range;
use std::sync::Arc;

use api::service::Rpc;
use api::{Error, Status};
use apply::{Outcome, SideEffect, TxnOutcome};

use super::CoreState;
use crate::call::users::Users;
use crate::call::{CallInfo, CallKey, Next};
use crate::observe::activity::{Applied, KeptMessage, KeptRequest};
use crate::transport::Remote;

/// Where the core has a request while it waits for consensus. The hot spots look at few requests, so a copy of each would
/// be most of their cost. The owner of the call keeps the place instead, and gets the request together with the outcome.
#[derive(Debug)]
pub(crate) enum RequestPlace {
    /// In the log entry of the proposal with this id.
    Proposal(u64),
    /// In this part of the arena of the batch of reads with this id.
    Reads(u64, Range<usize>),
}

impl CoreState {
    /// Notes that a call's request is in the log entry of a new proposal.
    #[inline]
    pub(super) fn note_proposal(&mut self, call: &CallInfo, id: u64) {
        // Other entries differ from their requests.
        if matches!(call.rpc, Rpc::KvPut | Rpc::KvDeleteRange | Rpc::KvTxn) {
            self.note_place(call, RequestPlace::Proposal(id));
        }
    }

    /// Notes that a call's request is in this part of the arena of the turn's reads.
    #[inline]
    pub(super) fn note_read(&mut self, call: &CallInfo, part: Range<usize>) {
        if call.rpc == Rpc::KvRange {
            self.note_place(call, RequestPlace::Reads(self.reads_id, part));
        }
    }

    #[inline]
    fn note_place(&mut self, call: &CallInfo, place: RequestPlace) {
        if self.recorder.is_on(&self.link.limits) {
            self.last_place = Some((call.key, place));
        }
    }

    /// The place of a request that a handler has just taken, if that is all that its owner has to keep.
    #[inline]
    pub(crate) fn take_place(&mut self, call: CallKey) -> Option<RequestPlace> {
        let suffices = |(key, place): &mut (CallKey, RequestPlace)| {
            let is_write = matches!(place, RequestPlace::Proposal(_));
            *key == call && self.recorder.only_counts(is_write, &self.link.limits)
        };
        self.last_place.take_if(suffices).map(|(_, place)| place)
    }

    /// Shares the log entry of a pending proposal.
    fn entry_of(&self, proposal_id: u64) -> Option<KeptMessage> {
        self.pending_proposals.get(&proposal_id).map(|it| KeptMessage::Entry(it.data.clone()))
    }

    /// Keeps the request at a place, because its call ends before the outcome.
    pub(crate) fn keep_from(&mut self, place: RequestPlace, bytes: usize) -> KeptRequest {
        let message = match place {
            RequestPlace::Proposal(id) => self.entry_of(id),
            RequestPlace::Reads(id, part) => {
                let batch =
                    self.pending_reads.get(&id).or((id == self.reads_id).then_some(&self.reads));
                batch.and_then(|batch| batch.arena.get(part)).map(KeptMessage::copy_of)
            }
        };
        // The request is gone if the call has failed earlier in this turn. The call then counts without its key.
        KeptRequest::counted(message.unwrap_or(KeptMessage::copy_of(b"")), bytes)
    }

    /// Keeps what is recorded of a client's request. The owner of the call gives it back when the call ends.
    #[inline]
    pub(crate) fn keep_request(&mut self, call: &CallInfo, request: &[u8]) -> Option<KeptRequest> {
        let request = self.recorder.classify(call.rpc, request, &self.link.limits)?;
        let entry = match self.last_place.take() {
            Some((key, RequestPlace::Proposal(id))) if key == call.key => self.entry_of(id),
            _ => None,
        };
        let mut kept = self.recorder.keep(call.rpc, request, entry);
        if kept.is_logged {
            // The request itself may remove its user, or turn authentication off.
            kept.user = user_name(&mut self.users, call);
        }
        Some(kept)
    }

    /// Keeps a request that is a step of a call with the method `of`, if the access log wants it.
    pub(crate) fn keep_step(
        &mut self,
        call: &CallInfo,
        request: &[u8],
        of: Rpc,
    ) -> Option<KeptRequest> {
        let mut kept = self.recorder.keep_step(call.rpc, request, of)?;
        kept.user = user_name(&mut self.users, call);
        Some(kept)
    }

    /// Notes the client of a call whose task has just been started.
    pub(crate) fn note_task(&mut self, call: &CallInfo, remote: &Remote) {
        if let Some(logger) = &mut self.recorder.logger {
            logger.note_task(call, remote);
        }
    }

    /// The method and the client of a call whose task makes steps, if the access log is on.
    pub(crate) fn logged_task(&self, call: CallKey) -> Option<(Rpc, Remote)> {
        self.recorder.logger.as_ref()?.task(call)
    }

    /// Whether the access log has so many lines to write that further writes must be refused.
    #[inline]
    pub(super) fn is_log_behind(&self) -> bool {
        self.recorder.logger.as_ref().is_some_and(|logger| logger.is_behind())
    }

    /// Notes that a call has asked another part of the member for a change, which goes on if the call ends.
    #[inline]
    pub(crate) fn note_write(&mut self, call: &CallInfo) {
        if let Some(logger) = &mut self.recorder.logger {
            logger.note_write(call.key, user_name(&mut self.users, call));
        }
    }

    /// Notes what a call's proposal has done, unless its response shows that. `outcome` is `None` if apply has reported an
    /// error.
    #[inline]
    pub(crate) fn note_reply(
        &mut self,
        call: CallKey,
        (outcome, side_effect): (Option<Outcome>, Option<Box<SideEffect>>),
        has_response: bool,
    ) {
        if let Some(logger) = &mut self.recorder.logger
            && (!has_response || side_effect.is_some() || matches!(outcome, Some(Outcome::Txn(_))))
            && let Some(applied) = Applied::new(outcome, side_effect.map(|it| *it))
        {
            logger.note_outcome(call, applied);
        }
    }

    /// Notes what a transaction that only reads has done.
    pub(crate) fn note_read_only(&mut self, call: CallKey, outcome: TxnOutcome) {
        if self.link.limits.access_log_reads {
            self.note_reply(call, (Some(Outcome::Txn(outcome)), None), true);
        }
    }

    /// Notes that a proposal has timed out after it was handed to consensus, so that it may still be applied.
    pub(super) fn note_expired(&mut self, proposal_id: u64, call: CallKey) {
        if let Some(logger) = &mut self.recorder.logger {
            logger.note_expired(proposal_id, call);
        }
    }

    /// Notes that a call's proposal was dropped before it was handed to consensus.
    pub(super) fn note_withdrawn(&mut self, call: CallKey) {
        if let Some(logger) = &mut self.recorder.logger {
            logger.on_withdrawn(call, self.now);
        }
    }

    /// Notes that a call has ended while it waited.
    pub(super) fn note_ended(&mut self, call: CallKey) {
        if let Some(logger) = &mut self.recorder.logger {
            logger.on_call_ended(call);
        }
    }

    /// Records a unary call whose response is in the frame.
    #[inline]
    pub(crate) fn record_answer(
        &mut self,
        call: &CallInfo,
        remote: &Remote,
        request: KeptRequest<impl AsRef<[u8]>>,
    ) {
        let user = || user_name(&mut self.users, call);
        self.recorder.record((call, remote), request, Ok(Some(&self.frame)), self.now, user);
    }

    /// Records a unary call that its handler has answered at once, without a copy of the request.
    #[inline]
    pub(crate) fn record_immediate(&mut self, call: &CallInfo, remote: &Remote, request: &[u8]) {
        if let Some(request) = self.recorder.classify(call.rpc, request, &self.link.limits) {
            self.record_answer(call, remote, request);
        }
    }

    /// Records a call that has ended with a status.
    pub(crate) fn record_end(
        &mut self,
        (call, remote): (&CallInfo, &Remote),
        request: KeptRequest,
        status: &Status,
    ) {
        let request = self.recorder.hold_write((call, remote), request, status);
        let user = || user_name(&mut self.users, call);
        self.recorder.record((call, remote), request, Err(status), self.now, user);
    }

    /// Records a request on a stream that has many: the renewal of a lease, or the creation of a watcher.
    pub(crate) fn record_stream_request(
        &mut self,
        call: &CallInfo,
        remote: &Remote,
        request: &[u8],
    ) {
        if crate::observe::activity::is_recorded_on_stream(call.rpc, request)
            && let Some(request) = self.recorder.classify(call.rpc, request, &self.link.limits)
        {
            let call = CallInfo { begun: self.now, ..*call };
            let user = || user_name(&mut self.users, &call);
            self.recorder.record((&call, remote), request, Ok(None), self.now, user);
        }
    }

    /// Tells the access log the result for which a call has waited; the call may have ended. A response is in the frame.
    #[inline]
    pub(crate) fn record_result(&mut self, call: CallKey, result: &Result<Next, Status>) {
        let Some(logger) = &mut self.recorder.logger else { return };
        match result {
            Ok(Next::Answer) => logger.on_result(call, Ok(&self.frame), self.now),
            Err(status) => logger.on_result(call, Err(status), self.now),
            Ok(_) => {}
        }
    }

    /// Records the result of a proposal for which no call waits any more.
    #[cold]
    pub(crate) fn record_late(
        &mut self,
        proposal_id: u64,
        result: Result<Outcome, Error>,
        side_effect: Option<Box<SideEffect>>,
    ) {
        let Some(logger) = &mut self.recorder.logger else { return };
        let status = result.as_ref().map_or_else(|error| (*error).into(), |_| Status::OK);
        let applied = Applied::new(result.ok(), side_effect.map(|it| *it));
        logger.on_late_result(proposal_id, (applied, &status), self.now);
    }

    /// Passes the lines of this turn to the access log.
    #[inline]
    pub(super) fn hand_over_lines(&mut self) {
        if let Some(logger) = &mut self.recorder.logger {
            logger.hand_over();
        }
    }

    /// Must be called about once a second.
    pub(crate) fn tick_recorder(&mut self) {
        self.recorder.tick(self.now);
        if let Some(logger) = &mut self.recorder.logger {
            logger.tick(self.now, self.link.limits.request_timeout());
        }
    }

    /// Logs all writes whose outcome is still unknown, because this core ends.
    pub(crate) fn close_recorder(&mut self) {
        if let Some(logger) = &mut self.recorder.logger {
            logger.close(self.now);
        }
    }
}

/// The user on whose behalf a call is made, if there is one.
fn user_name(users: &mut Users, call: &CallInfo) -> Option<Arc<str>> {
    // These calls may carry an expired token, and looking at it would log a warning.
    let ignores_token = matches!(
        call.rpc,
        Rpc::Authenticate | Rpc::HealthCheck | Rpc::HealthList | Rpc::HealthWatch
    );
    if ignores_token {
        return None;
    }
    let user = users.identify(call.credentials).ok()?;
    (!user.is_nobody()).then(|| Arc::clone(&user.name))
}
