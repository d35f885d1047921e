//! Tests that the log names the cause when a member waits, or a membership change fails.

use api::etcdserverpb as pb;
use testkit::etcd::Cluster;

use crate::support::{NO_HEALTH_CHECK, add_learner, assert_contains, kill_all};

#[test]
fn a_start_without_a_quorum_says_what_it_waits_for() {
    let mut cluster = Cluster::start("causes-quorum", 2, &[]);
    kill_all(&mut cluster, 0..2);
    let mut waiting = cluster.launch(0, 2, "new").start_waiting();
    waiting.wait_for("failed to publish local member to cluster through raft");
}

#[test]
fn a_rejected_change_names_the_voter_that_is_missing() {
    let mut cluster = Cluster::start("causes-voter", 1, &[]);
    let voter = |number| pb::MemberAddRequest {
        peer_urls: vec![cluster.peer_url(number)],
        is_learner: false,
    };
    let added: pb::MemberAddResponse = cluster.change(0, "Cluster/MemberAdd", &voter(1));
    let rejected =
        cluster.server(0).client().call::<pb::MemberAddResponse>("Cluster/MemberAdd", &voter(2));
    assert!(rejected.is_err());
    let id = added.member.expect("the new member").id;
    let fields = format!(r#""{id:x}","remote-member-name":"","reason":"it has never started"#);
    cluster.server_mut(0).wait_for_text("rejecting member add request");
    let log = cluster.take(0).kill().log();
    assert!(log.contains(&fields), "{log}");
}

#[test]
fn a_new_member_with_the_name_of_another_gets_advice() {
    let cluster = Cluster::start("causes-name", 2, &[NO_HEALTH_CHECK]);
    add_learner(&cluster, 0, 2);
    let [first, duplicate_name] = [0, 1].map(|number| cluster.place(number).name());
    let urls = [0, 1, 2].map(|number| cluster.peer_url(number));
    let list =
        format!("{first}={},{duplicate_name}={},{duplicate_name}={}", urls[0], urls[1], urls[2]);
    let flags = ["--name", &duplicate_name, "--initial-cluster", &list];
    let log = cluster.launch(2, 3, "existing").flags(&flags).end().log();
    assert_contains(&log, &format!(r#"already has this member's name","name":"{duplicate_name}""#));
}
