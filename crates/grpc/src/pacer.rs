//! Uses flow control to limit how many large responses arrive concurrently.
//!
//! A server sends all responses interleaved, so a client with many calls would hold most of each
//! before the first is complete. With a pacer, a unary call has a small flow-control window, which
//! is opened when the response's length is known and it fits the byte budget. A response waits only
//! for others that the server has started to send, never for the client.

use std::collections::BTreeMap;

use http2::{Account, Client, StreamId};

/// The bytes of a response that arrive without waiting.
pub(crate) const WINDOW_BYTES: u32 = 65_535;

/// No further large response is admitted while this many bytes are in flight. This is enough to
/// keep the connection's window full.
const IN_FLIGHT_BYTES_MAX: usize = 64 << 20;

/// The maximum charge for one response, so that a huge one does not block all others.
const CHARGE_BYTES_MAX: usize = IN_FLIGHT_BYTES_MAX / 4;

/// The large responses of a connection, each with the bytes that it is charged.
#[derive(Debug, Default)]
pub(crate) struct Pacer {
    waiting: BTreeMap<StreamId, usize>,
    in_flight: BTreeMap<StreamId, usize>,
    /// Invariant: the sum over `in_flight`.
    in_flight_bytes: usize,
}

impl Pacer {
    /// Records that a chunk of a response of this length has arrived.
    pub(crate) fn on_chunk(&mut self, http2: &mut Client, stream: StreamId, length: usize) {
        if length <= Account::SMALL_BYTES_MAX {
            // Padding uses the window, too.
            if length > WINDOW_BYTES as usize / 2 {
                http2.widen_window(stream, u32::MAX);
            }
        } else if !self.in_flight.contains_key(&stream) {
            self.waiting.insert(stream, length.min(CHARGE_BYTES_MAX));
            self.open_windows(http2);
        }
    }

    /// Records that an RPC has ended.
    pub(crate) fn on_end(&mut self, http2: &mut Client, stream: StreamId) {
        self.waiting.remove(&stream);
        self.in_flight_bytes -= self.in_flight.remove(&stream).unwrap_or(0);
        self.open_windows(http2);
    }

    /// Opens the flow-control windows of the oldest waiting calls.
    fn open_windows(&mut self, http2: &mut Client) {
        while self.in_flight_bytes < IN_FLIGHT_BYTES_MAX
            && let Some((stream, bytes)) = self.waiting.pop_first()
        {
            self.in_flight.insert(stream, bytes);
            self.in_flight_bytes += bytes;
            http2.widen_window(stream, u32::MAX);
        }
    }
}
