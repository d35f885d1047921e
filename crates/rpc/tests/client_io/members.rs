//! Tests of membership changes, leadership transfers, and requests that are forwarded to the
//! leader.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use api::error::Error;
use api::etcdserverpb as pb;
use prost::Message;
use rpc::{LeaderAnswer, LeaderRequest, Limits};
use testkit::eventually_async;

use crate::client::{CallResult, Client};
use crate::member::{Member, NEVER, limits};

/// A member that leads a cluster of this many started voters, and a client of it. All voters have
/// been connected for long.
async fn cluster_of(voters: u64) -> (Member, Client) {
    let (member, client) = Member::start_with_client().await;
    for id in 1..=voters {
        member.add(&voter(id, &format!("n{id}")), Some(60));
    }
    (member, client)
}

fn voter(id: u64, name: &str) -> cluster::Member {
    cluster::Member {
        id,
        name: name.to_owned(),
        peer_urls: vec![format!("http://127.0.0.1:{id}")],
        ..cluster::Member::default()
    }
}

fn learner(id: u64, name: &str) -> cluster::Member {
    cluster::Member { is_learner: true, ..voter(id, name) }
}

async fn call(client: &Client, method: &str, request: &impl Message) -> CallResult {
    client.call(&format!("/etcdserverpb.{method}"), request).await
}

async fn add(client: &Client, urls: &[&str], is_learner: bool) -> CallResult {
    let peer_urls = urls.iter().map(|url| (*url).to_owned()).collect();
    call(client, "Cluster/MemberAdd", &pb::MemberAddRequest { peer_urls, is_learner }).await
}

async fn remove(client: &Client, id: u64) -> CallResult {
    call(client, "Cluster/MemberRemove", &pb::MemberRemoveRequest { id }).await
}

async fn update(client: &Client, id: u64, url: &str) -> CallResult {
    let request = pb::MemberUpdateRequest { id, peer_urls: vec![url.to_owned()] };
    call(client, "Cluster/MemberUpdate", &request).await
}

async fn promote(client: &Client, id: u64) -> CallResult {
    call(client, "Cluster/MemberPromote", &pb::MemberPromoteRequest { id }).await
}

async fn move_leader(client: &Client, target_id: u64) -> CallResult {
    call(client, "Maintenance/MoveLeader", &pb::MoveLeaderRequest { target_id }).await
}

/// Members as text: kind, name and peer URLs.
fn show(members: &[pb::Member]) -> String {
    let show = |member: &pb::Member| {
        let kind = if member.is_learner { "learner" } else { "voter" };
        format!("{kind} {:?} {}", member.name, member.peer_urls.join(","))
    };
    members.iter().map(show).collect::<Vec<_>>().join("; ")
}

const NOT_STARTED: &str = "2 etcdserver: re-configuration failed due to not enough started members";
const UNHEALTHY: &str = "14 etcdserver: unhealthy cluster";
const NOT_FOUND: &str = "5 etcdserver: member not found";

#[tokio::test]
async fn a_member_is_added() {
    let (_member, client) = cluster_of(1).await;
    let added: pb::MemberAddResponse =
        add(&client, &["http://b:2", "http://a:1"], false).await.ok();
    let header = pb::ResponseHeader { cluster_id: 7, member_id: 1, revision: 0, raft_term: 2 };
    assert_eq!(added.header, Some(header));
    let member = added.member.expect("the member");
    assert_eq!(show(std::slice::from_ref(&member)), r#"voter "" http://a:1,http://b:2"#);
    assert_eq!(added.members.len(), 2);
    assert!(added.members.contains(&member) && member.id != 0);

    for bad in [&[][..], &["http://a"], &["a:1"], &["http://a:1/path"], &["ftp://a:1"]] {
        let rejected = add(&client, bad, false).await;
        assert_eq!(rejected.error(), "3 etcdserver: given member URLs are invalid", "{bad:?}");
    }
}

#[tokio::test]
async fn a_url_belongs_to_one_member() {
    let (_member, client) = cluster_of(3).await;
    let exists = "9 etcdserver: Peer URLs already exists";
    assert_eq!(add(&client, &["http://127.0.0.1:2"], true).await.error(), exists);
    assert_eq!(update(&client, 1, "http://127.0.0.1:2").await.error(), exists);
    let updated: pb::MemberUpdateResponse = update(&client, 2, "http://127.0.0.1:2").await.ok();
    assert_eq!(updated.members.len(), 3);
    let updated: pb::MemberUpdateResponse = update(&client, 2, "http://10.0.0.2:2").await.ok();
    assert_eq!(
        show(&updated.members),
        r#"voter "n1" http://127.0.0.1:1; voter "n2" http://10.0.0.2:2; voter "n3" http://127.0.0.1:3"#
    );
    assert_eq!(update(&client, 9, "http://10.0.0.9:2").await.error(), NOT_FOUND);
}

#[tokio::test]
async fn a_second_voter_must_have_started_before_the_third() {
    let (member, client) = cluster_of(1).await;
    assert_eq!(add(&client, &["http://a:1"], false).await.code, 0);
    assert_eq!(add(&client, &["http://a:2"], false).await.error(), NOT_STARTED);
    assert_eq!(remove(&client, 1).await.error(), NOT_STARTED);
    assert_eq!(add(&client, &["http://a:2"], true).await.error(), UNHEALTHY);
    for other in member.state.cluster().members() {
        member.state.active_since.write().insert(other.id, long_ago());
    }
    assert_eq!(add(&client, &["http://a:2"], true).await.code, 0);
    assert_eq!(
        add(&client, &["http://a:3"], true).await.error(),
        "9 etcdserver: too many learner members in cluster"
    );
}

fn long_ago() -> Instant {
    ago(60)
}

fn ago(seconds: u64) -> Instant {
    Instant::now().checked_sub(Duration::from_secs(seconds)).expect("not at boot")
}

#[tokio::test]
async fn voters_must_be_connected_for_a_while() {
    let (member, client) = Member::start_with_client().await;
    member.add(&voter(1, "n1"), None);
    member.add(&voter(2, "n2"), Some(60));
    member.add(&voter(3, "n3"), None);
    // This connection stays new, however long the test takes.
    member.state.active_since.write().insert(3, Instant::now() + NEVER);
    assert_eq!(add(&client, &["http://a:1"], false).await.error(), UNHEALTHY);
    // A learner needs only a majority, but that must have been connected for as long.
    member.state.active_since.write().remove(&2);
    assert_eq!(add(&client, &["http://a:1"], true).await.error(), UNHEALTHY);
    member.state.active_since.write().insert(2, long_ago());
    assert_eq!(remove(&client, 2).await.error(), UNHEALTHY);
    assert_eq!(remove(&client, 1).await.error(), UNHEALTHY);
    member.state.active_since.write().remove(&3);
    assert_eq!(remove(&client, 2).await.error(), UNHEALTHY);
    let removed: pb::MemberRemoveResponse = remove(&client, 3).await.ok();
    assert_eq!(
        show(&removed.members),
        r#"voter "n1" http://127.0.0.1:1; voter "n2" http://127.0.0.1:2"#
    );
    assert_eq!(remove(&client, 3).await.error(), NOT_FOUND);
    assert_eq!(remove(&client, 9).await.error(), NOT_FOUND);

    // A voter is not added until the others have been connected for five seconds.
    let since = ago(4);
    member.state.active_since.write().insert(2, since);
    let error = add(&client, &["http://a:1"], false).await.error();
    assert!(error == UNHEALTHY || since.elapsed() > Duration::from_secs(5), "{error}");
}

#[tokio::test]
async fn only_a_learner_is_added_while_one_of_three_voters_is_down() {
    let (member, client) = cluster_of(3).await;
    member.state.active_since.write().remove(&3);
    assert_eq!(add(&client, &["http://a:1"], false).await.error(), UNHEALTHY);
    let added: pb::MemberAddResponse = add(&client, &["http://a:1"], true).await.ok();
    assert!(added.member.expect("the member").is_learner);
}

#[tokio::test]
async fn the_urls_of_a_change_that_waits_for_a_read_count_against_the_memory_limit() {
    let (member, client) =
        Member::with_client(Limits { proposal_bytes_max: 40_000, ..limits() }).await;
    member.add(&voter(1, "n1"), None);
    member.add(&learner(2, "n2"), None);
    let many = add(&client, &["http://a:1"; 2000], true).await.error();
    assert!(many.contains("too many requests"), "{many}");
    let one = add(&client, &["http://a:1"], true).await.error();
    assert!(one.contains("too many learner"), "{one}");
}

#[tokio::test]
async fn the_last_member_stays() {
    let (_member, client) = cluster_of(1).await;
    assert_eq!(remove(&client, 1).await.error(), NOT_STARTED);
}

#[tokio::test]
async fn without_the_checks_all_is_proposed() {
    let (member, client) =
        Member::with_client(Limits { strict_reconfig_check: false, ..limits() }).await;
    member.add(&voter(1, "n1"), None);
    assert_eq!(add(&client, &["http://a:1"], false).await.code, 0);
    assert_eq!(add(&client, &["http://a:2"], false).await.code, 0);
    assert_eq!(remove(&client, 1).await.code, 0);
}

#[tokio::test]
async fn a_promotion_needs_started_voters() {
    let (member, _) = cluster_of(1).await;
    for id in 2..=4 {
        member.add(&voter(id, ""), None);
    }
    member.add(&learner(5, "n5"), None);
    assert_eq!(rpc::may_promote(&member.state, true, 5), Err(Error::MemberNotEnoughStarted));
    assert_eq!(rpc::may_promote(&member.state, true, 9), Err(Error::MemberNotFound));
}

#[tokio::test]
async fn a_promotion_is_forwarded_to_the_leader() {
    let (member, client) = cluster_of(2).await;
    member.state.leader.store(2, Ordering::Relaxed);
    member.mock.set_leader_response(Ok(LeaderAnswer::Members(vec![voter(5, "n5")])));
    let promoted: pb::MemberPromoteResponse = promote(&client, 5).await.ok();
    assert_eq!(show(&promoted.members), r#"voter "n5" http://127.0.0.1:5"#);
    assert_eq!(member.mock.leader_requests(), [LeaderRequest::Promote(5)]);
    member.mock.set_leader_response(Err(Error::MemberNotLearner));
    assert_eq!(
        promote(&client, 5).await.error(),
        "9 etcdserver: can only promote a learner member"
    );
}

#[tokio::test]
async fn leases_are_renewed_by_the_leader() {
    let (member, client) = cluster_of(2).await;
    member.state.leader.store(2, Ordering::Relaxed);
    let mut stream = client.open("/etcdserverpb.Lease/LeaseKeepAlive", &[]).await;
    for (ttl, expected) in [(Some(5), 5), (None, 0)] {
        member.mock.set_leader_response(Ok(LeaderAnswer::Renewed(ttl)));
        stream.send(&pb::LeaseKeepAliveRequest { id: 3 });
        let renewed: pb::LeaseKeepAliveResponse = stream.next().await.expect("an answer");
        assert_eq!((renewed.id, renewed.ttl), (3, expected));
        let header = renewed.header.expect("a header");
        assert_eq!((header.member_id, header.revision), (1, 1));
    }
    assert_eq!(member.mock.leader_requests(), [LeaderRequest::LeaseRenew(3); 2]);
    member.mock.set_leader_response(Err(Error::NoLeader));
    stream.send(&pb::LeaseKeepAliveRequest { id: 3 });
    let end = stream.next::<pb::LeaseKeepAliveResponse>().await.expect_err("the end");
    assert_eq!((end.code, end.message.as_str()), (14, "etcdserver: no leader"));
    assert_eq!(member.mock.request_counts(), (0, 0));
}

#[tokio::test]
async fn the_leader_knows_how_long_leases_live() {
    let (member, client) = cluster_of(2).await;
    member.state.leader.store(2, Ordering::Relaxed);
    let request = pb::LeaseTimeToLiveRequest { id: 3, keys: true };
    let lease = apply::LeaseTtl { ttl: 4, granted_ttl: 9, keys: vec!["k".into()] };
    member.mock.set_leader_response(Ok(LeaderAnswer::LeaseTtl {
        lease: Some(lease),
        users_changed_at: None,
    }));
    let found: pb::LeaseTimeToLiveResponse =
        call(&client, "Lease/LeaseTimeToLive", &request).await.ok();
    assert_eq!((found.id, found.ttl, found.granted_ttl, found.keys.len()), (3, 4, 9, 1));
    member
        .mock
        .set_leader_response(Ok(LeaderAnswer::LeaseTtl { lease: None, users_changed_at: None }));
    let none: pb::LeaseTimeToLiveResponse =
        call(&client, "Lease/LeaseTimeToLive", &request).await.ok();
    assert_eq!((none.ttl, none.granted_ttl), (-1, 0));
    let requested = LeaderRequest::LeaseTimeToLive { id: 3, keys: true };
    assert_eq!(member.mock.leader_requests(), [requested; 2]);
}

#[tokio::test]
async fn leadership_is_moved_to_a_voter() {
    let (member, client) = cluster_of(2).await;
    member.add(&learner(3, "n3"), None);
    let bad = "9 etcdserver: bad leader transferee";
    assert_eq!(move_leader(&client, 3).await.error(), bad);
    assert_eq!(move_leader(&client, 9).await.error(), bad);
    let moving = move_leader(&client, 2);
    let moved = async {
        eventually_async("the transfer to start", async || member.mock.transfers() == [2]).await;
        member.state.leader.store(2, Ordering::Relaxed);
    };
    let (response, ()) = tokio::join!(moving, moved);
    assert_eq!(response.ok::<pb::MoveLeaderResponse>().header, None);
    assert_eq!(move_leader(&client, 1).await.error(), "9 etcdserver: not leader");
}

#[tokio::test]
async fn leadership_that_nobody_takes_stays() {
    let (member, client) = Member::start_with_client().await;
    member.add(&voter(1, "n1"), None);
    member.add(&voter(2, "n2"), None);
    let request = crate::client::frame(&pb::MoveLeaderRequest { target_id: 2 });
    let path = "/etcdserverpb.Maintenance/MoveLeader";
    let response = client.call_with(path, &[("grpc-timeout", "300m")], request).await;
    assert!(
        response.error() == "2 etcdserver: request timed out, leader transfer took too long"
            || response.error() == "4 context deadline exceeded",
        "{}",
        response.error()
    );
}

#[tokio::test]
async fn learners_reject_changes() {
    let (member, client) = cluster_of(2).await;
    member.state.is_learner.store(true, Ordering::Relaxed);
    let rejected = "9 etcdserver: rpc not supported for learner";
    assert_eq!(add(&client, &["http://a:1"], false).await.error(), rejected);
    assert_eq!(remove(&client, 2).await.error(), rejected);
    assert_eq!(update(&client, 2, "http://a:1").await.error(), rejected);
    assert_eq!(promote(&client, 2).await.error(), rejected);
    assert_eq!(move_leader(&client, 2).await.error(), rejected);
    let list = pb::MemberListRequest { linearizable: false };
    assert_eq!(call(&client, "Cluster/MemberList", &list).await.error(), rejected);
}
