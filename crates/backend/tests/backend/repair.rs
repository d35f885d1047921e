//! Corrupted pages are repaired with the right records, and with no others.

use std::io::ErrorKind;
use std::path::Path;

use backend::{Backend, Bucket, Committer, Options, PageRepairer, Reader};
use bytes::Bytes;
use platform::{Disk, Fault, File, MemDisk, Open};

const PATH: &str = "/d/db";
const PAGE_BYTES: usize = 4096;

struct Database {
    disk: MemDisk,
    backend: Backend,
    committer: Committer<MemDisk>,
}

impl Database {
    /// A checksummed database with records of many sizes. The size of its commits decides which
    /// records share a page.
    fn new(records: u32, batch: u32, fill: u8) -> Self {
        let disk = MemDisk::new();
        let options = Options { map_bytes: 16 << 20, alloc_bytes: 0, ..Options::default() };
        let (mut backend, mut committer) =
            Backend::open(disk.clone(), Path::new(PATH), options).expect("open");
        committer.add_checksums(&mut backend, |_| ()).expect("seal");
        let mut database = Self { disk, backend, committer };
        for number in 0..records {
            let len = if number % 40 == 7 { 70_000 } else { number as usize * 37 % 900 };
            database.backend.put(Bucket::Key, &number.to_be_bytes(), vec![fill; len].into());
            if number % batch == 0 || number == records - 1 {
                database.commit();
            }
        }
        database
    }

    fn commit(&mut self) {
        let batch = self.backend.freeze().expect("rows");
        self.backend.handle_committed(self.committer.commit(batch).expect("commit"));
    }

    fn bytes(&self) -> Vec<u8> {
        let file = self.disk.open(Path::new(PATH), Open::Read).expect("open");
        let mut bytes = vec![0; file.len().expect("a length") as usize];
        file.read_exact_at(&mut bytes, 0).expect("read");
        bytes
    }

    /// The leaves of the bucket `key`.
    fn leaves(&self) -> Vec<u64> {
        let free = bolt::free_pages(&self.committer.view()).expect("sound");
        let is_leaf = |(id, page): &(u64, &[u8])| {
            page[..8] == id.to_le_bytes()
                && page[8..10] == [2, 0]
                && page[16] == 0
                && !free.contains(id)
        };
        (0..).zip(self.bytes().chunks(PAGE_BYTES)).filter(is_leaf).map(|(id, _)| id).collect()
    }

    fn zero(&self, page: u64) {
        let file = self.disk.open(Path::new(PATH), Open::ReadWrite).expect("open");
        file.write_all_at(&[0; PAGE_BYTES], page * PAGE_BYTES as u64).expect("write");
    }

    /// Returns the number of pages that are still corrupted.
    fn repair(&self, fetch: impl FnMut(Bytes) -> Option<Bytes>) -> usize {
        let mut repairer = PageRepairer::new(self.committer.view());
        repairer.repair(fetch).expect("the disk works");
        repairer.corrupted_pages().len()
    }

    fn repair_from(&self, source: &Reader) -> usize {
        self.repair(|request| Some(source.records_for(&request)))
    }
}

#[test]
fn each_leaf_is_restored_exactly_from_a_database_with_other_pages_and_later_records() {
    let local = Database::new(200, 3, 1);
    let source = Database::new(260, 50, 1);
    let intact = local.bytes();
    let leaves = local.leaves();
    assert!(leaves.len() > 20);
    leaves.iter().for_each(|page| local.zero(*page));
    assert_eq!(local.repair_from(&source.backend.reader()), 0);
    assert!(local.bytes() == intact);
}

#[test]
fn an_image_that_may_have_copied_a_page_before_its_repair_does_not_end() {
    let local = Database::new(200, 3, 1);
    let source = Database::new(200, 3, 1);
    let read_all = |image: &mut bolt::Image| image.read_at(0, &mut vec![0; image.size() as usize]);
    let mut image = local.committer.view().image();
    local.zero(local.leaves()[0]);
    assert_eq!(local.repair_from(&source.backend.reader()), 0);
    let error = read_all(&mut image).expect_err("a repair");
    assert!(error.to_string().contains("repaired"), "{error}");
    read_all(&mut local.committer.view().image()).expect("an intact image");
}

#[test]
fn wrong_records_and_malformed_responses_change_nothing() {
    let local = Database::new(200, 3, 1);
    let right = Database::new(200, 3, 1);
    let wrong = Database::new(200, 3, 2);
    let leaves = local.leaves();
    leaves.iter().for_each(|page| local.zero(*page));
    let corrupted = local.bytes();
    assert_eq!(local.repair_from(&wrong.backend.reader()), leaves.len());
    assert_eq!(local.repair(|_| None), leaves.len());
    let changes: [fn(&mut Vec<u8>); 3] =
        [|bytes| bytes.truncate(9), |bytes| bytes[0] = 0xff, |bytes| bytes[7] ^= 1];
    for change in changes {
        let remaining = local.repair(|request| {
            let mut response = right.backend.reader().records_for(&request).to_vec();
            change(&mut response);
            Some(response.into())
        });
        assert_eq!(remaining, leaves.len());
    }
    assert!(local.bytes() == corrupted);
    assert!(right.backend.reader().records_for(b"\0\0\0\x03key\xff").is_empty());
}

#[test]
fn a_repair_that_fails_at_any_write_can_be_done_again() {
    let source = Database::new(39, 39, 1).backend.reader();
    let fetch = |request: Bytes| Some(source.records_for(&request));
    for after in 0.. {
        let local = Database::new(39, 39, 1);
        let intact = local.bytes();
        local.leaves().into_iter().for_each(|page| local.zero(page));
        local.disk.set_fault(Some(Fault { after, error: ErrorKind::StorageFull }));
        let result = PageRepairer::new(local.committer.view()).repair(fetch);
        local.disk.set_fault(None);
        assert_eq!((local.repair(fetch), local.bytes() == intact), (0, true));
        if result.is_ok() {
            assert!(after > 2, "a repair takes several operations");
            return;
        }
    }
}

#[test]
fn databases_with_corruption_in_neighbouring_pages_repair_each_other() {
    let both = [(); 2].map(|()| Database::new(200, 3, 1));
    let intact = both[0].bytes();
    for (number, page) in both[0].leaves().into_iter().enumerate() {
        both[number % 2].zero(page);
    }
    assert_eq!(both[0].repair_from(&both[1].backend.reader()), 0);
    assert_eq!(both[1].repair_from(&both[0].backend.reader()), 0);
    assert!(both.iter().all(|database| database.bytes() == intact));
}

#[test]
fn a_commit_does_not_fail_at_the_corrupted_neighbour_of_a_page_that_it_empties() {
    for leaf in 0..Database::new(39, 39, 1).leaves().len() {
        let [mut local, mut source] = [(); 2].map(|()| Database::new(39, 39, 1));
        local.zero(local.leaves()[leaf]);
        let records = local.backend.reader();
        for key in (0..39_u32).filter(|number| number % 8 != 0).map(u32::to_be_bytes) {
            if records.get(Bucket::Key, &key).is_ok() {
                local.backend.write().delete(Bucket::Key, &key);
                source.backend.write().delete(Bucket::Key, &key);
            }
        }
        local.commit();
        source.commit();
        assert_eq!(local.repair_from(&source.backend.reader()), 0);
    }
}
