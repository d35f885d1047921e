//! Tests of `verify`, and of the other commands on a file with checksums.

use backend::Bucket;

use super::{COMMANDS, DB, PAGE_BYTES, TestDir, position};

pub(crate) fn sealed(name: &str) -> TestDir {
    let folder = TestDir::new(name);
    assert!(folder.succeeds("verify data").contains("have no checksums"));
    let (mut backend, mut committer) = folder.open(DB);
    committer.seal(&mut backend, |_| ()).expect("seal");
    drop((backend, committer));
    folder
}

#[test]
fn commands_that_change_a_sealed_file_keep_it_sealed() {
    let folder = sealed("keep-sealed");
    for command in COMMANDS {
        folder.succeeds(command);
    }
    for data in ["data", "new"] {
        let text = folder.succeeds(&format!("verify {data}"));
        assert_eq!(text, "OK: all pages match their checksums\n");
    }
}

#[test]
fn a_flipped_bit_is_found_with_its_revisions_and_keys() {
    let folder = sealed("flipped");
    let mut bytes = folder.read(DB);
    let at = position(&bytes, b"key 50") + 100;
    bytes[at] ^= 1;
    folder.write(DB, &bytes);
    let page = at / PAGE_BYTES;
    let text = folder.refuses("verify data", "These commands repair it, and lose no row");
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
        folder.refuses(command, "its checksum is wrong");
    }

    let surgeries = [("unseal", "as-is"), (&format!("clear-page --pageId {page}"), "cleared")];
    for (surgery, copy) in surgeries {
        let text = folder.succeeds(&format!("bbolt surgery {surgery} {DB} --output {copy}"));
        assert!(text.contains("The copy has no checksums"), "{text}");
    }
    assert!(folder.succeeds("verify as-is").contains("have no checksums"));
    folder.refuses("verify cleared", &format!("may be missing or wrong (page {page})"));
    folder.succeeds("bbolt compact cleared -o packed");
    assert!(folder.succeeds("verify packed").contains("have no checksums"));
}

#[test]
fn a_seal_that_is_beyond_repair_can_be_removed() {
    let folder = sealed("broken-seal");
    let mut bytes = folder.read(DB);
    for meta in [0, PAGE_BYTES] {
        bytes[meta + 80..meta + 104].fill(0xa5);
    }
    folder.write(DB, &bytes);
    folder.refuses("verify data", "`etcdutl bbolt surgery unseal` removes it");
    folder.succeeds(&format!("bbolt surgery unseal {DB} --output copy"));
    assert_eq!(folder.succeeds("hashkv copy"), folder.succeeds("hashkv backup.db"));
}

#[test]
fn a_file_outside_a_data_directory_gets_no_advice_about_members() {
    let folder = sealed("lone-file");
    let mut bytes = folder.read(DB);
    let page_start = position(&bytes, b"key 50") / PAGE_BYTES * PAGE_BYTES;
    folder.write("truncated", &bytes[..page_start]);
    bytes[page_start..][..PAGE_BYTES].fill(0);
    folder.write("damaged", &bytes);
    folder.change(DB, |backend| backend.put(Bucket::AuthUsers, b"ann", vec![0x0a].into()));
    folder.write("wrong-row", &folder.read(DB));
    for file in ["truncated", "damaged", "wrong-row"] {
        let text = folder.refuses(&format!("verify {file}"), "Use another copy");
        assert!(!text.contains("member remove") && !text.contains("--self-heal"), "{text}");
    }
}
