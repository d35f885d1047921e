//! Tests of the method `Downgrade` and of `--max-cluster-version` on clusters of this release. The
//! conformance run has those with etcd 3.5 and 3.6.

use api::etcdserverpb as pb;
use api::etcdserverpb::downgrade_request::DowngradeAction::{self, Cancel, Enable, Validate};
use testkit::etcd::{Cluster, Failure, Launch, Server, refused};
use testkit::{Scratch, eventually};

use crate::support::{NO_ELECTIONS, NO_SLOW_TRANSFER, add_member, with_one_leader};

/// The cluster version in the response, or the code and message of the error.
fn downgrade(server: &Server, action: impl Into<i32>, version: &str) -> String {
    let request = pb::DowngradeRequest { action: action.into(), version: version.to_owned() };
    match server.client().call::<pb::DowngradeResponse>("Maintenance/Downgrade", &request) {
        Ok(response) => response.version,
        Err(Failure::Status(code, text)) => format!("{code} {text}"),
        Err(failure) => panic!("the connection broke: {failure}"),
    }
}

/// Enables or cancels a downgrade to 3.6, which must succeed.
#[track_caller]
fn downgrade_through(cluster: &Cluster, number: usize, action: DowngradeAction) {
    let response = downgrade(cluster.server(number), action, "3.6");
    assert!(matches!(&*response, "3.6" | "3.7"), "{response}");
}

fn wait_for_version(cluster: &Cluster, version: &str) {
    let versions = format!("\"etcdcluster\":\"{version}\",\"storage\":\"{version}\"");
    for number in cluster.running() {
        eventually(&versions, || cluster.server(number).page("/version").contains(&versions));
    }
}

#[test]
fn only_the_previous_release_is_a_valid_target() {
    const INVALID: &str = "3 etcdserver: invalid downgrade target version";
    const MALFORMED: &str = "3 etcdserver: wrong downgrade target version format";
    let scratch = Scratch::new("targets");
    let server = Launch::new(&scratch.data()).start();
    for action in [Validate, Enable] {
        for version in ["3.5", "3.7", "3.8", "2.6"] {
            assert_eq!(downgrade(&server, action, version), INVALID, "{version}");
        }
        for version in ["", "3", "v3.6", "3.6.0.0", "3.99999999999999999999"] {
            assert_eq!(downgrade(&server, action, version), MALFORMED, "{version}");
        }
    }
    assert_eq!(downgrade(&server, 7, "3.6"), "2 etcdserver: unknown method");
    assert_eq!(downgrade(&server, Cancel, ""), "3.7");
    assert_eq!(downgrade(&server, Validate, "3.6.9"), "3.7");
    assert_eq!(server.client().status().downgrade_info, Some(pb::DowngradeInfo::default()));
}

#[test]
fn a_downgrade_waits_for_a_member_that_is_down_and_can_be_cancelled() {
    let mut cluster = with_one_leader("downgrade", 3, &[]);
    wait_for_version(&cluster, "3.7.0");
    cluster.put(0, "before");
    let down = cluster.follower();
    cluster.take(down).terminate();
    let [first, second] = cluster.running()[..] else { panic!("two members run") };
    downgrade_through(&cluster, first, Enable);
    let rejection = downgrade(cluster.server(second), Enable, "3.6");
    assert_eq!(rejection, "9 etcdserver: cluster has a downgrade job in progress");

    cluster.run(down, 3);
    wait_for_version(&cluster, "3.6.0");
    cluster.put(down, "during");
    downgrade_through(&cluster, down, Cancel);
    wait_for_version(&cluster, "3.7.0");
    assert_eq!(cluster.agree(), 2);
    assert!(cluster.take(down).terminate().log().contains("The server is ready to downgrade"));
}

#[test]
fn one_member_holds_the_version_under_a_leader_without_the_setting() {
    let mut cluster = Cluster::start("hold", 0, &[NO_SLOW_TRANSFER]);
    cluster.start_together(0..3, |cluster, number| {
        let launch = cluster.launch(number, 3, "new");
        match number {
            // It does not campaign before the others have a leader.
            0 => launch.flags(&["--max-cluster-version=3.6"]).flags(&NO_ELECTIONS),
            _ => launch,
        }
    });
    wait_for_version(&cluster, "3.6.0");
    assert_ne!(cluster.leader(), 0);
    cluster.take(0).terminate();
    cluster.run(0, 3);
    wait_for_version(&cluster, "3.7.0");
}

#[test]
fn the_version_follows_the_limit_up_but_not_down() {
    let scratch = Scratch::new("limit");
    let launch = |limit| Launch::new(&scratch.data()).flags(&["--max-cluster-version", limit]);
    for (limit, version) in [("3.5", "3.5.0"), ("3.6", "3.6.0"), ("", "3.7.0")] {
        let server = launch(limit).start();
        let page =
            format!(r#"{{"etcdserver":"3.7.5","etcdcluster":"{version}","storage":"{version}"}}"#);
        eventually(&page, || server.page("/version") == page);
        server.terminate();
    }
    let server = launch("3.5").start();
    assert!(server.page("/version").contains(r#""etcdcluster":"3.7.0""#));
    server.client().put(b"a", b"b").expect("put");
    server.terminate();
    launch("3.5").start_waiting().wait_for_text("is above --max-cluster-version");
}

#[test]
fn an_invalid_limit_is_rejected_before_anything_is_written() {
    let scratch = Scratch::new("bad-limit");
    let end = Launch::new(&scratch.data()).flags(&["--max-cluster-version=3.4"]).end();
    assert!(refused(&end).contains("must be a version from 3.5 to 3.7"));
    assert!(!scratch.data().exists());
}

#[test]
fn a_member_that_joins_during_a_downgrade_names_it() {
    let cluster = Cluster::start("downgrade-join", 1, &[]);
    wait_for_version(&cluster, "3.7.0");
    downgrade_through(&cluster, 0, Enable);
    add_member(&cluster, 0, 1, true);
    let end = cluster.launch(1, 2, "existing").end();
    assert!(end.log().contains("a downgrade is enabled"), "{}", end.log());
}
