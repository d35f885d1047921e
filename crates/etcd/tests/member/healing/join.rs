//! Tests of `--join`. `tests/chart` has those under load.

use std::fs;

use api::etcdserverpb as pb;
use api::removal::RemovalRequest;
use testkit::etcd::{Cluster, Launch, refused};
use testkit::{Scratch, eventually};

use super::{KEYS, filled, filled_with};
use crate::support::{add_member, empty, try_remove};

/// Starts a member whose flags would also bootstrap a cluster of `size`.
fn joining(cluster: &Cluster, number: usize, size: usize, incarnation: &str) -> Launch {
    cluster.launch(number, size, "new").flags(&["--join", "--join-incarnation", incarnation])
}

/// Removes a running member, and waits for it to exit.
fn remove(cluster: &mut Cluster, number: usize) {
    let id = cluster.id(number);
    eventually("the removal", || try_remove(&cluster.server(0).client(), id).ok());
    assert_eq!(cluster.take(number).wait().code(), 0);
}

/// An initial member, and a member that has joined it and was removed in the incarnation `first`.
fn with_removed_member(name: &str) -> Cluster {
    let mut cluster = filled_with(name, 1, &["--self-heal", "--strict-reconfig-check=false"]);
    cluster.insert(1, joining(&cluster, 1, 2, "first").start());
    remove(&mut cluster, 1);
    cluster
}

#[test]
fn two_empty_members_join_a_single_one_and_bootstrap_no_cluster() {
    let mut cluster = filled("join-two", 1);
    cluster.start_together(1..3, |cluster, number| joining(cluster, number, 3, ""));
    assert_eq!(cluster.agree(), KEYS);
    let members = cluster.list(0);
    assert_eq!(members.iter().filter(|member| !member.is_learner).count(), 3, "{members:?}");
}

#[test]
fn a_removed_member_returns_only_in_another_incarnation_and_if_it_is_wanted() {
    let mut cluster = with_removed_member("join-removed");
    assert!(refused(&joining(&cluster, 1, 2, "first").end()).contains("stays out"));
    assert!(refused(&joining(&cluster, 1, 1, "second").end()).contains("it was removed"));
    assert_eq!(cluster.list(0).len(), 1);

    cluster.insert(1, joining(&cluster, 1, 2, "second").start());
    assert_eq!(cluster.agree(), KEYS);
    assert!(cluster.data(1).join("member/damaged/snap/db").exists());
}

#[test]
fn a_member_that_a_move_has_removed_returns_only_when_an_operator_adds_it() {
    let mut cluster = Cluster::start("join-barred", 1, &["--strict-reconfig-check=false"]);
    let joining = |cluster: &Cluster, number, incarnation: &str| {
        joining(cluster, number, number + 1, incarnation).flags(&["--self-heal"])
    };
    cluster.insert(1, joining(&cluster, 1, "first").start());
    let request = RemovalRequest { id: cluster.id(1), is_for_good: true };
    let _: pb::MemberRemoveResponse = cluster.change(0, "Cluster/MemberRemove", &request);
    assert_eq!(cluster.take(1).wait().code(), 0);
    assert!(refused(&joining(&cluster, 1, "second").end()).contains("for good"));
    fs::remove_dir_all(cluster.data(1)).expect("emptied");
    assert!(refused(&joining(&cluster, 1, "third").end()).contains("for good"));
    assert_eq!(cluster.list(0).len(), 1);

    add_member(&cluster, 0, 1, true);
    let existing = ["--initial-cluster-state=existing"];
    cluster.insert(1, joining(&cluster, 1, "third").flags(&existing).start());
    assert_eq!(cluster.list(0).len(), 2);
}

#[test]
fn a_removed_member_keeps_data_that_the_cluster_has_lost() {
    let mut cluster = with_removed_member("join-ahead");
    empty(&mut cluster, 0);
    cluster.insert(0, cluster.launch(0, 1, "new").start());
    let mut removed = joining(&cluster, 1, 2, "second").start_waiting();
    removed.wait_for_text("this member has data that the other members lack");
    crate::waiting::await_reason(&cluster.endpoint(1), &[], "waits for the operator");
    assert_eq!(cluster.list(0).len(), 1);
    assert!(cluster.data(1).join("member/snap/db").exists());
}

#[test]
fn a_member_joins_neither_without_a_quorum_nor_under_a_name_that_is_taken() {
    let mut cluster = filled("join-refused", 2);
    let name =
        cluster.list(0).into_iter().find(|member| member.id == cluster.id(1)).expect("listed").name;
    let initial = format!("other={},{name}={}", cluster.peer_url(0), cluster.peer_url(2));
    let same_name_member =
        joining(&cluster, 2, 3, "").flags(&["--name", &name, "--initial-cluster", &initial]);
    assert!(refused(&same_name_member.end()).contains("already has a member of this name"));

    cluster.take(1).kill();
    let mut waiting = joining(&cluster, 2, 3, "").start_waiting();
    waiting.wait_for_text("this member waits to join, but the cluster has no quorum");
    assert!(!cluster.data(2).exists());
}

#[test]
fn a_member_that_is_given_a_client_port_says_so() {
    let cluster = filled("join-client-port", 1);
    let initial = format!("other=http://{},new={}", cluster.server(0).address, cluster.peer_url(1));
    let launch = joining(&cluster, 1, 2, "").flags(&["--name=new", "--initial-cluster", &initial]);
    launch.start_waiting().wait_for_text("this is not a peer port");
    assert_eq!(cluster.list(0).len(), 1);
}

#[test]
fn joining_needs_self_healing() {
    let scratch = Scratch::new("join-alone");
    let end = Launch::new(&scratch.join("data")).flags(&["--join"]).end();
    assert!(refused(&end).contains("--join needs --self-heal"));
}
