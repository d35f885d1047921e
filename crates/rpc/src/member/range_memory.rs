//! Bounds the memory of large ranges under a memory limit, from their first key-value pair until
//! their client has read them.
//!
//! The size of a range response is not known in advance, so a range reserves memory while it is
//! read. If memory runs out, the range releases its reservation and only measures the rest. It then
//! waits until the whole response fits, and is read again.
//!
//! One slow client can hold all of that memory. So paginated and single-key ranges have a spare
//! budget, which long lists cannot use.
//!
//! A range stream sends smaller chunks while memory is short, and waits only for a single large
//! key-value pair. Streams have a spare budget of their own for that.

use std::sync::Arc;
use std::time::Duration;

use api::{Code, Status};
use bytes::Bytes;
use http2::Account;
use parking_lot::Mutex;
use platform::Throttle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};

/// A reservation grows by this many bytes at a time.
const STEP_BYTES: usize = 128 << 10;
/// The spare budget is the main budget divided by this, and one response may use the same fraction
/// of the spare budget.
const SPARE_BUDGET_DIVISOR: usize = 4;
/// The spare budget of range streams is the main budget divided by this.
const STREAM_BUDGET_DIVISOR: usize = 8;
/// How long a range may wait for memory.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval between warnings that ranges are waiting for memory.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The status of a range that has waited for [`WAIT_TIMEOUT`].
const NO_MEMORY: Status = Status::fixed(
    Code::ResourceExhausted,
    "no memory for the response became free within a minute, because other clients read slowly; \
     try again, or read the range in pages",
);

/// The memory that all reactors share for the responses of large ranges.
#[derive(Clone, Debug)]
pub struct RangeMemory {
    /// One permit per free byte. Ranges acquire them in FIFO order.
    main_budget: Arc<Semaphore>,
    bytes: usize,
    /// The same for the spare memory.
    spare_budget: Arc<Semaphore>,
    /// The same for the spare memory of range streams.
    stream_budget: Arc<Semaphore>,
    warning_throttle: Arc<Mutex<Throttle<Instant>>>,
}

/// The part of the [`RangeMemory`] that one range holds.
#[derive(Debug)]
pub(crate) struct RangeReservation {
    memory: RangeMemory,
    permit: OwnedSemaphorePermit,
}

/// A chunk of a response that frees its part of a reservation when it is dropped.
struct CountedChunk {
    bytes: Bytes,
    #[expect(dead_code, reason = "held only for its `Drop`")]
    permit: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for CountedChunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl RangeMemory {
    /// Limits all large responses together to `bytes`, capped below 4 GiB. A response that is
    /// served alone may use twice as much.
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        let bytes = bytes.min(u32::MAX as usize).min(Semaphore::MAX_PERMITS);
        let [main_budget, spare_budget, stream_budget] =
            [bytes, bytes / SPARE_BUDGET_DIVISOR, bytes / STREAM_BUDGET_DIVISOR]
                .map(Semaphore::new)
                .map(Arc::new);
        let warning_throttle = Arc::new(Mutex::new(Throttle::new(WARNING_INTERVAL)));
        Self { main_budget, bytes, spare_budget, stream_budget, warning_throttle }
    }

    /// The bytes that all large responses share.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The name, the used bytes and the limit of each budget, for metrics.
    pub(crate) fn budgets(&self) -> [(&'static str, usize, usize); 3] {
        [
            ("large_ranges", &self.main_budget, self.bytes),
            ("range_pages", &self.spare_budget, self.bytes / SPARE_BUDGET_DIVISOR),
            ("range_streams", &self.stream_budget, self.bytes / STREAM_BUDGET_DIVISOR),
        ]
        .map(|(name, budget, limit)| (name, limit - budget.available_permits(), limit))
    }

    /// Checks that a response of this size can ever fit.
    pub(crate) fn check(&self, bytes: usize) -> Result<(), Status> {
        let max_bytes = self.bytes.saturating_mul(2);
        if bytes <= max_bytes {
            return Ok(());
        }
        let text = format!(
            "the response is larger than {max_bytes} bytes, which is the most under this member's memory limit; \
             read the range in pages or as a stream, or raise the memory limit"
        );
        Err(Status::new(Code::ResourceExhausted, text))
    }

    /// An empty reservation.
    pub(crate) fn empty_reservation(&self) -> RangeReservation {
        let permit = self.try_acquire(0).expect("the semaphore is never closed");
        RangeReservation { memory: self.clone(), permit }
    }

    /// Waits for the memory of a response that had this size.
    pub(crate) async fn reserve(&self, bytes: usize) -> Result<RangeReservation, Status> {
        // The range may have grown meanwhile, and gets no more memory while others wait.
        let bytes = bytes.saturating_add(bytes / 16).min(self.bytes);
        let fits_spare = bytes <= self.bytes / SPARE_BUDGET_DIVISOR / SPARE_BUDGET_DIVISOR;
        self.wait_for(bytes, &self.spare_budget, fits_spare).await
    }

    /// Reserves memory for a chunk of a range stream, unless that leaves less than half of it to
    /// the ranges, which cannot do with less than they need.
    pub(crate) fn try_reserve_chunk(&self, bytes: usize) -> Option<RangeReservation> {
        if self.main_budget.available_permits() < self.bytes / 2 + bytes {
            return None;
        }
        Some(RangeReservation { memory: self.clone(), permit: self.try_acquire(bytes)? })
    }

    /// Waits for the memory of a chunk that cannot be smaller.
    pub(crate) async fn reserve_chunk(&self, bytes: usize) -> Result<RangeReservation, Status> {
        let fits_spare = bytes <= self.bytes / STREAM_BUDGET_DIVISOR;
        self.wait_for(bytes.min(self.bytes), &self.stream_budget, fits_spare).await
    }

    async fn wait_for(
        &self,
        bytes: usize,
        spare_budget: &Arc<Semaphore>,
        fits_spare: bool,
    ) -> Result<RangeReservation, Status> {
        let acquire =
            |budget: &Arc<Semaphore>| Arc::clone(budget).acquire_many_owned(permits(bytes));
        let timeout = async {
            self.warn();
            sleep(WAIT_TIMEOUT).await;
        };
        let permit = tokio::select! {
            biased;
            Ok(permit) = acquire(&self.main_budget) => permit,
            Ok(permit) = acquire(spare_budget), if fits_spare => permit,
            () = timeout => return Err(NO_MEMORY),
        };
        Ok(RangeReservation { memory: self.clone(), permit })
    }

    fn try_acquire(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.main_budget).try_acquire_many_owned(permits(bytes)).ok()
    }

    fn warn(&self) {
        if self.warning_throttle.lock().is_due(Instant::now()) {
            tracing::warn!(
                "bytes-for-ranges" = self.bytes,
                "large ranges wait until clients have read earlier ones, to stay within the memory limit; \
                 list in pages or as a stream, or raise the limit"
            );
        }
    }
}

fn permits(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("no share exceeds the whole memory")
}

impl RangeReservation {
    /// Reserves memory for a response of this size, and returns whether it was available. Small
    /// responses need none. A reservation from the spare budget cannot grow.
    pub(crate) fn grow_to(&mut self, bytes: usize) -> bool {
        let capacity = self.memory.bytes;
        let reserved = self.permit.num_permits();
        if bytes <= Account::SMALL_BYTES_MAX || bytes.min(capacity) <= reserved {
            return true;
        }
        if !Arc::ptr_eq(self.permit.semaphore(), &self.memory.main_budget) {
            return false;
        }
        let additional = bytes.next_multiple_of(STEP_BYTES).min(capacity) - reserved;
        let Some(permit) = self.memory.try_acquire(additional) else { return false };
        self.permit.merge(permit);
        true
    }

    /// Returns a function that distributes this reservation over the chunks of a response, which
    /// total `bytes`, so that memory is released as the client reads.
    pub(crate) fn distribute_over(mut self, mut bytes: usize) -> impl FnMut(Bytes) -> Bytes {
        drop(self.permit.split(self.permit.num_permits().saturating_sub(bytes)));
        move |chunk| {
            bytes = bytes.saturating_sub(chunk.len());
            let permit = self.permit.split(self.permit.num_permits().saturating_sub(bytes));
            Bytes::from_owner(CountedChunk { bytes: chunk, permit })
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn reservations_grow_until_the_memory_is_used_up() {
        let memory = RangeMemory::new(4 * MIB);
        let [mut first, mut second] = [(); 2].map(|()| memory.empty_reservation());
        assert!(first.grow_to(3 * MIB) && second.grow_to(MIB));
        assert!(!first.grow_to(3 * MIB + 1));
        assert!(memory.empty_reservation().grow_to(Account::SMALL_BYTES_MAX));
        drop(second);
        assert!(first.grow_to(8 * MIB), "it has all of the memory");
        assert!(memory.check(8 * MIB).is_ok() && memory.check(8 * MIB + 1).is_err());
    }

    #[test]
    fn memory_is_released_chunk_by_chunk() {
        // The second response is larger than the memory.
        for (chunks, expected) in [(3, vec![2, 3, 4]), (6, vec![0, 0, 1, 2, 3, 4])] {
            let memory = RangeMemory::new(4 * MIB);
            let mut reservation = memory.empty_reservation();
            assert!(reservation.grow_to(chunks * MIB));
            let response = vec![Bytes::from(vec![7; MIB]); chunks];
            let counted =
                Vec::from_iter(response.into_iter().map(reservation.distribute_over(chunks * MIB)));
            let free = counted.into_iter().map(|chunk| {
                assert_eq!(chunk.len(), MIB);
                drop(chunk);
                memory.main_budget.available_permits() / MIB
            });
            assert_eq!(Vec::from_iter(free), expected);
        }
    }

    #[tokio::test]
    async fn a_range_that_waits_comes_before_new_ones() {
        let memory = RangeMemory::new(4 * MIB);
        let first = memory.reserve(2 * MIB).await;
        let mut waiting = pin!(memory.reserve(3 * MIB));
        assert!(waiting.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        assert!(!memory.empty_reservation().grow_to(MIB));
        drop(first);
        assert!(waiting.await.expect("memory").grow_to(3 * MIB));
    }

    #[tokio::test]
    async fn pages_pass_the_lists_that_hold_or_await_the_memory() {
        let memory = RangeMemory::new(32 * MIB);
        let _holding = memory.reserve(60 * MIB).await;
        let mut waiting = pin!(memory.reserve(3 * MIB));
        assert!(waiting.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        let mut page = memory.reserve(MIB).await.expect("spare memory");
        assert!(page.grow_to(MIB) && !page.grow_to(2 * MIB));
    }
}
