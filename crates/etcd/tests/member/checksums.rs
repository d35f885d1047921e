//! Tests with a flipped bit in a member's database: the response is right or an error, and the
//! scrub reports the corruption.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;

use api::etcdserverpb as pb;
use pb::compare::{CompareTarget, TargetUnion};
use pb::request_op::Request;
use testkit::etcd::{Client, Failure, Launch, Server, refused};
use testkit::{Scratch, eventually, kv};

use crate::support::{compact, defragment};

const CORRUPTED_PAGES_METRIC: &str = "etcd_server_scrub_damaged_pages";

pub(crate) fn value(number: usize) -> Vec<u8> {
    format!("value of {number:02}, ").repeat(60).into_bytes()
}

/// Starts a member whose database has the keys `00` to `39`, at the revisions 2 to 41.
fn filled(launch: &Launch) -> Server {
    let server = launch.start();
    fill(&server.client());
    flush(&server.client());
    server
}

pub(crate) fn fill(client: &Client) {
    for number in 0..40 {
        client.put(format!("{number:02}").as_bytes(), &value(number)).expect("put");
    }
}

/// Waits until all applied writes are committed to the backend.
pub(crate) fn flush(client: &Client) {
    let _: pb::HashResponse = client.call("Maintenance/Hash", &pb::HashRequest {}).expect("a hash");
}

fn flip(scratch: &Scratch) {
    flip_value(&scratch.data(), 20);
}

/// Flips a bit in the value of a key, also in its outdated copies in free pages.
pub(crate) fn flip_value(data: &Path, number: usize) {
    let path = data.join("member/snap/db");
    let bytes = fs::read(&path).expect("read");
    let value = value(number);
    let file = fs::File::options().write(true).open(&path).expect("open");
    let offsets =
        (0..).zip(bytes[..1 << 20].windows(value.len())).filter(|(_, window)| *window == value);
    for (at, _) in offsets {
        file.write_all_at(b"w", at).expect("write");
    }
}

pub(crate) fn unavailable() -> Failure {
    let text = "etcdserver: this member's database is damaged; use another member";
    Failure::Status(14, text.to_owned())
}

/// Checks that the RPCs that read the whole database fail.
pub(crate) fn assert_corruption_is_not_spread(client: &Client) {
    let request = pb::SnapshotRequest {};
    let snapshot = client.call::<pb::SnapshotResponse>("Maintenance/Snapshot", &request);
    assert_eq!(snapshot, Err(unavailable()));
    let request = pb::HashKvRequest::default();
    let hash = client.call::<pb::HashKvResponse>("Maintenance/HashKV", &request);
    assert_eq!(hash, Err(unavailable()));
    defragment(client).expect_err("damage");
}

/// A transaction that compares the value of key `20`, and does `otherwise` if it differs.
fn compare(client: &Client, otherwise: Request) -> Result<pb::TxnResponse, Failure> {
    let compare = pb::Compare {
        key: "20".into(),
        target: CompareTarget::Value.into(),
        target_union: Some(TargetUnion::Value(value(20).into())),
        ..Default::default()
    };
    let failure = vec![pb::RequestOp { request: Some(otherwise) }];
    client.call("KV/Txn", &pb::TxnRequest { compare: vec![compare], success: vec![], failure })
}

/// The first response after `created`, of a watcher of all keys.
fn watch(client: &Client, start_revision: i64) -> Result<pb::WatchResponse, Failure> {
    let mut stream = client.stream("Watch/Watch", &kv::watch("0", "9", start_revision));
    assert!(stream.next::<pb::WatchResponse>()?.created);
    stream.next()
}

#[test]
fn reads_that_meet_corruption_fail_and_all_others_go_on() {
    let scratch = Scratch::new("flipped-bit");
    let server = filled(&Launch::new(&scratch.data()));
    let client = server.client();
    assert_eq!(server.metrics()["etcd_server_scrub_db_sealed"], 1.0);
    assert_eq!(client.get(b"20"), Ok(Some(value(20).into())));
    flip(&scratch);

    assert_eq!(client.get(b"20"), Err(unavailable()));
    assert_eq!(client.all().map(drop), Err(unavailable()));
    assert!(client.status().errors[0].contains("damage"));
    let read = Request::RequestRange(kv::range("00", ""));
    assert_eq!(compare(&client, read), Err(unavailable()));
    assert_eq!(watch(&client, 2), Err(unavailable()));
    assert_corruption_is_not_spread(&client);

    assert_eq!(watch(&client, 35).map(|response| response.events.len()), Ok(7));
    assert_eq!(client.get(b"00"), Ok(Some(value(0).into())));
    client.put(b"20", b"new").expect("a put that reads no row");
    assert_eq!(client.get(b"20"), Ok(Some("new".into())));
    eventually("the damage in the metrics", || server.metrics()[CORRUPTED_PAGES_METRIC] == 1.0);
}

#[test]
fn a_compaction_waits_at_corruption_and_the_member_goes_on() {
    let scratch = Scratch::new("flipped-compaction");
    let server = filled(&Launch::new(&scratch.data()));
    let client = server.client();
    flip(&scratch);
    compact(&client, 41, false);
    eventually("the compaction at the damage", || server.metrics()[CORRUPTED_PAGES_METRIC] == 1.0);
    client.put(b"00", b"new").expect("a put");
    assert_eq!(client.get(b"39"), Ok(Some(value(39).into())));
    assert_eq!(server.terminate().status.code(), None, "it ends by the signal");
}

#[test]
fn apply_stops_at_corruption_instead_of_taking_the_other_branch() {
    let scratch = Scratch::new("flipped-compare");
    let server = filled(&Launch::new(&scratch.data()));
    flip(&scratch);
    let write = Request::RequestPut(kv::put("wrong", ""));
    compare(&server.client(), write).expect_err("no answer");
    let end = server.wait();
    assert!(!end.status.success() && end.log().contains("etcdutl verify"), "{}", end.log());
}

#[test]
fn the_scrub_finds_corruption_that_no_one_reads_and_the_member_does_not_start_on_it() {
    let scratch = Scratch::new("scrubbed");
    let launch = Launch::new(&scratch.data()).flags(&["--scrub-interval=1s"]);
    let mut server = filled(&launch);
    let last_pass = || server.metrics()["etcd_server_scrub_last_pass_timestamp_seconds"];
    eventually("a pass", || last_pass() > 0.0);
    assert_eq!(server.metrics()[CORRUPTED_PAGES_METRIC], 0.0);
    flip(&scratch);
    server.wait_for("scrub: found a damaged page");
    eventually("the damage in the metrics", || server.metrics()[CORRUPTED_PAGES_METRIC] == 1.0);
    let log = server.terminate().log();
    assert!(log.contains("\"rows\":\"the revisions "), "{log}");
    let reason = refused(&launch.end());
    assert!(
        reason.contains("its checksum is wrong") && reason.contains("etcdutl verify"),
        "{reason}"
    );
}

#[test]
fn a_corrupted_database_is_kept_when_its_log_is_missing() {
    let scratch = Scratch::new("damaged-without-log");
    let launch = Launch::new(&scratch.data());
    filled(&launch).terminate();
    fs::remove_dir_all(scratch.data().join("member/wal")).expect("the log");
    let path = scratch.data().join("member/snap/db");
    let file = fs::File::options().write(true).open(&path).expect("open");
    file.write_all_at(&vec![0xa5; 2 * rustix::param::page_size()], 0).expect("write");
    let before = fs::read(&path).expect("read");
    assert!(refused(&launch.end()).contains("not a meta page"));
    assert!(fs::read(&path).expect("read") == before, "the file is unchanged");
}
