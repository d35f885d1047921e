//! The limits of the queues between threads, and what happens when a queue is full.
//!
//! Threads can't deadlock: the disk thread may wait for consensus, the commit thread may wait for
//! apply, and consensus waits for no other thread. Apply waits only after a snapshot, for capacity
//! in the watch thread's queue.

/// The capacity of the consensus queue. When it is full, the RPC layer returns "too many requests",
/// and the disk thread waits.
pub(crate) const CONSENSUS_EVENTS_MAX: usize = 8192;

/// The capacity of the apply queue. When it is full, consensus buffers its inputs. A reactor keeps
/// a backlog of commands, and then responds with "too many requests".
pub(crate) const APPLY_INPUTS_MAX: usize = 4096;

/// The capacity of the watch hub's queue. When it is full, apply buffers its events, and the RPC
/// layer its requests.
pub(crate) const WATCH_INPUTS_MAX: usize = 1024;

/// The maximum size of the events that apply buffers. The excess is dropped, and the hub later
/// reads it from the store.
pub(crate) const UNSENT_EVENT_BYTES_MAX: usize = 32 << 20;

/// The limit on in-flight requests that this member forwards to the leader, and on those that a
/// leader accepts from all members. Each uses up to a kilobyte, allocated on demand. From a quarter
/// of this limit, the RPC layer throttles its heaviest clients.
const FORWARDED_REQUESTS_MAX: usize = 1 << 18;

/// Under a memory limit, one forwarded request is allowed per this many bytes.
const BYTES_PER_FORWARDED_REQUEST: u64 = 4 << 10;

/// [`FORWARDED_REQUESTS_MAX`], lowered to fit the memory limit.
pub(crate) fn forwarded_requests_max(resources: platform::Resources) -> usize {
    let Some(memory_bytes) = resources.memory_bytes else { return FORWARDED_REQUESTS_MAX };
    match usize::try_from(memory_bytes / BYTES_PER_FORWARDED_REQUEST) {
        Ok(count) => count.clamp(1, FORWARDED_REQUESTS_MAX),
        Err(_) => FORWARDED_REQUESTS_MAX,
    }
}

/// Lease requests in the consensus queue. Further ones wait outside it, so that a burst cannot fill
/// the queue.
pub(crate) const LEASE_REQUESTS_MAX: usize = CONSENSUS_EVENTS_MAX / 2;

/// Spans on their way from the RPC layer to a collector. If the queue is full, further spans are
/// dropped.
pub(crate) const SPANS_MAX: usize = 2048;
