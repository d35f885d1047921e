//! Copies a database without its free pages.

use platform::Disk;

use crate::walk::NESTING_MAX;
use crate::{Bucket, BucketMut, Cursor, Db, Error, ReadTx, WriteTx};

/// How full a split leaves the pages of the copy. Elements are written in order, so a finished page
/// never gets more of them.
const FILL_PERCENT: f64 = 0.9;
/// How many elements a transaction of the copy may hold.
const TX_ELEMENTS_MAX: usize = 10_000;

/// A bucket that is being copied, and the position that the copy has reached.
#[derive(Debug)]
struct BucketLevel<'a> {
    name: &'a [u8],
    sequence: u64,
    cursor: Cursor<'a>,
    /// The key of the element that was copied last; empty before the first one.
    last_key: &'a [u8],
}

/// How many more elements a transaction of the copy may hold, and how many bytes it holds.
#[derive(Debug)]
struct TxBudget {
    remaining_elements: usize,
    used_bytes: usize,
    bytes_max: usize,
}

/// Why copying a bucket stopped.
#[derive(Debug)]
enum StopReason<'a> {
    /// All its elements are copied.
    Done,
    /// The next element is this bucket.
    Bucket(BucketLevel<'a>),
    /// The transaction is full.
    Full,
}

/// Copies all buckets of `src`, with their elements and sequence numbers, to `dst`, which should be
/// empty. Copies the elements in order, in transactions of about `tx_bytes_max` bytes.
///
/// `dst` is best opened with `no_sync`, and fsynced at the end.
pub fn compact<D: Disk>(src: &ReadTx, dst: &mut Db<D>, tx_bytes_max: usize) -> Result<(), Error> {
    compact_with_fill(src, dst, tx_bytes_max, FILL_PERCENT)
}

/// Like [`compact`], but fills each page to this fraction.
pub fn compact_with_fill<D: Disk>(
    src: &ReadTx,
    dst: &mut Db<D>,
    tx_bytes_max: usize,
    fill_percent: f64,
) -> Result<(), Error> {
    let mut copier = Copier::with_fill(fill_percent);
    while !copier.step(src, dst, tx_bytes_max)? {}
    Ok(())
}

/// Copies a database in order, one transaction at a time. The source may change between two steps,
/// if the caller repeats in the copy each change of an element that [`Copier::has_passed`].
#[derive(Debug)]
pub struct Copier {
    /// The bucket path and key of the last element copied. The key is empty if the innermost bucket
    /// was only created.
    position: Vec<Vec<u8>>,
    fill_percent: f64,
    copied_bytes: u64,
}

impl Default for Copier {
    fn default() -> Self {
        Self::with_fill(FILL_PERCENT)
    }
}

impl Copier {
    fn with_fill(fill_percent: f64) -> Self {
        Self { position: vec![Vec::new()], fill_percent, copied_bytes: 0 }
    }

    /// Copies the next elements, about `bytes_max` bytes of them. Returns whether the copy is
    /// complete.
    pub fn step<D: Disk>(
        &mut self,
        src: &ReadTx,
        dst: &mut Db<D>,
        bytes_max: usize,
    ) -> Result<bool, Error> {
        let mut levels = self.resume(src)?;
        let mut tx = dst.begin_write()?;
        let mut budget = TxBudget {
            remaining_elements: TX_ELEMENTS_MAX,
            bytes_max: bytes_max.max(1),
            used_bytes: 0,
        };
        while !levels.is_empty() {
            match copy_elements(src, &mut tx, &mut levels, &mut budget, self.fill_percent)? {
                StopReason::Done => {
                    levels.pop();
                }
                StopReason::Bucket(level) if levels.len() <= NESTING_MAX => levels.push(level),
                StopReason::Bucket(_) => {
                    return Err(src.pages().corrupted(0, "buckets are nested too deep"));
                }
                StopReason::Full => break,
            }
        }
        tx.commit()?;
        if levels.is_empty() {
            dst.repeat_commit()?;
        }
        self.position = levels.iter().map(|level| level.last_key.to_vec()).collect();
        self.copied_bytes += budget.used_bytes as u64;
        Ok(self.position.is_empty())
    }

    /// Whether the copy has already passed a bucket or element. `path` has the names from the
    /// top-level bucket down to it.
    #[must_use]
    pub fn has_passed(&self, path: &[&[u8]]) -> bool {
        self.position.is_empty() || path.iter().copied().le(self.position.iter().map(Vec::as_slice))
    }

    /// The bytes of all keys and values that were copied.
    #[must_use]
    pub fn copied_bytes(&self) -> u64 {
        self.copied_bytes
    }

    /// Opens the buckets from the one that holds the top-level buckets down to the one that is
    /// being copied.
    fn resume<'a>(&'a self, src: &'a ReadTx) -> Result<Vec<BucketLevel<'a>>, Error> {
        let mut levels = Vec::new();
        let mut next_level = Some(BucketLevel::new(b"", src.root()?));
        for key in &self.position {
            let Some(mut level) = next_level.take() else { break };
            level.last_key = key;
            if level.cursor.seek(key)?.is_some_and(|item| item.key == key) {
                next_level = level.cursor.bucket()?.map(|bucket| BucketLevel::new(key, bucket));
            } else {
                // The element is gone, and the cursor is on one that is not copied yet.
                level.cursor.prev()?;
            }
            levels.push(level);
        }
        Ok(levels)
    }
}

/// Copies elements of the innermost bucket, and creates its copy if it is missing.
fn copy_elements<'a, D: Disk>(
    src: &ReadTx,
    tx: &mut WriteTx<'_, D>,
    levels: &mut [BucketLevel<'a>],
    budget: &mut TxBudget,
    fill_percent: f64,
) -> Result<StopReason<'a>, Error> {
    let mut bucket = open_destination_bucket(tx, levels, fill_percent)?;
    let Some(level) = levels.last_mut() else { return Ok(StopReason::Done) };
    while budget.remaining_elements > 0 && budget.used_bytes < budget.bytes_max {
        budget.remaining_elements -= 1;
        let Some(item) = level.cursor.next()? else { return Ok(StopReason::Done) };
        if item.key <= level.last_key {
            // The next step would resume at an earlier element, so the copy might never end.
            return Err(src.pages().corrupted(0, "keys are not in order"));
        }
        level.last_key = item.key;
        if let Some(inner) = level.cursor.bucket()? {
            return Ok(StopReason::Bucket(BucketLevel::new(item.key, inner)));
        }
        let Some(bucket) = &mut bucket else {
            return Err(src.pages().corrupted(0, "a value among the top-level buckets"));
        };
        bucket.put(item.key, item.value)?;
        budget.used_bytes += item.key.len() + item.value.len();
    }
    Ok(StopReason::Full)
}

/// Returns the copy of the innermost bucket, which is created if it is missing; `None` for the
/// bucket that holds the top-level buckets.
fn open_destination_bucket<'tx, D: Disk>(
    tx: &'tx mut WriteTx<'_, D>,
    levels: &[BucketLevel<'_>],
    fill_percent: f64,
) -> Result<Option<BucketMut<'tx>>, Error> {
    let mut inner = levels.iter().skip(1);
    let Some(top) = inner.next() else { return Ok(None) };
    let mut bucket = tx.create_bucket_if_missing(top.name)?;
    let mut sequence = top.sequence;
    for level in inner {
        bucket = bucket.into_bucket_or_new(level.name)?;
        sequence = level.sequence;
    }
    bucket.set_fill_percent(fill_percent);
    bucket.set_sequence(sequence);
    Ok(Some(bucket))
}

impl<'a> BucketLevel<'a> {
    fn new(name: &'a [u8], bucket: Bucket<'a>) -> Self {
        Self { name, sequence: bucket.sequence(), cursor: bucket.cursor(), last_key: b"" }
    }
}
