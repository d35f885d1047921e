//! Tests the server against the client of the `h2` crate: random calls over an in-memory pipe, with
//! windows from one byte up, large bodies in both directions, resets, pings and trailers. The
//! headers of each call tell the server what to do.

use std::{collections::HashMap, future::poll_fn};

use bytes::{Buf, Bytes};
use h2::{Ping, client};
use http::{Request, StatusCode};
use http2::{Config, ErrorCode, Event, Field, Name, Server, StreamId};
use proptest::{collection::vec, prelude::*};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

/// What one call does.
#[derive(Clone, Debug)]
struct Call {
    /// Length of the request's body, and of the chunks in which it is sent.
    request_len: usize,
    chunk_len: usize,
    /// The request ends with trailers.
    trailers: bool,
    /// What the server responds with, in addition to the length of the request's body.
    response_kind: ResponseKind,
    /// Length of the response's body.
    response_len: usize,
    /// The server returns the request's window itself.
    hold: bool,
    /// The client cancels the call when it has the response's headers.
    cancel: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ResponseKind {
    /// One copied chunk.
    Data,
    /// Shared chunks.
    Bytes,
    /// Chunks that are sent whenever the queue is short again, as for a watch stream.
    Stream,
    /// Only headers, which end the stream.
    TrailersOnly,
    /// RST_STREAM after the headers.
    Reset,
    /// The response is sent before the request is read.
    BeforeRequestEnd,
}

fn any_call() -> impl Strategy<Value = Call> {
    let length = || prop_oneof![Just(0usize), 1usize..300, 1usize..20_000, 60_000usize..200_000];
    let response = prop_oneof![
        4 => Just(ResponseKind::Data),
        4 => Just(ResponseKind::Bytes),
        3 => Just(ResponseKind::Stream),
        1 => Just(ResponseKind::TrailersOnly),
        1 => Just(ResponseKind::Reset),
        1 => Just(ResponseKind::BeforeRequestEnd),
    ];
    let weights = (prop::bool::weighted(0.2), prop::bool::weighted(0.3), prop::bool::weighted(0.1));
    (length(), 1usize..40_000, response, length(), weights).prop_map(
        |(sent, chunk, response, length, (trailers, hold, cancel))| Call {
            request_len: sent,
            chunk_len: chunk,
            trailers,
            response_kind: response,
            response_len: length,
            hold,
            cancel,
        },
    )
}

#[derive(Clone, Debug)]
struct Scenario {
    calls: Vec<Call>,
    client_window: u32,
    client_connection_window: u32,
    client_frame: u32,
    client_table: u32,
    config: Config,
    pipe: usize,
    read: usize,
}

fn any_scenario() -> impl Strategy<Value = Scenario> {
    let window = || prop_oneof![1u32..100, 1000u32..65_535, Just(1u32 << 20)];
    let client = (window(), 65_535u32..200_000, 16_384u32..40_000, 0u32..5000);
    let server = (window(), 65_535u32..200_000, 16_384u32..40_000, 0u32..5000, 1usize..300_000);
    (vec(any_call(), 1..12), client, server, (100usize..100_000, 1usize..70_000)).prop_map(
        |(mut calls, client, server, (pipe, read))| {
            // With a window of a few bytes, every few bytes are a frame, so the bodies are kept
            // short.
            for call in &mut calls {
                call.request_len = call.request_len.min(server.0 as usize * 2000);
                call.response_len = call.response_len.min(client.0 as usize * 2000);
            }
            let config = Config {
                initial_window: server.0,
                connection_window: server.1,
                max_frame_size: server.2,
                header_table_size: server.3,
                output_mark: server.4,
                writable_mark: 1000,
                // One-byte windows cause an update per byte, which the budget would reject.
                idle_frame_burst: u32::MAX,
                // The clock does not advance in this test.
                linger_ms: 0,
                ..Config::default()
            };
            Scenario {
                calls,
                client_window: client.0,
                client_connection_window: client.1,
                client_frame: client.2,
                client_table: client.3,
                config,
                pipe,
                read,
            }
        },
    )
}

/// A body whose bytes depend on their positions, so that a wrong order is detected.
fn body(length: usize) -> Vec<u8> {
    (0..length).map(|index| (index % 251) as u8).collect()
}

fn is_body(bytes: &[u8]) -> bool {
    bytes.iter().enumerate().all(|(index, byte)| *byte == (index % 251) as u8)
}

/// A call from the server's point of view.
struct ServerCall {
    response_kind: u8,
    response_len: usize,
    hold: bool,
    received: Vec<u8>,
    /// The part of a `Stream` response that is not sent yet.
    rest: Bytes,
}

struct Application {
    calls: HashMap<StreamId, ServerCall>,
    request_count: usize,
}

const TRAILER: Field<'static> = Field::indexed("grpc-status", b"0");

impl Application {
    fn open(&mut self, head: &http2::HeaderList, stream: StreamId) -> bool {
        assert_eq!((head.method(), head.scheme()), (&b"POST"[..], &b"http"[..]));
        assert_eq!(head.authority(), b"pipe");
        assert_eq!(head.get(Name::Te), Some(&b"trailers"[..]));
        let path = std::str::from_utf8(head.path()).expect("ascii");
        let mut parts = path.trim_start_matches('/').split('/');
        let mut number =
            || parts.next().and_then(|part| part.parse::<usize>().ok()).expect("a number");
        let response = number() as u8;
        let length = number();
        let hold = number() == 1;
        assert_eq!(head.find("x-length"), Some(length.to_string().as_bytes()));
        let served = ServerCall {
            response_kind: response,
            response_len: length,
            hold,
            received: Vec::new(),
            rest: Bytes::from(body(length)),
        };
        self.calls.insert(stream, served);
        self.request_count += 1;
        hold
    }

    fn respond(&mut self, server: &mut Server, stream: StreamId) {
        let Some(call) = self.calls.get_mut(&stream) else { return };
        assert!(is_body(&call.received));
        let sum = call.received.len().to_string();
        let head = [
            Field::indexed("content-type", b"application/grpc"),
            Field::literal("x-sum", sum.as_bytes()),
        ];
        let end = call.response_kind == ResponseKind::TrailersOnly as u8;
        server.send_headers(stream, 200, &head, end);
        match call.response_kind {
            response if response == ResponseKind::Data as u8 => {
                server.send_data(stream, &body(call.response_len), false);
                server.send_trailers(stream, &[TRAILER, Field::literal("x-t", b"1")]);
            }
            response if response == ResponseKind::Stream as u8 => {
                self.continue_stream(server, stream);
                return;
            }
            response if response == ResponseKind::TrailersOnly as u8 => {}
            response if response == ResponseKind::Reset as u8 => {
                server.reset(stream, ErrorCode::CANCEL)
            }
            _ => {
                let complete = Bytes::from(body(call.response_len));
                let third = complete.len() / 3;
                server.send_bytes(
                    stream,
                    [complete.slice(..third), complete.slice(third..)],
                    false,
                );
                server.send_trailers(stream, &[TRAILER]);
            }
        }
        self.calls.remove(&stream);
    }

    fn continue_stream(&mut self, server: &mut Server, stream: StreamId) {
        let Some(call) = self.calls.get_mut(&stream) else { return };
        while !call.rest.is_empty() {
            let chunk = call.rest.split_to(call.rest.len().min(700));
            server.send_data(stream, &chunk, false);
            if server.unsent(stream) > 1000 {
                return;
            }
        }
        server.send_trailers(stream, &[TRAILER]);
        self.calls.remove(&stream);
    }
}

enum NextStep {
    Nothing,
    Hold(StreamId, bool),
    Release(StreamId, usize),
    Respond(StreamId),
    Stream(StreamId),
}

/// Serves one connection until the client closes it.
async fn serve(mut pipe: DuplexStream, config: Config, read: usize) -> usize {
    let mut server = Server::new(&config);
    let mut application = Application { calls: HashMap::new(), request_count: 0 };
    let mut buffer = vec![0; read];
    loop {
        let mut input = &[][..];
        while exchange(&mut server, &mut application, &mut input) {}
        loop {
            let output = server.output();
            if !output.has_remaining() {
                break;
            }
            let Ok(count) = pipe.write(output.chunk()).await else {
                return application.request_count;
            };
            server.output().advance(count);
            while exchange(&mut server, &mut application, &mut input) {}
        }
        let count = pipe.read(&mut buffer).await.unwrap_or(0);
        if count == 0 {
            return application.request_count;
        }
        let mut input = buffer.get(..count).unwrap_or_default();
        while exchange(&mut server, &mut application, &mut input) {}
    }
}

/// Handles one event; false if no event is pending.
fn exchange(server: &mut Server, application: &mut Application, input: &mut &[u8]) -> bool {
    let event = server.receive(0, input).expect("h2 keeps to the protocol");
    let next_step = match event {
        None => return false,
        Some(Event::Headers { stream, head, end }) => {
            let hold = application.open(head, stream);
            let responds_early = application
                .calls
                .get(&stream)
                .is_some_and(|c| c.response_kind == ResponseKind::BeforeRequestEnd as u8);
            if end || responds_early {
                NextStep::Respond(stream)
            } else {
                NextStep::Hold(stream, hold)
            }
        }
        Some(Event::Data { stream, data, end }) => match application.calls.get_mut(&stream) {
            Some(call) => {
                call.received.extend(data);
                match (end, call.hold) {
                    (true, _) => NextStep::Respond(stream),
                    (false, true) => NextStep::Release(stream, data.len()),
                    (false, false) => NextStep::Nothing,
                }
            }
            None => NextStep::Nothing,
        },
        Some(Event::Trailers { stream, trailers }) => {
            assert_eq!(trailers.find("x-end"), Some(&b"yes"[..]));
            NextStep::Respond(stream)
        }
        Some(Event::Writable { stream }) => NextStep::Stream(stream),
        Some(Event::Reset { stream, by_peer, .. }) => {
            assert!(by_peer, "h2 breaks no rule");
            application.calls.remove(&stream);
            NextStep::Nothing
        }
        Some(_) => NextStep::Nothing,
    };
    match next_step {
        NextStep::Nothing => {}
        NextStep::Hold(stream, true) => server.hold_window(stream),
        NextStep::Hold(_, false) => {}
        NextStep::Release(stream, bytes) => server.release(stream, bytes),
        NextStep::Respond(stream) => application.respond(server, stream),
        NextStep::Stream(stream) => application.continue_stream(server, stream),
    }
    true
}

/// Makes one call and checks the response.
async fn make_call(mut h2: client::SendRequest<Bytes>, call: Call) {
    poll_fn(|cx| h2.poll_ready(cx)).await.expect("ready");
    let path =
        format!("/{}/{}/{}", call.response_kind as u8, call.response_len, u8::from(call.hold));
    let request = Request::post(format!("http://pipe{path}"))
        .header("te", "trailers")
        .header("x-length", call.response_len.to_string())
        .body(())
        .expect("a good request");
    let empty = call.request_len == 0 && !call.trailers;
    let (response, mut send) = h2.send_request(request, empty).expect("room for a stream");
    let responds_early = call.response_kind == ResponseKind::BeforeRequestEnd;
    if !empty {
        let mut rest = Bytes::from(body(call.request_len));
        while !rest.is_empty() {
            send.reserve_capacity(rest.len().min(call.chunk_len));
            let capacity = match poll_fn(|cx| send.poll_capacity(cx)).await {
                Some(Ok(capacity)) => capacity,
                // The server has answered and closed the stream, so the rest of the body is not
                // needed.
                _ if responds_early => break,
                other => panic!("no capacity: {other:?}"),
            };
            let end = capacity >= rest.len() && !call.trailers;
            let chunk = rest.split_to(capacity.min(rest.len()));
            let sent = send.send_data(chunk, end);
            assert!(sent.is_ok() || responds_early, "{sent:?}");
        }
        if call.trailers && (rest.is_empty() || responds_early) {
            let mut trailers = http::HeaderMap::new();
            trailers.insert("x-end", http::HeaderValue::from_static("yes"));
            let sent = send.send_trailers(trailers);
            assert!(sent.is_ok() || responds_early, "{sent:?}");
        }
    }
    let response = match response.await {
        Ok(response) => response,
        Err(error) => {
            assert!(call.response_kind == ResponseKind::Reset, "{call:?}: {error}");
            assert_eq!(error.reason(), Some(h2::Reason::CANCEL));
            return;
        }
    };
    assert_eq!(response.status(), StatusCode::OK);
    let sum = response.headers().get("x-sum").expect("a sum").to_str().expect("ascii");
    if !responds_early {
        assert_eq!(sum, call.request_len.to_string());
    }
    if call.cancel {
        return;
    }
    read_response(response.into_body(), &call).await;
}

async fn read_response(mut response: h2::RecvStream, call: &Call) {
    let mut received = Vec::new();
    while let Some(chunk) = response.data().await {
        match chunk {
            Ok(chunk) => {
                let _ = response.flow_control().release_capacity(chunk.len());
                received.extend(chunk);
            }
            Err(error) => {
                assert_eq!(call.response_kind, ResponseKind::Reset, "{error}");
                return;
            }
        }
    }
    let expected =
        if call.response_kind == ResponseKind::TrailersOnly { 0 } else { call.response_len };
    assert_eq!(received.len(), expected, "{call:?}");
    assert!(is_body(&received));
    if call.response_kind != ResponseKind::TrailersOnly {
        let trailers = response.trailers().await.expect("no reset").expect("trailers");
        assert_eq!(trailers.get("grpc-status").map(http::HeaderValue::as_bytes), Some(&b"0"[..]));
    }
}

async fn run_scenario(scenario: Scenario) {
    let (local, remote) = tokio::io::duplex(scenario.pipe);
    let served = tokio::spawn(serve(local, scenario.config.clone(), scenario.read));
    let (h2, mut connection) = client::Builder::new()
        .initial_window_size(scenario.client_window)
        .initial_connection_window_size(scenario.client_connection_window)
        .max_frame_size(scenario.client_frame)
        .header_table_size(scenario.client_table)
        .handshake::<_, Bytes>(remote)
        .await
        .expect("a handshake");
    let mut ping_pong = connection.ping_pong().expect("the first to ask");
    let driver = tokio::spawn(async move { connection.await.expect("no connection error") });
    let calls: Vec<_> = scenario
        .calls
        .iter()
        .map(|call| tokio::spawn(make_call(h2.clone(), call.clone())))
        .collect();
    ping_pong.ping(Ping::opaque()).await.expect("an answer to a ping");
    for call in calls {
        call.await.expect("a call went as it should");
    }
    drop(h2);
    driver.await.expect("the driver ended well");
    assert_eq!(served.await.expect("the server ended well"), scenario.calls.len());
}

fn run(scenario: Scenario) {
    crate::run_without_deadlock(run_scenario(scenario));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn random_calls(scenario in any_scenario()) {
        run(scenario);
    }
}

#[test]
fn windows_of_one_byte() {
    let call = |response| Call {
        request_len: 300,
        chunk_len: 7,
        trailers: true,
        response_kind: response,
        response_len: 300,
        hold: true,
        cancel: false,
    };
    run(Scenario {
        calls: vec![
            call(ResponseKind::Data),
            call(ResponseKind::Stream),
            call(ResponseKind::Bytes),
        ],
        client_window: 1,
        client_connection_window: 65_535,
        client_frame: 16_384,
        client_table: 0,
        config: Config {
            initial_window: 1,
            connection_window: 65_535,
            header_table_size: 0,
            idle_frame_burst: u32::MAX,
            ..Config::default()
        },
        pipe: 64,
        read: 1,
    });
}
