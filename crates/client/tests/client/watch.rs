//! Watches.

use client::{Client, Error, EtcdError, EventType, Watcher};
use testkit::in_time;

use crate::support::{FaultProxy, with_member, with_proxy};

/// Returns the next events, as text.
async fn events(watcher: &mut Watcher) -> String {
    let response = watcher.next().await.expect("a response").expect("events");
    let text = response.events.iter().map(|event| {
        let kv = event.kv.as_ref().expect("a key");
        let key = String::from_utf8_lossy(&kv.key);
        let before = event.prev_kv.as_ref().map_or_else(String::new, |kv| {
            format!("<{}={}", String::from_utf8_lossy(&kv.key), String::from_utf8_lossy(&kv.value))
        });
        match event.r#type() {
            EventType::Put => format!("{key}={}{before}", String::from_utf8_lossy(&kv.value)),
            EventType::Delete => format!("{key}!{before}"),
        }
    });
    text.collect::<Vec<_>>().join(" ")
}

#[test]
fn watchers_get_what_they_requested() {
    with_member(async |client| {
        client.put("a", "0").await.expect("put");
        let mut one = client.watch("a").prev_kv().await.expect("a watcher");
        let mut past = client.watch("a").start_revision(1).await.expect("a watcher");
        let mut prefix = client.watch("b/").prefix().no_delete().await.expect("a watcher");
        let mut behind = client.watch("b").from_key().no_put().await.expect("a watcher");
        let inside = client.with_namespace("b/");
        let error = inside.watch("").await.map(drop).expect_err("no key");
        assert!(error.is(EtcdError::EmptyKey));
        let mut named = inside.watch("1").range("2").prev_kv().await.expect("a watcher");
        let mut created = client.watch("a").created_notify().await.expect("a watcher");
        let response = created.next().await.expect("a response").expect("created");
        assert!(response.created && !response.is_progress_notify());
        client.put("a", "1").await.expect("put");
        assert_eq!(events(&mut one).await, "a=1<a=0");
        assert_eq!(events(&mut created).await, "a=1");
        let mut received = events(&mut past).await;
        if received == "a=0" {
            received = format!("a=0 {}", events(&mut past).await);
        }
        assert_eq!(received, "a=0 a=1");
        // Each event is read before the next write, because a response may have several.
        client.put("b/1", "x").await.expect("put");
        assert_eq!(events(&mut prefix).await, "b/1=x");
        assert_eq!(events(&mut named).await, "1=x");
        client.delete("b/1").await.expect("delete");
        assert_eq!(events(&mut behind).await, "b/1!");
        assert_eq!(events(&mut named).await, "1!<1=x");
        client.put("b/2", "y").await.expect("put");
        assert_eq!(events(&mut prefix).await, "b/2=y");
    });
}

/// Puts keys, and cuts the connection again and again meanwhile.
async fn put_and_cut(direct: &Client, proxy: &FaultProxy, count: usize) {
    for number in 0..count {
        direct.put(format!("k{}", number % 7), number.to_string()).await.expect("put");
        if number % 20 == 5 {
            proxy.cut();
        }
    }
}

#[test]
fn nothing_is_lost_or_repeated_when_connections_break() {
    with_proxy(async |proxy, client, direct| {
        const PUTS: usize = 400;
        let mut watchers = Vec::new();
        for _ in 0..3 {
            watchers.push(client.watch("k").prefix().fragment().await.expect("a watcher"));
        }
        // A watcher without events must not go back to the revision at which it was created.
        let mut idle = client.watch("end").await.expect("a watcher");
        put_and_cut(&direct, &proxy, PUTS).await;
        direct.put("end", "").await.expect("put");
        for watcher in &mut watchers {
            let mut received = Vec::new();
            while received.len() < PUTS {
                let response = watcher.next().await.expect("a response").expect("events");
                received.extend(response.events.into_iter().map(|event| event.kv.expect("a key")));
            }
            let values: Vec<usize> = received
                .iter()
                .map(|kv| String::from_utf8_lossy(&kv.value).parse().expect("a number"))
                .collect();
            assert!(values.iter().copied().eq(0..PUTS), "{values:?}");
        }
        assert_eq!(events(&mut idle).await, "end=");
    });
}

#[test]
fn compacted_revisions_cannot_be_watched() {
    with_member(async |client| {
        for _ in 0..4 {
            client.put("k", "v").await.expect("put");
        }
        client.compact(4, true).await.expect("compact");
        let mut watcher = client.watch("k").start_revision(2).await.expect("a watcher");
        match watcher.next().await.expect("an end") {
            Err(error @ Error::Compacted { revision: 4 }) => {
                assert!(error.is(EtcdError::Compacted))
            }
            other => panic!("{other:?}"),
        }
        assert!(watcher.next().await.is_none());
        let empty = client.watch("b").range("a").await.map(drop).expect_err("no such range");
        assert_eq!(empty.to_string(), "etcdserver: watch canceled: mvcc: watcher range is empty");
    });
}

#[test]
fn progress_is_reported_when_it_is_requested() {
    with_member(async |client| {
        let mut watcher = client.watch("k").await.expect("a watcher");
        let header = client.put("other", "v").await.expect("put").header.expect("a header");
        client.request_progress();
        let response = in_time("a progress response", watcher.next()).await;
        let response = response.expect("a response").expect("progress");
        assert!(response.is_progress_notify());
        assert!(response.header.revision >= header.revision, "{response:?}");
    });
}

#[test]
fn an_unread_watcher_blocks_no_others_and_loses_no_events() {
    with_member(async |client| {
        const PUTS: usize = 24;
        let mut slow = client.watch("k").prefix().fragment().await.expect("a watcher");
        let mut fast_watcher = client.watch("k").prefix().await.expect("a watcher");
        let mut last = 0;
        // This is more than may wait in the queue of a watcher.
        for number in 0..PUTS {
            let put = client.put(format!("k{number}"), vec![0; 1 << 20]).await.expect("put");
            last = put.header.expect("a header").revision;
            fast_watcher.next().await.expect("a response").expect("events");
        }
        let mut revisions = Vec::new();
        while revisions.last() != Some(&last) {
            let response = slow.next().await.expect("a response").expect("events");
            revisions.extend(
                response.events.iter().map(|event| event.kv.as_ref().expect("a key").mod_revision),
            );
        }
        assert!(revisions.iter().copied().eq(last + 1 - PUTS as i64..=last), "{revisions:?}");
    });
}
