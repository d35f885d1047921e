//! Starts beside etcd 3.4, which would crash on this server's entries.

use std::fs;
use std::path::Path;
use std::process::Command;

use testkit::etcd::{Cluster, refused};
use testkit::program;

use crate::migration::change;
use crate::mixed_cluster::mock_etcd;
use crate::support::{assert_contains, succeed};
use crate::verdicts::contents;

const OLD: &str = "runs etcd 3.4.23";

/// Leaves the versions of etcd 3.4 in a stopped member's database, and no checksums.
fn make_old(data: &Path) {
    change(data, &[("meta", "storageVersion", None), ("cluster", "clusterVersion", Some("3.4.0"))]);
    let path = data.join("member/snap/db");
    let unsealed = path.with_extension("unsealed");
    let mut unseal = Command::new(program("etcdutl"));
    unseal.args(["bbolt", "surgery", "unseal"]).arg(&path).arg("--output").arg(&unsealed);
    succeed(&mut unseal);
    fs::rename(unsealed, path).expect("moved");
    let _ = fs::remove_file(data.join("member/index-cache"));
}

fn stopped_old_cluster(name: &str, size: usize) -> Cluster {
    let mut cluster = Cluster::start(name, size, &[]);
    cluster.put(0, "key");
    cluster.agree();
    for number in 0..size {
        cluster.stop(number);
        make_old(&cluster.data(number));
    }
    cluster
}

#[test]
fn a_member_on_old_data_changes_no_file_beside_an_old_peer_that_answers_early_or_late() {
    let cluster = stopped_old_cluster("old-peer", 3);
    let files = contents(&cluster.data(0));
    let mut waiting = cluster.launch(0, 3, "new").start_waiting();
    waiting.wait_for_text("asking the other members for their releases");
    mock_etcd(&cluster.peer_url(2), "3.4.23", "3.4.0");
    assert_contains(&refused(&waiting.wait()), OLD);
    assert_contains(&refused(&cluster.launch(0, 3, "new").end()), OLD);
    assert!(contents(&cluster.data(0)) == files, "a file has changed");
}

#[test]
fn old_data_serves_alone_and_with_any_quorum() {
    for (size, running) in [(1, 1), (3, 2)] {
        let mut cluster = stopped_old_cluster("old-offline", size);
        cluster.start_together(0..running, |cluster, number| cluster.launch(number, size, "new"));
        assert!(cluster.server(0).client().get(b"key").expect("a range").is_some());
    }
}

#[test]
fn a_new_member_exits_beside_an_old_peer_that_answers_early_or_late() {
    let cluster = Cluster::start("old-founder", 0, &[]);
    let mut waiting = cluster.launch(0, 3, "new").start_waiting();
    waiting.wait_for("serving peer traffic");
    mock_etcd(&cluster.peer_url(2), "3.4.23", "not_decided");
    assert_contains(&refused(&waiting.wait()), OLD);
    assert_contains(&refused(&cluster.launch(1, 3, "new").end()), OLD);
}
