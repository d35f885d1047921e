//! The server side: receives requests, sends responses, and shuts down gracefully.

use std::collections::VecDeque;

use crate::{
    Config, Connection, Error, ErrorCode, Field, StreamId,
    connection::{
        FrameEvent, FrameResult, PendingEvent, RECEIVED_FRAME_REFUND, Side, encode_all,
        protocol_error, put_header_block,
    },
    frame::{self, setting},
    header_list::{ListKind, header_error},
    streams::{CloseCause, Slot, Stream},
};

/// Payload of the PING of a graceful drain, which identifies its acknowledgement.
const DRAIN_PING: [u8; 8] = *b"drain\0\0\0";
/// The maximum number of lingering streams (response complete, request unfinished). Beyond it, the
/// oldest is reset.
const LINGERING_MAX: usize = 64;
const STREAM_ID_MAX: u32 = (1 << 31) - 1;

/// The server's side of one connection.
pub type Server = Connection<ServerHalf>;

/// The state that only the server side of a connection has.
#[derive(Debug)]
pub struct ServerHalf {
    drain: Drain,
    /// Number of streams that may be open, if it is lower than the announced limit.
    streams_max: usize,
    /// The streams that linger, oldest first. Some of them may have ended already.
    lingering: VecDeque<LingeringStream>,
}

/// A stream whose response is complete, and which is reset unless its request ends by the deadline.
#[derive(Clone, Copy, Debug)]
struct LingeringStream {
    deadline_ms: u64,
    id: u32,
}

/// The progress of a graceful drain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Drain {
    #[default]
    NotStarted,
    /// The first GOAWAY is sent; new streams are still accepted.
    Announced,
    /// The final GOAWAY is sent: streams after `last` are ignored.
    Final { last: u32 },
}

impl Connection<ServerHalf> {
    /// Creates a connection; SETTINGS and the connection's window are queued in the output at once.
    /// Limits that the protocol does not allow are adjusted.
    pub fn new(config: &Config) -> Self {
        let mut server = Self::with_side(
            config,
            ServerHalf {
                drain: Drain::NotStarted,
                streams_max: usize::MAX,
                lingering: VecDeque::new(),
            },
        );
        let streams_max = server.config.max_concurrent_streams;
        server.put_settings(setting::MAX_CONCURRENT_STREAMS, streams_max, u32::MAX);
        server
    }

    /// Queues the response's headers: `:status` (three digits) and `fields`. With `end`, there is
    /// no body and there are no trailers (a gRPC "trailers-only" response). Panics if the stream's
    /// headers were sent already.
    pub fn send_headers(&mut self, stream: StreamId, status: u16, fields: &[Field<'_>], end: bool) {
        let Some(slot) = self.find_open(stream) else { return };
        let stream = self.streams.at(slot);
        assert!(!stream.headers_sent, "response headers are sent only once");
        stream.headers_sent = true;
        let id = stream.id;
        let frame_max = self.peer.max_frame_size;
        put_header_block(self.output.buffer(), id, end, frame_max, |out| {
            self.encoder.start_block(out);
            self.encoder.encode_status(out, status);
            encode_all(&mut self.encoder, out, fields.iter().copied());
        });
        if end {
            self.finish_sending(slot);
        }
    }

    /// Refuses new streams while `max` are open, whatever limit was announced; for an owner that
    /// runs short of memory.
    pub fn limit_streams(&mut self, max: usize) {
        self.side.streams_max = max;
    }

    /// Starts a graceful shutdown as grpc-go does: GOAWAY with the largest stream ID and a PING,
    /// and the final GOAWAY when the PING is acknowledged. [`crate::Event::Drained`] follows when
    /// the streams opened until then are closed.
    pub fn drain(&mut self) {
        if self.side.drain == Drain::NotStarted && !self.is_closed() {
            let out = self.output.buffer();
            frame::put_go_away(out, STREAM_ID_MAX, ErrorCode::NO_ERROR, b"");
            frame::put_ping(out, 0, DRAIN_PING);
            self.side.drain = Drain::Announced;
        }
    }

    /// Sends the final GOAWAY of a drain now, for a peer that does not acknowledge the PING
    /// (grpc-go waits a minute).
    pub fn drain_now(&mut self) {
        if matches!(self.side.drain, Drain::NotStarted | Drain::Announced) && !self.is_closed() {
            let last = self.last_stream_id;
            frame::put_go_away(self.output.buffer(), last, ErrorCode::NO_ERROR, b"");
            self.side.drain = Drain::Final { last };
            self.end_lingering(|_, _| true);
            ServerHalf::on_stream_closed(self);
        }
    }

    /// Resets lingering streams, oldest first, while `is_due` returns true for the oldest deadline
    /// and the number of such streams.
    fn end_lingering(&mut self, is_due: impl Fn(u64, usize) -> bool) {
        while let Some(&LingeringStream { deadline_ms, id }) = self.side.lingering.front()
            && is_due(deadline_ms, self.side.lingering.len())
        {
            self.side.lingering.pop_front();
            if self.lingers(id) {
                self.reset(StreamId(id), ErrorCode::NO_ERROR);
            }
        }
    }

    /// Handles the header block of a new request.
    fn handle_request<'i>(&mut self, id: u32, end: bool, block: &[u8]) -> FrameResult<'i> {
        let validity = self.decode(ListKind::Request, block)?;
        self.last_stream_id = id;
        if matches!(self.side.drain, Drain::Final { .. }) {
            self.charge_reset()?;
            return Ok(None);
        }
        let length = self.inbound.head.content_length();
        match header_error(validity, end, length) {
            Some(error_code) => self.fail_stream(id, error_code)?,
            None if self.is_full() => self.fail_stream(id, ErrorCode::REFUSED_STREAM)?,
            None => {
                let mut stream = self.new_stream(id);
                stream.set_headers_received(end, length);
                self.streams.insert(stream);
                self.non_data_frame_tokens.refund(RECEIVED_FRAME_REFUND);
                return Ok(Some(FrameEvent::Headers { stream: id, end }));
            }
        }
        Ok(None)
    }

    fn is_full(&self) -> bool {
        let open = self.streams.len();
        open >= self.side.streams_max.min(self.config.max_concurrent_streams as usize)
            || open.saturating_mul(size_of::<Stream>()) >= self.config.stream_memory_max
    }
}

impl Side for ServerHalf {
    const PEER_PREFACE: &'static [u8] = frame::PREFACE;

    fn on_header_block<'i>(
        server: &mut Server,
        id: u32,
        end: bool,
        block: &[u8],
    ) -> FrameResult<'i> {
        if id > server.last_stream_id {
            return server.handle_request(id, end, block);
        }
        server.handle_trailers(id, end, block)
    }

    /// Closes the stream if the request is complete. If not (DIFF(etcd)), the client has some time
    /// to finish it. After an immediate reset, the frames in flight would have to be ignored (RFC
    /// 9113 5.1), and a client that breaks the rules would not be told.
    fn on_end_sent(server: &mut Server, slot: Slot) {
        server.reset_tokens.refund(1);
        let stream = server.streams.at(slot);
        let id = stream.id;
        if !stream.receiving {
            return server.close_stream(id, CloseCause::Remote);
        }
        stream.lingers = true;
        let held_bytes = std::mem::take(&mut stream.held_bytes);
        server.release_connection(held_bytes);
        let now = server.now_ms;
        let deadline_ms = now.saturating_add(server.config.linger_ms);
        server.side.lingering.push_back(LingeringStream { deadline_ms, id });
        let max = match server.side.drain {
            Drain::Final { .. } => 0,
            Drain::NotStarted | Drain::Announced => LINGERING_MAX,
        };
        server.end_lingering(|deadline, count| deadline <= now || count > max);
    }

    fn on_end_received(server: &mut Server, id: u32) {
        if server.lingers(id) {
            server.close_stream(id, CloseCause::Remote);
        }
    }

    fn on_time_passed(server: &mut Server) {
        let now = server.now_ms;
        server.end_lingering(|deadline, _| deadline <= now);
    }

    fn on_stream_closed(server: &mut Server) {
        if matches!(server.side.drain, Drain::Final { .. }) && server.streams.is_empty() {
            server.pending_events.push_back(PendingEvent::Drained);
        }
    }

    fn close_cause(server: &Server, id: u32) -> CloseCause {
        match server.streams.close_cause(id) {
            // The stream was opened after the final GOAWAY.
            CloseCause::Unknown if matches!(server.side.drain, Drain::Final { last } if id > last) => {
                CloseCause::Local
            }
            cause => cause,
        }
    }

    fn on_ping_ack(server: &mut Server, opaque: [u8; 8]) -> bool {
        let is_internal = opaque == DRAIN_PING && server.side.drain == Drain::Announced;
        if is_internal {
            server.drain_now();
        }
        is_internal
    }

    fn on_go_away(_: &mut Server, _: u32) {}

    fn on_setting(&mut self, key: u16, value: u32) -> Result<(), Error> {
        if key == setting::ENABLE_PUSH && value > 1 {
            return Err(protocol_error("ENABLE_PUSH is neither 0 nor 1"));
        }
        Ok(())
    }

    fn last_stream_id(server: &Server) -> u32 {
        match server.side.drain {
            Drain::Final { last } => last,
            Drain::NotStarted | Drain::Announced => server.last_stream_id,
        }
    }

    fn is_done(server: &Server) -> bool {
        matches!(server.side.drain, Drain::Final { .. }) && server.streams.is_empty()
    }

    fn memory(&self) -> usize {
        0
    }
}
