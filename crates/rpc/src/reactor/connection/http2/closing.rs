//! The end of calls and of the connection: deadlines, keep-alive, shutdown, and clients that are
//! gone.

use std::time::Duration;

use api::Error;
use grpc::server::KeepaliveAction;
use http2::StreamId;

use super::super::NextAction;
use super::call::Call;
use super::{Http2, keepalive_policy};
use crate::call::CANCELED;
use crate::reactor::call_owner::CallOwner as _;
use crate::reactor_state::ReactorState;
use crate::service::{CallState, CallStream};

/// A client has one RTT to acknowledge the PING of a graceful shutdown before it gets the final
/// GOAWAY anyway, within these bounds. DIFF(etcd): etcd always waits for the upper bound, so a
/// client that is not reading delays each shutdown for that long.
const DRAIN_PING_TIMEOUT_MIN: Duration = Duration::from_secs(1);
const DRAIN_PING_TIMEOUT_MAX: Duration = Duration::from_secs(5);

/// How long a closing connection waits for a client that does not read the last output.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

impl Http2 {
    /// Checks deadlines, keep-alive and whether the leader is lost. Called about once a second.
    pub(crate) fn tick(&mut self, reactor: &mut ReactorState) -> NextAction {
        match self.keepalive.next_action(reactor.now, &keepalive_policy(&reactor.link.limits)) {
            KeepaliveAction::None => {}
            KeepaliveAction::Ping => self.engine.ping(*b"quorate\0"),
            KeepaliveAction::Close => return NextAction::Close,
        }
        if self.engine.is_greeted() {
            self.settings_deadline = None;
        }
        if self.settings_deadline.is_some_and(|deadline| deadline <= reactor.now) {
            return NextAction::Close;
        }
        if self.is_stalled(reactor) {
            tracing::warn!(
                remote = %self.remote,
                "unread-bytes" = self.unwritten_bytes,
                "closing a connection whose client has stopped reading, because memory for responses is short"
            );
            return NextAction::Close;
        }
        if self.engine.wants_close() {
            let deadline = *self.close_deadline.get_or_insert(reactor.now + CLOSE_TIMEOUT);
            if deadline <= reactor.now {
                return NextAction::Close;
            }
        }
        if self.drain_deadline.is_some_and(|deadline| deadline <= reactor.now) {
            self.drain_deadline = None;
            self.engine.drain_now();
        }
        self.refill(reactor);
        let mut ended = Vec::new();
        let mut health_watches = Vec::new();
        for (stream, call) in &self.calls {
            if let Some(status) = reactor.termination_status(&call.info) {
                ended.push((*stream, status));
            } else if matches!(call.state, CallState::Stream(CallStream::HealthWatch(_))) {
                health_watches.push(*stream);
            }
        }
        for (stream, status) in ended {
            self.finish(stream, status, reactor);
        }
        for stream in health_watches {
            self.send_stream(stream, reactor);
        }
        NextAction::Wait
    }

    /// Starts a graceful shutdown: ends streams, which would never end by themselves, and lets
    /// unary calls finish.
    pub(crate) fn drain(&mut self, reactor: &mut ReactorState) {
        let is_streaming = |call: &&Call| !call.info.is_unary();
        let streams: Vec<StreamId> =
            self.calls.values().filter(is_streaming).map(|call| call.info.key.stream).collect();
        for stream in streams {
            self.finish(stream, Error::Stopped.into(), reactor);
        }
        self.engine.drain();
        let round_trip = reactor.link.limits.time_limits().round_trip();
        self.drain_deadline =
            Some(reactor.now + round_trip.clamp(DRAIN_PING_TIMEOUT_MIN, DRAIN_PING_TIMEOUT_MAX));
    }

    /// Drops all calls and requests of a connection that is gone.
    pub(crate) fn abandon(&mut self, reactor: &mut ReactorState) {
        let streams: Vec<StreamId> = self.calls.keys().copied().collect();
        for stream in streams {
            self.remove_call(stream, &CANCELED, reactor);
        }
        self.credentials.release_all(&mut reactor.users);
        if let Some(http_streams) = &mut self.http_streams {
            reactor.load.calls -= http_streams.abandon();
        }
        if std::mem::take(&mut self.is_counted) {
            reactor.load.incomplete_bytes -= std::mem::take(&mut self.header_block_bytes);
            reactor.load.connections -= 1;
            reactor.load.unwritten_bytes -= std::mem::take(&mut self.unwritten_bytes);
        }
    }
}
