//! State shared by the writer and the readers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};

use crate::KvHash;
use crate::digests::Digests;
use crate::index::Index;
use crate::quota::SharedAccounting;

/// The state that readers on any thread see.
///
/// The index is behind a lock, as an exception to the rule "no locks below `server`": it is too big
/// to copy, and apply and all readers need it for every request. Apply holds the lock for one key,
/// or for [`knobs::KEYS_PER_LOCK`] keys of a bulk operation. Readers hold it to collect revisions,
/// and release it before they read records.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) index: RwLock<Index>,
    pub(crate) quotas: SharedAccounting,
    /// Apply locks it for one record or one chunk, and the scrub for one record.
    pub(crate) digests: Mutex<Digests>,
    /// How many records have differed from their digests.
    pub(crate) changed_records: AtomicU64,
    /// The hashes of the last compactions, oldest first.
    pub(crate) compaction_hashes: RwLock<Vec<KvHash>>,
    /// Whether a read has failed at a corrupted page or record.
    pub(crate) saw_corruption: AtomicBool,
    /// The revision of the last finished transaction. It is set after all records of the
    /// transaction are visible.
    current_rev: AtomicI64,
    compact_rev: AtomicI64,
    epoch: AtomicU64,
    /// The number of active reads, by the parity of the epoch in which they began.
    active_reads: [AtomicU64; 2],
}

/// An active read. While it exists, a compaction that begins now removes nothing.
#[derive(Debug)]
pub(crate) struct ReadGuard<'a> {
    active_reads: &'a AtomicU64,
}

/// A [`ReadGuard`] that can move to another thread.
#[derive(Debug)]
pub(crate) struct OwnedReadGuard {
    shared: Arc<Shared>,
    parity: usize,
}

/// An RCU grace period: waits, without blocking, for all reads that may have seen the old compact
/// revision.
///
/// A read first increments the counter for the parity of the epoch, and then loads the compact
/// revision. So a read that saw the old compact revision is counted under the current parity, or
/// under the other one if the epoch moved on before the read was counted. Both counters must
/// therefore reach zero, one after the other, while new reads use the other counter (as in
/// sleepable RCU).
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum GracePeriod {
    #[default]
    Started,
    Flipped,
    Elapsed,
}

impl Shared {
    pub(crate) fn new(index: Index, digests: Digests, current_rev: i64, compact_rev: i64) -> Self {
        Self {
            index: RwLock::new(index),
            quotas: SharedAccounting::default(),
            digests: Mutex::new(digests),
            changed_records: AtomicU64::new(0),
            compaction_hashes: RwLock::default(),
            saw_corruption: AtomicBool::new(false),
            current_rev: AtomicI64::new(current_rev),
            compact_rev: AtomicI64::new(compact_rev),
            epoch: AtomicU64::new(0),
            active_reads: [AtomicU64::new(0), AtomicU64::new(0)],
        }
    }

    pub(crate) fn current_rev(&self) -> i64 {
        self.current_rev.load(Ordering::SeqCst)
    }

    pub(crate) fn compact_rev(&self) -> i64 {
        self.compact_rev.load(Ordering::SeqCst)
    }

    pub(crate) fn set_current_rev(&self, revision: i64) {
        self.current_rev.store(revision, Ordering::SeqCst);
    }

    pub(crate) fn set_compact_rev(&self, revision: i64) {
        self.compact_rev.store(revision, Ordering::SeqCst);
    }

    /// Begins a read: everything readable at the compact revision loaded after this call stays
    /// until the guard is dropped.
    pub(crate) fn read_guard(&self) -> ReadGuard<'_> {
        ReadGuard { active_reads: &self.active_reads[self.register_read()] }
    }

    /// Counts a read that begins. Returns the position of its counter in `active_reads`.
    fn register_read(&self) -> usize {
        let parity = usize::from(self.epoch.load(Ordering::SeqCst) & 1 == 1);
        self.active_reads[parity].fetch_add(1, Ordering::SeqCst);
        parity
    }

    fn reads_at(&self, epoch: u64) -> u64 {
        self.active_reads[usize::from(epoch & 1 == 1)].load(Ordering::SeqCst)
    }
}

impl Drop for ReadGuard<'_> {
    fn drop(&mut self) {
        self.active_reads.fetch_sub(1, Ordering::SeqCst);
    }
}

impl OwnedReadGuard {
    pub(crate) fn new(shared: &Arc<Shared>) -> Self {
        Self { parity: shared.register_read(), shared: Arc::clone(shared) }
    }
}

impl Drop for OwnedReadGuard {
    fn drop(&mut self) {
        self.shared.active_reads[self.parity].fetch_sub(1, Ordering::SeqCst);
    }
}

impl GracePeriod {
    /// Whether the wait is over; if not, poll again later.
    pub(crate) fn poll(&mut self, shared: &Shared) -> bool {
        if matches!(self, Self::Started) {
            let epoch = shared.epoch.load(Ordering::SeqCst);
            if shared.reads_at(epoch + 1) > 0 {
                return false;
            }
            shared.epoch.store(epoch + 1, Ordering::SeqCst);
            *self = Self::Flipped;
        }
        if matches!(self, Self::Flipped) {
            let epoch = shared.epoch.load(Ordering::SeqCst);
            if shared.reads_at(epoch + 1) > 0 {
                return false;
            }
            *self = Self::Elapsed;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use super::{GracePeriod, ReadGuard, Shared};
    use crate::digests::Digests;
    use crate::index::Index;

    #[test]
    fn a_compaction_waits_for_the_reads_before_it_and_no_others() {
        let shared = Shared::new(Index::default(), Digests::default(), 1, -1);
        for _ in 0..3 {
            let early = shared.read_guard();
            let mut grace = GracePeriod::default();
            assert!(!grace.poll(&shared));
            let late = shared.read_guard();
            drop(early);
            assert!(grace.poll(&shared), "the late read began after the compaction");
            let mut next = GracePeriod::default();
            assert!(!next.poll(&shared), "the next one waits for it");
            drop(late);
            assert!(next.poll(&shared));
        }
    }

    #[test]
    fn a_read_that_was_slow_to_count_itself_is_waited_for_by_the_next_compaction() {
        let shared = Shared::new(Index::default(), Digests::default(), 1, -1);
        assert!(GracePeriod::default().poll(&shared));
        // This read loaded the epoch before it moved on, and is counted only now.
        let slow = ReadGuard { active_reads: &shared.active_reads[0] };
        shared.active_reads[0].fetch_add(1, Ordering::SeqCst);
        let mut next = GracePeriod::default();
        assert!(!next.poll(&shared));
        drop(slow);
        assert!(next.poll(&shared));
    }
}
