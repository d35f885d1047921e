//! An HTTP/2 connection with its calls.
//!
//! The `http2` engine parses bytes into events (`events`), which open calls and deliver requests to
//! the handlers (`requests`). Responses are sent immediately or when the call's result arrives
//! (`responses`); watch responses are sent as the hub produces them (`watch_streams`). A client
//! that does not read its responses gets no new ones (`back_pressure`). `closing` terminates calls
//! and connections.

mod back_pressure;
mod call;
mod closing;
mod events;
mod requests;
mod responses;
mod watch_streams;

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;

use bytes::Buf as _;
use grpc::server::{Keepalive, KeepalivePolicy};
use http2::{Output, Server, StreamId};
use rustc_hash::FxHashMap;
use tokio::time::Instant;

use crate::Limits;
use crate::call::ConnectionKey;
use crate::call::users::ConnectionCredentials;
use crate::http::streams::HttpStreams;
use crate::reactor_state::ReactorState;
use crate::transport::Remote;
use call::Call;

/// A stream with more unsent bytes than this gets no new responses, or its further requests are
/// throttled.
const UNSENT_BYTES_MAX: usize = mvcc::watch::Unsent::STREAM_MAX;

/// The largest header list of a request in bytes, as in grpc-go.
const HEADER_LIST_MAX: u32 = 16 << 20;

/// The size of a PING frame.
const PING_BYTES: usize = 17;

fn keepalive_policy(limits: &Limits) -> KeepalivePolicy {
    KeepalivePolicy {
        min_time: limits.keepalive_min_time,
        interval: limits.keepalive_interval,
        timeout: limits.keepalive_timeout,
    }
}

/// An HTTP/2 connection.
#[derive(Debug)]
pub(crate) struct Http2 {
    key: ConnectionKey,
    remote: Remote,
    /// The server's address, if it is needed for traces.
    local_address: Option<SocketAddr>,
    /// Requests that are not gRPC calls; `None` if this connection serves gRPC only.
    http_streams: Option<HttpStreams>,
    engine: Server,
    calls: FxHashMap<StreamId, Call>,
    credentials: ConnectionCredentials,
    keepalive: Keepalive<Instant>,

    // Backpressure: what waits until the client has read more, or until another thread keeps up.
    /// Watch streams to continue when output was written: more responses may be sent on them, or
    /// the watch hub must be told what was sent. A stream with more than [`UNSENT_BYTES_MAX`]
    /// unsent is taken off the list until the client has read enough.
    ready_watch_streams: Vec<StreamId>,
    /// Watch streams that get no more flow-control window until the watch hub's queue has capacity.
    blocked_watch_streams: Vec<StreamId>,
    /// The streams of requests that wait until the client has read enough of the earlier responses,
    /// oldest first.
    queued_calls: VecDeque<StreamId>,
    /// Range streams that turned out to be large. They wait for more responses to drain, and must
    /// not block other requests.
    paused_streams: VecDeque<StreamId>,
    /// The streams of jobs that wait for capacity for their responses, or for the end of other
    /// jobs.
    queued_jobs: BTreeSet<StreamId>,
    /// Those of `queued_jobs` whose responses may be small.
    maybe_small_jobs: BTreeSet<StreamId>,
    /// The streams whose jobs were started. Some may have ended since.
    running_jobs: Vec<StreamId>,
    /// The stream of a response that exceeds the limit for all responses by itself. It does not
    /// count against that limit, so that small calls need not wait for its end.
    oversized_response: Option<StreamId>,
    /// Streams whose responses borrow memory of the database file, which must be released at the
    /// end of the iteration.
    borrowed_responses: Vec<StreamId>,
    is_read_paused: bool,

    // Memory that this connection uses, as it is counted in the reactor's load.
    /// Whether the connection is counted.
    is_counted: bool,
    /// Bytes of incomplete and queued requests.
    incomplete_bytes: usize,
    /// Bytes of an incomplete header block.
    header_block_bytes: usize,
    /// Bytes that wait to be written.
    unwritten_bytes: usize,

    /// PINGs received in this iteration.
    pings_this_iteration: usize,
    /// Whether a request of this iteration waits for another part of the member.
    has_pending_request: bool,
    /// When the socket last accepted output.
    last_write_at: Instant,
    /// When the client's first SETTINGS must have arrived; `None` once they have.
    settings_deadline: Option<Instant>,
    drain_deadline: Option<Instant>,
    /// When a closing connection is dropped even if its output is not written.
    close_deadline: Option<Instant>,
}

impl Http2 {
    /// Creates the state of a connection whose client must have sent its first SETTINGS by
    /// `settings_deadline`.
    pub(super) fn new(
        key: ConnectionKey,
        remote: Remote,
        local_address: Option<SocketAddr>,
        http_streams: Option<HttpStreams>,
        settings_deadline: Instant,
        reactor: &mut ReactorState,
    ) -> Self {
        reactor.load.connections += 1;
        let config = http2::Config {
            max_concurrent_streams: reactor.link.limits.max_concurrent_streams,
            max_header_list: HEADER_LIST_MAX,
            writable_mark: UNSENT_BYTES_MAX,
            ..http2::Config::default()
        };
        let mut engine = Server::new(&config);
        if reactor.is_draining {
            engine.drain();
        }
        Self {
            key,
            remote,
            local_address,
            http_streams,
            engine,
            calls: FxHashMap::default(),
            credentials: ConnectionCredentials::default(),
            keepalive: Keepalive::new(reactor.now),
            ready_watch_streams: Vec::new(),
            blocked_watch_streams: Vec::new(),
            queued_calls: VecDeque::new(),
            paused_streams: VecDeque::new(),
            queued_jobs: BTreeSet::new(),
            maybe_small_jobs: BTreeSet::new(),
            running_jobs: Vec::new(),
            oversized_response: None,
            borrowed_responses: Vec::new(),
            is_read_paused: false,
            is_counted: true,
            incomplete_bytes: 0,
            header_block_bytes: 0,
            unwritten_bytes: 0,
            pings_this_iteration: 0,
            has_pending_request: false,
            last_write_at: reactor.now,
            settings_deadline: Some(settings_deadline),
            drain_deadline: None,
            close_deadline: None,
        }
    }

    /// Records the common name in the client's verified certificate. If the member is configured
    /// so, it names the user of calls without a token.
    pub(crate) fn on_certificate_name(&mut self, name: &str, reactor: &mut ReactorState) {
        self.credentials.on_certificate_name(name, &mut reactor.users);
    }

    /// Processes bytes that the client has sent.
    pub(crate) fn receive(&mut self, data: &[u8], reactor: &mut ReactorState) {
        self.keepalive.on_read(reactor.now);
        self.engine.limit_streams(reactor.load.streams_max(&reactor.link.limits));
        self.handle_events(data, reactor);
        self.count_header_block(reactor);
    }

    /// Resumes what waited for output to be written: events of the engine, queued requests and
    /// watch streams.
    pub(crate) fn refill(&mut self, reactor: &mut ReactorState) {
        self.handle_events(&[], reactor);
        if !self.queued_calls.is_empty() {
            self.resume_queued_calls(reactor);
        }
        if !self.paused_streams.is_empty() {
            self.resume_paused_streams(reactor);
        }
        if !self.queued_jobs.is_empty() {
            self.start_queued_jobs(reactor);
        }
        if self.http_streams.as_ref().is_some_and(HttpStreams::has_used_permits) {
            self.resume_gateway_reads(reactor);
        }
        if !self.ready_watch_streams.is_empty() {
            self.continue_watch_streams(reactor);
        }
        if !self.blocked_watch_streams.is_empty() && reactor.pending.watches.has_capacity() {
            for stream in std::mem::take(&mut self.blocked_watch_streams) {
                self.release_window(stream);
            }
        }
    }

    /// Whether reading must pause because too much output waits. The result is kept for
    /// [`Self::should_resume_reading`].
    pub(crate) fn update_read_pause(&mut self) -> bool {
        self.is_read_paused = self.engine.is_congested();
        self.is_read_paused
    }

    /// Whether reading was paused and may resume.
    pub(crate) fn should_resume_reading(&mut self) -> bool {
        self.is_read_paused && !self.update_read_pause()
    }

    /// The bytes to write to the socket.
    pub(crate) fn output(&mut self) -> &mut Output {
        let queued = self.engine.unsent_total();
        // Queued data is sent when the client opens its window. The keep-alive policy must know,
        // because clients send PINGs to measure how fast such data arrives.
        if queued > 0 {
            self.engine.output();
            if self.engine.unsent_total() < queued {
                self.keepalive.on_send();
            }
        }
        self.engine.output()
    }

    /// Records that the socket has accepted output.
    pub(crate) fn on_written(&mut self, reactor: &ReactorState) {
        self.last_write_at = reactor.now;
    }

    /// Whether the write can be deferred to the next iteration. That is the case if the only output
    /// is this iteration's PING ACKs and a request that came with them is about to complete, so
    /// that one write covers both. Must be called once per iteration.
    pub(crate) fn may_write_later(&mut self, reactor: &ReactorState) -> bool {
        let pings = std::mem::take(&mut self.pings_this_iteration);
        let had_request = std::mem::take(&mut self.has_pending_request);
        had_request
            && reactor.pending.is_waiting()
            && pings > 0
            && self.output().remaining() == pings * PING_BYTES
    }

    /// Whether the connection closes once all output is written.
    pub(crate) fn wants_close(&self) -> bool {
        self.engine.wants_close()
    }
}
