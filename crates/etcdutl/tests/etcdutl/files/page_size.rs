//! etcd writes its database with the page size of its host, and every copy keeps that size.

use platform::OsDisk;

use super::TestDir;

#[test]
fn every_copy_keeps_the_page_size() {
    const RESTORED: &str = "new/member/snap/db";
    let test_dir = TestDir::new("page-size");
    let options = bolt::Options { page_size: 64 << 10, alloc_bytes: 0, ..bolt::Options::default() };
    let source = bolt::open_read_only(&OsDisk, &test_dir.0.join("backup.db")).expect("a database");
    let mut large = bolt::Db::open(OsDisk, &test_dir.0.join("large"), options).expect("a database");
    bolt::compact(&source, &mut large, 1 << 20).expect("a copy");
    drop(large);
    for (line, copy) in [
        ("snapshot restore large --skip-hash-check --data-dir new", RESTORED),
        ("defrag --data-dir new", RESTORED),
        ("migrate --data-dir new --target-version 3.6 --force", RESTORED),
        ("bbolt compact large --output compacted", "compacted"),
        ("bbolt surgery salvage large --output salvaged", "salvaged"),
        ("bbolt surgery revert-meta-page large --output reverted", "reverted"),
    ] {
        test_dir.succeeds(line);
        assert_eq!(
            test_dir.succeeds(&format!("bbolt info {copy}")),
            "Page Size: 65536\n",
            "{line}"
        );
    }
}
