//! Apply publishes its index, and wakes consensus only if it is waiting for the index.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::TrySendError;
use std::time::Duration;

use raft::ConfChangeV2;
use replica::Event;
use replica::lazy::{self, ApplyNotifications};

use super::applied_index::AppliedIndex;
use super::sync::{Queue, Receiver, SyncSender};
use super::{model, spawn};

/// The last index that apply reaches.
const LAST: u64 = 2;

/// Notifies consensus of each index as `ApplyStage::notify_consensus` does. The entry at `change`
/// is a membership change.
fn run_apply(applied: &AppliedIndex, queue: &SyncSender<Event>, change: Option<u64>) {
    let mut consensus_outbox = ApplyNotifications::new(0);
    let flush = |consensus_outbox: &mut ApplyNotifications| {
        let send = |event| match queue.try_send(event) {
            Err(TrySendError::Full(event)) => Some(event),
            _ => None,
        };
        consensus_outbox.tell(|index| applied.publish(index), send);
    };
    for index in 1..=LAST {
        let mut out = apply::Output::default();
        if change == Some(index) {
            out.conf_changes.push((index, ConfChangeV2::default()));
        }
        consensus_outbox.add(&mut out, index);
        flush(&mut consensus_outbox);
    }
    while !consensus_outbox.is_empty() {
        loom::thread::yield_now();
        flush(&mut consensus_outbox);
    }
}

/// Takes batches as `Consensus::receive` does, and waits for the applied index from its iteration
/// `first_waiting` on. Returns the index that it knows when it sleeps for good.
fn run_consensus(
    applied: &AppliedIndex,
    queue: &Receiver<Event>,
    change: Option<u64>,
    first_waiting: usize,
) -> u64 {
    let mut last_applied = 0;
    let mut missing_change = change;
    for iteration in 0.. {
        let mut batch = VecDeque::new();
        if !applied.set_awaited(iteration >= first_waiting, last_applied) {
            let Ok(event) = queue.recv_timeout(Duration::MAX) else { break };
            batch.push_back(event);
        }
        let index = applied.get();
        batch.extend(std::iter::from_fn(|| queue.try_recv().ok()));
        if index > last_applied {
            lazy::add_applied(&mut batch, index);
        }
        for event in batch {
            let Event::Applied { index, conf_changes, .. } = event else { continue };
            missing_change.take_if(|_| !conf_changes.is_empty());
            assert!(missing_change.is_none_or(|at| index < at), "{index} has overtaken a change");
            last_applied = last_applied.max(index);
        }
    }
    last_applied
}

/// With `is_waiting`, consensus waits for the applied index from the start. Otherwise it does so
/// after its first event.
fn check(change: Option<u64>, is_waiting: bool) {
    model(3, move || {
        let applied = Arc::new(AppliedIndex::default());
        let queue = Queue::new(1);
        if !is_waiting {
            queue.send(Event::Tick).expect("there is room");
        }
        let consensus = {
            let applied = Arc::clone(&applied);
            let queue = Arc::clone(&queue);
            spawn(move || run_consensus(&applied, &queue, change, usize::from(!is_waiting)))
        };
        run_apply(&applied, &queue, change);
        queue.close();
        assert_eq!(consensus.join().expect("no panic"), LAST, "consensus sleeps");
    });
}

#[test]
fn consensus_does_not_sleep_past_an_index_that_it_waits_for() {
    check(None, true);
    check(None, false);
}

#[test]
fn an_index_does_not_overtake_a_change_of_members() {
    check(Some(1), true);
    check(Some(1), false);
}

#[test]
fn an_awaited_index_is_noticed_by_one_side_in_either_order() {
    let applied = crate::shared::applied_index::AppliedIndex::default();
    assert!(!applied.publish(1), "consensus does not wait");
    assert!(applied.set_awaited(true, 0), "consensus finds the index itself");
    assert!(!applied.set_awaited(true, 1));
    assert!(applied.publish(2), "apply wakes consensus");
    assert!(!applied.set_awaited(false, 1));
}
