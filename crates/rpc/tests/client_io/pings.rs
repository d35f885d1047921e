//! Tests when a ping is acknowledged that arrives together with a request.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;

use testkit::kv;

use crate::client::{PREFACE, PUT, frames, raw_call};
use crate::member::{Member, limits};

const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const ACK: u8 = 1;

/// A ping and a complete put in one write, as grpc-go sends them.
fn ping_and_put() -> Vec<u8> {
    let put = kv::put("k", "");
    let mut bytes = vec![0, 0, 8, PING, 0, 0, 0, 0, 0, 7, 7, 7, 7, 7, 7, 7, 7];
    bytes.extend(raw_call(1, PUT, &put));
    bytes
}

/// Opens a connection after the exchange of settings. Each read returns one write.
fn open(member: &Member) -> UnixStream {
    let mut socket = member.connect_seqpacket();
    socket.write_all(PREFACE).expect("open");
    let mut bytes = Vec::new();
    while !kinds(&bytes).contains(&(SETTINGS, ACK)) {
        read(&mut socket, &mut bytes);
    }
    socket
}

fn read(socket: &mut UnixStream, bytes: &mut Vec<u8>) {
    let mut buffer = [0; 4096];
    let read = socket.read(&mut buffer).expect("an answer");
    assert!(read > 0, "closed behind {bytes:?}");
    bytes.extend_from_slice(&buffer[..read]);
}

/// The kind and the flags of each complete frame.
fn kinds(bytes: &[u8]) -> Vec<(u8, u8)> {
    frames(bytes).map(|frame| (frame.kind, frame.flags)).collect()
}

#[test]
fn a_ping_is_answered_with_the_request_beside_it() {
    // The acknowledgement would not wait for the response beyond the reactor's next tick.
    let member = Member::with_stopped_clock(limits());
    let mut socket = open(&member);
    socket.write_all(&ping_and_put()).expect("open");
    let mut bytes = Vec::new();
    read(&mut socket, &mut bytes);
    let kinds = kinds(&bytes);
    assert!(matches!(kinds[..], [(PING, ACK), (HEADERS, _), ..]), "{kinds:?}");
}

#[test]
fn a_ping_is_answered_though_the_request_beside_it_waits() {
    let member = Member::start();
    let mut socket = open(&member);
    member.mock.pause();
    socket.write_all(&ping_and_put()).expect("open");
    let mut bytes = Vec::new();
    read(&mut socket, &mut bytes);
    assert_eq!(kinds(&bytes), [(PING, ACK)]);
    member.mock.resume();
    while !kinds(&bytes).iter().any(|kind| kind.0 == HEADERS) {
        read(&mut socket, &mut bytes);
    }
}
