//! Tests of `bbolt` and `dump-db`. `conformance/utl-inspection.txt` has the cases in which they
//! match the upstream tools.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::process::Stdio;

use platform::OsDisk;
use testkit::{KillOnDrop, must};

use super::{DB, PAGE_BYTES, TestDir, position};
use crate::process::exit_status;

/// Each command, on the file `DB` and the page `ID`.
const COMMANDS: [&str; 27] = [
    "bbolt surgery salvage DB --output out",
    "verify DB",
    "bbolt surgery unseal DB --output out",
    "bbolt check DB",
    "bbolt info DB",
    "bbolt stats DB",
    "bbolt inspect DB",
    "bbolt buckets DB",
    "bbolt keys DB key",
    "bbolt get DB meta storageVersion",
    "bbolt pages DB",
    "bbolt page DB --all",
    "bbolt page-item DB ID 0",
    "bbolt dump DB ID",
    "bbolt compact DB -o out",
    "bbolt surgery revert-meta-page DB --output out",
    "bbolt surgery copy-page DB --from-page ID --to-page 1 --output out",
    "bbolt surgery clear-page DB --pageId ID --output out",
    "bbolt surgery clear-page-elements DB --pageId ID --from-index 1 --to-index 2 --output out",
    "bbolt surgery freelist abandon DB --output out",
    "bbolt surgery freelist rebuild DB --output out",
    "bbolt surgery meta validate DB",
    "bbolt surgery meta update DB --fields root:ID --output out",
    "dump-db list-bucket DB",
    "dump-db iterate-bucket DB key --decode",
    "dump-db scan-keys DB 0",
    "dump-db hash DB",
];

fn commands(page: usize) -> [String; COMMANDS.len()] {
    COMMANDS.map(|line| line.replace("DB", DB).replace("ID", &page.to_string()))
}

/// A directory whose database has no outdated pages, and the bytes of that database.
fn dir_with_database(name: &str) -> (TestDir, Vec<u8>) {
    let test_dir = TestDir::new(name);
    let bytes = test_dir.read("backup.db");
    test_dir.write(DB, &bytes);
    (test_dir, bytes)
}

fn branch_page(bytes: &[u8]) -> usize {
    bytes.chunks(PAGE_BYTES).position(|page| page[8] == 1).expect("a branch")
}

#[test]
fn files_in_use_and_foreign_files_are_rejected() {
    let (test_dir, _) = dir_with_database("inspect-in-use");
    let member = test_dir.open(DB);
    for command in commands(4) {
        test_dir.fails_with(&format!("{command} --timeout 1ns"), "the database is in use");
    }
    drop(member);
    for bytes in [&[][..], &[b'x'; 3 * PAGE_BYTES]] {
        test_dir.write(DB, bytes);
        for command in commands(4) {
            test_dir.fails_with(&command, "not a database");
        }
    }
}

#[test]
fn no_corruption_makes_a_command_crash_or_change_its_input() {
    let (test_dir, intact) = dir_with_database("inspect-noise");
    let mut random = fastrand::Rng::with_seed(2);
    for round in 0..30 {
        let mut bytes = intact.clone();
        let page = random.usize(..intact.len() / PAGE_BYTES);
        let start = page * PAGE_BYTES;
        let branch = branch_page(&intact);
        match round % 6 {
            0 => bytes.truncate(start + random.usize(..PAGE_BYTES)),
            1 => random.fill(&mut bytes[start + 10..start + PAGE_BYTES]),
            // The first child of the branch becomes the branch itself, or any other page.
            2 => bytes[branch * PAGE_BYTES + 24] = if round == 2 { branch } else { page } as u8,
            3 => bytes[start + random.usize(8..14)] = random.u8(..17),
            _ => (0..4).for_each(|_| bytes[start + random.usize(16..80)] = random.u8(..)),
        }
        test_dir.write(DB, &bytes);
        for command in commands(page) {
            let (code, text) = test_dir.run(&command);
            let has_output = fs::remove_file(test_dir.0.join("out")).is_ok();
            let is_clean = code == 0 || (code == 1 && !has_output);
            assert!(is_clean, "round {round}: {command}: {code} {text}");
        }
        assert!(
            test_dir.read(DB) == bytes && !test_dir.0.join("out.part").exists(),
            "round {round}"
        );
    }
}

#[test]
fn a_destroyed_page_is_cleared_and_the_other_keys_are_restored() {
    let (test_dir, mut bytes) = dir_with_database("inspect-repair");
    let page = position(&bytes, b"key 50") / PAGE_BYTES;
    let lost = bytes[page * PAGE_BYTES + 10];
    bytes[page * PAGE_BYTES..][..PAGE_BYTES].fill(0);
    test_dir.write(DB, &bytes);
    test_dir.fails_with(&format!("bbolt check {DB}"), &format!("page {page}: "));
    test_dir.fails_with(&format!("bbolt pages {DB}"), &format!("\n{page:<8} unknown<00>"));
    test_dir.fails_with(&format!("bbolt compact {DB} -o packed"), "bbolt surgery");
    let text = test_dir
        .succeeds(&format!("bbolt surgery clear-page {DB} --pageId {page} --output cleared"));
    assert!(text.contains("may lack rows of the bucket \"key\" between revision "), "{text}");
    test_dir.succeeds("bbolt compact cleared -o packed");
    test_dir.succeeds("snapshot restore packed --skip-hash-check --data-dir new --bump-revision=0");
    let status = test_dir.succeeds("snapshot status new/member/snap/db");
    assert!(status.contains(&format!(", 101, {}, ", 100 - lost)), "{status}");
}

#[test]
fn a_cleared_branch_leaves_a_valid_database() {
    let (test_dir, bytes) = dir_with_database("inspect-branch");
    let page = branch_page(&bytes);
    let text =
        test_dir.succeeds(&format!("bbolt surgery clear-page {DB} --pageId {page} --output out"));
    assert!(
        text.contains("lacks 100 rows of the bucket \"key\", from revision 2 to revision 101"),
        "{text}"
    );
    // The copy still ends with the hash of the snapshot that it was made from.
    test_dir.fails_with("bbolt check out", "All rows can be read");
    assert_eq!(test_dir.succeeds("bbolt keys out key"), "");
}

#[test]
fn keys_are_found_without_meta_pages_in_a_truncated_file() {
    let (test_dir, mut bytes) = dir_with_database("inspect-scan");
    bytes[..2 * PAGE_BYTES].fill(0);
    bytes.truncate(position(&bytes, b"key 50").next_multiple_of(PAGE_BYTES) + 7);
    // The free leaf of the new database now claims the next pages as its overflow.
    bytes[3 * PAGE_BYTES + 12] = 2;
    test_dir.write(DB, &bytes);
    let text = test_dir.succeeds("dump-db scan-keys data 0");
    assert!((0..=50).all(|number| text.contains(&format!("[key \"key {number:02}\""))), "{text}");
}

#[test]
fn a_corrupted_meta_page_is_neither_used_nor_made_valid() {
    let (test_dir, mut bytes) = dir_with_database("inspect-meta");
    bytes[PAGE_BYTES + 32] ^= 1;
    test_dir.write(DB, &bytes);
    test_dir.fails_with(&format!("bbolt surgery revert-meta-page {DB} --output out"), "is damaged");
    test_dir.succeeds(&format!("bbolt surgery freelist abandon {DB} --output out"));
    test_dir.fails_with("bbolt surgery meta validate out", "page 1 isn't valid");
}

#[test]
fn a_copy_replaces_no_data_and_is_as_private_as_its_source() {
    let (test_dir, _) = dir_with_database("inspect-output");
    for command in commands(4).iter().filter_map(|line| line.strip_suffix(" out")) {
        test_dir.fails_with(&format!("{command} {DB}"), "already exists");
        let out = test_dir.0.join("out");
        fs::write(&out, "").expect("an empty file");
        test_dir.succeeds(&format!("{command} out"));
        assert_eq!(fs::metadata(&out).expect("the copy").mode() & 0o777, 0o600);
        fs::remove_file(out).expect("remove");
    }
}

#[test]
fn a_full_disk_fails_a_dump() {
    let (test_dir, _) = dir_with_database("inspect-full");
    let full = File::options().write(true).open("/dev/full").expect("a full device");
    let mut dump = test_dir.command("dump-db list-bucket data");
    let mut dump = must(KillOnDrop::spawn(dump.stdout(full).stderr(Stdio::null())));
    assert_eq!(exit_status(&mut dump.0).code(), Some(1));
}

#[test]
fn nested_buckets_are_read_at_another_page_size() {
    let test_dir = TestDir::new("inspect-nested");
    let options = bolt::Options { page_size: 1024, alloc_bytes: 0, ..bolt::Options::default() };
    let mut db = bolt::Db::open(OsDisk, &test_dir.0.join("nested"), options).expect("a database");
    let mut tx = db.begin_write().expect("begin");
    let mut outer = tx.create_bucket_if_missing(b"outer").expect("a bucket");
    outer.create_bucket_if_missing(b"inner").expect("a bucket").put(b"a", b"b").expect("put");
    tx.create_bucket_if_missing(b"\xff").expect("a bucket");
    tx.commit().expect("commit");
    drop(db);
    assert_eq!(test_dir.succeeds("bbolt get nested outer inner a"), "b\n");
    assert!(test_dir.succeeds("bbolt inspect nested").contains(r#""name": "\ufffd""#));
    let stats = test_dir.succeeds("bbolt stats nested outer");
    for line in ["B+tree: 2\n", "physical leaf pages: 1024\n", "inlined buckets: 1 (50%)\n"] {
        assert!(stats.contains(line), "{stats}");
    }
}
