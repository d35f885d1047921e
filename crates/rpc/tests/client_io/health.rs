//! Tests of `grpc.health.v1.Health`. The server as a whole always serves, except during a
//! defragmentation with the feature gate `StopGRPCServiceOnDefrag`.

use std::sync::atomic::Ordering;

use api::health as pb;
use pb::health_check_response::ServingStatus::{self, NotServing, ServiceUnknown, Serving};
use rpc::Limits;

use crate::client::{Call, Client};
use crate::member::{Member, limits};

const CHECK: &str = "/grpc.health.v1.Health/Check";
const LIST: &str = "/grpc.health.v1.Health/List";
const WATCH: &str = "/grpc.health.v1.Health/Watch";

fn service(name: &str) -> pb::HealthCheckRequest {
    pb::HealthCheckRequest { service: name.to_owned() }
}

/// A member with the feature gate `StopGRPCServiceOnDefrag`.
fn gated() -> Member {
    Member::with_limits(Limits { stop_grpc_service_on_defrag: true, ..limits() })
}

fn defragment(member: &Member, is_in_progress: bool) {
    member.state.defragmenting.store(is_in_progress, Ordering::Relaxed);
}

/// The status of the server, as both Check and List report it.
async fn check_health(client: &Client) -> ServingStatus {
    let checked: pb::HealthCheckResponse = client.call(CHECK, &service("")).await.ok();
    let listed: pb::HealthListResponse =
        client.call(LIST, &pb::HealthListRequest::default()).await.ok();
    let listed: Vec<_> =
        listed.statuses.into_iter().map(|(name, item)| (name, item.status)).collect();
    assert_eq!(listed, [(String::new(), checked.status)]);
    checked.status()
}

async fn watch(client: &Client, name: &str) -> Call {
    let mut watch = client.open(WATCH, &[]).await;
    watch.send(&service(name));
    watch.half_close();
    watch
}

async fn next(watch: &mut Call) -> ServingStatus {
    watch.next::<pb::HealthCheckResponse>().await.expect("a status").status()
}

#[tokio::test]
async fn a_service_of_its_own_has_no_health() {
    let (_member, client) = Member::start_with_client().await;
    for name in ["etcdserverpb.KV", "x"] {
        let unknown = client.call(CHECK, &service(name)).await;
        assert_eq!(unknown.error(), "5 unknown service");
        assert_eq!(next(&mut watch(&client, name).await).await, ServiceUnknown);
    }
    assert_eq!(check_health(&client).await, Serving);
}

#[tokio::test]
async fn the_start_and_end_of_a_defragmentation_are_reported() {
    let member = gated();
    let client = Client::connect(member.address).await;
    let mut early = watch(&client, "").await;
    let mut unknown = watch(&client, "x").await;
    assert_eq!(next(&mut unknown).await, ServiceUnknown);
    for is_in_progress in [false, true, false] {
        defragment(&member, is_in_progress);
        let expected = if is_in_progress { NotServing } else { Serving };
        assert_eq!(next(&mut early).await, expected);
        assert_eq!(check_health(&client).await, expected);
        assert_eq!(next(&mut watch(&client, "").await).await, expected);
    }
    // The stream for the unknown service has received nothing more.
    member.start_shutdown();
    let end = unknown.next::<pb::HealthCheckResponse>().await.expect_err("the end");
    assert_eq!((end.code, end.message.as_str()), (14, "etcdserver: server stopped"));
}

/// As in etcd, only a defragmentation changes the status. A member without space or leader still
/// serves reads.
#[tokio::test]
async fn neither_alarms_nor_a_lost_leader_are_reported() {
    for (member, is_gated) in [(Member::start(), false), (gated(), true)] {
        let client = Client::connect(member.address).await;
        let mut reported = watch(&client, "").await;
        assert_eq!(next(&mut reported).await, Serving);
        member.state.alarms.write().push(apply::Alarm { member_id: 1, alarm: 1 });
        member.state.leader.store(0, Ordering::Relaxed);
        if !is_gated {
            defragment(&member, true);
        }
        assert_eq!(check_health(&client).await, Serving);
        // Streams are checked once a second, so when a call with a deadline ends, that check has
        // taken place.
        let late = client.open(WATCH, &[("grpc-timeout", "1m")]).await.result().await;
        assert_eq!(late.code, 4);
        member.start_shutdown();
        let end = reported.next::<pb::HealthCheckResponse>().await.expect_err("the end");
        assert_eq!(end.code, 14);
    }
}

#[tokio::test]
async fn a_learner_has_no_health() {
    let (member, client) = Member::start_with_client().await;
    member.state.is_learner.store(true, Ordering::Relaxed);
    for path in [CHECK, LIST, WATCH] {
        let rejected = client.call(path, &service("")).await;
        assert_eq!(rejected.error(), "9 etcdserver: rpc not supported for learner", "{path}");
    }
}
