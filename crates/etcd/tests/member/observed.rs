//! Tests of what operators see of a running member: metrics and log lines.

use std::thread;
use std::time::Duration;

use serde_json::Value;
use testkit::etcd::{Cluster, Launch, Server};
use testkit::process::Signal;
use testkit::{End, Scratch, eventually};

use crate::support::{
    NO_HEALTH_CHECK, NO_SLOW_TRANSFER, freeze, kill_all, remove_member, with_one_leader,
};

/// Warnings that etcd also logs during a normal startup, and those that a slow machine causes.
const USUAL_WARNINGS: [&str; 7] = [
    "it isn't recommended to use default name, please set a value for --name. Note that etcd might run into issue when multiple members have the same default name",
    "leader failed to send out heartbeat on time; took too long, leader is overloaded likely from slow disk",
    "waiting for ReadIndex response took too long, retrying",
    "apply request took too long",
    "simple token is not cryptographically signed",
    "slow fdatasync",
    "request stats",
];

/// The unusual warnings and errors that members of one cluster have logged before the first of them
/// was told to stop.
fn unexpected_warnings(ends: &[End]) -> Vec<String> {
    let lines = ends.iter().flat_map(|end| &end.lines);
    let lines: Vec<Value> =
        lines.map(|line| serde_json::from_str(line).expect("a line of JSON")).collect();
    let time = |line: &Value| line["ts"].as_str().expect("a time").to_owned();
    let stops = lines.iter().filter(|line| line["msg"] == "received signal; shutting down");
    let stop = stops.map(time).min().expect("they were told to stop");
    let is_unexpected = |line: &&Value| {
        let message = line["msg"].as_str().expect("a message");
        time(line) < stop && line["level"] != "info" && !USUAL_WARNINGS.contains(&message)
    };
    lines.iter().filter(is_unexpected).map(Value::to_string).collect()
}

#[test]
fn a_foreign_file_in_the_data_directory_is_logged_and_kept() {
    let scratch = Scratch::new("foreign");
    let launch = Launch::new(&scratch.data());
    let foreign = scratch.data().join("notes.txt");
    launch.start().terminate();
    std::fs::write(&foreign, "mine").expect("a file");
    std::fs::create_dir(scratch.data().join("set-aside-1")).expect("what a restore leaves");
    let warnings = unexpected_warnings(&[launch.start().terminate()]);
    let [warning] = warnings.as_slice() else { panic!("{warnings:?}") };
    assert!(
        warning.contains("found invalid file under data directory")
            && warning.contains("notes.txt"),
        "{warning}"
    );
    assert_eq!(std::fs::read(&foreign).expect("the file"), b"mine");
}

#[test]
fn only_the_shadow_of_a_migration_does_not_warn_of_the_defaults() {
    for (name, expected) in [("usual", 1), ("quorate-shadow", 0)] {
        let scratch = Scratch::new("default-warnings");
        let launch = Launch::new(&scratch.data()).flags(&[&format!("--name={name}")]);
        let log = launch.start().terminate().log();
        assert_eq!(log.matches("not cryptographically signed").count(), expected, "{log}");
    }
}

#[test]
fn a_start_logs_no_unexpected_warning() {
    let scratch = Scratch::new("quiet");
    for start in ["first", "second"] {
        let server = Launch::new(&scratch.data()).start();
        server.client().put(b"k", b"v").expect("put");
        assert_eq!(unexpected_warnings(&[server.terminate()]), [""; 0], "{start} start");
    }
}

#[test]
fn members_that_start_together_log_no_unexpected_warning() {
    // All members start alike. With the default, a second's stall of one would cause an election.
    let flags = ["--election-timeout=10000", NO_SLOW_TRANSFER];
    let mut cluster = Cluster::start("quiet-three", 0, &flags);
    for start in ["first", "second"] {
        cluster.start_together(0..3, |cluster, number| cluster.launch(number, 3, "new"));
        cluster.leader();
        for number in 0..3 {
            cluster.server(number).client().put(b"k", b"v").expect("put");
        }
        let servers: Vec<Server> = (0..3).map(|number| cluster.take(number)).collect();
        // They stop at the same time, because members left behind would have reason to warn.
        let ends: Vec<_> =
            servers.into_iter().map(|server| thread::spawn(|| server.terminate())).collect();
        let ends: Vec<End> = ends.into_iter().map(|end| end.join().expect("an end")).collect();
        assert_eq!(unexpected_warnings(&ends), [""; 0], "{start} start");
    }
}

/// The value of a sample; 0 if it is missing.
fn value(server: &Server, sample: &str) -> f64 {
    server.metrics().get(sample).copied().unwrap_or_default()
}

#[test]
fn heartbeats_that_leave_late_are_counted_and_logged() {
    let mut cluster = with_one_leader("late", 3, &[]);
    let leader = cluster.leader();
    let server = cluster.server(leader);
    // The leader confirms a read with heartbeats, from which the next ones are timed.
    server.client().get(b"k").expect("a read");
    freeze(server);
    // This pause is the fault. It is longer than two heartbeats.
    thread::sleep(Duration::from_millis(500));
    server.send(Signal::CONT);
    eventually("a late heartbeat", || {
        value(server, "etcd_server_heartbeat_send_failures_total") > 0.0
    });
    let end = cluster.take(leader).terminate();
    let text = "leader failed to send out heartbeat on time; took too long, leader is overloaded likely from slow disk";
    let line = end.lines.iter().find(|line| line.contains(text)).expect("a warning");
    let line: Value = serde_json::from_str(line).expect("JSON");
    assert_eq!(line["level"], "warn");
    assert_eq!(line["heartbeat-interval"], "100ms");
    assert_eq!(line["expected-duration"], "200ms");
    assert!(line["exceeded-duration"].is_string() && line["to"].is_string(), "{line}");
}

#[test]
fn reads_that_the_leader_does_not_confirm_are_counted_and_logged() {
    let mut cluster = Cluster::start("unconfirmed", 3, &[]);
    let survivor = cluster.leader();
    kill_all(&mut cluster, (0..3).filter(|number| *number != survivor));
    let mut server = cluster.take(survivor);
    thread::scope(|scope| {
        let client = server.client();
        scope.spawn(move || assert!(client.get(b"k").is_err(), "there is no quorum"));
        server.wait_for("waiting for ReadIndex response took too long, retrying");
        server.wait_for(
            "timed out waiting for read index response (local node might have slow network)",
        );
    });
    assert!(value(&server, "etcd_server_slow_read_indexes_total") > 0.0);
    server.kill();
}

#[test]
fn all_members_are_known_peers_until_they_are_removed() {
    let mut cluster = Cluster::start("known", 3, &[NO_HEALTH_CHECK]);
    let leader = cluster.leader();
    let removed = (leader + 1) % 3;
    let local = cluster.id(leader);
    let remote = cluster.id(removed);
    let sample = |remote: u64| {
        format!("etcd_network_known_peers{{Local=\"{local:x}\",Remote=\"{remote:x}\"}}")
    };
    let metrics = cluster.server(leader).metrics();
    for number in 0..3 {
        assert_eq!(metrics.get(&sample(cluster.id(number))), Some(&1.0));
    }
    remove_member(&cluster, leader, remote);
    assert_eq!(cluster.server(leader).metrics().get(&sample(remote)), Some(&0.0));
    cluster.take(removed).wait();
}

#[test]
fn a_debug_log_shows_messages_and_entries() {
    let cluster = &mut Cluster::start("debug", 3, &["--log-level=debug"]);
    let leader = cluster.leader();
    cluster.server(leader).client().put(b"k", b"v").expect("put");
    let log = cluster.take(leader).terminate().log();
    for message in ["sending Raft message", "received Raft message", "applied entries"] {
        assert!(log.contains(&format!("\"msg\":\"{message}\"")), "no {message:?} in\n{log}");
    }
}
