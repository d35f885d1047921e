//! Tests that the limits on incomplete requests and unread responses hold for HTTP clients, too,
//! and that others are served meanwhile.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use rpc::Limits;
use testkit::{eventually_async, in_time};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::client::{Client, PUT, RANGE, get};
use crate::member::{Member, NEVER, limits};

/// Four of the eight incomplete requests of a test fit into the limit.
const INCOMPLETE_MAX: usize = 1 << 20;
const REQUEST_BYTES: usize = 220 << 10;
const REJECTION: &str = "too many incomplete requests";
const UPGRADE: &str = "GET /v3/watch HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\
    Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
const LIST: &str = r#"{"key":"AA==","range_end":"AA==","serializable":true}"#;

fn partial_value() -> String {
    format!(r#"{{"key":"{}"#, "A".repeat(REQUEST_BYTES))
}

fn post(path: &str, len: usize, body: &str) -> Vec<u8> {
    let fields = format!("Host: a\r\nConnection: close\r\nContent-Length: {len}");
    format!("POST {path} HTTP/1.1\r\n{fields}\r\n\r\n{body}").into()
}

/// A WebSocket's handshake, and one frame that announces `len` bytes. Its mask changes nothing.
fn websocket(first: u8, len: usize, payload: &str) -> Vec<u8> {
    [UPGRADE.as_bytes(), &[first, 0xff], &(len as u64).to_be_bytes(), &[0; 4], payload.as_bytes()]
        .concat()
}

/// Sends `request`, and returns what arrives until the member closes the connection or sends
/// [`REJECTION`].
async fn exchange(address: SocketAddr, request: Vec<u8>) -> String {
    let mut socket = TcpStream::connect(address).await.expect("the member listens");
    let mut response = Vec::new();
    in_time("the member to end an HTTP request", async {
        // The member may end the request before it is written.
        let _ = socket.write_all(&request).await;
        while !String::from_utf8_lossy(&response).contains(REJECTION)
            && socket.read_buf(&mut response).await.is_ok_and(|read| read > 0)
        {}
    })
    .await;
    String::from_utf8_lossy(&response).into_owned()
}

async fn expect_large_put(member: &Member) {
    let body = format!(r#"{{"key":"YQ==","value":"{}"}}"#, "A".repeat(2 * REQUEST_BYTES));
    let response = exchange(member.address, post("/v3/kv/put", body.len(), &body)).await;
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
}

#[tokio::test]
async fn incomplete_requests_of_http1_give_way_to_others() {
    let value = partial_value();
    let len = 2 * REQUEST_BYTES;
    let chunked = "POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n";
    let open_object = format!("{{{}", " ".repeat(REQUEST_BYTES));
    let watch = r#"{"create_request":{"key":"YQ=="}}"#;
    for (kind, request, expected) in [
        ("a length", post("/v3/kv/put", len, &value), REJECTION),
        ("chunks", format!("{chunked}{len:x}\r\n{value}").into(), REJECTION),
        ("a stream of responses", post("/v3/election/observe", len, &value), REJECTION),
        ("a stream's first value", post("/v3/lease/keepalive", len, &value), REJECTION),
        ("a stream's later value", post("/v3/watch", len, &format!("{watch}{value}")), REJECTION),
        ("a head", format!("GET /version HTTP/1.1\r\nHost: {value}").into(), ""),
        ("a frame", websocket(0x81, len, &value), REJECTION),
        ("a fragment", websocket(0x01, value.len(), &value), REJECTION),
        ("a message", websocket(0x81, open_object.len(), &open_object), REJECTION),
    ] {
        let member =
            Member::with_limits(Limits { incomplete_bytes_max: INCOMPLETE_MAX, ..limits() });
        let mut clients: JoinSet<_> =
            (0..8).map(|_| exchange(member.address, request.clone())).collect();
        for _ in 0..4 {
            let response = clients.join_next().await.expect("eight").expect("no panic");
            assert!(response.contains(expected), "{kind}: {response}");
        }
        if kind == "a length" {
            expect_large_put(&member).await;
        }
    }
}

#[tokio::test]
async fn grpc_and_the_gateway_share_one_limit() {
    let (member, client) =
        Member::with_client(Limits { incomplete_bytes_max: REQUEST_BYTES + 1000, ..limits() })
            .await;
    let mut older = client.open(PUT, &[]).await;
    older.send_bytes([b"\0\0\x1f\xff\xff", &[b'x'; 16_000][..]].concat().into(), false);
    // When this is answered, the member has begun to read the older call.
    assert_eq!(client.call(RANGE, &get()).await.code, 0);
    let _newer =
        tokio::spawn(exchange(member.address, post("/v3/kv/put", 1 << 20, &partial_value())));
    assert_eq!(older.result().await.error(), format!("8 {REJECTION}"));
}

/// Opens an HTTP/2 connection with TLS, on which the gateway is served.
async fn connect_http2(member: &Member) -> SendRequest<Bytes> {
    let (send, connection) =
        h2::client::handshake(member.connect_with_tls().await).await.expect("HTTP/2");
    tokio::spawn(connection);
    send
}

async fn send_http2(
    client: &SendRequest<Bytes>,
    path: &str,
    body: String,
    end: bool,
) -> (ResponseFuture, h2::SendStream<Bytes>) {
    let request = http::Request::post(format!("https://a{path}")).body(()).expect("a request");
    let mut client = in_time("a free stream", client.clone().ready()).await.expect("open");
    let (response, mut stream) = client.send_request(request, false).expect("a stream");
    stream.send_data(body.into(), end).expect("open");
    (response, stream)
}

/// Waits for the headers of a response.
async fn head(response: ResponseFuture) -> http::Response<h2::RecvStream> {
    in_time("the headers of a response", response).await.expect("an answer")
}

#[tokio::test]
async fn incomplete_requests_of_http2_give_way_to_others() {
    let member = Member::with_limits(Limits { incomplete_bytes_max: INCOMPLETE_MAX, ..limits() });
    let client = connect_http2(&member).await;
    let mut requests = JoinSet::new();
    for path in ["/v3/kv/put", "/v3/watch"].repeat(4) {
        let (response, stream) = send_http2(&client, path, partial_value(), false).await;
        requests.spawn(async move { (head(response).await.status(), stream) });
    }
    for _ in 0..4 {
        assert_eq!(requests.join_next().await.expect("eight").expect("no panic").0, 429);
    }
    let (response, _) = send_http2(&client, "/v3/kv/put", partial_value() + "\"}", true).await;
    assert_eq!(head(response).await.status(), 200);
}

/// Starts a member with a stopped clock, whose list is larger than its memory for responses.
async fn short_of_memory() -> Member {
    let member = Member::with_stopped_clock(Limits {
        unwritten_bytes_max: 512 << 10,
        stall_timeout: Duration::ZERO,
        ..limits()
    });
    Client::connect(member.address).await.put("k0", vec![b'x'; 1 << 20]).await;
    member
}

#[tokio::test]
async fn a_response_that_is_not_read_is_cancelled_when_memory_is_short() {
    let member = short_of_memory().await;
    let (response, _) =
        send_http2(&connect_http2(&member).await, "/v3/kv/range", LIST.into(), true).await;
    // The client opens its window no further. The member ends the stream, or the whole connection.
    let mut body = head(response).await.into_body();
    // With a running clock, the member could have done so before it has sent the headers.
    member.start_clock().await;
    while in_time("a reset", body.data()).await.expect("the response is not complete").is_ok() {}
    drop(body);

    let member = short_of_memory().await;
    let mut socket = member.connect_unix();
    socket.write_all(&post("/v3/kv/range", LIST.len(), LIST)).await.expect("open");
    in_time("a response", socket.read_exact(&mut [0; 4])).await.expect("open");
    member.start_clock().await;
    // The connection that has filled the store closes, too.
    eventually_async("all connections to close", async || member.connections() == 0).await;
    let mut reply = Vec::new();
    let _ = in_time("the end of the response", socket.read_to_end(&mut reply)).await;
    assert!(reply.len() < 1 << 20, "{} bytes", reply.len());
}

#[tokio::test]
async fn events_delayed_by_backpressure_arrive_in_order() {
    let member = Member::start();
    let watch = r#"{"create_request":{"key":"aw==","range_end":"bA=="}}"#;
    let mut socket = member.connect_unix();
    socket.write_all(&post("/v3/watch", watch.len(), watch)).await.expect("open");
    in_time("the watch to be created", socket.read_exact(&mut [0; 4])).await.expect("open");
    let client = Client::connect(member.address).await;
    for _ in 0..40 {
        client.put("k", vec![0; 50_000]).await;
    }
    let mut lines = BufReader::new(socket).lines();
    let mut versions = Vec::new();
    while versions.len() < 40 {
        let line = in_time("an event", lines.next_line()).await.expect("open").expect("a line");
        let found = line.split(r#""version":""#).skip(1).filter_map(|rest| rest.split('"').next());
        versions.extend(found.map(|version| version.parse::<usize>().expect("a number")));
    }
    assert_eq!(versions, Vec::from_iter(1..=40));
}

#[tokio::test]
async fn many_reads_on_one_connection_of_http2_share_its_permits() {
    let member = Member::start();
    let client = connect_http2(&member).await;
    let mut responses = Vec::new();
    for _ in 0..100 {
        responses.push(send_http2(&client, "/v3/kv/range", LIST.into(), true).await.0);
    }
    for response in responses {
        assert_eq!(head(response).await.status(), 200);
    }
}

#[tokio::test]
async fn a_client_may_wait_for_all_headers_before_it_reads_a_body() {
    let member = Member::start();
    Client::connect(member.address).await.put("k", vec![b'x'; 400 << 10]).await;
    let client = connect_http2(&member).await;
    let mut responses = Vec::new();
    let mut unread = Vec::new();
    for _ in 0..40 {
        responses.push(send_http2(&client, "/v3/kv/range", LIST.into(), true).await.0);
    }
    for response in responses {
        unread.push(head(response).await);
    }
    assert!(unread.iter().all(|response| response.status() == 200));
}

#[tokio::test]
async fn small_reads_and_transactions_do_not_wait_behind_large_lists() {
    // The reactor reads a list of few key-value pairs itself, and leaves one of many to a worker
    // thread.
    let linearizable = LIST.replace("true", "false");
    for (records, row_bytes, list) in [
        (1, 200_000, LIST),
        (200, 1000, LIST),
        (1, 200_000, linearizable.as_str()),
        (200, 1000, linearizable.as_str()),
    ] {
        let member = Member::with_limits(Limits {
            unwritten_bytes_max: 512 << 10,
            stall_timeout: NEVER,
            ..limits()
        });
        let writer = Client::connect(member.address).await;
        for record in 0..records {
            writer.put(format!("k{record}"), vec![b'x'; row_bytes]).await;
        }
        let client = connect_http2(&member).await;
        let mut lists = Vec::new();
        // More than the permits of both kinds.
        for _ in 0..80 {
            lists.push(send_http2(&client, "/v3/kv/range", list.into(), true).await.0);
        }
        let keys = list.replace('}', r#","keys_only":true}"#);
        let txn = format!(r#"{{"success":[{{"request_range":{keys}}}]}}"#);
        for (path, body) in [("/v3/kv/range", keys), ("/v3/kv/txn", txn)] {
            let (response, _) = send_http2(&client, path, body, true).await;
            assert_eq!(head(response).await.status(), 200);
        }
        let readers: JoinSet<_> = lists.into_iter().map(body_bytes).collect();
        assert!(readers.join_all().await.iter().all(|bytes| *bytes > records * row_bytes));
    }
}

/// Reads a response, and returns the length of its body.
async fn body_bytes(response: ResponseFuture) -> usize {
    let mut body = head(response).await.into_body();
    let mut bytes = 0;
    while let Some(data) = in_time("the body of a response", body.data()).await {
        let len = data.expect("data").len();
        body.flow_control().release_capacity(len).expect("open");
        bytes += len;
    }
    bytes
}

#[tokio::test]
async fn serializable_reads_do_not_wait_behind_requests_that_need_a_quorum() {
    let member = Member::start();
    member.mock.pause();
    let client = connect_http2(&member).await;
    let mut waiting = Vec::new();
    let write = r#"{"success":[{"request_put":{"key":"YQ=="}}]}"#;
    for (path, body) in [("/v3/kv/range", r#"{"key":"YQ=="}"#), ("/v3/kv/txn", write)].repeat(20) {
        waiting.push(send_http2(&client, path, body.into(), true).await);
    }
    let read = format!(r#"{{"success":[{{"request_range":{LIST}}}]}}"#);
    for (path, body) in [("/v3/kv/range", LIST), ("/v3/kv/txn", &read)] {
        let (response, _) = send_http2(&client, path, body.into(), true).await;
        assert_eq!(head(response).await.status(), 200);
    }
}

#[tokio::test]
async fn a_burst_on_one_connection_of_http2_waits_for_consensus_together() {
    let member = Member::start();
    member.mock.pause();
    // With a smaller window, `h2` takes many small unread responses for a flood.
    let mut builder = h2::client::Builder::new();
    builder.initial_connection_window_size(16 << 20);
    let socket = member.connect_with_tls().await;
    let (client, connection) = builder.handshake::<_, Bytes>(socket).await.expect("HTTP/2");
    tokio::spawn(connection);
    let get = r#"{"key":"YQ=="}"#;
    let read = format!(r#"{{"success":[{{"request_range":{get}}}]}}"#);
    let write = format!(r#"{{"success":[{{"request_put":{get}}}]}}"#);
    let kinds = [("/v3/kv/range", get), ("/v3/kv/txn", &read), ("/v3/kv/txn", &write)];
    let mut responses = Vec::new();
    for (path, body) in kinds.repeat(200) {
        responses.push(send_http2(&client, path, body.into(), true).await.0);
    }
    // A range without a key reaches its handler after all the others, although consensus has
    // answered none of them.
    let (last, _) = send_http2(&client, "/v3/kv/range", "{}".into(), true).await;
    assert_eq!(head(last).await.status(), 400);
    member.mock.resume();
    let readers: JoinSet<_> = responses.into_iter().map(body_bytes).collect();
    assert!(readers.join_all().await.iter().all(|bytes| *bytes > 0));
    assert_eq!(member.mock.request_counts().0, 200);
}

/// Reads until `text` has arrived.
async fn expect_text(socket: &mut TcpStream, text: &str) {
    let mut response = Vec::new();
    while !String::from_utf8_lossy(&response).contains(text) {
        let read = in_time(text, socket.read_buf(&mut response)).await.expect("open");
        assert!(read > 0, "{}", String::from_utf8_lossy(&response));
    }
}

#[tokio::test]
async fn a_websocket_that_only_keeps_buffers_outlasts_incomplete_requests() {
    let member = Member::with_limits(Limits { incomplete_bytes_max: INCOMPLETE_MAX, ..limits() });
    let watch = format!(r#"{{"create_request":{}{{"key":"aw=="}}}}"#, " ".repeat(70_000));
    let mut socket = TcpStream::connect(member.address).await.expect("the member listens");
    socket.write_all(&websocket(0x81, watch.len(), &watch)).await.expect("open");
    expect_text(&mut socket, "created").await;
    let request = post("/v3/kv/put", 2 * REQUEST_BYTES, &partial_value());
    let mut clients: JoinSet<_> =
        (0..8).map(|_| exchange(member.address, request.clone())).collect();
    assert!(clients.join_next().await.expect("eight").expect("no panic").contains(REJECTION));
    Client::connect(member.address).await.put("k", "").await;
    expect_text(&mut socket, "events").await;
}
