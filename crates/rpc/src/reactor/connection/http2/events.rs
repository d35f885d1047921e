//! Events of the HTTP/2 engine: headers and data of requests, resets, PINGs and window updates.

use api::service::Rpc;
use daemon::log::HTTP2_FIELDS_TARGET;
use http2::{ErrorCode, Event, HeaderList, Name, StreamId};

use super::back_pressure::RESPONSE_BYTES_MAX;
use super::{Http2, keepalive_policy};
use crate::call::{CANCELED, CallKey};
use crate::http::streams::HttpStreams;
use crate::observe::trace::Context;
use crate::reactor::call_owner::CallOwner as _;
use crate::reactor_state::ReactorState;
#[cfg(feature = "interop")]
use crate::service;
use crate::task::response_part::HttpResponsePart;

impl Http2 {
    /// Handles `input`, and events that have waited for output to be written.
    pub(super) fn handle_events(&mut self, mut input: &[u8], reactor: &mut ReactorState) {
        let now_ms = reactor.now_ms;
        loop {
            let event = match self.engine.receive(now_ms, &mut input) {
                Ok(Some(event)) => event,
                Ok(None) => return,
                Err(error) => {
                    tracing::debug!(%error, "closing a client's connection");
                    return;
                }
            };
            match event {
                Event::Headers { stream, head, end } => {
                    log_fields(head);
                    if self
                        .http_streams
                        .as_ref()
                        .is_some_and(|http_streams| http_streams.accepts(head))
                    {
                        let head = head.clone();
                        self.open_http_stream(stream, &head, end, reactor);
                        continue;
                    }
                    let reflection_enabled = reactor.link.limits.enable_reflection;
                    let is_served = |rpc| reflection_enabled || rpc != Rpc::ServerReflectionInfo;
                    let call_head = match grpc::server::accept(head, is_served) {
                        Ok(call_head) => call_head,
                        Err(rejection) => {
                            self.reject(stream, &rejection, reactor);
                            continue;
                        }
                    };
                    let key = CallKey { connection: self.key, stream };
                    reactor
                        .observer
                        .start_call(key, call_head.rpc, self.local_address, || trace_parent(head));
                    let admission = reactor.admit(&call_head, head.get(Name::ClientApiVersion));
                    let credentials = self.credentials.for_call(head, &mut reactor.users);
                    #[cfg(feature = "interop")]
                    let echo = service::interop::Echo::of(head);
                    self.open(stream, &call_head, credentials, admission, end, reactor);
                    #[cfg(feature = "interop")]
                    if let Some(call) = self.calls.get_mut(&stream) {
                        call.response.echo = echo;
                    }
                }
                Event::Data { stream, data, end } => match self.http_streams_for(stream) {
                    Some(http_streams) => http_streams.data(stream, data, end),
                    None => self.on_data(stream, data, end, reactor),
                },
                Event::Trailers { stream, .. } => match self.http_streams_for(stream) {
                    Some(http_streams) => http_streams.data(stream, &[], true),
                    None => self.on_data(stream, &[], true, reactor),
                },
                Event::Reset { stream, .. } => {
                    if let Some(http_streams) = &mut self.http_streams
                        && http_streams.remove_stream(stream)
                    {
                        reactor.load.calls -= 1;
                    }
                    self.remove_call(stream, &CANCELED, reactor);
                }
                Event::Writable { stream } => {
                    if let Some(http_streams) = &mut self.http_streams {
                        http_streams.on_writable(&self.engine, stream);
                    }
                    if !self.mark_watch_ready(stream) {
                        self.send_stream(stream, reactor);
                    }
                }
                Event::Ping { .. } => self.on_ping(reactor),
                Event::Drained | Event::PingAck { .. } | Event::GoAway { .. } => {}
            }
        }
    }

    fn on_ping(&mut self, reactor: &ReactorState) {
        self.pings_this_iteration += 1;
        let has_calls = self.engine.open_streams() > 0;
        if self.keepalive.on_ping(reactor.now, has_calls, &keepalive_policy(&reactor.link.limits)) {
            self.engine.go_away(ErrorCode::ENHANCE_YOUR_CALM, b"too_many_pings");
        }
    }

    /// The HTTP requests of this connection, if `stream` is one of them.
    fn http_streams_for(&mut self, stream: StreamId) -> Option<&mut HttpStreams> {
        self.http_streams.as_mut().filter(|http_streams| http_streams.contains(stream))
    }

    /// Starts a request that is not a gRPC call.
    fn open_http_stream(
        &mut self,
        stream: StreamId,
        head: &HeaderList,
        end: bool,
        reactor: &mut ReactorState,
    ) {
        let Some(http_streams) = &mut self.http_streams else { return };
        if !http_streams.open(&mut self.engine, stream, head, &reactor.tasks.to_reactor) {
            self.keepalive.on_send();
            return self.engine.send_headers(stream, 400, &[], true);
        }
        reactor.load.calls += 1;
        if end {
            http_streams.data(stream, &[], true);
        }
        self.engine.limit_streams(reactor.load.streams_max(&reactor.link.limits));
    }

    /// Handles progress of a task that serves an HTTP request.
    pub(crate) fn on_http_part(&mut self, part: HttpResponsePart, reactor: &mut ReactorState) {
        self.keepalive.on_send();
        let unread_bytes_max =
            reactor.load.unwritten_bytes_limit(&reactor.link.limits, RESPONSE_BYTES_MAX);
        if let Some(http_streams) = &mut self.http_streams
            && http_streams.on_part(&mut self.engine, part, unread_bytes_max)
        {
            reactor.load.calls -= 1;
            self.resume_gateway_reads(reactor);
        }
    }
}

/// The client's span, to which a call belongs.
fn trace_parent(head: &HeaderList) -> Option<Context> {
    Context::from_metadata(|key| {
        let (_, _, value) = head.fields().find(|(_, name, _)| *name == key)?;
        Some(value)
    })
}

/// Logs header fields in the format of Go's HTTP/2 library, without secrets.
fn log_fields(head: &HeaderList) {
    if !tracing::enabled!(target: HTTP2_FIELDS_TARGET, tracing::Level::TRACE) {
        return;
    }
    let pseudo = [
        (":method", head.method()),
        (":scheme", head.scheme()),
        (":path", head.path()),
        (":authority", head.authority()),
    ];
    let fields = head.fields().map(|(kind, name, value)| match kind {
        Name::Token | Name::Authorization => (name, b"(secret)".as_slice()),
        _ => (name, value),
    });
    for (name, value) in pseudo.into_iter().chain(fields) {
        let value = String::from_utf8_lossy(value);
        tracing::trace!(
            target: HTTP2_FIELDS_TARGET,
            "http2: decoded hpack field header field {name:?} = {value:?}"
        );
    }
}
