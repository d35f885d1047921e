//! Tests the order of a stream's keep-alives, and that they wait neither for each other nor for
//! this member's state.

use api::etcdserverpb as pb;
use testkit::{eventually_async, kv};

use crate::auth::Users;
use crate::client::{Call, Client, GRANT, PUT, frame};
use crate::member::{LEADER_REQUESTS_MAX, Member};

const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

async fn next(stream: &mut Call) -> (i64, i64, Option<i64>) {
    let response: pb::LeaseKeepAliveResponse = stream.next().await.expect("an answer");
    (response.id, response.ttl, response.header.map(|header| header.revision))
}

#[tokio::test]
async fn responses_come_in_the_order_of_the_requests() {
    let (member, client) = Member::start_with_client().await;
    client.grant(5, 60).await;
    member.mock.reverse_responses(200);
    let mut stream = client.open(KEEP_ALIVE, &[]).await;
    for id in 0..1000 {
        stream.send(&pb::LeaseKeepAliveRequest { id: id % 7 });
    }
    for id in (0..1000).map(|id| id % 7) {
        assert_eq!(next(&mut stream).await, (id, if id == 5 { 60 } else { 0 }, Some(1)));
    }
}

/// The leader responds only when it has all that it waits for, as if it were far away.
#[tokio::test]
async fn only_memory_limits_in_flight_keep_alives_and_a_flood_leaves_others_their_share() {
    const FLOOD: usize = 2 * LEADER_REQUESTS_MAX;
    const OTHERS: usize = 500;
    let burst = |id: i64, count: usize| frame(&pb::LeaseKeepAliveRequest { id }).repeat(count);
    let (member, client) = Member::start_with_client().await;
    let wait_for = async |id: i64, count: usize| {
        let mut requested = Vec::new();
        eventually_async(&format!("{count} keep-alives at the leader"), async || {
            requested.extend(member.mock.leader_requests());
            requested.len() >= count
        })
        .await;
        assert!(
            requested == vec![rpc::LeaderRequest::LeaseRenew(id); count],
            "{}",
            requested.len()
        );
    };
    member.mock.reverse_responses(usize::MAX);
    let mut flood = client.start(KEEP_ALIVE, &[], burst(1, FLOOD).into()).await;
    wait_for(1, LEADER_REQUESTS_MAX / 4).await;

    let other = Client::connect(member.address).await;
    let mut stream = other.open(KEEP_ALIVE, &[]).await;
    stream.send_bytes(burst(2, OTHERS).into(), false);
    wait_for(2, OTHERS).await;

    member.mock.reverse_responses(1);
    stream.send(&pb::LeaseKeepAliveRequest { id: 2 });
    for (stream, id, count) in [(&mut stream, 2, OTHERS + 1), (&mut flood, 1, FLOOD)] {
        for _ in 0..count {
            assert_eq!(next(stream).await.0, id);
        }
    }
}

/// With a later revision, a client could see its lease alive at a revision after the deletion of
/// its keys.
#[tokio::test]
async fn a_response_has_the_revision_from_before_the_keep_alive() {
    let (member, client) = Member::start_with_client().await;
    member.mock.reverse_responses(2);
    let mut stream = client.open(KEEP_ALIVE, &[]).await;
    stream.send(&pb::LeaseKeepAliveRequest { id: 1 });
    let has_arrived = async || !member.mock.leader_requests().is_empty();
    eventually_async("the keep-alive at the leader", has_arrived).await;
    client.put("k", "v").await;
    stream.send(&pb::LeaseKeepAliveRequest { id: 2 });
    assert_eq!(next(&mut stream).await, (1, 0, Some(1)));
    assert_eq!(next(&mut stream).await, (2, 0, Some(2)));
}

#[tokio::test]
async fn only_a_rejected_keep_alive_waits_for_this_member_to_catch_up() {
    let (member, users) = Users::start().await;
    for (id, key) in [(1, "k"), (2, "a")] {
        users.root(GRANT, &pb::LeaseGrantRequest { id, ttl: 60 }).await;
        users.root(PUT, &pb::PutRequest { lease: id, ..kv::put(key, "v") }).await;
    }
    let mut stream = users.client.open(KEEP_ALIVE, &[("token", users.bob.as_str())]).await;
    member.mock.pause();
    for id in [1, 2, 1] {
        stream.send(&pb::LeaseKeepAliveRequest { id });
    }
    assert_eq!(next(&mut stream).await, (1, 60, Some(3)));
    member.mock.resume();
    let end = stream.next_bytes().await.expect_err("the end");
    assert_eq!(end.message, "etcdserver: permission denied");
    let requested = member.mock.leader_requests();
    let is_permitted =
        |item| matches!(item, &rpc::LeaderRequest::LeaseRenewIfCurrent { id: 1, .. });
    assert!(requested.iter().all(is_permitted), "{requested:?}");
}
