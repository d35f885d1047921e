//! Sends on streams: headers and trailers directly, bodies under flow control and round-robin.
//!
//! A body consists of *messages*, and a DATA frame never has bytes of two. Go's servers send in
//! this way, and some gRPC clients decode only one message for each frame.

use bytes::{Buf, Bytes};

use super::{Connection, PendingEvent, Side};
use crate::{
    Client, Field, Output, Server, StreamId,
    frame::{self, HEADER_LEN, flag, kind},
    hpack::Encoder,
    streams::{End, OwnedField, Slot},
};

/// Largest DATA frame that is sent, whatever the peer allows. The next stream is served after this
/// many bytes.
pub(super) const DATA_FRAME_MAX: usize = 16_384;
/// Tokens that each sent DATA frame returns to the token bucket for non-data frames: the peer may
/// follow it with two WINDOW_UPDATEs and a PING that measures the RTT.
const SENT_DATA_REFUND: u32 = 4;

#[expect(private_bounds, reason = "sealed: the two sides are in this crate")]
impl<H: Side> Connection<H> {
    /// Queues a copy of a message of the body. For small messages.
    pub fn send_data(&mut self, stream: StreamId, data: &[u8], end: bool) {
        let Some(slot) = self.find_open(stream) else { return };
        if self.try_send_now(slot, data, end) {
            return;
        }
        self.streams.push(slot, [Bytes::copy_from_slice(data)]);
        self.after_push(slot, end);
    }

    /// Queues a copy of several messages. `first_len` returns the length of the first message in
    /// its argument, which is never empty.
    pub fn send_messages(
        &mut self,
        stream: StreamId,
        mut messages: &[u8],
        first_len: impl Fn(&[u8]) -> usize,
    ) {
        let Some(slot) = self.find_open(stream) else { return };
        loop {
            if messages.is_empty() {
                return;
            }
            let (first, rest) = messages.split_at(first_len(messages));
            if !self.try_send_now(slot, first, false) {
                break;
            }
            messages = rest;
        }
        let mut rest = Bytes::copy_from_slice(messages);
        while !rest.is_empty() {
            self.streams.push(slot, [rest.split_to(first_len(&rest))]);
        }
        self.after_push(slot, false);
    }

    /// Queues the chunks of one message of the body; large ones are not copied.
    pub fn send_bytes(
        &mut self,
        stream: StreamId,
        chunks: impl IntoIterator<Item = Bytes>,
        end: bool,
    ) {
        let Some(slot) = self.find_open(stream) else { return };
        self.streams.push(slot, chunks);
        if self.streams.at(slot).queue.is_empty() {
            if end {
                self.try_send_now(slot, &[], true);
            }
            return;
        }
        self.after_push(slot, end);
    }

    /// Copies all output and the queued bodies of `streams`, so that they no longer refer to the
    /// caller's memory. Use it for memory that is borrowed only until the next write.
    pub fn own_unwritten(&mut self, streams: impl IntoIterator<Item = StreamId>) {
        self.output.copy_to_owned();
        for stream in streams {
            if let Some(stream) = self.streams.get_mut(stream.0) {
                stream.queue.copy_to_owned();
            }
        }
    }

    /// Queues the trailers after the body, which is then complete. If a server's request is not
    /// complete yet, the rest of it is checked and dropped; after [`crate::Config::linger_ms`] the
    /// stream is reset with NO_ERROR.
    pub fn send_trailers(&mut self, stream: StreamId, fields: &[Field<'_>]) {
        let Some(slot) = self.find_open(stream) else { return };
        let stream = self.streams.at(slot);
        assert!(stream.headers_sent, "the head comes before trailers");
        if stream.queue.is_empty() {
            self.put_trailers(slot, fields.iter().copied());
        } else {
            stream.queue.end = End::Trailers(fields.iter().map(OwnedField::copy).collect());
        }
    }

    pub(crate) fn find_open(&mut self, stream: StreamId) -> Option<Slot> {
        let slot = self.streams.find(stream.0)?;
        if self.streams.at(slot).is_open() { Some(slot) } else { None }
    }

    /// Frames `data` directly into the output if no other data is waiting and the windows allow it,
    /// as for most small responses. Returns false if `data` has to be queued.
    fn try_send_now(&mut self, slot: Slot, data: &[u8], end: bool) -> bool {
        let frame_max = self.data_frame_max();
        let is_uncontended =
            self.streams.is_schedule_empty() && self.output.remaining() < self.config.output_mark;
        let stream = self.streams.at(slot);
        assert!(stream.headers_sent, "the head comes before the body");
        if !stream.queue.is_empty() {
            return false;
        }
        let length = data.len();
        let fits = is_uncontended && length <= frame_max && length <= self.send_window.available();
        if length > 0 && (!fits || length > stream.send_window.available()) {
            return false;
        }
        if length == 0 && !end {
            return true;
        }
        let id = stream.id;
        let consumed = stream.send_window.consume(length).and(self.send_window.consume(length));
        assert!(consumed.is_ok(), "both windows were checked");
        let out = self.output.buffer();
        frame::put_header(out, length, kind::DATA, end_flag(end), id);
        out.extend_from_slice(data);
        self.non_data_frame_tokens.refund(SENT_DATA_REFUND);
        if end {
            self.finish_sending(slot);
        }
        true
    }

    /// After a chunk of a body was queued: records the body's end, sends what can be sent now, and
    /// marks a long queue.
    fn after_push(&mut self, slot: Slot, end: bool) {
        let stream = self.streams.at(slot);
        assert!(stream.headers_sent, "the head comes before the body");
        if end {
            stream.queue.end = End::Data;
        }
        let id = stream.id;
        self.fill_output();
        let watermark = self.config.writable_mark;
        if let Some(stream) = self.streams.get_mut(id) {
            stream.above_watermark = stream.queue.len() > watermark;
        }
    }

    /// Frames queued data, one quantum per stream in round-robin order, until the output mark is
    /// reached or the connection's window is used up.
    #[inline]
    pub(super) fn fill_output(&mut self) {
        // Most responses are framed at once, so this is called several times for nothing.
        if !self.streams.check_idle() {
            self.put_scheduled();
        }
    }

    #[inline(never)]
    fn put_scheduled(&mut self) {
        let frame_max = self.data_frame_max();
        while self.send_window.available() > 0 && self.output.remaining() < self.config.output_mark
        {
            let Some(slot) = self.streams.next_ready() else { break };
            self.put_queued(slot, frame_max);
        }
    }

    /// Sends the DATA frames of a ready stream that fit into `frame_max` bytes and, if they were
    /// the last, what follows the body.
    fn put_queued(&mut self, slot: Slot, frame_max: usize) {
        let mut quantum = frame_max;
        loop {
            let stream = self.streams.at(slot);
            let window = stream.send_window.available().min(self.send_window.available());
            let length = stream.queue.first_message_len(frame_max.min(window));
            if length == 0 || length > quantum {
                break;
            }
            quantum -= length;
            let consumed = stream.send_window.consume(length).and(self.send_window.consume(length));
            assert!(consumed.is_ok(), "the frame was cut to both windows");
            let end = length == stream.queue.len() && matches!(stream.queue.end, End::Data);
            frame::put_header(self.output.buffer(), length, kind::DATA, end_flag(end), stream.id);
            self.streams.pop_to(slot, length, &mut self.output);
            self.non_data_frame_tokens.refund(SENT_DATA_REFUND);
        }
        let stream = self.streams.at(slot);
        if stream.above_watermark && stream.queue.len() <= self.config.writable_mark {
            stream.above_watermark = false;
            self.pending_events.push_back(PendingEvent::Writable { stream: stream.id });
        }
        if !stream.queue.is_empty() {
            self.streams.wake(slot);
            return;
        }
        match std::mem::take(&mut stream.queue.end) {
            End::Open | End::Sent => {}
            End::Data => self.finish_sending(slot),
            End::Trailers(fields) => self.put_trailers(slot, fields.iter().map(OwnedField::borrow)),
        }
    }

    fn put_trailers<'a>(&mut self, slot: Slot, fields: impl Iterator<Item = Field<'a>>) {
        let id = self.streams.at(slot).id;
        let frame_max = self.peer.max_frame_size;
        put_header_block(self.output.buffer(), id, true, frame_max, |out| {
            self.encoder.start_block(out);
            encode_all(&mut self.encoder, out, fields);
        });
        self.finish_sending(slot);
    }

    /// Called when END_STREAM is in the output.
    pub(crate) fn finish_sending(&mut self, slot: Slot) {
        self.streams.at(slot).queue.end = End::Sent;
        H::on_end_sent(self, slot);
    }

    fn data_frame_max(&self) -> usize {
        self.peer.max_frame_size.min(DATA_FRAME_MAX)
    }
}

fn end_flag(end: bool) -> u8 {
    if end { flag::END_STREAM } else { 0 }
}

pub(crate) fn encode_all<'a>(
    encoder: &mut Encoder,
    out: &mut Vec<u8>,
    fields: impl Iterator<Item = Field<'a>>,
) {
    for field in fields {
        encoder.encode(out, &field);
    }
}

/// Appends HEADERS with the block that `encode` writes, and CONTINUATION frames if it is longer
/// than `frame_max`.
pub(crate) fn put_header_block(
    out: &mut Vec<u8>,
    id: u32,
    end: bool,
    frame_max: usize,
    encode: impl FnOnce(&mut Vec<u8>),
) {
    let start = out.len();
    frame::put_header(out, 0, kind::HEADERS, 0, id);
    encode(out);
    let length = out.len() - start - HEADER_LEN;
    let first = length.min(frame_max);
    let end_headers = if first == length { flag::END_HEADERS } else { 0 };
    let header = frame::header_bytes(first, kind::HEADERS, end_flag(end) | end_headers, id);
    if let Some(header_slot) = out.get_mut(start..start + HEADER_LEN) {
        header_slot.copy_from_slice(&header);
    }
    if first < length {
        let rest = out.split_off(start + HEADER_LEN + first);
        let mut parts = rest.chunks(frame_max).peekable();
        while let Some(part) = parts.next() {
            let flags = if parts.peek().is_none() { flag::END_HEADERS } else { 0 };
            frame::put_header(out, part.len(), kind::CONTINUATION, flags, id);
            out.extend_from_slice(part);
        }
    }
}

impl crate::streams::Stream {
    /// Whether the end of the body is neither sent nor queued yet.
    pub(crate) fn is_open(&self) -> bool {
        matches!(self.queue.end, End::Open)
    }
}

/// Checks at compile time that a connection can move to the thread that owns it.
const _: fn() = || {
    fn is_send<T: Send>() {}
    is_send::<Server>();
    is_send::<Client>();
    is_send::<Output>();
};
