//! Counts the bytes of large ranges that overtake a small message on the same connection.

use std::collections::BTreeMap;

use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{LeaseKeepAliveRequest, PutRequest, RangeRequest, WatchRequest};
use api::service::{Kind, Rpc};
use http2::{Event, Field, StreamId};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};

use crate::support::{Result, Setup, eventually, method_count, run, start, watch_of};

/// Each range has 100 values of this size. The tests ask for more than a connection may queue.
const VALUE_BYTES: usize = 50_000;
const RANGES: usize = 12;
/// The bytes that may be ahead of a small message: the framed output, the kernel's queues on both sides, and a few frames.
const AHEAD_MAX: usize = 1 << 20;

/// A client that reads only when it is told to, and whose flow control holds nothing back.
struct Connection {
    socket: TcpStream,
    http2: http2::Client,
    /// The bytes of each response that were read.
    received: BTreeMap<StreamId, usize>,
}

impl Connection {
    async fn open(address: &str) -> Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.set_recv_buffer_size(64 << 10)?;
        let socket = socket.connect(address.parse()?).await?;
        let config = http2::Config {
            initial_window: 1 << 30,
            connection_window: 1 << 30,
            ..http2::Config::default()
        };
        Ok(Self { socket, http2: http2::Client::new(&config), received: BTreeMap::new() })
    }

    async fn call(&mut self, rpc: Rpc, request: &impl prost::Message) -> Result<StreamId> {
        let (path, fields) =
            (rpc.method().path, [Field::indexed("content-type", b"application/grpc")]);
        let head = http2::Request {
            method: "POST",
            scheme: "http",
            authority: "a",
            path,
            fields: &fields,
        };
        let stream = self.http2.open(&head, false).map_err(|why| format!("{why:?}"))?;
        let mut frame = Vec::new();
        api::frame::encode_message(&mut frame, request).expect("a small request");
        self.http2.send_data(stream, &frame, rpc.method().kind != Kind::Bidi);
        self.socket.write_all_buf(self.http2.output()).await?;
        Ok(stream)
    }

    /// Reads until each of these streams has got more data, and returns how many bytes that took.
    async fn read_until_news(&mut self, streams: &[StreamId]) -> Result<usize> {
        let before = self.received.clone();
        let (mut buffer, mut total) = (vec![0; 16 << 10], 0);
        while streams.iter().any(|stream| self.received.get(stream) == before.get(stream)) {
            let count = self.socket.read(&mut buffer).await?;
            assert!(count > 0, "the connection has ended");
            total += count;
            let mut input = &buffer[..count];
            while let Some(event) = self.http2.receive(0, &mut input)? {
                if let Event::Data { stream, data, .. } = event {
                    *self.received.entry(stream).or_default() += data.len();
                }
            }
        }
        Ok(total)
    }
}

/// Waits until the server whose metrics are at this page has queued so many responses of a method.
async fn wait_for_responses((address, path): (&str, &str), method: &str, count: u64) -> Result {
    let sent = || method_count(address, path, "grpc_server_msg_sent_total", method);
    eventually(async || Ok(sent().await? >= count)).await
}

/// Clogs a connection with ranges, then causes an event and asks for a write, a renewal and a single key.
async fn small_messages_overtake_ranges(setup: &Setup, metrics: (&str, &str)) -> Result {
    // Transactions write the values, so that the count of `Put` responses is still zero below.
    for key in 0..100 {
        let put = client::Put::new(format!("large/{key}"), vec![b'v'; VALUE_BYTES]);
        setup.direct.txn().then(put).await?;
    }
    let mut connection = Connection::open(metrics.0).await?;
    let create = RequestUnion::CreateRequest(watch_of("k", 0));
    let watch = connection.call(Rpc::Watch, &WatchRequest { request_union: Some(create) }).await?;
    connection.read_until_news(&[watch]).await?;

    let list =
        RangeRequest { key: "large/".into(), range_end: "large0".into(), ..Default::default() };
    for _ in 0..RANGES {
        connection.call(Rpc::KvRange, &list).await?;
    }
    // Seven of them exceed the 32 MiB at which further ranges wait.
    wait_for_responses(metrics, "Range", 7).await?;

    let get = RangeRequest { key: "k".into(), serializable: true, ..Default::default() };
    let get = connection.call(Rpc::KvRange, &get).await?;
    let put = PutRequest { key: "k".into(), ..Default::default() };
    let put = connection.call(Rpc::KvPut, &put).await?;
    let renewal = connection.call(Rpc::LeaseKeepAlive, &LeaseKeepAliveRequest { id: 1 }).await?;
    for (method, count) in [("Put", 1), ("Watch", 2), ("LeaseKeepAlive", 1), ("Range", 8)] {
        wait_for_responses(metrics, method, count).await?;
    }
    let ahead = connection.read_until_news(&[watch, get, put, renewal]).await?;
    assert!(ahead < AHEAD_MAX, "{ahead} bytes came first");
    Ok(())
}

#[test]
fn small_messages_overtake_the_ranges_of_a_member() {
    run(async |setup| small_messages_overtake_ranges(setup, (&setup.member, "/metrics")).await);
}

#[test]
fn small_messages_overtake_the_ranges_of_a_proxy() {
    run(async |setup| {
        let address = start("grpc-proxy", &setup.member, &[]).await?;
        small_messages_overtake_ranges(setup, (&address, "/proxy/metrics")).await
    });
}
