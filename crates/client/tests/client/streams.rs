//! Watchers, keep-alives, observers and chunked reads, used through the trait `Stream`.

use std::future::poll_fn;
use std::task::Poll;

use bytes::Bytes;
use client::concurrency::{Election, Observer};
use client::mirror::{BaseStream, Syncer};
use client::naming::{Endpoint, EndpointWatcher, Manager, Update};
use client::{
    Client, Config, Error, EtcdError, LeaseKeepAlive, Put, RangeStream, Snapshot, Watcher, relay,
};
use futures_util::{Stream, StreamExt, TryStreamExt as _, stream};
use testkit::eventually_async;

use crate::support::{run, session, single_member, with_member, with_proxy};

const _: () = {
    const fn is_stream<S: Stream + Send + Sync + Unpin>() {}
    is_stream::<Watcher>();
    is_stream::<LeaseKeepAlive>();
    is_stream::<Observer>();
    is_stream::<EndpointWatcher>();
    is_stream::<RangeStream>();
    is_stream::<BaseStream>();
    is_stream::<Snapshot>();
    is_stream::<relay::Stream>();
};

/// The next item, by the trait and not by the type's own `next`.
async fn item<T>(stream: &mut (impl Stream<Item = client::Result<T>> + Unpin)) -> T {
    stream.next().await.expect("an item").expect("no error")
}

/// Polls a stream once, as a `select!` does whose other branch wins.
async fn assert_pending(stream: &mut (impl Stream + Unpin)) {
    assert!(poll_fn(|context| Poll::Ready(stream.poll_next_unpin(context))).await.is_pending());
}

#[test]
fn merged_watchers_get_each_event_once_across_reconnects() {
    with_proxy(async |proxy, client, direct| {
        let one = client.with_namespace("one/").watch("k").await.expect("a watcher");
        let two = client.with_namespace("two/").watch("k").await.expect("a watcher");
        let mut both = stream::select(one, two);
        for round in 0..6 {
            assert_pending(&mut both).await;
            proxy.cut();
            let key = ["one/k", "two/k"][round % 2];
            direct.put(key, round.to_string()).await.expect("put");
            let events = item(&mut both).await.events;
            let kv = events[0].kv.as_ref().expect("a key");
            assert_eq!(events.len(), 1);
            assert_eq!(kv.key, "k");
            assert_eq!(kv.value, round.to_string());
        }
    });
}

#[test]
fn watches_and_keep_alives_end_after_their_error() {
    with_member(async |client| {
        client.put("k", "old").await.expect("put");
        let header = client.put("k", "new").await.expect("put").header.expect("a header");
        client.compact(header.revision, true).await.expect("compact");
        let watcher = client.watch("k").start_revision(1).await.expect("a watcher");
        let items: Vec<_> = watcher.collect().await;
        assert!(matches!(items[..], [Err(Error::Compacted { .. })]), "{items:?}");

        let lease = client.lease_grant(600).await.expect("grant").id;
        assert_eq!(item(&mut client.lease_keep_alive(lease)).await.ttl, 600);
        let items: Vec<_> = client.lease_keep_alive(lease ^ 1).collect().await;
        assert!(matches!(&items[..], [Err(end)] if end.is(EtcdError::LeaseNotFound)), "{items:?}");
    });
}

#[test]
fn an_observer_without_a_session_follows_the_leaders_across_reconnects() {
    with_proxy(async |proxy, client, direct| {
        let mut leaders = Observer::new(&client, "job").map_ok(|kv| kv.value);
        for name in ["ann", "bob"] {
            assert_pending(&mut leaders).await;
            proxy.cut();
            let mut election = Election::new(&session(&direct).await, "job");
            election.campaign(name).await.expect("campaign");
            assert_eq!(item(&mut leaders).await, name);
            proxy.cut();
            election.proclaim("busy").await.expect("proclaim");
            assert_eq!(item(&mut leaders).await, "busy");
            election.resign().await.expect("resign");
        }
    });
}

#[test]
fn a_stream_that_is_not_polled_does_not_block_authentication() {
    run(async {
        let (cluster, root) = single_member().await;
        let config = Config::new(cluster.endpoints()).user("root", "secret");
        let client = Client::connect(config).await.expect("a client");
        root.put("job/1", "ann").await.expect("put");
        root.user_add("root", "secret").await.expect("a user");
        root.user_grant_role("root", "root").await.expect("a role");
        root.auth_enable().await.expect("enable");
        // The client has no token yet. Each observer is left at a later point of the first read and
        // its authentication.
        let mut observers = Vec::new();
        for _ in 0..20 {
            observers.push(Observer::new(&client, "job"));
            for observer in &mut observers {
                let _ = poll_fn(|context| Poll::Ready(observer.poll_next_unpin(context))).await;
            }
            tokio::task::yield_now().await;
        }
        assert!(client.change_user("root", "secret").await.expect("a login"));
    });
}

#[test]
fn endpoints_are_read_again_after_a_compaction() {
    with_proxy(async |proxy, client, direct| {
        let manager = Manager::new(&direct, "svc").expect("a name");
        manager.add_endpoint("svc/1", Endpoint::new("a:1"), 0).await.expect("add");
        let mut updates =
            Manager::new(&client, "svc").expect("a name").watch().await.expect("watch");
        assert_eq!(item(&mut updates).await.len(), 1);
        proxy.drop_responses(true);
        manager.delete_endpoint("svc/1").await.expect("delete");
        eventually_async("the event to be dropped", async || proxy.dropped_bytes() > 0).await;
        let header = direct.put("other", "").await.expect("put").header.expect("a header");
        direct.compact(header.revision, true).await.expect("compact");
        proxy.cut();
        proxy.drop_responses(false);
        let gone = item(&mut updates).await;
        assert!(matches!(&gone[..], [Update::Delete { key }] if key == "svc/1"), "{gone:?}");
    });
}

#[test]
fn reads_in_parts_can_be_collected() {
    with_member(async |client| {
        const KEYS: usize = 1100;
        for part in 0..KEYS / 100 {
            let keys = (0..100).map(|number| format!("k/{part}/{number}"));
            keys.fold(client.txn(), |txn, key| txn.then(Put::new(key, "v"))).await.expect("txn");
        }
        let range = client.get("k/").prefix().stream().await.expect("a stream");
        let range = range.map_ok(|part| part.kvs).try_concat().await.expect("all parts");
        assert_eq!(range.len(), KEYS);
        let mut base = Syncer::new(&client, "k/").sync_base().await.expect("a base");
        assert_pending(&mut base).await;
        assert_eq!(base.map_ok(|part| part.kvs).try_concat().await.expect("all parts"), range);

        let snapshot = client.snapshot().await.expect("a snapshot");
        let database_bytes = snapshot.total_bytes;
        let parts: Vec<Bytes> = snapshot.try_collect().await.expect("all parts");
        let (trailer, database) = parts.split_last().expect("a trailer");
        assert_eq!(trailer.len(), 32);
        assert_eq!(database.concat().len() as u64, database_bytes);
    });
}

#[test]
fn paced_responses_arrive_whole() {
    run(async {
        let (_cluster, writer) = single_member().await;
        let value = vec![7; 1 << 20];
        writer.put("large", value.clone()).await.expect("a put");
        let config = Config::new(writer.endpoints()).pace_responses();
        let reader = Client::connect(config).await.expect("a client");
        assert_eq!(reader.get("large").await.expect("a read").kvs[0].value, value);
    });
}
