//! Compares the size of files with that of bbolt's files, under loads like etcd's: revisions are
//! written, and compactions remove those that later ones have replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use bolt::{BucketMut, Db, Options};
use platform::MemDisk;

/// A load on the database, and the file size that bbolt reaches under it.
struct Workload {
    /// The number of keys, which are written in random order.
    keys: u64,
    /// The limit of the values' lengths, which are random.
    value_max: u64,
    /// Puts in a transaction.
    batch: usize,
    /// The number of compactions.
    rounds: usize,
    /// Puts between two compactions.
    writes: usize,
    /// Whether the transactions of a compaction also contain puts.
    compacts_with_puts: bool,
    /// Elements that a transaction of a compaction examines.
    compaction_batch: usize,
    /// The file's pages in bbolt 1.5.0, and those of them that are free.
    bbolt: (u64, u64),
}

/// `go run ./cmd/bboltsize` in `conformance/go` prints these numbers.
#[rustfmt::skip]
const WORKLOADS: [Workload; 6] = [
    Workload { keys: 1000, value_max: 200, batch: 100, rounds: 6, writes: 5000, compacts_with_puts: false, compaction_batch: 1000, bbolt: (262, 148) },
    Workload { keys: 1000, value_max: 200, batch: 100, rounds: 6, writes: 5000, compacts_with_puts: true, compaction_batch: 1000, bbolt: (250, 196) },
    Workload { keys: 10000, value_max: 1000, batch: 500, rounds: 6, writes: 10000, compacts_with_puts: false, compaction_batch: 1000, bbolt: (4151, 1636) },
    Workload { keys: 10000, value_max: 1000, batch: 500, rounds: 6, writes: 10000, compacts_with_puts: true, compaction_batch: 1000, bbolt: (3647, 1619) },
    Workload { keys: 3000, value_max: 3000, batch: 50, rounds: 6, writes: 3000, compacts_with_puts: false, compaction_batch: 1000, bbolt: (3554, 1671) },
    Workload { keys: 20000, value_max: 60, batch: 2000, rounds: 4, writes: 20000, compacts_with_puts: false, compaction_batch: 10000, bbolt: (1075, 312) },
];

/// Generates the same random numbers as the program that measures bbolt.
struct Random(u64);

impl Random {
    fn below(&mut self, n: u64) -> u64 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % n
    }
}

/// Writes elements, and records which of them a compaction keeps.
struct Writer<'a> {
    load: &'a Workload,
    random: Random,
    revision: u64,
    latest: BTreeMap<u64, u64>,
}

impl Writer<'_> {
    fn put(&mut self, bucket: &mut BucketMut<'_>) {
        self.revision += 1;
        let key = self.random.below(self.load.keys);
        self.latest.insert(key, self.revision);
        let value = vec![0; self.random.below(self.load.value_max) as usize];
        bucket.put(&element(self.revision), &value).expect("put");
    }
}

/// The key of a revision.
fn element(revision: u64) -> [u8; 17] {
    let mut key = [0; 17];
    key[..8].copy_from_slice(&revision.to_be_bytes());
    key[8] = b'_';
    key
}

/// Runs a load; returns the number of pages in the file, and how many of them are free.
fn run(load: &Workload) -> (u64, u64) {
    let options = Options { map_bytes: 1 << 30, ..Options::default() };
    let mut db = Db::open(MemDisk::new(), Path::new("db"), options).expect("open");
    let mut writer = Writer { load, random: Random(1), revision: 1, latest: BTreeMap::new() };
    for _ in 0..load.rounds {
        for _ in 0..load.writes / load.batch {
            let mut tx = db.begin_write().expect("begin");
            let mut bucket = tx.create_bucket_if_missing(b"key").expect("bucket");
            bucket.set_fill_percent(0.9);
            (0..load.batch).for_each(|_| writer.put(&mut bucket));
            tx.commit().expect("commit");
        }
        let keep: BTreeSet<u64> = writer.latest.values().copied().collect();
        let end = writer.revision;
        let mut next = 0;
        while next <= end {
            let file = db.begin_read();
            let mut cursor = file.cursor(b"key").expect("cursor").expect("bucket");
            let mut item = cursor.seek(&element(next)).expect("seek");
            let mut deleted = Vec::new();
            for _ in 0..load.compaction_batch {
                let Some(element) = item else { break };
                let revision = u64::from_be_bytes(*element.key.first_chunk().expect("a revision"));
                next = revision + 1;
                if !keep.contains(&revision) {
                    deleted.push(revision);
                }
                item = cursor.next().expect("next");
            }
            if item.is_none() {
                next = end + 1;
            }
            drop(file);
            let mut tx = db.begin_write().expect("begin");
            let mut bucket = tx.create_bucket_if_missing(b"key").expect("bucket");
            if load.compacts_with_puts {
                bucket.set_fill_percent(0.9);
                writer.put(&mut bucket);
            }
            for revision in deleted {
                assert!(bucket.delete(&element(revision)).expect("delete"));
            }
            tx.commit().expect("commit");
        }
    }
    let file = db.begin_read();
    (file.size() / 4096, (file.size() - file.size_in_use()) / 4096)
}

#[test]
fn a_file_is_as_large_as_that_of_bbolt() {
    for (number, load) in WORKLOADS.iter().enumerate() {
        let (pages, free) = run(load);
        let bbolt = load.bbolt;
        let difference = pages.abs_diff(bbolt.0) as f64 / bbolt.0 as f64;
        assert!(difference < 0.03, "load {number}: {pages} pages; bbolt: {}", bbolt.0);
        // In small files, a difference of a page or two is a large part.
        let used = pages - free;
        let bbolt_used = bbolt.0 - bbolt.1;
        let allowed = (bbolt_used / 20).max(8);
        assert!(
            used.abs_diff(bbolt_used) <= allowed,
            "load {number}: {used} used; bbolt: {bbolt_used}"
        );
    }
}

/// Writes elements with values of these lengths in one transaction, and removes every third one in
/// another. Returns the pages in use after the first, and the pages that the second has written.
fn fill_and_thin_out(lengths: &[usize], fill_percent: f64) -> (u64, u64) {
    let options = Options { map_bytes: 1 << 30, ..Options::default() };
    let mut db = Db::open(MemDisk::new(), Path::new("db"), options).expect("open");
    let mut tx = db.begin_write().expect("begin");
    let mut bucket = tx.create_bucket_if_missing(b"key").expect("bucket");
    bucket.set_fill_percent(fill_percent);
    for (revision, length) in (0..).zip(lengths) {
        bucket.put(&element(revision), &vec![revision as u8; *length]).expect("put");
    }
    tx.commit().expect("commit");
    // The reader keeps all pages from being reused, so the file grows by what is written.
    let full = db.begin_read();
    let mut tx = db.begin_write().expect("begin");
    let mut bucket = tx.create_bucket_if_missing(b"key").expect("bucket");
    for revision in (0..lengths.len() as u64).step_by(3) {
        assert!(bucket.delete(&element(revision)).expect("delete"));
    }
    tx.commit().expect("commit");
    let thin = db.begin_read();
    for (revision, length) in (0..).zip(lengths) {
        let expected = (revision % 3 != 0).then(|| vec![revision as u8; *length]);
        assert_eq!(thin.get(b"key", &element(revision)).expect("get"), expected.as_deref());
    }
    (full.size_in_use() / 4096, (thin.size() - full.size()) / 4096)
}

#[test]
fn long_elements_take_no_more_space_than_in_pairs() {
    for length in (4100..40_000).step_by(1700) {
        // An element has a header of 16 bytes and a key of 17, and a page has a header of 16.
        let pair = (16 + 2 * (33 + length as u64)).div_ceil(4096);
        let (used, _) = fill_and_thin_out(&[length; 60], 0.9);
        // The others are the two meta pages, the two of an empty file, the root and the branch.
        assert!(used <= 30 * pair + 6, "{length} bytes: {used} pages");
    }
}

#[test]
fn removing_a_long_element_does_not_write_its_neighbours_again() {
    // With these lengths, no two elements save a page by sharing.
    for lengths in [&[11_000][..], &[1_000_000 + 3000], &[12_000, 12_000, 500]] {
        let (_, written) = fill_and_thin_out(&lengths.repeat(12), 0.9);
        assert!(written <= 3, "{lengths:?}: {written} pages");
    }
}

#[test]
fn completely_filled_pages_keep_long_elements_together_as_in_bbolt() {
    for length in [11_000, 12_000, 40_000] {
        let (_, written) = fill_and_thin_out(&[length; 12], 1.0);
        assert!(written > 4 * length as u64 / 4096, "{length} bytes: {written} pages");
    }
}
