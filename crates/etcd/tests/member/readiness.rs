//! Tests when a member reports readiness.

use testkit::etcd::Cluster;

use crate::support::kill_all;

#[test]
fn replaying_an_old_publication_does_not_make_a_member_ready() {
    let mut cluster = Cluster::start("old-publication", 2, &["--backend-batch-interval=1h"]);
    // The attributes published by this run are only in the WAL.
    cluster.stop(0);
    cluster.run(0, 2);
    cluster.put(0, "k");
    kill_all(&mut cluster, 0..2);
    let mut alone = cluster.launch(0, 2, "existing").start_waiting();
    for _ in 0..2 {
        alone.wait_for_text("is starting a new election");
    }
    let log = alone.quit().log();
    assert!(!log.contains("ready to serve client requests"), "{log}");
}
