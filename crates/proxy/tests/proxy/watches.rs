//! Shared watches. A new member is at revision 1, so its first write has revision 2.

use std::collections::BTreeSet;
use std::time::Duration;

use api::etcdserverpb::watch_create_request::FilterType;
use api::etcdserverpb::watch_request::RequestUnion::{
    CancelRequest, CreateRequest, ProgressRequest,
};
use api::etcdserverpb::{WatchCancelRequest, WatchCreateRequest, WatchProgressRequest};

use crate::support::{Link, WatchStream, connect, metric, proxy, run, run_with, watch_of};

#[test]
fn ten_thousand_watchers_cost_the_member_one_watch() {
    run(async |setup| {
        let (address, _) = proxy(&setup.member, &[]).await?;
        let mut streams = Vec::new();
        for _ in 0..10 {
            let (mut stream, _) =
                WatchStream::open(&connect(&address).await, None, watch_of("k", 0)).await?;
            (1..1000).for_each(|_| stream.send(CreateRequest(watch_of("k", 0))));
            for _ in 1..1000 {
                assert!(stream.next().await?.created);
            }
            streams.push(stream);
        }
        setup.direct_client.put("k", "v").await?;
        for stream in &mut streams {
            let mut ids = BTreeSet::new();
            while ids.len() < 1000 {
                let response = stream.next().await?;
                assert!(response.events.len() == 1 && ids.insert(response.watch_id));
            }
        }
        let name = "etcd_grpc_proxy_watchers_coalescing_total";
        assert_eq!(metric(&address, "/proxy/metrics", name).await?, 9999.0);
        setup.expect_watches(1).await?;
        drop(streams);
        setup.expect_watches(0).await
    });
}

#[test]
fn watchers_from_any_revision_get_each_event_once_while_endpoints_fail() {
    run(async |setup| {
        let links = [Link::new(&setup.member, true).await?, Link::new(&setup.member, false).await?];
        let (_, client) = proxy(&format!("{},{}", links[0].address, links[1].address), &[]).await?;
        let mut streams = Vec::new();
        for (round, start) in [30, 0, 12, 2].into_iter().enumerate() {
            let (stream, created) = WatchStream::open(&client, None, watch_of("k", start)).await?;
            let now = created.header.unwrap_or_default().revision;
            streams.push((stream, if start == 0 { now + 1 } else { start }));
            for put in 0..20 {
                links[round % 2].set_up(put < 10);
                links[(round + 1) % 2].set_up(put > 15);
                setup.direct_client.put("k", "v").await?;
            }
        }
        for (stream, start) in &mut streams {
            stream.expect(*start..=81).await?;
        }
        setup.expect_watches(1).await?;
        setup.direct_client.put("k", "last").await?;
        for (stream, _) in &mut streams {
            stream.expect([82]).await?;
        }
        Ok(())
    });
}

#[test]
fn a_client_that_does_not_read_blocks_no_other_and_loses_nothing() {
    run(async |setup| {
        let (address, client) = proxy(&setup.member, &[]).await?;
        let (mut stalled, _) =
            WatchStream::open(&connect(&address).await, None, watch_of("k", 0)).await?;
        let (mut reading, _) = WatchStream::open(&client, None, watch_of("k", 0)).await?;
        for first in (2..1502).step_by(50) {
            let put = |_| tokio::spawn(client.put("k", vec![0; 20_000]).into_future());
            for put in (0..50).map(put).collect::<Vec<_>>() {
                put.await.expect("a task")?;
            }
            reading.expect(first..first + 50).await?;
        }
        // With the last reader gone, the proxy stops taking events from the member.
        drop(reading);
        for _ in 1502..=1510 {
            client.put("k", vec![0; 20_000]).await?;
        }
        setup.expect_watches(0).await?;
        stalled.expect(2..=1510).await?;
        setup.expect_watches(1).await
    });
}

#[test]
fn a_client_that_pauses_survives_a_compaction() {
    run(async |setup| {
        let (address, client) = proxy(&setup.member, &[]).await?;
        let (mut paused, _) =
            WatchStream::open(&connect(&address).await, None, watch_of("k", 0)).await?;
        let (mut reading, _) = WatchStream::open(&client, None, watch_of("k", 0)).await?;
        for revision in 2..=50 {
            client.put("k", vec![0; 400_000]).await?;
            reading.expect([revision]).await?;
        }
        client.compact(50, true).await?;
        paused.expect(2..=50).await
    });
}

#[test]
fn only_watchers_before_a_compaction_are_cancelled() {
    run(async |setup| {
        let (_, client) = proxy(&setup.member, &[]).await?;
        for _ in 2..=5 {
            client.put("k", "v").await?;
        }
        client.compact(4, true).await?;
        let (mut compacted_watch, _) = WatchStream::open(&client, None, watch_of("k", 3)).await?;
        let (mut exact, _) = WatchStream::open(&client, None, watch_of("k", 4)).await?;
        let end = compacted_watch.next().await?;
        assert_eq!((end.canceled, end.compact_revision), (true, 4));
        exact.expect(4..=5).await
    });
}

#[test]
fn a_compacted_watcher_keeps_its_id_until_it_is_cancelled() {
    run(async |setup| {
        let (_, proxied) = proxy(&setup.member, &[]).await?;
        for _ in 2..=4 {
            proxied.put("k", "v").await?;
        }
        proxied.compact(4, true).await?;
        for client in [&setup.direct_client, &proxied] {
            let with_id = |start| WatchCreateRequest { watch_id: 1, ..watch_of("k", start) };
            let (mut stream, _) = WatchStream::open(client, None, with_id(2)).await?;
            assert_eq!(stream.next().await?.compact_revision, 4);
            for (request, expected) in [
                (CreateRequest(with_id(0)), (-1, true, true)),
                (CreateRequest(watch_of("k", 0)), (0, true, false)),
                (CreateRequest(watch_of("k", 0)), (2, true, false)),
                (CancelRequest(WatchCancelRequest { watch_id: 1 }), (1, false, true)),
                (CreateRequest(with_id(0)), (1, true, false)),
            ] {
                stream.send(request);
                let response = stream.next().await?;
                assert_eq!((response.watch_id, response.created, response.canceled), expected);
            }
        }
        Ok(())
    });
}

#[test]
fn a_later_request_does_not_take_away_the_response_to_a_progress_request() {
    run(async |setup| {
        let (_, client) = proxy(&setup.member, &[]).await?;
        client.put("k", "v").await?;
        let cancel = CancelRequest(WatchCancelRequest { watch_id: 0 });
        let from_next_revision = CreateRequest(watch_of("k", 3));
        for later in [
            vec![cancel.clone()],
            vec![from_next_revision.clone()],
            vec![cancel, from_next_revision],
        ] {
            let (mut stream, _) = WatchStream::open(&client, None, watch_of("k", 0)).await?;
            stream.send(ProgressRequest(WatchProgressRequest {}));
            later.into_iter().for_each(|request| stream.send(request));
            let mut response = stream.next().await?;
            while response.watch_id != -1 {
                response = stream.next().await?;
            }
            assert_eq!(response.header.unwrap_or_default().revision, 2);
        }
        Ok(())
    });
}

#[test]
fn watchers_of_one_broadcast_keep_their_own_options() {
    run(async |setup| {
        let (_, client) = proxy(&setup.member, &[]).await?;
        let all = WatchCreateRequest { range_end: "z".into(), ..watch_of("a", 0) };
        let filters = vec![FilterType::Noput.into()];
        let special = WatchCreateRequest {
            filters,
            prev_kv: true,
            fragment: true,
            watch_id: 7,
            ..all.clone()
        };
        let (mut unfiltered, _) = WatchStream::open(&client, None, all).await?;
        let (mut deletions, _) = WatchStream::open(&client, None, special.clone()).await?;
        client.put("a", vec![0; 1 << 20]).await?;
        client.put("b", vec![0; 1 << 20]).await?;
        unfiltered.expect(2..=3).await?;
        client.delete("a").from_key().await?;
        let events = unfiltered.next().await?.events;
        assert!(events.len() == 2 && events.iter().all(|event| event.prev_kv.is_none()));
        for is_fragment in [true, false] {
            let part = deletions.next().await?;
            assert_eq!((part.watch_id, part.fragment, part.events.len()), (7, is_fragment, 1));
            assert!(part.events[0].prev_kv.is_some());
        }
        let empty = WatchCreateRequest { range_end: "a".into(), ..watch_of("b", 0) };
        for (invalid, reason) in
            [(special, "duplicate"), (empty, "empty"), (watch_of("a", -1), "compacted")]
        {
            deletions.send(CreateRequest(invalid));
            assert!(deletions.next().await?.cancel_reason.contains(reason));
        }
        deletions.send(CancelRequest(WatchCancelRequest { watch_id: 7 }));
        assert!(deletions.next().await?.canceled);
        Ok(())
    });
}

#[test]
fn a_progress_response_follows_all_earlier_events() {
    run(async |setup| {
        let (_, client) = proxy(&setup.member, &[]).await?;
        let (mut stream, _) = WatchStream::open(&client, None, watch_of("idle", 0)).await?;
        client.put("k", "v").await?;
        client.put("unwatched", "v").await?;
        stream.send(CreateRequest(watch_of("k", 1)));
        stream.send(ProgressRequest(WatchProgressRequest {}));
        let mut events = 0;
        let progress = loop {
            match stream.next().await? {
                response if response.watch_id == -1 => break response,
                response => events += response.events.len(),
            }
        };
        assert_eq!((events, progress.header.unwrap_or_default().revision), (1, 3));
        client.put("k", "v").await?;
        stream.expect([4]).await
    });
}

#[test]
fn periodic_notifications_go_to_the_watchers_that_requested_them() {
    let short_interval = |config: &mut server::Config| {
        config.watch_progress_notify_interval = Duration::from_millis(100)
    };
    run_with(short_interval, async |setup| {
        let (_, client) = proxy(&setup.member, &[]).await?;
        let (mut stream, _) = WatchStream::open(&client, None, watch_of("k", 0)).await?;
        stream
            .send(CreateRequest(WatchCreateRequest { progress_notify: true, ..watch_of("k", 0) }));
        for is_created in [true, false, false] {
            let response = stream.next().await?;
            assert_eq!((response.watch_id, response.created), (1, is_created));
        }
        Ok(())
    });
}

/// The member's own interval of ten minutes begins again with each failover.
#[test]
fn frequent_failovers_do_not_suppress_progress_notifications() {
    run(async |setup| {
        let link = Link::new(&setup.member, true).await?;
        let (_, client) = proxy(&link.address, &[]).await?;
        let create = WatchCreateRequest { progress_notify: true, ..watch_of("k", 0) };
        let (mut stream, _) = WatchStream::open(&client, None, create).await?;
        for revision in 2..5 {
            setup.expect_watches(1).await?;
            link.set_up(false);
            setup.expect_watches(0).await?;
            setup.direct_client.put("other", "v").await?;
            link.set_up(true);
            let notification = stream.next().await?;
            assert!(notification.events.is_empty() && !notification.canceled);
            assert_eq!(notification.header.unwrap_or_default().revision, revision);
        }
        Ok(())
    });
}
