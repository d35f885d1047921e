//! Leasing gives the answers of a plain client. The model test has its races.

use std::future::IntoFuture as _;

use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{AlarmMember, AlarmType, RangeRequest};
use client::leasing::Leasing;
use client::{
    Client, Compare, Comparison, Delete, EtcdError, Get, GetResponse, Kv as _, Op, OpResponse, Put,
    Txn,
};
use futures_util::FutureExt as _;
use testkit::eventually_async;

use crate::support::{count, wait_for_keys, with_member, with_proxy};

const PREFIX: &str = "leases/";

/// The response to a read, if that needs no request.
fn cached(leasing: &Leasing, key: &str) -> Option<GetResponse> {
    leasing.get(key).serializable().into_future().now_or_never()?.ok()
}

/// Reads a key until it is cached.
pub(crate) async fn cache(leasing: &Leasing, key: &str) {
    eventually_async("the key to be cached", async || {
        leasing.get(key).await.expect("get");
        cached(leasing, key)
    })
    .await;
}

async fn assert_is_current(leasing: &Leasing, client: &Client, key: &str) {
    let stored = client.get(key).await.expect("get");
    for _ in 0..2 {
        let response = leasing.get(key).await.expect("get");
        assert_eq!((&response.kvs, response.count), (&stored.kvs, stored.count), "{key}");
    }
}

async fn lease_of(client: &Client, key: &str) -> i64 {
    client.get(format!("{PREFIX}{key}")).await.expect("get").kvs[0].lease
}

#[test]
fn read_options_have_the_same_effect_whoever_holds_the_lease() {
    with_member(async |client| {
        client.put("k", "1").await.expect("put");
        let revision = client.put("k", "2").await.expect("put").header().revision;
        let holder = Leasing::new(&client, PREFIX);
        let other = Leasing::new(&client, PREFIX);
        let plain = RangeRequest::default;
        let mut requests = vec![
            RangeRequest { keys_only: true, ..plain() },
            RangeRequest { count_only: true, ..plain() },
            RangeRequest { count_only: true, min_mod_revision: 99, limit: 1, ..plain() },
            RangeRequest { limit: -1, sort_order: 2, sort_target: 4, ..plain() },
            RangeRequest { sort_order: 9, ..plain() },
            RangeRequest { sort_target: 9, ..plain() },
        ];
        for bound in [-1, revision - 2, revision - 1, revision, revision + 1] {
            requests.extend([
                RangeRequest { min_mod_revision: bound, ..plain() },
                RangeRequest { max_mod_revision: bound, ..plain() },
                RangeRequest { min_create_revision: bound, ..plain() },
                RangeRequest { max_create_revision: bound, ..plain() },
                RangeRequest { revision: bound, ..plain() },
            ]);
        }
        let summary = |result: client::Result<OpResponse>| {
            let result = result.and_then(GetResponse::try_from);
            result.map(|it| GetResponse { header: None, ..it }).map_err(|error| error.to_string())
        };
        cache(&holder, "k").await;
        cache(&holder, "missing").await;
        for key in ["k", "missing", ""] {
            for request in &requests {
                let request = RangeRequest { key: key.into(), ..request.clone() };
                let op = Op::from(Request::RequestRange(request));
                let expected = summary(client.execute(op.clone()).await);
                assert_eq!(summary(holder.execute(op.clone()).await), expected, "{op:?}");
                assert_eq!(summary(other.execute(op.clone()).await), expected, "{op:?}");
            }
        }
    });
}

#[test]
fn every_kind_of_write_takes_effect_once_and_leaves_no_old_value() {
    with_member(async |client| {
        let is_missing = || Compare::create_revision("m", Comparison::Less, 5);
        let writes: [Op; 9] = [
            Put::new("k", "2").prev_kv().into(),
            Put::new("k", "").ignore_value().into(),
            Put::new("m", "1").prev_kv().into(),
            Delete::new("k").prev_kv().into(),
            Delete::new("k").prefix().prev_kv().into(),
            Delete::new("kk").from_key().prev_kv().into(),
            Delete::new("").prefix().into(),
            Txn::new().when(is_missing()).then(Delete::new("kk")).into(),
            Txn::new().then(Txn::new().when(is_missing()).then(Put::new("m", "1"))).into(),
        ];
        let summary = |response: OpResponse| match response {
            OpResponse::Put(put) => (0, Vec::from_iter(put.prev_kv.map(|kv| kv.value))),
            OpResponse::Delete(delete) => {
                (delete.deleted, delete.prev_kvs.into_iter().map(|kv| kv.value).collect())
            }
            OpResponse::Txn(txn) => (txn.succeeded.into(), Vec::new()),
            OpResponse::Get(_) => panic!("not a write"),
        };
        let contents = async |client: &Client| {
            let kvs = client.get("k").range("z").await.expect("get").kvs;
            let kvs = kvs.into_iter().filter(|kv| !kv.key.starts_with(PREFIX.as_bytes()));
            kvs.map(|kv| (kv.key, kv.value, kv.version)).collect::<Vec<_>>()
        };
        for (number, write) in writes.iter().enumerate() {
            for holder in ["none", "writer", "other"] {
                let plain = client.with_namespace(format!("{number}{holder}/plain/"));
                let client = client.with_namespace(format!("{number}{holder}/leased/"));
                for key in ["k", "kk"] {
                    plain.put(key, "1").await.expect("put");
                    client.put(key, "1").await.expect("put");
                }
                let writer = Leasing::new(&client, PREFIX);
                let other = Leasing::new(&client, PREFIX);
                let reader = if holder == "writer" { &writer } else { &other };
                let keys = ["k", "kk", "m"];
                for key in keys.into_iter().filter(|_| holder != "none") {
                    cache(reader, key).await;
                }
                let expected = summary(plain.execute(write.clone()).await.expect("a write"));
                let actual = summary(writer.execute(write.clone()).await.expect("a write"));
                assert_eq!(actual, expected, "{write:?} with the holder {holder}");
                for key in keys {
                    assert_is_current(reader, &client, key).await;
                }
                assert_eq!(contents(&client).await, contents(&plain).await, "{write:?}");
            }
        }
    });
}

#[test]
fn keys_that_change_without_a_write_are_not_cached() {
    with_member(async |client| {
        let leasing = Leasing::new(&client, PREFIX);
        leasing.get("leases/k").await.expect("get");
        cache(&leasing, "k").await;
        assert_is_current(&leasing, &client, "leases/k").await;

        let lease = client.lease_grant(6000).await.expect("a lease").id;
        leasing.put("k", "v").lease(lease).await.expect("put");
        assert_is_current(&leasing, &client, "k").await;
        client.lease_revoke(lease).await.expect("revoke");
        assert_is_current(&leasing, &client, "k").await;
    });
}

#[test]
fn the_revision_of_a_cached_read_is_not_below_that_of_an_earlier_call() {
    with_member(async |client| {
        let leasing = Leasing::new(&client, PREFIX);
        cache(&leasing, "k").await;
        let revision = leasing.put("other", "v").await.expect("put").header().revision;
        assert_eq!(cached(&leasing, "k").expect("cached").header().revision, revision);
    });
}

/// A plain client plays clientv3's part.
#[test]
fn lease_keys_are_those_of_clientv3() {
    with_member(async |client| {
        let leasing = Leasing::new(&client, PREFIX);
        cache(&leasing, "ours").await;
        let lease_key = client.get("leases/ours").await.expect("get").kvs.remove(0);
        assert!(lease_key.value.is_empty() && lease_key.lease != 0, "{lease_key:?}");
        client.put("leases/ours", "REVOKE").ignore_lease().await.expect("put");
        wait_for_keys(&client, PREFIX, 0).await;
        assert_eq!(cached(&leasing, "ours"), None);

        // A deletion of the lease key itself needs the holder's consent, too.
        let session = client.lease_grant(6000).await.expect("a lease").id;
        for delete in
            [Delete::new("theirs"), Delete::new("t").from_key(), Delete::new("l").prefix()]
        {
            client.put("leases/theirs", "").lease(session).await.expect("put");
            let mut watcher = client.watch("leases/theirs").await.expect("a watcher");
            let holder = async {
                let events = watcher.next().await.expect("an event").expect("no error").events;
                assert_eq!(events[0].kv().value, "REVOKE");
                assert_eq!(lease_of(&client, "theirs").await, session);
                client.delete("leases/theirs").await.expect("delete");
            };
            tokio::join!(leasing.execute(delete.into()), holder).0.expect("delete");
        }
    });
}

#[test]
fn a_session_that_ends_takes_its_values_along() {
    with_member(async |client| {
        let leasing = Leasing::new(&client, PREFIX);
        cache(&leasing, "k").await;
        let session = lease_of(&client, "k").await;
        client.lease_revoke(session).await.expect("revoke");
        eventually_async("the value to be dropped", async || cached(&leasing, "k").is_none()).await;
        client.put("k", "new").await.expect("put");
        assert_is_current(&leasing, &client, "k").await;
        cache(&leasing, "k").await;
        assert_ne!(lease_of(&client, "k").await, session);
    });
}

#[test]
fn a_write_waits_for_a_holder_that_has_missed_the_request_through_a_compaction() {
    with_proxy(async |proxy, distant, client| {
        let holder = Leasing::new(&distant, PREFIX);
        let writer = Leasing::new(&client, PREFIX);
        client.put("k", "old").await.expect("put");
        cache(&holder, "k").await;
        proxy.drop_responses(true);
        let mut watcher = client.watch("leases/k").await.expect("a watcher");
        let compaction = async {
            watcher.next().await.expect("an event").expect("no error");
            client.put("other", "1").await.expect("put");
            let revision = client.put("other", "2").await.expect("put").header().revision;
            client.compact(revision, true).await.expect("compact");
            assert_eq!(count(&client, "k").await, 1);
            proxy.cut();
            proxy.drop_responses(false);
        };
        tokio::join!(writer.delete("k").prefix().into_future(), compaction).0.expect("delete");
        assert_eq!(cached(&holder, "k"), None);
        cache(&holder, "k").await;
        assert_is_current(&holder, &client, "k").await;
    });
}

#[test]
fn closing_and_dropping_release_all_leases() {
    with_member(async |client| {
        let leasing = Leasing::new(&client, PREFIX);
        cache(&leasing, "k").await;
        let session = lease_of(&client, "k").await;
        drop(leasing);
        let mut ttl = 60;
        eventually_async("the session to be revoked", async || {
            let left = client.lease_time_to_live(session, false).await.expect("a TTL").ttl;
            assert!(left >= 0 || ttl > 1, "the session has expired instead");
            ttl = left;
            left < 0
        })
        .await;

        let leasing = Leasing::new(&client, PREFIX);
        cache(&leasing, "k").await;
        let (read, closed) =
            tokio::join!(leasing.get("new").into_future(), leasing.clone().close());
        read.and(closed).expect("a read during the close");
        assert_eq!(count(&client, PREFIX).await, 0);
        client.put("k", "v").await.expect("put");
        assert_is_current(&leasing, &client, "k").await;
        assert_eq!(count(&client, PREFIX).await, 0);
    });
}

#[test]
fn a_full_cluster_still_serves_reads_and_deletions() {
    with_member(async |client| {
        let member_id = client.put("k", "v").await.expect("put").header().member_id;
        let early = Leasing::new(&client, PREFIX);
        cache(&early, "cached").await;
        let alarm = AlarmMember { member_id, alarm: AlarmType::Nospace.into() };
        client.alarm_activate(alarm).await.expect("an alarm");
        let late = Leasing::new(&client, PREFIX);
        for leasing in [&early, &late] {
            assert_is_current(leasing, &client, "k").await;
            assert!(leasing.put("k", "w").await.is_err_and(|error| error.is(EtcdError::NoSpace)));
        }
        assert_eq!(late.delete("k").await.expect("delete").deleted, 1);
    });
}

#[test]
fn a_range_with_many_leases_is_deleted() {
    with_member(async |client| {
        let leasing = Leasing::new(&client, PREFIX);
        cache(&leasing, "k").await;
        let keys: Vec<String> = (0..200).map(|number| format!("k{number}")).collect();
        let reads = keys.iter().map(|key| leasing.get(key.as_str()).into_future());
        futures_util::future::try_join_all(reads).await.expect("get");
        assert_eq!(count(&client, PREFIX).await, 201);
        let txn = leasing.txn().then(Delete::new("k").prefix()).then(Get::new(PREFIX).prefix());
        let leases = txn.await.expect("txn").responses.remove(1).try_into();
        assert!(matches!(leases, Ok(OpResponse::Get(leases)) if leases.count == 0));
    });
}
