//! Tests the client against the server of the `h2` crate: random concurrent calls over an in-memory
//! pipe, with windows from one byte up. The server echoes the body that it receives.

use std::collections::HashMap;

use bytes::{Buf, Bytes};
use h2::server;
use http2::{Client, Config, ErrorCode, Event, Field, Request, StreamId};
use proptest::{collection::vec, prelude::*};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

/// The initial window of a stream, until SETTINGS change it.
const WINDOW_DEFAULT: u32 = 65_535;

#[derive(Clone, Debug)]
struct Scenario {
    /// For each call: the length of its body, and whether the client cancels it when it has the
    /// response's headers.
    calls: Vec<(usize, bool)>,
    config: Config,
    window: u32,
    frame: u32,
    table: u32,
    streams: u32,
    pipe: usize,
    read: usize,
}

fn any_scenario() -> impl Strategy<Value = Scenario> {
    let window = || prop_oneof![1u32..100, 1000u32..65_535, Just(1u32 << 20)];
    let length = prop_oneof![Just(0usize), 1usize..300, 1usize..20_000, 60_000usize..200_000];
    let local = (window(), 65_535u32..200_000, 16_384u32..40_000, 0u32..5000);
    let remote = (window(), 16_384u32..40_000, 0u32..5000, 1u32..5);
    let wire = (100usize..100_000, 1usize..70_000);
    let call = (length, prop::bool::weighted(0.1));
    (vec(call, 1..12), local, remote, wire).prop_map(
        |(mut calls, local, (window, frame, table, streams), (pipe, read))| {
            for (length, _) in &mut calls {
                *length = (*length).min(window.min(local.0) as usize * 2000);
            }
            let config = Config {
                initial_window: local.0,
                connection_window: local.1,
                max_frame_size: local.2,
                header_table_size: local.3,
                idle_frame_burst: u32::MAX,
                ..Config::default()
            };
            Scenario { calls, config, window, frame, table, streams, pipe, read }
        },
    )
}

fn body(length: usize) -> Vec<u8> {
    (0..length).map(|index| (index % 251) as u8).collect()
}

/// Echoes every call, until the connection ends.
async fn serve(pipe: DuplexStream, scenario: Scenario) {
    let mut connection = server::Builder::new()
        .initial_window_size(scenario.window)
        .max_frame_size(scenario.frame)
        .header_table_size(scenario.table)
        .max_concurrent_streams(scenario.streams)
        .handshake::<_, Bytes>(pipe)
        .await
        .expect("a handshake");
    while let Some(call) = connection.accept().await {
        let (request, respond) = call.expect("no connection error");
        tokio::spawn(echo(request, respond));
    }
}

/// Echoes one call; ends early if the client cancels it.
async fn echo(
    request: http::Request<h2::RecvStream>,
    mut respond: server::SendResponse<Bytes>,
) -> Option<()> {
    assert_eq!(request.uri().path(), "/echo");
    assert_eq!(
        request.headers().get("te").map(http::HeaderValue::as_bytes),
        Some(&b"trailers"[..])
    );
    let mut received = request.into_body();
    let response = http::Response::builder().header("x-a", "b").body(()).expect("a good answer");
    let mut send = respond.send_response(response, false).ok()?;
    while let Some(chunk) = received.data().await {
        let mut chunk = chunk.ok()?;
        received.flow_control().release_capacity(chunk.len()).ok()?;
        while !chunk.is_empty() {
            send.reserve_capacity(chunk.len());
            let capacity = std::future::poll_fn(|cx| send.poll_capacity(cx)).await?.ok()?;
            send.send_data(chunk.split_to(capacity.min(chunk.len())), false).ok()?;
        }
    }
    let mut trailers = http::HeaderMap::new();
    trailers.insert("grpc-status", http::HeaderValue::from_static("0"));
    send.send_trailers(trailers).ok()
}

struct Caller {
    client: Client,
    waiting: Vec<(usize, bool)>,
    open: HashMap<StreamId, (usize, bool, Vec<u8>)>,
    finished_count: usize,
}

impl Caller {
    /// Opens waiting calls as long as there is capacity.
    fn open(&mut self) {
        while let Some((length, is_cancelled)) = self.waiting.pop() {
            let fields = [Field::indexed("te", b"trailers")];
            let request = Request {
                method: "POST",
                scheme: "http",
                authority: "pipe",
                path: "/echo",
                fields: &fields,
            };
            let Ok(stream) = self.client.open(&request, length == 0) else {
                self.waiting.push((length, is_cancelled));
                return;
            };
            if length > 0 {
                self.client.send_bytes(stream, [Bytes::from(body(length))], true);
            }
            self.open.insert(stream, (length, is_cancelled, Vec::new()));
        }
    }

    fn receive(&mut self, mut input: &[u8]) {
        loop {
            let stream_to_cancel =
                match self.client.receive(0, &mut input).expect("h2 keeps to the rules") {
                    None => return,
                    Some(Event::Headers { stream, head, .. }) => {
                        assert_eq!((head.status(), head.find("x-a")), (200, Some(&b"b"[..])));
                        self.open[&stream].1.then_some(stream)
                    }
                    Some(Event::Data { stream, data, .. }) => {
                        self.open.get_mut(&stream).expect("a call").2.extend(data);
                        None
                    }
                    Some(Event::Trailers { stream, .. }) => {
                        let (length, _, received) = self.open.remove(&stream).expect("a call");
                        assert_eq!(received, body(length));
                        self.finished_count += 1;
                        None
                    }
                    Some(Event::Reset { stream, code, by_peer }) => {
                        assert!(by_peer && code == ErrorCode::REFUSED_STREAM, "{code:?}");
                        let (length, is_cancelled, _) = self.open.remove(&stream).expect("a call");
                        self.waiting.push((length, is_cancelled));
                        None
                    }
                    Some(_) => None,
                };
            if let Some(stream) = stream_to_cancel {
                self.client.reset(stream, ErrorCode::CANCEL);
                self.open.remove(&stream);
                self.finished_count += 1;
            }
        }
    }
}

async fn run_scenario(scenario: Scenario) {
    let (pipe, remote) = tokio::io::duplex(scenario.pipe);
    let (mut from_server, mut to_server) = tokio::io::split(pipe);
    let served = tokio::spawn(serve(remote, scenario.clone()));
    let mut caller = Caller {
        client: Client::new(&scenario.config),
        waiting: scenario.calls.clone(),
        open: HashMap::new(),
        finished_count: 0,
    };
    let mut buffer = vec![0; scenario.read];
    while caller.finished_count < scenario.calls.len() {
        // If the server's window is smaller than the default, calls start only after its SETTINGS
        // have arrived. `h2` may never return window for data that came before (its threshold is
        // half of the larger window), and then both sides would wait.
        if scenario.window >= WINDOW_DEFAULT || caller.client.is_established() {
            caller.open();
        }
        let output = caller.client.output();
        // Both sides may have more to send than the pipe holds, so reading and writing go on
        // independently.
        tokio::select! {
            count = from_server.read(&mut buffer) => {
                let count = count.expect("the server is there");
                assert!(count > 0, "the server goes on");
                caller.receive(buffer.get(..count).unwrap_or_default());
            }
            count = to_server.write(output.chunk()), if output.has_remaining() => {
                output.advance(count.expect("the server is there"));
            }
        }
    }
    caller.client.go_away(ErrorCode::NO_ERROR, b"");
    let output = caller.client.output();
    let last = output.copy_to_bytes(output.remaining());
    let _ = to_server.write_all(&last).await;
    let _ = to_server.shutdown().await;
    // The server may still be sending, for example for cancelled calls.
    while from_server.read(&mut buffer).await.is_ok_and(|count| count > 0) {}
    served.await.expect("the server ended well");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn random_calls(scenario in any_scenario()) {
        crate::run_without_deadlock(run_scenario(scenario));
    }
}
