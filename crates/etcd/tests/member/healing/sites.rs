//! Tests of members that lose their disks in a cluster with standbys.

use std::fs;

use rustix::process::Signal;
use testkit::etcd::{Cluster, refused};
use testkit::eventually;

use crate::standby::standby;
use crate::support::{add_member, empty, freeze};

const FLAGS: [&str; 3] = ["--self-heal", "--max-learners=4", "--strict-reconfig-check=false"];

fn sites(name: &str, voters: usize, standbys: usize) -> Cluster {
    let mut cluster = Cluster::start(name, voters, &FLAGS);
    cluster.put(0, "first");
    for number in 0..voters {
        let is_decided = || cluster.server(number).page("/version").contains(r#"cluster":"3.7"#);
        eventually("the cluster's version", is_decided);
    }
    for number in voters..voters + standbys {
        add_member(&cluster, 0, number, true);
        // A new member may query any other, so all must know of it.
        cluster.agree();
        cluster.insert(number, standby(&cluster, number).start());
    }
    assert_eq!(cluster.agree(), 1);
    cluster
}

#[test]
fn a_voter_is_replaced_while_a_standby_is_down() {
    let mut cluster = sites("heal-standby-down", 3, 1);
    let old = cluster.id(2);
    cluster.take(3).kill();
    empty(&mut cluster, 2);
    cluster.run(2, 3);
    assert_ne!(cluster.id(2), old);
    assert_eq!(cluster.list(0).iter().filter(|member| !member.is_learner).count(), 3);
    assert_eq!(cluster.agree(), 1);
}

#[test]
fn an_emptied_standby_returns_only_if_the_other_is_not_in_a_second_cluster() {
    let mut cluster = sites("heal-two-clusters", 1, 2);
    let before = cluster.list(0);
    (1..3).for_each(|number| empty(&mut cluster, number));
    let unhealed = standby(&cluster, 1).flags(&["--self-heal=false"]);
    let initial = [0, 1, 2].map(|number| format!("n{number}={}", cluster.peer_url(number)));
    let end = unhealed.flags(&["--initial-cluster", &initial.join(",")]).end();
    assert!(refused(&end).contains("has already been bootstrapped"));

    fs::remove_dir_all(cluster.data(1)).expect("emptied");
    let mut waiting = standby(&cluster, 1).start_waiting();
    waiting.wait_for_text("cannot tell whether it has taken over");
    let alone = ["--self-heal=false", "--initial-cluster", &initial[2]];
    // A cluster that has not served clients yet does not count as a conflict, so the standby must
    // not query it until then.
    freeze(&waiting);
    let other = cluster.launch(2, 3, "new").flags(&alone).start();
    waiting.send(Signal::CONT);
    waiting.wait_for_text("its peers are in two clusters");
    assert_eq!(cluster.list(0), before);

    waiting.kill();
    other.kill();
    fs::remove_dir_all(cluster.data(2)).expect("emptied");
    cluster.start_together(1..3, standby);
    assert_eq!(cluster.agree(), 1);
}
