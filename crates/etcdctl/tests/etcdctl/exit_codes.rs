//! A command that has not done its whole job does not exit with 0.

use std::fs;

use testkit::Scratch;
use testkit::etcd::embedded::{Endpoints as _, TestCluster};

use crate::mock::{at, etcdctl};

#[test]
fn an_unconfirmed_snapshot_is_kept_but_replaces_no_file() {
    let scratch = Scratch::new("unconfirmed-snapshot");
    let mut cluster = TestCluster::start(2).expect("a cluster");
    let endpoint = cluster.endpoint(0);
    let path = |name: &str| scratch.path().join(name).display().to_string();
    assert_eq!(at(&[&endpoint], &format!("snapshot save {}", path("nightly.db"))).code, 0);
    let good = fs::read(path("nightly.db")).expect("a snapshot");
    assert_eq!(at(&[&endpoint], "put key later-value").code, 0);
    cluster.stop(1);
    for (name, kept) in [("nightly.db", "nightly.db.unconfirmed"), ("rescue.db", "rescue.db")] {
        // Without --command-timeout, only the read that cannot succeed has a time limit.
        let run = etcdctl(&["--endpoints", &endpoint, "snapshot", "save", &path(name)]);
        let notice = format!("kept at {} for a rescue", path(kept));
        assert!(run.code == 1 && run.stderr.contains(&notice), "{run:?}");
        let bytes = fs::read(path(kept)).expect("a snapshot");
        assert!(bytes.windows(11).any(|window| window == b"later-value"), "{kept}");
    }
    assert!(fs::read(path("nightly.db")).expect("a snapshot") == good);
    assert_eq!(scratch.path().read_dir().expect("a directory").count(), 3);
}

#[test]
fn a_command_for_each_endpoint_fails_if_it_would_leave_one_out() {
    for command in ["endpoint health", "endpoint status", "endpoint hashkv", "defrag"] {
        for (words, reason) in [
            (&["--endpoints="][..], "there is no endpoint"),
            (&["--endpoints", "unix:///missing/a", "unix:///missing/b"], "unexpected argument"),
        ] {
            let run = etcdctl(&[&Vec::from_iter(command.split(' ')), words].concat());
            assert!(run.code == 128 && run.stderr.contains(reason), "{command}: {run:?}");
        }
    }
}

#[cfg(target_os = "linux")]
#[test]
fn output_to_a_full_disk_fails() {
    let cluster = TestCluster::start(1).expect("a cluster");
    let endpoint = cluster.endpoint(0);
    for line in ["--version", "help", "put a b", "get a", "watch a --rev 1", "lock a", "elect b c"]
    {
        let mut command = std::process::Command::new("sh");
        command.args(["-c", r#"exec "$@" >/dev/full"#, "-", env!("CARGO_BIN_EXE_etcdctl")]);
        command.env("ETCDCTL_ENDPOINTS", &endpoint).env("ETCDCTL_COMMAND_TIMEOUT", "60s");
        let output = testkit::process::output_of(command.args(line.split(' ')));
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.code == 1 && error.contains("standard output"), "{line}: {error}");
    }
}
