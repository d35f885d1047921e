//! Tells the core's [`Recorder`](crate::activity::Recorder) about calls, with their users and their responses.

use std::sync::Arc;
use std::time::Duration;

use api::service::Rpc;
use api::{Code, Status};

use super::{CoreState, Users};
use crate::activity::KeptRequest;
use crate::call::{CallInfo, CallKey, Next};
use crate::transport::Remote;

impl CoreState {
    /// Keeps what is recorded of a client's request. The owner of the call gives it back when the call ends.
    #[inline]
    pub(crate) fn keep_request(&mut self, call: &CallInfo, request: &[u8]) -> Option<KeptRequest> {
        let request = self.recorder.classify(call.rpc, request, &self.link.limits)?;
        let mut kept = self.recorder.keep(call, request);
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
