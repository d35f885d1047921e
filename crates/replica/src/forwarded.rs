//! Finds out which of the proposals that a follower has passed to a leader can never take effect.
//!
//! The message with the proposals carries the leader's term. Raft ignores a message of an earlier term, also in etcd, so the
//! proposals enter the log in that term or not at all. Terms never decrease along the log. So when an entry of a later term
//! is committed, each of the proposals is among the committed entries before it, or is lost for good.

use std::collections::BTreeMap;

use api::internal::InternalRequestRef;
use raft::Entry;

/// Proposals that were sent to a leader, and have not been seen among the committed entries.
#[derive(Debug)]
pub(crate) struct Forwarded {
    /// By request id.
    sent: BTreeMap<u64, Sent>,
    /// No proposal in `sent` has a lower term.
    term_min: u64,
    /// Ticks since the start.
    ticks: u64,
    /// The number of ticks after which clients give up.
    timeout_ticks: u64,
}

#[derive(Clone, Copy, Debug)]
struct Sent {
    term: u64,
    tick: u64,
}

impl Forwarded {
    pub(crate) fn new(timeout_ticks: u32) -> Self {
        let timeout_ticks = timeout_ticks.max(1).into();
        Self { sent: BTreeMap::new(), term_min: 0, ticks: 0, timeout_ticks }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sent.is_empty()
    }

    /// Records a proposal for the leader of `term`, unless its entry could not be recognized by `id`. Returns whether it did.
    pub(crate) fn add(&mut self, id: u64, data: &[u8], term: u64) -> bool {
        let is_recognized = request_id(data) == Some(id);
        if is_recognized {
            self.sent.insert(id, Sent { term, tick: self.ticks });
            self.term_min = self.term_min.min(term);
        }
        is_recognized
    }

    /// Takes the next committed entries, and returns the ids of the proposals that they prove lost.
    pub(crate) fn settle(&mut self, entries: &[Entry]) -> Vec<u64> {
        // If another member's request has the same id, ours is never reported. That is safe.
        for id in entries.iter().filter_map(|entry| request_id(&entry.data)) {
            self.sent.remove(&id);
        }
        let term = entries.last().map_or(0, |entry| entry.term);
        let mut lost = Vec::new();
        if term > self.term_min {
            self.term_min = term;
            self.sent.retain(|id, sent| {
                if sent.term < term {
                    lost.push(*id);
                }
                sent.term >= term
            });
        }
        lost
    }

    /// Forgets all proposals, because a snapshot hides the entries that would show their fate.
    pub(crate) fn clear(&mut self) {
        self.sent.clear();
    }

    /// Forgets proposals whose clients have given up, such as those of a message that was lost under a healthy leader.
    pub(crate) fn tick(&mut self) {
        self.ticks += 1;
        if self.ticks.is_multiple_of(self.timeout_ticks) {
            self.sent.retain(|_, sent| sent.tick + self.timeout_ticks >= self.ticks);
        }
    }
}

fn request_id(data: &[u8]) -> Option<u64> {
    InternalRequestRef::decode(data).ok().map(|request| request.id)
}
