//! What `make-mirror` prints when its destination is full.

use testkit::etcd::embedded::{self, Cluster};

use crate::mock::at;

#[test]
fn a_full_destination_ends_the_mirror_with_the_cause_and_what_is_missing() {
    let mut config = embedded::config();
    let source = Cluster::start("mirror-source", 1, &config);
    config.quota_backend_bytes = 1;
    let destination = Cluster::start("mirror-destination", 1, &config);
    let from = source.endpoint(0);
    assert_eq!(at(&[&from], "put a 1").code, 0);
    for (revision, missing) in [(0, "the keys from \"a\" on"), (2, "with --rev=2")] {
        let run =
            at(&[&from], &format!("make-mirror --rev={revision} {}", destination.endpoint(0)));
        assert_eq!(run.code, 1, "{run:?}");
        for part in ["Error: etcdserver: mvcc: database space exceeded\n", missing, "Cause: "] {
            assert!(run.stderr.contains(part), "{run:?}");
        }
    }
}
