//! Tests of the order in which the writes of several clients are proposed while the member is busy.

use std::sync::atomic::Ordering;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request::{RequestPut, RequestRange};
use rpc::Limits;
use testkit::{eventually_async, kv};

use crate::client::{
    Call, Client, DELETE, PUT, RANGE, TXN, frame, get, put_bytes, serializable_get,
};
use crate::deadlines::{fill, get_all, settle, sum};
use crate::member::{Member, limits};

const ALARM: &str = "/etcdserverpb.Maintenance/Alarm";
const REVOKE: &str = "/etcdserverpb.Lease/LeaseRevoke";
const BUSY: &str = "2 etcdserver: too many requests";
const MEGABYTE: usize = 1_000_000;

/// Limits that make a test independent of timing: no write times out, and the memory limit keeps
/// the window from growing.
fn no_timeout_limits() -> Limits {
    Limits { proposal_bytes_max: 8 << 20, ..limits() }
}

/// Sends `count` equal requests, and returns when the member has handled them.
pub(crate) async fn send(
    member: &Member,
    client: &Client,
    path: &str,
    request: &impl prost::Message,
    count: usize,
) -> Vec<Call> {
    let received = || sum(member, "grpc_server_msg_received_total") as usize;
    let expected = received() + count;
    let mut calls = Vec::new();
    for _ in 0..count {
        calls.push(client.start(path, &[], frame(request)).await);
    }
    eventually_async("the member to receive the requests", async || received() >= expected).await;
    calls
}

/// The proposals that consensus has got and not answered.
fn in_flight(member: &Member) -> usize {
    // The event loop iteration that served the first HTTP request has submitted its proposals
    // before the second.
    sum(member, "etcd_server_proposals_pending");
    sum(member, "etcd_server_proposals_pending") as usize
}

async fn revisions(calls: Vec<Call>) -> Vec<i64> {
    let mut revisions = Vec::new();
    for call in calls {
        revisions
            .push(call.result().await.ok::<pb::PutResponse>().header.expect("a header").revision);
    }
    revisions
}

#[tokio::test]
async fn a_small_write_overtakes_the_large_ones_of_another_connection() {
    let (member, heavy) = Member::with_client(no_timeout_limits()).await;
    let light = Client::connect(member.address).await;
    member.mock.pause();
    let large = send(&member, &heavy, PUT, &put_bytes(MEGABYTE), 6).await;
    assert_eq!(in_flight(&member), 2);
    let small = send(&member, &light, PUT, &put_bytes(1), 1).await;
    assert_eq!(in_flight(&member), 3);
    member.mock.resume();
    let small = revisions(small).await[0];
    let mut large = revisions(large).await;
    large.sort_unstable();
    assert!(large[1] < small && small < large[2], "{small} {large:?}");
}

#[tokio::test]
async fn large_writes_wait_for_the_file_and_small_ones_do_not() {
    let (member, heavy) = Member::with_client(no_timeout_limits()).await;
    let light = Client::connect(member.address).await;
    member.state.set_unwritten_bytes(100 * MEGABYTE);
    let large = send(&member, &heavy, PUT, &put_bytes(MEGABYTE), 1).await;
    assert_eq!(light.call(PUT, &put_bytes(10_000)).await.code, 0);
    assert_eq!(member.mock.request_counts().0, 1);
    member.state.set_unwritten_bytes(0);
    assert_eq!(revisions(large).await.len(), 1);
}

#[tokio::test]
async fn writes_with_ranges_are_charged_for_their_time() {
    // A reactor forgets the time of a connection's ranges ten seconds after the last one.
    let member = Member::with_stopped_clock(no_timeout_limits());
    let client = Client::connect(member.address).await;
    fill(&client).await;
    // Both stay open, since a client that reconnects may inherit what its closed connection was
    // charged.
    let first = Client::connect(member.address).await;
    let second = Client::connect(member.address).await;
    for (client, key, range_end, unknown) in [(&first, "a", "b", 20), (&second, "k", "l", 8)] {
        let compare =
            pb::Compare { key: key.into(), range_end: range_end.into(), ..Default::default() };
        let txn = pb::TxnRequest { compare: vec![compare], ..kv::txn([RequestPut(put_bytes(1))]) };
        for (apply_time, expected) in
            [(None, unknown), (Some(Duration::ZERO), 20), (Some(Duration::from_secs(1)), 2)]
        {
            member.mock.set_apply_time(apply_time.unwrap_or_default());
            if apply_time.is_some() {
                assert_eq!(client.call(TXN, &txn).await.code, 0);
            }
            member.mock.pause();
            let calls = send(&member, client, TXN, &txn, 20).await;
            assert_eq!(in_flight(&member), expected, "{key}, {apply_time:?}");
            member.mock.resume();
            for call in calls {
                assert_eq!(call.result().await.code, 0);
            }
        }
    }
}

#[tokio::test]
async fn only_the_deletion_of_many_keys_is_assumed_to_take_time() {
    let member = Member::with_limits(no_timeout_limits());
    fill(&Client::connect(member.address).await).await;
    member.mock.pause();
    for (key, range_end, expected) in [("a", "b", 20), ("k", "l", 20 + 8)] {
        let client = Client::connect(member.address).await;
        let delete = kv::delete(key, range_end);
        send(&member, &client, DELETE, &delete, 20).await;
        assert_eq!(in_flight(&member), expected, "{key}");
    }
    member.mock.resume();
}

#[tokio::test]
async fn the_window_grows_while_consensus_does_not_respond() {
    let (member, client) =
        Member::with_client(Limits { proposal_bytes_max: 256 << 20, ..no_timeout_limits() }).await;
    member.mock.pause();
    let calls = send(&member, &client, PUT, &put_bytes(MEGABYTE), 10).await;
    eventually_async("all writes to be proposed", async || in_flight(&member) >= 10).await;
    member.mock.resume();
    revisions(calls).await;
}

#[tokio::test]
async fn a_backlog_delays_writes_but_neither_reads_nor_health_checks() {
    let (member, client) = Member::with_client(no_timeout_limits()).await;
    member.mock.set_idle(true);
    member.state.committed.store(6000, Ordering::Relaxed);
    let delayed = send(&member, &client, PUT, &put_bytes(1), 1).await;
    assert_eq!(client.call(RANGE, &get()).await.code, 0);
    assert_eq!(in_flight(&member), 0);
    assert_eq!(member.mock.request_counts().0, 0);
    member.state.committed.store(5000, Ordering::Relaxed);
    assert_eq!(revisions(delayed).await.len(), 1);
    // Only an applied entry ends this backlog.
    member.state.committed.store(6000, Ordering::Relaxed);
    assert_eq!(client.call(ALARM, &pb::AlarmRequest::default()).await.code, 0);
}

#[tokio::test]
async fn a_write_that_waits_too_long_in_the_queue_is_rejected_and_has_no_effect() {
    let disk_timeout = Duration::from_millis(100);
    let election_timeout = Duration::ZERO;
    let (member, client) =
        Member::with_client(Limits { disk_timeout, election_timeout, ..no_timeout_limits() }).await;
    member.mock.set_idle(true);
    member.state.committed.store(6000, Ordering::Relaxed);
    assert_eq!(client.call(PUT, &put_bytes(1)).await.error(), BUSY);
    assert_eq!(client.call(REVOKE, &()).await.error(), BUSY);
    member.state.committed.store(0, Ordering::Relaxed);
    assert_eq!(client.call(RANGE, &serializable_get()).await.ok::<pb::RangeResponse>().count, 0);
    assert_eq!(member.mock.request_counts().0, 0);
}

#[tokio::test]
async fn a_revocation_with_priority_passes_the_queue() {
    let (member, client) =
        Member::with_client(Limits { priority_request: true, ..no_timeout_limits() }).await;
    member.mock.set_idle(true);
    member.state.committed.store(6000, Ordering::Relaxed);
    assert_eq!(client.call(REVOKE, &()).await.error(), "5 etcdserver: requested lease not found");
}

#[tokio::test]
async fn a_write_whose_client_gives_up_leaves_the_queue() {
    let (member, client) = Member::with_client(no_timeout_limits()).await;
    member.state.set_unwritten_bytes(100 * MEGABYTE);
    send(&member, &client, PUT, &put_bytes(MEGABYTE), 3).await.into_iter().for_each(Call::reset);
    settle(&member).await;
    member.state.set_unwritten_bytes(0);
    assert_eq!(client.call(PUT, &put_bytes(MEGABYTE)).await.code, 0);
    assert_eq!(member.mock.request_counts().0, 1);
}

#[tokio::test]
async fn one_connection_cannot_take_all_the_memory_for_waiting_writes() {
    let member =
        Member::with_limits(Limits { proposal_bytes_max: 9 * MEGABYTE, ..no_timeout_limits() });
    let heavy = Client::connect(member.address).await;
    let other = Client::connect(member.address).await;
    member.mock.pause();
    let flood = send(&member, &heavy, PUT, &put_bytes(MEGABYTE), 12).await;
    let single = send(&member, &other, PUT, &put_bytes(MEGABYTE), 1).await;
    member.mock.resume();
    assert_eq!(revisions(single).await.len(), 1);
    let mut rejected = 0;
    for call in flood {
        let response = call.result().await;
        rejected += usize::from(response.code != 0 && response.error() == BUSY);
    }
    assert_eq!(rejected, 6);
}

#[tokio::test]
async fn the_bytes_of_waiting_writes_are_limited_without_a_leader() {
    let (member, client) =
        Member::with_client(Limits { proposal_bytes_max: 25_000, ..no_timeout_limits() }).await;
    let leader = member.state.leader.swap(0, Ordering::Relaxed);
    let waiting = send(&member, &client, PUT, &put_bytes(10_000), 2).await;
    assert_eq!(client.call(PUT, &put_bytes(10_000)).await.error(), BUSY);
    member.state.leader.store(leader, Ordering::Relaxed);
    assert_eq!(revisions(waiting).await.len(), 2);
    assert_eq!(client.call(PUT, &put_bytes(10_000)).await.code, 0);
}

#[tokio::test]
async fn the_bytes_of_waiting_reads_are_limited_with_a_reserve_for_small_ones() {
    let (member, client) =
        Member::with_client(Limits { proposal_bytes_max: 40_000, ..no_timeout_limits() }).await;
    let large = kv::range(vec![b'k'; 12_000], "");
    let txn = kv::txn([RequestRange(large.clone())]);
    member.mock.pause();
    let mut waiting = send(&member, &client, RANGE, &large, 1).await;
    waiting.extend(send(&member, &client, TXN, &txn, 1).await);
    assert_eq!(client.call(RANGE, &large).await.error(), BUSY);
    assert_eq!(client.call(TXN, &txn).await.error(), BUSY);
    waiting.extend(send(&member, &client, RANGE, &get(), 1).await);
    // Each of these gets its own event loop iteration.
    let mut flood = Vec::new();
    let small = kv::range(vec![b'k'; 1000], "");
    for _ in 0..20 {
        flood.extend(send(&member, &client, RANGE, &small, 1).await);
    }
    assert_eq!(flood.pop().expect("a call").result().await.error(), BUSY);
    member.mock.resume();
    for call in waiting {
        assert_eq!(call.result().await.code, 0);
    }
    assert_eq!(client.call(RANGE, &large).await.code, 0);
}

#[tokio::test]
async fn a_long_read_only_transaction_returns_the_kvs_of_its_range() {
    let (_member, client) = Member::start_with_client().await;
    fill(&client).await;
    let expected = client.call(RANGE, &get_all()).await.ok::<pb::RangeResponse>();
    for serializable in [true, false] {
        let txn = kv::txn([RequestRange(pb::RangeRequest { serializable, ..get_all() })]);
        let response =
            client.call(TXN, &txn).await.ok::<pb::TxnResponse>().responses.remove(0).response;
        assert!(
            matches!(response, Some(pb::response_op::Response::ResponseRange(found)) if found.kvs == expected.kvs)
        );
    }
}
