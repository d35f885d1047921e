//! What is built on keys and watches: leasing, ordering, mirror, naming.

use std::fmt::Write as _;

use client::leasing::Leasing;
use client::mirror::Syncer;
use client::naming::{Endpoint, Manager, Update};
use client::{Client, Code, Compare, Comparison, Get, Put};
use testkit::etcd::embedded::Endpoints as _;
use testkit::eventually_async;

use crate::support::{
    connect, run, single_member, start, timeout_with_reason, with_member, with_stable_leader,
};

async fn value(leasing: &Leasing, key: &str) -> String {
    let kvs = leasing.get(key).await.expect("get").kvs;
    kvs.first().map_or_else(String::new, |kv| String::from_utf8_lossy(&kv.value).into_owned())
}

/// Reads a key until there is a lease on it.
async fn acquire_lease(leasing: &Leasing, client: &Client, key: &str) {
    eventually_async("a lease on the key", async || {
        leasing.get(key).await.expect("get");
        let lease = client.get(format!("leases/{key}")).await.expect("get");
        lease.count == 1
    })
    .await;
}

#[test]
fn a_key_with_a_lease_is_read_without_an_rpc() {
    run(async {
        let (mut cluster, client) = single_member().await;
        let leasing = Leasing::new(&client, "leases/");
        leasing.put("k", "1").await.expect("put");
        acquire_lease(&leasing, &client, "k").await;
        let changed = leasing.put("k", "2").prev_kv().await.expect("put");
        assert_eq!(changed.prev_kv.expect("was there").value, "1");
        assert_eq!(value(&leasing, "k").await, "2");
        cluster.stop(0);
        // The client must notice the closed connection before it sends the delete below.
        timeout_with_reason(&client).await;
        for _ in 0..10 {
            assert_eq!(value(&leasing, "k").await, "2");
        }
        let keys_only = leasing.get("k").keys_only().await.expect("get").kvs.remove(0);
        assert_eq!((&*keys_only.key, keys_only.value.len()), (&b"k"[..], 0));
        assert_eq!(leasing.get("k").count_only().await.expect("get").count, 1);
        assert_eq!(leasing.get("k").min_mod_revision(99).await.expect("get").kvs, []);
        cluster.restart(0).expect("a restart");
        assert_eq!(leasing.delete("k").await.expect("delete").deleted, 1);
        assert_eq!(value(&leasing, "k").await, "");
        leasing.close().await.expect("close");
        assert_eq!(client.get("leases/").prefix().await.expect("get").count, 0);
    });
}

#[test]
fn no_read_is_older_than_a_write_elsewhere() {
    with_member(async |client| {
        let one = Leasing::new(&client, "leases/");
        let two = Leasing::new(&client, "leases/");
        for round in 0..5 {
            for (writer, reader) in [(&one, &two), (&two, &one)] {
                // Either client may have the lease when the other one writes.
                let first = value(reader, "k").await;
                let second = value(writer, "k").await;
                assert_eq!(first, second);
                let expected = format!("{round}{}", first.len());
                writer.put("k", expected.as_str()).await.expect("put");
                assert_eq!(value(reader, "k").await, expected);
            }
        }
        // Transactions and deletions of ranges also ask for leases back.
        client.put("d", "1").await.expect("put");
        acquire_lease(&two, &client, "d").await;
        assert_eq!(one.delete("c").range("e").await.expect("delete").deleted, 1);
        assert_eq!(value(&two, "d").await, "");
        acquire_lease(&two, &client, "t").await;
        let condition = Compare::version("t", Comparison::Equal, 0);
        let txn = one.txn().when(condition).then(Put::new("t", "txn")).then(Get::new("t"));
        let response = txn.await.expect("txn");
        assert!(response.succeeded && response.responses.len() == 2, "{response:?}");
        assert_eq!(value(&two, "t").await, "txn");
        // Both clients write at the same time.
        let writes = async |leasing: &Leasing, name: &str| {
            for number in 0..5 {
                leasing.put("k", format!("{name}{number}")).await.expect("put");
            }
        };
        tokio::join!(writes(&one, "one"), writes(&two, "two"));
        let last = value(&one, "k").await;
        assert_eq!(value(&two, "k").await, last);
        // Each write has taken effect exactly once.
        assert_eq!(client.get("k").await.expect("get").kvs[0].version, 20);
    });
}

#[test]
fn ordered_reads_never_return_an_older_revision() {
    with_stable_leader(async |cluster| {
        let client = connect(cluster).await;
        let ordered = client.with_ordering();
        let mut highest_seen = 0;
        for number in 0..30 {
            client.put("k", number.to_string()).await.expect("put");
            let header = ordered.get("k").serializable().await.expect("get").header;
            let revision = header.expect("a header").revision;
            assert!(revision >= highest_seen, "{revision} after {highest_seen}");
            highest_seen = revision;
        }
        // If the only member is older than what was already returned, there is no valid response.
        let newest = client.put("k", "newest").await.expect("put").header.expect("a header");
        let reported = ordered.get("k").await.expect("get").header.expect("a header");
        assert_eq!(reported.revision, newest.revision);
        let old = start(1);
        ordered.set_endpoints([old.endpoint(0)]).expect("endpoints");
        let error = ordered.get("k").serializable().await.expect_err("nobody is new enough");
        assert_eq!(
            error.to_string(),
            "etcdclient: no cluster members have a revision higher than the previously received \
             revision"
        );
        // Writes take effect there all the same, so they must not be retried.
        ordered.put("k", "put").await.expect("put");
        ordered.txn().then(Put::new("k", "txn")).await.expect("txn");
        let deleted = ordered.delete("k").await.expect("delete");
        assert_eq!(deleted.deleted, 1);
        assert_eq!(deleted.header.expect("a header").revision, 4);
    });
}

#[test]
fn a_mirror_gets_everything_once() {
    with_member(async |client| {
        const KEYS: usize = 1500;
        client.put("other", "").await.expect("put");
        for part in 0..KEYS / 100 {
            let mut txn = client.txn();
            for number in 0..100 {
                txn = txn.then(Put::new(format!("k/{:04}", part * 100 + number), "v"));
            }
            txn.await.expect("txn");
        }
        let mut syncer = Syncer::new(&client, "k/");
        assert!(syncer.sync_updates().await.is_err());
        let mut base = syncer.sync_base().await.expect("a base");
        let first = base.next().await.expect("a part").expect("a part");
        // Changes during the reads are updates, and not part of the initial sync.
        client.put("k/9999", "later").await.expect("put");
        client.delete("k/0000").await.expect("delete");
        let mut keys = first.kvs.len();
        while let Some(part) = base.next().await.expect("a part") {
            keys += part.kvs.len();
        }
        assert_eq!(keys, KEYS);
        let mut updates = syncer.sync_updates().await.expect("a watcher");
        let mut received = String::new();
        while received.lines().count() < 2 {
            for event in updates.next().await.expect("updates").expect("updates").events {
                let key = event.kv.as_ref().expect("a key").key.clone();
                writeln!(received, "{:?} {}", event.r#type(), String::from_utf8_lossy(&key))
                    .expect("a string");
            }
        }
        assert_eq!(received, "Put k/9999\nDelete k/0000\n");
        let mut all = Syncer::new(&client, "").sync_base().await.expect("a base");
        assert_eq!(all.next().await.expect("a part").expect("a part").count, KEYS as i64 + 1);
    });
}

#[test]
fn a_mirror_of_a_revision_that_is_not_positive_keeps_the_current_one() {
    with_member(async |client| {
        for revision in [0, -1, i64::MIN] {
            let prefix = format!("{revision}/");
            let mut syncer = Syncer::new(&client, prefix.as_str()).revision(revision);
            let mut base = syncer.sync_base().await.expect("a base");
            let put = client.put(prefix, "").await.expect("put");
            assert_eq!(base.next().await.expect("a part").expect("a part").kvs, []);
            let mut updates = syncer.sync_updates().await.expect("a watcher");
            let update = updates.next().await.expect("updates").expect("updates");
            assert_eq!(update.events[0].kv().mod_revision, put.header().revision);
        }
    });
}

#[test]
fn the_pages_of_a_mirror_are_bounded_and_lose_no_key() {
    with_member(async |client| {
        // There are enough keys for near range ends, in series that end with large gaps.
        let name = |n: usize| format!("k/{}/{n:05}", ["a", "b/long/path", "\u{ff}"][n / 1500 % 3]);
        let mut keys = Vec::from_iter((0..24_000).map(name));
        for part in keys.chunks(128) {
            let puts = part.iter().map(|key| Put::new(key.as_str(), "v"));
            puts.fold(client.txn(), client::Txn::then).await.expect("txn");
        }
        for number in 0..10 {
            let key = format!("k/a/00900/{number}");
            client.put(key.as_str(), vec![7; 1_000_000]).await.expect("put");
            keys.push(key);
        }
        client.put("k0", "outside").await.expect("put");
        keys.sort();
        let mut base = Syncer::new(&client, "k/").sync_base().await.expect("a base");
        let mut rest = &keys[..];
        while let Some(page) = base.next().await.expect("a page") {
            assert!(page.kvs.iter().map(|kv| kv.value.len()).sum::<usize>() <= 4 << 20);
            assert!(page.header.is_some());
            assert_eq!(page.count, rest.len() as i64);
            let expected = rest.split_off(..page.kvs.len()).expect("no further keys");
            assert!(page.kvs.iter().map(|kv| &kv.key).eq(expected));
        }
        assert!(rest.is_empty());
        let limited = client.with_receive_bytes_max(1000);
        assert!(limited.get("k/a/00900/0").await.is_err_and(|error| error.is_too_large()));
    });
}

#[test]
fn services_are_found_by_name() {
    with_member(async |client| {
        let manager = Manager::new(&client, "svc").expect("a name");
        let session = client.session().await.expect("a session");
        let one = Endpoint::new("10.0.0.1:80");
        let two = Endpoint { metadata: serde_json::json!({"zone": "b"}), ..Endpoint::new("b:80") };
        manager.add_endpoint("svc/1", one.clone(), session.lease()).await.expect("add");
        let mut endpoints = manager.watch().await.expect("a watcher");
        let add = |key: &str, endpoint: &Endpoint| Update::Add {
            key: key.to_owned(),
            endpoint: endpoint.clone(),
            lease: 0,
        };
        let next = async |endpoints: &mut client::naming::EndpointWatcher| {
            endpoints.next().await.expect("updates").expect("updates")
        };
        assert_eq!(next(&mut endpoints).await, [add("svc/1", &one)]);
        client.put("svc/wrong", "not JSON").await.expect("put");
        manager.add_endpoint("svc/2", two.clone(), 0).await.expect("add");
        assert_eq!(next(&mut endpoints).await, [add("svc/2", &two)]);
        let value = client.get("svc/2").await.expect("get").kvs.remove(0).value;
        assert_eq!(value, r#"{"Op":0,"Addr":"b:80","Metadata":{"zone":"b"}}"#);
        let listed = manager.list().await.expect("list");
        assert_eq!(
            listed.into_iter().collect::<Vec<_>>(),
            [("svc/1".to_owned(), one), ("svc/2".to_owned(), two)]
        );
        session.close().await.expect("close");
        assert_eq!(next(&mut endpoints).await, [Update::Delete { key: "svc/1".to_owned() }]);
        manager.delete_endpoint("svc/2").await.expect("delete");
        assert_eq!(next(&mut endpoints).await, [Update::Delete { key: "svc/2".to_owned() }]);
        let error = manager.delete_endpoint("other/2").await.expect_err("not behind the name");
        assert_eq!(error.code(), Code::InvalidArgument);
        assert!(Manager::new(&client, "").is_err());
    });
}
