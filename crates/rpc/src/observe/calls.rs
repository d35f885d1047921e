//! What the owner of a call reports: its beginning, its messages and its end.

use std::net::SocketAddr;
use std::time::Duration;

use api::service::{Kind, Rpc};
use api::{Code, Error, Status};

use super::activity::{RetainedRequest, is_recorded_on_stream};
use super::trace::Context;
use super::{Observer, Retained, WaitingRequests, user_name};
use crate::call::users::Users;
use crate::call::{CallInfo, CallKey};
use crate::message::Frame;
use crate::transport::Remote;

/// The kind of caller, which decides how a call is counted and logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// A gRPC client.
    Connection,
    /// A client of the JSON gateway.
    Gateway,
    /// The server itself, usually as a step of a lock or an election. Such a call does not count in
    /// the metrics of calls.
    Server,
}

/// The progress of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// No handler has accepted its one request yet.
    Opened,
    /// It waits for another thread.
    Waiting,
    /// It is a stream, or a task computes its response.
    Running,
}

/// A call that ends, as its owner knows it.
#[derive(Debug)]
pub(crate) struct EndedCall<'a> {
    pub(crate) info: &'a CallInfo,
    pub(crate) remote: &'a Remote,
    pub(crate) source: Source,
    pub(crate) stage: Stage,
    pub(crate) retained: Option<Retained>,
}

impl Observer {
    /// Starts a client's call, which has arrived at `local_address`. `parent` is only called if
    /// tracing is on.
    #[inline]
    pub(crate) fn start_call(
        &mut self,
        call: CallKey,
        rpc: Rpc,
        local_address: Option<SocketAddr>,
        parent: impl FnOnce() -> Option<Context>,
    ) {
        self.traces.start_call(call, rpc, local_address, parent);
        self.counters.started(rpc);
    }

    /// Starts an internal call that is a step of `parent`. Returns the method and the client of
    /// `parent` if the access log is on.
    pub(crate) fn start_step(&mut self, call: CallKey, parent: CallKey) -> Option<(Rpc, Remote)> {
        self.traces.start_step(call, parent);
        self.activity.logger.as_ref()?.task(parent)
    }

    /// Records an RPC with invalid headers.
    pub(crate) fn reject_call(&self, rpc: Rpc, code: Code) {
        self.counters.started(rpc);
        self.counters.handled(rpc, code);
    }

    /// Counts the API version that a client names. It is an error if that is not valid UTF-8.
    #[inline]
    pub(crate) fn count_version(
        &mut self,
        kind: Kind,
        version: Option<&[u8]>,
    ) -> Result<(), Error> {
        self.versions.count(kind, version)
    }

    /// Records a message from a client. Lease keep-alives and watcher creations are recorded
    /// immediately, because their streams are long-lived.
    #[inline]
    pub(crate) fn on_received(
        &mut self,
        call: &CallInfo,
        remote: &Remote,
        stage: Stage,
        message: &[u8],
        users: &mut Users,
    ) {
        self.counters.received(call.rpc);
        self.received_bytes += message.len() as u64;
        if stage != Stage::Opened {
            self.record_on_stream(call, remote, message, users);
        }
    }

    fn record_on_stream(
        &mut self,
        call: &CallInfo,
        remote: &Remote,
        request: &[u8],
        users: &mut Users,
    ) {
        if is_recorded_on_stream(call.rpc, request)
            && let Some(request) = self.activity.classify(call.rpc, request, &self.limits)
        {
            let call = CallInfo { started_at: self.now, ..*call };
            let user = || user_name(users, &call);
            self.activity.record(&call, remote, request, Ok(None), self.now, user);
        }
    }

    /// Records the last message in `response`, which is about to be sent on a client's stream.
    #[inline]
    pub(crate) fn on_sent(&mut self, rpc: Rpc, response: &Frame, retained: Option<&mut Retained>) {
        self.counters.sent(rpc);
        self.sent_bytes += response.message_len() as u64;
        if let Some(Retained::Request(request)) = retained {
            request.bytes += response.message_len();
        }
    }

    /// Records the client of a call whose task has just been started.
    pub(crate) fn on_task_started(&mut self, call: &CallInfo, remote: &Remote) {
        if let Some(logger) = &mut self.activity.logger {
            logger.record_task(call, remote);
        }
    }

    /// Observes a call's result before its owner receives it. The call may have ended.
    #[inline]
    pub(crate) fn on_result(&mut self, call: CallKey, result: Result<&Frame, &Status>) {
        if let Some(logger) = &mut self.activity.logger {
            logger.on_result(call, result, self.now);
        }
    }

    /// Ends a unary call whose response is about to be sent. `request` is only used if the call has
    /// kept just the request's location.
    #[inline]
    pub(crate) fn end_with_response(
        &mut self,
        call: EndedCall<'_>,
        request: impl AsRef<[u8]>,
        response: &Frame,
        users: &mut Users,
    ) {
        let EndedCall { info, remote, source, stage, retained } = call;
        match retained {
            Some(Retained::Request(request)) => {
                self.record_response(info, remote, request, response, users);
            }
            Some(Retained::Location(_, bytes)) => {
                let request = RetainedRequest::counted(request, bytes);
                self.record_response(info, remote, request, response, users);
            }
            None => {}
        }
        self.traces.end_call(info.key, &Status::OK);
        if source == Source::Server {
            return;
        }
        self.on_sent(info.rpc, response, None);
        let latency = self.count_handled(info, Code::Ok);
        if source == Source::Connection || stage != Stage::Running {
            self.slow_requests.log_call(info, remote, latency, &self.limits);
        }
    }

    /// Ends a stream, or a call that has failed or was cancelled. A proposal of the call must be
    /// withdrawn only after this.
    pub(crate) fn end_with_status(
        &mut self,
        call: EndedCall<'_>,
        status: &Status,
        users: &mut Users,
        waiting: &impl WaitingRequests,
    ) {
        let EndedCall { info, remote, source, stage, retained } = call;
        if let Some(retained) = retained {
            let request =
                self.activity.defer_write(info, remote, retained.resolve(waiting), status);
            let user = || user_name(users, info);
            self.activity.record(info, remote, request, Err(status), self.now, user);
        }
        if stage == Stage::Waiting
            && let Some(logger) = &mut self.activity.logger
        {
            logger.on_call_ended(info.key);
        }
        self.slow_steps.forget(info.key);
        self.traces.end_call(info.key, status);
        if status.message == Error::NoSpace.message() {
            self.no_space_notify.notify_one();
        }
        if source == Source::Server {
            return;
        }
        let latency = self.count_handled(info, status.code);
        let is_logged = match stage {
            // A gRPC client that opens many calls and never sends their requests must not fill the
            // log.
            Stage::Opened => source == Source::Gateway,
            Stage::Waiting => true,
            Stage::Running => false,
        };
        if is_logged {
            self.slow_requests.log_call(info, remote, latency, &self.limits);
        }
    }

    /// Records a completed RPC in the hot spots and the access log.
    #[inline]
    pub(super) fn record_response(
        &mut self,
        call: &CallInfo,
        remote: &Remote,
        request: RetainedRequest<impl AsRef<[u8]>>,
        response: &Frame,
        users: &mut Users,
    ) {
        let user = || user_name(users, call);
        self.activity.record(call, remote, request, Ok(Some(response)), self.now, user);
    }

    /// Counts a call that has ended with this code. Returns how long it took.
    #[inline]
    fn count_handled(&self, call: &CallInfo, code: Code) -> Duration {
        let latency = self.age(call);
        self.counters.handled(call.rpc, code);
        self.metrics.call_took(call.rpc, latency);
        latency
    }
}
