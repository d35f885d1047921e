//! Members that are on a high-latency link, lag behind, or have no quorum. A link that delays the
//! member's output simulates an arbitrary RTT.

use std::time::Duration;

use api::etcdserverpb::watch_request::RequestUnion::{
    CancelRequest, CreateRequest, ProgressRequest,
};
use api::etcdserverpb::{
    LeaseKeepAliveRequest, LeaseKeepAliveResponse, WatchCancelRequest, WatchCreateRequest,
    WatchProgressRequest,
};
use api::service::Rpc;
use bytes::Bytes;
use client::relay::{Relay, Retry};
use prost::Message as _;
use testkit::Port;
use tokio::task::JoinSet;

use crate::support::{
    Link, Result, Setup, WatchStream, eventually, method_count, proxy, run, run_with_lagging,
    watch_of,
};

/// How many requests of a method have reached the member.
async fn received(setup: &Setup, rpc: Rpc) -> Result<u64> {
    method_count(&setup.member, "/metrics", "grpc_server_msg_received_total", rpc.method().name)
        .await
}

async fn expect_received(setup: &Setup, rpc: Rpc, count: u64) -> Result {
    eventually(&format!("{count} requests of {rpc:?}"), async || {
        Ok(received(setup, rpc).await? >= count)
    })
    .await
}

#[test]
fn a_burst_of_calls_takes_one_round_trip() {
    let calls: [(Rpc, &'static [u8]); 5] = [
        (Rpc::KvRange, b"\x0a\x01a\x12\x01z"),
        (Rpc::KvPut, b"\x0a\x01k"),
        // The first transaction reads, and the second writes.
        (Rpc::KvTxn, b"\x12\x05\x0a\x03\x0a\x01k"),
        (Rpc::KvTxn, b"\x12\x05\x12\x03\x0a\x01k"),
        (Rpc::LeaseTimeToLive, b"\x08\x01"),
    ];
    run(async |setup| {
        let link = Link::new(&setup.member, true).await?;
        for flags in [&[][..], &["--namespace=n/"]] {
            let (_, client) = proxy(&link.address, flags).await?;
            client.get("k").await?;
            for (rpc, request) in calls {
                let before = received(setup, rpc).await?;
                link.pause_responses();
                let mut burst = JoinSet::new();
                for _ in 0..300 {
                    let relay = Relay::new(&client, None, false);
                    burst.spawn_local(async move {
                        relay.unary(rpc, Retry::IfUnsent, request.into()).await
                    });
                }
                expect_received(setup, rpc, before + 300).await?;
                link.resume_responses();
                assert_eq!(
                    burst.join_all().await.into_iter().find_map(|result| result.err()),
                    None
                );
            }
        }
        Ok(())
    });
}

#[test]
fn keep_alives_do_not_wait_for_the_responses_to_earlier_ones() {
    run(async |setup| {
        let link = Link::new(&setup.member, true).await?;
        let (_, client) = proxy(&link.address, &[]).await?;
        let keep_alive_request = |id| Bytes::from(LeaseKeepAliveRequest { id }.encode_to_vec());
        let mut stream = Relay::new(&client, None, false)
            .stream(Rpc::LeaseKeepAlive, [keep_alive_request(1)])
            .await?;
        link.pause_responses();
        (2..=5000).for_each(|id| stream.send(keep_alive_request(id)));
        expect_received(setup, Rpc::LeaseKeepAlive, 5000).await?;
        link.resume_responses();
        for id in 1..=5000 {
            let response = stream.next().await?.ok_or("the stream has ended")?;
            assert_eq!(LeaseKeepAliveResponse::decode(response)?.id, id);
        }
        Ok(())
    });
}

#[test]
fn watchers_that_are_requested_together_share_a_round_trip_and_keep_their_order() {
    run(async |setup| {
        let link = Link::new(&setup.member, true).await?;
        let (_, client) = proxy(&link.address, &[]).await?;
        let (mut stream, _) = WatchStream::open(&client, None, watch_of("k", 0)).await?;
        let before = received(setup, Rpc::KvRange).await?;
        link.pause_responses();
        for watch_id in (1..=50).rev() {
            let key = format!("k{watch_id}").into();
            stream.send(CreateRequest(WatchCreateRequest { key, watch_id, ..Default::default() }));
        }
        expect_received(setup, Rpc::KvRange, before + 50).await?;
        link.resume_responses();
        for watch_id in (1..=50).rev() {
            let response = stream.next().await?;
            assert_eq!((response.watch_id, response.created), (watch_id, true));
        }
        Ok(())
    });
}

#[test]
fn watchers_are_created_without_a_quorum() {
    let absent = Port::reserve();
    run(async |setup| {
        let (_, client) = proxy(&setup.member, &[]).await?;
        setup.direct_client.member_add([format!("http://{}", absent.address())]).await?;
        let before = received(setup, Rpc::KvRange).await?;
        let (mut stream, _) = WatchStream::open(&client, None, watch_of("k", 0)).await?;
        // clientv3 also creates watchers sequentially.
        for _ in 1..300 {
            stream.send(CreateRequest(watch_of("k", 0)));
            let response = stream.next().await?;
            assert!(response.created && !response.canceled, "{response:?}");
        }
        assert_eq!(received(setup, Rpc::KvRange).await?, before + 300, "no read is given up");
        Ok(())
    });
}

#[test]
fn a_watcher_starts_after_what_its_client_has_observed_unless_no_member_has_that() {
    // The second cluster also stands for a restored member.
    run_with_lagging(async |ahead, behind| {
        let links = [Link::new(&ahead.member, true).await?, Link::new(&behind.member, true).await?];
        let endpoints = format!("{},{}", links[0].address, links[1].address);
        let (_, client) = proxy(&endpoints, &[]).await?;
        for count in [0, 1] {
            eventually("a read at each member", async || Ok(client.get("k").await?.count == count))
                .await?;
        }
        for (is_up, revision) in [(true, 2), (true, 2), (true, 2), (false, 1)] {
            links[0].set_up(is_up);
            if !is_up {
                eventually("reads at the second member only", async || {
                    Ok(client.get("k").await?.count + client.get("k").await?.count == 0)
                })
                .await?;
            }
            let (_, created) = WatchStream::open(&client, None, watch_of("k", 0)).await?;
            assert_eq!(created.header.unwrap_or_default().revision, revision);
        }
        Ok(())
    });
}

#[test]
fn a_progress_request_gets_a_response_however_late_and_blocks_no_other_request() {
    run(async |setup| {
        let link = Link::new(&setup.member, true).await?;
        let (_, client) = proxy(&link.address, &[]).await?;
        let (mut stream, _) = WatchStream::open(&client, None, watch_of("k", 0)).await?;
        stream.send(CreateRequest(watch_of("k", 0)));
        let watch_id = stream.next().await?.watch_id;
        setup.expect_watches(1).await?;
        client.put("unwatched", "v").await?;
        let reads = received(setup, Rpc::KvRange).await?;
        let watch_requests = received(setup, Rpc::Watch).await?;

        // The first round trip brings the revision. The second, in which the broadcast requests
        // progress, takes half a minute.
        link.pause_responses();
        stream.send(ProgressRequest(WatchProgressRequest {}));
        expect_received(setup, Rpc::KvRange, reads + 1).await?;
        link.pause_responses();
        expect_received(setup, Rpc::Watch, watch_requests + 1).await?;
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(30)).await;
        tokio::time::resume();
        stream.send(CancelRequest(WatchCancelRequest { watch_id }));
        assert!(stream.next().await?.canceled);

        link.resume_responses();
        let progress = stream.next().await?;
        assert_eq!((progress.watch_id, progress.header.unwrap_or_default().revision), (-1, 2));
        Ok(())
    });
}
