//! Tests of `--self-heal` and `AutoPromoteLearners`. `tests/faults` has those under load.

mod join;
mod sites;

use std::fs;

use api::etcdserverpb as pb;
use api::etcdserverpb::alarm_request::AlarmAction;
use testkit::etcd::{Cluster, Server, refused};
use testkit::eventually;

use crate::corruption::{CORRUPT, alarms, alter};
use crate::support::{add_member, empty};

const FLAGS: [&str; 4] = [
    "--self-heal",
    "--feature-gates=AutoPromoteLearners=true,InitialCorruptCheck=true",
    "--snapshot-count=5",
    // A replacement needs a snapshot. A member that only restarts must get none, since that would
    // repair its data.
    "--snapshot-catchup-entries=8",
];
pub(crate) const KEYS: usize = 10;
const WAITING: &str = "self-heal: waiting";

pub(crate) fn filled(name: &str, members: usize) -> Cluster {
    filled_with(name, members, &FLAGS)
}

/// A cluster with these flags, whose members have [`KEYS`] keys.
pub(crate) fn filled_with(name: &str, members: usize, flags: &[&'static str]) -> Cluster {
    let cluster = Cluster::start(name, members, flags);
    (0..KEYS).for_each(|number| cluster.put(0, &format!("k{number}")));
    assert_eq!(cluster.agree(), KEYS);
    cluster
}

/// Checks that there are three voters with the same keys, none of which has the ID `old`.
pub(crate) fn assert_replaced(cluster: &Cluster, old: u64) {
    let members = cluster.list(0);
    assert_eq!(members.len(), 3);
    assert!(members.iter().all(|member| !member.is_learner && member.id != old), "{members:?}");
    assert_eq!(cluster.agree(), KEYS);
}

/// Checks that a member has fetched a database the given number of times, and has its old ID and
/// the others' keys.
pub(crate) fn assert_copied(cluster: &Cluster, number: usize, id: u64, copies: u32) {
    let metric = r#"etcd_server_self_heal_repairs_total{kind="database"}"#;
    assert_eq!(cluster.server(number).metrics()[metric], f64::from(copies));
    assert_eq!((cluster.id(number), cluster.agree()), (id, KEYS));
}

pub(crate) fn assert_logged(server: Server, text: &str) {
    let log = server.quit().log();
    assert!(log.contains(text), "no {text:?} in {log}");
}

#[test]
fn a_member_with_other_data_is_repaired_and_its_alarm_ends() {
    let mut cluster = filled("heal-altered", 3);
    let old = cluster.id(2);
    cluster.take(2).terminate();
    alter(&cluster.data(2));
    let action = AlarmAction::Activate.into();
    let request = pb::AlarmRequest { action, member_id: old, alarm: CORRUPT };
    let _: pb::AlarmResponse =
        eventually("alarm", || cluster.server(0).client().call("Maintenance/Alarm", &request).ok());
    cluster.run(2, 3);
    eventually("end of the alarm", || alarms(&cluster, 2).is_empty());
    assert_copied(&cluster, 2, old, 1);
    assert!(cluster.data(2).join("member/damaged/snap/db").exists());
    assert_logged(cluster.take(2), "its hash differs from that of a majority");
}

#[test]
fn a_corrupted_log_is_replaced_and_so_is_a_copy_that_fails_verification() {
    let mut cluster = filled("heal-log", 3);
    let old = cluster.id(2);
    let member = cluster.data(2).join("member");
    cluster.take(2).kill();
    let segment = member.join("wal/0000000000000000-0000000000000000.wal");
    fs::write(segment, [0xa5; 4096]).expect("overwritten");
    cluster.run(2, 3);
    assert_replaced(&cluster, old);

    // The replacement is reset to its unverified state, with wrong data.
    let replacement = cluster.id(2);
    cluster.take(2).terminate();
    alter(&cluster.data(2));
    let journal = fs::read_to_string(member.join("self-heal")).expect("a journal");
    let journal = journal.replacen("sound", &format!("verifying {replacement:x}"), 1);
    fs::write(member.join("self-heal"), journal).expect("written");
    let ungated = ["--feature-gates=InitialCorruptCheck=false"];
    cluster.insert(2, cluster.launch(2, 3, "new").flags(&ungated).start());
    assert_replaced(&cluster, replacement);
    assert_logged(cluster.take(2), "the data from the leader failed verification");
}

#[test]
fn two_emptied_members_wait_and_say_what_to_do() {
    let mut cluster = filled("heal-two", 3);
    (1..3).for_each(|number| empty(&mut cluster, number));
    let expect_waiting = |cluster: &Cluster, advice| {
        let mut both = [1, 2].map(|number| cluster.launch(number, 3, "new").start_waiting());
        both.iter_mut().for_each(|server| server.wait_for(WAITING));
        both.into_iter().for_each(|server| assert_logged(server, advice));
        assert!(!cluster.data(1).exists() && !cluster.data(2).exists());
    };
    expect_waiting(&cluster, "--force-new-cluster");
    cluster.take(0).terminate();
    expect_waiting(&cluster, "Start the other members");

    cluster.insert(0, cluster.launch(0, 3, "new").flags(&["--force-new-cluster"]).start());
    assert_eq!(cluster.agree(), KEYS);
    // That has removed the other members, and they stay removed.
    assert!(refused(&cluster.launch(1, 3, "new").end()).contains("etcdctl member add"));
}

#[test]
fn learners_are_promoted_and_an_emptied_single_initial_member_finds_them() {
    let mut cluster =
        filled_with("heal-grown", 1, &[FLAGS[0], FLAGS[1], "--strict-reconfig-check=false"]);
    for number in 1..3 {
        let added = add_member(&cluster, 0, number, true);
        // A new member may query any other, so all must know of it.
        (0..number).for_each(|other| drop(cluster.list(other)));
        cluster.run(number, number + 1);
        assert_eq!(cluster.id(number), added.member.expect("a member").id);
        eventually("promotion", || !cluster.server(number).client().status().is_learner);
    }
    assert_eq!(cluster.agree(), KEYS);
    let old = cluster.id(0);
    empty(&mut cluster, 0);
    // A long election timeout makes it listen for as long as a loaded machine may need.
    cluster.insert(0, cluster.launch(0, 1, "new").flags(&["--election-timeout=30000"]).start());
    assert_replaced(&cluster, old);
}
