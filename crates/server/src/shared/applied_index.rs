//! Passes the applied index from apply to consensus without waking consensus, unless that waits for it.
//!
//! After most puts consensus has nothing to do with the new index until its next event, and waking a thread costs more than
//! applying a put. Each side writes its own variable and then reads the other's, so at least one of them sees the other.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use replica::Event;

/// The applied index, shared by apply and consensus.
#[derive(Debug, Default)]
pub(crate) struct AppliedIndex {
    index: AtomicU64,
    is_awaited: AtomicBool,
}

impl AppliedIndex {
    /// Publishes an index. Changes of the members up to it must be in the queue of consensus already. Returns whether
    /// consensus must also be woken with an event.
    pub(crate) fn publish(&self, index: u64) -> bool {
        self.index.store(index, Ordering::SeqCst);
        self.is_awaited.load(Ordering::SeqCst)
    }

    /// The last published index.
    pub(crate) fn get(&self) -> u64 {
        self.index.load(Ordering::SeqCst)
    }

    /// Says whether consensus, which knows the index `known`, must be woken by the next one. Returns whether it has
    /// missed such an index already.
    pub(crate) fn set_awaited(&self, is_awaited: bool, known: u64) -> bool {
        self.is_awaited.store(is_awaited, Ordering::SeqCst);
        is_awaited && self.get() > known
    }
}

/// Adds a published index to a batch of events, as early as possible. It must follow apply's own events, which carry the changes
/// of members, and is left out if one of them is as new.
pub(crate) fn add_to(batch: &mut VecDeque<Event>, index: u64) {
    let last = batch.iter().rposition(|event| reported(event).is_some());
    if last.and_then(|at| reported(&batch[at])).is_none_or(|reported| reported < index) {
        let applied = Event::Applied { index, conf_changes: Vec::new(), snapshot: None };
        batch.insert(last.map_or(0, |at| at + 1), applied);
    }
}

fn reported(event: &Event) -> Option<u64> {
    if let Event::Applied { index, .. } = event { Some(*index) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_published_index_never_overtakes_an_event_of_apply() {
        let added = |events: &[Option<u64>]| {
            let applied =
                |index| Event::Applied { index, conf_changes: Vec::new(), snapshot: None };
            let mut batch = events.iter().map(|index| index.map_or(Event::Tick, applied)).collect();
            add_to(&mut batch, 5);
            batch.iter().map(reported).collect::<Vec<_>>()
        };
        assert_eq!(added(&[None]), [Some(5), None]);
        assert_eq!(added(&[Some(3), None, Some(4), None]), [Some(3), None, Some(4), Some(5), None]);
        assert_eq!(added(&[Some(4), Some(6)]), [Some(4), Some(6)]);
        assert_eq!(added(&[Some(5)]), [Some(5)]);
    }

    #[test]
    fn an_awaited_index_is_noticed_by_one_side_in_either_order() {
        let applied = AppliedIndex::default();
        assert!(!applied.publish(1), "consensus does not wait");
        assert!(applied.set_awaited(true, 0), "consensus finds the index itself");
        assert!(!applied.set_awaited(true, 1));
        assert!(applied.publish(2), "apply wakes consensus");
        assert!(!applied.set_awaited(false, 1));
    }
}
