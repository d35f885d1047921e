//! Tests of `verify`, and of the other commands on a file with checksums.

use backend::Bucket;

use super::{COMMANDS, DB, PAGE_BYTES, TestDir, position};

pub(crate) fn with_checksums(name: &str) -> TestDir {
    let test_dir = TestDir::new(name);
    assert!(test_dir.succeeds("verify data").contains("have no checksums"));
    let (mut backend, mut committer) = test_dir.open(DB);
    committer.add_checksums(&mut backend, |_| ()).expect("seal");
    drop((backend, committer));
    test_dir
}

#[test]
fn commands_that_change_a_checksummed_file_keep_its_checksums() {
    let test_dir = with_checksums("keep-sealed");
    for command in COMMANDS {
        test_dir.succeeds(command);
    }
    for data in ["data", "new"] {
        let text = test_dir.succeeds(&format!("verify {data}"));
        assert_eq!(text, "OK: all pages match their checksums\n");
    }
}

#[test]
fn a_flipped_bit_is_found_with_its_revisions_and_keys() {
    let test_dir = with_checksums("flipped");
    let mut bytes = test_dir.read(DB);
    let at = position(&bytes, b"key 50") + 100;
    bytes[at] ^= 1;
    test_dir.write(DB, &bytes);
    let page = at / PAGE_BYTES;
    let text = test_dir.fails_with("verify data", "These commands repair it, and lose no row");
    let (first, rest) = text.split_once('\n').expect("lines");
    let revisions: Vec<_> =
        rest.lines().filter_map(|line| line.strip_prefix("  revision ")?.split_once(':')).collect();
    let from = revisions[0].0;
    let to = revisions[revisions.len() - 1].0;
    let expected =
        format!("page {page}: its checksum is wrong. It holds the revisions {from} to {to}.");
    assert_eq!(first, expected);
    assert!(revisions.contains(&("52", " \"key 50\"")) && revisions.len() < 20, "{text}");
    for command in COMMANDS {
        test_dir.fails_with(command, "its checksum is wrong");
    }

    let surgeries = [("unseal", "as-is"), (&format!("clear-page --pageId {page}"), "cleared")];
    for (surgery, copy) in surgeries {
        let text = test_dir.succeeds(&format!("bbolt surgery {surgery} {DB} --output {copy}"));
        assert!(text.contains("The copy has no checksums"), "{text}");
    }
    assert!(test_dir.succeeds("verify as-is").contains("have no checksums"));
    test_dir.fails_with("verify cleared", &format!("may be missing or wrong (page {page})"));
    test_dir.succeeds("bbolt compact cleared -o packed");
    assert!(test_dir.succeeds("verify packed").contains("have no checksums"));
}

#[test]
fn checksums_that_are_beyond_repair_can_be_removed() {
    let test_dir = with_checksums("broken-seal");
    let mut bytes = test_dir.read(DB);
    for meta in [0, PAGE_BYTES] {
        bytes[meta + 80..meta + 104].fill(0xa5);
    }
    test_dir.write(DB, &bytes);
    test_dir.fails_with("verify data", "`etcdutl bbolt surgery unseal` removes it");
    test_dir.succeeds(&format!("bbolt surgery unseal {DB} --output copy"));
    assert_eq!(test_dir.succeeds("hashkv copy"), test_dir.succeeds("hashkv backup.db"));
}

#[test]
fn a_file_outside_a_data_directory_gets_no_advice_about_members() {
    let test_dir = with_checksums("lone-file");
    let mut bytes = test_dir.read(DB);
    let page_start = position(&bytes, b"key 50") / PAGE_BYTES * PAGE_BYTES;
    test_dir.write("truncated", &bytes[..page_start]);
    bytes[page_start..][..PAGE_BYTES].fill(0);
    test_dir.write("damaged", &bytes);
    test_dir.change(DB, |backend| backend.put(Bucket::AuthUsers, b"ann", vec![0x0a].into()));
    test_dir.write("wrong-row", &test_dir.read(DB));
    for file in ["truncated", "damaged", "wrong-row"] {
        let text = test_dir.fails_with(&format!("verify {file}"), "Use another copy");
        assert!(!text.contains("member remove") && !text.contains("--self-heal"), "{text}");
    }
}
