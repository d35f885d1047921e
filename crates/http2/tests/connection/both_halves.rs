//! Our client talks to our server over a wire that cuts the bytes at any place. Every call gets its
//! response, or is refused and never reaches the server.

use std::collections::{HashMap, VecDeque};

use bytes::{Buf, Bytes};
use http2::{Client, Config, ErrorCode, Event, Field, Name, Request, Server, StreamId, Unopened};
use proptest::{collection::vec, prelude::*};

/// A call: the lengths of both bodies, and how it ends.
#[derive(Clone, Copy, Debug)]
struct Call {
    request_len: usize,
    response_len: usize,
    outcome: Outcome,
    /// Both sides return the windows themselves.
    holds_window: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Completed,
    /// The response consists of headers only.
    TrailersOnly,
    /// The server responds before it has read the request.
    BeforeRequestEnd,
    ResetByServer,
    /// The client cancels the call when it has the response's headers.
    Canceled,
}

#[derive(Clone, Debug)]
struct Scenario {
    calls: Vec<Call>,
    client: Config,
    server: Config,
    /// How many bytes are transferred at a time, in each direction.
    cuts: Vec<usize>,
    /// The iteration in which the server starts a graceful drain.
    drain: Option<usize>,
}

fn any_config() -> impl Strategy<Value = Config> {
    let window = prop_oneof![1u32..100, 1000u32..65_535, Just(1u32 << 20)];
    (window, 65_535u32..200_000, 16_384u32..40_000, 0u32..5000, 1usize..300_000, 1u32..6).prop_map(
        |(window, connection, frame, table, mark, streams)| Config {
            // The clock does not advance in this test.
            linger_ms: 0,
            max_concurrent_streams: if streams == 5 { u32::MAX } else { streams },
            initial_window: window,
            connection_window: connection,
            max_frame_size: frame,
            header_table_size: table,
            output_mark: mark,
            writable_mark: 1000,
            // One-byte windows cause an update per byte, which the budget would reject.
            idle_frame_burst: u32::MAX,
            ..Config::default()
        },
    )
}

fn any_scenario() -> impl Strategy<Value = Scenario> {
    let length = || prop_oneof![Just(0usize), 1usize..300, 1usize..20_000, 60_000usize..120_000];
    let outcome = prop_oneof![
        6 => Just(Outcome::Completed),
        1 => Just(Outcome::TrailersOnly),
        1 => Just(Outcome::BeforeRequestEnd),
        1 => Just(Outcome::ResetByServer),
        1 => Just(Outcome::Canceled),
    ];
    let call = (length(), length(), outcome, any::<bool>()).prop_map(
        |(sent, length, outcome, holds_window)| Call {
            request_len: sent,
            response_len: length,
            outcome,
            holds_window,
        },
    );
    let cuts = prop_oneof![vec(1usize..40, 1..8), vec(1usize..40_000, 1..8), Just(vec![1 << 20]),];
    let drain = prop::option::weighted(0.3, 0usize..60);
    (vec(call, 1..14), any_config(), any_config(), cuts, drain).prop_map(
        |(mut calls, client, server, cuts, drain)| {
            // With a window of a few bytes, every few bytes are a frame, and each small chunk takes
            // an iteration. So the bodies are kept short.
            let cut = cuts.iter().sum::<usize>() / cuts.len();
            for call in &mut calls {
                call.request_len =
                    call.request_len.min(server.initial_window as usize * 200).min(cut * 500);
                call.response_len =
                    call.response_len.min(client.initial_window as usize * 200).min(cut * 500);
            }
            Scenario { calls, client, server, cuts, drain }
        },
    )
}

fn body(length: usize) -> Vec<u8> {
    (0..length).map(|index| (index % 251) as u8).collect()
}

const TRAILER: Field<'static> = Field::indexed("grpc-status", b"0");

/// What the server has seen of a request, or the client of a response.
#[derive(Debug)]
struct ReceivedMessage {
    number: usize,
    received: Vec<u8>,
}

struct Pair {
    scenario: Scenario,
    client: Client,
    server: Server,
    waiting: VecDeque<usize>,
    client_calls: HashMap<StreamId, ReceivedMessage>,
    server_calls: HashMap<StreamId, ReceivedMessage>,
    /// For each call: how often it reached the server, how often it ended for the client, and how
    /// often it was refused.
    arrival_counts: Vec<usize>,
    end_counts: Vec<usize>,
    refused_counts: Vec<usize>,
}

impl Pair {
    fn new(scenario: Scenario) -> Self {
        let count = scenario.calls.len();
        Self {
            client: Client::new(&scenario.client),
            server: Server::new(&scenario.server),
            waiting: (0..count).collect(),
            client_calls: HashMap::new(),
            server_calls: HashMap::new(),
            arrival_counts: vec![0; count],
            end_counts: vec![0; count],
            refused_counts: vec![0; count],
            scenario,
        }
    }

    fn open_waiting(&mut self) {
        while let Some(number) = self.waiting.pop_front() {
            let call = self.scenario.calls[number];
            let path = format!("/{number}");
            let request = Request {
                method: "POST",
                scheme: "http",
                authority: "pipe",
                path: &path,
                fields: &[Field::indexed("te", b"trailers"), Field::literal("x", b"\xff y")],
            };
            match self.client.open(&request, call.request_len == 0) {
                Ok(stream) => {
                    assert!(self.client.is_unsent(stream));
                    if call.holds_window {
                        self.client.hold_window(stream);
                    }
                    let complete = Bytes::from(body(call.request_len));
                    let third = complete.slice(..complete.len() / 3);
                    if call.request_len > 0 {
                        self.client.send_data(stream, &third, false);
                        self.client.send_bytes(stream, [complete.slice(third.len()..)], true);
                    }
                    self.client_calls
                        .insert(stream, ReceivedMessage { number, received: Vec::new() });
                }
                Err(Unopened::Full) => {
                    self.waiting.push_front(number);
                    return;
                }
                Err(Unopened::Ending) => self.refused_counts[number] += 1,
            }
        }
    }

    fn respond(&mut self, stream: StreamId) {
        let Some(message) = self.server_calls.get(&stream) else { return };
        let call = self.scenario.calls[message.number];
        if call.outcome != Outcome::BeforeRequestEnd {
            assert_eq!(message.received, body(call.request_len));
        }
        let fields = [Field::indexed("content-type", b"application/grpc")];
        self.server.send_headers(stream, 200, &fields, call.outcome == Outcome::TrailersOnly);
        match call.outcome {
            Outcome::TrailersOnly => {}
            Outcome::ResetByServer => self.server.reset(stream, ErrorCode(99)),
            Outcome::Completed | Outcome::BeforeRequestEnd | Outcome::Canceled => {
                self.server.send_bytes(stream, [Bytes::from(body(call.response_len))], false);
                self.server.send_trailers(stream, &[TRAILER]);
            }
        }
        self.server_calls.remove(&stream);
    }

    fn serve(&mut self, mut input: &[u8]) {
        enum NextStep {
            Nothing,
            Respond(StreamId),
            Hold(StreamId),
            Release(StreamId, usize),
        }
        loop {
            let event = self.server.receive(0, &mut input).expect("our client keeps to the rules");
            let next_step = match event {
                None => return,
                Some(Event::Headers { stream, head, end }) => {
                    assert_eq!((head.method(), head.authority()), (&b"POST"[..], &b"pipe"[..]));
                    assert_eq!(head.get(Name::Te), Some(&b"trailers"[..]));
                    assert_eq!(head.find("x"), Some(&b"\xff y"[..]));
                    let path = std::str::from_utf8(head.path()).expect("ascii");
                    let number: usize = path.trim_start_matches('/').parse().expect("a number");
                    self.arrival_counts[number] += 1;
                    self.server_calls
                        .insert(stream, ReceivedMessage { number, received: Vec::new() });
                    let call = self.scenario.calls[number];
                    match call.outcome {
                        _ if end => NextStep::Respond(stream),
                        Outcome::BeforeRequestEnd => NextStep::Respond(stream),
                        _ if call.holds_window => NextStep::Hold(stream),
                        _ => NextStep::Nothing,
                    }
                }
                Some(Event::Data { stream, data, end }) => match self.server_calls.get_mut(&stream)
                {
                    Some(message) => {
                        message.received.extend(data);
                        let holds_window = self.scenario.calls[message.number].holds_window;
                        match end {
                            true => NextStep::Respond(stream),
                            false if holds_window => NextStep::Release(stream, data.len()),
                            false => NextStep::Nothing,
                        }
                    }
                    None => NextStep::Nothing,
                },
                Some(Event::Reset { stream, by_peer, .. }) => {
                    assert!(by_peer, "our client breaks no rule");
                    self.server_calls.remove(&stream);
                    NextStep::Nothing
                }
                Some(_) => NextStep::Nothing,
            };
            match next_step {
                NextStep::Nothing => {}
                NextStep::Respond(stream) => self.respond(stream),
                NextStep::Hold(stream) => self.server.hold_window(stream),
                NextStep::Release(stream, bytes) => self.server.release(stream, bytes),
            }
        }
    }

    fn take_responses(&mut self, mut input: &[u8]) {
        enum NextStep {
            Nothing,
            Cancel(StreamId),
            Release(StreamId, usize),
        }
        loop {
            let event = self.client.receive(0, &mut input).expect("our server keeps to the rules");
            let next_step = match event {
                None => return,
                Some(Event::Headers { stream, head, end }) => {
                    assert_eq!(head.status(), 200);
                    let number = self.client_calls[&stream].number;
                    let outcome = self.scenario.calls[number].outcome;
                    assert_eq!(end, outcome == Outcome::TrailersOnly);
                    if end {
                        self.end_counts[number] += 1;
                        self.client_calls.remove(&stream);
                    }
                    if outcome == Outcome::Canceled {
                        NextStep::Cancel(stream)
                    } else {
                        NextStep::Nothing
                    }
                }
                Some(Event::Data { stream, data, end }) => {
                    assert!(!end, "the trailers are the end");
                    let message = self.client_calls.get_mut(&stream).expect("a call that goes on");
                    message.received.extend(data);
                    match self.scenario.calls[message.number].holds_window {
                        true => NextStep::Release(stream, data.len()),
                        false => NextStep::Nothing,
                    }
                }
                Some(Event::Trailers { stream, trailers }) => {
                    let message = self.client_calls.remove(&stream).expect("a call that goes on");
                    assert_eq!(trailers.get(Name::GrpcStatus), Some(&b"0"[..]));
                    assert_eq!(
                        message.received,
                        body(self.scenario.calls[message.number].response_len)
                    );
                    self.end_counts[message.number] += 1;
                    NextStep::Nothing
                }
                Some(Event::Reset { stream, code, by_peer }) => {
                    assert!(by_peer, "our server breaks no rule");
                    let message = self.client_calls.remove(&stream).expect("a call that goes on");
                    match code {
                        ErrorCode::REFUSED_STREAM => self.waiting.push_back(message.number),
                        _ => {
                            assert_eq!(
                                self.scenario.calls[message.number].outcome,
                                Outcome::ResetByServer
                            );
                            self.end_counts[message.number] += 1;
                        }
                    }
                    NextStep::Nothing
                }
                Some(_) => NextStep::Nothing,
            };
            match next_step {
                NextStep::Nothing => {}
                NextStep::Cancel(stream) => {
                    self.client.reset(stream, ErrorCode::CANCEL);
                    let message = self.client_calls.remove(&stream).expect("it was asked");
                    self.end_counts[message.number] += 1;
                }
                NextStep::Release(stream, bytes) => self.client.release(stream, bytes),
            }
        }
    }

    fn run_scenario(mut self) {
        let cuts = self.scenario.cuts.clone();
        let mut exchange = 0;
        for cut in cuts.iter().cycle() {
            if self.scenario.drain == Some(exchange) {
                self.server.drain();
            }
            exchange += 1;
            assert!(exchange < 2_000_000, "it comes to an end");
            self.open_waiting();
            let part = take_bytes(self.client.output(), *cut);
            self.serve(&part);
            let back = take_bytes(self.server.output(), *cut);
            self.take_responses(&back);
            if part.is_empty() && back.is_empty() && self.waiting.is_empty() {
                break;
            }
        }
        assert!(self.client_calls.is_empty() && self.server_calls.is_empty());
        assert_eq!((self.client.open_streams(), self.client.unsent_total()), (0, 0));
        assert_eq!((self.server.open_streams(), self.server.unsent_total()), (0, 0));
        for number in 0..self.scenario.calls.len() {
            let counts =
                [self.arrival_counts[number], self.end_counts[number], self.refused_counts[number]];
            assert!(matches!(counts, [1, 1, 0] | [0, 0, 1]), "call {number}: {counts:?}");
        }
        if self.scenario.drain.is_none() {
            assert_eq!(self.refused_counts.iter().sum::<usize>(), 0);
        }
    }
}

fn take_bytes(output: &mut http2::Output, max_len: usize) -> Vec<u8> {
    let count = output.remaining().min(max_len);
    output.copy_to_bytes(count).to_vec()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(150))]

    #[test]
    fn every_call_completes_or_never_reaches_the_server(scenario in any_scenario()) {
        Pair::new(scenario).run_scenario();
    }
}
