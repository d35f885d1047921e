//! Calls, answered by the server side of `http2`. Data arrives in chunks of any size.

use api::etcdserverpb::RangeRequest;
use api::frame;
use api::{Code, Status};
use bytes::Buf;
use grpc::{CallId, Connection, End, Field, Kind, Next, REQUIRED_FIELDS, Unopened};
use http2::{Config, ErrorCode, Event, Server, StreamId};
use proptest::{collection::vec, prelude::*};
use prost::Message;

const OK: Field<'static> = Field::indexed("grpc-status", b"0");
const HEAD: [Field<'static>; 1] = [Field::indexed("content-type", b"application/grpc")];

/// A connection, and the server at its other end.
struct Pair {
    client: Connection,
    server: Server,
    /// How many bytes are transferred at a time.
    chunk_len: usize,
}

impl Pair {
    fn new(config: &Config, chunk_len: usize) -> Self {
        let mut pair =
            Self { client: Connection::new("name"), server: Server::new(config), chunk_len };
        pair.run_until_idle();
        assert!(pair.client.is_established());
        pair
    }

    /// Transfers bytes in both directions until neither side has output. Returns the server's
    /// events as text.
    fn run_until_idle(&mut self) -> Vec<String> {
        let mut received = Vec::new();
        for _ in 0..1_000_000 {
            let to_server = take_bytes(self.client.output(), self.chunk_len);
            let mut input = &to_server[..];
            while let Some(event) = self.server.receive(0, &mut input).expect("we keep the rules") {
                received.push(match event {
                    Event::Headers { stream, head, .. } => {
                        format!("{} {}", stream.0, String::from_utf8_lossy(head.path()))
                    }
                    Event::Data { stream, data, end } => {
                        format!("{} {}{}", stream.0, data.len(), if end { " end" } else { "" })
                    }
                    Event::Reset { stream, code, .. } => format!("{} reset {}", stream.0, code.0),
                    _ => continue,
                });
            }
            let to_client = take_bytes(self.server.output(), self.chunk_len);
            let mut input = &to_client[..];
            while self.client.receive(0, &mut input).expect("we keep the rules").is_some() {}
            if to_server.is_empty() && to_client.is_empty() {
                return received;
            }
        }
        panic!("the client and the server never stop sending");
    }

    fn start(&mut self, kind: Kind) -> (CallId, StreamId) {
        let call = self.client.start("/a.B/C", &REQUIRED_FIELDS, kind, 1000).expect("room");
        self.client.send(call, &request(), true);
        let received = self.run_until_idle();
        let stream = received.first().and_then(|line| line.split(' ').next()?.parse().ok());
        (call, StreamId(stream.expect("a stream")))
    }

    fn respond(&mut self, stream: StreamId, messages: &[&[u8]], trailers: &[Field<'_>]) {
        self.server.send_headers(stream, 200, &HEAD, false);
        for message in messages {
            self.server.send_data(stream, &framed(message), false);
        }
        self.server.send_trailers(stream, trailers);
        self.run_until_idle();
    }

    fn end(&mut self, call: CallId) -> End {
        match self.client.next(call) {
            Next::End(end) => end,
            other => panic!("{other:?}"),
        }
    }
}

fn take_bytes(output: &mut grpc::Output, max_len: usize) -> Vec<u8> {
    let count = output.remaining().min(max_len);
    output.copy_to_bytes(count).to_vec()
}

fn request() -> RangeRequest {
    RangeRequest { key: "key".into(), ..RangeRequest::default() }
}

fn framed(message: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    frame::encode_bytes(&mut out, message).expect("it is short");
    out
}

fn ended(code: Code, text: &str) -> End {
    End::new(Status::new(code, text.to_owned()), false)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn messages_come_as_they_were_sent(
        messages in vec(vec(any::<u8>(), 0..900), 0..20),
        chunk_len in prop_oneof![1usize..20, 1usize..5000],
    ) {
        let mut pair = Pair::new(&Config::default(), chunk_len);
        let (call, stream) = pair.start(Kind::Streaming);
        prop_assert!(!pair.client.has_begun(call));
        let parts: Vec<&[u8]> = messages.iter().map(Vec::as_slice).collect();
        pair.respond(stream, &parts, &[OK]);
        prop_assert!(pair.client.has_begun(call));
        for message in &messages {
            prop_assert_eq!(pair.client.next(call), Next::Message(message.clone().into()));
        }
        prop_assert_eq!(pair.end(call), ended(Code::Ok, ""));
        prop_assert_eq!(pair.client.next(call), Next::Pending);
        prop_assert!(pair.client.is_idle());
    }

    #[test]
    fn any_body_is_messages_or_a_status(body in vec(any::<u8>(), 0..60), chunk_len in 1usize..60) {
        let mut pair = Pair::new(&Config::default(), chunk_len);
        let (call, stream) = pair.start(Kind::Streaming);
        pair.server.send_headers(stream, 200, &HEAD, false);
        pair.server.send_data(stream, &body, false);
        pair.server.send_trailers(stream, &[OK]);
        pair.run_until_idle();
        while let Next::Message(_) = pair.client.next(call) {}
        prop_assert!(pair.client.is_idle());
    }
}

#[test]
fn a_unary_call() {
    let mut pair = Pair::new(&Config::default(), 7);
    let call = pair.client.start("/a.B/C", &REQUIRED_FIELDS, Kind::Unary, 1000).expect("room");
    pair.client.send(call, &request(), true);
    let length = frame::PREFIX_BYTES + request().encoded_len();
    let received = pair.run_until_idle();
    assert_eq!(received.first().map(String::as_str), Some("1 /a.B/C"));
    let sizes = received.iter().skip(1).map(|line| line.split(' ').nth(1).expect("a size"));
    assert_eq!(sizes.map(|size| size.parse::<usize>().expect("a number")).sum::<usize>(), length);
    pair.respond(StreamId(1), &[b"answer"], &[OK]);
    assert_eq!(pair.client.next(call), Next::Message("answer".into()));
    assert_eq!(pair.end(call).status, Status::OK);
}

#[test]
fn the_details_of_an_error_are_kept() {
    let trailers =
        [Field::literal("grpc-status", b"8"), Field::literal("grpc-status-details-bin", b"CAg")];
    for has_head in [true, false] {
        let mut pair = Pair::new(&Config::default(), 7);
        let (call, stream) = pair.start(Kind::Unary);
        if has_head {
            pair.respond(stream, &[], &trailers);
        } else {
            pair.server.send_headers(stream, 200, &[&HEAD[..], &trailers].concat(), true);
            pair.run_until_idle();
        }
        let end = pair.end(call);
        assert_eq!((end.status.code, &*end.details), (Code::ResourceExhausted, &b"CAg"[..]));
    }
}

#[test]
fn statuses() {
    let status =
        |code, text| [Field::literal("grpc-status", code), Field::literal("grpc-message", text)];
    let malformed = "transport: malformed grpc-status: \"x\"";
    let none = "cardinality violation: received no response message from non-server-streaming RPC";
    let two = "cardinality violation: expected <EOF> for non server-streaming RPCs, but received another message";
    let large = "grpc: received message larger than max (1001 vs. 1000)";
    let message: &[u8] = b"message";
    for (messages, trailers, want) in [
        (&[][..], status(b"5", b"not%20there"), ended(Code::NotFound, "not there")),
        (&[message], status(b"5", b"there was one"), ended(Code::NotFound, "there was one")),
        (&[message], status(b"99", b"new"), ended(Code::Unknown, "new")),
        (&[message], status(b"x", b""), ended(Code::Internal, malformed)),
        (&[], status(b"0", b""), ended(Code::Internal, none)),
        (&[message, message], status(b"0", b""), ended(Code::Internal, two)),
        (&[&[0; 1001]], status(b"0", b""), ended(Code::ResourceExhausted, large)),
    ] {
        let mut pair = Pair::new(&Config::default(), 1 << 20);
        let (call, stream) = pair.start(Kind::Unary);
        pair.respond(stream, messages, &trailers);
        assert_eq!(pair.end(call), want);
        assert!(pair.client.is_idle());
    }
}

#[test]
fn responses_that_are_not_grpc() {
    let text = Field::literal("content-type", b"text/plain");
    for (http_status, fields, code, message) in [
        (
            404,
            vec![HEAD[0]],
            Code::Unimplemented,
            "unexpected HTTP status code received from server: 404 (Not Found)",
        ),
        (
            200,
            vec![text],
            Code::Unknown,
            "transport: received unexpected content-type \"text/plain\"",
        ),
        (
            503,
            vec![],
            Code::Unavailable,
            "unexpected HTTP status code received from server: 503 (Service Unavailable); malformed header: missing HTTP content-type",
        ),
    ] {
        for end in [true, false] {
            let mut pair = Pair::new(&Config::default(), 1 << 20);
            let (call, stream) = pair.start(Kind::Unary);
            pair.server.send_headers(stream, http_status, &fields, end);
            pair.run_until_idle();
            assert_eq!(pair.end(call), ended(code, message));
        }
    }
}

#[test]
fn the_grpc_status_overrides_the_http_status() {
    let status = |code| {
        vec![Field::literal("grpc-status", code), Field::literal("grpc-message", b"no%20one")]
    };
    let http = "unexpected HTTP status code received from server: 503 (Service Unavailable); malformed header: missing HTTP content-type";
    for (fields, code, message) in [
        (status(b"7"), Code::PermissionDenied, "no one"),
        (status(b"14"), Code::Unavailable, "no one"),
        // A failure can't have this status, so the HTTP status counts.
        (status(b"0"), Code::Unavailable, http),
    ] {
        for end in [true, false] {
            let mut pair = Pair::new(&Config::default(), 1 << 20);
            let (call, stream) = pair.start(Kind::Unary);
            pair.server.send_headers(stream, 503, &fields, end);
            pair.run_until_idle();
            assert_eq!(pair.end(call), ended(code, message));
        }
    }
}

#[test]
fn bodies_that_are_not_grpc() {
    for (body, code, message) in [
        (&b"\x02abcd"[..], Code::Internal, "grpc: received unexpected payload format 2"),
        (
            b"\x01\0\0\0\0",
            Code::Internal,
            "grpc: compressed flag set with identity or empty encoding",
        ),
        (
            b"\0\xff\xff\xff\xff",
            Code::ResourceExhausted,
            "grpc: received message larger than max (4294967295 vs. 1000)",
        ),
        (b"\0\0\0\0\x02a", Code::Internal, "unexpected EOF"),
    ] {
        let mut pair = Pair::new(&Config::default(), 1);
        let (call, stream) = pair.start(Kind::Streaming);
        pair.server.send_headers(stream, 200, &HEAD, false);
        pair.server.send_data(stream, body, false);
        pair.server.send_trailers(stream, &[OK]);
        pair.run_until_idle();
        assert_eq!(pair.client.take_failure(call), Some(ended(code, message)));
    }
}

#[test]
fn unprocessed_calls_can_be_retried() {
    let config = Config { max_concurrent_streams: 2, ..Config::default() };
    let mut pair = Pair::new(&config, 1 << 20);
    let (first, stream) = pair.start(Kind::Unary);
    let (second, other) = pair.start(Kind::Unary);
    assert_eq!(pair.client.can_start(), Err(Unopened::Full));
    pair.server.reset(stream, ErrorCode::REFUSED_STREAM);
    pair.server.reset(other, ErrorCode::CANCEL);
    pair.run_until_idle();
    let text = "stream terminated by RST_STREAM with error code: REFUSED_STREAM";
    let rejected = End::new(Status::fixed(Code::Unavailable, text), true);
    assert_eq!(pair.end(first), rejected);
    assert_eq!(pair.end(second).status.code, Code::Canceled);

    let (sent, _) = pair.start(Kind::Unary);
    let unsent = pair.client.start("/a.B/C", &REQUIRED_FIELDS, Kind::Unary, 1000).expect("room");
    assert_eq!(pair.client.close("gone"), [sent, unsent]);
    let end = End::new(Status::fixed(Code::Unavailable, "gone"), false);
    assert_eq!(pair.end(sent), end);
    assert_eq!(pair.end(unsent), End { is_unsent: true, ..end });
    assert_eq!(pair.client.can_start(), Err(Unopened::Ending));
}

#[test]
fn a_server_that_goes_away_completes_open_calls() {
    let mut pair = Pair::new(&Config::default(), 1 << 20);
    let (call, stream) = pair.start(Kind::Unary);
    pair.server.drain();
    pair.run_until_idle();
    assert!(pair.client.is_going_away() && !pair.client.wants_close());
    assert_eq!(pair.client.can_start(), Err(Unopened::Ending));
    pair.respond(stream, &[b"last"], &[OK]);
    assert_eq!(pair.client.next(call), Next::Message("last".into()));
    assert!(pair.client.wants_close());
}

#[test]
fn a_call_that_is_cancelled_is_reset() {
    let mut pair = Pair::new(&Config::default(), 1 << 20);
    let (call, stream) = pair.start(Kind::Streaming);
    pair.client.cancel(call);
    assert_eq!(pair.run_until_idle(), [format!("{} reset 8", stream.0)]);
    assert_eq!(pair.client.next(call), Next::Pending);
    pair.client.send(call, &request(), false);
    assert!(pair.run_until_idle().is_empty());
}

#[test]
fn unread_messages_apply_back_pressure_to_the_server() {
    for (length, count) in [(1000, 8 << 10), (0, 1 << 20)] {
        let mut pair = Pair::new(&Config::default(), 1 << 20);
        let (call, stream) = pair.start(Kind::Streaming);
        pair.server.send_headers(stream, 200, &HEAD, false);
        let many = framed(&vec![7; length]).repeat(count);
        pair.server.send_bytes(stream, [many.into()], false);
        pair.run_until_idle();
        assert!(pair.server.unsent(stream) > 0, "it may not send all");
        let mut received_count = 0;
        while let Next::Message(message) = pair.client.next(call) {
            assert_eq!(message.len(), length);
            received_count += 1;
            if received_count % 1000 == 0 {
                pair.run_until_idle();
            }
        }
        // These messages were still in transit when the last one was taken.
        pair.run_until_idle();
        while let Next::Message(_) = pair.client.next(call) {
            received_count += 1;
        }
        assert_eq!((received_count, pair.server.unsent(stream)), (count, 0));
    }
}

/// grpc-go gets at most 16 MiB in a round trip.
#[test]
fn a_large_response_takes_few_round_trips() {
    const MIB: usize = 1 << 20;
    for (kind, length, count) in [(Kind::Unary, 48 * MIB, 1), (Kind::Streaming, MIB / 2, 96)] {
        let mut pair = Pair::new(&Config::default(), usize::MAX);
        let call = pair.client.start("/a.B/C", &REQUIRED_FIELDS, kind, length).expect("room");
        pair.client.send(call, &request(), true);
        pair.run_until_idle();
        let stream = StreamId(1);
        pair.server.send_headers(stream, 200, &HEAD, false);
        pair.server.send_bytes(stream, [framed(&vec![7; length]).repeat(count).into()], false);
        pair.server.send_trailers(stream, &[OK]);
        let mut received_count = 0;
        // The first window, three wide ones, and one round trip for the rest.
        for _ in 0..5 {
            while pair.server.output().has_remaining() {
                let to_client = take_bytes(pair.server.output(), MIB / 4);
                let mut input = &to_client[..];
                while pair.client.receive(0, &mut input).expect("we keep the rules").is_some() {}
                while let Next::Message(_) = pair.client.next(call) {
                    received_count += 1;
                }
            }
            let to_server = take_bytes(pair.client.output(), usize::MAX);
            let mut input = &to_server[..];
            while pair.server.receive(0, &mut input).expect("we keep the rules").is_some() {}
        }
        assert_eq!(received_count, count, "{kind:?}");
    }
}

#[test]
fn a_paced_connection_receives_few_large_responses_at_a_time_and_small_ones_at_once() {
    const LARGE: usize = 1 << 30;
    let server = Server::new(&Config::default());
    let mut pair = Pair { client: Connection::paced("name"), server, chunk_len: 1 << 20 };
    pair.run_until_idle();
    // Begins a response of this length with 100 kB of it.
    let start_response = |pair: &mut Pair, length: usize| {
        let call = pair.client.start("/a.B/C", &REQUIRED_FIELDS, Kind::Unary, LARGE).expect("room");
        pair.client.send(call, &request(), true);
        let id =
            pair.run_until_idle().first().and_then(|line| line.split(' ').next()?.parse().ok());
        let stream = StreamId(id.expect("a stream"));
        pair.server.send_headers(stream, 200, &HEAD, false);
        pair.server.send_data(stream, &frame::prefix(length).expect("a valid length"), false);
        pair.server.send_data(stream, &vec![0; 100_000], false);
        pair.run_until_idle();
        (call, stream)
    };
    let large: Vec<_> = (0..20).map(|_| start_response(&mut pair, LARGE)).collect();
    let arriving = |pair: &Pair| {
        let is_arriving = |stream| pair.server.is_open(stream) && pair.server.unsent(stream) == 0;
        Vec::from_iter((0..large.len()).filter(|index| is_arriving(large[*index].1)))
    };
    assert_eq!(arriving(&pair), [0, 1, 2, 3]);

    let (small, stream) = start_response(&mut pair, 100_000);
    pair.server.send_trailers(stream, &[OK]);
    pair.run_until_idle();
    assert_eq!(pair.client.next(small), Next::Message(vec![0; 100_000].into()));

    // However a call ends, it gives its place to the oldest that still waits.
    pair.client.cancel(large[4].0);
    pair.client.cancel(large[0].0);
    pair.server.reset(large[1].1, ErrorCode::CANCEL);
    pair.server.send_trailers(large[2].1, &[OK]);
    pair.run_until_idle();
    assert_eq!(arriving(&pair), [3, 5, 6, 7]);
}
