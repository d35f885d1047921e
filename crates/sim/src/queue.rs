//! The event queue, ordered by time.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Pending events. Those due at the same time come out in FIFO order.
///
/// The heap holds small keys, and the events themselves, which are much larger, are never moved.
#[derive(Debug)]
pub struct Queue<T> {
    heap: BinaryHeap<Reverse<HeapKey>>,
    slots: Vec<Option<T>>,
    free_slots: Vec<usize>,
    sequence: u64,
}

/// Orders events by time, and then by insertion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct HeapKey {
    at: u64,
    sequence: u64,
    /// The index of the event in `slots`.
    slot: usize,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self { heap: BinaryHeap::new(), slots: Vec::new(), free_slots: Vec::new(), sequence: 0 }
    }
}

impl<T> Queue<T> {
    /// Schedules an event.
    pub fn add(&mut self, at: u64, event: T) {
        self.sequence += 1;
        let slot = self.free_slots.pop().unwrap_or(self.slots.len());
        match self.slots.get_mut(slot) {
            Some(empty) => *empty = Some(event),
            None => self.slots.push(Some(event)),
        }
        self.heap.push(Reverse(HeapKey { at, sequence: self.sequence, slot }));
    }

    /// Pops the next event and its time, if it is due no later than `end`.
    pub fn next_until(&mut self, end: u64) -> Option<(u64, T)> {
        let Reverse(HeapKey { at, slot, .. }) = *self.heap.peek()?;
        if at > end {
            return None;
        }
        self.heap.pop();
        self.free_slots.push(slot);
        let event = self.slots[slot].take().expect("each key has an item");
        Some((at, event))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::rng::Rng;

    #[test]
    fn items_are_ordered_by_time_then_insertion() {
        let mut rng = Rng::new(1);
        let mut queue = Queue::default();
        let mut model = BTreeMap::new();
        for number in 0..10_000 {
            let at = rng.below(300);
            queue.add(at, number);
            model.insert((at, number), number);
            if rng.chance(500_000) {
                let end = rng.below(200);
                let first = model.first_entry().filter(|entry| entry.key().0 <= end);
                let expected = first.map(|entry| (entry.key().0, entry.remove()));
                assert_eq!(queue.next_until(end), expected);
            }
        }
        while let Some((at, number)) = queue.next_until(u64::MAX) {
            assert_eq!(model.pop_first(), Some(((at, number), number)));
        }
        assert!(model.is_empty());
    }
}
