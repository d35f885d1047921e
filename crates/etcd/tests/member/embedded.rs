//! Tests a member that is embedded in this process.

use std::env;
use std::process::Command;

use api::etcdserverpb as pb;
use platform::{Disk, File, Open, OsDisk};
use server::{Config, Member, Url};
use testkit::etcd::Client;
use testkit::{PATIENCE, Scratch, eventually, kv, must, process};

/// Is set in the process that runs only this test.
const ALONE: &str = "TEST_RUNS_ALONE";

/// The member can be restarted at once, because nothing of the first one still reads the database.
#[test]
fn a_member_restarts_in_the_same_process() {
    if env::var_os(ALONE).is_some() {
        return restart_repeatedly();
    }
    // A child of another test would share the database's locks between its fork and its exec.
    let mut test = Command::new(env::current_exe().expect("the test binary"));
    test.args(["--exact", "embedded::a_member_restarts_in_the_same_process"]).env(ALONE, "1");
    let output = must(process::run(&mut test, b"", PATIENCE));
    assert!(output.text().contains("ok. 1 passed"), "exit {}: {}", output.code, output.text());
}

#[test]
fn an_application_changes_a_setting_of_its_member() {
    let scratch = Scratch::new("embedded-settings");
    let config = config(&scratch);
    let member = Member::start(&config).expect("starts");
    let wanted = Config { quota_backend_bytes: 1 << 30, ..config };
    member.reconfigurer().reconfigure(&wanted).expect("a changeable setting");
    let client = Client::connect(&member.client_addresses()[0]);
    eventually("the new quota", || client.status().db_size_quota == 1 << 30);
    member.stop();
}

pub(crate) fn config(scratch: &Scratch) -> Config {
    let url = |text: &str| vec![Url::parse(text).expect("a URL")];
    Config {
        data_dir: scratch.data(),
        listen_client_urls: url("http://127.0.0.1:0"),
        listen_peer_urls: url("http://127.0.0.1:0"),
        unsafe_no_fsync: true,
        ..Config::default()
    }
}

fn restart_repeatedly() {
    let scratch = Scratch::new("embedded");
    let config = config(&scratch);
    let value = vec![b'v'; 100_000];
    for round in 0..5 {
        let member = Member::start(&config).expect("starts");
        let client = Client::connect(&member.client_addresses()[0]);
        for number in 0..20 {
            client.put(format!("k{number}").as_bytes(), &value).expect("a put");
        }
        let all = kv::range("k", "l");
        // Both responses are larger than what a socket buffers, and the client does not read them.
        let range = client.stream("KV/Range", &all);
        let snapshot = client.stream("Maintenance/Snapshot", &pb::SnapshotRequest {});
        member.stop();
        let file = OsDisk.open(&config.data_dir.join("member/snap/db"), Open::ReadWrite);
        let file = file.expect("the database");
        assert!(file.try_lock().expect("a lock"), "round {round}: the database is locked");
        assert!(!file.is_read_elsewhere().expect("readers"), "round {round}: it is still read");
        drop((range, snapshot));
    }
}
