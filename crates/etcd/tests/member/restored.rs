//! Tests of members that are restored from one snapshot.

use std::fs;
use std::process::Command;

use testkit::etcd::{Cluster, Server};
use testkit::{initial_cluster, program};

use crate::support::{empty, start_all, succeed};
use crate::waiting::await_reason;

const SNAPSHOT: &str = "snapshot.db";

/// Three members that have saved a snapshot with the key `saved`.
fn with_snapshot(name: &str, flags: &[&'static str]) -> Cluster {
    let cluster = Cluster::start(name, 3, flags);
    cluster.put(0, "saved");
    cluster.agree();
    let mut save = Command::new(program("etcdctl"));
    save.args(["--endpoints", &cluster.endpoint(0), "snapshot", "save"]);
    succeed(save.arg(cluster.scratch.join(SNAPSHOT)));
    cluster
}

/// Restores members into empty directories.
fn restore(cluster: &mut Cluster, indexes: &[usize]) {
    let places = [0, 1, 2].map(|index| cluster.place(index));
    for &index in indexes {
        drop(cluster.try_take(index).map(Server::kill));
        let place = &places[index];
        fs::remove_dir_all(place.data()).expect("a directory");
        let mut restore = Command::new(program("etcdutl"));
        restore.args(["snapshot", "restore"]).arg(cluster.scratch.join(SNAPSHOT));
        restore.args(["--name", &place.name(), "--initial-cluster", &initial_cluster(&places)]);
        restore.args(["--initial-advertise-peer-urls", &place.peer_url()]);
        succeed(restore.arg("--data-dir").arg(place.data()));
    }
}

fn revision(cluster: &Cluster, index: usize) -> i64 {
    cluster.server(index).client().all().expect("a read").0
}

fn has(cluster: &Cluster, index: usize, key: &str) -> bool {
    cluster.server(index).client().get(key.as_bytes()).expect("a read").is_some()
}

#[test]
fn each_restore_of_one_snapshot_exceeds_the_earlier_ones_also_beside_a_missed_member() {
    let mut cluster = with_snapshot("restore-twice", &["--self-heal"]);
    for restored in [&[0, 1, 2][..], &[0, 1]] {
        cluster.put(0, "lost");
        cluster.agree();
        let seen = revision(&cluster, 0);
        restore(&mut cluster, restored);
        start_all(&mut cluster, restored);
        assert!(revision(&cluster, 1) > seen);
        assert!(has(&cluster, 1, "saved") && !has(&cluster, 1, "lost"));
    }
    cluster.server_mut(2).wait_for_text("cluster ID mismatch");
    restore(&mut cluster, &[2]);
    start_all(&mut cluster, &[2]);
    assert_eq!(revision(&cluster, 2), revision(&cluster, 0));
}

#[test]
fn a_member_that_a_restore_has_missed_says_that_it_is_kept_out() {
    let mut cluster = with_snapshot("restore-missed", &[]);
    cluster.stop(2);
    restore(&mut cluster, &[0, 1]);
    start_all(&mut cluster, &[0, 1]);
    let _missed = cluster.launch(2, 3, "existing").start_waiting();
    await_reason(&cluster.endpoint(2), &[], "this member is kept out");
}

#[test]
fn members_that_have_never_run_together_are_a_majority() {
    let mut cluster = with_snapshot("restore-late", &[]);
    restore(&mut cluster, &[0, 1, 2]);
    start_all(&mut cluster, &[0, 1]);
    cluster.stop(1);
    start_all(&mut cluster, &[2]);
    cluster.put(2, "acknowledged");
    drop(cluster.take(0).kill());
    start_all(&mut cluster, &[1]);
    assert!(has(&cluster, 1, "acknowledged"));
}

#[test]
fn empty_members_with_self_healing_copy_the_only_restored_one() {
    let mut cluster = with_snapshot("restore-copied", &["--self-heal"]);
    (1..3).for_each(|index| empty(&mut cluster, index));
    restore(&mut cluster, &[0]);
    start_all(&mut cluster, &[0, 1, 2]);
    assert!((0..3).all(|index| has(&cluster, index, "saved")));
}

#[test]
fn a_member_that_is_restored_beside_a_majority_asks_to_be_replaced() {
    let mut cluster = with_snapshot("restore-one", &[]);
    restore(&mut cluster, &[2]);
    let mut restored = cluster.launch(2, 3, "new").start_waiting();
    restored.wait_for_text("Replace this member");
    await_reason(&cluster.endpoint(2), &[], "this member was restored");
    cluster.put(0, "later");
    restored.terminate();
}

#[test]
fn members_that_were_restored_without_a_record_keep_their_revision() {
    let mut cluster = with_snapshot("restore-no-record", &[]);
    let saved = revision(&cluster, 0);
    restore(&mut cluster, &[0, 1, 2]);
    fs::remove_file(cluster.data(0).join("member/restore")).expect("a record");
    start_all(&mut cluster, &[0, 1]);
    start_all(&mut cluster, &[2]);
    assert_eq!(revision(&cluster, 2), saved + 1_000_000_000);
}
