//! Tests of `dump-logs`.

use std::fs;

use api::etcdserverpb::{InternalAuthenticateRequest, InternalRaftRequest, PutRequest};
use platform::OsDisk;
use prost::Message as _;
use raft::{Entry, HardState};
use wal::Wal;

use super::{TestDir, position};

const DUMP: &str = "dump-logs nowhere --wal-dir log";
const FIRST_SEGMENT: &str = "log/0000000000000000-0000000000000000.wal";

/// Writes a WAL of small segments, and keeps it locked like a member.
fn write_wal(test_dir: &TestDir, entries: impl IntoIterator<Item = Vec<u8>>) -> Wal<OsDisk> {
    let options = wal::Options { segment_bytes: 1024, unsafe_no_fsync: true };
    let metadata = wal::Metadata { node_id: 10, cluster_id: 11 };
    let mut log = Wal::create(OsDisk, &test_dir.0.join("log"), &metadata, options).expect("a log");
    for (index, data) in (1..).zip(entries) {
        let entry = Entry { term: 1, index, data: data.into(), ..Entry::default() };
        log.save(&HardState { term: 1, vote: 10, commit: index }, &[entry], true).expect("save");
    }
    log
}

fn put(key: impl Into<Vec<u8>>) -> Vec<u8> {
    let put = Some(PutRequest { key: key.into().into(), ..PutRequest::default() });
    InternalRaftRequest { put, ..Default::default() }.encode_to_vec()
}

fn thirty_puts() -> impl Iterator<Item = Vec<u8>> {
    (1..=30).map(|index| put(format!("key {index:02}")))
}

#[test]
fn any_entry_of_a_running_member_is_one_line() {
    let test_dir = TestDir::new("log-format");
    let authenticate =
        InternalAuthenticateRequest { password: "secret".to_owned(), ..Default::default() };
    let authenticate =
        InternalRaftRequest { authenticate: Some(authenticate), ..Default::default() };
    let wrap = |inner: Vec<u8>, field| {
        let mut outer = Vec::new();
        prost::encoding::bytes::encode(field, &inner, &mut outer);
        outer
    };
    let deep_txn = wrap([4, 2].repeat(5000).into_iter().fold(Vec::new(), wrap), 6);
    let cases = [
        (put(b"\n\x1b\xff'\xc3\xa9\xc2\x85"), "\tput:{key:\"\\n\\x1b\\xff'é\\u0085\"}\n"),
        (authenticate.encode_to_vec(), "\tauthenticate:{password:\"<value removed>\"}\n"),
        (
            b"\x12\x04SYNC\x78\x01".to_vec(),
            "SYNC time=\"1970-01-01 00:00:00.000000001 +0000 UTC\"\n",
        ),
        (b"\x78\x07\x08\x05".to_vec(), "\tID:5 15:7\n"),
        (b"?".to_vec(), "\t???\n"),
        (deep_txn, ":{...}}"),
    ];
    let _member = write_wal(&test_dir, cases.iter().map(|(data, _)| data.clone()));
    let text = test_dir.succeeds(DUMP);
    for (_, expected) in cases {
        assert!(text.contains(expected), "{expected} in {text}");
    }
}

#[test]
fn the_start_index_is_inclusive_and_the_end_index_is_not() {
    let test_dir = TestDir::new("log-range");
    write_wal(&test_dir, thirty_puts());
    for start in 1..=30 {
        let text =
            test_dir.succeeds(&format!("{DUMP} -start-index {start} -end-index {}", start + 1));
        assert!(text.contains(&format!("WAL entries: 1\nlastIndex={start}\n")), "{text}");
    }
}

#[test]
fn entries_before_corruption_are_printed_and_raw_prints_those_after_it() {
    let test_dir = TestDir::new("log-damage");
    write_wal(&test_dir, thirty_puts());
    assert!(test_dir.succeeds(&format!("{DUMP} -raw")).contains("Snapshot: index:0 term:0\n"));
    let intact = test_dir.read(FIRST_SEGMENT);
    let at = position(&intact, b"key 05");
    for lost in [at..at + 1, at - 30..at + 30] {
        let mut bytes = intact.clone();
        bytes[lost].fill(0);
        test_dir.write(FIRST_SEGMENT, &bytes);
        let text = test_dir.fails_with(DUMP, "at position");
        assert!(text.contains("key 04") && !text.contains("key 07"), "{text}");
        let text = test_dir.fails_with(&format!("{DUMP} -raw"), "damaged records in the log");
        assert!((7..=30).all(|index| text.contains(&format!("key {index:02}"))), "{text}");
    }
}

#[test]
fn no_corruption_makes_the_dump_crash_or_change_the_wal() {
    let test_dir = TestDir::new("log-noise");
    write_wal(&test_dir, thirty_puts().take(10));
    let intact = test_dir.read(FIRST_SEGMENT);
    let mut random = fastrand::Rng::with_seed(3);
    for round in 0..60 {
        let mut bytes = intact.clone();
        let at = random.usize(..position(&intact, b"key 10"));
        match round % 3 {
            0 => bytes.truncate(at),
            1 => random.fill(&mut bytes[at..at + 8]),
            _ => bytes[at] ^= 1 << random.u8(..8),
        }
        test_dir.write(FIRST_SEGMENT, &bytes);
        for flags in ["", " -raw"] {
            let (code, text) = test_dir.run(&format!("{DUMP}{flags}"));
            assert!(matches!(code, 0 | 1), "round {round}: {code} {text}");
        }
        assert_eq!(test_dir.read(FIRST_SEGMENT), bytes);
    }
}

#[test]
fn a_corrupted_snapshot_file_is_skipped_and_keeps_its_name() {
    let test_dir = TestDir::new("log-snap");
    test_dir.write("data/member/snap/ffff.snap", b"damaged");
    assert!(test_dir.succeeds("dump-logs data").contains("Snapshot:\nterm=1 index=1 "));
    test_dir.fails_with("dump-logs data -start-snap ffff.snap", "cannot parse");
    fs::remove_dir_all(test_dir.0.join("data/member/wal")).expect("remove");
    test_dir.fails_with("dump-logs data", "--wal-dir");
}

#[test]
fn a_decoder_may_respond_early_late_or_not_at_all() {
    let test_dir = TestDir::new("log-decoder");
    write_wal(&test_dir, [put(vec![b'k'; 200_000])]);
    let dump = |decoder| format!("{DUMP} -stream-decoder {decoder}");
    for decoder in ["cat", "sort"] {
        assert!(test_dir.succeeds(&dump(decoder)).contains("6b6b\n\nEntry types"));
    }
    test_dir.fails_with(&dump("true"), "no answer for entry 1");
    test_dir.fails_with(&dump("./missing"), "stream decoder \"./missing\"");
}
