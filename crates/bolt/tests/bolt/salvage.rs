//! Corrupts each page of a file in several ways. A salvage must keep what can be kept, and name
//! every element that it does not.

use std::collections::BTreeMap;
use std::path::Path;

use bolt::raw::{PageKind, RawFile};
use bolt::salvage::{Salvage, Schema, State};
use bolt::{Bucket, Db, Options};
use platform::{Disk, File, MemDisk, Open};
use proptest::prelude::*;

const PATH: &str = "/d/db";
const PAGE_BYTES: usize = 1024;
const ELEMENTS: u32 = 600;

/// Values by the names of their buckets and their key.
type Elements = BTreeMap<Vec<Vec<u8>>, Vec<u8>>;

/// The bucket `log` has elements that never change.
struct LogSchema;

impl Schema for LogSchema {
    fn buckets(&self) -> Vec<&'static [u8]> {
        vec![b"log", b"small"]
    }

    fn bucket_of(&self, key: &[u8], _: &[u8]) -> Option<&'static [u8]> {
        key.starts_with(b"entry").then_some(b"log")
    }
}

fn open(disk: &MemDisk) -> Db<MemDisk> {
    let page_size = PAGE_BYTES as u32;
    let options = Options { page_size, map_bytes: 0, alloc_bytes: 0, no_sync: true };
    Db::open(disk.clone(), Path::new(PATH), options).expect("a database")
}

fn collect(bucket: Bucket<'_>, path: &[Vec<u8>], elements: &mut Elements) {
    let mut cursor = bucket.cursor();
    while let Some(item) = cursor.next().expect("a row") {
        let path = [path, &[item.key.to_vec()]].concat();
        match cursor.bucket().expect("a bucket") {
            Some(inner) => collect(inner, &path, elements),
            None => drop(elements.insert(path, item.value.to_vec())),
        }
    }
}

fn elements_of(db: &Db<MemDisk>) -> Elements {
    let tx = db.begin_read();
    assert!(bolt::check(&tx).is_empty() && bolt::malformed_pages(&tx).expect("sound").is_empty());
    let mut elements = Elements::new();
    collect(tx.root().expect("a root"), &[], &mut elements);
    elements
}

/// A file with three levels, long elements, nested and inline buckets, and free pages.
struct SampleFile {
    bytes: Vec<u8>,
    rows: Elements,
    /// The elements before the last transaction.
    previous: Elements,
    /// The first page, the kind and the number of elements of each page in use.
    pages: Vec<(usize, PageKind, usize)>,
}

impl SampleFile {
    fn new(has_checksums: bool) -> Self {
        let disk = MemDisk::new();
        let mut db = open(&disk);
        if has_checksums {
            db.add_checksums(|_| ()).expect("a seal");
        }
        let mut previous = Elements::new();
        for numbers in [0..300, 300..ELEMENTS - 3, ELEMENTS - 3..ELEMENTS] {
            previous = elements_of(&db);
            let mut tx = db.begin_write().expect("a transaction");
            let mut log = tx.create_bucket_if_missing(b"log").expect("a bucket");
            for number in numbers {
                let len = if number % 100 == 7 { 2500 } else { 30 };
                let value = vec![b'a' + (number % 26) as u8; len];
                log.put(format!("entry{number:05}").as_bytes(), &value).expect("a row");
            }
            tx.create_bucket_if_missing(b"small")
                .expect("a bucket")
                .put(b"a", b"b")
                .expect("a row");
            let mut outer = tx.create_bucket_if_missing(b"outer").expect("a bucket");
            outer
                .create_bucket_if_missing(b"inner")
                .expect("a bucket")
                .put(b"c", b"d")
                .expect("a row");
            tx.commit().expect("a commit");
        }
        let elements = elements_of(&db);
        let free = bolt::free_pages(&db.begin_read()).expect("a sound tree");
        drop(db);
        let file = RawFile::open(&disk, Path::new(PATH)).expect("a file");
        let used = (2..file.page_count()).filter(|id| !free.contains(id));
        let headers = used.filter_map(|id| Some(file.page(id).ok()?.header));
        let pages = headers
            .map(|header| (header.id as usize, header.kind(), header.count.into()))
            .collect();
        let bytes = file.bytes()[..file.page_count() as usize * PAGE_BYTES].to_vec();
        Self { bytes, rows: elements, previous, pages }
    }

    /// Salvages a corrupted copy. If `is_reported`, each element that is missing or wrong
    /// afterwards must lie in a loss.
    fn salvage(&self, is_reported: bool, corrupt: impl FnOnce(&mut Vec<u8>)) -> Outcome {
        let mut bytes = self.bytes.clone();
        corrupt(&mut bytes);
        let disk = MemDisk::new();
        let file = disk.open(Path::new(PATH), Open::Create(0o600)).expect("a file");
        file.write_all_at(&bytes, 0).expect("a write");
        let file = RawFile::open(&disk, Path::new(PATH)).expect("a file");
        let salvage = Salvage::plan(&file, &LogSchema);
        let mut copy = open(&MemDisk::new());
        let count = salvage.write(&mut copy, 0.9).expect("a copy");
        let recovered = elements_of(&copy);
        assert_eq!(count, recovered.len() as u64);
        let expected = if salvage.state == State::Last { &self.rows } else { &self.previous };
        for path in expected
            .keys()
            .filter(|path| is_reported && recovered.get(*path) != expected.get(*path))
        {
            let is_around = |loss: &bolt::salvage::Loss| {
                let Some([key, ..]) = path.strip_prefix(&loss.bucket[..]) else { return false };
                let [after, before] = &loss.between;
                after.as_ref() < Some(key) && before.as_ref().is_none_or(|before| key < before)
            };
            let is_reported = salvage.losses().any(is_around) || salvage.state == State::Unknown;
            assert!(is_reported, "{path:?} is not among {:?}", Vec::from_iter(salvage.losses()));
        }
        let lost =
            self.rows.iter().filter(|(path, value)| recovered.get(*path) != Some(value)).count();
        Outcome { lost, recovered_count: recovered.len(), is_lossless: salvage.is_lossless() }
    }
}

#[derive(Debug)]
struct Outcome {
    /// The elements that are missing or wrong.
    lost: usize,
    recovered_count: usize,
    is_lossless: bool,
}

fn flip(bit: usize) -> impl FnOnce(&mut Vec<u8>) {
    move |bytes| bytes[bit / 8] ^= 1 << (bit % 8)
}

#[test]
fn a_checksum_corrects_any_flipped_bit() {
    let sample = SampleFile::new(true);
    let page_bits = 8 * PAGE_BYTES;
    let pages = 0..sample.bytes.len() / PAGE_BYTES;
    // In each page, one bit of the header, of the first elements, and of any place.
    let bits = pages
        .flat_map(|page| [128, 832, page_bits].map(|span| page * page_bits + page * 7919 % span));
    let (long, ..) =
        sample.pages.windows(2).find(|pair| pair[1].0 > pair[0].0 + 2).expect("overflow")[0];
    for bit in bits.chain(long * page_bits..long * page_bits + 256) {
        let outcome = sample.salvage(true, flip(bit));
        assert!(outcome.lost == 0 && outcome.is_lossless, "bit {bit}: {outcome:?}");
    }
}

#[test]
fn without_checksums_a_flipped_bit_in_a_branch_loses_nothing() {
    let sample = SampleFile::new(false);
    for (page, _, count) in sample.pages.iter().filter(|(_, kind, _)| *kind == PageKind::Branch) {
        for bit in (0..8 * (16 + 26 * count)).step_by(29).chain(80..96) {
            let outcome = sample.salvage(true, flip(8 * page * PAGE_BYTES + bit));
            assert!(outcome.lost == 0, "page {page}, bit {bit}: {outcome:?}");
        }
    }
}

#[test]
fn without_checksums_a_flipped_bit_in_a_leaf_loses_one_element_at_most() {
    let sample = SampleFile::new(false);
    let leaves =
        sample.pages.iter().filter(|(_, kind, count)| *kind == PageKind::Leaf && *count > 4);
    for (page, ..) in leaves {
        for bit in [page * 13 % 128, 80 + page % 5, 128 + page * 7919 % 4000] {
            let outcome = sample.salvage(false, flip(8 * page * PAGE_BYTES + bit));
            let is_recovered =
                outcome.lost <= 1 && outcome.recovered_count + 1 >= sample.rows.len();
            assert!(is_recovered, "page {page}, bit {bit}: {outcome:?}");
        }
    }
}

#[test]
fn a_destroyed_page_loses_only_its_own_elements_or_the_last_transaction() {
    for sample in [false, true].map(SampleFile::new) {
        let last = sample.rows.len() - sample.previous.len();
        let metas = [0, 1].map(|page| (page, PageKind::Meta, 0));
        for (page, kind, count) in sample.pages.iter().chain(&metas) {
            let outcome =
                sample.salvage(true, |bytes| bytes[page * PAGE_BYTES..][..PAGE_BYTES].fill(0));
            let page_elements = if *kind == PageKind::Leaf { *count } else { 0 };
            assert!(
                outcome.lost <= page_elements.max(last) && !outcome.is_lossless,
                "page {page}: {outcome:?}"
            );
        }
    }
}

#[test]
fn elements_are_found_without_meta_pages_and_without_any_branch() {
    let sample = SampleFile::new(true);
    assert_eq!(sample.salvage(true, |bytes| bytes[..2 * PAGE_BYTES].fill(0)).lost, 0);
    let outcome = sample.salvage(true, |bytes| {
        bytes.chunks_mut(PAGE_BYTES).filter(|page| page[8] == 1).for_each(|page| page.fill(0));
    });
    assert_eq!(outcome.lost, 0);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]

    /// Random bytes, misplaced pages, and truncation. With checksums, every loss is reported.
    #[test]
    fn any_corruption_is_survived(
        has_checksums in any::<bool>(),
        noise in prop::collection::vec((2..90_usize, 0..300_usize, prop::collection::vec(any::<u8>(), 1..40)), 0..8),
        moves in prop::collection::vec((2..90_usize, 2..90_usize), 0..4),
        cut in prop::option::weighted(0.2, 4 * PAGE_BYTES..90 * PAGE_BYTES),
    ) {
        SampleFile::new(has_checksums).salvage(has_checksums, |bytes| {
            for (page, at, noise) in noise {
                bytes[page * PAGE_BYTES + at..][..noise.len()].copy_from_slice(&noise);
            }
            for (from, to) in moves {
                bytes.copy_within(from * PAGE_BYTES + 8..(from + 1) * PAGE_BYTES, to * PAGE_BYTES + 8);
            }
            bytes.truncate(cut.unwrap_or(usize::MAX));
        });
    }
}

#[test]
fn an_element_that_is_shifted_into_a_long_last_element_does_not_cut_that_off() {
    let sample = SampleFile::new(false);
    let is_long = |page: usize| sample.bytes[page * PAGE_BYTES + 12] > 0;
    let leaves = sample
        .pages
        .iter()
        .filter(|(page, kind, count)| *kind == PageKind::Leaf && *count > 1 && is_long(*page));
    assert!(leaves.clone().count() > 0);
    for (page, _, count) in leaves {
        // The position and the two lengths of each element.
        let fields = (0..*count).flat_map(|element| [4, 8, 12].map(|at| 16 + 16 * element + at));
        for bit in fields.map(|byte| 8 * byte + 1) {
            let outcome = sample.salvage(false, flip(8 * page * PAGE_BYTES + bit));
            assert!(outcome.lost <= 1, "page {page}, bit {bit}: {outcome:?}");
        }
    }
}
