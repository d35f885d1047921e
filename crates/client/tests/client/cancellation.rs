//! Futures that are dropped before they are ready: what remains of them, and how that affects the
//! next attempt.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use client::concurrency::{DoubleBarrier, Election, Mutex, PriorityQueue, Queue, RwMutex};
use client::leasing::Leasing;
use client::{Client, Compare, Comparison, Config, Error, Put};
use testkit::{eventually_async, in_time};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::support::{count, run, session, wait_for_keys, with_member};

/// The numbers of scheduler turns after which futures are dropped, so that they are interrupted at
/// different steps.
const POLL_COUNTS: [usize; 10] = [0, 1, 2, 4, 8, 16, 32, 64, 256, 1024];

/// Runs a future for this number of scheduler turns, and drops it if it isn't ready by then.
async fn poll_at_most<T>(polls: usize, work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    for _ in 0..=polls {
        let polled = poll_fn(|context| Poll::Ready(work.as_mut().poll(context))).await;
        if let Poll::Ready(result) = polled {
            return Some(result);
        }
        tokio::task::yield_now().await;
    }
    None
}

/// Whether a key exists that was created at this revision.
async fn key_exists(client: &Client, key: &[u8], created: i64) -> bool {
    let is_same_key = Compare::create_revision(key, Comparison::Equal, created);
    client.txn().when(is_same_key).await.expect("txn").succeeded
}

#[test]
fn an_election_has_one_leader_after_cancelled_campaigns() {
    with_member(async |client| {
        let one = session(&client).await;
        let two = session(&client).await;
        let three = session(&client).await;
        for polls in POLL_COUNTS {
            let name = format!("e{polls}");
            let mut first = Election::new(&one, &name);
            first.campaign("one").await.expect("campaign");
            let mut second = Election::new(&two, &name);
            assert!(poll_at_most(polls, second.campaign("two")).await.is_none());
            // Another value with the same session tries, and then the first value again.
            let mut other = Election::new(&two, &name);
            assert!(poll_at_most(polls, other.campaign("other")).await.is_none());
            let (led, resigned) = tokio::join!(second.campaign("two, again"), first.resign());
            led.expect("campaign");
            resigned.expect("resign");
            let (key, created) = second.lead().expect("it leads");
            assert!(key_exists(&client, key, created).await, "after {polls} turns");
            let mut third = Election::new(&three, &name);
            assert!(poll_at_most(polls, third.campaign("three")).await.is_none());
            assert_eq!(second.leader().await.expect("a leader").value, "two, again");
            // Nothing of the third candidate is left, wherever it was interrupted.
            assert_eq!(count(&client, &format!("{name}/")).await, 1, "after {polls} turns");
            // A leader that drops a campaign remains the leader.
            poll_at_most(polls, second.campaign("two, still")).await;
            let (key, created) = second.lead().expect("it leads");
            assert!(key_exists(&client, key, created).await, "after {polls} turns");
            poll_at_most(polls, second.resign()).await;
            third.campaign("three").await.expect("campaign");
            assert_eq!(count(&client, &format!("{name}/")).await, 1, "after {polls} turns");
        }
    });
}

#[test]
fn a_lock_has_one_holder_after_attempts_that_were_cancelled() {
    with_member(async |client| {
        let one = session(&client).await;
        let two = session(&client).await;
        let three = session(&client).await;
        for polls in POLL_COUNTS {
            let name = format!("m{polls}");
            let mut first = Mutex::new(&one, &name);
            first.lock().await.expect("lock");
            let mut second = Mutex::new(&two, &name);
            assert!(poll_at_most(polls, second.lock()).await.is_none());
            poll_at_most(polls, Mutex::new(&two, &name).try_lock()).await;
            let (locked, unlocked) = tokio::join!(second.lock(), first.unlock());
            locked.expect("lock");
            unlocked.expect("unlock");
            assert!(client.txn().when(second.is_owner()).await.expect("txn").succeeded);
            let mut third = Mutex::new(&three, &name);
            assert!(matches!(third.try_lock().await, Err(Error::Locked)), "after {polls} turns");
            poll_at_most(polls, second.lock()).await;
            assert!(client.txn().when(second.is_owner()).await.expect("txn").succeeded);
            // An unlock that was begun is completed before the same session locks again.
            poll_at_most(polls, second.unlock()).await;
            let mut again = Mutex::new(&two, &name);
            again.lock().await.expect("lock");
            assert!(client.txn().when(again.is_owner()).await.expect("txn").succeeded);
            again.unlock().await.expect("unlock");
            assert_eq!(count(&client, &format!("{name}/")).await, 0, "after {polls} turns");
        }
    });
}

#[test]
fn an_attempt_that_is_cancelled_takes_nothing_from_others_of_its_session() {
    with_member(async |client| {
        let one = session(&client).await;
        let two = session(&client).await;
        // This session is another one with the same lease.
        let same = client.session().lease(two.lease()).await.expect("a session");
        let mut first = Mutex::new(&one, "lock");
        first.lock().await.expect("lock");
        let mut waits = Mutex::new(&two, "lock");
        let waiting = tokio::spawn(async move {
            waits.lock().await.expect("lock");
            waits
        });
        wait_for_keys(&client, "lock/", 2).await;
        for polls in POLL_COUNTS {
            assert!(poll_at_most(polls, Mutex::new(&same, "lock").lock()).await.is_none());
            poll_at_most(polls, Mutex::new(&two, "lock").try_lock()).await;
            assert_eq!(count(&client, "lock/").await, 2);
        }
        first.unlock().await.expect("unlock");
        let holder = waiting.await.expect("a task");
        assert!(client.txn().when(holder.is_owner()).await.expect("txn").succeeded);
        // The session keeps the lock when its `Mutex` is dropped. Interrupted attempts don't change
        // that, either.
        let is_owner = holder.is_owner();
        drop(holder);
        for polls in POLL_COUNTS {
            poll_at_most(polls, Mutex::new(&two, "lock").lock()).await;
            assert!(client.txn().when(is_owner.clone()).await.expect("txn").succeeded);
        }
    });
}

#[test]
fn locks_of_one_session_exclude_each_other() {
    with_member(async |client| {
        let session = session(&client).await;
        let mut one = Mutex::new(&session, "lock");
        let mut two = Mutex::new(&session, "lock");
        one.lock().await.expect("lock");
        assert!(matches!(two.try_lock().await, Err(Error::Locked)));
        assert!(poll_at_most(1024, two.lock()).await.is_none());
        let (locked, unlocked) = tokio::join!(two.lock(), one.unlock());
        locked.expect("lock");
        unlocked.expect("unlock");
        assert!(matches!(one.unlock().await, Err(Error::LockReleased)));
        assert!(!client.txn().when(one.is_owner()).await.expect("txn").succeeded);
        assert!(client.txn().when(two.is_owner()).await.expect("txn").succeeded);
    });
}

#[test]
fn readers_and_writers_that_give_up_leave_nothing() {
    with_member(async |client| {
        let session = session(&client).await;
        for polls in POLL_COUNTS {
            let mut reader = RwMutex::new(&session, "rw");
            reader.read_lock().await.expect("read");
            reader.read_lock().await.expect("it reads already");
            let mut writer = RwMutex::new(&session, "rw");
            assert!(poll_at_most(polls, writer.lock()).await.is_none());
            assert_eq!(count(&client, "rw/").await, 1, "after {polls} turns");
            // A reader that wants to write does not wait for itself.
            reader.lock().await.expect("write");
            reader.read_lock().await.expect("it may do more already");
            assert!(poll_at_most(polls, writer.read_lock()).await.is_none());
            poll_at_most(polls, reader.unlock()).await;
            writer.lock().await.expect("write");
            writer.unlock().await.expect("unlock");
            assert_eq!(count(&client, "rw/").await, 0, "after {polls} turns");
        }
    });
}

#[test]
fn a_participant_counts_once() {
    with_member(async |client| {
        for polls in POLL_COUNTS {
            let name = format!("b{polls}");
            let one = session(&client).await;
            let two = session(&client).await;
            let mut first = DoubleBarrier::new(&one, &name, 2);
            assert!(poll_at_most(polls, first.enter()).await.is_none());
            assert!(poll_at_most(polls, first.enter()).await.is_none(), "it is alone");
            let mut second = DoubleBarrier::new(&two, &name, 2);
            let (entered, other) = tokio::join!(first.enter(), second.enter());
            entered.expect("enter");
            other.expect("enter");
            poll_at_most(polls, first.leave()).await;
            let (remaining, other) = tokio::join!(first.leave(), second.leave());
            remaining.expect("leave");
            other.expect("leave");
            assert_eq!(count(&client, &name).await, 0);
        }
    });
}

#[test]
fn a_queue_loses_nothing_and_keeps_its_order() {
    with_member(async |client| {
        const COUNT: usize = 40;
        let queue = Queue::new(&client, "queue");
        let priorities = PriorityQueue::new(&client, "priorities");
        for number in 0..COUNT {
            queue.enqueue(number.to_string()).await.expect("enqueue");
            priorities.enqueue(number.to_string(), 7).await.expect("enqueue");
        }
        let expected: Vec<String> = (0..COUNT).map(|number| number.to_string()).collect();
        let mut dequeued = [Vec::new(), Vec::new()];
        // Some calls are not dropped, so the test ends however many turns the member takes for a
        // response.
        for polls in POLL_COUNTS.into_iter().chain([usize::MAX]).cycle() {
            // No item is ever missing: each one is either in the cluster or was taken.
            let remaining = count(&client, "queue/").await + count(&client, "priorities/").await;
            assert_eq!(
                usize::try_from(remaining).expect("a count"),
                2 * COUNT - dequeued[0].len() - dequeued[1].len()
            );
            if remaining == 0 {
                break;
            }
            // Several calls are dropped without a pause.
            for polls in [polls, polls / 2] {
                if dequeued[0].len() < COUNT
                    && let Some(value) = poll_at_most(polls, queue.dequeue()).await
                {
                    dequeued[0].push(value.expect("dequeue"));
                }
                if dequeued[1].len() < COUNT
                    && let Some(value) = poll_at_most(polls, priorities.dequeue()).await
                {
                    dequeued[1].push(value.expect("dequeue"));
                }
            }
        }
        assert_eq!(dequeued[1], expected);
        // An item that no later call took has gone back to the end of the queue, so the order may
        // have changed.
        dequeued[0].sort_by_key(|value| {
            String::from_utf8_lossy(value).parse::<usize>().expect("a number")
        });
        assert_eq!(dequeued[0], expected);
    });
}

#[test]
fn a_write_through_leasing_that_is_dropped_leaves_no_old_value() {
    with_member(async |client| {
        let leasing = Leasing::new(&client, "leases/");
        let other = Leasing::new(&client, "leases/");
        for polls in POLL_COUNTS {
            let key = format!("k{polls}");
            leasing.put(key.as_str(), "old").await.expect("put");
            poll_at_most(polls, leasing.get(key.as_str()).into_future()).await;
            leasing.get(key.as_str()).await.expect("get");
            poll_at_most(polls, leasing.put(key.as_str(), "new").into_future()).await;
            // A dropped write may still take effect. This transaction comes after it.
            client.txn().then(Put::new("barrier", "")).await.expect("txn");
            let stored = eventually_async("the cache to agree with the cluster", async || {
                let stored = client.get(key.as_str()).await.expect("get").kvs.remove(0);
                let reported = leasing.get(key.as_str()).await.expect("get").kvs.remove(0);
                (stored.value == reported.value).then_some(stored)
            })
            .await;
            assert!(stored.value == "old" || stored.value == "new");
            // If a dropped read has taken a lease, that is given back.
            let fresh = format!("f{polls}");
            poll_at_most(polls, leasing.get(fresh.as_str()).into_future()).await;
            other.put(fresh.as_str(), "x").await.expect("put");
        }
    });
}

/// Requests that the server does not read keep a connection open only as long as the application
/// has a handle.
#[test]
fn a_server_that_does_not_read_keeps_no_connection() {
    run(async {
        const CALLS: usize = 30;
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let client = Client::connect(Config::new([address.to_string()])).await.expect("a client");
        let mut calls = JoinSet::new();
        for _ in 0..CALLS {
            let client = client.clone();
            calls.spawn(async move { client.put("k", vec![0; 1 << 20]).await });
        }
        let (mut socket, _) = in_time("a connection", listener.accept()).await.expect("accepted");
        // SETTINGS with an initial window of 1 GiB, and the same for the connection.
        socket.write_all(&[0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 4, 0x40, 0, 0, 0]).await.expect("sent");
        socket.write_all(&[0, 0, 4, 8, 0, 0, 0, 0, 0, 0x40, 0, 0, 0]).await.expect("sent");
        // The requests exceed the socket buffers, so writes eventually block.
        let mut unread_bytes = 0;
        eventually_async("the socket buffers to be full", async || {
            for _ in 0..1000 {
                tokio::task::yield_now().await;
            }
            let now = rustix::io::ioctl_fionread(&socket).expect("a socket");
            let before = std::mem::replace(&mut unread_bytes, now);
            now > 0 && now == before
        })
        .await;
        calls.shutdown().await;
        drop(client);
        let metrics = tokio::runtime::Handle::current().metrics();
        eventually_async("the client's tasks to end", async || metrics.num_alive_tasks() == 0)
            .await;
    });
}
