//! Startup and `etcdutl verify` agree about each directory, and a refusal changes no file.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use testkit::etcd::{Launch, Outcome};
use testkit::process::output_of;
use testkit::{Scratch, program};

use crate::checksums::{fill, flip_value, value};
use crate::migration::change;
use crate::support::{code_and_text, succeed};

const DB: &str = "member/snap/db";
const WAL: &str = "member/wal";
const SEGMENT: &str = "member/wal/0000000000000000-0000000000000000.wal";
/// The records of these tests lie within the first bytes of a segment, which is preallocated.
const SEGMENT_BYTES_USED: u64 = 4 << 20;

/// Changes a stopped member's directory. The second one is of the same member at an earlier time.
type Change = fn(&Path, &Path);

pub(crate) fn verify(data: &Path) -> Command {
    let mut command = Command::new(program("etcdutl"));
    command.arg("verify").arg(data);
    command
}

fn copy(from: &Path, to: &Path) {
    succeed(Command::new("cp").args(["-a", "--sparse=always", "-T"]).arg(from).arg(to));
}

fn overwrite(path: &Path, offset: u64, bytes: &[u8]) {
    let file = fs::File::options().write(true).open(path).expect("a file");
    file.write_all_at(bytes, offset).expect("written");
}

/// Cuts the WAL within its last record, as a power failure during a write would.
fn tear(data: &Path) {
    let mut bytes = fs::read(data.join(SEGMENT)).expect("a segment");
    let end = bytes.iter().rposition(|byte| *byte != 0).expect("records") + 1;
    bytes.truncate(end.next_multiple_of(8));
    bytes.extend(4096_u64.to_le_bytes().into_iter().chain([8, 2, 16]));
    fs::write(data.join(SEGMENT), bytes).expect("written");
}

/// Restores the database in place, as an operator does who forgets `--wal-dir`.
fn restore_database(data: &Path) {
    let restored = data.with_extension("restored");
    let mut restore = Command::new(program("etcdutl"));
    restore
        .args(["snapshot", "restore", "--skip-hash-check", "--bump-revision=0"])
        .arg(data.join(DB));
    succeed(restore.arg("--data-dir").arg(&restored));
    fs::rename(restored.join(DB), data.join(DB)).expect("moved");
}

pub(crate) fn contents(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let Ok(entries) = fs::read_dir(path) else {
        return BTreeMap::from([(path.to_owned(), fs::read(path).expect("a file"))]);
    };
    let files = entries.flat_map(|entry| contents(&entry.expect("an entry").path()));
    files.chain([(path.to_owned(), Vec::new())]).collect()
}

/// Each case has a part of what `verify` prints.
fn check(name: &str, is_accepted: bool, cases: &[(Change, &str)]) {
    let scratch = Scratch::new(name);
    let [earlier, original] = ["earlier", "original"].map(|name| scratch.join(name));
    let launch = |data: &Path| Launch::new(data).flags(&["--snapshot-count=20"]);
    launch(&original).start().terminate();
    let segment = fs::File::options().write(true).open(original.join(SEGMENT));
    segment.and_then(|file| file.set_len(SEGMENT_BYTES_USED)).expect("a shorter segment");
    copy(&original, &earlier);
    let server = launch(&original).start();
    fill(&server.client());
    server.terminate();

    for (number, (apply, expected)) in cases.iter().enumerate() {
        let data = scratch.join(&format!("case-{number}"));
        copy(&original, &data);
        apply(&data, &earlier);
        fs::write(data.join("member/snap/db.tmp.1"), "an orphan").expect("a file");
        let before = contents(&data);
        let (code, text) = code_and_text(&mut verify(&data));
        assert!(text.contains(expected), "case {number}: {text}");
        assert_eq!(code == 0, is_accepted, "case {number}: {text}");
        match launch(&data).run() {
            Outcome::Serving(server) => {
                assert!(is_accepted, "case {number}: {text}");
                let (_, kvs) = server.client().all().expect("a range");
                assert!(kvs.iter().any(|kv| kv.value == value(7)), "case {number}");
            }
            Outcome::Ended(end) => {
                assert!(!is_accepted, "case {number}: {}", end.log());
                assert!(contents(&data) == before, "case {number}: {}", end.log());
            }
        }
        fs::remove_dir_all(&data).expect("removed");
    }
}

#[test]
fn both_accept_what_a_crash_leaves() {
    check(
        "verdict-accepted",
        true,
        &[
            (|_, _| {}, "OK"),
            (|data, _| tear(data), "OK"),
            (|data, _| fs::write(data.join("member/index-cache"), "half").expect("a file"), "OK"),
        ],
    );
}

#[test]
fn both_refuse_corrupted_files() {
    check(
        "verdict-corrupted",
        false,
        &[
            (|data, _| flip_value(data, 7), "its checksum is wrong"),
            (
                |data, _| {
                    flip_value(data, 7);
                    tear(data);
                },
                "its checksum is wrong",
            ),
            (|data, _| overwrite(&data.join(DB), 0, &[0xa5; 8192]), "no valid second meta page"),
            (|data, _| overwrite(&data.join(SEGMENT), 600, b"damage"), "the log cannot be read"),
            (|data, _| change(data, &[("members", "1", Some("{"))]), "not a member"),
            (|data, _| change(data, &[("authUsers", "ann", Some("\x0a"))]), "not a user"),
            (|data, _| fs::write(data.join("member/takeover"), "{").expect("a file"), "is damaged"),
        ],
    );
}

#[test]
fn both_refuse_files_that_do_not_belong_together() {
    check(
        "verdict-mismatched",
        false,
        &[
            (|data, _| fs::remove_dir_all(data.join(WAL)).expect("removed"), "no log in"),
            (|data, _| fs::remove_file(data.join(DB)).expect("removed"), "only applied entry 0"),
            (|data, _| fs::write(data.join(DB), "").expect("emptied"), "missing or empty"),
            (|data, earlier| copy(&earlier.join(WAL), &data.join(WAL)), "but the log ends at"),
            (|data, _| restore_database(data), "restore again with this member's --wal-dir"),
            (
                |data, _| change(data, &[("meta", "storageVersion", Some("3.8.0"))]),
                "a newer release",
            ),
            (|data, _| change(data, &[("meta", "storageVersion", Some("3.4.0"))]), "not supported"),
        ],
    );
}

#[test]
fn a_complete_wal_is_offered_before_a_salvage_and_rebuilds_the_database() {
    let scratch = Scratch::new("verdict-rebuilt");
    let data = scratch.data();
    let server = Launch::new(&data).start();
    fill(&server.client());
    server.terminate();
    let file = fs::File::options().write(true).open(data.join(DB));
    file.and_then(|file| file.set_len(3 * 4096)).expect("truncated");
    let advice = String::from_utf8(output_of(&mut verify(&data)).stderr).expect("text");
    assert!(advice.contains("you lose nothing if you move this file away"), "{advice}");
    fs::remove_file(data.join(DB)).expect("removed");
    succeed(&mut verify(&data));
    assert_eq!(Launch::new(&data).start().client().all().expect("a range").1.len(), 40);
}
