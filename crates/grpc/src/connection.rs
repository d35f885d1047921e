//! A client connection and its in-flight RPCs.

use std::fmt;

use api::frame;
use api::{Code, Status};
use bytes::{Buf, Bytes};
use http2::{Client, Config, ErrorCode, Event, Field, Output, Request, StreamId, Unopened};
use rustc_hash::FxHashMap;

use crate::call::{Call, End, Kind, Next};
use crate::pacer::{self, Pacer};
use crate::status;

/// The maximum bytes of complete, unconsumed messages per call. Above this, its flow-control window
/// is no longer refilled, so that the server stops sending.
pub const UNTAKEN_MAX: usize = 1 << 20;

/// The headers that gRPC servers require.
pub const REQUIRED_FIELDS: [Field<'static>; 2] =
    [Field::indexed("content-type", b"application/grpc"), Field::indexed("te", b"trailers")];

/// The initial flow-control window of a call: how many bytes a server may send before the client
/// has read them.
const INITIAL_WINDOW_BYTES: u32 = 4 << 20;

/// The window of a call that has exhausted its initial window, and whose consumer keeps up.
/// Throughput is limited to one window per RTT; grpc-go's window grows to the same size.
const LARGE_WINDOW_BYTES: u32 = 16 << 20;

/// The connection-level window. Up to three unread streams cannot block the others.
const CONNECTION_WINDOW_BYTES: u32 = 4 * LARGE_WINDOW_BYTES;

/// The largest headers or trailers that are accepted, in bytes. Trailers contain error messages.
const HEADER_LIST_MAX: u32 = 1 << 20;

/// Messages up to this size are copied into the output, larger ones are not.
const COPY_BYTES_MAX: usize = 16 << 10;

/// After this many calls, a connection should be replaced. As in grpc-go, this is three quarters of
/// the stream ID space, so no call runs out of IDs.
const CALLS_MAX: u32 = 3 << 28;

/// Identifies a call by its stream ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId(StreamId);

/// A connection to a server, with its calls. Methods do nothing if the given call has ended.
pub struct Connection {
    http2: Client,
    authority: Box<str>,
    calls: FxHashMap<CallId, Call>,
    is_going_away: bool,
    /// Counts down from [`CALLS_MAX`].
    remaining_calls: u32,
    pacer: Option<Pacer>,
    /// The buffer in which a message is framed.
    frame_buffer: Vec<u8>,
}

/// Leaves out the transferred data, which may be secret.
impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("authority", &self.authority)
            .field("calls", &self.calls.len())
            .field("is_going_away", &self.is_going_away)
            .finish_non_exhaustive()
    }
}

impl Connection {
    /// Makes a connection that sends this `:authority`. The HTTP/2 preface is already in the
    /// output.
    pub fn new(authority: &str) -> Self {
        Self::with_window(authority, INITIAL_WINDOW_BYTES, None)
    }

    /// Like [`Self::new`], but only a few large unary responses are received at a time; the others
    /// are paused after 64 KiB. This costs a larger response one extra RTT, and initially limits a
    /// stream to 64 KiB per RTT.
    pub fn paced(authority: &str) -> Self {
        Self::with_window(authority, pacer::WINDOW_BYTES, Some(Pacer::default()))
    }

    fn with_window(authority: &str, initial_window: u32, pacer: Option<Pacer>) -> Self {
        let config = Config {
            initial_window,
            connection_window: CONNECTION_WINDOW_BYTES,
            max_header_list: HEADER_LIST_MAX,
            ..Config::default()
        };
        Self {
            http2: Client::new(&config),
            authority: authority.into(),
            calls: FxHashMap::default(),
            is_going_away: false,
            remaining_calls: CALLS_MAX,
            pacer,
            frame_buffer: Vec::new(),
        }
    }

    /// Starts a call. `metadata` must include the [`REQUIRED_FIELDS`]; adding them here would cost
    /// a copy for each call. `length_max` limits the length of each response message.
    ///
    /// # Errors
    /// The reason why the call can't begin. The connection is unchanged then.
    pub fn start(
        &mut self,
        path: &str,
        metadata: &[Field<'_>],
        kind: Kind,
        length_max: usize,
    ) -> Result<CallId, Unopened> {
        debug_assert!(
            REQUIRED_FIELDS
                .iter()
                .all(|field| metadata.iter().any(|header| header.name == field.name)),
            "a call of {path} lacks a required field"
        );
        let request = Request {
            method: "POST",
            scheme: "http",
            authority: &self.authority,
            path,
            fields: metadata,
        };
        let stream = self.http2.open(&request, false)?;
        self.remaining_calls = self.remaining_calls.saturating_sub(1);
        if kind == Kind::Streaming {
            self.http2.hold_window(stream);
        } else if self.pacer.is_some() {
            self.http2.fix_window(stream);
        }
        self.calls.insert(CallId(stream), Call::new(kind, length_max));
        Ok(CallId(stream))
    }

    /// Whether a call could be started now.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub fn can_start(&self) -> Result<(), Unopened> {
        self.http2.can_open()
    }

    /// Queues a message; `end` marks the last one. A message that is too large for a gRPC frame
    /// ends the call.
    pub fn send(&mut self, call: CallId, message: &impl prost::Message, end: bool) {
        if !self.http2.is_open(call.0) {
            return;
        }
        self.frame_buffer.clear();
        if let Err(frame::TooLarge { len }) = frame::encode_message(&mut self.frame_buffer, message)
        {
            let status = api::error::transport::sending_message_larger_than_max(
                len as u64,
                frame::MESSAGE_BYTES_MAX as u64,
            );
            self.fail(call, status);
        } else if self.frame_buffer.len() <= COPY_BYTES_MAX {
            self.http2.send_data(call.0, &self.frame_buffer, end);
        } else {
            self.http2.send_bytes(
                call.0,
                [Bytes::from(std::mem::take(&mut self.frame_buffer))],
                end,
            );
        }
    }

    /// Tells the server that no more messages follow.
    pub fn half_close(&mut self, call: CallId) {
        self.http2.send_data(call.0, &[], true);
    }

    /// Cancels a call, and forgets it.
    pub fn cancel(&mut self, call: CallId) {
        if self.calls.remove(&call).is_some() {
            self.http2.reset(call.0, ErrorCode::CANCEL);
            self.pace(call);
        }
    }

    /// Whether the server has started to respond, or the call has ended.
    pub fn has_begun(&self, call: CallId) -> bool {
        self.calls.get(&call).is_none_or(|call| call.response_started)
    }

    /// Returns how the call ended, if that is an error status and there are no messages to take.
    /// The call is then forgotten.
    pub fn take_failure(&mut self, call: CallId) -> Option<End> {
        let state = self.calls.get(&call)?;
        let has_failed = state.end.as_ref().is_some_and(|end| end.status.code != Code::Ok);
        if !has_failed || state.buffered_bytes() > 0 {
            return None;
        }
        self.calls.remove(&call)?.end
    }

    /// Takes the next message or the end of a call. After its end a call is forgotten, and this
    /// returns [`Next::Pending`].
    pub fn next(&mut self, call: CallId) -> Next {
        let Some(state) = self.calls.get_mut(&call) else { return Next::Pending };
        if let Some(message) = state.pop() {
            if state.withheld_credit > 0 && state.buffered_bytes() <= UNTAKEN_MAX {
                self.http2.release(call.0, std::mem::take(&mut state.withheld_credit));
            }
            return Next::Message(message);
        }
        match state.end.take() {
            Some(end) => {
                self.calls.remove(&call);
                Next::End(end)
            }
            None => Next::Pending,
        }
    }

    /// Processes `input` until something happens to a call, and returns that call. Returns `None`
    /// once all input is used up. `now_ms` may count from any origin; it drives flood protection.
    ///
    /// # Errors
    /// If the server violated the protocol. Write the output, call [`Self::close`], and close the
    /// socket.
    pub fn receive(
        &mut self,
        now_ms: u64,
        input: &mut &[u8],
    ) -> Result<Option<CallId>, http2::Error> {
        loop {
            let Some(event) = self.http2.receive(now_ms, input)? else { return Ok(None) };
            let (stream, failure) = match event {
                Event::Headers { stream, head, end } => {
                    let Some(call) = self.calls.get_mut(&CallId(stream)) else { continue };
                    call.response_started = true;
                    match status::from_non_grpc_headers(head) {
                        Some(status) if end => {
                            call.on_status(status);
                            (stream, None)
                        }
                        None if end => {
                            call.on_trailers(head);
                            (stream, None)
                        }
                        failure => (stream, failure),
                    }
                }
                Event::Data { stream, data, end } => {
                    let Some(call) = self.calls.get_mut(&CallId(stream)) else { continue };
                    let failure = call.on_data(data).err();
                    if end && failure.is_none() {
                        call.on_status(status::without_trailers());
                    }
                    if call.is_streaming() && !end {
                        call.withheld_credit += data.len();
                        if call.buffered_bytes() <= UNTAKEN_MAX {
                            let credit = std::mem::take(&mut call.withheld_credit);
                            self.http2.release(stream, credit);
                        }
                    }
                    if call.received_bytes >= u64::from(INITIAL_WINDOW_BYTES)
                        && call.buffered_bytes() <= UNTAKEN_MAX
                    {
                        self.http2.widen_window(stream, LARGE_WINDOW_BYTES);
                    }
                    (stream, failure)
                }
                Event::Trailers { stream, trailers } => {
                    let Some(call) = self.calls.get_mut(&CallId(stream)) else { continue };
                    call.on_trailers(trailers);
                    (stream, None)
                }
                Event::Reset { stream, code, by_peer } => {
                    let Some(call) = self.calls.get_mut(&CallId(stream)) else { continue };
                    let is_unsent = by_peer && code == ErrorCode::REFUSED_STREAM;
                    call.finish(End::new(status::from_reset(code), is_unsent));
                    (stream, None)
                }
                Event::GoAway { .. } => {
                    self.is_going_away = true;
                    continue;
                }
                _ => continue,
            };
            if let Some(status) = failure {
                self.fail(CallId(stream), status);
            }
            self.pace(CallId(stream));
            return Ok(Some(CallId(stream)));
        }
    }

    /// Reports an RPC's progress to the pacer.
    fn pace(&mut self, call: CallId) {
        let Some(pacer) = &mut self.pacer else { return };
        match self.calls.get(&call) {
            Some(state) if state.end.is_none() => {
                if let Some(length) = state.in_flight_length() {
                    pacer.on_chunk(&mut self.http2, call.0, length);
                }
            }
            _ => pacer.on_end(&mut self.http2, call.0),
        }
    }

    /// Ends a call with this status, and resets its stream.
    fn fail(&mut self, call: CallId, status: Status) {
        self.http2.reset(call.0, ErrorCode::CANCEL);
        if let Some(call) = self.calls.get_mut(&call) {
            call.finish(End::new(status, false));
        }
    }

    /// Ends the connection: all calls fail with [`Code::Unavailable`] and this reason. Returns
    /// these calls.
    pub fn close(&mut self, reason: &str) -> Vec<CallId> {
        let mut call_ids: Vec<CallId> = self.calls.keys().copied().collect();
        call_ids.sort_unstable();
        for id in &call_ids {
            let is_unsent = self.http2.is_unsent(id.0);
            if let Some(call) = self.calls.get_mut(id) {
                call.finish(End::new(Status::new(Code::Unavailable, reason.to_owned()), is_unsent));
            }
        }
        self.http2.go_away(ErrorCode::NO_ERROR, b"");
        call_ids
    }

    /// Whether the server's HTTP/2 SETTINGS have arrived.
    pub fn is_established(&self) -> bool {
        self.http2.is_established()
    }

    /// Whether new RPCs need a new connection, because the server accepts no more or stream IDs are
    /// running out. In-flight RPCs still complete.
    pub fn is_going_away(&self) -> bool {
        self.is_going_away || self.remaining_calls == 0
    }

    /// Whether the connection is finished: write the remaining output, then close the socket.
    pub fn wants_close(&self) -> bool {
        self.http2.wants_close()
    }

    /// Whether no call is in progress.
    pub fn is_idle(&self) -> bool {
        self.http2.open_streams() == 0
    }

    /// Sends a ping. Any data that the server sends afterwards shows that it is alive.
    pub fn ping(&mut self) {
        self.http2.ping(*b"alive?\0\0");
    }

    /// The output to write to the socket; `advance` it by the bytes taken. A request counts as sent
    /// once its first byte was taken.
    pub fn output(&mut self) -> &mut Output {
        self.http2.output()
    }

    /// Whether there is output to write.
    pub fn has_output(&mut self) -> bool {
        self.http2.output().has_remaining()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_connection_asks_to_be_replaced_while_it_still_takes_calls() {
        let mut connection = Connection { remaining_calls: 2, ..Connection::new("etcd") };
        for is_old in [false, true, true] {
            connection.start("/a/b", &REQUIRED_FIELDS, Kind::Streaming, 1).expect("a call");
            assert_eq!(connection.is_going_away(), is_old);
            assert!(!connection.wants_close());
        }
    }
}
