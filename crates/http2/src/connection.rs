//! The state and methods that both sides of a connection share. Sending on streams is in `send`,
//! receiving in `receive`. The sides implement [`Side`] for what differs.

mod receive;
mod send;

use std::collections::VecDeque;
use std::fmt::Debug;

use bytes::Buf;

use crate::{
    Account, Config, Error, ErrorCode, Event, Output, StreamId,
    flow::{RecvWindow, WINDOW_DEFAULT, WINDOW_MAX, Window},
    frame::{self, FRAME_SIZE_DEFAULT, FRAME_SIZE_MAX, setting},
    hpack::{self, Encoder},
    streams::{CloseCause, Slot, Stream, Streams},
    token_bucket::{Exhausted, TokenBucket},
};
pub(crate) use receive::{FrameEvent, FrameResult, Inbound, RECEIVED_FRAME_REFUND, protocol_error};
pub(crate) use send::{encode_all, put_header_block};

/// One side of a connection: a [`crate::Server`] or a [`crate::Client`].
///
/// Methods that take a stream do nothing if it is closed (reset or complete), since the peer's
/// reset can arrive just before the call. [`Connection::is_open`] tells whether a stream can still
/// be sent on.
#[derive(Debug)]
pub struct Connection<H> {
    pub(crate) side: H,
    pub(crate) config: Config,
    /// The receiving side: partial frames, the header decoder, the last headers and trailers.
    pub(crate) inbound: Inbound,
    pub(crate) encoder: Encoder,
    pub(crate) output: Output,
    pub(crate) streams: Streams,
    /// What the peer may still send on the whole connection, and what this side may.
    recv_window: RecvWindow,
    send_window: Window,
    pub(crate) peer: PeerSettings,
    /// The peer has acknowledged this side's SETTINGS and keeps to them from then on.
    settings_acked: bool,
    /// The highest stream ID opened so far. Only clients open streams, so it is odd, or 0.
    pub(crate) last_stream_id: u32,
    /// The last GOAWAY is queued. Input is dropped; write the output and close.
    is_closed: bool,
    /// Events that do not belong to the current frame; they are delivered first.
    pub(crate) pending_events: VecDeque<PendingEvent>,
    pub(crate) reset_tokens: TokenBucket,
    pub(crate) non_data_frame_tokens: TokenBucket,
    /// Frames that the peer made this side queue since the output was last empty.
    queued_control_frames: u32,
    pub(crate) now_ms: u64,
}

#[derive(Debug)]
pub(crate) struct PeerSettings {
    initial_window: u32,
    pub(crate) max_frame_size: usize,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum PendingEvent {
    Reset { stream: u32, code: ErrorCode, by_peer: bool },
    Writable { stream: u32 },
    Drained,
}

/// The differences between the server and client sides.
pub(crate) trait Side: Debug + Sized {
    /// What the peer sends before its first frame.
    const PEER_PREFACE: &'static [u8];

    /// Handles a complete header block: headers or trailers.
    fn on_header_block<'i>(
        connection: &mut Connection<Self>,
        id: u32,
        end: bool,
        block: &[u8],
    ) -> FrameResult<'i>;

    /// Called when END_STREAM is in the output.
    fn on_end_sent(connection: &mut Connection<Self>, slot: Slot);

    /// Called when the peer's END_STREAM has arrived.
    fn on_end_received(connection: &mut Connection<Self>, id: u32);

    /// Called when time has passed, according to the caller of `receive`.
    fn on_time_passed(connection: &mut Connection<Self>);

    /// Called when a stream was closed and removed.
    fn on_stream_closed(connection: &mut Connection<Self>);

    /// How a closed stream ended.
    fn close_cause(connection: &Connection<Self>, id: u32) -> CloseCause;

    /// Handles the acknowledgement of a PING; true if this side had sent the PING for itself.
    fn on_ping_ack(connection: &mut Connection<Self>, opaque: [u8; 8]) -> bool;

    /// Handles a GOAWAY: the peer will not process streams after `last`.
    fn on_go_away(connection: &mut Connection<Self>, last: u32);

    /// Handles a parameter of the peer's SETTINGS that concerns only one side.
    fn on_setting(&mut self, key: u16, value: u32) -> Result<(), Error>;

    /// The last stream ID for this side's GOAWAY.
    fn last_stream_id(connection: &Connection<Self>) -> u32;

    /// Whether no stream is open and none will be opened.
    fn is_done(connection: &Connection<Self>) -> bool;

    /// Bytes of memory held in addition to the side itself.
    fn memory(&self) -> usize;
}

#[expect(private_bounds, reason = "sealed: the two sides are in this crate")]
impl<H: Side> Connection<H> {
    /// Creates a connection; the side queues its first frames. Limits that the protocol does not
    /// allow are adjusted.
    pub(crate) fn with_side(config: &Config, side: H) -> Self {
        let mut config = config.clone();
        config.initial_window = config.initial_window.clamp(1, WINDOW_MAX);
        config.connection_window = config.connection_window.clamp(WINDOW_DEFAULT, WINDOW_MAX);
        config.max_frame_size = config.max_frame_size.clamp(FRAME_SIZE_DEFAULT, FRAME_SIZE_MAX);
        config.output_mark = config.output_mark.max(1);
        Self {
            side,
            inbound: Inbound::new(&config, H::PEER_PREFACE.len()),
            encoder: Encoder::new(),
            output: Output::default(),
            streams: Streams::default(),
            recv_window: RecvWindow::new(config.connection_window),
            send_window: Window::new(WINDOW_DEFAULT),
            peer: PeerSettings {
                initial_window: WINDOW_DEFAULT,
                max_frame_size: FRAME_SIZE_DEFAULT as usize,
            },
            settings_acked: false,
            last_stream_id: 0,
            is_closed: false,
            pending_events: VecDeque::new(),
            reset_tokens: TokenBucket::new(config.reset_burst, config.resets_per_second),
            non_data_frame_tokens: TokenBucket::new(
                config.idle_frame_burst,
                config.idle_frames_per_second,
            ),
            queued_control_frames: 0,
            now_ms: 0,
            config,
        }
    }

    /// Queues the SETTINGS that differ from the protocol's defaults, and the connection's window.
    /// `key`, `value` and `default` describe the one setting that is specific to this side.
    pub(crate) fn put_settings(&mut self, key: u16, value: u32, default: u32) {
        let config = &self.config;
        let mut parameters = Vec::with_capacity(5);
        let mut put = |key, value, default| {
            if value != default {
                parameters.push((key, value));
            }
        };
        put(setting::HEADER_TABLE_SIZE, config.header_table_size, hpack::TABLE_SIZE_DEFAULT);
        put(key, value, default);
        put(setting::INITIAL_WINDOW_SIZE, config.initial_window, WINDOW_DEFAULT);
        put(setting::MAX_FRAME_SIZE, config.max_frame_size, FRAME_SIZE_DEFAULT);
        put(setting::MAX_HEADER_LIST_SIZE, config.max_header_list, u32::MAX);
        let out = self.output.buffer();
        frame::put_settings(out, &parameters);
        if config.connection_window > WINDOW_DEFAULT {
            frame::put_window_update(out, 0, config.connection_window - WINDOW_DEFAULT);
        }
    }

    /// Resets the stream: queued data is dropped, and RST_STREAM is queued. No [`Event::Reset`]
    /// follows.
    pub fn reset(&mut self, stream: StreamId, code: ErrorCode) {
        if self.streams.find(stream.0).is_some() {
            frame::put_reset(self.output.buffer(), stream.0, code);
            self.close_stream(stream.0, CloseCause::Local);
        }
    }

    /// Stops the automatic return of this stream's receive window: data of [`Event::Data`] counts
    /// against the peer's windows until [`Connection::release`]. Without this call, data is
    /// released when it is delivered.
    pub fn hold_window(&mut self, stream: StreamId) {
        if let Some(stream) = self.streams.get_mut(stream.0) {
            stream.manual_release = true;
        }
    }

    /// Returns `bytes` of held window to the peer. What a stream still holds when it closes is
    /// returned automatically.
    pub fn release(&mut self, stream: StreamId, bytes: usize) {
        let Some(state) = self.streams.get_mut(stream.0) else { return };
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(state.held_bytes);
        state.held_bytes -= bytes;
        self.release_stream(stream.0, bytes);
        self.release_connection(bytes);
    }

    /// Lets the peer send no more on this stream than its initial window, and what
    /// [`Connection::widen_window`] adds. Unlike a held window, this blocks no other stream.
    pub fn fix_window(&mut self, stream: StreamId) {
        if let Some(stream) = self.streams.get_mut(stream.0) {
            stream.is_window_fixed = true;
        }
    }

    /// Raises this stream's receive window to `size` bytes, so that more can be in flight over a
    /// high-latency link. The window never shrinks.
    pub fn widen_window(&mut self, stream: StreamId, size: u32) {
        let extra_bytes = size.min(WINDOW_MAX).saturating_sub(self.initial_recv_window());
        if let Some(state) = self.streams.get_mut(stream.0)
            && state.receiving
            && let Some(update) = state.recv_window.widen(extra_bytes)
        {
            frame::put_window_update(self.output.buffer(), stream.0, update);
            self.count_control_frame();
        }
    }

    /// Bytes of this stream's body that wait for the peer's window or for the stream's quantum.
    pub fn unsent(&self, stream: StreamId) -> usize {
        self.streams.get(stream.0).map_or(0, |stream| stream.queue.len())
    }

    /// Bytes of all streams' bodies that are queued, without the output that is framed already.
    pub fn unsent_total(&self) -> usize {
        self.unsent_up_to(Account::Bulk)
    }

    /// Like [`Connection::unsent_total`], for the streams on this account and on those before it.
    pub fn unsent_up_to(&self, account: Account) -> usize {
        self.streams.unsent_up_to(account)
    }

    /// Moves a stream to another account, with the bytes that it has queued.
    pub fn set_account(&mut self, stream: StreamId, account: Account) {
        self.streams.set_account(stream.0, account);
    }

    /// The account of a stream.
    pub fn account(&self, stream: StreamId) -> Account {
        self.streams.get(stream.0).map_or(Account::default(), |stream| stream.account)
    }

    /// Bytes that are still to be written, framed or not.
    pub fn unwritten(&self) -> usize {
        self.unsent_total() + self.output.remaining()
    }

    /// Bytes of an incomplete header block from the peer, for the owner's memory accounting.
    pub fn unfinished_block(&self) -> usize {
        self.inbound.unfinished_block()
    }

    /// Whether the peer's first SETTINGS have arrived, which complete its part of the handshake.
    pub fn is_greeted(&self) -> bool {
        self.inbound.has_settings()
    }

    /// Whether more can be sent on the stream.
    pub fn is_open(&self, stream: StreamId) -> bool {
        self.streams.get(stream.0).is_some_and(|stream| stream.is_open())
    }

    /// Number of open streams.
    pub fn open_streams(&self) -> usize {
        self.streams.len()
    }

    /// Whether no stream is open and nothing is left to write.
    pub fn is_idle(&self) -> bool {
        self.streams.is_empty() && !self.output.has_remaining()
    }

    /// Queues a PING; [`Event::PingAck`] follows when the peer acknowledges it.
    pub fn ping(&mut self, opaque: [u8; 8]) {
        frame::put_ping(self.output.buffer(), 0, opaque);
    }

    /// Ends the connection: queues GOAWAY with `code` and `debug` (cut to 1 KiB) and drops all
    /// streams without events. From then on, [`Connection::wants_close`] is true.
    pub fn go_away(&mut self, code: ErrorCode, debug: &[u8]) {
        if self.is_closed {
            return;
        }
        let debug = debug.get(..1024).unwrap_or(debug);
        let last = H::last_stream_id(self);
        frame::put_go_away(self.output.buffer(), last, code, debug);
        self.is_closed = true;
        self.inbound.drop_block();
        self.streams = Streams::default();
        self.pending_events.clear();
    }

    /// Whether the last GOAWAY is queued.
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Returns the bytes to write. First it frames queued data, one stream after another, until
    /// [`Config::output_mark`] bytes are waiting. `advance` the output by the number of bytes that
    /// the socket took.
    #[inline]
    pub fn output(&mut self) -> &mut Output {
        if !self.output.has_remaining() {
            self.queued_control_frames = 0;
        }
        self.fill_output();
        &mut self.output
    }

    /// Whether so much output is waiting that the owner should write it before it reads on. Bodies
    /// alone never cause this: they fill the output to its mark for as long as they last, and new
    /// requests must not wait for that.
    pub fn is_congested(&self) -> bool {
        self.output.remaining() >= self.config.output_mark.saturating_add(4 * send::DATA_FRAME_MAX)
    }

    /// Whether the connection has ended: write the output, then close.
    pub fn wants_close(&self) -> bool {
        self.is_closed || H::is_done(self)
    }

    /// Bytes of memory held for this connection, for the owner's memory accounting.
    pub fn memory(&self) -> usize {
        size_of::<Self>()
            + self.inbound.memory()
            + self.side.memory()
            + self.encoder.memory()
            + self.output.memory()
            + self.streams.memory()
            + self.pending_events.capacity() * size_of::<PendingEvent>()
    }

    /// The initial stream window that the peer may use. Until it acknowledges this side's SETTINGS,
    /// that is at least the default.
    fn initial_recv_window(&self) -> u32 {
        if self.settings_acked {
            self.config.initial_window
        } else {
            self.config.initial_window.max(WINDOW_DEFAULT)
        }
    }

    pub(crate) fn new_stream(&self, id: u32) -> Stream {
        Stream::new(
            id,
            RecvWindow::new(self.initial_recv_window()),
            Window::new(self.peer.initial_window),
        )
    }

    /// Removes a stream and returns what it holds of the connection's window.
    pub(crate) fn close_stream(&mut self, id: u32, cause: CloseCause) {
        if let Some(stream) = self.streams.remove(id, cause) {
            self.release_connection(stream.held_bytes);
            H::on_stream_closed(self);
        }
    }

    /// Resets a stream because of the peer's error, which costs the peer one of its allowed resets.
    pub(crate) fn fail_stream(&mut self, id: u32, code: ErrorCode) -> Result<(), Error> {
        self.charge_reset()?;
        self.count_control_frame();
        frame::put_reset(self.output.buffer(), id, code);
        if self.streams.find(id).is_none() {
            self.streams.record_closed(id, CloseCause::Local);
        } else {
            let should_notify = !self.lingers(id);
            self.close_stream(id, CloseCause::Local);
            if should_notify {
                self.pending_events.push_back(PendingEvent::Reset {
                    stream: id,
                    code,
                    by_peer: false,
                });
            }
        }
        Ok(())
    }

    /// Whether the response is complete, and the stream stays open only to validate the rest of the
    /// request.
    pub(crate) fn lingers(&self, id: u32) -> bool {
        self.streams.get(id).is_some_and(|stream| stream.lingers)
    }

    /// Returns `bytes` of a stream's window, unless the peer has ended its side or the window is
    /// fixed.
    fn release_stream(&mut self, id: u32, bytes: u32) {
        let size = self.config.initial_window;
        let Some(stream) = self.streams.get_mut(id) else { return };
        if !stream.receiving || stream.is_window_fixed {
            return;
        }
        if let Some(update) = stream.recv_window.release(bytes, size) {
            frame::put_window_update(self.output.buffer(), id, update);
            self.count_control_frame();
        }
    }

    pub(crate) fn release_connection(&mut self, bytes: u32) {
        if let Some(update) = self.recv_window.release(bytes, self.config.connection_window) {
            frame::put_window_update(self.output.buffer(), 0, update);
            self.count_control_frame();
        }
    }

    /// Counts a frame that the peer made this side queue.
    fn count_control_frame(&mut self) {
        self.queued_control_frames = self.queued_control_frames.saturating_add(1);
    }

    pub(crate) fn charge_reset(&mut self) -> Result<(), Error> {
        self.reset_tokens
            .take(1)
            .map_err(|Exhausted| Error::new(ErrorCode::ENHANCE_YOUR_CALM, "too many resets"))
    }

    pub(crate) fn charge_non_data_frames(&mut self, count: u32) -> Result<(), Error> {
        self.non_data_frame_tokens.take(count).map_err(|Exhausted| {
            Error::new(ErrorCode::ENHANCE_YOUR_CALM, "too many frames that make no progress")
        })
    }
}

impl PendingEvent {
    fn event<'s, 'i>(self) -> Event<'s, 'i> {
        match self {
            Self::Reset { stream, code, by_peer } => {
                Event::Reset { stream: StreamId(stream), code, by_peer }
            }
            Self::Writable { stream } => Event::Writable { stream: StreamId(stream) },
            Self::Drained => Event::Drained,
        }
    }
}
