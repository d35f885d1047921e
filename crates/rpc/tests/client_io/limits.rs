use std::io::{Read as _, Write as _};

use api::etcdserverpb as pb;
use bytes::Bytes;

use crate::client::{
    PREFACE, PUT, RANGE, WATCH, frame, frames, get, put_bytes, raw_call, serializable_get,
};
use crate::member::Member;

type Headers = &'static [(&'static str, &'static str)];

#[tokio::test]
async fn requests_have_two_limits() {
    let (_member, client) = Member::start_with_client().await;
    let small = client.call(PUT, &put_bytes(1_572_000)).await;
    assert_eq!(small.code, 0);
    let large = client.call(PUT, &put_bytes(1_572_864)).await;
    assert_eq!(large.error(), "3 etcdserver: request is too large");
    let huge = client.call(PUT, &put_bytes(2_097_146)).await;
    assert_eq!(huge.error(), "8 grpc: received message larger than max (2097153 vs. 2097152)");
    let announced = client.call_with(PUT, &[], Bytes::from_static(b"\0\xff\xff\xff\xff")).await;
    assert_eq!(
        announced.error(),
        "8 grpc: received message larger than max (4294967295 vs. 2097152)"
    );
}

#[tokio::test]
async fn headers_are_checked_as_grpc_go_does() {
    let (_member, client) = Member::start_with_client().await;
    let cases: &[(&str, Headers, u16, &str)] = &[
        ("/etcdserverpb.KV/Nope", &[], 200, "12 unknown method Nope for service etcdserverpb.KV"),
        ("/foo.Bar/Put", &[], 200, "12 unknown service foo.Bar"),
        ("/foo", &[], 200, "12 malformed method name: \"/foo\""),
        (
            PUT,
            &[("content-type", "application/json")],
            415,
            "3 invalid gRPC request content-type \"application/json\"",
        ),
        (PUT, &[("content-type", "")], 415, "3 invalid gRPC request content-type \"\""),
        (
            PUT,
            &[("grpc-timeout", "1x")],
            400,
            "13 malformed grpc-timeout: transport: timeout unit is not recognized: \"1x\"",
        ),
        (
            PUT,
            &[("grpc-encoding", "br")],
            200,
            "12 grpc: Decompressor is not installed for grpc-encoding \"br\"",
        ),
        (
            PUT,
            &[("x-bin", "A")],
            400,
            "13 malformed binary metadata \"A\" in header \"x-bin\": illegal base64 data at input byte 0",
        ),
        (PUT, &[("x-bin", "AQ"), ("y-bin", "AQ==")], 200, "0 "),
        (
            PUT,
            &[("host", "a"), ("host", "b")],
            400,
            "13 num values of :authority: 1, num values of host: 2, both must only have 1 value as per HTTP/2 spec",
        ),
        (PUT, &[("grpc-timeout", "0n")], 200, "4 context deadline exceeded"),
        (PUT, &[("hasleader", "false")], 200, "0 "),
        (PUT, &[("client-api-version", "3.7")], 200, "0 "),
        (PUT, &[("content-type", "application/grpc+proto")], 200, "0 "),
    ];
    for (path, headers, http_status, error) in cases {
        let response = client.call_with(path, headers, frame(&put_bytes(1))).await;
        assert_eq!(
            (response.http_status, response.error().as_str()),
            (*http_status, *error),
            "{path} {headers:?}"
        );
    }
    let proto = [("content-type", "application/grpc+proto")];
    let response = client.call_with(PUT, &proto, frame(&put_bytes(1))).await;
    assert_eq!(response.content_type, "application/grpc+proto");
    let response =
        client.call_with(PUT, &[("content-type", "text/plain")], frame(&put_bytes(1))).await;
    assert_eq!(response.content_type, "text/plain; charset=utf-8");
    assert_eq!(response.text_body, "invalid gRPC request content-type \"text/plain\"\n");
}

#[tokio::test]
async fn responses_are_compressed_if_the_request_uses_gzip() {
    let (_member, client) = Member::start_with_client().await;
    assert_eq!(client.call(PUT, &put_bytes(100_000)).await.encoding, "");
    let gzip = [("grpc-encoding", "gzip")];
    let response = client.call_with(RANGE, &gzip, frame(&get())).await;
    assert_eq!(response.encoding, "gzip");
    assert_eq!(response.ok::<pb::RangeResponse>().kvs[0].value.len(), 100_000);
    let failed = client.call_with(RANGE, &gzip, Bytes::new()).await;
    assert_eq!((failed.encoding.as_str(), failed.error().as_str()), ("", "2 EOF"));
}

#[tokio::test]
async fn bodies_that_end_early() {
    let (_member, client) = Member::start_with_client().await;
    for (body, error) in [("", "2 EOF"), ("\0\0\0\0\x09abc", "2 unexpected EOF")] {
        let response = client.call_with(PUT, &[], Bytes::from_static(body.as_bytes())).await;
        assert_eq!(response.error(), error);
    }
}

#[tokio::test]
async fn consensus_may_reject() {
    let (member, client) = Member::start_with_client().await;
    member.mock.reject(Some(api::Error::LeaderChanged));
    for (path, body) in [(PUT, frame(&put_bytes(1))), (RANGE, frame(&get()))] {
        let response = client.call_with(path, &[], body).await;
        assert_eq!(response.error(), "14 etcdserver: leader changed");
    }
    member.mock.reject(None);
    assert_eq!(client.call(PUT, &put_bytes(1)).await.code, 0);
}

#[tokio::test]
async fn requests_that_arrive_together_travel_together() {
    let (member, client) = Member::start_with_client().await;
    member.mock.pause();
    let mut calls = Vec::new();
    for _ in 0..500 {
        let mut call = client.open(PUT, &[]).await;
        call.send(&put_bytes(1));
        call.half_close();
        calls.push(call);
    }
    member.mock.resume();
    for call in calls {
        assert_eq!(call.result().await.code, 0);
    }
    let batches = member.mock.batches();
    assert_eq!(batches.iter().sum::<usize>(), 500);
    assert!(batches.len() < 250, "{batches:?}");
}

#[test]
fn an_iteration_is_one_batch_one_wake_up_and_one_write() {
    const CALLS: u32 = 200;
    let member = Member::start();
    let mut socket = member.connect_seqpacket();
    let calls = (0..CALLS).flat_map(|call| raw_call(2 * call + 1, PUT, &put_bytes(1)));
    let bytes: Vec<u8> = PREFACE.iter().copied().chain(calls).collect();
    socket.write_all(&bytes).expect("one write");
    let mut buffer = vec![0; 1 << 20];
    let mut responses = Vec::new();
    while responses.iter().sum::<usize>() < CALLS as usize {
        let length = socket.read(&mut buffer).expect("open");
        assert!(length > 0, "not the end");
        responses.push(ends_of_streams(&buffer[..length]));
    }
    assert_eq!(member.mock.batches(), [CALLS as usize]);
    // The first write contains only settings.
    assert_eq!(responses, [0, CALLS as usize]);
}

/// The number of frames that end a stream.
fn ends_of_streams(bytes: &[u8]) -> usize {
    frames(bytes).filter(|frame| matches!(frame.kind, 0 | 1) && frame.flags & 1 != 0).count()
}

#[tokio::test]
async fn learners_serve_little() {
    let (member, client) = Member::start_with_client().await;
    member.state.is_learner.store(true, std::sync::atomic::Ordering::Relaxed);
    let rejected = "9 etcdserver: rpc not supported for learner";
    assert_eq!(client.call(PUT, &put_bytes(1)).await.error(), rejected);
    assert_eq!(client.call(RANGE, &get()).await.error(), rejected);
    let watch = client.call(WATCH, &pb::WatchRequest::default()).await;
    assert_eq!(watch.error(), rejected);
    assert_eq!(client.call(RANGE, &serializable_get()).await.code, 0);
    client.status().await;
    let path = "/etcdserverpb.Maintenance/Defragment";
    assert_eq!(client.call(path, &pb::DefragmentRequest {}).await.code, 0);
}

#[tokio::test]
async fn nothing_is_served_before_the_cluster_has_a_version() {
    let (member, client) = Member::start_with_client().await;
    *member.state.cluster_version.write() = None;
    assert_eq!(client.call(RANGE, &get()).await.error(), "9 etcdserver: not capable");
    *member.state.cluster_version.write() = Some("3.7.0".to_owned());
    assert_eq!(client.call(RANGE, &get()).await.code, 0);
}

#[tokio::test]
async fn calls_without_a_leader() {
    let (member, client) = Member::start_with_client().await;
    member.state.leader.store(0, std::sync::atomic::Ordering::Relaxed);
    let reply = client.call_with(RANGE, &[("hasleader", "true")], frame(&get())).await;
    assert_eq!(reply.error(), "14 etcdserver: no leader");
    let response = client.status().await;
    assert_eq!(response.errors, ["etcdserver: no leader"]);
}

/// The limit is that of grpc-go, because clients send tokens, and proxies add fields.
#[tokio::test]
async fn headers_may_be_long() {
    let (_member, client) = Member::start_with_client().await;
    let long = "x".repeat(1 << 20);
    let response = client.call_as(&long, PUT, &put_bytes(1)).await;
    assert_eq!(response.code, 0);
    let names: Vec<String> = (0..10_000).map(|number| format!("x-{number}")).collect();
    let fields: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), "value")).collect();
    assert_eq!(client.call_with(PUT, &fields, frame(&put_bytes(1))).await.code, 0);
}
