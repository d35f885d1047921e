use std::io::{Read as _, Write as _};

use api::etcdserverpb as pb;
use bytes::Bytes;
use testkit::kv;

use crate::client::{Client, PUT, RANGE, WATCH, frame, frames, serializable_get};
use crate::member::{Member, NEVER, limits, read_until_closed};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const SETTINGS: &[u8] = b"\0\0\0\x04\0\0\0\0\0";

async fn assert_serves(member: &Member) {
    let client = Client::connect(member.address).await;
    assert_eq!(client.call(RANGE, &serializable_get()).await.code, 0);
}

/// The code and the text of the first GOAWAY in what a server has written.
fn go_away(bytes: &[u8]) -> Option<(u32, String)> {
    let payload = frames(bytes).find(|frame| frame.kind == 7)?.payload;
    let code = u32::from_be_bytes(payload[4..8].try_into().ok()?);
    Some((code, String::from_utf8_lossy(&payload[8..]).into_owned()))
}

fn ping() -> Vec<u8> {
    [b"\0\0\x08\x06\0\0\0\0\0".as_slice(), &[7; 8]].concat()
}

#[tokio::test]
async fn too_many_pings_end_the_connection() {
    let member = Member::start();
    let mut socket = member.connect();
    socket.write_all(&[PREFACE, SETTINGS, &ping().repeat(4)].concat()).expect("open");
    let mut bytes = Vec::new();
    socket.read_to_end(&mut bytes).expect("closed in good order");
    assert_eq!(go_away(&bytes), Some((0xb, "too_many_pings".to_owned())));
    assert_serves(&member).await;
}

#[tokio::test]
async fn garbage_ends_its_connection_only() {
    let member = Member::start();
    for garbage in [
        b"\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03".as_slice(),
        b"GARBAGE\r\n\r\n",
        &[0; 1000],
        b"PRI * HTTP/2.0\r\n\r\nXX\r\n\r\n",
    ] {
        let mut socket = member.connect();
        socket.write_all(garbage).expect("open");
        socket.shutdown(std::net::Shutdown::Write).expect("open");
        read_until_closed(socket);
    }
    let mut socket = member.connect();
    socket.write_all(&[PREFACE, b"\xff\xff\xff\0\0\0\0\0\0garbage"].concat()).expect("open");
    let mut bytes = Vec::new();
    socket.read_to_end(&mut bytes).expect("closed in good order");
    assert!(go_away(&bytes).is_some());
    assert_serves(&member).await;
}

#[tokio::test]
async fn idle_connections_cost_nobody_anything() {
    let member = Member::start();
    let partial: Vec<_> = (0..300)
        .map(|n| {
            let mut socket = member.connect();
            socket.write_all(&PREFACE[..n % PREFACE.len()]).expect("open");
            socket
        })
        .collect();
    let mut idle = Vec::new();
    for _ in 0..100 {
        idle.push(Client::connect(member.address).await);
    }
    assert_serves(&member).await;
    drop(partial);
    assert_eq!(idle[99].call(RANGE, &serializable_get()).await.code, 0);
}

#[tokio::test]
async fn streams_that_are_opened_and_left() {
    let (_member, client) = Member::start_with_client().await;
    let mut open_calls = Vec::new();
    for n in 0..2000 {
        let mut call = client.open(RANGE, &[]).await;
        // Sends half of a frame's prefix, or half of a message.
        let half: &'static [u8] = if n % 2 == 0 { b"\0\0" } else { b"\0\0\0\0\x09abc" };
        call.send_bytes(Bytes::from_static(half), false);
        open_calls.push(call);
    }
    assert_eq!(client.call(RANGE, &serializable_get()).await.code, 0);
    for call in open_calls {
        call.reset();
    }
    assert_eq!(client.call(RANGE, &serializable_get()).await.code, 0);
}

#[tokio::test]
async fn the_number_of_streams_is_limited() {
    let (_member, client) =
        Member::with_client(rpc::Limits { max_concurrent_streams: 10, ..limits() }).await;
    assert_eq!(client.call(RANGE, &serializable_get()).await.code, 0);
    let mut open = Vec::new();
    for _ in 0..10 {
        open.push(client.open(RANGE, &[]).await);
    }
    // The client holds back the eleventh call until one of the ten ends.
    let eleventh = tokio::spawn({
        let client = client.clone();
        async move { client.call(RANGE, &serializable_get()).await.code }
    });
    tokio::task::yield_now().await;
    assert!(!eleventh.is_finished());
    open.pop().expect("open").reset();
    assert_eq!(eleventh.await.expect("no panic"), 0);
}

#[tokio::test]
async fn a_client_that_does_not_read_gets_its_responses_later() {
    let (member, writer) = Member::start_with_client().await;
    let value = vec![b'x'; 1 << 20];
    writer.put("k", &value).await;
    let slow = Client::connect(member.address).await;
    let mut calls = Vec::new();
    for n in 0..80 {
        let get = pb::RangeRequest { serializable: n % 2 == 0, ..kv::range("k", "") };
        calls.push(slow.start(RANGE, &[], frame(&get)).await);
    }
    assert_serves(&member).await;
    // All responses are read at the same time, because unread data on one stream uses up the
    // connection's window.
    let responses: Vec<_> = calls.into_iter().map(|call| tokio::spawn(call.result())).collect();
    for reply in responses {
        let response: pb::RangeResponse = reply.await.expect("no panic").ok();
        assert_eq!(response.kvs[0].value, value);
    }
}

#[tokio::test]
async fn a_message_in_one_byte_chunks() {
    let (_member, client) = Member::start_with_client().await;
    let mut call = client.open(RANGE, &[]).await;
    for byte in frame(&serializable_get()) {
        call.send_bytes(vec![byte].into(), false);
        tokio::task::yield_now().await;
    }
    call.half_close();
    assert_eq!(call.result().await.code, 0);
}

#[tokio::test]
async fn rapid_resets_are_survived() {
    let (member, client) = Member::start_with_client().await;
    for _ in 0..3000 {
        let mut call = client.open(RANGE, &[]).await;
        call.send(&serializable_get());
        call.reset();
    }
    assert_serves(&member).await;
}

#[tokio::test]
async fn a_connection_that_vanishes_leaves_nothing_behind() {
    let member = Member::with_limits(rpc::Limits { drain_timeout: NEVER, ..limits() });
    member.mock.pause();
    for _ in 0..10 {
        let client = Client::connect(member.address).await;
        let mut watch = client.open(WATCH, &[]).await;
        watch.send(&pb::WatchRequest::default());
        let mut put = client.open(PUT, &[]).await;
        put.send(&kv::put("a", ""));
    }
    member.mock.resume();
    assert_serves(&member).await;
    // Without open calls the reactor ends at once, without waiting for the drain timeout.
    member.join().await;
}
