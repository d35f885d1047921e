//! Tests that a response belongs to its request, and is as fresh as its client has asked.

use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request::{RequestPut, RequestRange};
use api::internal::{InternalRequestRef, OpRef};
use api::wire::Encode as _;
use prost::Message as _;
use replica::Proposal;
use testkit::kv;

use crate::client::{GRANT, TXN, frame, get, serializable_get};
use crate::member::Member;

/// Another proposal with the same ID.
fn twin(Proposal { id, .. }: &Proposal, op: OpRef<'_>) -> Proposal {
    let entry = InternalRequestRef { id: *id, op: Some(op), ..Default::default() };
    Proposal::new(*id, entry.encode_to_vec().into())
}

/// A transaction whose compare does not hold.
fn failing_txn() -> pb::TxnRequest {
    let result = pb::compare::CompareResult::Greater.into();
    let compare = vec![pb::Compare { key: "absent".into(), result, ..Default::default() }];
    pb::TxnRequest { compare, ..Default::default() }
}

#[tokio::test]
async fn another_entry_with_the_same_id_does_not_answer_a_request() {
    let (member, client) = Member::start_with_client().await;
    let put = kv::txn([RequestPut(kv::put("k", ""))]);
    let request = pb::TxnRequest { success: put.success.clone(), ..failing_txn() };
    member.mock.delay(0);
    let call = client.start(TXN, &[], frame(&request)).await;
    let own = member.take_delayed().await;
    member.commit(twin(&own, OpRef::Txn(&put.encode_to_vec())));
    member.commit(twin(&own, OpRef::LeaseRevoke(b"")));
    member.commit(Proposal { data: own.data.to_vec().into(), ..own });
    assert!(!call.result().await.ok::<pb::TxnResponse>().succeeded);
}

#[tokio::test]
async fn a_chosen_lease_id_that_is_taken_is_replaced() {
    let (member, client) = Member::start_with_client().await;
    member.mock.delay(0);
    let call = client.start(GRANT, &[], frame(&pb::LeaseGrantRequest { ttl: 600, id: 0 })).await;
    let own = member.take_delayed().await;
    let entry = InternalRequestRef::decode(&own.data).expect("an entry");
    let taken = pb::LeaseGrantRequest::decode(entry.op.expect("a grant").message());
    let taken = taken.expect("a grant");
    assert_eq!(client.call(GRANT, &taken).await.code, 0);
    member.commit(own);
    let granted: pb::LeaseGrantResponse = call.result().await.ok();
    assert_eq!((granted.id == taken.id, granted.ttl), (false, 600));
    assert_eq!(client.call(GRANT, &taken).await.error(), "9 etcdserver: lease already exists");
}

#[tokio::test]
async fn a_transaction_needs_a_quorum_unless_it_has_ranges_and_all_are_serializable() {
    let (member, client) = Member::start_with_client().await;
    member.mock.reject(Some(api::Error::NoLeader));
    let stale = RequestRange(serializable_get());
    for (txn, code) in [
        (failing_txn(), 14),
        (pb::TxnRequest::default(), 14),
        (kv::txn([stale.clone(), RequestRange(get())]), 14),
        (pb::TxnRequest { success: kv::txn([stale]).success, ..failing_txn() }, 0),
    ] {
        assert_eq!(client.call(TXN, &txn).await.code, code, "{txn:?}");
    }
}
