//! A command exits with 0 if it has done its whole job, and only then.

use std::fs;
use std::net::TcpListener;
use std::process::Command;

use testkit::etcd::embedded::{Endpoints as _, TestCluster};
use testkit::{Port, Process, Scratch};

use crate::mock::{at, down, etcdctl};

#[test]
fn a_snapshot_without_a_quorum_replaces_a_file_only_if_the_voters_are_down() {
    let scratch = Scratch::new("unconfirmed-snapshot");
    let mut cluster = TestCluster::start(2).expect("a cluster");
    let endpoint = cluster.endpoint(0);
    let path = |name: &str| scratch.path().join(name).display().to_string();
    assert_eq!(at(&[&endpoint], &format!("snapshot save {}", path("nightly.db"))).code, 0);
    let good = fs::read(path("nightly.db")).expect("a snapshot");
    assert_eq!(at(&[&endpoint], "put key later-value").code, 0);
    cluster.stop(1);
    // A member that accepts connections may be a part of a quorum, as far as etcdctl can tell.
    let address = cluster.endpoint(1).replace("http://", "");
    let silent_member = TcpListener::bind(address).expect("the stopped member's port");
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

    drop(silent_member);
    let run = at(&[&endpoint], &format!("snapshot save {}", path("nightly.db")));
    assert!(run.code == 0 && run.stderr.contains("too many voters are down"), "{run:?}");
    let bytes = fs::read(path("nightly.db")).expect("a snapshot");
    assert!(bytes.windows(11).any(|window| window == b"later-value"));
}

#[test]
fn a_learner_gives_a_snapshot_while_it_reaches_a_quorum() {
    let scratch = Scratch::new("snapshot-of-a-learner");
    let mut cluster = TestCluster::start(1).expect("a cluster");
    let [peer, client] = [Port::reserve(), Port::reserve()];
    let [peer_url, endpoint] = [&peer, &client].map(|port| format!("http://{}", port.address()));
    let voter = cluster.endpoint(0);
    let added = at(&[&voter], &format!("member add learner --learner --peer-urls={peer_url}"));
    let variables = added.stdout.lines().filter_map(|line| line.split_once('='));
    let mut command = Command::new(testkit::program("etcd"));
    command.env_clear().envs(variables.map(|(name, value)| (name, value.trim_matches('"'))));
    command.current_dir(scratch.path()).args(["--listen-peer-urls", &peer_url]);
    command.args(["--listen-client-urls", &endpoint, "--advertise-client-urls", &endpoint]);
    let _learner = testkit::must(Process::spawn_to(&scratch.path().join("log"), &mut command));
    assert_eq!(at(&[&voter], "put key later-value").code, 0);
    let file = scratch.path().join("nightly.db");
    let save = || etcdctl(&["--endpoints", &endpoint, "snapshot", "save", &file.to_string_lossy()]);
    testkit::eventually("a confirmed snapshot", || (save().code == 0).then_some(()));
    let bytes = fs::read(&file).expect("a snapshot");
    assert!(bytes.windows(11).any(|window| window == b"later-value"));
    cluster.stop(0);
    let run = save();
    assert_ne!(run.code, 0, "{run:?}");
}

#[test]
fn a_command_for_each_endpoint_fails_if_it_would_leave_one_out() {
    for command in ["endpoint health", "endpoint status", "endpoint hashkv", "defrag"] {
        for (words, reason) in [
            (&["--endpoints="][..], "there is no endpoint"),
            (&["--endpoints", "unix:///missing/a", "10.0.0.2"], "unexpected argument"),
            (&["m2"], "unexpected argument"),
            (&["--insecure-transport=false", "http://127.0.0.1:0"], "demands TLS"),
        ] {
            let run = etcdctl(&[&Vec::from_iter(command.split(' ')), words].concat());
            assert!(run.code == 128 && run.stderr.contains(reason), "{command}: {run:?}");
        }
    }
}

#[test]
fn arguments_name_the_endpoints() {
    let cluster = TestCluster::start(2).expect("a cluster");
    let [first, second] = [cluster.endpoint(0), cluster.endpoint(1)];
    let bare_first = first.replace("http://", "");
    for command in ["endpoint health", "endpoint status", "endpoint hashkv", "defrag"] {
        let run = |words: &str| etcdctl(&Vec::from_iter(format!("{command} {words}").split(' ')));
        // The variable names a member that is down, unless the line has the flag.
        for (words, count) in [
            (format!("{first} {second}"), 2),
            (format!("{first},{second}"), 2),
            (format!("--endpoints {first}, {second}"), 2),
            (format!("--endpoints {bare_first} {first} {second}"), 2),
            (format!("--cluster true {second}"), 2),
            (format!("--cluster false {second}"), 1),
            (format!("--endpoints {first} status "), 1),
        ] {
            let run = run(&format!("--command-timeout=60s {words}"));
            assert_eq!((run.code, run.stdout.lines().count()), (0, count), "{words}: {run:?}");
        }
        let run = run(&format!("--command-timeout=100ms --endpoints {first} {}", down()));
        assert!(run.code == 1 && run.stderr.contains(&down()), "{command}: {run:?}");
    }
}

#[test]
fn a_member_without_a_tls_url_is_refused_only_if_a_login_would_reach_it() {
    let port = Port::reserve();
    let endpoint = format!("https://{}", port.address());
    let cluster = TestCluster::start_with(1, |config| {
        config.listen_client_urls.push(cluster::Url::parse(&endpoint).expect("a URL"));
        config.client_auto_tls = true;
    });
    let _cluster = cluster.expect("a cluster");
    for (flag, code) in [("--hex", 0), ("--user=a:b", 1), ("--insecure-transport=false", 1)] {
        let line = format!("endpoint status --cluster --insecure-skip-tls-verify {flag}");
        let run = at(&[&endpoint], &format!("{line} --dial-timeout=60s"));
        assert_eq!(run.code, code, "{run:?}");
        assert_eq!(run.stderr.contains("advertises no client URL"), code == 1, "{run:?}");
    }
}

#[test]
fn a_line_that_names_no_work_prints_the_help() {
    for line in ["help nope", "help lease nope", "snapshot", "member -w json", "--debug"] {
        let run = at(&[&down()], line);
        assert!(run.code == 0 && (run.stdout + &run.stderr).contains("Usage:"), "{line}");
    }
}

#[test]
fn a_permission_keeps_its_end_after_an_empty_key() {
    let cluster = TestCluster::start(1).expect("a cluster");
    let run = |line: &str| at(&[&cluster.endpoint(0)], line);
    assert_eq!(run("role add r").code, 0);
    assert_eq!(run("role grant-permission r read  m").code, 0);
    assert!(run("role get r").stdout.contains("[\0, m)"));
    assert_eq!(run("role revoke-permission r  m").code, 0);
    assert!(!run("role get r").stdout.contains('['));
}

#[test]
fn a_word_that_would_be_ignored_or_is_missing_fails_the_command() {
    for (line, reason) in [
        ("snapshot -- save a", "needs a subcommand"),
        ("watch a b c", "one key and an optional range_end"),
        ("role grant-permission r read  m --prefix", "unexpected endkey"),
        ("--user defrag", "needs a subcommand"),
        ("check perf large", "accepts no arguments"),
        ("check datascale large", "accepts no arguments"),
        ("defrag --data-dir /missing/a /missing/b", "accepts no arguments"),
        ("role grant-permission r read a b c", "name one key"),
        ("role revoke-permission r a b c", "name one key"),
    ] {
        let run = at(&[&"unix:///missing/a".to_owned()], line);
        assert!(run.code != 0 && run.stderr.contains(reason), "{line}: {run:?}");
    }
}

#[test]
fn the_health_of_a_cluster_is_that_of_its_started_members() {
    let cluster = TestCluster::start(3).expect("a cluster");
    let endpoint = cluster.endpoint(0);
    let absent = Port::reserve();
    let health = || at(&[&endpoint], "endpoint health --cluster");
    assert_eq!(health().code, 0);
    // A cluster refuses the addition for some seconds after its members have connected.
    let add = format!("member add absent --peer-urls=http://{}", absent.address());
    testkit::must(testkit::Wait::new(testkit::PATIENCE).until("the addition", || {
        let run = at(&[&endpoint], &add);
        if run.code == 0 { Ok(()) } else { Err(run.stderr) }
    }));
    let run = health();
    assert!(run.code == 0 && run.stderr.contains("has never started"), "{run:?}");
}

#[cfg(target_os = "linux")]
#[test]
fn output_to_a_full_disk_fails_only_if_it_is_a_result() {
    let scratch = Scratch::new("full-output");
    let cluster = TestCluster::start(1).expect("a cluster");
    let endpoint = cluster.endpoint(0);
    let run = |line: &str| {
        let mut command = Command::new("sh");
        command.args(["-c", r#"exec "$@" >/dev/full"#, "-", env!("CARGO_BIN_EXE_etcdctl")]);
        command.env("ETCDCTL_ENDPOINTS", &endpoint).env("ETCDCTL_COMMAND_TIMEOUT", "60s");
        let output =
            testkit::process::output_of(command.current_dir(scratch.path()).args(line.split(' ')));
        (output.code, String::from_utf8_lossy(&output.stderr).into_owned())
    };
    for line in [
        "put a b",
        "del c",
        "compaction 1",
        "defrag",
        "alarm disarm",
        "endpoint health",
        "snapshot save a.db",
        "role add r",
    ] {
        let (code, error) = run(line);
        assert_eq!(code, 0, "{line}: {error}");
    }
    let (_, error) = run("watch a --rev 1 -- false");
    assert!(error.contains("exit status 1"), "the command has not run: {error}");
    for line in [
        "--version",
        "help",
        "put a b --prev-kv",
        "put a b -w json",
        "get a",
        "lease grant 60",
        "watch a --rev 1",
        "lock a",
        "elect b c",
    ] {
        let (code, error) = run(line);
        assert!(code == 1 && error.contains("standard output"), "{line}: {error}");
    }
}
