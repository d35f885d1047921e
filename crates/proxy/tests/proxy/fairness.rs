//! Counts the bytes of large ranges that overtake a small message on the same connection.

use std::collections::{BTreeMap, BTreeSet};

use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{
    LeaseKeepAliveRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchRequest,
};
use api::service::{Kind, Rpc};
use http2::{Account, Event, Field, StreamId};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};

use crate::support::{Result, Setup, eventually, method_count, metric, run, start, watch_of};

/// Each range has 100 values of this size. The tests request more than a connection may queue.
const VALUE_BYTES: usize = 50_000;
const RANGES: usize = 12;
/// This many ranges exceed the 32 MiB at which further large ranges wait.
const CONGESTING_RANGES: u64 = 7;
/// The bytes that may be ahead of a small message: the framed output, the kernel's queues on both
/// sides, and a few frames.
const AHEAD_MAX: usize = 1 << 20;

/// A client that reads only when it is told to, and whose flow control holds nothing back.
struct Connection {
    socket: TcpStream,
    http2: http2::Client,
    /// The bytes of each response that were read.
    received: BTreeMap<StreamId, usize>,
    /// The streams whose trailers were read.
    ended: BTreeSet<StreamId>,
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
        let (received, ended) = Default::default();
        Ok(Self { socket, http2: http2::Client::new(&config), received, ended })
    }

    async fn call(&mut self, rpc: Rpc, request: &impl prost::Message) -> Result<StreamId> {
        let path = rpc.method().path;
        let fields = [Field::indexed("content-type", b"application/grpc")];
        let head = http2::Request {
            method: "POST",
            scheme: "http",
            authority: "a",
            path,
            fields: &fields,
        };
        let stream = self.http2.open(&head, false).map_err(|error| format!("{error:?}"))?;
        let mut frame = Vec::new();
        api::frame::encode_message(&mut frame, request).expect("a small request");
        self.http2.send_data(stream, &frame, rpc.method().kind != Kind::Bidi);
        self.socket.write_all_buf(self.http2.output()).await?;
        Ok(stream)
    }

    /// Requests each range twice, as a linearizable and as a serializable read.
    async fn send_ranges(&mut self, rpc: Rpc, ranges: &[RangeRequest]) -> Result<Vec<StreamId>> {
        let mut streams = Vec::new();
        for range in ranges {
            for serializable in [false, true] {
                streams
                    .push(self.call(rpc, &RangeRequest { serializable, ..range.clone() }).await?);
            }
        }
        Ok(streams)
    }

    /// Reads until each of these streams has got more data, and returns how many bytes that took.
    async fn read_until_update(&mut self, streams: &[StreamId]) -> Result<usize> {
        let before = self.received.clone();
        self.read_until(streams, |state, stream| state.received.get(stream) != before.get(stream))
            .await
    }

    /// The same until each of them has ended.
    async fn read_to_end(&mut self, streams: &[StreamId]) -> Result<usize> {
        self.read_until(streams, |state, stream| state.ended.contains(stream)).await
    }

    async fn read_until(
        &mut self,
        streams: &[StreamId],
        is_done: impl Fn(&Self, &StreamId) -> bool,
    ) -> Result<usize> {
        let mut buffer = vec![0; 16 << 10];
        let mut total = 0;
        while !streams.iter().all(|stream| is_done(self, stream)) {
            let count = self.socket.read(&mut buffer).await?;
            assert!(count > 0, "the connection has ended");
            total += count;
            let mut input = &buffer[..count];
            while let Some(event) = self.http2.receive(0, &mut input)? {
                match event {
                    Event::Data { stream, data, .. } => {
                        *self.received.entry(stream).or_default() += data.len();
                    }
                    Event::Trailers { stream, .. } => drop(self.ended.insert(stream)),
                    _ => {}
                }
            }
        }
        Ok(total)
    }
}

/// The number of responses that a server has queued for a method, according to this metrics
/// endpoint.
async fn responses((address, path): (&str, &str), method: &str) -> Result<u64> {
    method_count(address, path, "grpc_server_msg_sent_total", method).await
}

async fn wait_for_responses(metrics: (&str, &str), method: &str, count: u64) -> Result {
    eventually(&format!("{count} responses of {method}"), async || {
        Ok(responses(metrics, method).await? >= count)
    })
    .await
}

/// Writes keys below `name/`. Transactions do it, so that the count of `Put` responses stays zero.
async fn fill(setup: &Setup, name: &str, keys: usize, value_bytes: usize) -> Result {
    for first in (0..keys).step_by(20) {
        let put = |key| client::Put::new(format!("{name}/{key}"), vec![b'v'; value_bytes]);
        let puts = (first..keys.min(first + 20)).map(put);
        puts.fold(setup.direct_client.txn(), |txn, put| txn.then(put)).await?;
    }
    Ok(())
}

fn list(name: &str) -> RangeRequest {
    let key = format!("{name}/").into();
    let range_end = format!("{name}0").into();
    RangeRequest { key, range_end, ..Default::default() }
}

/// Congests a connection with ranges, then causes an event and sends a write, a keep-alive and a
/// single key.
async fn small_messages_overtake_ranges(setup: &Setup, metrics: (&str, &str)) -> Result {
    fill(setup, "large", 100, VALUE_BYTES).await?;
    let mut connection = Connection::open(metrics.0).await?;
    let create = RequestUnion::CreateRequest(watch_of("k", 0));
    let watch = connection.call(Rpc::Watch, &WatchRequest { request_union: Some(create) }).await?;
    connection.read_until_update(&[watch]).await?;

    for _ in 0..RANGES {
        connection.call(Rpc::KvRange, &list("large")).await?;
    }
    wait_for_responses(metrics, "Range", CONGESTING_RANGES).await?;

    let get = RangeRequest { key: "k".into(), serializable: true, ..Default::default() };
    let get = connection.call(Rpc::KvRange, &get).await?;
    let put = PutRequest { key: "k".into(), ..Default::default() };
    let put = connection.call(Rpc::KvPut, &put).await?;
    let keep_alive_request =
        connection.call(Rpc::LeaseKeepAlive, &LeaseKeepAliveRequest { id: 1 }).await?;
    for (method, count) in [("Put", 1), ("Watch", 2), ("LeaseKeepAlive", 1), ("Range", 8)] {
        wait_for_responses(metrics, method, count).await?;
    }
    let ahead = connection.read_until_update(&[watch, get, put, keep_alive_request]).await?;
    assert!(ahead < AHEAD_MAX, "{ahead} bytes came first");
    Ok(())
}

/// Opens a connection with too many unread responses for a further large range. A member reads
/// `large/` and `few/` at once, and `many/` on a worker thread.
async fn congested_connection(setup: &Setup, metrics: (&str, &str)) -> Result<Connection> {
    fill(setup, "large", 100, VALUE_BYTES).await?;
    fill(setup, "many", 1100, 150).await?;
    fill(setup, "few", 3, 150).await?;
    fill(setup, "huge", 1, Account::SMALL_BYTES_MAX).await?;
    let mut connection = Connection::open(metrics.0).await?;
    for _ in 0..CONGESTING_RANGES {
        connection.call(Rpc::KvRange, &list("large")).await?;
    }
    wait_for_responses(metrics, "Range", CONGESTING_RANGES).await?;
    Ok(connection)
}

/// Checks that the small calls end first, and that the large ones are served as soon as the
/// client reads.
async fn expect_small_first(
    connection: &mut Connection,
    small: &[StreamId],
    large: &[StreamId],
) -> Result {
    let ahead = connection.read_to_end(small).await?;
    assert!(ahead < AHEAD_MAX, "{ahead} bytes came first");
    connection.read_to_end(large).await?;
    assert!(large.iter().all(|stream| connection.received[stream] > Account::SMALL_BYTES_MAX));
    Ok(())
}

/// Requests large ranges and then small ones on a congested connection. Returns its total number of
/// ranges.
async fn small_ranges_overtake_large_ones(setup: &Setup, metrics: (&str, &str)) -> Result<u64> {
    let mut connection = congested_connection(setup, metrics).await?;
    let mut large = vec![list("many"); 65];
    large.extend([list("large"), RangeRequest { key: "huge/0".into(), ..Default::default() }]);
    let large = connection.send_ranges(Rpc::KvRange, &large).await?;
    let mut small = vec![list("few")];
    for list in [list("large"), list("many")] {
        small.push(RangeRequest { limit: 1, ..list.clone() });
        small.push(RangeRequest { count_only: true, ..list.clone() });
        small.push(RangeRequest { keys_only: true, ..list });
    }
    let small = connection.send_ranges(Rpc::KvRange, &small).await?;

    let served = CONGESTING_RANGES + small.len() as u64;
    wait_for_responses(metrics, "Range", served).await?;
    assert_eq!(responses(metrics, "Range").await?, served, "no large response is kept");
    expect_small_first(&mut connection, &small, &large).await?;
    Ok(served + large.len() as u64)
}

async fn mvcc_range_count(setup: &Setup) -> Result<f64> {
    metric(&setup.member, "/metrics", "etcd_mvcc_range_total").await
}

#[test]
fn small_ranges_overtake_the_large_ones_of_a_member() {
    run(async |setup| {
        let before = mvcc_range_count(setup).await?;
        let requested =
            small_ranges_overtake_large_ones(setup, (&setup.member, "/metrics")).await?;
        let counted = mvcc_range_count(setup).await? - before;
        assert_eq!(counted.to_string(), requested.to_string(), "a trial is not counted");
        Ok(())
    });
}

#[test]
fn small_ranges_overtake_the_large_ones_of_a_proxy() {
    run(async |setup| {
        let address = start("grpc-proxy", &setup.member, &[]).await?;
        small_ranges_overtake_large_ones(setup, (&address, "/proxy/metrics")).await.map(drop)
    });
}

#[test]
fn a_proxy_defers_large_transactions_that_only_read() {
    run(async |setup| {
        let address = start("grpc-proxy", &setup.member, &[]).await?;
        let metrics = (address.as_str(), "/proxy/metrics");
        let mut connection = congested_connection(setup, metrics).await?;
        let reading = |name| {
            let op = RequestOp { request: Some(Request::RequestRange(list(name))) };
            TxnRequest { success: vec![op], ..Default::default() }
        };
        let member = (setup.member.as_str(), "/metrics");
        let before = responses(member, "Txn").await?;
        let large = connection.call(Rpc::KvTxn, &reading("many")).await?;
        wait_for_responses(member, "Txn", before + 1).await?;
        let small = connection.call(Rpc::KvTxn, &reading("few")).await?;
        wait_for_responses(metrics, "Txn", 1).await?;
        assert_eq!(responses(metrics, "Txn").await?, 1, "no large response is kept");
        expect_small_first(&mut connection, &[small], &[large]).await
    });
}

/// The proxy does not serve `RangeStream`.
#[test]
fn small_range_streams_overtake_large_ones() {
    run(async |setup| {
        let metrics = (setup.member.as_str(), "/metrics");
        let mut connection = congested_connection(setup, metrics).await?;
        let before = mvcc_range_count(setup).await?;
        // The second has so many keys that a worker thread reads it.
        let large = [list("large"), RangeRequest { range_end: "n".into(), ..list("large") }];
        let large = connection.send_ranges(Rpc::KvRangeStream, &large).await?;
        // These have one chunk and two.
        let small = [list("few"), RangeRequest { limit: 25, ..list("many") }];
        let small = connection.send_ranges(Rpc::KvRangeStream, &small).await?;

        wait_for_responses(metrics, "RangeStream", 6).await?;
        assert_eq!(responses(metrics, "RangeStream").await?, 6, "no large chunk is kept");
        expect_small_first(&mut connection, &small, &large).await?;
        let counted = mvcc_range_count(setup).await? - before;
        let chunks = responses(metrics, "RangeStream").await?;
        assert_eq!(counted.to_string(), chunks.to_string(), "a trial is not counted");
        Ok(())
    });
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
