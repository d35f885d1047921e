//! News that can wait wakes no thread, because waking one costs more than applying a put.
//!
//! A new commit index reaches the disk with the next append, and a new applied index reaches consensus with its next event,
//! unless [`Replica::awaits_applied`](crate::Replica::awaits_applied).

use std::collections::VecDeque;

use crate::{Event, Persist};

/// A new commit index, for which the disk is not woken: the log would keep it in memory until the next sync, too.
#[derive(Debug, Default)]
pub struct Unwritten(Persist);

impl Unwritten {
    /// Takes the next [`Effect::Persist`](crate::Effect::Persist), and passes what must go to the disk now to `write`, in order.
    #[inline]
    pub fn add(&mut self, persist: Persist, mut write: impl FnMut(Persist)) {
        let is_urgent = persist.must_sync || !persist.responses.is_empty();
        if let Some(alone) = self.0.merge(persist) {
            self.flush(&mut write);
            self.0 = alone;
        }
        if is_urgent {
            self.flush(write);
        }
    }

    /// Passes what has waited to `write`. That is due before a snapshot is recorded in the log, and when the member stops.
    #[inline]
    pub fn flush(&mut self, write: impl FnOnce(Persist)) {
        if !self.0.is_empty() {
            write(std::mem::take(&mut self.0));
        }
    }
}

/// Adds an applied index that has come without an event to a batch of events, as early as possible.
///
/// It must follow apply's own events, which carry the changes of members. So it must have been read before the batch was
/// taken, and the batch must have emptied the queue. It is left out if one of these events is as new.
#[inline]
pub fn add_applied(batch: &mut VecDeque<Event>, index: u64) {
    let last = batch.iter().rposition(|event| reported(event).is_some());
    if last.and_then(|at| reported(&batch[at])).is_none_or(|reported| reported < index) {
        let applied = Event::Applied { index, conf_changes: Vec::new(), snapshot: None };
        batch.insert(last.map_or(0, |at| at + 1), applied);
    }
}

#[inline]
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
            add_applied(&mut batch, 5);
            batch.iter().map(reported).collect::<Vec<_>>()
        };
        assert_eq!(added(&[None]), [Some(5), None]);
        assert_eq!(added(&[Some(3), None, Some(4), None]), [Some(3), None, Some(4), Some(5), None]);
        assert_eq!(added(&[Some(4), Some(6)]), [Some(4), Some(6)]);
        assert_eq!(added(&[Some(5)]), [Some(5)]);
    }

    #[test]
    fn a_commit_index_waits_for_the_next_write_and_is_not_overtaken() {
        let commit = |commit| {
            let hard_state = Some(raft::HardState { commit, ..raft::HardState::default() });
            Persist { hard_state, ..Persist::default() }
        };
        let synced = || Persist { must_sync: true, ..Persist::default() };
        let snapshot = Persist { snapshot: Some(raft::Snapshot::default()), ..synced() };
        let mut unwritten = Unwritten::default();
        let mut written = Vec::new();
        for persist in [commit(1), commit(2), synced(), commit(3), snapshot, commit(4)] {
            unwritten.add(persist, |it| written.push(it.hard_state.map(|state| state.commit)));
        }
        assert_eq!(written, [Some(2), Some(3), None]);
    }
}
