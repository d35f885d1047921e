//! Tests of RPCs that time out or are cancelled while in flight. Late results are not sent, and no
//! state leaks.

use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request::{RequestPut, RequestRange};
use api::service::Rpc;
use api::v3electionpb::{LeaderKey, ResignRequest};
use testkit::{eventually_async, kv};

use crate::admission::send;
use crate::client::{Call, Client, End, PUT, RANGE, TXN, WATCH, frame, get, metrics};
use crate::endpoints::get_endpoint;
use crate::gated_store::{GATED_KEY_COUNT, Gate, gated_store};
use crate::member::{Member, limits};

const DEADLINE_EXCEEDED: &str = "4 context deadline exceeded";
const TIMED_OUT: &str = "14 etcdserver: request timed out";
pub(crate) const SHORT_TIMEOUT: [(&str, &str); 1] = [("grpc-timeout", "50m")];
/// After this time, a reactor ends all calls with [`SHORT_TIMEOUT`]. It checks them once a second.
const LATE: Duration = Duration::from_secs(1);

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
        let txn = kv::txn(keys.iter().map(|key| RequestPut(kv::put(format!("k{key:05}"), "v"))));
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
    eventually_async("all calls and proposals to end", async || {
        sum(member, "grpc_server_started_total") == sum(member, "grpc_server_handled_total")
            && sum(member, "etcd_server_proposals_pending") == 0.0
    })
    .await;
}

#[tokio::test]
async fn a_late_result_from_consensus_is_not_returned() {
    let (member, client) = Member::start_with_client().await;
    let put = kv::put("k", "");
    let txn = kv::txn([RequestRange(get())]);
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
    let (member, client) = Member::start_with_client().await;
    let put = kv::put("k", "");
    // The first field of many requests is a key or a name, and that of others is a number.
    let named = frame(&put);
    let numbered = frame(&pb::LeaseRevokeRequest { id: 60 });
    let txn = frame(&kv::txn([RequestPut(put)]));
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
        let call = client.start(rpc.method().path, &SHORT_TIMEOUT, request.clone()).await;
        calls.push((rpc, call));
    }
    for (rpc, call) in calls {
        assert_eq!(call.result().await.error(), TIMED_OUT, "{rpc:?}");
    }
    member.mock.resume();
}

#[tokio::test]
async fn a_stream_ends_at_its_deadline() {
    let member = Member::with_stopped_clock(limits());
    let client = Client::connect(member.address).await;
    let create = kv::watch("k", "", 0);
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
        client.catch_up().await;
        member.advance_clock(LATE).await;
        let end = call.next_bytes().await;
        let message = "context deadline exceeded".to_owned();
        assert_eq!(end, Err(End { code: 4, message }), "{path}");
    }
    settle(&member).await;
    eventually_async("the watch stream to close", async || member.mock.watch_streams() == 0).await;
}

/// Starts a member with a stopped clock, which reads its keys through a gate.
async fn start_gated() -> (Member, Client, Arc<Gate>) {
    let member = Member::with_stopped_clock(limits());
    let (store, gate) = gated_store();
    member.read_from(store);
    let client = Client::connect(member.address).await;
    (member, client, gate)
}

/// As in etcd, a request's duration includes its time in queues, and a range's duration does not.
#[tokio::test]
async fn the_request_duration_of_a_range_includes_its_wait() {
    /// More than there are workers, so that some large ranges must wait for others.
    const AT_ONCE: usize = 16;
    const SECOND: Duration = Duration::from_secs(1);
    for is_large in [false, true] {
        let (member, client, gate) = start_gated().await;
        let request = if is_large { get_all() } else { get() };
        let request = pb::RangeRequest { serializable: false, ..request };
        // Each request waits a second for consensus.
        member.mock.pause();
        let calls = send(&member, &client, RANGE, &request, AT_ONCE).await;
        member.advance_clock(SECOND).await;
        if is_large {
            gate.close();
        }
        member.mock.resume();
        if is_large {
            // A few ranges spend another second in the store, and the others wait for them.
            gate.wait_for_read().await;
            member.advance_clock(SECOND).await;
            gate.open();
        }
        let results: tokio::task::JoinSet<_> = calls.into_iter().map(Call::result).collect();
        assert!(results.join_all().await.iter().all(|result| result.code == 0));
        let in_store = sum(&member, "etcd_server_range_duration_seconds_sum") as usize;
        let total = sum(
            &member,
            "etcd_server_request_duration_seconds_sum{success=\"true\",type=\"Range\"}",
        );
        let (seconds, expected_in_store) = if is_large { (2, 1..AT_ONCE) } else { (1, 0..1) };
        assert_eq!(total, (seconds * AT_ONCE) as f64, "large: {is_large}");
        assert!(expected_in_store.contains(&in_store), "{in_store} s of {total} s in the store");
    }
}

/// Holds up a large range at its first page until `end_call` has ended its call, and checks that
/// the rest of it is not read.
async fn assert_read_no_further(
    headers: &[(&str, &str)],
    end_call: impl AsyncFnOnce(&Member, Call),
) {
    let (member, client, gate) = start_gated().await;
    gate.close();
    let call = client.start(RANGE, headers, frame(&get_all())).await;
    gate.wait_for_read().await;
    end_call(&member, call).await;
    settle(&member).await;
    gate.open();
    let ranges = || sum(&member, "etcd_server_range_duration_seconds_count");
    eventually_async("the worker to end", async || ranges() == 1.0).await;
    // Ranges that were not read to their end count as failures, as in etcd.
    assert_eq!(sum(&member, FAILED), 1.0);
    let partial_reads = gate.reads();

    let complete: pb::RangeResponse = client.call(RANGE, &get_all()).await.ok();
    assert_eq!(complete.kvs.len(), GATED_KEY_COUNT);
    let complete_reads = gate.reads() - partial_reads;
    assert!(partial_reads < complete_reads / 4, "{partial_reads} of {complete_reads} reads");
}

#[tokio::test]
async fn a_large_range_ends_at_its_deadline_and_is_read_no_further() {
    assert_read_no_further(&SHORT_TIMEOUT, async |member, call| {
        member.advance_clock(LATE).await;
        let response = call.result().await;
        assert_eq!((response.error().as_str(), response.messages.len()), (DEADLINE_EXCEEDED, 0));
    })
    .await;
}

#[tokio::test]
async fn a_large_range_that_is_cancelled_is_read_no_further() {
    assert_read_no_further(&[], async |_, call| call.reset()).await;
}
