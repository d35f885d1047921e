//! The limits of the queues between threads, and what happens when a queue is full.
//!
//! Threads can't deadlock: the disk thread may wait for consensus, the commit thread may wait for apply,
//! and consensus waits for no other thread. Apply waits only after a snapshot, for room in the watch thread's queue.

/// Events for consensus. When it is full, the front door answers "too many requests", and the disk thread waits.
pub(crate) const CONSENSUS_EVENTS_MAX: usize = 8192;

/// About how many events consensus takes before it performs their effects.
pub(crate) const CONSENSUS_BATCH_MAX: usize = 512;

/// Inputs for apply. When it is full, consensus keeps its inputs. A reactor keeps a backlog of commands, and then answers "too many requests".
pub(crate) const APPLY_INPUTS_MAX: usize = 4096;

/// How many inputs apply takes before it passes its output on.
pub(crate) const APPLY_BATCH_MAX: usize = 256;

/// Transactions whose long ranges wait for the thread `scans`. When it is full, apply reads the ranges itself.
pub(crate) const SCANS_MAX: usize = 256;

/// Inputs for the watch hub. When it is full, apply keeps its events, and the front door its requests.
pub(crate) const WATCH_INPUTS_MAX: usize = 1024;

/// The events that apply keeps then. Beyond that they are left out, and the hub reads them from the store later.
pub(crate) const UNSENT_EVENT_BYTES_MAX: usize = 32 << 20;

/// The open questions of this member's clients for the leader, and those that a leader has from all members. Memory is taken only
/// for questions that are open, up to a kilobyte each. The front door holds back its heaviest clients from a quarter of this on.
const LEADER_QUESTIONS_MAX: usize = 1 << 18;

/// [`LEADER_QUESTIONS_MAX`], or under a memory limit one question for each 4 KiB of it.
pub(crate) fn leader_questions_max(resources: platform::Resources) -> usize {
    let by_memory = resources.memory_bytes.and_then(|bytes| usize::try_from(bytes >> 12).ok());
    by_memory.map_or(LEADER_QUESTIONS_MAX, |count| count.clamp(1, LEADER_QUESTIONS_MAX))
}

/// Questions about leases in the queue of consensus. Further ones wait until it has taken some, so that a burst leaves room there.
pub(crate) const LEASE_QUESTIONS_MAX: usize = CONSENSUS_EVENTS_MAX / 2;

/// Spans on their way from the front door to a collector. If the queue is full, further spans are dropped.
pub(crate) const SPANS_MAX: usize = 2048;
