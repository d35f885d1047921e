//! Responses: order, flow control, fairness, back-pressure, returned windows, and the end of a
//! connection.

use std::io::IoSlice;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use http2::{Account, Config, ErrorCode, Field, StreamId};

use crate::wire::{
    ACK, END_STREAM, Frame, HEADERS, PING, Peer, SETTINGS, call, check, data, frame, parameters,
    reset, window_update,
};

const ONE: StreamId = StreamId(1);
const OK: [Field<'static>; 1] = [Field::indexed("grpc-status", b"0")];

fn peer_with_window(window: u32) -> Peer {
    let mut peer = Peer::new(&Config::default(), &[(4, window)]);
    assert_eq!(peer.feed(&call(1, END_STREAM)), "> headers 1 POST /a END");
    peer
}

#[test]
fn a_small_response_is_three_frames_in_one_write() {
    let mut peer = peer_with_window(65_535);
    peer.server.send_headers(ONE, 200, &[], false);
    peer.server.send_data(ONE, b"abc", false);
    peer.server.send_trailers(ONE, &OK);
    assert!(!peer.server.is_open(ONE));
    assert_eq!(peer.written(), "< HEADERS 1\n< DATA 1 \"abc\"\n< HEADERS 1 END");
    assert!(peer.server.is_idle());
}

#[test]
fn a_response_may_end_with_its_head_or_its_body() {
    let mut peer = peer_with_window(65_535);
    peer.server.send_headers(ONE, 200, &OK, true);
    assert_eq!(peer.written(), "< HEADERS 1 END");
    peer.feed(&call(3, END_STREAM));
    peer.server.send_headers(StreamId(3), 200, &[], false);
    peer.server.send_data(StreamId(3), b"x", true);
    peer.feed(&call(5, END_STREAM));
    peer.server.send_headers(StreamId(5), 200, &[], false);
    peer.server.send_bytes(StreamId(5), [], true);
    assert_eq!(peer.written(), "< HEADERS 3\n< DATA 3 \"x\" END\n< HEADERS 5\n< DATA 5 \"\" END");
}

/// A peer whose stream 1 has its whole response, and whose request may go on for a second.
fn peer_with_early_response() -> Peer {
    let mut peer = Peer::new(&Config { linger_ms: 1000, ..Config::default() }, &[]);
    peer.feed(&call(1, 0));
    peer.server.send_headers(ONE, 200, &OK, true);
    assert_eq!(peer.written(), "< HEADERS 1 END");
    peer
}

fn exchange_at(peer: &mut Peer, now_ms: u64, bytes: &[u8]) -> String {
    peer.now_ms = now_ms;
    peer.exchange(bytes)
}

#[test]
fn a_request_that_continues_after_its_response_is_eventually_reset() {
    let mut peer = peer_with_early_response();
    assert_eq!(exchange_at(&mut peer, 999, &data(1, 0, b"late")), "");
    assert_eq!(exchange_at(&mut peer, 1000, &[]), "< RST_STREAM 1 0");
    assert_eq!(exchange_at(&mut peer, 1001, &data(1, END_STREAM, b"later")), "");
}

#[test]
fn a_request_that_ends_after_its_response_is_not_reset() {
    for end in [data(1, END_STREAM, b"late"), reset(1, 8)] {
        let mut peer = peer_with_early_response();
        assert_eq!((peer.exchange(&end), peer.server.open_streams()), (String::new(), 0));
        assert_eq!(exchange_at(&mut peer, 5000, &[]), "");
    }
}

#[test]
fn protocol_errors_after_a_response_reset_the_stream() {
    let violations = [
        (window_update(1, 0), "< RST_STREAM 1 1"),
        (call(1, 0), "< RST_STREAM 1 1"),
        ([reset(1, 8), data(1, 0, b"late")].concat(), "< RST_STREAM 1 5"),
    ];
    for (violation, response) in violations {
        let mut peer = peer_with_early_response();
        assert_eq!(peer.exchange(&violation), response);
    }
}

#[test]
fn requests_that_continue_after_their_responses_are_limited() {
    let mut peer = Peer::new(&Config { linger_ms: 1000, ..Config::default() }, &[]);
    let calls = (1..400).step_by(2);
    let resets: usize = calls
        .map(|id| {
            peer.feed(&call(id, 0));
            peer.server.send_headers(StreamId(id), 200, &OK, true);
            peer.written().matches("RST_STREAM").count()
        })
        .sum();
    assert_eq!((resets, peer.server.open_streams()), (200 - 64, 64));
}

#[test]
fn sends_to_a_stream_that_is_gone_do_nothing() {
    let mut peer = peer_with_window(65_535);
    peer.feed(&reset(1, 8));
    peer.server.send_headers(ONE, 200, &[], false);
    peer.server.send_data(ONE, b"abc", false);
    peer.server.send_bytes(ONE, [Bytes::from_static(b"abc")], false);
    peer.server.send_trailers(ONE, &OK);
    peer.server.reset(ONE, ErrorCode::CANCEL);
    peer.server.release(ONE, 5);
    assert_eq!((peer.server.unsent(ONE), peer.written().as_str()), (0, ""));
}

#[test]
fn data_waits_for_the_streams_window_and_trailers_for_the_data() {
    let mut peer = peer_with_window(4);
    peer.server.send_headers(ONE, 200, &[], false);
    peer.server.send_data(ONE, b"abcdef", false);
    peer.server.send_data(ONE, b"gh", false);
    peer.server.send_trailers(ONE, &OK);
    assert_eq!(peer.server.unsent(ONE), 4);
    assert!(!peer.server.is_open(ONE), "the answer is complete");
    peer.server.send_data(ONE, b"ignored", false);
    assert_eq!(peer.written(), "< HEADERS 1\n< DATA 1 \"abcd\"");
    assert_eq!(peer.exchange(&window_update(1, 1)), "< DATA 1 \"e\"");
    let rest = "< DATA 1 \"f\"\n< DATA 1 \"gh\"\n< HEADERS 1 END";
    assert_eq!(peer.exchange(&window_update(1, 100)), rest);
    assert_eq!((peer.server.open_streams(), peer.server.unsent_total()), (0, 0));
}

#[test]
fn a_frame_never_has_bytes_of_two_messages() {
    let messages = ["ab", "c", "def", "ghi", "jk"];
    // The window ends at each byte in turn.
    for window in 0..=11 {
        for copies in [false, true] {
            let mut peer = peer_with_window(window);
            peer.server.send_headers(ONE, 200, &[], false);
            let first_len = |bytes: &[u8]| {
                let first = messages.iter().find(|message| bytes.starts_with(message.as_bytes()));
                first.expect("a message").len()
            };
            peer.server.send_messages(ONE, b"abcdef", first_len);
            peer.server.send_bytes(ONE, ["g", "", "hi"].map(Bytes::from), false);
            peer.server.send_bytes(ONE, [Bytes::new()], false);
            peer.server.send_data(ONE, b"jk", true);
            if copies {
                peer.server.own_unwritten([ONE]);
            }
            let mut frames = peer.take();
            peer.feed(&window_update(1, 100));
            frames.extend(peer.take());
            let got: Vec<&[u8]> = frames.iter().skip(1).map(|frame| &frame.payload[..]).collect();
            let mut allowed = window as usize;
            let cut = messages.map(|message| {
                let (before, after) = message.as_bytes().split_at(allowed.min(message.len()));
                allowed -= before.len();
                [before, after]
            });
            let want: Vec<&[u8]> = cut.into_iter().flatten().filter(|p| !p.is_empty()).collect();
            assert_eq!(got, want, "a window of {window}");
            assert_eq!(peer.server.open_streams(), 0);
        }
    }
}

#[test]
fn short_messages_get_as_many_bytes_in_a_turn_as_a_long_one() {
    let mut peer = Peer::new(&Config::default(), &[(4, 0)]);
    for id in [1, 3] {
        peer.feed(&call(id, END_STREAM));
        peer.server.send_headers(StreamId(id), 200, &[], false);
    }
    peer.server.send_messages(ONE, &vec![0; 20_000], |_| 100);
    peer.server.send_data(StreamId(3), &vec![0; 20_000], false);
    peer.feed(&frame(SETTINGS, 0, 0, &parameters(&[(4, 20_000)])));
    let frames: Vec<Frame> = peer.take().into_iter().filter(|frame| frame.kind == 0).collect();
    let turns = frames.chunk_by(|a, b| a.stream == b.stream);
    let bytes: Vec<usize> = turns.map(|turn| turn.iter().map(|f| f.payload.len()).sum()).collect();
    assert_eq!(bytes, [16_300, 16_384, 3700, 3616]);
}

#[test]
fn data_waits_for_the_connections_window() {
    let mut peer = peer_with_window(1 << 20);
    peer.server.send_headers(ONE, 200, &[], false);
    peer.server.send_bytes(ONE, [Bytes::from(vec![b'x'; 65_540])], true);
    let sizes: Vec<usize> = peer.take().iter().map(|frame| frame.payload.len()).collect();
    assert_eq!(sizes.get(1..), Some(&[16_384, 16_384, 16_384, 16_383][..]));
    assert_eq!(peer.exchange(&window_update(0, 3)), "< DATA 1 \"xxx\"");
    assert_eq!(peer.exchange(&window_update(0, 3)), "< DATA 1 \"xx\" END");
}

/// Memory whose owner is reference-counted, so that the test can see whether it is still in use.
struct Borrowed {
    _count: Arc<()>,
    bytes: Vec<u8>,
}

impl AsRef<[u8]> for Borrowed {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[test]
fn borrowed_memory_is_written_without_copying_and_released_on_request() {
    let mut peer = peer_with_window(30_000);
    peer.server.send_headers(ONE, 200, &[], false);
    let count = Arc::new(());
    let body: Vec<u8> = (0..40_000u32).map(|n| (n % 251) as u8).collect();
    let borrowed = Bytes::from_owner(Borrowed { _count: Arc::clone(&count), bytes: body.clone() });
    let index = borrowed.as_ptr();
    peer.server.send_bytes(ONE, [borrowed.slice(..100), borrowed.slice(100..)], false);
    peer.server.send_trailers(ONE, &OK);
    drop(borrowed);
    let output = peer.server.output();
    let mut slices = [IoSlice::new(&[]); 8];
    let filled = output.chunks_vectored(&mut slices);
    let indices: Vec<_> = slices.iter().take(filled).map(|slice| slice.as_ptr()).collect();
    assert!(indices.contains(&index.wrapping_add(100)), "without a copy");
    assert_eq!(Arc::strong_count(&count), 2);
    peer.server.own_unwritten([ONE]);
    assert_eq!((Arc::strong_count(&count), peer.server.unsent(ONE)), (1, 10_000));
    let mut frames = peer.take();
    peer.feed(&window_update(1, 10_000));
    frames.extend(peer.take());
    let got: Vec<u8> =
        frames.iter().filter(|f| f.kind == 0).flat_map(|f| f.payload.iter().copied()).collect();
    assert!(got == body, "the body is as it was");
    assert_eq!(peer.server.open_streams(), 0);
}

#[test]
fn the_initial_window_changes_open_streams_and_may_go_negative() {
    let mut peer = peer_with_window(10);
    peer.server.send_headers(ONE, 200, &[], false);
    peer.server.send_data(ONE, b"0123456789abcdef", true);
    assert_eq!(peer.written(), "< HEADERS 1\n< DATA 1 \"0123456789\"");
    let set = |window| frame(SETTINGS, 0, 0, &parameters(&[(4, window)]));
    assert_eq!(peer.exchange(&set(4)), "< SETTINGS 0 ACK");
    assert_eq!(peer.exchange(&window_update(1, 6)), "", "minus six, plus six");
    assert_eq!(peer.exchange(&set(6)), "< SETTINGS 0 ACK\n< DATA 1 \"ab\"");
    assert_eq!(peer.exchange(&window_update(1, 9)), "< DATA 1 \"cdef\" END");
}

#[test]
fn streams_are_served_round_robin() {
    let mut peer = Peer::new(&Config::default(), &[(4, 1 << 20)]);
    peer.feed(&window_update(0, 2 << 20));
    for id in [1, 3, 5] {
        peer.feed(&call(id, END_STREAM));
    }
    for id in [1, 3, 5] {
        peer.server.send_headers(StreamId(id), 200, &[], false);
        peer.server.send_bytes(StreamId(id), [Bytes::from(vec![0; 400_000])], true);
    }
    let order: Vec<u32> = peer.take().iter().filter(|f| f.kind == 0).map(|f| f.stream).collect();
    // The first stream was alone until the mark was reached; after that, all three have data for 24
    // frames.
    let shared = order.get(17..40).unwrap_or_default();
    assert!(
        shared.windows(3).all(|round| [1, 3, 5].iter().all(|id| round.contains(id))),
        "{order:?}"
    );
    assert_eq!(order.len(), 75, "25 frames each");
}

#[test]
fn the_smallest_mark_still_lets_one_frame_through() {
    let config = Config { output_mark: 0, ..Config::default() };
    let mut peer = Peer::new(&config, &[]);
    peer.feed(&call(1, END_STREAM));
    peer.server.send_headers(ONE, 200, &[], false);
    peer.server.send_data(ONE, b"abc", true);
    assert_eq!(peer.written(), "< HEADERS 1\n< DATA 1 \"abc\" END");
}

/// A peer with wide windows, whose streams 1, 3, 5 and so on have been sent their response headers.
fn peer_with_streams(count: u32) -> Peer {
    let mut peer = Peer::new(&Config::default(), &[(4, 1 << 30)]);
    peer.feed(&window_update(0, 1 << 30));
    for id in (1..2 * count).step_by(2) {
        peer.feed(&call(id, END_STREAM));
        peer.server.send_headers(StreamId(id), 200, &[], false);
    }
    peer
}

/// The bytes of other frames before the last DATA frame of a stream.
fn bytes_ahead_of(stream: u32, frames: &[Frame]) -> usize {
    let last = frames.iter().rposition(|f| f.stream == stream && f.kind == 0).expect("data");
    frames.iter().take(last).filter(|f| f.stream != stream).map(|f| f.payload.len()).sum()
}

#[test]
fn a_small_response_does_not_wait_behind_large_ones_for_long() {
    let large = Bytes::from(vec![0; 200_000]);
    for (others, size) in [(3, 5), (200, 5), (200, 100_000)] {
        let mut peer = peer_with_streams(others + 1);
        for other in 1..=others {
            // The first chunk alone would be short.
            let chunks = [Bytes::from_static(b"head"), large.clone()];
            peer.server.send_bytes(StreamId(2 * other + 1), chunks, true);
        }
        peer.server.send_data(ONE, &vec![0; size], true);
        let ahead = bytes_ahead_of(1, &peer.take());
        assert!(ahead < 300_000 + size, "{ahead} bytes of {others} streams ahead of {size}");
    }
}

#[test]
fn small_responses_leave_half_of_the_connection_to_a_large_one() {
    let mut peer = peer_with_streams(200);
    peer.server.send_bytes(ONE, [Bytes::from(vec![0; 1 << 20])], true);
    for id in (3..400).step_by(2) {
        peer.server.send_data(StreamId(id), &[0; 16_384], true);
    }
    let ahead = bytes_ahead_of(1, &peer.take());
    assert!(ahead <= 1 << 20, "{ahead} bytes ahead");
}

#[test]
fn bodies_never_keep_the_owner_from_reading_but_headers_do() {
    let mut peer = peer_with_streams(1);
    peer.server.send_bytes(ONE, [Bytes::from(vec![0; 10 << 20])], true);
    assert!(peer.server.output().remaining() >= Config::default().output_mark);
    assert!(!peer.server.is_congested());
    for id in (3..201).step_by(2) {
        peer.feed(&call(id, END_STREAM));
        peer.server.send_headers(StreamId(id), 200, &[Field::literal("a", &[b'~'; 1000])], true);
    }
    assert!(peer.server.is_congested());
}

#[test]
fn an_account_counts_its_own_bytes_and_those_of_the_accounts_before_it() {
    let mut peer = Peer::new(&Config::default(), &[(4, 0)]);
    let accounts = [Account::Events, Account::Calls, Account::Bulk];
    for ((id, size), account) in [(1, 1), (3, 10), (5, 100)].into_iter().zip(accounts) {
        peer.feed(&call(id, END_STREAM));
        peer.server.send_headers(StreamId(id), 200, &[], false);
        peer.server.send_data(StreamId(id), &vec![0; size], false);
        peer.server.set_account(StreamId(id), account);
    }
    let unsent = |peer: &Peer| accounts.map(|account| peer.server.unsent_up_to(account));
    assert_eq!(unsent(&peer), [1, 11, 111]);
    peer.exchange(&window_update(5, 40));
    assert_eq!(unsent(&peer), [1, 11, 71]);
    peer.exchange(&reset(1, 8));
    assert_eq!(unsent(&peer), [0, 10, 70]);
}

#[test]
fn a_long_queue_reports_when_it_is_short_again() {
    let config = Config { writable_mark: 10, ..Config::default() };
    let mut peer = Peer::new(&config, &[(4, 0)]);
    peer.feed(&call(1, END_STREAM));
    peer.server.send_headers(ONE, 200, &[], false);
    peer.server.send_data(ONE, &[b'x'; 12], false);
    assert_eq!(peer.written(), "< HEADERS 1");
    assert_eq!(peer.exchange(&window_update(1, 1)), "< DATA 1 \"x\"");
    assert_eq!(peer.feed(&window_update(1, 1)), "");
    assert_eq!(peer.written(), "< DATA 1 \"x\"");
    assert_eq!(peer.feed(&[]), "> writable 1");
    assert_eq!(peer.exchange(&window_update(1, 1)), "< DATA 1 \"x\"", "once");
}

#[test]
fn received_data_is_returned_by_halves_of_the_window() {
    let config = Config { initial_window: 100, connection_window: 65_535, ..Config::default() };
    let mut peer = Peer::new(&config, &[]);
    peer.feed(&call(1, 0));
    peer.feed(&data(1, 0, &[0; 49]));
    assert_eq!(peer.written(), "");
    peer.feed(&data(1, 0, &[0; 1]));
    assert_eq!(peer.written(), "< WINDOW_UPDATE 1 50");
    peer.feed(&data(1, END_STREAM, &[0; 90]));
    assert_eq!(peer.written(), "", "a stream that ended needs no window");
}

#[test]
fn held_data_is_returned_when_released_or_when_the_stream_ends() {
    let config = Config { initial_window: 40_000, connection_window: 65_535, ..Config::default() };
    let mut peer = Peer::new(&config, &[]);
    peer.feed(&call(1, 0));
    peer.server.hold_window(ONE);
    for _ in 0..4 {
        peer.feed(&data(1, 0, &[0; 10_000]));
    }
    assert_eq!(peer.written(), "");
    peer.server.release(ONE, 19_999);
    assert_eq!(peer.written(), "");
    peer.server.release(ONE, 1);
    assert_eq!(peer.written(), "< WINDOW_UPDATE 1 20000");
    peer.server.release(ONE, 1_000_000);
    assert_eq!(peer.written(), "< WINDOW_UPDATE 1 20000\n< WINDOW_UPDATE 0 40000");
    peer.feed(&data(1, 0, &[0; 16_000]));
    peer.feed(&data(1, 0, &[0; 16_000]));
    peer.feed(&data(1, 0, &[0; 1_000]));
    assert_eq!(peer.written(), "");
    assert_eq!(peer.exchange(&reset(1, 8)), "> reset 1 8 by peer\n< WINDOW_UPDATE 0 33000");
}

#[test]
fn discarded_data_is_returned_to_the_connection_window() {
    let config = Config { connection_window: 65_535, ..Config::default() };
    let mut peer = Peer::new(&config, &[]);
    peer.feed(&call(1, 0));
    peer.server.reset(ONE, ErrorCode::CANCEL);
    peer.feed(
        &[data(1, 0, &[0; 16_384]), data(1, 8, &[&[200][..], &[0; 16_383]].concat())].concat(),
    );
    assert_eq!(peer.written(), "< RST_STREAM 1 8\n< WINDOW_UPDATE 0 32768");
}

#[test]
fn a_reset_in_the_middle_of_a_frame_drops_the_rest_of_it() {
    let mut peer = Peer::new(&Config::default(), &[]);
    let bytes = [call(1, 0), data(1, 0, b"abcdef"), call(3, END_STREAM)].concat();
    let (first, second) = bytes.split_at(bytes.len() - call(3, 0).len() - 3);
    assert_eq!(peer.feed(first), "> headers 1 POST /a\n> data 1 \"abc\"");
    peer.server.reset(ONE, ErrorCode::CANCEL);
    assert_eq!(peer.exchange(second), "> headers 3 POST /a END\n< RST_STREAM 1 8");
}

#[test]
fn a_long_head_is_cut_to_the_peers_frame_size() {
    let mut peer = peer_with_window(65_535);
    let value = vec![b'\\'; 40_000];
    peer.server.send_headers(ONE, 200, &[Field::literal("x", &value)], true);
    let frames = peer.take();
    let shape: Vec<(u8, u8, usize)> =
        frames.iter().map(|f| (f.kind, f.flags, f.payload.len())).collect();
    assert_eq!(shape.get(..2), Some(&[(HEADERS, 1, 16_384), (9, 0, 16_384)][..]));
    assert_eq!(shape.get(2).map(|(kind, flags, _)| (*kind, *flags)), Some((9, 4)));
    assert_eq!(shape.len(), 3);
}

#[test]
fn a_graceful_drain() {
    let mut peer = Peer::new(&Config::default(), &[]);
    peer.feed(&call(1, END_STREAM));
    peer.server.drain();
    peer.server.drain();
    let ping = frame(PING, ACK, 0, b"drain\0\0\0");
    assert_eq!(
        peer.written(),
        "< GOAWAY 0 last=2147483647 code=0 \"\"\n< PING 0 \"drain\\0\\0\\0\""
    );
    assert_eq!(peer.exchange(&call(3, END_STREAM)), "> headers 3 POST /a END", "crossed the first");
    assert_eq!(peer.exchange(&ping), "< GOAWAY 0 last=3 code=0 \"\"");
    assert_eq!(peer.exchange(&[call(5, 0), data(5, END_STREAM, b"x")].concat()), "", "ignored");
    assert!(!peer.server.wants_close());
    peer.server.send_headers(ONE, 200, &OK, true);
    peer.server.send_headers(StreamId(3), 200, &OK, true);
    assert_eq!(peer.exchange(&[]), "> drained\n< HEADERS 1 END\n< HEADERS 3 END");
    assert!(peer.server.wants_close());
}

#[test]
fn a_drain_without_a_response_to_its_ping() {
    let mut peer = Peer::new(&Config::default(), &[]);
    peer.server.drain();
    peer.written();
    assert!(!peer.server.wants_close());
    peer.server.drain_now();
    peer.server.drain_now();
    assert_eq!(peer.exchange(&[]), "> drained\n< GOAWAY 0 last=0 code=0 \"\"");
    assert!(peer.server.wants_close());
}

#[test]
fn go_away_ends_all() {
    let mut peer = peer_with_window(0);
    peer.server.send_headers(ONE, 200, &[], false);
    peer.server.send_data(ONE, b"abc", false);
    peer.server.go_away(ErrorCode::ENHANCE_YOUR_CALM, b"too_many_pings");
    peer.server.go_away(ErrorCode::NO_ERROR, b"again");
    assert_eq!(peer.written(), "< HEADERS 1\n< GOAWAY 0 last=1 code=11 \"too_many_pings\"");
    assert_eq!(peer.exchange(&call(3, 0)), "");
    assert!(peer.server.wants_close() && peer.server.is_idle());
}

#[test]
fn values_cannot_smuggle_control_bytes() {
    let mut peer = peer_with_window(65_535);
    let fields = [Field::literal("x", b"\\a\r\nb\0\\")];
    peer.server.send_headers(ONE, 200, &fields, true);
    let payload =
        peer.take().first().map(|frame: &Frame| frame.payload.clone()).unwrap_or_default();
    assert!(payload.ends_with(b"\\a  b \\"), "{payload:?}");
}

#[test]
fn a_local_ping_is_acknowledged() {
    let mut peer = Peer::new(&Config::default(), &[]);
    peer.server.ping(*b"01234567");
    assert_eq!(peer.written(), "< PING 0 \"01234567\"");
    check(&[frame(PING, ACK, 0, b"01234567")], &["> ping-ack \"01234567\""]);
}
