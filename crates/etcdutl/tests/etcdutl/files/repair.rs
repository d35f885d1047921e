//! Runs the commands that `verify` prints, for corruption in each page, and for pages on which etcd
//! would panic.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use api::authpb::User;
use backend::Bucket;
use bolt::raw::{PageKind, RawFile};
use cluster::Version;
use platform::OsDisk;
use prost::Message as _;
use testkit::process::output_of;

use super::verify::with_checksums;
use super::{DB, PAGE_BYTES, TestDir, position};

impl TestDir {
    /// Types the commands that `verify` prints into a shell. Returns the output of `verify`, and
    /// that of the commands.
    fn follow_advice(&self, argument: &str) -> (String, String) {
        let verified = output_of(self.command("verify").arg(argument));
        let advice = String::from_utf8_lossy(&verified.stderr);
        let commands = Vec::from_iter(advice.lines().filter(|line| line.starts_with("  ")));
        assert_eq!(verified.code == 0, commands.is_empty(), "{advice}");
        let script = format!("etcdutl() {{ \"$0\" \"$@\"; }}\nexec 2>&1\n{}", commands.join("\n"));
        let mut shell = Command::new("sh");
        shell.current_dir(self.0.path()).args(["-ec", &script, env!("CARGO_BIN_EXE_etcdutl")]);
        let done = output_of(&mut shell);
        let output = String::from_utf8_lossy(&done.stdout).into_owned();
        assert_eq!(done.code, 0, "{advice}{output}");
        (format!("{}{advice}", String::from_utf8_lossy(&verified.stdout)), output)
    }

    /// Makes a new copy of a file, for this process to read. A reader's lock on the file itself
    /// could outlive the reader, because a child that another test is starting holds all
    /// descriptors until its `exec`.
    fn copy_to_read(&self, file: &str) -> PathBuf {
        let copy = self.0.join("copy-to-read");
        // An earlier copy may still be mapped, so it is not overwritten.
        let _ = fs::remove_file(&copy);
        fs::copy(self.0.join(file), &copy).expect("a copy");
        copy
    }

    /// The records in the `key` bucket.
    fn records(&self, file: &str) -> Vec<(Vec<u8>, Vec<u8>)> {
        let file = bolt::open_read_only(&OsDisk, &self.copy_to_read(file)).expect("a database");
        let mut records = file.cursor(b"key").expect("a page").expect("a bucket");
        let next = || {
            records
                .next()
                .expect("a row")
                .map(|record| (record.key.to_vec(), record.value.to_vec()))
        };
        std::iter::from_fn(next).collect()
    }

    /// The file that the advice for `data` has written. A restored directory is removed.
    fn take_repaired(&self) -> String {
        if fs::remove_dir_all(self.0.join("data/db.restored")).is_err() {
            return DB.to_owned();
        }
        fs::rename(self.0.join("data/db.salvaged"), self.0.join("repaired")).expect("a copy");
        "repaired".to_owned()
    }

    fn raw(&self, file: &str) -> RawFile {
        RawFile::open(&OsDisk, &self.copy_to_read(file)).expect("a database")
    }

    /// The pages of a file up to its high-water mark.
    fn pages(&self, file: &str) -> Vec<u8> {
        let file = self.raw(file);
        file.bytes()[..file.page_count() as usize * PAGE_BYTES].to_vec()
    }

    /// The ID of the page that the newest meta page leads to.
    fn root_page(&self, file: &str) -> usize {
        let file = self.raw(file);
        let metas = [0, 1].map(|id| file.meta(id).expect("a meta page"));
        metas.iter().max_by_key(|meta| meta.txid).expect("two").root.root as usize
    }
}

#[test]
fn with_checksums_a_flipped_bit_in_any_page_loses_nothing() {
    let test_dir = with_checksums("repair-flips");
    let intact = test_dir.pages(DB);
    let hash = test_dir.succeeds("dump-db hash data");
    let mut repairs = 0;
    for page in 0..intact.len() / PAGE_BYTES {
        let mut bytes = intact.clone();
        bytes[page * PAGE_BYTES + 20 + page * 37 % 500] ^= 1 << (page % 8);
        test_dir.write(DB, &bytes);
        let (advice, output) = test_dir.follow_advice("data");
        assert_eq!(test_dir.succeeds("dump-db hash data"), hash, "page {page}: {advice}");
        if !output.is_empty() {
            assert!(
                advice.contains("lose no row") && output.contains("None is lost"),
                "{advice}{output}"
            );
            repairs += 1;
        }
    }
    assert!(repairs >= 11, "both meta pages, the list of buckets, a branch and its leaves");
    assert!(test_dir.0.join("data/db.damaged.11").exists(), "each damaged file is kept");
}

#[test]
fn without_checksums_a_wrong_revision_or_bucket_name_loses_no_record() {
    let test_dir = TestDir::new("repair-unsealed");
    let intact = test_dir.pages("backup.db");
    let records = test_dir.records("backup.db");
    let record = position(&intact, b"key 50") - 19;
    let root = test_dir.root_page("backup.db") * PAGE_BYTES;
    let name = root + position(&intact[root..], b"key");
    // The high and the low end of the revision in a record's key, its separator, the revision in
    // its value, and a bucket's name.
    for (number, at) in
        [record + 2, record + 7, record + 8, record + 28, name].into_iter().enumerate()
    {
        let mut bytes = intact.clone();
        bytes[at] ^= 0x10;
        let file = format!("-the $(snapshot)'s {number}");
        test_dir.write(&file, &bytes);
        let (advice, _) = test_dir.follow_advice(&format!("./{file}"));
        assert!(test_dir.records(&format!("{file}.salvaged")) == records, "byte {at}: {advice}");
        assert!(test_dir.0.join(&format!("{file}.restored/member/wal")).exists());
    }
}

#[test]
fn words_of_the_advice_in_a_path_stay_a_part_of_it() {
    let test_dir = with_checksums("repair-words");
    let mut bytes = test_dir.pages(DB);
    let page = position(&bytes, b"key 50") / PAGE_BYTES;
    bytes[page * PAGE_BYTES..][..PAGE_BYTES].fill(0);
    test_dir.write(DB, &bytes);
    let name = "a FILE $(touch marker) STORE `b DATA-DIR c`'s";
    fs::rename(test_dir.0.join("data"), test_dir.0.join(name)).expect("rename");
    let (advice, _) = test_dir.follow_advice(name);
    let command = format!("`etcdutl backup repair STORE --data-dir {}`", shell::word(name));
    assert!(advice.contains(&command), "{advice}");
    assert!(test_dir.0.join(name).join("db.damaged").exists(), "{advice}");
    assert!(!test_dir.0.join("marker").exists());
}

#[test]
fn a_destroyed_leaf_is_named_by_each_step() {
    let test_dir = with_checksums("repair-leaf");
    let mut bytes = test_dir.pages(DB);
    let before = test_dir.records(DB);
    let page = position(&bytes, b"key 50") / PAGE_BYTES;
    bytes[page * PAGE_BYTES..][..PAGE_BYTES].fill(0);
    test_dir.write(DB, &bytes);
    let (advice, output) = test_dir.follow_advice("data");
    let after = test_dir.records(DB);
    // The records' revisions start at 2.
    let first_lost = before.iter().zip(&after).take_while(|(left, right)| left == right).count();
    let next = first_lost + before.len() - after.len();
    assert!(before[next..] == after[first_lost..] && (1..20).contains(&(next - first_lost)));
    let named =
        format!("between revision {} and revision {} may be missing", first_lost + 1, next + 2);
    assert!(advice.contains(&named) && output.contains(&named), "{advice}{output}");
    assert!(
        advice.contains("restore a backup") && !output.contains("None is lost"),
        "{advice}{output}"
    );
}

#[test]
fn a_destroyed_branch_or_root_page_loses_no_key() {
    let test_dir = with_checksums("repair-inner");
    let intact = test_dir.pages(DB);
    let records = test_dir.records(DB);
    let root = test_dir.root_page(DB);
    let branches = (0..intact.len() / PAGE_BYTES).filter(|page| intact[page * PAGE_BYTES + 8] == 1);
    for destroyed in [branches.collect(), vec![root], vec![0, 1]] {
        let mut bytes = intact.clone();
        destroyed.iter().for_each(|page| bytes[page * PAGE_BYTES..][..PAGE_BYTES].fill(0));
        test_dir.write(DB, &bytes);
        let (advice, _) = test_dir.follow_advice("data");
        assert!(test_dir.records(&test_dir.take_repaired()) == records, "{advice}");
    }
}

#[test]
fn no_copy_leaves_an_unfinished_state_in_its_older_meta_page() {
    let test_dir = TestDir::new("repair-metas");
    test_dir
        .succeeds("snapshot restore backup.db --data-dir new --bump-revision 9 --mark-compacted");
    test_dir.succeeds("defrag --data-dir data");
    test_dir.succeeds("bbolt compact backup.db --tx-max-size 1000 -o packed");
    test_dir.succeeds("bbolt surgery salvage backup.db --output salvaged");
    for file in [DB, "new/member/snap/db", "packed", "salvaged"] {
        let hash =
            |file: &str| test_dir.succeeds(&format!("dump-db hash {file}")).replace(file, "");
        for page in [0, 1] {
            let mut bytes = test_dir.pages(file);
            bytes[page * PAGE_BYTES..][..PAGE_BYTES].fill(0);
            test_dir.write("one-meta", &bytes);
            assert_eq!(hash("one-meta"), hash(file), "{file} without page {page}");
        }
    }
}

#[test]
fn the_unfinished_state_of_another_tools_copy_is_not_taken_for_the_previous_one() {
    let test_dir = TestDir::new("repair-half");
    let records = test_dir.records(DB);
    let options = bolt::Options { alloc_bytes: 0, ..bolt::Options::default() };
    let mut copy = bolt::Db::open(OsDisk, &test_dir.0.join("copy"), options).expect("a database");
    for (part, buckets) in [(&records[..50], &[Bucket::Key][..]), (&records[50..], &Bucket::ALL)] {
        let mut tx = copy.begin_write().expect("a transaction");
        for bucket in buckets {
            tx.create_bucket_if_missing(bucket.name()).expect("a bucket");
        }
        let mut bucket = tx.bucket(b"key").expect("a page").expect("a bucket");
        part.iter().for_each(|(key, value)| bucket.put(key, value).expect("a row"));
        tx.commit().expect("a commit");
    }
    let newest = copy.begin_read().txid() as usize % 2;
    drop(copy);
    for page in [newest, test_dir.root_page("copy")] {
        let mut bytes = test_dir.pages("copy");
        bytes[page * PAGE_BYTES..][..PAGE_BYTES].fill(0);
        test_dir.write(DB, &bytes);
        let (advice, _) = test_dir.follow_advice("data");
        assert!(advice.contains("snapshot restore"), "{advice}");
        assert!(test_dir.records(&test_dir.take_repaired()) == records, "{advice}");
    }
}

#[test]
fn a_state_that_the_wal_cannot_continue_is_restored_instead() {
    let test_dir = TestDir::new("repair-log");
    test_dir.change(DB, |backend| backend.set_consistent_index(7, 1));
    test_dir.change(DB, |backend| backend.set_consistent_index(1, 1));
    let mut bytes = test_dir.pages(DB);
    bytes[test_dir.root_page(DB) * PAGE_BYTES..][..PAGE_BYTES].fill(0);
    test_dir.write(DB, &bytes);
    test_dir.follow_advice("data");
    test_dir.succeeds("verify data/db.restored");
}

#[test]
fn authentication_is_turned_off_only_on_request_and_if_root_is_lost() {
    let test_dir = TestDir::new("repair-root");
    test_dir.change(DB, |backend| {
        backend.put(Bucket::Auth, b"authEnabled", vec![1].into());
        let user =
            User { name: "root".into(), password: vec![b'p'; 2000].into(), ..User::default() };
        backend.put(Bucket::AuthUsers, b"root", user.encode_to_vec().into());
    });
    let intact = test_dir.pages(DB);
    let is_enabled = |file: &str| {
        test_dir.succeeds(&format!("bbolt get {file} auth authEnabled --format hex")) == "01\n"
    };
    for (part, stays_enabled) in [(&b"key 50"[..], true), (b"pppp", false)] {
        let mut bytes = intact.clone();
        bytes[position(&intact, part) / PAGE_BYTES * PAGE_BYTES..][..PAGE_BYTES].fill(0);
        test_dir.write(DB, &bytes);
        let copy = format!("copy-{stays_enabled}");
        let output = test_dir.succeeds(&format!("bbolt surgery salvage {DB} --output {copy}"));
        assert!(
            is_enabled(&copy) && output.contains("The user root is lost") != stays_enabled,
            "{output}"
        );
        test_dir.follow_advice("data");
        assert_eq!(is_enabled(DB), stays_enabled);
    }
}

#[test]
fn compacted_keys_that_may_come_back_are_listed() {
    let test_dir = TestDir::new("repair-back");
    let records = test_dir.records(DB);
    test_dir.change(DB, |backend| {
        records[..40].iter().for_each(|(key, _)| backend.delete(Bucket::Key, key));
        backend.put(Bucket::Meta, mvcc::SCHEDULED_COMPACT_KEY, records[50].0.clone().into());
    });
    let mut bytes = test_dir.pages(DB);
    bytes.chunks_mut(PAGE_BYTES).filter(|page| page[8] == 1).for_each(|page| page.fill(0));
    test_dir.write(DB, &bytes);
    let (advice, _) = test_dir.follow_advice("data");
    let retained = test_dir.records(DB);
    assert!(retained.ends_with(&records[40..]) && retained.len() > 60, "{advice}");
    for (number, record) in
        records.iter().enumerate().filter(|(_, record)| retained.contains(record))
    {
        assert_eq!(
            advice.contains(&format!("of \"key {number:02}\"")),
            *record <= records[50],
            "{advice}"
        );
    }
}

#[test]
fn clearing_the_root_page_reports_all_records_and_leaves_nothing_to_salvage() {
    let test_dir = TestDir::new("repair-empty");
    let root = test_dir.root_page("backup.db");
    let text = test_dir
        .succeeds(&format!("bbolt surgery clear-page backup.db --pageId {root} --output out"));
    assert!(text.contains("lacks 100 rows of the bucket \"key\""), "{text}");
    assert!(
        text.contains("rows of the bucket \"meta\"") && text.contains("not complete"),
        "{text}"
    );
    let mut bytes = test_dir.pages("backup.db");
    bytes[2 * PAGE_BYTES..].fill(0);
    test_dir.write(DB, &bytes);
    test_dir.fails_with("verify data", "No row of this file can be kept");
    test_dir.fails_with(
        &format!("bbolt surgery salvage {DB} --output none"),
        "no row that can be kept",
    );
    assert!(!test_dir.0.join("none").exists());
}

#[test]
fn compact_passes_a_wrong_key_in_a_branch() {
    let test_dir = TestDir::new("repair-compact");
    let mut bytes = test_dir.pages("backup.db");
    let branch = first_branch(&test_dir.raw("backup.db")) as usize * PAGE_BYTES;
    let key = branch + position(&bytes[branch..], b"_") - 6;
    bytes[key + 17] ^= 8;
    test_dir.write("wrong", &bytes);
    assert!(test_dir.succeeds("bbolt compact wrong -o out").contains("all its rows were found"));
    assert!(test_dir.records("out") == test_dir.records("backup.db"));
}

#[test]
fn the_version_of_a_later_release_is_not_repaired_away() {
    let test_dir = TestDir::new("repair-newer");
    test_dir
        .change(DB, |backend| cluster::save_storage_version(Some(Version::new(3, 99, 0)), backend));
    assert!(!test_dir.fails_with("verify data", "etcd 3.99").contains("salvage"));
    test_dir.succeeds(&format!("bbolt surgery salvage {DB} --output copy"));
    assert_eq!(test_dir.succeeds("bbolt get copy meta storageVersion"), "3.99.0\n");
}

fn first_branch(file: &RawFile) -> u64 {
    let is_branch =
        |id: &u64| file.header(*id).is_ok_and(|header| header.kind() == PageKind::Branch);
    (2..file.page_count()).find(is_branch).expect("a branch")
}

#[test]
fn malformed_pages_are_reported_and_no_command_passes_them_on() {
    let test_dir = TestDir::new("repair-shape");
    let branch = first_branch(&test_dir.raw(DB));
    let cut = format!("--pageId {branch} --from-index 1 --to-index -1");
    test_dir.succeeds(&format!("bbolt surgery clear-page-elements {DB} {cut} --output narrow"));
    let hash = test_dir.succeeds("hashkv narrow");
    let restored = test_dir
        .succeeds("snapshot restore narrow --skip-hash-check --data-dir new --bump-revision=0");
    assert!(restored.contains("reshaped pages"), "{restored}");
    fs::copy(test_dir.0.join("narrow"), test_dir.0.join(DB)).expect("a copy");
    for argument in ["data", "narrow"] {
        let (advice, _) = test_dir.follow_advice(argument);
        assert!(
            advice.contains(&format!("page {branch}: the branch has a single child")),
            "{advice}"
        );
    }
    for file in ["new/member/snap/db", DB, "narrow.reshaped"] {
        test_dir.succeeds(&format!("verify {file}"));
        assert_eq!(test_dir.succeeds(&format!("hashkv {file}")), hash);
    }
}
