//! The data directories of each format open, and hold what the server that wrote them reported.
//! `crates/etcd/tests/fixtures/README.md` describes them.

use std::fs;
use std::path::Path;
use std::process::Command;

use testkit::etcd::Launch;
use testkit::{Scratch, program};

use crate::support::{code_and_text, succeed};
use crate::verdicts::verify;

/// Unpacks a directory of an archive in `fixtures`.
fn unpack(archive: &str, name: &str) -> Scratch {
    let scratch = Scratch::new(&format!("{archive}-{name}"));
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures");
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(fixtures.join(format!("{archive}.tar.gz"))).arg("-C").arg(scratch.path());
    succeed(tar.args(["--no-same-owner", "--strip-components=1", name]));
    scratch
}

/// The output of a command, without what a restart changes.
fn stable_lines<'a>(command: &str, output: &'a str) -> Vec<&'a str> {
    let varies = |line: &str| line.starts_with("\"RaftTerm\"") || line.starts_with("\"Endpoint\"");
    let mut lines: Vec<&str> = output.lines().filter(|line| !varies(line)).collect();
    // Leases are listed by their expiry.
    if command.starts_with("lease list") {
        lines.sort_unstable();
    }
    lines
}

/// Starts a member on the data, and repeats the reads and the write of the transcript.
fn replay(scratch: &Scratch) {
    let read = |file| fs::read_to_string(scratch.join(file)).expect(file);
    let server = Launch::new(&scratch.data()).flags(&Vec::from_iter(read("flags").lines())).start();
    let transcript = read("transcript");
    let steps: Vec<&str> = transcript.split("$ ").skip(1).collect();
    assert!(steps.iter().any(|step| step.starts_with("put ")), "{transcript}");
    for step in steps {
        let (command, expected) = step.split_once('\n').expect("a command");
        let mut etcdctl = Command::new(program("etcdctl"));
        etcdctl.env_clear().args(["--endpoints", &server.address]).args(command.split(' '));
        let text = succeed(etcdctl.args(["--command-timeout=1m", "--dial-timeout=1m"]));
        let path = scratch.path().display();
        assert_eq!(
            stable_lines(command, &text),
            stable_lines(command, expected),
            "{command} {path}"
        );
    }
    server.terminate();
    succeed(&mut verify(&scratch.data()));
}

fn check(archive: &str, names: &[&str]) {
    for name in names {
        let scratch = unpack(archive, name);
        succeed(&mut verify(&scratch.data()));
        replay(&scratch);
    }
}

#[test]
fn the_first_format_opens() {
    check("format-1", &["stopped", "killed"]);
}

#[test]
fn the_format_with_checksums_opens_and_completes_its_failover() {
    check("format-2", &["stopped", "killed", "failover"]);
}

#[test]
fn the_format_with_an_origin_and_an_index_cache_opens_and_completes_its_failover() {
    check("format-3", &["stopped", "killed", "failover"]);
}

#[test]
fn the_format_with_a_confirmed_hash_opens_and_is_not_forced_again() {
    check("format-4", &["stopped", "killed", "failover", "forced"]);
}

#[test]
fn the_format_with_the_marker_of_a_backup_opens() {
    check("format-5", &["stopped", "killed", "failover", "forced"]);
}

#[test]
fn the_format_with_the_record_of_a_restore_opens() {
    let record = fs::read(unpack("format-6", "restored").data().join("member/restore"));
    assert!(datadir::restore::Record::parse(&record.expect("a record")).is_some());
    check("format-6", &["stopped", "killed", "failover", "forced", "restored"]);
}

#[test]
fn a_branch_with_a_single_child_is_reported_and_then_repaired_by_a_start() {
    for cluster_version in ["3.5", "3.7"] {
        let scratch = unpack("single-child", cluster_version);
        let (code, text) = code_and_text(&mut verify(&scratch.data()));
        assert!(code == 1 && text.contains("single child"), "{text}");
        replay(&scratch);
    }
}
