//! Distributed tracing, as a collector sees it.

use std::net::TcpListener;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

use api::etcdserverpb as pb;
use api::otlp::{
    Attribute, EXPORT_PATH, ExportRequest, ExportResponse, PartialSuccess, ResourceSpans, Span,
    Value,
};
use bytes::{Bytes, BytesMut};
use h2::server::SendResponse;
use prost::Message as _;
use testkit::etcd::{Launch, Server};
use testkit::{PATIENCE, Port, Scratch, kv};

use crate::support::grant;

/// A batch with this key is a partial success.
const REJECTED: &[u8] = b"rejected";

/// A collector on `h2`, for what is in the spans. The conformance part `traces` uses
/// OpenTelemetry's own.
struct Collector {
    address: String,
    batches: Receiver<ResourceSpans>,
    spans: Vec<Span>,
    resource: String,
}

impl Collector {
    fn start(address: &str) -> Self {
        let listener = TcpListener::bind(address).expect("a port");
        listener.set_nonblocking(true).expect("an option");
        let address = listener.local_addr().expect("an address").to_string();
        let (sender, batches) = mpsc::channel();
        thread::spawn(move || serve(listener, sender));
        Self { address, batches, spans: Vec::new(), resource: String::new() }
    }

    /// Waits for the oldest span with this name, and removes it.
    fn take(&mut self, name: &str) -> Span {
        loop {
            if let Some(at) = self.spans.iter().position(|span| span.name == name) {
                return self.spans.remove(at);
            }
            let batch = self.batches.recv_timeout(PATIENCE);
            let batch = batch.unwrap_or_else(|_| panic!("waited in vain for the span {name}"));
            self.resource = show(&batch.resource.attributes);
            self.spans.extend(batch.scope_spans.into_iter().flat_map(|scope| scope.spans));
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn serve(listener: TcpListener, batches: Sender<ResourceSpans>) {
    let listener = tokio::net::TcpListener::from_std(listener).expect("a listener");
    while let Ok((socket, _)) = listener.accept().await {
        let Ok(mut connection) = h2::server::handshake(socket).await else { continue };
        while let Some(Ok((request, respond))) = connection.accept().await {
            assert_eq!(request.uri().path(), EXPORT_PATH);
            assert_eq!(request.headers()["content-type"], "application/grpc");
            assert_eq!(request.headers()["te"], "trailers");
            tokio::spawn(export(request.into_body(), respond, batches.clone()));
        }
    }
}

async fn export(
    mut body: h2::RecvStream,
    mut respond: SendResponse<Bytes>,
    batches: Sender<ResourceSpans>,
) -> Result<(), h2::Error> {
    let mut frame = BytesMut::new();
    while let Some(data) = body.data().await.transpose()? {
        body.flow_control().release_capacity(data.len())?;
        frame.extend_from_slice(&data);
    }
    let _ =
        batches.send(ExportRequest::decode(&frame[5..]).expect("spans").resource_spans.remove(0));
    let head = http::Response::builder().header("content-type", "application/grpc");
    let mut response = respond.send_response(head.body(()).expect("a head"), false)?;
    let mut partial_success = PartialSuccess::default();
    if frame.windows(REJECTED.len()).any(|part| part == REJECTED) {
        partial_success = PartialSuccess { rejected_spans: 1, error_message: "over quota".into() };
    }
    let mut encoded = Vec::new();
    api::frame::encode_message(&mut encoded, &ExportResponse { partial_success }).expect("short");
    response.send_data(encoded.into(), false)?;
    response.send_trailers(
        [(http::HeaderName::from_static("grpc-status"), 0.into())].into_iter().collect(),
    )
}

fn show(attributes: &[Attribute]) -> String {
    let show = |Attribute { key, value }: &Attribute| match value.value.as_ref().expect("a value") {
        Value::Text(text) => format!("{key}={text}"),
        Value::Bool(value) => format!("{key}={value}"),
        Value::Int(number) => format!("{key}={number}"),
    };
    attributes.iter().map(show).collect::<Vec<_>>().join(" ")
}

fn start(scratch: &Scratch, collector: &str, rate: &str) -> Server {
    Launch::new(&scratch.data())
        .flags(&["--enable-distributed-tracing", "--distributed-tracing-address", collector])
        .flags(&["--distributed-tracing-service-name=store", "--distributed-tracing-instance-id=a"])
        .flags(&["--distributed-tracing-sampling-rate", rate])
        .start()
}

#[test]
fn calls_have_etcds_spans() {
    let scratch = Scratch::new("spans");
    let mut collector = Collector::start("127.0.0.1:0");
    let server = start(&scratch, &collector.address, "1000000");
    let client = server.client();

    client.stream("Watch/Watch", &kv::watch("w", "", 0)).next::<()>().expect("created");
    client.put(b"k\xff", b"value").expect("written");
    client.get(b"k").expect("read");
    client.delete(&[b'k'; 5000]).expect("deleted");
    client.call::<()>("KV/Txn", &()).expect("answered");
    grant(&client, 7, 600).expect("granted");
    let mut keep_alives =
        client.stream("Lease/LeaseKeepAlive", &pb::LeaseKeepAliveRequest { id: 7 });
    keep_alives.next::<()>().expect("renewed");
    client.call::<()>("Lease/LeaseRevoke", &pb::LeaseRevokeRequest { id: 8 }).expect_err("unknown");

    let call = collector.take("etcdserverpb.KV/Put");
    let put = collector.take("put");
    assert_eq!(collector.resource, "service.instance.id=a service.name=store");
    let address = server.address.replace(':', " server.port=");
    assert_eq!(
        show(&call.attributes),
        format!(
            "rpc.method=etcdserverpb.KV/Put rpc.system.name=grpc server.address={address} rpc.response.status_code=OK"
        )
    );
    assert!(call.parent_span_id.is_empty());
    assert_eq!((put.trace_id, put.parent_span_id), (call.trace_id, call.span_id));
    assert_eq!(show(&put.attributes), "key=k\u{fffd}");
    let events: Vec<_> = put.events.iter().map(|event| &event.name).collect();
    assert_eq!(events, ["Send raft proposal", "Receive raft result"]);
    for (name, part) in [
        ("range", "range_begin=k range_end= rev=0 limit=0 count_only=false keys_only=false"),
        ("delete_range", &format!("range_begin={} range_end=", "k".repeat(1024))),
        ("txn", "success_first_lease=-1 compare_len=0 success_len=0 failure_len=0 read_only=true"),
        ("lease_grant", "id=7 ttl=600"),
        ("lease_renew", "id=7"),
        ("lease_revoke", "id=8"),
        ("etcdserverpb.Lease/LeaseRevoke", "status_code=NOT_FOUND"),
        ("watch", "key=w range_end= start_rev=0"),
        ("etcdserverpb.Watch/Watch", "status_code=CANCELLED"),
    ] {
        let attributes = show(&collector.take(name).attributes);
        assert!(attributes.contains(part), "{name}: {attributes}");
    }
}

#[test]
fn the_clients_decision_counts_more_than_the_rate() {
    let parent = |flags| format!("00-{}-{}-{flags}", "01".repeat(16), "02".repeat(8));
    for (rate, not_sampled) in [("0", "invalid".to_owned()), ("1000000", parent("00"))] {
        let scratch = Scratch::new("parent");
        let mut collector = Collector::start("127.0.0.1:0");
        let server = start(&scratch, &collector.address, rate);
        server.client().with_metadata("traceparent", &not_sampled).get(b"k").expect("read");
        let client = server.client().with_metadata("traceparent", &parent("01"));
        client.with_metadata("tracestate", "a=b").get(b"k").expect("read");
        let span = collector.take("etcdserverpb.KV/Range");
        assert_eq!((span.trace_id, span.parent_span_id), (vec![1; 16], vec![2; 8]));
        assert_eq!(span.trace_state, "a=b");
    }
}

#[test]
fn a_member_serves_without_a_collector_and_finds_it_later() {
    let scratch = Scratch::new("outage");
    let port = Port::reserve();
    let address = port.address();
    let mut server = start(&scratch, &address, "1000000");
    let client = server.client();
    // These are more spans than the queue and a batch hold together.
    for _ in 0..1500 {
        client.get(b"k").expect("read");
    }
    server.wait_for("failed to export traces");
    let mut collector = Collector::start(&address);
    collector.take("range");
    server.wait_for("resumed exporting traces");
}

#[test]
fn a_partial_success_is_logged_and_not_repeated() {
    let scratch = Scratch::new("partial");
    let mut collector = Collector::start("127.0.0.1:0");
    let mut server = start(&scratch, &collector.address, "1000000");
    server.client().put(REJECTED, b"v").expect("written");
    server.wait_for("OTLP partial success");
    // Batches are sent in order, so a retry would arrive before this span.
    server.client().delete(b"k").expect("deleted");
    collector.take("delete_range");
    assert_eq!(collector.spans.iter().filter(|span| span.name == "put").count(), 1);
    assert!(server.terminate().log().contains(r#""error":"over quota","rejected-spans":1"#));
}

#[test]
fn an_unresponsive_collector_does_not_keep_a_member_from_stopping() {
    let scratch = Scratch::new("silent");
    let unresponsive = TcpListener::bind("127.0.0.1:0").expect("a port");
    let server =
        start(&scratch, &unresponsive.local_addr().expect("an address").to_string(), "1000000");
    server.client().put(b"k", b"v").expect("written");
    assert!(server.terminate().log().contains("closed etcd server"));
}
