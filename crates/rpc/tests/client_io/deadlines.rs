//! Tests of RPCs that time out or are cancelled while in flight. Late results are not sent, and no
//! state leaks.

use api::etcdserverpb as pb;
use api::service::Rpc;
use api::v3electionpb::{LeaderKey, ResignRequest};
use pb::watch_request::RequestUnion;

use crate::client::{Client, End, PUT, RANGE, TXN, WATCH, frame, get, metrics};
use crate::endpoints::get_endpoint;
use crate::member::Member;

const DEADLINE_EXCEEDED: &str = "4 context deadline exceeded";
const TIMED_OUT: &str = "14 etcdserver: request timed out";
pub(crate) const SHORT_TIMEOUT: [(&str, &str); 1] = [("grpc-timeout", "50m")];

/// The number of ranges that were not read to their end.
const FAILED: &str = "etcd_server_range_duration_seconds_count{success=\"false\"}";
/// More key-value pairs than are read on the reactor's own thread.
const KEY_COUNT: usize = 12_000;

/// A range of all keys from `k` to `l`.
pub(crate) fn get_all() -> pb::RangeRequest {
    pb::RangeRequest { range_end: "l".into(), serializable: true, ..get() }
}

pub(crate) async fn fill(client: &Client) {
    let keys: Vec<usize> = (0..KEY_COUNT).collect();
    for keys in keys.chunks(100) {
        let put = |key: &usize| {
            let key = format!("k{key:05}").into();
            let put = pb::PutRequest { key, value: "v".into(), ..Default::default() };
            let request = Some(pb::request_op::Request::RequestPut(put));
            pb::RequestOp { request }
        };
        let txn = pb::TxnRequest { success: keys.iter().map(put).collect(), ..Default::default() };
        assert_eq!(client.call(TXN, &txn).await.code, 0);
    }
}

/// The sum of all metrics whose names begin with `name`.
pub(crate) fn sum(member: &Member, name: &str) -> f64 {
    let (_, _, scrape) = get_endpoint(member, "GET", "/metrics");
    let metrics = metrics(&scrape);
    metrics.iter().filter(|(key, _)| key.starts_with(name)).map(|(_, value)| value).sum()
}

/// Waits until every call that the member has received has ended, and no proposal is pending.
pub(crate) async fn settle(member: &Member) {
    let is_settled = || {
        sum(member, "grpc_server_started_total") == sum(member, "grpc_server_handled_total")
            && sum(member, "etcd_server_proposals_pending") == 0.0
    };
    while !is_settled() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_late_result_from_consensus_is_not_returned() {
    let (member, client) = Member::start_with_client().await;
    let put = pb::PutRequest { key: "k".into(), ..Default::default() };
    let txn = pb::TxnRequest {
        success: vec![pb::RequestOp {
            request: Some(pb::request_op::Request::RequestRange(get())),
        }],
        ..Default::default()
    };
    member.mock.pause();
    let (range, stream, read_only, written) = tokio::join!(
        client.call_with(RANGE, &SHORT_TIMEOUT, frame(&get())),
        client.call_with("/etcdserverpb.KV/RangeStream", &SHORT_TIMEOUT, frame(&get())),
        client.call_with(TXN, &SHORT_TIMEOUT, frame(&txn)),
        client.call_with(PUT, &SHORT_TIMEOUT, frame(&put)),
    );
    assert_eq!(written.error(), TIMED_OUT);
    for response in [range, stream, read_only] {
        assert_eq!(response.error(), DEADLINE_EXCEEDED);
    }
    member.mock.resume();
    settle(&member).await;
    // The put was committed all the same, and other calls on the same connection are answered.
    let found: pb::RangeResponse = client.call(RANGE, &get()).await.ok();
    assert_eq!((found.count, member.mock.request_counts().0), (1, 1));
}

/// clientv3 would retry these calls after [`DEADLINE_EXCEEDED`], if its own timer has not fired
/// yet.
#[tokio::test]
async fn a_proposed_write_does_not_end_with_a_context_error() {
    let limits =
        rpc::Limits { disk_timeout: std::time::Duration::from_secs(3600), ..Default::default() };
    let member = Member::with_limits(limits);
    let client = Client::connect(member.address).await;
    let put = pb::PutRequest { key: "k".into(), ..Default::default() };
    // The first field of many requests is a key or a name, and that of others is a number.
    let named = frame(&put);
    let numbered = frame(&pb::LeaseRevokeRequest { id: 60 });
    let success = vec![pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }];
    let txn = frame(&pb::TxnRequest { success, ..Default::default() });
    let leader = Some(LeaderKey { key: "k".into(), lease: 1, ..Default::default() });
    let of_leader = frame(&ResignRequest { leader });
    member.mock.pause();
    let mut calls = Vec::new();
    for (rpc, request) in [
        (Rpc::KvPut, &named),
        (Rpc::KvDeleteRange, &named),
        (Rpc::KvTxn, &txn),
        (Rpc::KvCompact, &numbered),
        (Rpc::LeaseGrant, &numbered),
        (Rpc::LeaseRevoke, &numbered),
        (Rpc::AuthRoleAdd, &named),
        (Rpc::AuthUserDelete, &named),
        (Rpc::Lock, &named),
        (Rpc::LockUnlock, &named),
        (Rpc::ElectionCampaign, &named),
        (Rpc::ElectionProclaim, &of_leader),
        (Rpc::ElectionResign, &of_leader),
    ] {
        let mut call = client.open(rpc.method().path, &SHORT_TIMEOUT).await;
        call.send_bytes(request.clone(), true);
        calls.push((rpc, call));
    }
    for (rpc, call) in calls {
        assert_eq!(call.result().await.error(), TIMED_OUT, "{rpc:?}");
    }
    member.mock.resume();
}

#[tokio::test]
async fn a_stream_ends_at_its_deadline() {
    let (member, client) = Member::start_with_client().await;
    let create = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    for path in [WATCH, "/etcdserverpb.Lease/LeaseKeepAlive", "/grpc.health.v1.Health/Watch"] {
        let mut call = client.open(path, &SHORT_TIMEOUT).await;
        if path == WATCH {
            call.send(&create);
            let created: pb::WatchResponse = call.next().await.expect("a response");
            assert!(created.created);
        } else if path.contains("Health") {
            call.send(&api::health::HealthCheckRequest::default());
            let first: api::health::HealthCheckResponse = call.next().await.expect("a status");
            assert_eq!(first.status, 1);
        }
        let end = call.next_bytes().await;
        let message = "context deadline exceeded".to_owned();
        assert_eq!(end, Err(End { code: 4, message }), "{path}");
    }
    settle(&member).await;
    while member.mock.watch_streams() > 0 {
        tokio::task::yield_now().await;
    }
}

/// As in etcd, a request's duration includes its time in queues, and a range's duration does not.
#[tokio::test]
async fn the_request_duration_of_a_range_includes_its_wait() {
    /// More than there are workers, so that some large ranges must wait for others.
    const AT_ONCE: usize = 16;
    for request in [get(), get_all()] {
        let (member, client) = Member::start_with_client().await;
        fill(&client).await;
        let mut calls = tokio::task::JoinSet::new();
        for _ in 0..AT_ONCE {
            let client = client.clone();
            let request = pb::RangeRequest { serializable: false, ..request.clone() };
            calls.spawn(async move { client.call(RANGE, &request).await.code });
        }
        assert_eq!(calls.join_all().await, [0; AT_ONCE]);
        let in_store = sum(&member, "etcd_server_range_duration_seconds_sum");
        let total = sum(
            &member,
            "etcd_server_request_duration_seconds_sum{success=\"true\",type=\"Range\"}",
        );
        assert!(total > in_store, "{total} s in total, {in_store} s in the store");
    }
}

/// Large ranges are read on a few other threads, so sooner or later one of them misses its
/// deadline.
#[tokio::test]
async fn a_large_range_ends_at_its_deadline_and_is_read_no_further() {
    const AT_ONCE: usize = 8;
    let (member, client) = Member::start_with_client().await;
    fill(&client).await;
    let mut late = 0;
    // Ranges that were not read to their end count as failures, as in etcd. A deadline that passes
    // after the read, or while the range waits for memory, leaves no such failure.
    while sum(&member, FAILED) == 0.0 {
        let mut calls = tokio::task::JoinSet::new();
        for _ in 0..AT_ONCE {
            let client = client.clone();
            calls.spawn(
                async move { client.call_with(RANGE, &SHORT_TIMEOUT, frame(&get_all())).await },
            );
        }
        for response in calls.join_all().await {
            match response.code {
                0 => assert_eq!(response.ok::<pb::RangeResponse>().kvs.len(), KEY_COUNT),
                _ => {
                    late += 1;
                    assert_eq!(
                        (response.error().as_str(), response.messages.len()),
                        (DEADLINE_EXCEEDED, 0)
                    );
                }
            }
        }
        settle(&member).await;
    }
    assert!(sum(&member, FAILED) <= f64::from(late));
    let complete: pb::RangeResponse = client.call(RANGE, &get_all()).await.ok();
    assert_eq!(complete.kvs.len(), KEY_COUNT);
}

#[tokio::test]
async fn a_large_range_that_is_cancelled_is_read_no_further() {
    const AT_ONCE: usize = 8;
    let (member, client) = Member::start_with_client().await;
    fill(&client).await;
    let requested = || sum(&member, "grpc_server_msg_received_total");
    // Repeated until a range was given up before it was read.
    while sum(&member, FAILED) == 0.0 {
        let before = requested();
        let mut calls = Vec::new();
        for _ in 0..AT_ONCE {
            let mut call = client.open(RANGE, &[]).await;
            call.send(&get_all());
            calls.push(call);
        }
        while requested() < before + AT_ONCE as f64 {
            tokio::task::yield_now().await;
        }
        calls.into_iter().for_each(crate::client::Call::reset);
        settle(&member).await;
    }
    let complete: pb::RangeResponse = client.call(RANGE, &get_all()).await.ok();
    assert_eq!(complete.kvs.len(), KEY_COUNT);
}
