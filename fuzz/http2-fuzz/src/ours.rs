//! Our side of the comparison: an `http2::Server` or `http2::Client` that reads one frame at a
//! time.

use bytes::Buf;
use http2::{Client, Connection, ErrorCode, Event, HeaderList, Request, Server, StreamId};

use crate::frame_result::{self, FrameResult, put_text};
use crate::plan::{Half, Plan, Policy, REQUESTS};

/// One of the two halves of a connection.
#[derive(Debug)]
enum Side {
    Server(Server),
    Client(Client),
}

/// Evaluates an expression for whichever half it is.
macro_rules! both {
    ($side:expr, $half:ident => $do:expr) => {
        match $side {
            Side::Server($half) => $do,
            Side::Client($half) => $do,
        }
    };
}

#[derive(Debug)]
pub(crate) struct Ours {
    side: Side,
    plan: Plan,
    written: Vec<u8>,
}

impl Ours {
    pub(crate) fn new(plan: Plan) -> Self {
        let config = plan.config();
        let side = match plan.half {
            Half::Server => Side::Server(Server::new(&config)),
            Half::Client => Side::Client(open_all(Client::new(&config), plan)),
        };
        let mut ours = Self { side, plan, written: Vec::new() };
        ours.write();
        ours
    }

    /// Reads the bytes, cut into chunks as the plan says.
    pub(crate) fn read(&mut self, bytes: &[u8], gone: &[u32], result: &mut FrameResult) {
        let plan = self.plan;
        for piece in bytes.chunks(plan.cut.min(bytes.len()).max(1)) {
            let error = both!(&mut self.side, half => take_events(half, piece, plan, result));
            if let Some(error) = error {
                result.connection_error = Some((error.code.0, error.reason));
                break;
            }
        }
        self.write();
        result.read_output(&self.written, gone);
        result.closed = both!(&self.side, half => half.wants_close());
        result.settle();
    }

    /// Acts as a server's application: responds to a request, or resets its stream.
    pub(crate) fn act(&mut self, stream: u32) {
        let Side::Server(server) = &mut self.side else { return };
        match self.plan.policy {
            Policy::Nothing => return,
            Policy::Answer | Policy::Early => server.send_headers(StreamId(stream), 200, &[], true),
            Policy::Reset => server.reset(StreamId(stream), ErrorCode::CANCEL),
        }
        self.write();
    }

    /// Collects the output.
    fn write(&mut self) {
        self.written.clear();
        let output = both!(&mut self.side, half => half.output());
        while output.has_remaining() {
            let chunk = output.chunk();
            let length = chunk.len();
            self.written.extend_from_slice(chunk);
            output.advance(length);
        }
    }
}

fn open_all(mut client: Client, plan: Plan) -> Client {
    for number in 0..REQUESTS {
        let request =
            Request { method: "POST", scheme: "http", authority: "a", path: "/b", fields: &[] };
        let opened = client.open(&request, plan.is_complete(number));
        assert!(opened.is_ok(), "there is room at first");
    }
    client
}

/// The methods that both halves of a connection have.
trait Reads {
    fn next<'s, 'i>(
        &'s mut self,
        input: &mut &'i [u8],
    ) -> Result<Option<Event<'s, 'i>>, http2::Error>;
    fn hold(&mut self, stream: StreamId);
}

macro_rules! reads {
    ($half:ty) => {
        impl Reads for Connection<$half> {
            fn next<'s, 'i>(
                &'s mut self,
                input: &mut &'i [u8],
            ) -> Result<Option<Event<'s, 'i>>, http2::Error> {
                self.receive(0, input)
            }

            fn hold(&mut self, stream: StreamId) {
                self.hold_window(stream);
            }
        }
    };
}

reads!(http2::ServerHalf);
reads!(http2::ClientHalf);

fn take_events(
    half: &mut impl Reads,
    piece: &[u8],
    plan: Plan,
    result: &mut FrameResult,
) -> Option<http2::Error> {
    let mut input = piece;
    loop {
        let event = match half.next(&mut input) {
            Ok(Some(event)) => event,
            Ok(None) => return None,
            Err(error) => return Some(error),
        };
        match event {
            Event::Headers { stream, head, end } => {
                result.scheme = Some(head.scheme().to_vec());
                result.record(
                    if end { frame_result::HEAD_END } else { frame_result::HEAD },
                    stream.0,
                    |out| {
                        put_head(out, head);
                    },
                );
                if plan.holds {
                    half.hold(stream);
                }
            }
            Event::Data { stream, data, end } => {
                result.record_body(stream.0, data);
                if end {
                    result.record(frame_result::END, stream.0, |_| {});
                }
            }
            Event::Trailers { stream, trailers } => {
                result.record(frame_result::TRAILERS, stream.0, |out| put_fields(out, trailers));
            }
            Event::Reset { stream, by_peer: true, .. } => {
                result.record(frame_result::RESET, stream.0, |_| {});
            }
            // Resets are looked for in the output, where the peer is told of them.
            Event::Reset { by_peer: false, .. }
            | Event::Writable { .. }
            | Event::Ping { .. }
            | Event::PingAck { .. }
            | Event::GoAway { .. }
            | Event::Drained => {}
        }
    }
}

fn put_head(out: &mut Vec<u8>, head: &HeaderList) {
    if head.status() == 0 {
        put_text(out, head.method());
        put_text(out, head.authority());
        put_text(out, head.path());
    } else {
        let status = head.status();
        let digits = [status / 100, status / 10 % 10, status % 10].map(|digit| b'0' + digit as u8);
        put_text(out, &digits);
    }
    put_fields(out, head);
}

/// Appends the fields, grouped by name as in a `HeaderMap`.
fn put_fields(out: &mut Vec<u8>, head: &HeaderList) {
    for (at, (_, name, _)) in head.fields().enumerate() {
        if head.fields().take(at).any(|(_, earlier, _)| earlier == name) {
            continue;
        }
        for (_, other, value) in head.fields().skip(at) {
            if other == name {
                put_text(out, name.as_bytes());
                put_text(out, value);
            }
        }
    }
}
