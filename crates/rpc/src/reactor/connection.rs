//! One client connection: its socket, the protocol that the client speaks, and its calls.

mod http2;

use std::io::IoSlice;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Buf;
use tokio::time::Instant;

use crate::Port;
use crate::call::ConnectionKey;
use crate::http::endpoints::HttpEndpoints;
use crate::http::streams::HttpStreams;
use crate::reactor_state::ReactorState;
use crate::transport::Transport;
pub(crate) use http2::Http2;

/// The connection preface, which an HTTP/2 client sends first.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The longest first line of an HTTP/1 request in bytes.
const FIRST_LINE_MAX: usize = 4096;
/// How long input is drained from a closing connection. The kernel would drop the last output if
/// the socket were closed with unread input.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether the first line is that of an HTTP/1 request; `None` while it is incomplete. A connection
/// that begins otherwise is closed without a response, as in etcd.
fn is_http1(prefix: &[u8]) -> Option<bool> {
    let Some(end) = prefix.iter().position(|byte| *byte == b'\n') else {
        return if prefix.len() < FIRST_LINE_MAX { None } else { Some(false) };
    };
    let line = prefix.get(..end).unwrap_or_default().trim_ascii_end();
    let mut parts = line.splitn(3, |byte| *byte == b' ');
    let version = parts.nth(2).unwrap_or_default();
    Some(end < FIRST_LINE_MAX && matches!(version, b"HTTP/1.0" | b"HTTP/1.1"))
}

/// A client's connection.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) key: ConnectionKey,
    /// Puts this connection on the reactor's list of connections that are ready.
    pub(crate) waker: Waker,
    transport: Transport,
    pub(crate) port: Port,
    /// Serves HTTP/2 requests that are not gRPC calls. `None` without TLS, as in etcd, and on ports
    /// for gRPC only.
    endpoints: Option<HttpEndpoints>,
    pub(crate) phase: Phase,
    /// Whether this connection is on the reactor's list of connections to write.
    pub(crate) is_dirty: bool,
}

/// The phase that a connection is in.
#[derive(Debug)]
pub(crate) enum Phase {
    /// The protocol is not known yet. `prefix` is everything that has arrived.
    Sniff {
        prefix: Vec<u8>,
        deadline: Instant,
    },
    Http2(Box<Http2>),
    /// All output was sent, and further input is dropped.
    Linger {
        deadline: Instant,
    },
}

/// What the reactor does next with a connection.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum NextAction {
    /// The connection continues when its waker is called.
    Wait,
    /// The connection continues in the next iteration.
    Continue,
    /// Its output is written at the end of the next iteration.
    WriteNextIteration,
    /// The connection has ended.
    Close,
    /// The client speaks HTTP/1: the HTTP server takes over the socket and these bytes, which were
    /// read already.
    ServeHttp1(Vec<u8>),
}

impl Connection {
    pub(crate) fn new(
        key: ConnectionKey,
        waker: Waker,
        transport: Transport,
        port: Port,
        endpoints: &HttpEndpoints,
        reactor: &ReactorState,
    ) -> Self {
        let deadline = reactor.now + reactor.link.limits.handshake_timeout;
        let phase = Phase::Sniff { prefix: Vec::new(), deadline };
        let has_http_endpoints = transport.is_secure() && port != Port::Grpc;
        let endpoints = if has_http_endpoints { Some(endpoints.clone()) } else { None };
        Self { key, waker, transport, port, endpoints, phase, is_dirty: false }
    }

    /// Consumes the connection and returns its socket.
    pub(crate) fn into_transport(self) -> Transport {
        self.transport
    }

    /// The calls, if the client speaks HTTP/2.
    pub(crate) fn http2(&mut self) -> Option<&mut Http2> {
        match &mut self.phase {
            Phase::Http2(http2) => Some(http2),
            Phase::Sniff { .. } | Phase::Linger { .. } => None,
        }
    }

    /// Reads from the socket and handles what has arrived.
    pub(crate) fn read(&mut self, buffer: &mut [u8], reactor: &mut ReactorState) -> NextAction {
        let waker = self.waker.clone();
        let mut cx = Context::from_waker(&waker);
        for _ in 0..knobs::READS_PER_ITERATION_MAX.get() {
            if let Phase::Http2(http2) = &mut self.phase
                && http2.update_read_pause()
            {
                return NextAction::Wait;
            }
            let read = match self.transport.poll_read(&mut cx, buffer) {
                Poll::Pending => return NextAction::Wait,
                Poll::Ready(Ok(0)) => {
                    // A half-closed client can still read. Send it any output caused by its last
                    // bytes, such as a GOAWAY, without blocking.
                    self.write_some(reactor);
                    return NextAction::Close;
                }
                Poll::Ready(Err(_)) => return NextAction::Close,
                Poll::Ready(Ok(read)) => read,
            };
            let data = buffer.get(..read).unwrap_or_default();
            match self.on_data(data, reactor) {
                NextAction::Continue => {}
                action => return action,
            }
        }
        NextAction::Continue
    }

    /// Handles bytes from the socket. The first ones tell which protocol the client speaks.
    fn on_data(&mut self, data: &[u8], reactor: &mut ReactorState) -> NextAction {
        match &mut self.phase {
            Phase::Http2(http2) => http2.receive(data, reactor),
            Phase::Linger { .. } => {}
            Phase::Sniff { prefix, deadline } => {
                prefix.extend_from_slice(data);
                if self.port == Port::Metrics && self.endpoints.is_none() {
                    return NextAction::ServeHttp1(std::mem::take(prefix));
                }
                let preface_len = prefix.len().min(PREFACE.len());
                if prefix.get(..preface_len) != PREFACE.get(..preface_len) {
                    return match is_http1(prefix) {
                        _ if self.port == Port::Grpc => NextAction::Close,
                        _ if self.port == Port::Metrics => {
                            NextAction::ServeHttp1(std::mem::take(prefix))
                        }
                        None => NextAction::Continue,
                        Some(true) => NextAction::ServeHttp1(std::mem::take(prefix)),
                        Some(false) => NextAction::Close,
                    };
                }
                if preface_len < PREFACE.len() {
                    return NextAction::Continue;
                }
                if !self.port.has_grpc() && self.endpoints.is_none() {
                    return NextAction::Close;
                }
                let prefix = std::mem::take(prefix);
                let deadline = *deadline;
                let remote = self.transport.remote();
                let http_streams = self.endpoints.take().map(|endpoints| {
                    HttpStreams::new(endpoints, self.port, self.key, remote.clone())
                });
                let local_address = if reactor.link.tracer.is_some() {
                    self.transport.local_address()
                } else {
                    None
                };
                let mut http2 = Box::new(Http2::new(
                    self.key,
                    remote,
                    local_address,
                    http_streams,
                    deadline,
                    reactor,
                ));
                if let Some(name) = self.transport.common_name() {
                    http2.on_certificate_name(name, reactor);
                }
                http2.receive(&prefix, reactor);
                self.phase = Phase::Http2(http2);
            }
        }
        NextAction::Continue
    }

    /// Writes the output, and lets streams that wait for capacity produce more.
    pub(crate) fn write(&mut self, reactor: &mut ReactorState) -> NextAction {
        let action = if let Phase::Http2(http2) = &mut self.phase
            && http2.may_write_later(reactor)
        {
            NextAction::WriteNextIteration
        } else {
            self.write_some(reactor)
        };
        if let Phase::Http2(http2) = &mut self.phase {
            http2.copy_borrowed_responses();
            http2.count_unwritten(reactor);
        }
        action
    }

    fn write_some(&mut self, reactor: &mut ReactorState) -> NextAction {
        let Phase::Http2(http2) = &mut self.phase else { return NextAction::Wait };
        let waker = self.waker.clone();
        let mut cx = Context::from_waker(&waker);
        let mut iteration_bytes = 0;
        for _ in 0..knobs::WRITES_PER_ITERATION_MAX.get() {
            if iteration_bytes >= knobs::ITERATION_BYTES_MAX.get()
                && !http2.has_borrowed_responses()
            {
                break;
            }
            if !http2.output().has_remaining() {
                http2.refill(reactor);
            }
            let output = http2.output();
            if !output.has_remaining() {
                return match self.transport.poll_flush(&mut cx) {
                    Poll::Pending => NextAction::Wait,
                    Poll::Ready(Ok(())) => self.on_written(reactor),
                    Poll::Ready(Err(_)) => NextAction::Close,
                };
            }
            let mut slices = [IoSlice::new(&[]); 32];
            let filled = output.chunks_vectored(&mut slices);
            match self.transport.poll_write(&mut cx, slices.get(..filled).unwrap_or_default()) {
                Poll::Pending => {
                    http2.refill(reactor);
                    return NextAction::Wait;
                }
                Poll::Ready(Ok(0) | Err(_)) => return NextAction::Close,
                Poll::Ready(Ok(written)) => {
                    output.advance(written);
                    iteration_bytes += written;
                    http2.on_written(reactor);
                }
            }
        }
        NextAction::Continue
    }

    /// Closes the connection or resumes reading, after all output was written.
    fn on_written(&mut self, reactor: &mut ReactorState) -> NextAction {
        let Phase::Http2(http2) = &mut self.phase else { return NextAction::Wait };
        if http2.wants_close() {
            let waker = self.waker.clone();
            http2.abandon(reactor);
            self.phase = Phase::Linger { deadline: reactor.now + LINGER_TIMEOUT };
            return match self.transport.poll_shutdown(&mut Context::from_waker(&waker)) {
                Poll::Ready(Err(_)) => NextAction::Close,
                // Reading continues until the client closes the connection, too.
                Poll::Ready(Ok(())) | Poll::Pending => NextAction::Continue,
            };
        }
        if http2.should_resume_reading() { NextAction::Continue } else { NextAction::Wait }
    }

    /// Checks deadlines and keep-alive. Must be called about once a second.
    pub(crate) fn tick(&mut self, reactor: &mut ReactorState) -> NextAction {
        match &mut self.phase {
            Phase::Sniff { deadline, .. } | Phase::Linger { deadline } => {
                if *deadline <= reactor.now { NextAction::Close } else { NextAction::Wait }
            }
            Phase::Http2(http2) => http2.tick(reactor),
        }
    }

    /// Starts a graceful shutdown.
    pub(crate) fn drain(&mut self, reactor: &mut ReactorState) -> NextAction {
        match &mut self.phase {
            Phase::Sniff { .. } => NextAction::Close,
            Phase::Linger { .. } => NextAction::Wait,
            Phase::Http2(http2) => {
                http2.drain(reactor);
                NextAction::Wait
            }
        }
    }

    /// Drops all calls, because the socket is gone.
    pub(crate) fn abandon(&mut self, reactor: &mut ReactorState) {
        if let Phase::Http2(http2) = &mut self.phase {
            http2.abandon(reactor);
        }
    }
}
