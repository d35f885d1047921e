//! Locks, elections, and everything else in `client::concurrency`.

use bytes::Bytes;
use client::concurrency::{
    Barrier, DoubleBarrier, Election, Isolation, Mutex, PriorityQueue, Queue, RwMutex, Stm,
};
use client::{Client, Error, Put};
use testkit::etcd::embedded::Endpoints as _;
use testkit::in_time;
use tokio::task::JoinSet;

use crate::support::{
    FaultProxy, LONG_TTL, count, run, session, single_member, wait_for_keys, with_member,
    with_proxy,
};

async fn value(client: &Client, key: &str) -> String {
    let kvs = client.get(key).await.expect("get").kvs;
    kvs.first().map_or_else(String::new, |kv| String::from_utf8_lossy(&kv.value).into_owned())
}

fn number(value: Option<Bytes>) -> i64 {
    value.map_or(0, |value| String::from_utf8_lossy(&value).parse().expect("a number"))
}

#[test]
fn a_lock_has_one_holder_at_a_time() {
    with_member(async |client| {
        const TASKS: usize = 8;
        let mut tasks = JoinSet::new();
        for _ in 0..TASKS {
            let client = client.clone();
            tasks.spawn(async move {
                let session = session(&client).await;
                let mut mutex = Mutex::new(&session, "lock");
                for _ in 0..3 {
                    mutex.lock().await.expect("lock");
                    let before =
                        number(client.get("n").await.expect("get").kvs.pop().map(|kv| kv.value));
                    let put = Put::new("n", (before + 1).to_string());
                    let response =
                        client.txn().when(mutex.is_owner()).then(put).await.expect("txn");
                    assert!(response.succeeded);
                    mutex.unlock().await.expect("unlock");
                }
                session.close().await.expect("close");
            });
        }
        tasks.join_all().await;
        assert_eq!(value(&client, "n").await, (3 * TASKS).to_string());
        assert_eq!(count(&client, "lock/").await, 0);
    });
}

#[test]
fn a_lock_is_tried_given_up_and_lost() {
    with_member(async |client| {
        let first = session(&client).await;
        let second = session(&client).await;
        let mut holder = Mutex::new(&first, "lock");
        let mut other = Mutex::new(&second, "lock");
        holder.lock().await.expect("lock");
        assert_eq!(holder.key(), format!("lock/{:x}", first.lease()).as_bytes());
        assert!(holder.header().revision > 1);
        holder.lock().await.expect("it has it already");
        holder.try_lock().await.expect("it has it already");
        let error = other.try_lock().await.expect_err("held");
        assert_eq!(error.to_string(), "mutex: Locked by another session");
        let error = other.unlock().await.expect_err("not held");
        assert_eq!(error.to_string(), "mutex: lock has already been released");
        assert!(!client.txn().when(other.is_owner()).await.expect("txn").succeeded);

        // A session that stops waiting leaves the queue.
        tokio::select! {
            result = other.lock() => panic!("{result:?}"),
            () = wait_for_keys(&client, "lock/", 2) => {}
        }
        wait_for_keys(&client, "lock/", 1).await;

        // The session that waits gets the lock when the holder's session ends.
        let waiting = tokio::spawn(async move {
            other.lock().await.expect("lock");
            other
        });
        wait_for_keys(&client, "lock/", 2).await;
        first.close().await.expect("close");
        let mut other = waiting.await.expect("a task");
        assert!(!client.txn().when(holder.is_owner()).await.expect("txn").succeeded);
        assert!(client.txn().when(other.is_owner()).await.expect("txn").succeeded);
        other.unlock().await.expect("unlock");
    });
}

#[test]
fn a_waiter_is_notified_when_its_session_ends() {
    with_proxy(async |proxy, client, direct| {
        let first = session(&direct).await;
        Mutex::new(&first, "lock").lock().await.expect("lock");
        let second = client.session().ttl(LONG_TTL).await.expect("a session");
        let mut waiting = Mutex::new(&second, "lock");
        let revoke = async {
            wait_for_keys(&client, "lock/", 2).await;
            client.lease_revoke(second.lease()).await.expect("revoke");
            proxy.cut();
        };
        let (result, ()) = tokio::join!(waiting.lock(), revoke);
        assert!(matches!(result, Err(Error::SessionExpired)), "{result:?}");
        in_time("the end of the session", second.done()).await;
    });
}

#[test]
fn an_election_has_one_leader() {
    with_member(async |client| {
        let first = session(&client).await;
        let second = session(&client).await;
        let mut one = Election::new(&first, "lead");
        let mut two = Election::new(&second, "lead");
        let mut observer = one.observe();
        let none = one.leader().await.expect_err("nobody");
        assert_eq!(none.to_string(), "election: no leader");
        let not = two.proclaim("x").await.expect_err("it does not lead");
        assert_eq!(not.to_string(), "election: not leader");
        let (received, ()) = tokio::join!(observer.next(), async {
            one.campaign("one").await.expect("campaign");
        });
        assert_eq!(received.expect("a leader").value, "one");
        one.proclaim("one, still").await.expect("proclaim");
        assert_eq!(observer.next().await.expect("a leader").value, "one, still");
        assert_eq!(two.leader().await.expect("a leader").value, "one, still");
        one.campaign("one, again").await.expect("it leads");
        assert_eq!(observer.next().await.expect("a leader").value, "one, again");

        let (key, revision) = one.lead().expect("it leads");
        let mut resumed = Election::resume(&first, "lead", key.clone(), revision);
        resumed.proclaim("resumed").await.expect("proclaim");
        assert_eq!(observer.next().await.expect("a leader").value, "resumed");

        let waiting = tokio::spawn(async move {
            two.campaign("two").await.expect("campaign");
            two
        });
        wait_for_keys(&client, "lead/", 2).await;
        resumed.resign().await.expect("resign");
        let two = waiting.await.expect("a task");
        assert_eq!(observer.next().await.expect("a leader").value, "two");
        assert!(one.proclaim("late").await.is_err());
        assert!(one.lead().is_none());
        assert!(two.lead().is_some());
        one.resign().await.expect("nothing to do");

        // A session that drops its campaign is no longer a candidate.
        tokio::select! {
            result = one.campaign("one") => panic!("{result:?}"),
            () = wait_for_keys(&client, "lead/", 2) => {}
        }
        wait_for_keys(&client, "lead/", 1).await;
    });
}

#[test]
fn stm_transactions_preserve_sums() {
    with_member(async |client| {
        for isolation in
            [Isolation::SerializableSnapshot, Isolation::Serializable, Isolation::RepeatableReads]
        {
            for key in ["a", "b", "c"] {
                client.put(key, "100").await.expect("put");
            }
            let mut tasks = JoinSet::new();
            for (from, to) in [("a", "b"), ("b", "c"), ("c", "a"), ("a", "c")] {
                let stm = Stm::new(&client).isolation(isolation).prefetch(["b"]);
                tasks.spawn(async move {
                    for _ in 0..4 {
                        let transfer = stm.clone().run(|txn| async move {
                            let source = number(txn.get(from).await?);
                            let target = number(txn.get(to).await?);
                            txn.put(from, (source - 1).to_string());
                            txn.put(to, (target + 1).to_string());
                            Ok(())
                        });
                        transfer.await.expect("a transfer");
                    }
                });
            }
            tasks.join_all().await;
            let mut values = Vec::new();
            for key in ["a", "b", "c"] {
                values.push(value(&client, key).await);
            }
            assert_eq!(values, ["96", "100", "104"], "{isolation:?}");
        }
    });
}

/// Runs a transaction that reads a key, reads another one and writes a third. During the first run,
/// `changed` is changed between the reads. Returns what each run has read.
async fn interrupted(client: &Client, isolation: Isolation, changed: &str) -> String {
    for key in ["a", "b", "c"] {
        client.put(key, "old").await.expect("put");
    }
    let runs = std::cell::RefCell::new(Vec::new());
    let runs_ref = &runs;
    let text =
        |value: Option<Bytes>| String::from_utf8_lossy(&value.unwrap_or_default()).into_owned();
    let stm = Stm::new(client).isolation(isolation);
    stm.run(|txn| async move {
        let first = text(txn.get("a").await?);
        if runs_ref.borrow().is_empty() {
            client.put(changed, "new").await?;
        }
        let again = text(txn.get("a").await?);
        let other = text(txn.get("b").await?);
        runs_ref.borrow_mut().push(format!("{first} {again} {other}"));
        txn.put("c", "mine");
        Ok(())
    })
    .await
    .expect("committed");
    assert_eq!(value(client, "c").await, "mine");
    runs.into_inner().join(", ")
}

#[test]
fn isolation_levels_differ_in_the_conflicts_they_detect() {
    with_member(async |client| {
        let all = [
            Isolation::SerializableSnapshot,
            Isolation::Serializable,
            Isolation::RepeatableReads,
            Isolation::ReadCommitted,
        ];
        let mut table = String::new();
        for changed in ["a", "b", "c"] {
            for isolation in all {
                let runs = interrupted(&client, isolation, changed).await;
                table.push_str(&format!("{changed} {isolation:?}: {runs}\n"));
            }
        }
        assert_eq!(
            table,
            "a SerializableSnapshot: old old old, new new old\n\
             a Serializable: old old old, new new old\n\
             a RepeatableReads: old old old, new new old\n\
             a ReadCommitted: old old old\n\
             b SerializableSnapshot: old old old, old old new\n\
             b Serializable: old old old, old old new\n\
             b RepeatableReads: old old new\n\
             b ReadCommitted: old old new\n\
             c SerializableSnapshot: old old old, old old old\n\
             c Serializable: old old old\n\
             c RepeatableReads: old old old\n\
             c ReadCommitted: old old old\n"
        );
    });
}

#[test]
fn an_stm_transaction_reads_its_own_writes_and_may_fail() {
    with_member(async |client| {
        client.put("gone", "1").await.expect("put");
        let result = Stm::new(&client)
            .run(|txn| async move {
                txn.put("k", "1");
                assert_eq!(txn.get("k").await?.expect("written"), "1");
                txn.delete("gone");
                assert_eq!(txn.get("gone").await?, None);
                assert_eq!(txn.revision("none").await?, 0);
                Ok(())
            })
            .await;
        result.expect("committed");
        assert_eq!(count(&client, "").await, 1);
        let result = Stm::new(&client)
            .run(|txn| async move {
                txn.put("k", "2");
                Err(Error::Locked)
            })
            .await;
        assert!(matches!(result, Err(Error::Locked)));
        assert_eq!(value(&client, "k").await, "1");
    });
}

#[test]
fn barriers_block_until_released() {
    with_member(async |client| {
        let barrier = Barrier::new(&client, "barrier");
        barrier.wait().await.expect("it is not down");
        barrier.hold().await.expect("hold");
        assert!(matches!(barrier.hold().await, Err(Error::KeyExists)));
        let waiting = [(); 3].map(|()| {
            let barrier = barrier.clone();
            tokio::spawn(async move { barrier.wait().await.expect("wait") })
        });
        barrier.release().await.expect("release");
        for task in waiting {
            task.await.expect("a task");
        }
    });
}

#[test]
fn a_double_barrier_is_entered_and_left_together() {
    with_member(async |client| {
        const COUNT: usize = 3;
        let mut tasks = JoinSet::new();
        for _ in 0..COUNT {
            let client = client.clone();
            tasks.spawn(async move {
                let session = session(&client).await;
                let mut barrier = DoubleBarrier::new(&session, "barrier", COUNT);
                barrier.enter().await.expect("enter");
                // The barrier can't end while this participant is inside.
                assert_eq!(count(&client, "barrier/ready").await, 1);
                client.put(format!("left/{}", session.lease()), "").await.expect("put");
                barrier.leave().await.expect("leave");
                assert_eq!(count(&client, "left/").await, COUNT as i64);
            });
        }
        tasks.join_all().await;
        let session = session(&client).await;
        let mut full = DoubleBarrier::new(&session, "full", 0);
        assert!(matches!(full.enter().await, Err(Error::TooManyClients)));
    });
}

#[test]
fn what_is_queued_is_taken_once_and_in_order() {
    with_member(async |client| {
        let queue = Queue::new(&client, "queue");
        for value in ["a", "b", "c"] {
            queue.enqueue(value).await.expect("enqueue");
        }
        for value in ["a", "b", "c"] {
            assert_eq!(queue.dequeue().await.expect("dequeue"), value);
        }
        let (dequeued, ()) = tokio::join!(queue.dequeue(), async {
            queue.enqueue("late").await.expect("enqueue");
        });
        assert_eq!(dequeued.expect("dequeue"), "late");
        let takers = [(); 4].map(|()| {
            let queue = queue.clone();
            tokio::spawn(async move {
                [queue.dequeue().await.expect("dequeue"), queue.dequeue().await.expect("dequeue")]
            })
        });
        for number in 0..8 {
            queue.enqueue(number.to_string()).await.expect("enqueue");
        }
        let mut dequeued = Vec::new();
        for taker in takers {
            dequeued.extend(taker.await.expect("a task"));
        }
        dequeued.sort();
        assert_eq!(dequeued, ["0", "1", "2", "3", "4", "5", "6", "7"]);

        let queue = PriorityQueue::new(&client, "priority");
        for (value, priority) in [("c", 7), ("a", 1), ("d", 7), ("b", 1), ("e", 10_000)] {
            queue.enqueue(value, priority).await.expect("enqueue");
        }
        for value in ["a", "b", "c", "d", "e"] {
            assert_eq!(queue.dequeue().await.expect("dequeue"), value);
        }
    });
}

#[test]
fn readers_share_and_writers_do_not() {
    with_member(async |client| {
        let session = session(&client).await;
        let mutex = || RwMutex::new(&session, "rw");
        let mut first = mutex();
        let mut second = mutex();
        first.read_lock().await.expect("read");
        second.read_lock().await.expect("read");
        let mut writer = mutex();
        let mut reader = mutex();
        let writing = tokio::spawn(async move {
            writer.lock().await.expect("write");
            writer
        });
        wait_for_keys(&client, "rw/write", 1).await;
        let reading = tokio::spawn(async move {
            reader.read_lock().await.expect("read");
            reader
        });
        wait_for_keys(&client, "rw/read", 3).await;
        first.unlock().await.expect("unlock");
        assert!(!writing.is_finished());
        second.unlock().await.expect("unlock");
        let mut writer = writing.await.expect("a task");
        assert!(!reading.is_finished());
        writer.unlock().await.expect("unlock");
        reading.await.expect("a task").unlock().await.expect("unlock");
        assert!(matches!(writer.unlock().await, Err(Error::LockReleased)));
        assert_eq!(count(&client, "rw/").await, 0);
    });
}

#[test]
fn sessions_end_with_their_leases() {
    with_proxy(async |proxy, client, _| {
        let lease = client.lease_grant(60).await.expect("grant").id;
        let holder = client.session().lease(lease).await.expect("a session");
        assert_eq!(holder.lease(), lease);
        holder.orphan();
        holder.done().await;
        assert!(client.lease_time_to_live(lease, false).await.expect("lease").ttl > 0);
        holder.close().await.expect("close");
        assert_eq!(client.lease_time_to_live(lease, false).await.expect("lease").ttl, -1);
        let revoked = client.session().ttl(LONG_TTL).await.expect("a session");
        client.lease_revoke(revoked.lease()).await.expect("revoke");
        proxy.cut();
        in_time("the end of the session", revoked.done()).await;
    });
}

#[test]
fn a_ttl_that_is_not_positive_changes_nothing() {
    with_member(async |client| {
        for ttl in [0, -1, i64::MIN] {
            let session = client.session().ttl(ttl).await.expect("a session");
            assert_eq!(session.ttl().as_secs(), 60);
            let session = client.session().ttl(30).ttl(ttl).await.expect("a session");
            assert_eq!(session.ttl().as_secs(), 30);
        }
    });
}

#[test]
fn a_lock_is_released_while_a_member_hangs() {
    run(async {
        let (cluster, _) = single_member().await;
        let (proxy, client) = FaultProxy::with_client(&cluster).await;
        let session = client.session().ttl(LONG_TTL).await.expect("a session");
        let mut mutexes = ["a", "b", "c"].map(|name| Mutex::new(&session, name));
        for mutex in &mut mutexes {
            mutex.lock().await.expect("a lock");
        }
        proxy.drop_responses(true);
        client.set_endpoints([proxy.endpoint(), cluster.endpoint(0)]).expect("endpoints");
        for mutex in &mut mutexes {
            mutex.unlock().await.expect("an unlock");
        }
        assert!(proxy.dropped_bytes() > 0);
    });
}
