//! The responses of a connection: sends what handlers and streams have written into the reactor's
//! frame.

use api::service::{Kind, Rpc};
use api::{Code, Status};
use grpc::server::StatusFields;
use http2::{Account, Field, StreamId};
use mvcc::watch::Response;

use super::back_pressure::{RESPONSE_BYTES_MAX, ResponseCapacity, mark_congested};
use super::call::{Call, QueuedRequest};
use super::{Http2, UNSENT_BYTES_MAX};
use crate::call::CallInfo;
use crate::observe::{EndedCall, Retained, Source};
use crate::reactor::call_owner::CallOwner;
use crate::reactor_state::{PendingRead, ReactorState};
use crate::service::{self, CallState, CallStream, Next};
use crate::task::Job;
use crate::transport::Remote;

impl CallOwner for Http2 {
    type Id = StreamId;

    fn call(&mut self, stream: StreamId) -> Option<(&CallInfo, &mut CallState)> {
        let call = self.calls.get_mut(&stream)?;
        Some((&call.info, &mut call.state))
    }

    fn remote(&self, _: StreamId) -> Option<&Remote> {
        Some(&self.remote)
    }

    fn send_unary_response(&mut self, stream: StreamId, reactor: &mut ReactorState) {
        self.respond_to_request(stream, &[][..], reactor);
    }

    fn on_outcome(
        &mut self,
        stream: StreamId,
        result: Result<Next, Status>,
        request: impl AsRef<[u8]>,
        reactor: &mut ReactorState,
    ) {
        if matches!(result, Ok(Next::Respond)) {
            return self.respond_to_request(stream, request, reactor);
        }
        self.materialize_request(stream, request.as_ref(), reactor);
        self.on_result(stream, result, reactor);
    }

    fn send(&mut self, stream: StreamId, reactor: &mut ReactorState) {
        let Some(call) = self.calls.get_mut(&stream) else { return };
        reactor.observer.on_sent(call.info.rpc, &reactor.frame, call.retained.as_mut());
        self.send_frame(stream, reactor);
    }

    fn finish(&mut self, stream: StreamId, status: Status, reactor: &mut ReactorState) {
        let Some(call) = self.remove_call(stream, &status, reactor) else { return };
        self.keepalive.on_send();
        if call.headers_sent {
            if status.code == Code::Ok {
                return call.response.send_end(&mut self.engine, stream);
            }
            let status = StatusFields::new(&status);
            let fields: Vec<Field<'_>> = status.fields().collect();
            return self.engine.send_trailers(stream, &fields);
        }
        let status = StatusFields::new(&status);
        let content_type = call.response.content_type();
        let fields: Vec<Field<'_>> = std::iter::once(content_type).chain(status.fields()).collect();
        self.engine.send_headers(stream, 200, &fields, true);
    }

    fn can_send(&self, stream: StreamId) -> bool {
        self.engine.unsent(stream) <= UNSENT_BYTES_MAX
    }

    fn allow_requests(&mut self, stream: StreamId, reactor: &mut ReactorState) {
        let Some(call) = self.calls.get(&stream) else { return };
        let unsent = self.engine.unsent(stream);
        match &call.state {
            CallState::Stream(CallStream::Watch(watch)) if watch.is_backlogged() => {}
            CallState::Stream(CallStream::Watch(_)) if !reactor.pending.watches.has_capacity() => {
                self.blocked_watch_streams.push(stream);
            }
            CallState::Stream(CallStream::LeaseKeepAlive(keep_alive))
                if keep_alive.is_backlogged() || unsent > UNSENT_BYTES_MAX => {}
            CallState::Stream(CallStream::Reflection(_)) if unsent > UNSENT_BYTES_MAX => {}
            #[cfg(feature = "interop")]
            CallState::Stream(CallStream::Interop(duplex)) if duplex.is_backlogged() => {}
            CallState::Stream(_) => self.release_window(stream),
            CallState::Request | CallState::Waiting | CallState::Task(_) | CallState::Worker(_) => {
            }
        }
    }

    fn on_read_ready(
        &mut self,
        stream: StreamId,
        mut read: PendingRead,
        arena: &[u8],
        reactor: &mut ReactorState,
    ) {
        if !self.calls.contains_key(&stream) {
            return;
        }
        let request = read.range_request(arena);
        match self.capacity(reactor) {
            ResponseCapacity::All => {}
            // A call can queue only one request. A stream of requests is throttled by flow control
            // instead.
            ResponseCapacity::Nothing if read.call.rpc.method().kind == Kind::Bidi => {}
            ResponseCapacity::Nothing if read.precedes_write() => {}
            ResponseCapacity::Small => mark_congested(&mut self.engine, &mut read.call),
            ResponseCapacity::Nothing => {
                self.materialize_request(stream, request.unwrap_or_default(), reactor);
                let (read, request) = read.detach(arena);
                return self.queue_call(stream, QueuedRequest::Read(read, request), reactor);
            }
        }
        let result = service::read_ready(reactor, read, arena);
        match request {
            Some(request) => self.on_outcome(stream, result, request, reactor),
            None => self.on_result(stream, result, reactor),
        }
    }

    fn start_job(&mut self, stream: StreamId, job: Job, reactor: &mut ReactorState) {
        self.start_or_queue_job(stream, job, reactor);
    }

    fn on_stream_paused(&mut self, stream: StreamId, reactor: &mut ReactorState) {
        self.queue_paused_stream(stream, reactor);
    }

    fn on_watch_responses(
        &mut self,
        stream: StreamId,
        responses: &[Response],
        reactor: &mut ReactorState,
    ) {
        self.send_or_queue_events(stream, responses, reactor);
    }
}

impl Http2 {
    /// Sends the reactor's frame as the response of a unary call. `request` is only used if the
    /// call has kept just the request's location.
    fn respond_to_request(
        &mut self,
        stream: StreamId,
        request: impl AsRef<[u8]>,
        reactor: &mut ReactorState,
    ) {
        let Some(call) = self.calls.remove(&stream) else { return };
        let ended = EndedCall {
            info: &call.info,
            remote: &self.remote,
            source: Source::Connection,
            stage: call.state.stage(),
            retained: call.retained,
        };
        reactor.observer.end_with_response(ended, request, &reactor.frame, &mut reactor.users);
        reactor.load.calls -= 1;
        reactor.users.release(call.info.credentials);
        self.keepalive.on_send();
        if reactor.frame.message_len() > Account::SMALL_BYTES_MAX {
            self.on_large_response(stream, call.info.rpc, reactor.frame.message_len());
        }
        call.response.send_head(&mut self.engine, stream);
        if reactor.frame.is_borrowed() {
            self.borrowed_responses.push(stream);
        }
        call.response.send_message(&mut self.engine, stream, &mut reactor.frame);
        call.response.send_end(&mut self.engine, stream);
        if self.engine.unsent_total() > 0 {
            self.count_unwritten(reactor);
        }
    }

    /// Chooses the backpressure class of a large response. Only ranges can be deferred when they
    /// turn out to be large, so large responses to other RPCs must apply backpressure to those
    /// RPCs.
    fn on_large_response(&mut self, stream: StreamId, rpc: Rpc, bytes: usize) {
        let is_oversized = bytes > RESPONSE_BYTES_MAX
            && self.oversized_response.is_none_or(|previous| self.engine.unsent(previous) == 0);
        if is_oversized {
            self.oversized_response = Some(stream);
        }
        if is_oversized || rpc == Rpc::KvRange {
            self.engine.set_account(stream, Account::Bulk);
        }
    }

    /// Stores the request in a call that had kept only its location, which is no longer valid.
    fn materialize_request(
        &mut self,
        stream: StreamId,
        request: &[u8],
        reactor: &mut ReactorState,
    ) {
        if let Some(call) = self.calls.get_mut(&stream)
            && matches!(call.retained, Some(Retained::Location(..)))
        {
            call.retained =
                reactor.observer.retain(&call.info, request, &mut reactor.users, &reactor.pending);
        }
    }

    /// Sends the reactor's frame on a stream, after the response headers if they were not sent yet.
    pub(super) fn send_frame(&mut self, stream: StreamId, reactor: &mut ReactorState) {
        let Some(call) = self.calls.get_mut(&stream) else { return };
        self.keepalive.on_send();
        if !std::mem::replace(&mut call.headers_sent, true) {
            call.response.send_head(&mut self.engine, stream);
        }
        if reactor.frame.is_borrowed() {
            self.borrowed_responses.push(stream);
        }
        let earlier_messages = reactor.frame.take_earlier_messages();
        if !earlier_messages.is_empty() {
            self.engine.send_messages(stream, earlier_messages, api::frame::first_len);
        }
        call.response.send_message(&mut self.engine, stream, &mut reactor.frame);
    }

    /// Drops a call that has ended with this status, or that the client has cancelled.
    pub(super) fn remove_call(
        &mut self,
        stream: StreamId,
        status: &Status,
        reactor: &mut ReactorState,
    ) -> Option<Call> {
        let mut call = self.calls.remove(&stream)?;
        self.incomplete_bytes -= call.release_incomplete(reactor);
        let ended = EndedCall {
            info: &call.info,
            remote: &self.remote,
            source: Source::Connection,
            stage: call.state.stage(),
            retained: call.retained.take(),
        };
        reactor.observer.end_with_status(ended, status, &mut reactor.users, &reactor.pending);
        reactor.load.calls -= 1;
        reactor.users.release(call.info.credentials);
        match &call.state {
            CallState::Stream(CallStream::Watch(watch)) => {
                reactor.pending.watches.close(watch.outbox.stream())
            }
            CallState::Waiting | CallState::Worker(_) => {
                self.dequeue_job(stream);
                reactor.pending.proposals.withdraw(
                    call.info.key,
                    &reactor.link,
                    &mut reactor.observer,
                );
            }
            CallState::Request | CallState::Task(_) | CallState::Stream(_) => {}
        }
        Some(call)
    }
}
