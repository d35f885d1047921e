//! Receives input. Frames are handled in the caller's buffer; only a frame that spans reads is
//! copied. DATA is delivered as it arrives and never copied.

mod control;
mod data;
mod headers;

use self::data::{DataFrame, DataStep};
use self::headers::Continuation;
use super::{Connection, PendingEvent, Side};
use crate::{
    Config, Error, ErrorCode, Event, HeaderList, StreamId,
    frame::{self, FRAME_SIZE_DEFAULT, FrameHeader, HEADER_LEN, flag, kind},
    hpack::{Decoder, TABLE_SIZE_DEFAULT},
};

/// Tokens that each of the peer's HEADERS and DATA frames returns to the token bucket for non-data
/// frames.
pub(crate) const RECEIVED_FRAME_REFUND: u32 = 2;

/// Memory of a header list that is kept for the next one. A block of [`CACHED_BLOCK_MAX`] bytes
/// needs less.
const HEADER_CAPACITY_MAX: usize = 256 << 10;

/// The receiving side of a connection.
#[derive(Debug)]
pub(crate) struct Inbound {
    /// Bytes of the preface that have not arrived yet.
    preface_remaining: usize,
    settings_seen: bool,
    /// An incomplete frame: its header and payload so far. Of a DATA frame, only the header.
    partial_frame: Vec<u8>,
    /// The DATA frame that is being delivered.
    data: Option<DataFrame>,
    /// The header block that is waiting for CONTINUATION frames.
    continuation: Option<Continuation>,
    block: Vec<u8>,
    decoder: Decoder,
    pub(crate) head: HeaderList,
    trailers: HeaderList,
    /// The block that `head` was decoded from, and the table's generation at that time. Clients
    /// often repeat a block; if the table has not changed either, `head` is still valid.
    cached_block: Vec<u8>,
    cached_generation: Option<u64>,
}

/// An [`Event`] that does not borrow the header list yet.
pub(crate) enum FrameEvent<'i> {
    Headers { stream: u32, end: bool },
    Data { stream: u32, data: &'i [u8], end: bool },
    Trailers { stream: u32 },
    Reset { stream: u32, code: ErrorCode },
    Ping { opaque: [u8; 8] },
    PingAck { opaque: [u8; 8] },
    GoAway { code: ErrorCode },
}

/// The event of a frame, if it has one, or the error that ends the connection.
pub(crate) type FrameResult<'i> = Result<Option<FrameEvent<'i>>, Error>;

pub(crate) const fn protocol_error(reason: &'static str) -> Error {
    Error::new(ErrorCode::PROTOCOL_ERROR, reason)
}

impl Inbound {
    pub(super) fn new(config: &Config, preface_remaining: usize) -> Self {
        Self {
            preface_remaining,
            settings_seen: false,
            partial_frame: Vec::new(),
            data: None,
            continuation: None,
            block: Vec::new(),
            decoder: Decoder::new(config.header_table_size.max(TABLE_SIZE_DEFAULT)),
            head: HeaderList::default(),
            trailers: HeaderList::default(),
            cached_block: Vec::new(),
            cached_generation: None,
        }
    }

    /// Whether the peer's first SETTINGS have arrived.
    pub(crate) fn has_settings(&self) -> bool {
        self.settings_seen
    }

    pub(super) fn memory(&self) -> usize {
        self.partial_frame.capacity()
            + self.block.capacity()
            + self.decoder.memory()
            + self.head.memory()
            + self.trailers.memory()
            + self.cached_block.capacity()
    }

    /// Length of a header block that is not complete yet.
    pub(super) fn unfinished_block(&self) -> usize {
        if self.continuation.is_some() { self.block.len() } else { 0 }
    }

    /// Drops an incomplete header block, because the connection has ended.
    pub(super) fn drop_block(&mut self) {
        self.continuation = None;
        self.block = Vec::new();
    }

    /// Frees the memory of unusually large headers or trailers after they were delivered.
    #[inline]
    fn release_large_headers(&mut self) {
        if self.head.memory() > HEADER_CAPACITY_MAX {
            self.head = HeaderList::default();
            self.cached_generation = None;
        }
        if self.trailers.memory() > HEADER_CAPACITY_MAX {
            self.trailers = HeaderList::default();
        }
    }
}

#[expect(private_bounds, reason = "sealed: the two sides are in this crate")]
impl<H: Side> Connection<H> {
    /// Reads from the front of `input` (any fragments, including the preface) up to the next event.
    /// `Ok(None)` means that `input` is used up. With an empty `input`, it returns events with
    /// other causes (`Writable`, `Drained`). `now_ms` can count from any origin; it refills the
    /// flood protection token buckets.
    ///
    /// # Errors
    /// A connection error: all streams are dropped without further events, and GOAWAY is queued.
    /// From then on, [`Connection::wants_close`] is true, and input is dropped unread.
    #[inline]
    pub fn receive<'s, 'i>(
        &'s mut self,
        now_ms: u64,
        input: &mut &'i [u8],
    ) -> Result<Option<Event<'s, 'i>>, Error> {
        self.inbound.release_large_headers();
        if now_ms > self.now_ms {
            let elapsed_ms = now_ms - self.now_ms;
            self.now_ms = now_ms;
            self.reset_tokens.refill(elapsed_ms);
            self.non_data_frame_tokens.refill(elapsed_ms);
            H::on_time_passed(self);
        }
        match self.next_frame_event(input) {
            Ok(Some(event)) => Ok(Some(self.event(event))),
            Ok(None) => Ok(self.pending_events.pop_front().map(PendingEvent::event)),
            Err(error) => {
                *input = &[];
                self.go_away(error.code, error.reason.as_bytes());
                Err(error)
            }
        }
    }

    fn event<'s, 'i>(&'s self, event: FrameEvent<'i>) -> Event<'s, 'i> {
        match event {
            FrameEvent::Headers { stream, end } => {
                Event::Headers { stream: StreamId(stream), head: &self.inbound.head, end }
            }
            FrameEvent::Data { stream, data, end } => {
                Event::Data { stream: StreamId(stream), data, end }
            }
            FrameEvent::Trailers { stream } => {
                Event::Trailers { stream: StreamId(stream), trailers: &self.inbound.trailers }
            }
            FrameEvent::Reset { stream, code } => {
                Event::Reset { stream: StreamId(stream), code, by_peer: true }
            }
            FrameEvent::Ping { opaque } => Event::Ping { opaque },
            FrameEvent::PingAck { opaque } => Event::PingAck { opaque },
            FrameEvent::GoAway { code } => Event::GoAway { code },
        }
    }

    /// `None` means that a pending event is to be delivered first. Without a pending event, the
    /// input is used up.
    fn next_frame_event<'i>(&mut self, input: &mut &'i [u8]) -> FrameResult<'i> {
        loop {
            if !self.pending_events.is_empty() {
                return Ok(None);
            }
            if self.is_closed {
                *input = &[];
                return Ok(None);
            }
            if self.queued_control_frames > self.config.control_queue_max {
                return Err(Error::new(
                    ErrorCode::ENHANCE_YOUR_CALM,
                    "too many unread responses to control frames",
                ));
            }
            if self.inbound.data.is_some() {
                match self.continue_data(input)? {
                    DataStep::Event(event) => return Ok(Some(event)),
                    DataStep::Continue => continue,
                    DataStep::NeedInput => return Ok(None),
                }
            }
            if input.is_empty() {
                return Ok(None);
            }
            if self.inbound.preface_remaining > 0 {
                self.read_preface(input)?;
                continue;
            }
            if !self.inbound.partial_frame.is_empty() {
                if let Some(event) = self.complete_partial(input)? {
                    return Ok(Some(event));
                }
                continue;
            }
            let Some((header_bytes, rest)) = input.split_first_chunk::<HEADER_LEN>() else {
                self.buffer_partial(input);
                continue;
            };
            let header = FrameHeader::parse(header_bytes);
            self.check_frame(&header)?;
            if header.kind == kind::DATA {
                *input = rest;
                self.start_data(&header)?;
            } else if let Some((payload, rest)) = rest.split_at_checked(header.length) {
                *input = rest;
                if let Some(event) = self.handle_frame(&header, payload)? {
                    return Ok(Some(event));
                }
            } else {
                self.buffer_partial(input);
            }
        }
    }

    fn read_preface(&mut self, input: &mut &[u8]) -> Result<(), Error> {
        let remaining = self.inbound.preface_remaining;
        let start = H::PEER_PREFACE.len().saturating_sub(remaining);
        let expected = H::PEER_PREFACE.get(start..).unwrap_or_default();
        let count = remaining.min(input.len());
        let (received, rest) = input.split_at(count);
        if !expected.starts_with(received) {
            return Err(protocol_error("not the HTTP/2 preface"));
        }
        *input = rest;
        self.inbound.preface_remaining -= count;
        Ok(())
    }

    fn buffer_partial(&mut self, input: &mut &[u8]) {
        self.inbound.partial_frame.extend_from_slice(input);
        *input = &[];
    }

    /// Adds input to the incomplete frame, and handles the frame once it is complete.
    fn complete_partial<'i>(&mut self, input: &mut &[u8]) -> FrameResult<'i> {
        let mut fill_to = |partial: &mut Vec<u8>, length: usize| {
            let missing = length.saturating_sub(partial.len());
            let (more, rest) = input.split_at(missing.min(input.len()));
            partial.extend_from_slice(more);
            *input = rest;
            partial.len() >= length
        };
        if !fill_to(&mut self.inbound.partial_frame, HEADER_LEN) {
            return Ok(None);
        }
        let Some(header) = self.inbound.partial_frame.first_chunk().map(FrameHeader::parse) else {
            return Ok(None);
        };
        self.check_frame(&header)?;
        if header.kind == kind::DATA {
            self.inbound.partial_frame.clear();
            return self.start_data(&header).map(|()| None);
        }
        if !fill_to(&mut self.inbound.partial_frame, HEADER_LEN + header.length) {
            return Ok(None);
        }
        let mut partial = std::mem::take(&mut self.inbound.partial_frame);
        let event = self.handle_frame(&header, partial.get(HEADER_LEN..).unwrap_or_default());
        partial.clear();
        partial.shrink_to(FRAME_SIZE_DEFAULT as usize);
        self.inbound.partial_frame = partial;
        event
    }

    /// Checks a frame's header, before any of its payload is stored.
    fn check_frame(&self, header: &FrameHeader) -> Result<(), Error> {
        if header.length > self.config.max_frame_size as usize {
            return Err(Error::new(ErrorCode::FRAME_SIZE_ERROR, "frame too long"));
        }
        if !self.inbound.settings_seen && (header.kind != kind::SETTINGS || header.has(flag::ACK)) {
            return Err(protocol_error("the first frame is not SETTINGS"));
        }
        let is_continuation = header.kind == kind::CONTINUATION;
        let is_in_sequence = match self.inbound.continuation {
            Some(expected) => is_continuation && header.stream == expected.stream,
            None => !is_continuation,
        };
        if !is_in_sequence {
            return Err(protocol_error("CONTINUATION missing or misplaced"));
        }
        Ok(())
    }

    /// Handles all frames except DATA. The returned `FrameEvent` borrows nothing.
    fn handle_frame<'i>(&mut self, header: &FrameHeader, payload: &[u8]) -> FrameResult<'i> {
        match header.kind {
            kind::HEADERS => self.handle_headers(header, payload),
            kind::CONTINUATION => self.handle_continuation(header, payload),
            kind::RST_STREAM => self.handle_reset(header, payload),
            kind::SETTINGS => self.handle_settings(header, payload).map(|()| None),
            kind::PING => self.handle_ping(header, payload),
            kind::WINDOW_UPDATE => self.handle_window_update(header, payload).map(|()| None),
            kind::GOAWAY => self.handle_go_away(header, payload),
            kind::PUSH_PROMISE => Err(protocol_error("PUSH_PROMISE is not allowed")),
            kind::PRIORITY => {
                frame::fixed_payload::<5>(payload)?;
                if header.stream == 0 {
                    return Err(protocol_error("PRIORITY on stream 0"));
                }
                self.charge_non_data_frames(1).map(|()| None)
            }
            _ => self.charge_non_data_frames(1).map(|()| None),
        }
    }
}
