//! Tests automatic restarts, and startups with `--force-new-cluster` that could not serve clients.

use std::path::PathBuf;
use std::process::Command;
use std::{fs, thread};

use testkit::etcd::{Cluster, Launch, refused};
use testkit::process::output_of;
use testkit::{Process, Scratch, eventually, must, program};

use crate::standby::{add_learner, etcdctl, standby};
use crate::support::{assert_contains, make_pipe, succeed};
use crate::verdicts::contents;

const SECRET: &str =
    "a-key-for-tokens-that-is-long-enough-for-any-method-and-that-no-other-process-sees";

/// A voter with one key, which has added the learner 1.
fn with_learner(name: &str, flags: &[&'static str]) -> Cluster {
    let cluster = Cluster::start(name, 1, &[&["--strict-reconfig-check=false"], flags].concat());
    cluster.put(0, "kept");
    add_learner(&cluster, 1);
    cluster
}

fn failover_command(cluster: &Cluster) -> Command {
    etcdctl(cluster, 1..2, "standby takeover --yes")
}

fn fail_over(cluster: &Cluster) {
    succeed(&mut failover_command(cluster));
    assert_eq!(cluster.server(1).client().get(b"kept"), Ok(Some("v".into())));
}

/// Makes a named pipe that gives this text to its first reader.
fn write_to_fifo(path: PathBuf, text: String) {
    make_pipe(&path);
    thread::spawn(move || fs::write(path, text));
}

#[test]
fn a_restart_needs_neither_the_binary_nor_the_pipes_of_the_first_start() {
    let mut cluster = with_learner("restart-gone", &[]);
    let scratch = cluster.scratch.clone();
    let peer = cluster.peer_url(1);
    let client = cluster.endpoint(1);
    let config = format!(
        "name: n1\nstandby: true\ndata-dir: n1\nauth-token: jwt,sign-method=HS256,priv-key=key\n\
         listen-peer-urls: {peer}\ninitial-advertise-peer-urls: {peer}\n\
         listen-client-urls: {client}\nadvertise-client-urls: {client}\n\
         initial-cluster: n0={},n1={peer}\ninitial-cluster-state: existing\n",
        cluster.peer_url(0)
    );
    write_to_fifo(scratch.join("config"), config);
    write_to_fifo(scratch.join("key"), SECRET.to_owned());
    // A copy could not be executed while a child of another test has it open for writing.
    fs::hard_link(program("etcd"), scratch.join("renamed")).expect("a link");
    let launch = Launch::bare(scratch.path()).under(&["sh", "-c", r#"exec ./renamed "$@""#]);
    cluster.insert(1, launch.flags(&["--config-file=config"]).start());
    for name in ["config", "key", "renamed"] {
        fs::remove_file(scratch.join(name)).expect("removed");
    }
    fs::write(scratch.join("config"), "name: [").expect("an invalid file");
    cluster.take(0).kill();

    fail_over(&cluster);
    let read_proc_file = |name: &str| {
        fs::read_to_string(format!("/proc/{}/{name}", cluster.server(1).pid())).expect("a process")
    };
    assert_eq!(read_proc_file("comm"), "renamed\n");
    assert!(
        !read_proc_file("environ").contains(SECRET) && !read_proc_file("environ").contains(&peer)
    );
    assert_eq!(cluster.take(1).terminate().signal(), Some(15));
}

#[test]
fn a_signal_ends_a_standby_that_has_accepted_a_failover() {
    let mut cluster = with_learner("restart-signal", &[]);
    cluster.insert(1, standby(&cluster, 1).start());
    cluster.take(0).kill();
    let command = must(Process::spawn(&mut failover_command(&cluster)));
    let record = cluster.data(1).join("member/takeover");
    eventually("the record", || if record.exists() { Ok(()) } else { Err(command.log()) });
    assert_eq!(cluster.take(1).terminate().signal(), Some(15));
    drop(command);

    cluster.insert(1, standby(&cluster, 1).start());
    fail_over(&cluster);
}

#[test]
fn a_restarted_process_bootstraps_no_cluster() {
    let scratch = Scratch::new("restart-empty");
    let launch = Launch::new(&scratch.data()).env("QUORATE_RESTARTS", "1");
    assert!(refused(&launch.end()).contains("is not the data directory that it had"));
    assert!(!scratch.data().exists());
    fs::create_dir_all(scratch.data().join("member")).expect("a folder");
    assert!(refused(&launch.end()).contains("cannot fetch cluster info"));
}

#[test]
fn a_standby_whose_data_directory_was_exchanged_rejects_a_failover() {
    let mut cluster = with_learner("restart-swapped", &[]);
    cluster.insert(1, standby(&cluster, 1).start());
    cluster.take(0).kill();
    fs::rename(cluster.data(1), cluster.scratch.join("original")).expect("moved");
    fs::rename(cluster.data(0), cluster.data(1)).expect("moved");
    let output = output_of(&mut failover_command(&cluster));
    let text = String::from_utf8_lossy(&output.stderr);
    assert_contains(&text, "is not the database that the member runs on");
    assert!(!cluster.data(1).join("member/takeover").exists());
}

#[test]
fn a_learner_rejects_a_forced_start_and_fails_over_instead() {
    let mut cluster = with_learner("restart-forced", &["--self-heal"]);
    cluster.insert(1, standby(&cluster, 1).start());
    cluster.stop(1);
    cluster.take(0).kill();
    let before = contents(&cluster.data(1));
    for flag in ["--self-heal=false", "--standby=false", "--standby"] {
        let end = standby(&cluster, 1).flags(&["--force-new-cluster", flag]).end();
        assert!(refused(&end).contains("etcdctl standby takeover"), "{flag}");
        assert!(contents(&cluster.data(1)) == before, "a file has changed with {flag}");
    }
    cluster.insert(1, standby(&cluster, 1).start());
    fail_over(&cluster);
}
