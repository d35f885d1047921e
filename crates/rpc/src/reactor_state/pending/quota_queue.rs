//! Writes that wait for earlier writes to their prefix, because only then is it known whether they
//! fit its quota.
//!
//! [`mvcc::quota::QueuePosition`] decides when a write is checked again. This module keeps the
//! requests, and limits their memory and time.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use api::Error;
use mvcc::quota::QueuePosition;
use tokio::time::Instant;

use super::Failure;
use crate::Link;
use crate::call::CallInfo;
use crate::member::pool::Reservation;
use crate::observe::Observer;

/// The approximate memory overhead of a call, excluding its request.
const CALL_OVERHEAD_BYTES: usize = 1 << 10;

/// The proposal memory limit for a new write to a prefix that already has `queued_bytes` bytes
/// queued. A busy prefix leaves half of the memory to the others.
fn memory_max(limit: usize, queued_bytes: usize) -> usize {
    limit - queued_bytes.saturating_mul(8).min(limit / 2)
}

#[derive(Debug)]
struct QueuedWrite {
    call: CallInfo,
    request: Box<[u8]>,
    position: QueuePosition,
    queued_at: Instant,
    _memory: Reservation,
}

/// The writes that wait for one prefix, by queue position.
#[derive(Debug)]
struct Queue {
    writes: VecDeque<QueuedWrite>,
    bytes: usize,
    /// The last [`QueuePosition::moves`], and when it changed. No write times out while the queue
    /// of its prefix moves, on any reactor.
    advance_count: u64,
    last_advanced_at: Instant,
}

/// The writes of a reactor that wait for the prefix quotas.
#[derive(Debug, Default)]
pub(crate) struct QuotaQueue {
    queues: BTreeMap<Arc<[u8]>, Queue>,
    /// The queue position of the write that is being retried, until its handler takes it.
    pub(crate) resumed_position: Option<QueuePosition>,
}

impl QuotaQueue {
    /// Queues a write at its position.
    pub(crate) fn add(
        &mut self,
        call: &CallInfo,
        request: &[u8],
        position: QueuePosition,
        link: &Link,
        now: Instant,
    ) -> Result<(), Error> {
        let queue = self.queues.entry(Arc::clone(position.prefix())).or_insert_with(|| Queue {
            writes: VecDeque::new(),
            bytes: 0,
            advance_count: position.recheck_count(),
            last_advanced_at: now,
        });
        let index =
            queue.writes.partition_point(|write| write.position.sequence() < position.sequence());
        let max_bytes =
            memory_max(link.limits.proposal_bytes_max, if index > 0 { queue.bytes } else { 0 });
        let memory =
            link.state.proposals_memory.reserve(CALL_OVERHEAD_BYTES + request.len(), max_bytes);
        let memory = memory.ok_or(Error::TooManyRequests)?;
        queue.bytes += CALL_OVERHEAD_BYTES + request.len();
        let request = request.into();
        let write = QueuedWrite { call: *call, request, position, queued_at: now, _memory: memory };
        queue.writes.insert(index, write);
        Ok(())
    }

    #[inline]
    pub(crate) fn is_waiting(&self) -> bool {
        !self.queues.is_empty()
    }

    /// The prefixes whose first writes must be checked again.
    pub(crate) fn due_prefixes(&mut self) -> Vec<Arc<[u8]>> {
        self.queues.retain(|_, queue| !queue.writes.is_empty());
        let is_due =
            |queue: &Queue| queue.writes.front().is_some_and(|write| write.position.is_due());
        let due = self.queues.iter().filter(|(_, queue)| is_due(queue));
        due.map(|(prefix, _)| Arc::clone(prefix)).collect()
    }

    /// Removes the first write of a prefix if it is due. Returns its call and its request, and sets
    /// [`QuotaQueue::resumed_position`].
    pub(crate) fn resume(&mut self, prefix: &[u8]) -> Option<(CallInfo, Box<[u8]>)> {
        // The previous write's handler may not have taken its queue position, which would block
        // this write.
        self.resumed_position = None;
        let queue = self.queues.get_mut(prefix)?;
        if !queue.writes.front()?.position.is_due() {
            return None;
        }
        let QueuedWrite { call, request, position, .. } = queue.writes.pop_front()?;
        queue.bytes -= CALL_OVERHEAD_BYTES + request.len();
        self.resumed_position = Some(position);
        Some((call, request))
    }

    /// Fails the calls that have timed out. Their writes have no effect.
    pub(super) fn expire(
        &mut self,
        link: &Link,
        now: Instant,
        observer: &mut Observer,
        failures: &mut Vec<Failure>,
    ) {
        let timeout = link.limits.request_timeout();
        for Queue { writes, bytes, advance_count, last_advanced_at } in self.queues.values_mut() {
            let current_count =
                writes.front().map_or(*advance_count, |write| write.position.recheck_count());
            if std::mem::replace(advance_count, current_count) != current_count {
                *last_advanced_at = now;
            }
            writes.retain(|write| {
                let error = if write.call.is_expired(now) {
                    Error::ContextDeadlineExceeded
                } else if now >= write.queued_at.max(*last_advanced_at) + timeout {
                    observer.too_many_requests(
                        "earlier writes to a prefix near its quota have not ended",
                    )
                } else {
                    return true;
                };
                *bytes -= CALL_OVERHEAD_BYTES + write.request.len();
                failures.push(Failure::new(write.call.key, error, None));
                false
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_that_takes_all_that_it_can_leaves_another_a_twentieth() {
        for limit in [16 << 20, 256 << 20] {
            let take = |others: usize| {
                let mut queued_bytes = (0..limit).step_by(CALL_OVERHEAD_BYTES);
                queued_bytes
                    .find(|queued_bytes| {
                        others + queued_bytes + CALL_OVERHEAD_BYTES
                            > memory_max(limit, *queued_bytes)
                    })
                    .expect("a limit")
            };
            let first = take(0);
            assert!(first <= limit / 2 && take(first) >= limit / 20, "{first} of {limit}");
        }
    }
}
