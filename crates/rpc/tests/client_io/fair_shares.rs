//! Tests how much of the member's time and memory stalled clients may use, and that others are
//! served meanwhile.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use api::etcdserverpb as pb;
use bytes::Bytes;
use rpc::Limits;
use testkit::{eventually, eventually_async, kv};

use crate::client::{
    Call, Client, DELETE, PREFACE, PUT, RANGE, frame, put_bytes, raw_call, serializable_get,
};
use crate::member::{Member, limits, read_until_closed};

async fn put(client: &Client, bytes: usize) {
    assert_eq!(client.call(PUT, &put_bytes(bytes)).await.code, 0);
}

/// A call whose message was sent only in part.
async fn partial_call(client: &Client, bytes: usize) -> Call {
    let mut call = client.open(PUT, &[]).await;
    call.send_bytes(Bytes::from_static(b"\0\0\x1f\xff\xff"), false);
    call.send_bytes(vec![b'x'; bytes].into(), false);
    call
}

#[test]
fn a_client_that_sends_no_request_is_disconnected() {
    let handshake_timeout = Duration::from_millis(1500);
    let member = Member::with_limits(Limits { handshake_timeout, ..limits() });
    let prefixes: [&[u8]; 5] = [
        b"",
        b"P",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\x06\x04\0\0\0\0\0\0",
        b"GET /version HTTP/1.1",
    ];
    let sockets: Vec<TcpStream> = prefixes
        .iter()
        .map(|prefix| {
            let mut socket = member.connect();
            socket.write_all(prefix).expect("open");
            socket
        })
        .collect();
    for socket in sockets {
        read_until_closed(socket);
    }
    // The slot of a connection is free only after its socket has closed.
    eventually("the slots of all connections to be free", || member.connections() == 0);
}

#[test]
fn trickling_bytes_does_not_extend_the_timeout() {
    let timeout = Duration::from_millis(1500);
    let member = Member::with_limits(Limits {
        handshake_timeout: timeout,
        header_timeout: timeout,
        ..limits()
    });
    let prefixes: [&[u8]; 2] =
        [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", b"GET /version HTTP/1.1\r\nHost: "];
    for prefix in prefixes {
        let mut socket = member.connect();
        socket.write_all(&prefix[..prefix.len() - 1]).expect("open");
        socket.set_read_timeout(Some(Duration::from_millis(50))).expect("a timeout");
        // Each of these bytes arrives in time.
        eventually("the member to close the connection", || {
            let _ = socket.write_all(&prefix[prefix.len() - 1..]);
            match socket.read(&mut [0; 1024]) {
                Ok(0) => return true,
                Err(err) if err.kind() == std::io::ErrorKind::WouldBlock => {}
                Ok(_) => {}
                Err(_) => return true,
            }
            if prefix[0] == b'P' {
                // Any bytes after the preface would be garbage.
                let _ = socket.read_to_end(&mut Vec::new());
            }
            false
        });
    }
}

#[tokio::test]
async fn incomplete_requests_are_evicted_for_others() {
    const MAX: usize = 4 << 20;
    let member = Member::with_limits(Limits { incomplete_bytes_max: MAX, ..limits() });
    let hostile = Client::connect(member.address).await;
    let honest = Client::connect(member.address).await;
    let mut open_calls = Vec::new();
    for _ in 0..8 {
        open_calls.push(partial_call(&hostile, 900 << 10).await);
    }
    // Four of the eight requests fit into the limit, so the oldest ones are ended.
    for call in open_calls.drain(..4) {
        assert_eq!(call.result().await.error(), "8 too many incomplete requests");
    }
    // The incomplete requests are older than any request of the honest client, so they are ended
    // first.
    for _ in 0..8 {
        put(&honest, 1_000_000).await;
    }
    assert_eq!(honest.call(RANGE, &serializable_get()).await.code, 0);
}

#[tokio::test]
async fn with_too_many_calls_each_connection_has_its_share() {
    let member = Member::with_limits(Limits { calls_max: 100, ..limits() });
    let hostile = Client::connect(member.address).await;
    let honest = Client::connect(member.address).await;
    let mut open_calls = Vec::new();
    for _ in 0..100 {
        open_calls.push(partial_call(&hostile, 1).await);
    }
    // The 101st call is rejected for the connection that already has 100, but not for others.
    let rejected = partial_call(&hostile, 1).await.ended().await;
    assert_eq!(rejected, Some(h2::Reason::REFUSED_STREAM));
    let mut of_honest = Vec::new();
    for _ in 0..50 {
        of_honest.push(partial_call(&honest, 1).await);
    }
    assert_eq!(partial_call(&honest, 1).await.ended().await, Some(h2::Reason::REFUSED_STREAM));
    // The client may send headers before earlier resets.
    of_honest.pop().expect("fifty").reset();
    wait_until_accepted(&honest).await;
    open_calls.into_iter().for_each(Call::reset);
    wait_until_accepted(&hostile).await;
    assert_eq!(hostile.call(RANGE, &serializable_get()).await.code, 0);
}

#[tokio::test]
async fn the_oldest_incomplete_requests_of_all_reactors_are_ended() {
    let mut member = Member::with_limits(Limits { incomplete_bytes_max: 4 << 20, ..limits() });
    let mut open_calls = Vec::new();
    for _ in 0..3 {
        let client = member.connect_to_new_reactor().await;
        assert_eq!(client.call(RANGE, &serializable_get()).await.code, 0);
        for _ in 0..2 {
            open_calls.push(partial_call(&client, 900 << 10).await);
        }
        // When this is answered, the reactor has begun to receive the other calls.
        assert_eq!(client.call(RANGE, &serializable_get()).await.code, 0);
    }
    // No reactor exceeds the limit by itself, and the first one has no further input.
    for call in open_calls.drain(..2) {
        assert_eq!(call.result().await.error(), "8 too many incomplete requests");
    }
}

#[tokio::test]
async fn the_calls_of_all_reactors_count_against_one_limit() {
    let mut member = Member::with_limits(Limits { calls_max: 100, ..limits() });
    let first = member.connect_to_new_reactor().await;
    let second = member.connect_to_new_reactor().await;
    let mut open_calls = Vec::new();
    for _ in 0..90 {
        open_calls.push(partial_call(&first, 1).await);
    }
    assert!(!is_rejected(&first).await, "a connection may use more than the share of its reactor");
    for _ in 0..20 {
        open_calls.push(partial_call(&second, 1).await);
    }
    eventually_async("a call to be rejected", async || is_rejected(&first).await).await;
    assert!(!is_rejected(&second).await, "it has less than its share");
    open_calls.drain(90..).for_each(Call::reset);
    wait_until_accepted(&first).await;
}

#[tokio::test]
async fn the_memory_of_waiting_changes_is_limited() {
    let (member, client) =
        Member::with_client(Limits { proposal_bytes_max: 25_000, ..limits() }).await;

    member.mock.pause();
    let mut calls = Vec::new();
    for bytes in [10_000, 10_000, 10, 10_000] {
        calls.push(client.start(PUT, &[], frame(&put_bytes(bytes))).await);
        assert_eq!(client.call(RANGE, &serializable_get()).await.code, 0);
    }
    let rejected = calls.pop().expect("four").result().await;
    assert_eq!(rejected.error(), "2 etcdserver: too many requests");
    member.mock.resume();
    for call in calls {
        assert_eq!(call.result().await.code, 0);
    }
    assert_eq!(client.call(PUT, &put_bytes(20_000)).await.code, 0);
}

/// Whether a complete call is rejected instead of answered.
async fn is_rejected(client: &Client) -> bool {
    client.start(RANGE, &[], frame(&serializable_get())).await.ended().await.is_some()
}

async fn wait_until_accepted(client: &Client) {
    eventually_async("a call to be accepted", async || !is_rejected(client).await).await;
}

#[tokio::test]
async fn unread_responses_are_evicted_for_others() {
    let member = Member::with_limits(Limits {
        unwritten_bytes_max: 4 << 20,
        stall_timeout: Duration::ZERO,
        ..limits()
    });
    let honest = Client::connect(member.address).await;
    put(&honest, 1 << 20).await;
    // This client has small windows and reads nothing.
    let mut non_reading = member.connect();
    // After the first few calls, the member may close the connection at any time.
    let calls = (1..200).step_by(2).flat_map(|stream| raw_call(stream, RANGE, &serializable_get()));
    non_reading.write_all(&Vec::from_iter(PREFACE.iter().copied().chain(calls))).expect("open");
    for _ in 0..20 {
        let response: pb::RangeResponse = honest.call(RANGE, &serializable_get()).await.ok();
        assert_eq!(response.kvs[0].value.len(), 1 << 20);
    }
    // The unread responses exceed the limit, so its connection is closed and the memory is free
    // again.
    assert!(read_until_closed(non_reading).len() < 1 << 20);
    assert_eq!(honest.call(RANGE, &serializable_get()).await.code, 0);
}

#[tokio::test]
async fn a_client_that_does_not_read_keeps_no_pages_of_the_file() {
    const KEY_COUNT: i64 = 16;
    let (member, client) = Member::with_client(limits()).await;
    for record in 0..KEY_COUNT {
        client.put(format!("k{record}"), vec![b'x'; 1 << 20]).await;
    }
    // The compaction waits until the key-value pairs are in the file.
    compact(&client, 1 + KEY_COUNT).await;
    let all = pb::RangeRequest { range_end: "l".into(), ..serializable_get() };
    let mut non_reading = member.connect();
    non_reading.write_all(PREFACE).expect("open");
    non_reading.write_all(&raw_call(1, RANGE, &all)).expect("open");
    // The client has received as much of its response as its window permits. When another call is
    // answered, that iteration is over.
    non_reading.read_exact(&mut [0; 40_000]).expect("the beginning");
    assert_eq!(client.call(RANGE, &serializable_get()).await.code, 0);
    let delete = kv::delete("k", "l");
    assert_eq!(client.call(DELETE, &delete).await.code, 0);
    compact(&client, 2 + KEY_COUNT).await;
    for more in 1..4 {
        put(&client, 1).await;
        compact(&client, 2 + KEY_COUNT + more).await;
    }
    let status = client.status().await;
    assert!(status.db_size > KEY_COUNT << 20, "{status:?}");
    assert!(status.db_size_in_use < 1 << 20, "{} bytes in use", status.db_size_in_use);
}

async fn compact(client: &Client, revision: i64) {
    let compact = pb::CompactionRequest { revision, physical: true };
    assert_eq!(client.call("/etcdserverpb.KV/Compact", &compact).await.error(), "0 ");
}

/// Worker threads read these lists. Each response has the revision at which it was read.
#[tokio::test]
async fn long_lists_are_read_only_as_fast_as_their_client_takes_them() {
    let member = Member::with_limits(limits());
    let lister = Client::connect(member.address).await;
    let writer = Client::connect(member.address).await;
    for record in 0..200 {
        writer.put(format!("l{record}"), vec![b'x'; 20_000]).await;
    }
    let list = pb::RangeRequest { key: "l".into(), range_end: "m".into(), ..serializable_get() };
    let mut calls = Vec::new();
    for _ in 0..24 {
        calls.push(lister.start(RANGE, &[], frame(&list)).await);
    }
    // Workers take jobs in order, so all lists that were passed to them are begun before these are
    // answered.
    for _ in 0..2 {
        assert_eq!(writer.call(RANGE, &list).await.code, 0);
    }
    put(&writer, 1).await;
    let replies: tokio::task::JoinSet<_> = calls.into_iter().map(Call::result).collect();
    let responses: Vec<pb::RangeResponse> =
        replies.join_all().await.iter().map(|item| item.ok()).collect();
    assert!(responses.iter().all(|response| response.kvs.len() == 200));
    let is_late =
        |response: &&pb::RangeResponse| response.header.is_some_and(|item| item.revision == 202);
    assert!(responses.iter().filter(is_late).count() >= 4);
}
