//! No client passes a barrier too early, and each passes it in each round.

use std::cell::Cell;
use std::time::Duration;

use api::service::Rpc;
use client::concurrency::{Barrier, DoubleBarrier};
use client::{Error, Result};
use futures_util::FutureExt as _;
use futures_util::future::{join_all, select_all};
use tokio::time::timeout;

use super::link::Fault;
use super::{Actor, check, drop_at};
use crate::support::{count, wait_for_keys};

const PARTICIPANTS: usize = 3;
const ROUNDS: usize = 3;

#[test]
fn a_release_ends_each_wait_although_the_barrier_is_held_again() {
    check(1, 0..2, async |world| {
        let seed = world.seed;
        let barrier = Barrier::new(&world.direct, "b");
        let neighbour = Barrier::new(&world.direct, "b/1");
        barrier.hold().await.expect("hold");
        for _ in 0..ROUNDS {
            let is_released = Cell::new(false);
            let actors = world.actors(2).await;
            let wait = async |actor: &Actor| {
                let barrier = Barrier::new(&actor.client, "b");
                while let Err(error) = barrier.wait().await {
                    assert!(error.is(api::Error::Corrupt), "seed {seed}: {error}");
                    // The release may be under way, and a new call would wait for the next.
                    if actor.link.first_watch().now_or_never().is_some() {
                        return;
                    }
                }
                assert!(is_released.get(), "seed {seed}: a wait ends before the release");
            };
            let release = async {
                join_all(actors.iter().map(|actor| actor.link.first_watch())).await;
                neighbour.hold().await.expect("hold");
                neighbour.release().await.expect("release");
                is_released.set(true);
                barrier.release().await.expect("release");
                barrier.hold().await.expect("hold");
                let revision = world.direct.get("b").await.expect("get").header().revision;
                // Another run may have compacted more.
                let _ = world.direct.compact(revision, false).await;
            };
            tokio::join!(join_all(actors.iter().map(wait)), release);
        }
    });
}

#[test]
fn a_hold_that_is_dropped_at_any_point_can_be_repeated_and_released() {
    check(1, 0..1, async |world| {
        let actor = world.actor().await;
        let barrier = Barrier::new(&actor.client, "b");
        for point in 0.. {
            actor.settle("b").await;
            let result = drop_at(point, barrier.hold()).await;
            actor.settle("b").await;
            actor.link.heal().await;
            let is_held = count(&world.direct, "b").await == 1;
            match barrier.hold().await {
                Err(Error::KeyExists) if is_held => {}
                Ok(()) if !is_held && result.is_none() => {}
                other => panic!("point {point}: {other:?} after {result:?}"),
            }
            barrier.release().await.expect("release");
            Barrier::new(&world.direct, "b").wait().await.expect("wait");
            if let Some(result) = result {
                return result.expect("hold");
            }
        }
    });
}

#[test]
fn a_release_that_is_dropped_at_any_point_ends_the_wait_or_can_be_repeated() {
    check(1, 0..1, async |world| {
        let actor = world.actor().await;
        let barrier = Barrier::new(&actor.client, "b");
        for point in 0.. {
            barrier.hold().await.expect("hold");
            let waiter = world.actor().await;
            let waiting = Barrier::new(&waiter.client, "b");
            let release = async {
                waiter.link.first_watch().await;
                let result = drop_at(point, barrier.release()).await;
                actor.settle("b").await;
                actor.link.heal().await;
                if count(&world.direct, "b").await == 1 {
                    assert!(result.is_none(), "point {point}: held after {result:?}");
                    barrier.release().await.expect("release");
                }
                result
            };
            let (waited, result) = tokio::join!(waiting.wait(), release);
            waited.expect("wait");
            if let Some(result) = result {
                return result.expect("release");
            }
        }
    });
}

/// Drops a call at this point, and makes it again. It must not return before `unblock`, which
/// begins when the actor watches. Returns whether the first call has returned.
async fn drop_and_repeat(
    actor: &Actor,
    point: usize,
    mut call: impl AsyncFnMut() -> Result<()>,
    unblock: impl Future<Output = Result<()>>,
) -> bool {
    let is_unblocked = Cell::new(false);
    let calls = async {
        let result = drop_at(point, call()).await;
        let has_returned = result.is_some();
        match result {
            Some(result) => result.expect("the first call"),
            None => call().await.expect("the second call"),
        }
        assert!(is_unblocked.get(), "point {point}: a call returns early");
        has_returned
    };
    let unblock = async {
        actor.link.first_watch().await;
        is_unblocked.set(true);
        unblock.await.expect("the other client's call");
    };
    tokio::join!(calls, unblock).0
}

#[test]
fn a_wait_that_is_dropped_at_any_point_can_be_repeated() {
    check(1, 0..1, async |world| {
        let holder = Barrier::new(&world.direct, "b");
        for point in 0.. {
            holder.hold().await.expect("hold");
            let actor = world.actor().await;
            let barrier = Barrier::new(&actor.client, "b");
            let wait = async || barrier.wait().await;
            if drop_and_repeat(&actor, point, wait, holder.release()).await {
                return;
            }
        }
    });
}

/// The participant that has entered first leaves in another way than the others.
#[test]
fn a_leave_that_is_dropped_at_any_point_can_be_repeated() {
    check(1, 0..2, async |world| {
        let is_first = world.seed % 2 == 0;
        let other_session = world.session().await;
        for point in 0.. {
            let actor = world.actor().await;
            let mut barrier = DoubleBarrier::new(&actor.session().await, "d", 2);
            let mut other = DoubleBarrier::new(&other_session, "d", 2);
            let (first, last) =
                if is_first { (&mut barrier, &mut other) } else { (&mut other, &mut barrier) };
            let enter_last = async {
                wait_for_keys(&world.direct, "d/waiters/", 1).await;
                last.enter().await
            };
            tokio::try_join!(first.enter(), enter_last).expect("enter");
            actor.settle("d").await;
            actor.link.forget_watches();
            let leave = async || barrier.leave().await;
            let has_returned = Box::pin(drop_and_repeat(&actor, point, leave, other.leave())).await;
            assert_eq!(count(&world.direct, "").await, 0, "seed {}: point {point}", world.seed);
            if has_returned {
                return;
            }
        }
    });
}

#[test]
fn participants_enter_and_leave_together_in_each_round() {
    check(1, 0..2, async |world| {
        let seed = world.seed;
        // The keys of this barrier begin like those of the other.
        let mut neighbour = DoubleBarrier::new(&world.session().await, "d/waiters/1", 1);
        neighbour.enter().await.expect("enter");
        let enter_calls = Cell::new(0);
        let leave_calls = Cell::new(0);
        let participate = async |_| {
            let actor = world.actor().await;
            let delays = [Fault::None, Fault::DelayRequest, Fault::DelayResponse];
            for rpc in [Rpc::KvRange, Rpc::KvTxn] {
                actor.link.inject(rpc, (0..10 * ROUNDS).map(|_| delays[actor.below(3)]));
            }
            let mut barrier = DoubleBarrier::new(&actor.session().await, "d", PARTICIPANTS);
            for round in 1..=ROUNDS {
                enter_calls.update(|calls| calls + 1);
                barrier.enter().await.expect("enter");
                assert!(enter_calls.get() >= round * PARTICIPANTS, "seed {seed}: enters early");
                actor.pause().await;
                leave_calls.update(|calls| calls + 1);
                actor.maybe_drop(barrier.leave()).await;
                barrier.leave().await.expect("leave");
                assert!(leave_calls.get() >= round * PARTICIPANTS, "seed {seed}: leaves early");
            }
        };
        join_all((0..PARTICIPANTS).map(participate)).await;
        neighbour.leave().await.expect("leave");
        assert_eq!(count(&world.direct, "").await, 0, "seed {seed}");
    });
}

#[test]
fn a_dropped_enter_that_was_counted_blocks_nobody_and_passes_when_it_is_repeated() {
    check(1, 0..1, async |world| {
        let actor = world.actor().await;
        let mut barrier = DoubleBarrier::new(&actor.session().await, "d", 2);
        let mut other = DoubleBarrier::new(&world.session().await, "d", 2);
        for _ in 0..ROUNDS {
            let mut call = Box::pin(barrier.enter());
            tokio::select! {
                result = &mut call => panic!("{result:?} without the other participant"),
                _ = wait_for_keys(&world.direct, "d/waiters/", 1) => {}
            }
            other.enter().await.expect("enter");
            drop(call);
            other.leave().await.expect("leave");
            barrier.enter().await.expect("enter");
            barrier.leave().await.expect("leave");
        }
    });
}

#[test]
fn participants_that_drop_and_repeat_enter_stay_in_the_same_round() {
    check(1, 0..8, async |world| {
        let seed = world.seed;
        let rounds = [const { Cell::new(0) }; PARTICIPANTS];
        let participate = async |own_round: &Cell<usize>| {
            let actor = world.actor().await;
            let delays = [Fault::None, Fault::DelayRequest, Fault::DelayResponse];
            for rpc in [Rpc::KvRange, Rpc::KvTxn] {
                actor.link.inject(rpc, (0..100 * ROUNDS).map(|_| delays[actor.below(3)]));
            }
            let mut barrier = DoubleBarrier::new(&actor.session().await, "d", PARTICIPANTS);
            for round in 1..=2 * ROUNDS {
                own_round.set(round);
                let mut patience = Duration::ZERO;
                let entered = loop {
                    patience += Duration::from_millis(actor.below(12) as u64);
                    if let Ok(entered) = timeout(patience, barrier.enter()).await {
                        break entered;
                    }
                };
                entered.expect("enter");
                assert!(rounds.iter().all(|other| other.get() >= round), "seed {seed}: too early");
                barrier.leave().await.expect("leave");
            }
        };
        join_all(rounds.iter().map(participate)).await;
        assert_eq!(count(&world.direct, "d/waiters/").await, 0, "seed {seed}");
    });
}

/// A participant whose `enter` fails may have been counted, so the rounds are not the same for all.
#[test]
fn no_fault_blocks_a_double_barrier() {
    check(1, 0..2, async |world| {
        let actors = world.actors(PARTICIPANTS).await;
        let participate = async |actor: &Actor| {
            let mut barrier = DoubleBarrier::new(&actor.session().await, "d", PARTICIPANTS);
            for _ in 0..ROUNDS {
                while !matches!(actor.maybe_drop(barrier.enter()).await, Some(Ok(()))) {}
                while !matches!(actor.maybe_drop(barrier.leave()).await, Some(Ok(()))) {}
            }
        };
        select_all(actors.iter().map(participate).map(Box::pin)).await;
    });
}

#[test]
fn an_enter_that_is_dropped_at_any_point_leaves_no_key() {
    check(1, 0..1, async |world| {
        let actor = world.actor().await;
        let session = actor.session().await;
        for point in 0.. {
            let name = format!("d{point}");
            let mut first = DoubleBarrier::new(&world.session().await, &name, 2);
            let mut last = DoubleBarrier::new(&session, &name, 2);
            let waiters = format!("{name}/waiters/");
            let entering = tokio::spawn(async move { first.enter().await });
            wait_for_keys(&world.direct, &waiters, 1).await;
            let result = drop_at(point, last.enter()).await;
            actor.settle(&name).await;
            let keys = count(&world.direct, &waiters).await;
            assert_eq!(keys, 1 + i64::from(result.is_some()), "point {point}");
            if let Some(result) = result {
                result.expect("enter");
                entering.await.expect("a task").expect("enter");
                let mut third = DoubleBarrier::new(&session, &name, 2);
                assert!(matches!(third.enter().await, Err(Error::TooManyClients)));
                return;
            }
            entering.abort();
        }
    });
}
