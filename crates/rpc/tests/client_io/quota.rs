//! Tests of writes that exceed the quota of the backend or of a prefix. The member does not publish
//! alarms by itself, so each test chooses when one appears.

use std::sync::atomic::Ordering;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request::{RequestPut, RequestTxn};
use bytes::Bytes;
use rpc::Limits;
use testkit::kv;

use crate::client::{Call, Client, DELETE, GRANT, PUT, RANGE, TXN, frame, serializable_get};
use crate::deadlines::{settle, sum};
use crate::member::{Member, NEVER, limits};

const FULL: &str = "8 etcdserver: mvcc: database space exceeded";
const REJECTED: &str = "grpc_server_handled_total{grpc_code=\"ResourceExhausted\"";

fn writes() -> [(&'static str, Bytes); 3] {
    let put = kv::put("k", "");
    let txn = kv::txn([RequestPut(put.clone())]);
    let grant = pb::LeaseGrantRequest { ttl: 60, id: 0 };
    [(PUT, frame(&put)), (TXN, frame(&txn)), (GRANT, frame(&grant))]
}

async fn full_member(disk_timeout: Duration) -> (Member, Client) {
    let member = Member::with_limits(Limits {
        quota_bytes: 1000,
        election_timeout: Duration::ZERO,
        disk_timeout,
        ..limits()
    });
    member.state.db_size.store(1000, Ordering::Relaxed);
    let client = Client::connect(member.address).await;
    (member, client)
}

/// Waits until the member has handled this client's earlier writes. Deletions serve for that,
/// because a full member accepts them.
async fn catch_up(client: &Client) {
    let delete = kv::delete("other", "");
    for _ in 0..2 {
        assert_eq!(client.call(DELETE, &delete).await.code, 0);
    }
}

#[tokio::test]
async fn a_client_gets_its_error_only_when_the_alarm_is_raised() {
    for (path, request) in writes() {
        let (member, client) = full_member(NEVER).await;
        let call = client.start(path, &[], request).await;
        catch_up(&client).await;
        assert_eq!(sum(&member, REJECTED), 0.0, "{path}");

        member.state.alarms.write().push(apply::Alarm { member_id: 1, alarm: 1 });
        assert_eq!(call.result().await.error(), FULL, "{path}");
        // No call has waited for the proposal of the alarm, so it must not stay pending.
        settle(&member).await;
        assert_eq!(sum(&member, REJECTED), 1.0, "{path}");
    }
}

#[tokio::test]
async fn a_write_that_is_applied_beyond_the_quota_succeeds() {
    for (path, request) in writes() {
        let (member, client) = Member::start_with_client().await;
        member.mock.set_quota(1);
        assert_eq!(client.call_with(path, &[], request).await.error(), "0 ", "{path}");
    }
}

#[tokio::test]
async fn a_full_backend_raises_the_alarm() {
    let (_member, client) = full_member(NEVER).await;
    let [(path, request), ..] = writes();
    let _call = client.start(path, &[], request).await;
    catch_up(&client).await;
    let list = pb::AlarmRequest::default();
    let response: pb::AlarmResponse =
        client.call("/etcdserverpb.Maintenance/Alarm", &list).await.ok();
    assert_eq!(response.alarms, [pb::AlarmMember { member_id: 1, alarm: 1 }]);
}

#[tokio::test]
async fn the_error_is_the_same_if_the_alarm_does_not_come() {
    let [(path, request), ..] = writes();
    let (_member, client) = full_member(Duration::from_millis(1)).await;
    assert_eq!(client.start(path, &[], request.clone()).await.result().await.error(), FULL);

    let (member, client) = full_member(NEVER).await;
    let call = client.start(path, &[], request).await;
    catch_up(&client).await;
    member.state.leader.store(0, Ordering::Relaxed);
    assert_eq!(call.result().await.error(), FULL);
}

/// The number of keys below `t/`. The member has handled this client's earlier requests when it
/// responds.
async fn count_keys(client: &Client) -> i64 {
    let all = pb::RangeRequest { serializable: true, ..kv::range("t/", "t0") };
    client.call(RANGE, &all).await.ok::<pb::RangeResponse>().count
}

#[tokio::test]
async fn writes_at_once_get_the_responses_that_they_would_get_one_after_the_other() {
    let (member, client) = Member::start_with_client().await;
    member.mock.set_prefix_quota("t/* keys=3");
    member.mock.pause();
    let mut calls = Vec::new();
    for number in 0..60 {
        let put = kv::put(format!("t/a/{}", number % 6), "");
        let call = if number % 5 == 0 {
            let request = Some(RequestPut(put));
            let ops = vec![pb::RequestOp { request }];
            let txn = pb::TxnRequest { success: ops.clone(), failure: ops, compare: Vec::new() };
            client.start(TXN, &[], frame(&txn)).await
        } else {
            client.start(PUT, &[], frame(&put)).await
        };
        calls.push(call);
        assert_eq!(count_keys(&client).await, 0);
    }
    member.mock.resume();
    for (number, call) in calls.into_iter().enumerate() {
        let expected = if number % 6 < 3 { "0 " } else { FULL };
        assert_eq!(call.result().await.error(), expected, "{number}");
    }
    settle(&member).await;
}

/// Sends `first`, and then puts with `ignore_value` of the same key, before anything is applied.
/// Returns the calls of the latter.
async fn copy_behind(member: &Member, client: &Client, first: &pb::PutRequest) -> Vec<Call> {
    assert_eq!(client.call(PUT, &kv::put("t/1", "")).await.code, 0);
    member.mock.pause();
    let first = client.start(PUT, &[], frame(first)).await;
    assert_eq!(count_keys(client).await, 1);
    let copy = pb::PutRequest { ignore_value: true, prev_kv: true, ..kv::put("t/1", "") };
    let mut calls = Vec::new();
    for _ in 0..20 {
        calls.push(client.start(PUT, &[], frame(&copy)).await);
        assert_eq!(count_keys(client).await, 1);
    }
    member.mock.resume();
    assert_eq!(first.result().await.code, 0);
    calls
}

#[tokio::test]
async fn pinned_puts_run_once_and_get_the_responses_of_puts() {
    let (member, client) = Member::start_with_client().await;
    member.mock.set_prefix_quota("t/ written=100kB/24h");
    let calls = copy_behind(&member, &client, &kv::put("t/1", "")).await;
    for (version, call) in (2..).zip(calls) {
        let response: pb::PutResponse = call.result().await.ok();
        assert_eq!(response.prev_kv.expect("the key exists").version, version);
        assert_eq!(response.header.expect("a header").revision, version + 2);
    }
    settle(&member).await;
    assert_eq!(member.mock.request_counts().0, 2 + 20);
}

#[tokio::test]
async fn pinned_puts_whose_value_has_grown_are_checked_again() {
    let (member, client) = Member::start_with_client().await;
    member.mock.set_prefix_quota("t/ written=100kB/24h");
    let large = kv::put("t/1", vec![0; 30_000]);
    for (version, call) in (2..).zip(copy_behind(&member, &client, &large).await) {
        let before = call.result().await.ok::<pb::PutResponse>().prev_kv.expect("the key exists");
        assert_eq!((before.version, before.value.len()), (version, 30_000));
    }
    settle(&member).await;
    // All twenty were proposed without waiting, had no effect, and were proposed again.
    assert_eq!(member.mock.request_counts().0, 2 + 20 + 20);
}

#[tokio::test]
async fn a_transaction_is_never_pinned() {
    let (member, client) = Member::start_with_client().await;
    member.mock.set_prefix_quota("t/ written=100MB/24h");
    member.mock.pause();
    let first = client.start(PUT, &[], frame(&kv::put("t/1", ""))).await;
    assert_eq!(count_keys(&client).await, 0);
    let copy = pb::PutRequest { ignore_value: true, ..kv::put("t/1", "") };
    let txn = kv::txn([RequestPut(copy)]);
    let second = client.start(TXN, &[], frame(&txn)).await;
    assert_eq!(count_keys(&client).await, 0);
    member.mock.resume();
    assert_eq!(first.result().await.code, 0);
    assert!(second.result().await.ok::<pb::TxnResponse>().succeeded);
    settle(&member).await;
    // The key has changed, so a pinned request would have been proposed twice.
    assert_eq!(member.mock.request_counts().0, 2);
}

#[tokio::test]
async fn a_write_that_has_timed_out_keeps_its_reservation() {
    let (member, client) = Member::start_with_client().await;
    member.mock.set_prefix_quota("t/* keys=1");
    member.mock.pause();
    let first = frame(&kv::put("t/a/1", ""));
    assert_ne!(client.call_with(PUT, &[("grpc-timeout", "20m")], first).await.code, 0);
    let second = client.start(PUT, &[], frame(&kv::put("t/a/2", ""))).await;
    assert_eq!(count_keys(&client).await, 0);
    member.mock.resume();
    second.result().await;
    assert_eq!(count_keys(&client).await, 1);
}

#[tokio::test]
async fn a_prepared_write_releases_its_reservation_although_its_client_does_not_read() {
    let member = Member::with_limits(Limits {
        unwritten_bytes_max: 256 << 10,
        stall_timeout: NEVER,
        ..limits()
    });
    let non_reading = Client::connect(member.address).await;
    let other = Client::connect(member.address).await;
    other.put("k", vec![0; 1 << 20]).await;
    member.mock.set_prefix_quota("t/* keys=1");
    member.mock.pause();

    // This cluster has no version, so a nested transaction is prepared. It waits for a read index
    // with its quota reservation.
    let nested = kv::txn([RequestTxn(kv::txn([RequestPut(kv::put("t/a/1", ""))]))]);
    let _prepared = non_reading.start(TXN, &[], frame(&nested)).await;
    assert_eq!(count_keys(&non_reading).await, 0);
    // This response leaves the connection no capacity for another.
    let mut unread = non_reading.start(RANGE, &[], frame(&serializable_get())).await;
    unread.head().await;

    let held = other.start(PUT, &[], frame(&kv::put("t/a/2", ""))).await;
    assert_eq!(count_keys(&other).await, 0);
    member.mock.resume();
    assert_eq!(held.result().await.error(), FULL);
    assert_ne!(member.mock.request_counts().1, 0, "the transaction was prepared");
}

#[tokio::test]
async fn a_write_that_a_prefix_rejects_raises_no_alarm() {
    let (member, client) = Member::with_client(Limits { quota_bytes: 1 << 20, ..limits() }).await;
    member.mock.set_prefix_quota("t/* keys=1");
    assert_eq!(client.call(PUT, &kv::put("t/a/1", "")).await.code, 0);
    let put = kv::put("t/a/2", vec![0; 1 << 20]);
    assert_eq!(client.call(PUT, &put).await.error(), FULL);
    let request = Some(RequestPut(put));
    let txn = pb::TxnRequest { failure: vec![pb::RequestOp { request }], ..Default::default() };
    assert_eq!(client.call(TXN, &txn).await.error(), FULL);
    catch_up(&client).await;
    let list = pb::AlarmRequest::default();
    let response: pb::AlarmResponse =
        client.call("/etcdserverpb.Maintenance/Alarm", &list).await.ok();
    assert!(response.alarms.is_empty(), "{response:?}");
}

#[tokio::test]
async fn a_stop_without_a_leader_ends_the_writes_that_wait_for_their_prefix() {
    let (member, client) = Member::with_client(Limits { drain_timeout: NEVER, ..limits() }).await;
    member.mock.set_prefix_quota("t/* keys=1");
    member.state.leader.store(0, Ordering::Relaxed);
    let mut calls = Vec::new();
    for number in 0..3 {
        calls.push(client.start(PUT, &[], frame(&kv::put(format!("t/a/{number}"), ""))).await);
        assert_eq!(count_keys(&client).await, 0);
    }
    member.start_shutdown();
    for call in calls {
        assert_eq!(call.result().await.error(), "14 etcdserver: server stopped");
    }
    member.join().await;
}
