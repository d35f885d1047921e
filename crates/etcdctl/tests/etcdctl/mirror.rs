//! What `make-mirror` does when its destination is full, accepts only small requests, or has keys
//! that the source lacks.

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

#[test]
fn a_mirror_deletes_the_keys_that_the_source_has_deleted_meanwhile() {
    let source = TestCluster::start(1).expect("a cluster");
    let destination =
        TestCluster::start_with(1, |config| config.max_request_bytes = 1000).expect("a cluster");
    let from = source.endpoint(0);
    let to = destination.endpoint(0);
    let run = |endpoint: &String, lines: &[&str]| {
        for line in lines {
            assert_eq!(at(&[endpoint], line).code, 0, "{line}");
        }
    };
    // The last key is too large for the destination, which ends each run of the mirror.
    run(&from, &["put s/a 1", "put s/b 1", "put s/c 1", &format!("put s/z {}", "x".repeat(2000))]);
    let mirror = |flags: &str, end: &str| {
        let run = at(&[&from], &format!("make-mirror --prefix=s/ --dest-prefix=d/ {to}{flags}"));
        assert!(run.code == 1 && run.stderr.contains(end), "{run:?}");
        let keys = at(&[&to], "get a z --keys-only").stdout;
        Vec::from_iter(keys.split_whitespace()).join(" ")
    };
    // The destination's own key has the value that the source has deleted.
    run(&to, &["put d/own same", "put outside mine"]);
    run(&from, &["put s/own same", "del s/own"]);
    assert_eq!(mirror("", "no record of an earlier mirror"), "d/own outside");
    assert_eq!(mirror(" --extra-keys=keep", "too large"), "d/a d/b d/c d/own outside");
    run(&from, &["put s/a 2", "del s/a"]);
    assert_eq!(mirror("", "too large"), "d/b d/c d/own outside");

    run(&to, &["put d/own mine"]);
    run(&from, &["compaction 9", "del s/b"]);
    assert_eq!(mirror("", "1 keys that the source lacks"), "d/b d/c d/own outside");
    assert_eq!(mirror(" --extra-keys=keep", "too large"), "d/b d/c d/own outside");
    run(&to, &["del d/own"]);
    assert_eq!(mirror("", "too large"), "d/c outside");
    run(&from, &["del s/c", "put other 1", "compaction 12"]);
    assert_eq!(mirror("", "such as \"d/c\""), "d/c outside");
    assert_eq!(mirror(" --extra-keys=delete", "too large"), "outside");
}
