//! Transfers between accounts keep their total, and a serializable transaction sees that total in
//! each of its runs.

use std::cell::Cell;
use std::pin::pin;

use api::etcdserverpb::TxnRequest;
use api::etcdserverpb::request_op::Request;
use client::concurrency::{Isolation, Stm, StmTxn};
use client::{Bytes, Client, Put, Result};
use futures_util::future::{join_all, try_join_all};

use super::{Actor, check, drop_at};

const ACCOUNTS: [&str; 3] = ["a", "a/1", "a1"];
const TRANSFERS: usize = 6;
const ISOLATIONS: [Isolation; 3] =
    [Isolation::SerializableSnapshot, Isolation::Serializable, Isolation::RepeatableReads];

fn number(value: Option<Bytes>) -> i64 {
    value.map_or(0, |value| String::from_utf8_lossy(&value).parse().expect("a number"))
}

async fn add(txn: &StmTxn, key: &str, amount: i64) -> Result<()> {
    txn.put(key, (number(txn.get(key).await?) + amount).to_string());
    Ok(())
}

/// Reads all accounts, at the same time or one after the other, and returns their total.
async fn audit(actor: &Actor, txn: &StmTxn) -> Result<i64> {
    if actor.below(2) == 0 {
        let read = async |key| {
            actor.pause().await;
            txn.get(key).await
        };
        return Ok(try_join_all(ACCOUNTS.map(read)).await?.into_iter().map(number).sum());
    }
    let mut total = 0;
    for key in ACCOUNTS.iter().cycle().skip(actor.below(3)).take(ACCOUNTS.len()) {
        total += number(txn.get(*key).await?);
    }
    Ok(total)
}

/// Each request goes to a random member, which may lag behind.
#[test]
fn transactions_are_atomic_and_isolated() {
    check(3, 0..3, async |world| {
        let seed = world.seed;
        let isolation = ISOLATIONS[seed as usize % 3];
        let acknowledged = Cell::new(0);
        let actors = world.actors(3).await;
        let transfer = async |actor: &Actor, txn: StmTxn| {
            if actor.below(2) == 0 {
                let total = audit(actor, &txn).await?;
                let is_consistent = total == 0 || isolation == Isolation::RepeatableReads;
                assert!(is_consistent, "seed {seed}: a run sees the total {total}");
            }
            let from = actor.below(3);
            add(&txn, ACCOUNTS[from], -1).await?;
            add(&txn, ACCOUNTS[(from + 1) % 3], 1).await?;
            add(&txn, "transfers", 1).await
        };
        let work = async |actor: &Actor| {
            for _ in 0..TRANSFERS {
                let stm = Stm::new(&actor.client).isolation(isolation);
                match actor.maybe_drop(stm.run(|txn| transfer(actor, txn))).await {
                    Some(Ok(_)) => acknowledged.update(|count| count + 1),
                    Some(Err(error)) => {
                        let is_injected =
                            error.may_have_taken_effect() || error.is(api::Error::Corrupt);
                        assert!(is_injected, "seed {seed}: {error}");
                    }
                    None => {}
                }
            }
            actor.link.heal().await;
        };
        join_all(actors.iter().map(work)).await;
        let stored = world.direct.get("a").prefix().await.expect("get").kvs;
        assert_eq!(stored.into_iter().map(|kv| number(Some(kv.value))).sum::<i64>(), 0);
        let transfers = world.direct.get("transfers").await.expect("get").kvs.pop();
        let transfers = number(transfers.map(|kv| kv.value)) as usize;
        let possible = acknowledged.get()..=actors.len() * TRANSFERS;
        assert!(possible.contains(&transfers), "seed {seed}: {transfers} of {possible:?}");
    });
}

#[test]
fn a_transaction_that_is_dropped_at_any_point_is_atomic() {
    check(1, 0..1, async |world| {
        let actor = world.actor().await;
        for point in 0.. {
            let transfer = Stm::new(&actor.client).run(|txn| async move {
                add(&txn, "a", -1).await?;
                add(&txn, "a1", 1).await
            });
            let result = drop_at(point, transfer).await;
            actor.link.heal().await;
            let stored = world.direct.get("a").prefix().await.expect("get").kvs;
            let total: i64 = stored.into_iter().map(|kv| number(Some(kv.value))).sum();
            assert_eq!(total, 0, "point {point}");
            if let Some(result) = result {
                result.expect("a commit");
                return;
            }
        }
    });
}

/// Sets two keys to the same value.
async fn set_both(client: &Client, value: &str) {
    client.txn().then(Put::new("x", value)).then(Put::new("y", value)).await.expect("txn");
}

#[test]
fn a_retry_reads_new_keys_at_the_revision_of_the_others() {
    check(1, 0..2, async |world| {
        let client = &world.direct;
        let runs = &Cell::new(0);
        let stm = Stm::new(client).isolation(ISOLATIONS[world.seed as usize % 2]);
        let run = stm.run(|txn| async move {
            runs.update(|runs| runs + 1);
            if runs.get() == 1 {
                txn.get("y").await?;
            }
            if runs.get() <= 2 {
                set_both(client, &runs.get().to_string()).await;
            }
            assert_eq!(txn.get("x").await?, txn.get("y").await?, "run {}", runs.get());
            Ok(())
        });
        run.await.expect("a commit");
        assert_eq!(runs.get(), 3);
    });
}

#[test]
fn concurrent_first_reads_see_one_revision() {
    check(1, 0..2, async |world| {
        let client = &world.direct;
        set_both(client, "old").await;
        let stm = Stm::new(client).isolation(ISOLATIONS[world.seed as usize % 2]);
        let run = stm.run(|txn| async move {
            // This read has its response, but learns of that only after the other.
            let mut first = pin!(txn.get("x"));
            assert!(drop_at(1, &mut first).await.is_none());
            set_both(client, "new").await;
            let second = txn.get("y").await?;
            assert_eq!(first.await?, second);
            Ok(())
        });
        run.await.expect("a commit");
    });
}

/// etcd evaluates the conditions of a transaction on a member that may lag behind, unless the
/// transaction has a write or a linearizable read.
#[test]
fn the_commit_of_a_run_that_only_reads_is_linearizable() {
    check(1, 0..3, async |world| {
        let actor = world.actor().await;
        let runs = &Cell::new(0);
        let stm = Stm::new(&actor.client).isolation(ISOLATIONS[world.seed as usize % 3]);
        let run = stm.run(|txn| async move {
            runs.update(|runs| runs + 1);
            if txn.get("x").await?.is_none() {
                set_both(&world.direct, "new").await;
            }
            Ok(())
        });
        run.await.expect("a commit");
        assert_eq!(runs.get(), 2, "seed {}", world.seed);
        let commit: TxnRequest = actor.link.last_request();
        let has_linearizable_read =
            commit.success.iter().chain(&commit.failure).any(
                |op| matches!(&op.request, Some(Request::RequestRange(get)) if !get.serializable),
            );
        assert!(commit.compare.len() == 1 && has_linearizable_read, "{commit:?}");
    });
}
