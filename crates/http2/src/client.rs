//! The client side: sends requests, receives responses, and reports which requests the server has
//! not processed.

mod block_cache;

use crate::{
    Config, Connection, Error, ErrorCode, Field, Indexing, StreamId,
    connection::{
        FrameEvent, FrameResult, PendingEvent, RECEIVED_FRAME_REFUND, Side, protocol_error,
        put_header_block,
    },
    flow::WINDOW_MAX,
    frame::{self, setting},
    header_list::{ListKind, header_error},
    streams::{CloseCause, End, Slot},
};
use block_cache::HeaderBlockCache;

/// The largest stream ID.
const STREAM_ID_MAX: u32 = WINDOW_MAX;

/// The client's side of one connection.
pub type Client = Connection<ClientHalf>;

/// The state that only the client side of a connection has.
#[derive(Debug)]
pub struct ClientHalf {
    /// Number of streams that the server allows to be open at a time.
    streams_max: u32,
    /// The last stream that the server processes, once it has sent GOAWAY.
    goaway_last_stream: Option<u32>,
    block_cache: HeaderBlockCache,
}

/// The headers of a request.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// `:method`.
    pub method: &'a str,
    /// `:scheme`: http or https.
    pub scheme: &'a str,
    /// `:authority`: the host that the request is for.
    pub authority: &'a str,
    /// `:path`; not empty.
    pub path: &'a str,
    /// The other header fields.
    pub fields: &'a [Field<'a>],
}

impl<'a> Request<'a> {
    /// All fields in the order in which they are sent.
    fn all_fields(&self) -> impl Iterator<Item = Field<'a>> + Clone {
        [
            (":method", self.method),
            (":scheme", self.scheme),
            (":path", self.path),
            (":authority", self.authority),
        ]
        .into_iter()
        .map(|(name, value)| Field { name, value: value.as_bytes(), indexing: Indexing::Index })
        .chain(self.fields.iter().copied())
    }
}

/// Why a stream cannot be opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unopened {
    /// The server's limit on concurrent streams is reached, until a stream closes.
    Full,
    /// No more streams can be opened on this connection.
    Ending,
}

impl Connection<ClientHalf> {
    /// Creates a connection; the preface, SETTINGS and the connection's window are queued in the
    /// output at once. Limits that the protocol does not allow are adjusted.
    pub fn new(config: &Config) -> Self {
        let side = ClientHalf {
            streams_max: u32::MAX,
            goaway_last_stream: None,
            block_cache: HeaderBlockCache::default(),
        };
        let mut client = Self::with_side(config, side);
        client.output.buffer().extend_from_slice(frame::PREFACE);
        client.put_settings(setting::ENABLE_PUSH, 0, 1);
        client
    }

    /// Queues a request's headers. With `end`, it has no body. The response arrives as
    /// [`crate::Event`]s. A complete response closes the stream, and what is still unsent of the
    /// request is dropped.
    ///
    /// # Errors
    /// Why no stream can be opened. Nothing is queued then.
    pub fn open(&mut self, request: &Request<'_>, end: bool) -> Result<StreamId, Unopened> {
        self.can_open()?;
        let id = if self.last_stream_id == 0 { 1 } else { self.last_stream_id + 2 };
        self.last_stream_id = id;
        let mut stream = self.new_stream(id);
        stream.headers_sent = true;
        stream.first_frame_offset = self.output.end();
        if end {
            stream.queue.end = End::Sent;
        }
        self.streams.insert(stream);
        // The server may reset each request once, so each one refills the token bucket for resets.
        self.reset_tokens.refund(1);
        let frame_max = self.peer.max_frame_size;
        put_header_block(self.output.buffer(), id, end, frame_max, |out| {
            self.side.block_cache.encode(out, &mut self.encoder, request.all_fields());
        });
        Ok(StreamId(id))
    }

    /// Whether a stream could be opened now.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn can_open(&self) -> Result<(), Unopened> {
        if self.is_closed()
            || self.side.goaway_last_stream.is_some()
            || self.last_stream_id >= STREAM_ID_MAX
        {
            return Err(Unopened::Ending);
        }
        if self.streams.len() >= self.side.streams_max as usize {
            return Err(Unopened::Full);
        }
        Ok(())
    }

    /// Whether the server's first SETTINGS have arrived.
    pub fn is_established(&self) -> bool {
        self.inbound.has_settings()
    }

    /// Whether no byte of the request was taken from the output yet, so that the server cannot have
    /// seen it.
    pub fn is_unsent(&self, stream: StreamId) -> bool {
        self.streams
            .get(stream.0)
            .is_some_and(|stream| stream.first_frame_offset >= self.output.consumed())
    }

    /// Handles the header block of a response.
    fn handle_response<'i>(&mut self, id: u32, end: bool, block: &[u8]) -> FrameResult<'i> {
        let validity = self.decode(ListKind::Response, block)?;
        let status = self.inbound.head.status();
        let length = self.inbound.head.content_length();
        let is_interim = status < 200;
        // These have no content, even if they have a `content-length` (RFC 9113 8.1.1).
        let length = if end && matches!(status, 204 | 304) { None } else { length };
        let Some(stream) = self.streams.get_mut(id) else { return Ok(None) };
        match header_error(validity, end, length) {
            Some(error_code) => self.fail_stream(id, error_code)?,
            None if end && is_interim => self.fail_stream(id, ErrorCode::PROTOCOL_ERROR)?,
            // An interim response; the final one follows.
            None if is_interim => self.charge_non_data_frames(1)?,
            None => {
                stream.set_headers_received(end, length);
                self.non_data_frame_tokens.refund(RECEIVED_FRAME_REFUND);
                if end {
                    ClientHalf::on_end_received(self, id);
                }
                return Ok(Some(FrameEvent::Headers { stream: id, end }));
            }
        }
        Ok(None)
    }
}

impl Side for ClientHalf {
    const PEER_PREFACE: &'static [u8] = b"";

    fn on_header_block<'i>(
        client: &mut Client,
        id: u32,
        end: bool,
        block: &[u8],
    ) -> FrameResult<'i> {
        if id > client.last_stream_id {
            return Err(protocol_error("HEADERS on a stream that was never opened"));
        }
        if client.streams.get(id).is_some_and(|stream| !stream.headers_received) {
            return client.handle_response(id, end, block);
        }
        client.handle_trailers(id, end, block)
    }

    /// The stream stays open for the response.
    fn on_end_sent(_: &mut Client, _: Slot) {}

    fn on_time_passed(_: &mut Client) {}

    /// Closes the stream, even if the request is not complete: then it is reset with NO_ERROR.
    fn on_end_received(client: &mut Client, id: u32) {
        let Some(stream) = client.streams.get(id) else { return };
        if matches!(stream.queue.end, End::Sent) {
            client.close_stream(id, CloseCause::Remote);
        } else {
            frame::put_reset(client.output.buffer(), id, ErrorCode::NO_ERROR);
            client.close_stream(id, CloseCause::Local);
        }
    }

    fn on_stream_closed(_: &mut Client) {}

    /// A stream that is no longer remembered counts as ended by the client: if many RPCs are
    /// cancelled at once, their responses may arrive later than that.
    fn close_cause(client: &Client, id: u32) -> CloseCause {
        match client.streams.close_cause(id) {
            CloseCause::Unknown => CloseCause::Local,
            cause => cause,
        }
    }

    fn on_ping_ack(_: &mut Client, _: [u8; 8]) -> bool {
        false
    }

    /// Reports the streams after `last` as refused, because the server does not process them.
    fn on_go_away(client: &mut Client, last: u32) {
        let last = client.side.goaway_last_stream.map_or(last, |previous| previous.min(last));
        client.side.goaway_last_stream = Some(last);
        let mut refused: Vec<u32> = client.streams.iter_mut().map(|stream| stream.id).collect();
        refused.retain(|id| *id > last);
        refused.sort_unstable();
        for stream in refused {
            client.close_stream(stream, CloseCause::Local);
            let code = ErrorCode::REFUSED_STREAM;
            client.pending_events.push_back(PendingEvent::Reset { stream, code, by_peer: true });
        }
    }

    fn on_setting(&mut self, key: u16, value: u32) -> Result<(), Error> {
        match key {
            setting::ENABLE_PUSH if value != 0 => Err(protocol_error("a server may not push")),
            setting::MAX_CONCURRENT_STREAMS => {
                self.streams_max = value;
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// The server opens no streams.
    fn last_stream_id(_: &Client) -> u32 {
        0
    }

    fn is_done(client: &Client) -> bool {
        client.side.goaway_last_stream.is_some() && client.streams.is_empty()
    }

    fn memory(&self) -> usize {
        self.block_cache.memory()
    }
}
