//! Tests of calls without a leader, or with one that does not respond. Codes and messages are those
//! of etcd 3.7.4 after the loss of its quorum.

use std::sync::atomic::Ordering;
use std::time::Duration;

use api::etcdserverpb as pb;
use bytes::Bytes;
use rpc::Limits;
use testkit::{eventually_async, kv};

use crate::client::{CallResult, Client, DELETE, GRANT, PUT, RANGE, TXN, WATCH, frame};
use crate::deadlines::{SHORT_TIMEOUT, settle, sum};
use crate::member::{Member, limits};

const COMPACT: &str = "/etcdserverpb.KV/Compact";
const MEMBER_REMOVE: &str = "/etcdserverpb.Cluster/MemberRemove";
/// The error of a write that has certainly not happened, which Go's client retries.
const NOT_DONE: &str = "4 context deadline exceeded";
/// The error of a write that may have happened.
const UNKNOWN: &str = "14 etcdserver: request timed out";
const NO_LEADER: &str = "14 etcdserver: no leader";

/// A member whose consensus does not respond. Its requests wait as long as their clients.
async fn start(leader: u64) -> (Member, Client) {
    unresponsive(Member::start(), leader).await
}

/// The same with a request timeout of a second, and a stopped clock.
async fn start_with_timeout(leader: u64) -> (Member, Client) {
    let disk_timeout = Duration::from_secs(1);
    let limits = Limits { election_timeout: Duration::ZERO, disk_timeout, ..limits() };
    unresponsive(Member::with_stopped_clock(limits), leader).await
}

async fn unresponsive(member: Member, leader: u64) -> (Member, Client) {
    member.state.leader.store(leader, Ordering::Relaxed);
    member.mock.pause();
    let client = Client::connect(member.address).await;
    (member, client)
}

fn get(serializable: bool) -> pb::RangeRequest {
    pb::RangeRequest { key: "k".into(), serializable, ..Default::default() }
}

/// One call of each kind, with its error without a leader and its error with a leader that does not
/// respond.
fn calls() -> Vec<(&'static str, Bytes, &'static str, &'static str)> {
    use pb::request_op::Request::{RequestPut, RequestRange};
    let alarm = pb::AlarmRequest::default();
    let compact = |physical| frame(&pb::CompactionRequest { revision: 1, physical });
    vec![
        (PUT, frame(&kv::put("k", "")), NOT_DONE, UNKNOWN),
        (DELETE, frame(&kv::put("k", "")), NOT_DONE, UNKNOWN),
        (TXN, frame(&kv::txn([RequestPut(kv::put("k", ""))])), NOT_DONE, UNKNOWN),
        (COMPACT, compact(false), NOT_DONE, UNKNOWN),
        (COMPACT, compact(true), NOT_DONE, UNKNOWN),
        (GRANT, frame(&alarm), NOT_DONE, UNKNOWN),
        ("/etcdserverpb.Lease/LeaseRevoke", frame(&alarm), NOT_DONE, UNKNOWN),
        ("/etcdserverpb.Maintenance/Alarm", frame(&alarm), NOT_DONE, UNKNOWN),
        (RANGE, frame(&get(false)), UNKNOWN, UNKNOWN),
        ("/etcdserverpb.KV/RangeStream", frame(&get(false)), UNKNOWN, UNKNOWN),
        (TXN, frame(&kv::txn([RequestRange(get(false))])), UNKNOWN, UNKNOWN),
        (
            "/etcdserverpb.Cluster/MemberList",
            frame(&pb::MemberListRequest { linearizable: true }),
            UNKNOWN,
            UNKNOWN,
        ),
        ("/etcdserverpb.Cluster/MemberList", frame(&alarm), "0 ", "0 "),
        (RANGE, frame(&get(true)), "0 ", "0 "),
        (TXN, frame(&kv::txn([RequestRange(get(true))])), "0 ", "0 "),
        ("/etcdserverpb.Maintenance/Status", frame(&alarm), "0 ", "0 "),
        ("/etcdserverpb.Maintenance/HashKV", frame(&alarm), "0 ", "0 "),
        ("/etcdserverpb.Maintenance/Hash", frame(&alarm), "0 ", "0 "),
        ("/etcdserverpb.Maintenance/Defragment", frame(&alarm), "0 ", "0 "),
        ("/etcdserverpb.Lease/LeaseLeases", frame(&alarm), "0 ", "0 "),
    ]
}

async fn assert_ends(leader: u64) {
    let (member, client) = start_with_timeout(leader).await;
    let mut failing = Vec::new();
    for (path, request, without_leader, with_leader) in calls() {
        let call = client.start(path, &[], request).await;
        match if leader == 0 { without_leader } else { with_leader } {
            "0 " => assert_eq!(call.result().await.error(), "0 ", "{path}, leader {leader}"),
            error => failing.push((path, call, error)),
        }
    }
    member.start_clock().await;
    for (path, call, error) in failing {
        assert_eq!(call.result().await.error(), error, "{path}, leader {leader}");
    }
}

#[tokio::test]
async fn each_kind_of_call_ends_as_in_etcd() {
    tokio::join!(assert_ends(0), assert_ends(1));
}

#[tokio::test]
async fn an_unreachable_leader_is_named_as_the_reason() {
    let (member, client) = start_with_timeout(2).await;
    member.start_clock().await;
    let lost = "14 etcdserver: request timed out, possibly due to connection lost";
    assert_eq!(client.call(PUT, &kv::put("k", "")).await.error(), lost);
}

#[tokio::test]
async fn calls_that_require_a_leader_do_not_wait_for_one() {
    let (_member, client) = start(0).await;
    let required = [("hasleader", "true")];
    let range = client.call_with(RANGE, &required, frame(&get(true))).await;
    assert_eq!(range.error(), NO_LEADER);
    let watch = client.call_with(WATCH, &required, Bytes::new()).await;
    assert_eq!(watch.error(), NO_LEADER);
}

/// When there is a leader again, only the changes whose callers still wait are made.
#[tokio::test]
async fn a_write_waits_for_a_leader_as_long_as_its_client() {
    let (member, client) = start(0).await;
    member.mock.resume();
    let soon = [("grpc-timeout", "100m")];
    assert_eq!(client.call_with(PUT, &soon, frame(&kv::put("late", ""))).await.error(), NOT_DONE);
    let remove = frame(&pb::MemberRemoveRequest { id: 5 });
    assert_eq!(client.call_with(MEMBER_REMOVE, &soon, remove).await.error(), NOT_DONE);
    let mut cancelled = client.open(PUT, &[]).await;
    cancelled.send(&kv::put("given up", ""));
    cancelled.reset();
    let mut waiting = client.open(PUT, &[]).await;
    waiting.send(&kv::put("k", ""));
    // This gets its response after the other calls, so the member has read all of them by then.
    let status: CallResult = client.call("/etcdserverpb.Maintenance/Status", &get(true)).await;
    assert_eq!(status.code, 0);
    member.state.leader.store(1, Ordering::Relaxed);
    assert_eq!(
        waiting.next::<pb::PutResponse>().await.expect("done").header.expect("one").revision,
        2
    );
    let all = kv::range("\0", "\0");
    let found: pb::RangeResponse = client.call(RANGE, &all).await.ok();
    assert_eq!((found.count, member.mock.request_counts().0), (1, 1));
}

#[tokio::test]
async fn a_write_that_a_leader_has_lost_is_repeated_only_while_its_client_waits() {
    let (member, client) = start(1).await;
    member.mock.lose(4);
    assert_ne!(client.call_with(PUT, &SHORT_TIMEOUT, frame(&kv::put("late", ""))).await.code, 0);
    let cancelled = client.start(PUT, &[], frame(&kv::put("given up", ""))).await;
    let mut waiting = client.start(PUT, &[], frame(&kv::put("k", ""))).await;
    client.catch_up().await;
    cancelled.reset();
    client.catch_up().await;
    member.mock.resume();
    waiting.next::<pb::PutResponse>().await.expect("done");
    let all = kv::range("\0", "\0");
    let found: pb::RangeResponse = client.call(RANGE, &all).await.ok();
    assert_eq!((found.count, found.kvs[0].version), (1, 1));
    assert_eq!(sum(&member, "etcd_server_proposals_failed_total"), 2.0);
    assert_eq!(sum(&member, "etcd_server_proposals_pending"), 0.0);
}

/// Makes three writes and two membership changes, whose client gives up in each possible way.
async fn cancel_writes(client: &Client) {
    let remove = pb::MemberRemoveRequest { id: 5 };
    assert_ne!(client.call_with(PUT, &SHORT_TIMEOUT, frame(&kv::put("k", ""))).await.code, 0);
    assert_ne!(client.call_with(MEMBER_REMOVE, &SHORT_TIMEOUT, frame(&remove)).await.code, 0);
    let mut calls = Vec::new();
    for (path, request) in [
        (PUT, frame(&kv::put("k", ""))),
        (PUT, frame(&kv::put("l", ""))),
        (MEMBER_REMOVE, frame(&remove)),
    ] {
        calls.push(client.start(path, &[], request).await);
    }
    client.catch_up().await;
    calls.into_iter().for_each(crate::client::Call::reset);
    client.catch_up().await;
}

/// etcd's alert for failed proposals rests on this count. It leaves out membership changes.
#[tokio::test]
async fn each_write_that_is_cancelled_counts_as_one_failed_proposal() {
    for (leader, rejection) in [(0, None), (1, None), (1, Some(api::Error::TooManyRequests))] {
        let (member, client) = start(leader).await;
        member.add(&cluster::Member { id: 5, is_learner: true, ..Default::default() }, Some(60));
        member.mock.reject(rejection);
        cancel_writes(&client).await;
        member.state.leader.store(1, Ordering::Relaxed);
        member.mock.resume();
        settle(&member).await;
        let failed = sum(&member, "etcd_server_proposals_failed_total");
        assert_eq!(failed, 3.0, "leader {leader}, refusal {rejection:?}");
    }
}

#[tokio::test]
async fn a_compaction_is_waited_for_as_long_as_it_takes() {
    let (member, client) = start_with_timeout(1).await;
    member.mock.resume();
    for _ in 0..3 {
        assert_eq!(client.call(PUT, &kv::put("k", "")).await.code, 0);
    }
    member.mock.set_idle(true);
    let mut compaction = client.open(COMPACT, &[]).await;
    compaction.send(&pb::CompactionRequest { revision: 3, physical: true });
    let compacted = pb::RangeRequest { revision: 2, ..get(true) };
    let has_started = async || client.call(RANGE, &compacted).await.code != 0;
    eventually_async("the compaction to start", has_started).await;
    member.start_clock().await;
    // A later call gives up, so the compaction has waited longer than other calls may.
    member.mock.pause();
    assert_eq!(client.call(PUT, &kv::put("k", "")).await.error(), UNKNOWN);
    member.mock.resume();
    member.mock.set_idle(false);
    let done: pb::CompactionResponse = compaction.next().await.expect("done");
    assert!(done.header.expect("a header").revision >= 4);
}
