//! Tells the core's [`Recorder`](crate::activity::Recorder) about calls, with their users and their responses.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use api::service::Rpc;
use api::{Code, Status};

use super::{CoreState, Users};
use crate::activity::{KeptMessage, KeptRequest};
use crate::call::{CallInfo, CallKey, Next};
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

    /// Records a call that has ended with a status. `was_waiting` says that another part of the member had its request.
    pub(crate) fn record_end(
        &mut self,
        (call, remote): (&CallInfo, &Remote),
        request: KeptRequest,
        status: &Status,
        was_waiting: bool,
    ) {
        let request = match status.code {
            Code::Canceled | Code::DeadlineExceeded if was_waiting => {
                self.recorder.hold_write((call, remote), request, status, self.now)
            }
            _ => Some(request),
        };
        if let Some(request) = request {
            let user = || user_name(&mut self.users, call);
            self.recorder.record((call, remote), request, Err(status), self.now, user);
        }
    }

    /// Records a request on a stream that has many: the renewal of a lease, or the creation of a watcher.
    pub(crate) fn record_stream_request(
        &mut self,
        call: &CallInfo,
        remote: &Remote,
        request: &[u8],
    ) {
        if crate::activity::is_recorded_on_stream(call.rpc, request)
            && let Some(request) = self.recorder.classify(call.rpc, request, &self.link.limits)
        {
            let call = CallInfo { begun: self.now, ..*call };
            let user = || user_name(&mut self.users, &call);
            self.recorder.record((&call, remote), request, Ok(None), self.now, user);
        }
    }

    /// Records the outcome of a write whose client has stopped waiting. A response is in the frame.
    pub(crate) fn record_late(&mut self, call: CallKey, result: &Result<Next, Status>) {
        match result {
            Ok(Next::Answer) => self.recorder.record_late(call, Ok(&self.frame), self.now),
            Err(status) => self.recorder.record_late(call, Err(status), self.now),
            Ok(_) => {}
        }
    }

    /// Must be called about once a second.
    pub(crate) fn tick_recorder(&mut self) {
        self.recorder.tick(self.now, self.link.limits.request_timeout());
    }

    /// Logs all writes whose outcome is still unknown, because this core ends.
    pub(crate) fn close_recorder(&mut self) {
        self.recorder.tick(self.now, Duration::ZERO);
        self.recorder.hand_over();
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
