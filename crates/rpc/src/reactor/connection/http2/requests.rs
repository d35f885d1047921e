//! The requests of a connection: opens calls, and passes their messages to the handlers.

use api::service::Rpc;
use api::{Code, Error, Status};
use grpc::server::{Head, HeadRejection, MessageReader, check_end, missing_request};
use http2::{Account, StreamId};

use super::Http2;
use super::back_pressure::{ResponseCapacity, mark_congested};
use super::call::{Call, QueuedRequest};
use crate::call::users::CredentialsId;
use crate::call::{CallInfo, CallKey, Flow};
use crate::observe::Retained;
use crate::reactor::call_owner::CallOwner as _;
use crate::reactor_state::ReactorState;
use crate::service::{self, CallState, Direction, Next};
use crate::transport::Remote;

/// A reflection stream with more unsent bytes than this is ended.
const REFLECTION_UNSENT_MAX: usize = 4 << 20;

impl Http2 {
    /// Starts a call. It ends at once if it was not admitted.
    pub(super) fn open(
        &mut self,
        stream: StreamId,
        head: &Head,
        credentials: CredentialsId,
        admission: Result<(), Error>,
        end: bool,
        reactor: &mut ReactorState,
    ) {
        let key = CallKey { connection: self.key, stream };
        let state = CallState::new(reactor, key, head.rpc);
        if matches!(state, CallState::Stream(_)) {
            self.engine.hold_window(stream);
        }
        match head.rpc {
            Rpc::Watch => self.engine.set_account(stream, Account::Events),
            Rpc::KvRangeStream => self.engine.set_account(stream, Account::Bulk),
            _ => {}
        }
        reactor.load.calls += 1;
        self.engine.limit_streams(reactor.load.streams_max(&reactor.link.limits));
        // Connections over a Unix socket all have the same address.
        let flow = Flow { connection: self.key.index, ..self.remote.flow() };
        let info = CallInfo::new(key, head, credentials, flow, reactor.now);
        self.calls.insert(stream, Call::new(info, head, state));
        if let Err(error) = admission {
            return self.finish(stream, error.into(), reactor);
        }
        if end {
            self.on_data(stream, &[], true, reactor);
        }
    }

    /// Responds to a request that is not a valid call.
    pub(super) fn reject(
        &mut self,
        stream: StreamId,
        rejection: &HeadRejection,
        reactor: &ReactorState,
    ) {
        if let Some(rpc) = rejection.rpc {
            reactor.observer.reject_call(rpc, rejection.status.code);
        }
        self.keepalive.on_send();
        rejection.send(&mut self.engine, stream);
    }

    /// Handles a chunk of a request's body; with `end`, the last one.
    pub(super) fn on_data(
        &mut self,
        stream: StreamId,
        mut data: &[u8],
        end: bool,
        reactor: &mut ReactorState,
    ) {
        let max_message_bytes = reactor.link.limits.max_receive_bytes();
        let Some(call) = self.calls.get_mut(&stream) else { return };
        call.unreleased_window_bytes += data.len();
        loop {
            let capacity = self.capacity(reactor);
            let Some(call) = self.calls.get_mut(&stream) else { return };
            let message = match call.input.next(&mut data, max_message_bytes) {
                Ok(Some(message)) => message,
                Ok(None) => break,
                Err(status) => {
                    service::stream_failed(reactor, call.info.rpc, Direction::Receive, &status);
                    return self.finish(stream, status, reactor);
                }
            };
            let stage = call.state.stage();
            reactor.observer.on_received(
                &call.info,
                &self.remote,
                stage,
                message,
                &mut reactor.users,
            );
            match &mut call.state {
                CallState::Request => {
                    match capacity {
                        ResponseCapacity::All => {}
                        ResponseCapacity::Small => mark_congested(&mut self.engine, &mut call.info),
                        ResponseCapacity::Nothing => {
                            call.retained = reactor.observer.retain(
                                &call.info,
                                message,
                                &mut reactor.users,
                                &reactor.pending,
                            );
                            let request = QueuedRequest::Request(message.to_vec());
                            call.state = CallState::Waiting;
                            return self.queue_call(stream, request, reactor);
                        }
                    }
                    let info = &call.info;
                    let result = service::dispatch(reactor, info, message);
                    observe_request(
                        info,
                        &mut call.retained,
                        &self.remote,
                        message,
                        &result,
                        reactor,
                    );
                    self.has_pending_request |= matches!(result, Ok(Next::Wait));
                    call.input = MessageReader::default();
                    if call.incomplete_bytes > 0 {
                        self.incomplete_bytes -= call.release_incomplete(reactor);
                    }
                    return self.on_result(stream, result, reactor);
                }
                CallState::Stream(call_stream) => {
                    let is_reflection = call.info.rpc == Rpc::ServerReflectionInfo;
                    let Some(result) = call_stream.on_request(reactor, &call.info, message) else {
                        return;
                    };
                    self.on_result(stream, result, reactor);
                    if is_reflection && self.engine.unsent(stream) > REFLECTION_UNSENT_MAX {
                        let text = "too many unread responses";
                        let status = Status::fixed(Code::ResourceExhausted, text);
                        return self.finish(stream, status, reactor);
                    }
                }
                CallState::Waiting | CallState::Task(_) | CallState::Worker(_) => return,
            }
        }
        self.count_incomplete(stream, reactor);
        self.allow_requests(stream, reactor);
        if end {
            self.on_half_close(stream, reactor);
        }
    }

    /// Handles the end of the client's messages on a stream.
    fn on_half_close(&mut self, stream: StreamId, reactor: &mut ReactorState) {
        let Some(call) = self.calls.get_mut(&stream) else { return };
        let rpc = call.info.rpc;
        if matches!(call.state, CallState::Request | CallState::Stream(_))
            && let Err(status) = check_end(rpc.method().kind, call.input.pending())
        {
            return self.finish(stream, status, reactor);
        }
        match &mut call.state {
            CallState::Request => self.finish(stream, missing_request(rpc.method().kind), reactor),
            CallState::Stream(call_stream) => {
                if call_stream.on_half_close() {
                    self.finish(stream, Status::OK, reactor);
                }
            }
            CallState::Waiting | CallState::Task(_) | CallState::Worker(_) => {}
        }
    }
}

/// Records a request that its handler has served at once. For any other request, it fills
/// `retained`, which is recorded when the call ends.
#[inline(always)]
fn observe_request(
    call: &CallInfo,
    retained: &mut Option<Retained>,
    remote: &Remote,
    message: &[u8],
    result: &service::Result<Next>,
    reactor: &mut ReactorState,
) {
    let ReactorState { observer, users, pending, frame, .. } = reactor;
    match result {
        Ok(Next::Wait) => *retained = observer.retain_queued(call, message, users, pending),
        Ok(Next::Respond) if call.is_unary() => {
            observer.record_immediate(call, remote, message, frame, users);
        }
        _ => *retained = observer.retain(call, message, users, pending),
    }
}
