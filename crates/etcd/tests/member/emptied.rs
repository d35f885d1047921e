//! Members that start without the data with which they have run, or do not find it.

use std::fs;

use testkit::etcd::{Cluster, refused};
use testkit::{End, eventually};

use crate::healing::assert_logged;
use crate::support::{add_learner, assert_contains, empty, kill_all, put_through_each, try_remove};

/// Starts members that have all stored that the others have run.
fn established(name: &str, size: usize, flags: &[&'static str]) -> Cluster {
    let cluster = Cluster::start(name, size, flags);
    cluster.put(0, "acknowledged");
    assert_eq!(cluster.agree(), 1);
    cluster
}

fn assert_refused_for_its_loss(end: &End, id: u64) {
    assert_eq!(end.code(), 1, "{}", end.log());
    assert_contains(&end.log(), &format!("member {id:x} has already been bootstrapped"));
    assert_contains(&end.log(), "etcdctl member remove");
}

#[test]
fn an_emptied_member_is_refused_and_its_peers_name_it_until_it_is_removed() {
    let mut cluster = established("emptied", 3, &[]);
    let id = cluster.id(2);
    empty(&mut cluster, 2);
    for state in ["existing", "new"] {
        assert_refused_for_its_loss(&cluster.launch(2, 3, state).end(), id);
    }
    let metric = format!("etcd_server_peer_lost_data{{To=\"{id:x}\"}}");
    eventually("the report", || cluster.server(0).metrics().contains_key(&metric));
    put_through_each(&cluster, "without ");
    assert_eq!(cluster.agree(), 3);
    eventually("the removal", || {
        let _ = try_remove(&cluster.server(0).client(), id);
        !cluster.server(0).metrics().contains_key(&metric)
    });
    assert_logged(cluster.take(0), "has started without its data");
}

#[test]
fn a_witness_that_comes_after_a_restart_of_the_emptied_member_stops_it() {
    let mut cluster = established("emptied-late", 3, &[]);
    let id = cluster.id(2);
    empty(&mut cluster, 2);
    kill_all(&mut cluster, 0..2);
    let start = || {
        let mut server = cluster.launch(2, 3, "new").start_waiting();
        server.wait_for_text("serving peer traffic");
        server
    };
    start().terminate();
    let emptied = start();
    let _witness = cluster.launch(1, 3, "new").start_waiting();
    assert_refused_for_its_loss(&emptied.wait(), id);
}

#[test]
fn a_first_member_whose_flags_name_only_itself_is_stopped_by_those_that_it_has_added() {
    let mut cluster = established("emptied-first", 1, &[]);
    let id = cluster.id(0);
    add_learner(&cluster, 0, 1);
    cluster.run(1, 2);
    empty(&mut cluster, 0);
    assert_refused_for_its_loss(&cluster.launch(0, 1, "new").start_waiting().wait(), id);
}

#[test]
fn with_self_healing_a_late_witness_leads_to_a_replacement() {
    let flags = ["--self-heal", "--feature-gates=AutoPromoteLearners=true"];
    let mut cluster = established("emptied-heals", 3, &flags);
    let id = cluster.id(2);
    empty(&mut cluster, 2);
    kill_all(&mut cluster, 0..2);
    let mut unhealed = cluster.launch(2, 3, "new").flags(&["--self-heal=false"]).start_waiting();
    unhealed.wait_for_text("serving peer traffic");
    unhealed.terminate();
    cluster.start_together(0..3, |cluster, number| cluster.launch(number, 3, "new"));
    assert_ne!(cluster.id(2), id);
    assert_eq!(cluster.agree(), 1);
}

#[test]
fn with_self_healing_an_interrupted_start_on_an_emptied_disk_leads_to_a_replacement() {
    let flags = ["--self-heal", "--feature-gates=AutoPromoteLearners=true"];
    let mut cluster = established("emptied-interrupted", 3, &flags);
    let header = cluster.server(2).client().status().header.expect("a header");
    empty(&mut cluster, 2);
    let ids = wal::Metadata { node_id: header.member_id, cluster_id: header.cluster_id };
    let member_dir = cluster.data(2).join("member");
    fs::create_dir_all(&member_dir).expect("a directory");
    let log =
        wal::Wal::create(platform::OsDisk, &member_dir.join("wal"), &ids, wal::Options::default());
    log.and_then(wal::Wal::close).expect("a WAL without a state");
    cluster.run(2, 3);
    assert_ne!(cluster.id(2), header.member_id);
}

#[test]
fn self_healing_stops_if_the_wal_may_be_elsewhere() {
    let mut cluster = Cluster::start("emptied-wal-dir", 0, &["--self-heal"]);
    let wal_dir = cluster.data(9);
    let launch = |cluster: &Cluster, number| {
        let launch = cluster.launch(number, 3, "new");
        let flag = format!("--wal-dir={}", wal_dir.display());
        if number == 2 { launch.flags(&[&flag]) } else { launch }
    };
    cluster.start_together(0..3, launch);
    let id = cluster.id(2);
    let journal = cluster.data(2).join("member/self-heal");
    eventually("the journal", || journal.exists());
    cluster.stop(2);
    let forgotten = || refused(&cluster.launch(2, 3, "new").end());
    assert_contains(&forgotten(), &format!("may be intact in {}", wal_dir.display()));
    // As if the member had never run with self-healing.
    fs::remove_file(&journal).expect("removed");
    assert_contains(&forgotten(), "may be intact in another directory");
    cluster.start_together([2], launch);
    assert_eq!(cluster.id(2), id);
}

#[test]
fn a_data_directory_inside_another_is_refused() {
    let mut cluster = established("emptied-nested", 1, &[]);
    cluster.stop(0);
    let inner = cluster.data(0).join("member");
    for flag in ["--self-heal=false", "--self-heal"] {
        let data_dir = format!("--data-dir={}", inner.display());
        let end = cluster.launch(0, 1, "new").flags(&[&data_dir, flag]).end();
        assert_contains(&refused(&end), "is inside the data directory");
        assert!(!inner.join("member").exists());
    }
}
