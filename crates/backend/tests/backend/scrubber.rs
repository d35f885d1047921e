//! The pace of the scrub, and how long it remembers damage.

use std::path::Path;
use std::time::Duration;

use backend::{Backend, Bucket, Committer, Options, Scrubber};
use bytes::Bytes;
use platform::{Disk, File, MemDisk, Open};

const PATH: &str = "/d/db";
const HOUR: Duration = Duration::from_secs(3600);

/// A sealed database of 2 MB.
fn filled(disk: &MemDisk) -> Committer<MemDisk> {
    let options = Options { map_bytes: 16 << 20, alloc_bytes: 0, ..Options::default() };
    let (mut backend, mut committer) =
        Backend::open(disk.clone(), Path::new(PATH), options).expect("open");
    committer.seal(&mut backend, |_| ()).expect("seal");
    for number in 0..2000_u32 {
        backend.put(Bucket::Key, &number.to_be_bytes(), Bytes::from(vec![1; 900]));
    }
    committer.commit(backend.freeze().expect("rows")).expect("commit");
    committer
}

fn damage(disk: &MemDisk, pages: &[u64]) {
    let file = disk.open(Path::new(PATH), Open::ReadWrite).expect("open");
    pages.iter().for_each(|page| file.write_all_at(&[2], page * 4096 + 999).expect("write"));
}

/// Runs the steps of these seconds. Returns the pages that were reported.
fn run(scrubber: &mut Scrubber, file: &bolt::ReadTx, seconds: std::ops::Range<u64>) -> Vec<u64> {
    let mut found = Vec::new();
    for second in seconds {
        let before = scrubber.bytes();
        scrubber.step(file, Duration::from_secs(second), |hole| found.push(hole.damage.page));
        assert!(scrubber.bytes() - before < 300 << 10, "a step is short");
    }
    found
}

#[test]
fn damage_is_reported_once_and_forgotten_with_the_file() {
    let disk = MemDisk::new();
    let file = filled(&disk).view();
    let mut scrubber = Scrubber::new(HOUR, Duration::ZERO);
    assert_eq!((run(&mut scrubber, &file, 0..3000), scrubber.passes()), (vec![], 1));
    damage(&disk, &[20, 400]);
    assert_eq!((run(&mut scrubber, &file, 3000..7300), scrubber.passes()), (vec![20, 400], 3));
    assert_eq!(scrubber.damaged_pages(), 2);
    run(&mut scrubber, &filled(&MemDisk::new()).view(), 7300..7320);
    assert_eq!(scrubber.damaged_pages(), 0);
}

#[test]
fn a_damaged_page_is_reported_again_when_it_fails_in_another_way() {
    let disk = MemDisk::new();
    let file = filled(&disk).view();
    let mut scrubber = Scrubber::new(HOUR, Duration::ZERO);
    damage(&disk, &[20]);
    assert_eq!(run(&mut scrubber, &file, 0..3000), [20]);
    let writer = disk.open(Path::new(PATH), Open::ReadWrite).expect("open");
    writer.write_all_at(&[0; 4096], 20 * 4096).expect("write");
    assert_eq!(run(&mut scrubber, &file, 3000..7300), [20]);
    assert_eq!(scrubber.damaged_pages(), 1);
}

#[test]
fn without_an_interval_only_a_failed_read_starts_a_pass() {
    let disk = MemDisk::new();
    let file = filled(&disk).view();
    damage(&disk, &[20, 400]);
    let mut scrubber = Scrubber::new(Duration::ZERO, Duration::ZERO);
    assert_eq!((run(&mut scrubber, &file, 0..100), scrubber.bytes()), (vec![], 0));
    scrubber.hurry();
    scrubber.step(&file, HOUR, |_| ());
    assert_eq!((scrubber.damaged_pages(), scrubber.passes()), (2, 0));
}
