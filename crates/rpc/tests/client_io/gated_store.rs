//! A store whose reads a test can hold up and count.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use backend::Backend;
use parking_lot::{Condvar, Mutex};
use platform::{Disk as _, File, Map, MemDisk, MemFile, MemMap, Open};
use testkit::{PATIENCE, eventually_async};

/// More key-value pairs than a reactor reads on its own thread, and many times more than a worker
/// reads before it checks whether its call has ended.
pub(crate) const GATED_KEY_COUNT: usize = 4096;

/// Every read of a page of the store passes this gate.
#[derive(Debug, Default)]
pub(crate) struct Gate {
    is_closed: Mutex<bool>,
    opened: Condvar,
    reads: AtomicUsize,
}

impl Gate {
    /// Holds up all further reads, and counts them from zero.
    pub(crate) fn close(&self) {
        *self.is_closed.lock() = true;
        self.reads.store(0, Ordering::Relaxed);
    }

    pub(crate) fn open(&self) {
        *self.is_closed.lock() = false;
        self.opened.notify_all();
    }

    /// The reads that have reached the gate since it was last closed.
    pub(crate) fn reads(&self) -> usize {
        self.reads.load(Ordering::Relaxed)
    }

    pub(crate) async fn wait_for_read(&self) {
        eventually_async("a read to reach the gate", async || self.reads() > 0).await;
    }

    fn pass(&self) {
        let mut is_closed = self.is_closed.lock();
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.opened.wait_while_for(&mut is_closed, |is_closed| *is_closed, PATIENCE);
        assert!(!*is_closed, "waited in vain for the gate to open");
    }
}

/// A store with [`GATED_KEY_COUNT`] keys between `k` and `l`, and its gate, which is open.
pub(crate) fn gated_store() -> (mvcc::Reader, Arc<Gate>) {
    let disk = MemDisk::new();
    let path = Path::new("db");
    let (mut backend, mut committer) =
        Backend::open(disk.clone(), path, backend::Options::default()).expect("a backend");
    let (mut store, _) = mvcc::Store::restore(&mut backend).expect("a store");
    let mut txn = store.begin(&mut backend, false);
    for key in 0..GATED_KEY_COUNT {
        txn.put(format!("k{key:05}").as_bytes(), b"v", 0, false).expect("memory");
    }
    txn.finish().expect("changes");
    committer.commit(backend.freeze().expect("a batch")).expect("memory");

    let gate = Arc::new(Gate::default());
    let file = Gated(disk.open(path, Open::Read).expect("the file"), Arc::clone(&gate));
    let file = backend::Reader::of_file(bolt::read_file(file, path).expect("a database"));
    (mvcc::Store::read_only(file).expect("a store"), gate)
}

/// A file or its memory map.
#[derive(Debug)]
struct Gated<T>(T, Arc<Gate>);

impl Map for Gated<MemMap> {
    fn len(&self) -> u64 {
        self.0.len()
    }

    #[expect(unsafe_code, reason = "the trait's method is unsafe")]
    unsafe fn slice_unchecked(&self, offset: u64, len: usize) -> &[u8] {
        self.1.pass();
        // SAFETY: the caller keeps the same contract.
        unsafe { self.0.slice_unchecked(offset, len) }
    }
}

impl File for Gated<MemFile> {
    type Map = Gated<MemMap>;

    fn map(&self, len: u64) -> io::Result<Self::Map> {
        Ok(Gated(self.0.map(len)?, Arc::clone(&self.1)))
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.1.pass();
        self.0.read_at(buf, offset)
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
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
        unreachable!("the file is only read")
    }

    fn sync_all(&self) -> io::Result<()> {
        unreachable!("the file is only read")
    }

    fn try_lock(&self) -> io::Result<bool> {
        unreachable!("the file is only read")
    }
}
