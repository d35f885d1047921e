//! What `make-mirror` does when its destination is full, or accepts only small requests.

use testkit::etcd::embedded::{Endpoints as _, TestCluster};

use crate::mock::at;

#[test]
fn a_full_destination_ends_the_mirror_with_the_cause_and_what_is_missing() {
    let source = TestCluster::start(1).expect("a cluster");
    let destination =
        TestCluster::start_with(1, |config| config.quota_backend_bytes = 1).expect("a cluster");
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

#[test]
fn a_revision_that_is_too_large_for_the_destination_is_split() {
    let source = TestCluster::start(1).expect("a cluster");
    let destination =
        TestCluster::start_with(1, |config| config.max_request_bytes = 1000).expect("a cluster");
    let from = source.endpoint(0);
    let to = destination.endpoint(0);
    let long = "x".repeat(600);
    // The last value is too large by itself, which ends the mirror.
    for line in [
        format!("put a{long} 1"),
        format!("put b{long} 1"),
        "del a c".to_owned(),
        "put c 1".to_owned(),
        format!("put d {long}{long}"),
    ] {
        assert_eq!(at(&[&from], &line).code, 0);
    }
    let run = at(&[&from], &format!("make-mirror --rev=2 {to}"));
    assert!(run.stderr.contains("request is too large"), "{run:?}");
    assert_eq!(at(&[&to], "get a z").stdout, "c\n1\n");
}
