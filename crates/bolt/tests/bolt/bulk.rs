//! A full scan of a file that is too large for the page cache leaves the cache as it was.
#![expect(clippy::disallowed_types, reason = "a file and its map share the model of the cache")]

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};

use bolt::{Db, Medium, Options, ReadTx, Scrub};
use platform::{CachedRead, Disk, File, Map, MemDisk, MemFile, MemMap, Open};

const PATH: &str = "/db";
const PAGE: u64 = 4096;
const ELEMENTS: u32 = 9000;
/// How many pages Linux reads ahead by default on many disks.
const KERNEL_PAGES: usize = 128;
/// How many pages a pass may have in the cache, and how many it may prefetch without reading any.
const CACHED_PAGES_MAX: usize = (36 << 20) / PAGE as usize;
const QUEUED_PAGES_MAX: usize = (3 << 20) / PAGE as usize;

/// A file of 100 MB with short and long elements, whose leaves are partly out of order.
static DISK: LazyLock<MemDisk> = LazyLock::new(|| {
    let disk = MemDisk::new();
    let options = Options { map_bytes: 0, alloc_bytes: 0, ..Options::default() };
    let mut db = Db::open(disk.clone(), Path::new(PATH), options).expect("a file");
    db.add_checksums(|_| ()).expect("a seal");
    for step in [1, 31, 47] {
        let mut tx = db.begin_write().expect("a transaction");
        let mut bucket = tx.create_bucket_if_missing(b"rows").expect("a bucket");
        for row in (0..ELEMENTS).step_by(step) {
            let len = [300, 10_000, 200_000][usize::from(row > 2000) + usize::from(row % 90 == 0)];
            bucket.put(&row.to_be_bytes(), &vec![1; len]).expect("a row");
        }
        tx.commit().expect("a commit");
    }
    disk
});

/// A model of the page cache.
#[derive(Debug, Default)]
struct Cache {
    fits_file: bool,
    is_resident: Vec<bool>,
    count: usize,
    count_max: usize,
    /// The pages that were read from the disk.
    loaded: usize,
    /// How often a page was read that was not prefetched.
    misses: usize,
    queued: usize,
    queued_max: usize,
    /// A page that makes the kernel read on when it is used.
    readahead_trigger: Option<usize>,
}

impl Cache {
    fn load(&mut self, pages: Range<usize>) -> usize {
        let before = self.count;
        for is_resident in self.is_resident.iter_mut().take(pages.end).skip(pages.start) {
            self.count += usize::from(!std::mem::replace(is_resident, true));
        }
        self.count_max = self.count_max.max(self.count);
        self.loaded += self.count - before;
        self.count - before
    }

    fn read(&mut self, bytes: Range<u64>) {
        self.queued = 0;
        for page in pages(bytes) {
            if !self.is_resident[page] {
                self.misses += 1;
                self.load(page..page + 1);
            }
            if self.readahead_trigger == Some(page) {
                let next = (page..self.is_resident.len())
                    .take(KERNEL_PAGES + 1)
                    .find(|at| !self.is_resident[*at]);
                self.readahead_trigger = next;
                next.map(|next| self.load(next..next + KERNEL_PAGES));
            }
        }
    }
}

fn pages(bytes: Range<u64>) -> Range<usize> {
    (bytes.start / PAGE) as usize..bytes.end.div_ceil(PAGE) as usize
}

/// A file or its map, behind a [`Cache`].
#[derive(Debug)]
struct Cached<T>(T, Arc<Mutex<Cache>>);

impl<T> Cached<T> {
    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.1.lock().expect("no panic")
    }
}

impl File for Cached<MemFile> {
    type Map = Cached<MemMap>;

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.cache().read(offset..offset + buf.len() as u64);
        self.0.read_at(buf, offset)
    }

    fn read_from_disk_at(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<CachedRead>> {
        self.0.read_from_disk_at(buf, offset)
    }

    fn write_all_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        unreachable!("the file is only read")
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        unreachable!("the file is only read")
    }

    fn preallocate(&self, _: u64) -> io::Result<()> {
        unreachable!("the file is only read")
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn sync_all(&self) -> io::Result<()> {
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn try_lock(&self) -> io::Result<bool> {
        Ok(true)
    }

    fn map(&self, len: u64) -> io::Result<Self::Map> {
        Ok(Cached(self.0.map(len)?, Arc::clone(&self.1)))
    }
}

impl Map for Cached<MemMap> {
    fn len(&self) -> u64 {
        self.0.len()
    }

    #[expect(unsafe_code, reason = "the trait's method is unsafe")]
    unsafe fn slice_unchecked(&self, offset: u64, len: usize) -> &[u8] {
        self.cache().read(offset..offset + len as u64);
        // SAFETY: the caller keeps the same contract.
        unsafe { self.0.slice_unchecked(offset, len) }
    }

    fn prefetch(&self, range: Range<u64>) {
        let mut cache = self.cache();
        cache.queued += cache.load(pages(range));
        cache.queued_max = cache.queued_max.max(cache.queued);
    }

    fn fits_in_cache(&self, _: u64) -> bool {
        self.cache().fits_file
    }

    fn uncached(&self, range: Range<u64>) -> Vec<Range<u64>> {
        let cache = self.cache();
        let pages = pages(range).filter(|page| !cache.is_resident[*page]);
        pages.map(|page| page as u64 * PAGE..(page as u64 + 1) * PAGE).collect()
    }

    fn evict(&self, range: Range<u64>) {
        let mut cache = self.cache();
        for page in pages(range) {
            cache.count -= usize::from(std::mem::take(&mut cache.is_resident[page]));
            cache.readahead_trigger.take_if(|readahead_trigger| *readahead_trigger == page);
        }
    }
}

/// Opens the file with these pages in the cache, and those that opening reads.
fn open(is_cached: impl Fn(usize) -> bool) -> (ReadTx, Cached<()>) {
    let file = DISK.open(Path::new(PATH), Open::Read).expect("the file");
    let is_resident: Vec<_> = pages(0..file.len().expect("a length")).map(is_cached).collect();
    let count = is_resident.iter().filter(|is_resident| **is_resident).count();
    let cache = Cached((), Arc::new(Mutex::new(Cache { is_resident, count, ..Cache::default() })));
    let tx = bolt::read_file(Cached(file, Arc::clone(&cache.1)), Path::new(PATH)).expect("a state");
    let Cache { is_resident, count, .. } = std::mem::take(&mut *cache.cache());
    *cache.cache() = Cache { is_resident, count, count_max: count, ..Cache::default() };
    (tx, cache)
}

fn read_image(tx: &ReadTx, mut before_chunk: impl FnMut(u64)) {
    let mut image = tx.image();
    let mut chunk = vec![0; 32 << 10];
    for offset in (0..image.size()).step_by(chunk.len()) {
        before_chunk(offset);
        image.read_at(offset, &mut chunk).expect("no damage");
    }
}

fn scan(tx: &ReadTx) {
    let mut cursor = tx.cursor(b"rows").expect("no damage").expect("a bucket").in_bulk();
    assert_eq!(std::iter::from_fn(|| cursor.next().expect("no damage")).count(), ELEMENTS as usize);
}

fn scrub(tx: &ReadTx, medium: Medium) {
    let mut scrub = Scrub::new(medium);
    let mut steps = 0..10_000;
    while !scrub.is_done() {
        steps.next().expect("the end of the scrub");
        assert!(scrub.step(tx, 4 << 20).is_empty());
    }
}

/// A name, how often the pass may read the file, and the pass.
type Pass = (&'static str, usize, fn(&ReadTx));

const PASSES: [Pass; 6] = [
    ("image", 2, |tx| read_image(tx, |_| ())),
    ("scan", 1, scan),
    ("check", 1, |tx| assert!(bolt::check(tx).is_empty())),
    ("free pages", 1, |tx| assert!(bolt::free_pages(tx).is_ok())),
    ("scrub of the map", 1, |tx| scrub(tx, Medium::Map)),
    ("scrub of the disk", 1, |tx| scrub(tx, Medium::Disk)),
];

#[test]
fn a_pass_prefetches_a_few_pages_at_a_time_and_leaves_the_cache_as_it_was() {
    for (name, read_count, pass) in PASSES {
        let (tx, cache) = open(|page| page % 1000 < 50 || page % 13 == 0);
        let (before, count) = {
            let cache = cache.cache();
            (cache.is_resident.clone(), cache.count)
        };
        assert!(before.len() - count > 2 * CACHED_PAGES_MAX);
        pass(&tx);
        let cache = cache.cache();
        assert!(cache.is_resident == before, "{name}: {count} pages before, {} after", cache.count);
        assert_eq!(cache.misses, 0, "{name}");
        assert!(cache.count_max - count <= CACHED_PAGES_MAX, "{name}: {}", cache.count_max - count);
        assert!(cache.queued_max <= QUEUED_PAGES_MAX, "{name}: {}", cache.queued_max);
        assert!(cache.loaded <= read_count * before.len() * 11 / 10, "{name}: {}", cache.loaded);
    }
}

#[test]
fn what_the_kernel_reads_ahead_does_not_stay() {
    for (name, _, pass) in PASSES {
        let (tx, cache) = open(|page| page < 2000);
        cache.cache().readahead_trigger = Some(1999);
        pass(&tx);
        let count = cache.cache().count;
        assert!(count < 2000 + 3 * KERNEL_PAGES, "{name}: {count}");
    }
}

#[test]
fn a_file_that_fits_stays_in_the_cache() {
    for (name, _, pass) in PASSES {
        let (tx, cache) = open(|_| false);
        cache.cache().fits_file = true;
        pass(&tx);
        let cache = cache.cache();
        assert!(cache.count >= cache.loaded, "{name}");
    }
}

#[test]
fn an_image_of_a_file_that_fits_loads_most_pages_sequentially() {
    let (tx, cache) = open(|_| false);
    cache.cache().fits_file = true;
    read_image(&tx, |offset| {
        if offset < tx.size() / 2 {
            assert!(cache.cache().loaded <= pages(0..offset).len());
        }
    });
}

#[test]
fn an_image_leaves_the_pages_that_commits_write_meanwhile() {
    let free = bolt::free_pages(&open(|_| true).0).expect("no damage");
    let mut written: Vec<_> = free.into_iter().filter(|id| id * PAGE > 80 << 20).collect();
    let (tx, cache) = open(|_| false);
    read_image(&tx, |offset| {
        if offset == 20 << 20 {
            // Nothing shows that a page was written which the pass holds at this moment.
            written.retain(|id| cache.cache().load(*id as usize..*id as usize + 1) == 1);
        }
    });
    assert!(written.len() > 100);
    assert!(written.iter().all(|id| cache.cache().is_resident[*id as usize]));
}

#[test]
fn a_scan_prefetches_pages_that_the_system_has_evicted_meanwhile() {
    let (tx, cache) = open(|page| page % 2 == 0);
    let mut cursor = tx.cursor(b"rows").expect("no damage").expect("a bucket").in_bulk();
    cursor.first().expect("no damage");
    cache.cache().is_resident[1000..2000].fill(false);
    while cursor.next().expect("no damage").is_some() {}
    assert_eq!(cache.cache().misses, 0);
}
