//! Watchers during a network partition. Two single-member clusters simulate two members that cannot
//! reach each other.

use api::etcdserverpb::watch_request::RequestUnion::{CreateRequest, ProgressRequest};
use api::etcdserverpb::{WatchCreateRequest, WatchProgressRequest, WatchRequest};
use api::service::Rpc;
use client::Client;
use client::relay::{Relay, Stream};
use prost::Message as _;
use testkit::Port;

use crate::security::add_users;
use crate::support::{
    Link, Result, Setup, WatchStream, eventually, metric, proxy, run, run_with_lagging, started,
    watch_of,
};

/// Runs a test with two members, each of which has put `k` at revision 2.
fn run_with_two(test: impl AsyncFnOnce(&Setup, &Setup) -> Result + Send + 'static) {
    run_with_lagging(async |first, second| {
        second.direct_client.put("k", "v").await?;
        test(first, second).await
    });
}

/// Starts a proxy, and returns its client once it reaches both members.
async fn proxy_of_both(first: &Setup, second: &Setup) -> Result<Client> {
    let (_, client) = proxy(&format!("{},{}", first.member, second.member), &[]).await?;
    reach_both(&client, first, second).await?;
    Ok(client)
}

/// Waits until the client's proxy has sent a read to each member.
async fn reach_both(client: &Client, first: &Setup, second: &Setup) -> Result {
    eventually("a read at each member", async || {
        client.get("k").await?;
        Ok(started(first, "Range").await? > 0 && started(second, "Range").await? > 0)
    })
    .await
}

/// Adds a voter that never starts, and waits until the member has stepped down.
async fn lose_leader(setup: &Setup) -> Result<Port> {
    let absent = Port::reserve();
    setup.direct_client.member_add([format!("http://{}", absent.address())]).await?;
    let has_leader = || metric(&setup.member, "/metrics", "etcd_server_has_leader");
    eventually("the loss of the leader", async || Ok(has_leader().await? == 0.0)).await?;
    Ok(absent)
}

/// Creates a watcher of `k` that requires a leader.
async fn watch_with_leader(client: &Client) -> std::result::Result<Stream, api::Status> {
    let request = WatchRequest { request_union: Some(CreateRequest(watch_of("k", 0))) };
    let relay = Relay::new(client, None, true);
    let mut stream = relay.stream(Rpc::Watch, [request.encode_to_vec().into()]).await?;
    stream.next().await?;
    Ok(stream)
}

#[test]
fn without_a_leader_only_the_watchers_that_require_one_fail() {
    run(async |setup| {
        let (_, client) = proxy(&setup.member, &[]).await?;
        for _ in 2..=4 {
            setup.direct_client.put("k", "v").await?;
        }
        setup.direct_client.compact(3, true).await?;
        let (mut earlier, _) = WatchStream::open(&client, None, watch_of("k", 0)).await?;
        let mut leader_required_stream = watch_with_leader(&client).await?;
        let _absent = lose_leader(setup).await?;
        assert_eq!(leader_required_stream.next().await, Err(api::Error::NoLeader.into()));
        assert_eq!(watch_with_leader(&client).await.err(), Some(api::Error::NoLeader.into()));

        let (mut history, _) = WatchStream::open(&client, None, watch_of("k", 3)).await?;
        history.expect(3..=4).await?;
        let (mut compacted, _) = WatchStream::open(&client, None, watch_of("k", 2)).await?;
        assert_eq!(compacted.next().await?.compact_revision, 3);
        let (mut idle, _) = WatchStream::open(&client, None, watch_of("idle", 3)).await?;
        for stream in [&mut earlier, &mut idle] {
            stream.send(ProgressRequest(WatchProgressRequest {}));
            assert_eq!(stream.next().await?.header.unwrap_or_default().revision, 4);
        }
        Ok(())
    });
}

#[test]
fn watchers_leave_a_member_without_a_leader_for_one_that_has_one() {
    run_with_two(async |partitioned, healthy| {
        let link = Link::new(&healthy.member, false).await?;
        let (_, client) = proxy(&format!("{},{}", partitioned.member, link.address), &[]).await?;
        let _absent = lose_leader(partitioned).await?;
        let (mut stream, _) = WatchStream::open(&client, None, watch_of("k", 1)).await?;
        stream.expect([2]).await?;
        link.set_up(true);
        healthy.direct_client.put("k", "v").await?;
        stream.expect([3]).await?;

        let mut leader_required_stream = watch_with_leader(&client).await?;
        healthy.direct_client.put("k", "last").await?;
        assert!(
            leader_required_stream
                .next()
                .await?
                .is_some_and(|response| response.ends_with(b"last"))
        );
        stream.expect([4]).await
    });
}

#[test]
fn without_a_leader_the_history_comes_from_the_member_that_has_most() {
    run_with_two(async |behind, ahead| {
        let client = proxy_of_both(behind, ahead).await?;
        ahead.direct_client.put("k", "v").await?;
        let _absent = tokio::try_join!(lose_leader(behind), lose_leader(ahead))?;
        let mut streams = Vec::new();
        for end in ["l", "m", "n", "o"] {
            let create = WatchCreateRequest { range_end: end.into(), ..watch_of("k", 1) };
            streams.push(WatchStream::open(&client, None, create).await?.0);
        }
        for stream in &mut streams {
            stream.expect(2..=3).await?;
        }
        Ok(())
    });
}

#[test]
fn a_watcher_starts_after_writes_that_have_bypassed_the_proxy_and_a_member() {
    run_with_two(async |first, second| {
        let client = proxy_of_both(first, second).await?;
        // The member that lacks the last write has not yet noticed that it is cut off.
        for (revision, [ahead, behind]) in
            (3..).zip([[first, second], [first, second], [second, first], [second, first]])
        {
            ahead.direct_client.put("k", "v").await?;
            let (_, created) = WatchStream::open(&client, None, watch_of("k", 0)).await?;
            assert_eq!(created.header.unwrap_or_default().revision, revision);
            behind.direct_client.put("k", "v").await?;
        }
        Ok(())
    });
}

#[test]
fn a_member_without_a_leader_does_not_admit_a_watcher_that_the_others_reject() {
    run_with_two(async |partitioned, healthy| {
        let client = proxy_of_both(partitioned, healthy).await?;
        let _absent = lose_leader(partitioned).await?;
        add_users(&healthy.direct_client).await?;
        for _ in 0..4 {
            let (_, created) = WatchStream::open(&client, None, watch_of("k", 0)).await?;
            assert!(created.canceled, "{created:?}");
        }
        Ok(())
    });
}

#[test]
fn a_frozen_endpoint_delays_no_watcher_while_a_majority_responds() {
    run_with_two(async |healthy, frozen| {
        let other = Link::new(&healthy.member, true).await?;
        let link = Link::new(&frozen.member, true).await?;
        let endpoints = format!("{},{},{}", healthy.member, other.address, link.address);
        let (_, client) = proxy(&endpoints, &[]).await?;
        reach_both(&client, healthy, frozen).await?;
        let before = started(frozen, "Range").await?;
        link.pause_responses();
        // If each watcher waited two seconds for the frozen endpoint, this would count as hanging.
        let watchers = async {
            for revision in 3..100 {
                healthy.direct_client.put("k", "v").await?;
                let (_, created) = WatchStream::open(&client, None, watch_of("k", 0)).await?;
                assert_eq!(created.header.unwrap_or_default().revision, revision);
            }
            Result::Ok(())
        };
        testkit::in_time("all watchers", Box::pin(watchers)).await?;
        eventually("a read at the frozen member", async || {
            Ok(started(frozen, "Range").await? > before)
        })
        .await
    });
}

#[test]
fn a_watcher_starts_although_half_of_the_endpoints_are_frozen() {
    run_with_two(async |healthy, frozen| {
        let link = Link::new(&frozen.member, true).await?;
        let (_, client) = proxy(&format!("{},{}", healthy.member, link.address), &[]).await?;
        reach_both(&client, healthy, frozen).await?;
        link.pause_responses();
        healthy.direct_client.put("k", "v").await?;
        let (_, created) = WatchStream::open(&client, None, watch_of("k", 0)).await?;
        assert_eq!(created.header.unwrap_or_default().revision, 3);
        Ok(())
    });
}
