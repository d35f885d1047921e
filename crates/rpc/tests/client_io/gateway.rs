//! Tests of the JSON gateway over real sockets.

use std::io::{BufRead as _, BufReader, ErrorKind, Write as _};
use std::net::TcpStream;

use testkit::{eventually, http_with};

use crate::member::Member;

fn post(path: &str, body: &str) -> String {
    let len = body.len();
    format!("POST {path} HTTP/1.1\r\nHost: etcd\r\nContent-Length: {len}\r\n\r\n{body}")
}

/// Posts a request, and returns status and body of the response.
fn send_request(member: &Member, path: &str, body: &str) -> String {
    let (status, body) = http_with(member.address, &format!("POST {path}"), "", body);
    format!("{status} {body}")
}

#[test]
fn requests_are_calls() {
    let member = Member::start();
    assert_eq!(
        send_request(&member, "/v3/kv/put", r#"{"key":"Zm9v","value":"YmFy"}"#),
        r#"200 {"header":{"cluster_id":"7","member_id":"1","revision":"2","raft_term":"2"}}"#
    );
    let found = send_request(&member, "/v3beta/kv/range", r#"{"key":"Zm9v","unknown":[]}"#);
    assert!(found.contains(r#""kvs":[{"key":"Zm9v","create_revision":"2""#), "{found}");
    assert_eq!(
        send_request(&member, "/v3/kv/range", ""),
        r#"400 {"code":3,"message":"etcdserver: key is not provided"}"#
    );
    assert_eq!(
        send_request(&member, "/v3/nothing", "{}"),
        r#"404 {"code":5,"message":"Not Found"}"#
    );
    assert_eq!(
        send_request(&member, "/v3/watch", "{"),
        r#"400 {"code":3,"message":"Failed to decode request: unexpected EOF"}"#
    );
    assert_eq!(send_request(&member, "/v3/election/resign", "{}").split(' ').next(), Some("500"));
}

#[test]
fn a_long_list_comes_in_chunks_and_is_complete() {
    const KEYS: usize = 300;
    let member = Member::start();
    // Short key-value pairs are copied into the response, and long ones are spliced in.
    let value = |number: usize| "dnZ2".repeat(if number.is_multiple_of(7) { 2000 } else { 300 });
    for number in 0..KEYS {
        let put = format!(r#"{{"key":"a{number:03}","value":"{}"}}"#, value(number));
        assert!(send_request(&member, "/v3/kv/put", &put).starts_with("200 "));
    }
    let response = send_request(&member, "/v3/kv/range", r#"{"key":"AA==","range_end":"AA=="}"#);
    let lines = response.strip_prefix("200 ").expect("success").split("\r\n");
    let chunks: Vec<_> = lines.skip(1).step_by(2).filter(|chunk| !chunk.is_empty()).collect();
    assert!(chunks.len() > 2, "{} chunks", chunks.len());
    let list: serde_json::Value = serde_json::from_str(&chunks.concat()).expect("JSON");
    assert_eq!(list["count"], KEYS.to_string());
    let records = list["kvs"].as_array().expect("rows");
    assert_eq!(records.len(), KEYS);
    for (number, record) in records.iter().enumerate() {
        assert_eq!(record["key"], format!("a{number:03}"));
        assert_eq!(record["value"], value(number));
    }
}

#[test]
fn a_value_without_end_is_rejected() {
    let member = Member::start();
    let mut socket = member.connect();
    let head = "POST /v3/kv/put HTTP/1.1\r\nHost: etcd\r\nTransfer-Encoding: chunked\r\n\r\n";
    socket.write_all(head.as_bytes()).expect("open");
    socket.write_all(b"2\r\n{\"\r\n").expect("open");
    let chunk = format!("10000\r\n{}\r\n", "a".repeat(0x10000));
    let mut sent = 0;
    while sent < 1 << 30 {
        match socket.write(chunk.as_bytes()) {
            Ok(written) => sent += written,
            Err(error) => {
                let kind = error.kind();
                assert!(
                    matches!(kind, ErrorKind::BrokenPipe | ErrorKind::ConnectionReset),
                    "{kind}"
                );
                break;
            }
        }
    }
    assert!(sent < 1 << 28, "the connection ends when the limit is reached: {sent}");
    assert!(send_request(&member, "/v3/kv/range", r#"{"key":"YQ=="}"#).starts_with("200 "));
}

/// Watches the key `foo`, and returns the lines of the response that follow the creation, without
/// the lengths of chunks.
fn watch(mut socket: &TcpStream) -> impl Iterator<Item = String> {
    let request = post("/v3/watch", r#"{"create_request":{"key":"Zm9v"}}"#);
    socket.write_all(request.as_bytes()).expect("open");
    let lines = BufReader::new(socket).lines().map(|line| line.expect("open"));
    let mut lines = lines.filter(|line| line.starts_with('{'));
    assert!(lines.next().expect("a line").contains(r#""created":true"#));
    lines
}

#[test]
fn a_watch_ends_with_its_client() {
    let member = Member::start();
    let socket = member.connect();
    let mut watch = watch(&socket);
    send_request(&member, "/v3/kv/put", r#"{"key":"Zm9v"}"#);
    let event = watch.next().expect("a line");
    assert!(event.contains(r#""events":[{"kv":{"key":"Zm9v","create_revision":"2""#), "{event}");
    drop(watch);
    assert_eq!(member.mock.watch_streams(), 1);
    drop(socket);
    eventually("the watch stream to close", || member.mock.watch_streams() == 0);
}

#[test]
fn each_message_of_a_stream_is_one_chunk() {
    let member = Member::start();
    let socket = member.connect();
    let mut watch = watch(&socket);
    let values = [1, 400_000, 1, 1, 70_000, 400_000].map(|length| "dnZ2".repeat(length));
    for value in &values {
        send_request(&member, "/v3/kv/put", &format!(r#"{{"key":"Zm9v","value":"{value}"}}"#));
    }
    let mut seen = Vec::new();
    while seen.len() < values.len() {
        // The end of a chunk would end the line.
        let message: serde_json::Value =
            serde_json::from_str(&watch.next().expect("a line")).expect("a whole message");
        let events = message["result"]["events"].as_array().expect("events");
        seen.extend(events.iter().map(|event| event["kv"]["value"].clone()));
    }
    assert!(seen == values);
}

#[test]
fn a_lock_is_cancelled_with_its_client() {
    let member = Member::start();
    for id in [1, 2] {
        send_request(&member, "/v3/lease/grant", &format!(r#"{{"TTL":600,"ID":{id}}}"#));
    }
    let held = send_request(&member, "/v3/lock/lock", r#"{"name":"bA==","lease":1}"#);
    assert!(held.contains(r#""key":"bC8x""#), "{held}");
    let count = |want: &str| {
        let range = r#"{"key":"bC8=","range_end":"bDA=","count_only":true}"#;
        eventually(&format!("{want} keys of the lock"), || {
            send_request(&member, "/v3/kv/range", range).contains(&format!(r#""count":"{want}""#))
        });
    };
    let mut waiter = member.connect();
    let request = post("/v3/lock/lock", r#"{"name":"bA==","lease":2}"#);
    waiter.write_all(request.as_bytes()).expect("open");
    count("2");
    drop(waiter);
    count("1");
}
