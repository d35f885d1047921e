use std::sync::atomic::Ordering;

use api::etcdserverpb as pb;
use api::mvccpb::KeyValue;
use pb::request_op::Request;
use pb::response_op::Response;
use prost::Message as _;
use testkit::kv::{self, put};

use crate::access::frame_of;
use crate::client::{DELETE, GRANT, PUT, RANGE, TXN};
use crate::member::Member;

fn get(key: &str) -> pb::RangeRequest {
    kv::range(key, "")
}

fn show(kvs: &[KeyValue]) -> String {
    let kvs = kvs.iter().map(|kv| {
        let text = |bytes: &bytes::Bytes| String::from_utf8_lossy(bytes).into_owned();
        format!("{}={}@{}", text(&kv.key), text(&kv.value), kv.mod_revision)
    });
    kvs.collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn a_key_is_put_read_and_deleted() {
    let (member, client) = Member::start_with_client().await;
    let reply = client.call(PUT, &put("a", "1")).await;
    assert_eq!((reply.http_status, reply.content_type.as_str()), (200, "application/grpc"));
    let response: pb::PutResponse = reply.ok();
    let header = pb::ResponseHeader { cluster_id: 7, member_id: 1, revision: 2, raft_term: 2 };
    assert_eq!(response.header, Some(header));
    assert_eq!(response.prev_kv, None);

    let mut again = put("a", "2");
    again.prev_kv = true;
    let response: pb::PutResponse = client.call(PUT, &again).await.ok();
    assert_eq!(show(&response.prev_kv.into_iter().collect::<Vec<_>>()), "a=1@2");

    let response: pb::RangeResponse = client.call(RANGE, &get("a")).await.ok();
    assert_eq!((show(&response.kvs).as_str(), response.count, response.more), ("a=2@3", 1, false));
    assert_eq!(response.header.map(|header| header.revision), Some(3));

    let delete = pb::DeleteRangeRequest { key: "a".into(), range_end: "z".into(), prev_kv: true };
    let response: pb::DeleteRangeResponse = client.call(DELETE, &delete).await.ok();
    assert_eq!((response.deleted, show(&response.prev_kvs).as_str()), (1, "a=2@3"));

    let response: pb::RangeResponse = client.call(RANGE, &get("a")).await.ok();
    assert_eq!((response.kvs.len(), response.count), (0, 0));
    assert_eq!(member.mock.request_counts(), (3, 2));
}

#[tokio::test]
async fn a_serializable_read_bypasses_consensus() {
    let (member, client) = Member::start_with_client().await;
    client.put("a", "1").await;
    let mut read = get("a");
    read.serializable = true;
    let response: pb::RangeResponse = client.call(RANGE, &read).await.ok();
    assert_eq!(show(&response.kvs), "a=1@2");
    assert_eq!(member.mock.request_counts(), (1, 0));
}

#[tokio::test]
async fn ranges_show_limits_and_counts() {
    let (_member, client) = Member::start_with_client().await;
    for n in 0..5 {
        client.put(format!("k{n}"), "v").await;
    }
    let mut range = get("k");
    range.range_end = "l".into();
    range.limit = 2;
    let response: pb::RangeResponse = client.call(RANGE, &range).await.ok();
    assert_eq!(
        (show(&response.kvs).as_str(), response.count, response.more),
        ("k0=v@2 k1=v@3", 5, true)
    );
    range.count_only = true;
    let response: pb::RangeResponse = client.call(RANGE, &range).await.ok();
    assert_eq!((response.kvs.len(), response.count, response.more), (0, 5, false));
}

#[tokio::test]
async fn a_range_of_many_keys_is_read_elsewhere() {
    let (_member, client) = Member::start_with_client().await;
    for n in 0..95 {
        let puts = (0..128).map(|m| Request::RequestPut(put(format!("k{n:02}{m:03}"), "v")));
        let _: pb::TxnResponse = client.call(TXN, &kv::txn(puts)).await.ok();
    }
    let mut range = get("k");
    range.range_end = "l".into();
    for (limit, expected, more) in [
        (0, 12_160, false),
        (10_001, 10_001, true),
        (10_000, 10_000, true),
        (20_000, 12_160, false),
    ] {
        range.limit = limit;
        let response: pb::RangeResponse = client.call(RANGE, &range).await.ok();
        assert_eq!((response.kvs.len(), response.count, response.more), (expected, 12_160, more));
        assert!(response.kvs.is_sorted_by(|a, b| a.key < b.key));
        assert_eq!(response.header.map(|header| header.revision), Some(96));
    }
}

#[tokio::test]
async fn a_large_value_comes_back_whole() {
    let (_member, client) = Member::start_with_client().await;
    let value: String = "0123456789abcdef".repeat(64 << 10);
    client.put("big", &value).await;
    let response: pb::RangeResponse = client.call(RANGE, &get("big")).await.ok();
    assert_eq!(response.kvs[0].value, value.as_bytes());
}

#[tokio::test]
async fn a_transaction_has_a_response_for_each_operation() {
    let (_member, client) = Member::start_with_client().await;
    let nested = kv::txn([Request::RequestPut(put("b", "2"))]);
    let txn = kv::txn([
        Request::RequestPut(put("a", "1")),
        Request::RequestRange(get("a")),
        Request::RequestTxn(nested),
    ]);
    let response: pb::TxnResponse = client.call(TXN, &txn).await.ok();
    assert!(response.succeeded);
    assert_eq!(response.header.map(|header| header.revision), Some(2));
    let responses: Vec<Response> =
        response.responses.into_iter().filter_map(|op| op.response).collect();
    let [Response::ResponsePut(put), Response::ResponseRange(range), Response::ResponseTxn(txn)] =
        responses.as_slice()
    else {
        panic!("{responses:?}");
    };
    let at_2 = Some(pb::ResponseHeader { revision: 2, ..Default::default() });
    assert_eq!(put.header, at_2);
    assert_eq!((range.header, show(&range.kvs).as_str()), (at_2, "a=1@2"));
    assert_eq!(txn.header, Some(pb::ResponseHeader::default()));
}

/// After a conflict, Kubernetes 1.38 waits until its watch has reached this revision. It fails the
/// request if the watch has not brought the conflicting change by then.
#[tokio::test]
async fn a_failed_transaction_without_else_has_the_current_revision() {
    let (_member, client) = Member::start_with_client().await;
    for key in ["updated", "deleted", "updated"] {
        client.put(key, "1").await;
    }
    let delete = |key: &str| Request::RequestDeleteRange(kv::delete(key, ""));
    let txn = kv::txn([delete("deleted")]);
    let _: pb::TxnResponse = client.call(TXN, &txn).await.ok();
    client.put("other", "1").await;

    for (key, outdated) in [("updated", 2), ("deleted", 3)] {
        for change in [Request::RequestPut(put(key, "2")), delete(key)] {
            let unchanged = pb::Compare {
                key: key.into(),
                result: pb::compare::CompareResult::Equal as i32,
                target: pb::compare::CompareTarget::Mod as i32,
                target_union: Some(pb::compare::TargetUnion::ModRevision(outdated)),
                ..Default::default()
            };
            let txn = pb::TxnRequest { compare: vec![unchanged], ..kv::txn([change]) };
            let response: pb::TxnResponse = client.call(TXN, &txn).await.ok();
            assert!(!response.succeeded && response.responses.is_empty(), "{txn:?}");
            assert_eq!(response.header.map(|header| header.revision), Some(6), "{txn:?}");
        }
    }
}

#[tokio::test]
async fn a_transaction_that_reads_makes_no_proposal() {
    let (member, client) = Member::start_with_client().await;
    let mut read = get("a");
    let txn = kv::txn([Request::RequestRange(read.clone())]);
    let _: pb::TxnResponse = client.call(TXN, &txn).await.ok();
    assert_eq!(member.mock.request_counts(), (0, 1));
    read.serializable = true;
    let txn = kv::txn([Request::RequestRange(read)]);
    let _: pb::TxnResponse = client.call(TXN, &txn).await.ok();
    assert_eq!(member.mock.request_counts(), (0, 1));
    let _: pb::TxnResponse = client.call(TXN, &pb::TxnRequest::default()).await.ok();
    assert_eq!(member.mock.request_counts(), (0, 2));
}

#[tokio::test]
async fn compaction_and_its_errors() {
    let (_member, client) = Member::start_with_client().await;
    for n in 0..3 {
        client.put("a", n.to_string()).await;
    }
    let compact = |revision| pb::CompactionRequest { revision, physical: true };
    let response: pb::CompactionResponse =
        client.call("/etcdserverpb.KV/Compact", &compact(3)).await.ok();
    assert_eq!(response.header.map(|header| header.revision), Some(4));
    let again = client.call("/etcdserverpb.KV/Compact", &compact(3)).await;
    assert_eq!(again.error(), "11 etcdserver: mvcc: required revision has been compacted");
    let future = client.call("/etcdserverpb.KV/Compact", &compact(9)).await;
    assert_eq!(future.error(), "11 etcdserver: mvcc: required revision is a future revision");
    let mut read = get("a");
    read.revision = 2;
    let old = client.call(RANGE, &read).await;
    assert_eq!(old.error(), "11 etcdserver: mvcc: required revision has been compacted");
}

#[tokio::test]
async fn leases() {
    let (member, client) = Member::start_with_client().await;
    let grant = |id, ttl| pb::LeaseGrantRequest { id, ttl };
    let response = client.grant(0, 100).await;
    assert!(response.id > 0 && response.ttl == 100, "{response:?}");
    let id = response.id;
    let duplicate = client.call(GRANT, &grant(id, 100)).await;
    assert_eq!(duplicate.error(), "9 etcdserver: lease already exists");
    let (proposals, _) = member.mock.request_counts();
    let long = client.call(GRANT, &grant(5, 9_000_000_001)).await;
    assert_eq!(long.error(), "11 etcdserver: too large lease TTL");
    assert_eq!(member.mock.request_counts().0, proposals + 1, "etcd proposes it all the same");

    let mut attached = put("a", "1");
    attached.lease = id;
    let _: pb::PutResponse = client.call(PUT, &attached).await.ok();
    let request = pb::LeaseTimeToLiveRequest { id, keys: true };
    let response: pb::LeaseTimeToLiveResponse =
        client.call("/etcdserverpb.Lease/LeaseTimeToLive", &request).await.ok();
    assert_eq!((response.granted_ttl, response.keys.as_slice()), (100, &["a".into()][..]));
    assert!((98..=100).contains(&response.ttl), "{response:?}");

    let response: pb::LeaseLeasesResponse = client
        .call("/etcdserverpb.Lease/LeaseLeases", &pb::LeaseLeasesRequest::default())
        .await
        .ok();
    assert_eq!(response.leases, [pb::LeaseStatus { id }]);

    let revoke = pb::LeaseRevokeRequest { id };
    let response: pb::LeaseRevokeResponse =
        client.call("/etcdserverpb.Lease/LeaseRevoke", &revoke).await.ok();
    assert_eq!(response.header.map(|header| header.revision), Some(3));
    let gone = client.call("/etcdserverpb.Lease/LeaseRevoke", &revoke).await;
    assert_eq!(gone.error(), "5 etcdserver: requested lease not found");
    let response: pb::LeaseTimeToLiveResponse =
        client.call("/etcdserverpb.Lease/LeaseTimeToLive", &request).await.ok();
    assert_eq!((response.ttl, response.granted_ttl), (-1, 0));
}

#[tokio::test]
async fn members_status_and_hashes() {
    let (member, client) = Member::start_with_client().await;
    let one = cluster::Member { id: 1, name: "n1".to_owned(), ..Default::default() };
    member.add(&one, None);
    let one = pb::Member { id: 1, name: "n1".to_owned(), ..Default::default() };
    for linearizable in [false, true] {
        let request = pb::MemberListRequest { linearizable };
        let response: pb::MemberListResponse =
            client.call("/etcdserverpb.Cluster/MemberList", &request).await.ok();
        assert_eq!(response.members, std::slice::from_ref(&one));
        assert_eq!(response.header.map(|header| header.revision), Some(0));
    }
    assert_eq!(member.mock.request_counts(), (0, 1));

    let response = client.status().await;
    assert_eq!((response.version.as_str(), response.leader), ("3.7.5", 1));
    assert!(response.errors.is_empty() && response.downgrade_info.is_some());

    let hash_kv = |revision| pb::HashKvRequest { revision };
    let response: pb::HashKvResponse =
        client.call("/etcdserverpb.Maintenance/HashKV", &hash_kv(0)).await.ok();
    assert_eq!((response.compact_revision, response.hash_revision), (-1, 1));
    let future = client.call("/etcdserverpb.Maintenance/HashKV", &hash_kv(9)).await;
    assert_eq!(future.error(), "11 etcdserver: mvcc: required revision is a future revision");
    let response: pb::HashResponse =
        client.call("/etcdserverpb.Maintenance/Hash", &pb::HashRequest::default()).await.ok();
    assert_eq!(response.header.map(|header| header.revision), Some(1));
    let response: pb::DefragmentResponse = client
        .call("/etcdserverpb.Maintenance/Defragment", &pb::DefragmentRequest::default())
        .await
        .ok();
    assert_eq!(response.header, None);
}

#[tokio::test]
async fn alarms() {
    let (_member, client) = Member::start_with_client().await;
    let alarm = |action: i32| pb::AlarmRequest { action, member_id: 1, alarm: 1 };
    let path = "/etcdserverpb.Maintenance/Alarm";
    let response: pb::AlarmResponse = client.call(path, &alarm(1)).await.ok();
    assert_eq!(response.alarms, [pb::AlarmMember { member_id: 1, alarm: 1 }]);
    let rejected = client.call(PUT, &put("a", "1")).await;
    assert_eq!(rejected.error(), "8 etcdserver: mvcc: database space exceeded");
    let response: pb::AlarmResponse = client.call(path, &alarm(2)).await.ok();
    assert_eq!(response.alarms.len(), 1);
    client.put("a", "1").await;
    let unknown = client.call(path, &alarm(7)).await;
    assert_eq!(unknown.error(), "2 etcdserver: unknown method");
}

#[tokio::test]
async fn invalid_requests_are_not_forwarded() {
    let (member, client) = Member::start_with_client().await;
    let error = async |path: &str, message: &[u8]| {
        client.call_with(path, &[], frame_of(message)).await.error()
    };
    let empty = "3 etcdserver: key is not provided";
    assert_eq!(error(RANGE, &[]).await, empty);
    assert_eq!(error(PUT, &[]).await, empty);
    assert_eq!(error(DELETE, &[]).await, empty);
    let sort = "3 etcdserver: invalid sort option";
    for range in [
        pb::RangeRequest { sort_order: 9, ..get("a") },
        pb::RangeRequest { sort_target: -1, ..get("a") },
    ] {
        assert_eq!(error(RANGE, &range.encode_to_vec()).await, sort);
    }
    let ignoring = pb::PutRequest { ignore_value: true, ..put("a", "1") };
    assert_eq!(error(PUT, &ignoring.encode_to_vec()).await, "3 etcdserver: value is provided");
    let ignoring = pb::PutRequest { ignore_lease: true, lease: 1, ..put("a", "1") };
    assert_eq!(error(PUT, &ignoring.encode_to_vec()).await, "3 etcdserver: lease is provided");
    let wide = kv::txn(vec![Request::RequestRange(get("a")); 129]);
    assert_eq!(
        error(TXN, &wide.encode_to_vec()).await,
        "3 etcdserver: too many operations in txn request"
    );
    let deep =
        (0..1000).fold(pb::TxnRequest::default(), |inner, _| kv::txn([Request::RequestTxn(inner)]));
    assert_eq!(
        error(TXN, &deep.encode_to_vec()).await,
        "3 etcdserver: too many operations in txn request"
    );
    assert_eq!(
        error(PUT, &[0xff; 3]).await,
        "13 grpc: error unmarshalling request: proto: cannot parse invalid wire-format data"
    );
    assert_eq!(
        error("/etcdserverpb.Lease/LeaseRevoke", &[0xff; 3]).await,
        "13 grpc: error unmarshalling request: proto: cannot parse invalid wire-format data"
    );
    assert_eq!(member.mock.request_counts(), (0, 0));
}

#[tokio::test]
async fn no_more_is_applied_than_committed() {
    let (member, client) = Member::start_with_client().await;
    member.mock.set_idle(true);
    member.state.committed.store(6, Ordering::Relaxed);
    // The thread that applies entries has published its progress first.
    member.state.applied.store(7, Ordering::Relaxed);
    let status = client.status().await;
    assert_eq!((status.raft_index, status.raft_applied_index), (7, 7));
}
