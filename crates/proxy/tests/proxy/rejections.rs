//! A member's rejection reaches the client unchanged, and the RPC is not retried.

use api::service::Rpc;
use bytes::Bytes;
use client::relay::{Relay, Retry};
use client::{Client, EtcdError};
use server::{Config, Member, Url};
use testkit::Port;
use tokio::task::spawn_blocking;

use crate::security::{add_users, with_token};
use crate::support::{
    Link, Result, Setup, WatchStream, connect, eventually, proxy, run, run_with, started, watch_of,
};

/// A request of any of the methods below, for the key or name `k`.
const REQUEST: Bytes = Bytes::from_static(b"\x0a\x01k");

/// The status of a unary call, or how a stream ends.
async fn outcome(client: &Client, token: Option<&str>, rpc: Rpc) -> Result<String> {
    let relay = Relay::new(client, token.map(Into::into), false);
    Ok(match rpc {
        Rpc::ElectionObserve => match relay.stream(rpc, [REQUEST]).await {
            Ok(mut stream) => format!("{:?}", stream.next().await),
            Err(status) => status.to_string(),
        },
        _ => {
            relay.unary(rpc, Retry::IfUnsent, REQUEST).await.err().ok_or("a response")?.to_string()
        }
    })
}

#[test]
fn a_rejected_call_reaches_the_member_once() {
    let with_jwt = |config: &mut Config| {
        let key = config.data_dir.join("secret");
        std::fs::create_dir_all(&config.data_dir).expect("a folder");
        std::fs::write(&key, [b's'; 48]).expect("written");
        config.auth_token = format!("jwt,sign-method=HS256,priv-key={}", key.display());
    };
    run_with(with_jwt, async |setup| {
        let [outdated, ..] = add_users(&setup.direct_client).await?;
        with_token(&setup.member, &outdated).await?.role_add("another").await?;
        let denied = setup.direct_client.authenticate("bob", "password").await?.token;
        for flags in [&[][..], &["--namespace=n/"]] {
            let (_, client) = proxy(&setup.member, flags).await?;
            for token in [Some(&*outdated), Some(&denied), Some("invalid"), None] {
                for rpc in [Rpc::KvPut, Rpc::KvRange, Rpc::ElectionLeader, Rpc::ElectionObserve] {
                    let expected = outcome(&setup.direct_client, token, rpc).await?;
                    let before = started(setup, rpc.method().name).await?;
                    assert_eq!(outcome(&client, token, rpc).await?, expected, "{rpc:?}");
                    assert_eq!(started(setup, rpc.method().name).await?, before + 1, "{rpc:?}");
                }
            }
        }
        Ok(())
    });
}

#[test]
fn a_write_whose_response_is_lost_is_not_sent_to_another_endpoint() {
    run(async |setup| {
        for rpc in [Rpc::KvPut, Rpc::LeaseGrant, Rpc::LeaseRevoke] {
            let first = Link::new(&setup.member, true).await?;
            let second = Link::new(&setup.member, false).await?;
            let (_, client) = proxy(&format!("{},{}", first.address, second.address), &[]).await?;
            client.get("connected").await?;
            first.pause_responses();
            let request = if rpc == Rpc::KvPut { REQUEST } else { Bytes::from_static(b"\x08\x7f") };
            let relay = Relay::new(&client, None, false);
            let fail_over = async {
                eventually("the write at the member", async || {
                    Ok(started(setup, rpc.method().name).await? > 0)
                })
                .await?;
                first.set_up(false);
                second.set_up(true);
                Result::Ok(())
            };
            let (result, failed_over) =
                tokio::join!(relay.unary(rpc, Retry::IfUnsent, request), fail_over);
            failed_over?;
            assert_eq!(
                result.map_err(|status| status.code),
                Err(api::Code::Unavailable),
                "{rpc:?}"
            );
            assert_eq!(started(setup, rpc.method().name).await?, 1, "{rpc:?}");
        }
        Ok(())
    });
}

#[test]
fn an_observer_continues_at_another_endpoint() {
    run(async |setup| {
        let links = [Link::new(&setup.member, true).await?, Link::new(&setup.member, false).await?];
        let (_, client) = proxy(&format!("{},{}", links[0].address, links[1].address), &[]).await?;
        setup.direct_client.put("k/1", "first").await?;
        let mut stream =
            Relay::new(&client, None, false).stream(Rpc::ElectionObserve, [REQUEST]).await?;
        stream.next().await?;
        links[0].set_up(false);
        links[1].set_up(true);
        setup.direct_client.put("k/1", "second").await?;
        let response = stream.next().await?.ok_or("the stream has ended")?;
        assert!(response.ends_with(b"second"), "{response:?}");
        Ok(())
    });
}

#[test]
fn leasing_passes_on_that_a_session_is_rejected() {
    run(async |setup| {
        add_users(&setup.direct_client).await?;
        let leasing = client::leasing::Leasing::new(&setup.direct_client, "l/");
        assert!(leasing.put("k", "v").await.is_err_and(|error| error.is(EtcdError::UserEmpty)));
        Ok(())
    });
}

async fn start_learner(setup: &Setup, port: &Port) -> Result<Member> {
    let url = format!("http://{}", port.address());
    let members = setup.direct_client.member_add_as_learner([url.clone()]).await?.members;
    let voter = members.iter().find(|member| !member.is_learner).ok_or("a voter")?;
    let config = Config {
        name: "learner".into(),
        data_dir: setup.dir.join("learner"),
        listen_client_urls: vec![Url::parse("http://127.0.0.1:0")?],
        listen_peer_urls: vec![Url::parse(&url)?],
        advertise_peer_urls: vec![Url::parse(&url)?],
        initial_cluster: format!("learner={url},{}={}", voter.name, voter.peer_urls[0]),
        initial_cluster_existing: true,
        unsafe_no_fsync: true,
        front_door_threads: 1,
        ..Config::default()
    };
    Ok(spawn_blocking(move || Member::start(&config).expect("a learner")).await?)
}

#[test]
fn streams_wait_for_a_voter_unless_a_learner_is_the_only_endpoint() {
    let learner_port = Port::reserve();
    run(async |setup| {
        let running = start_learner(setup, &learner_port).await?;
        let member = running.client_addresses()[0].clone();
        let learner =
            Setup { direct_client: connect(&member).await, member, dir: setup.dir.clone() };
        let voter = Link::new(&setup.member, false).await?;
        let (_, client) = proxy(&format!("{},{}", voter.address, learner.member), &[]).await?;
        let send_keep_alive = async |client| {
            let relay = Relay::new(client, None, false);
            relay.stream(Rpc::LeaseKeepAlive, [Bytes::from_static(b"\x08\x01")]).await?.next().await
        };
        let return_voter = async {
            eventually("keep-alives at the learner", async || {
                Ok(started(&learner, "LeaseKeepAlive").await? > 10)
            })
            .await?;
            voter.set_up(true);
            Result::Ok(())
        };
        let keep_alive_request =
            async { Ok(send_keep_alive(&client).await.map_err(|status| status.to_string())?) };
        tokio::try_join!(keep_alive_request, return_voter)?;

        let (mut watch, _) = WatchStream::open(&client, None, watch_of("k", 2)).await?;
        setup.direct_client.put("k", "first").await?;
        watch.expect([2]).await?;
        let before = started(&learner, "Watch").await?;
        voter.set_up(false);
        eventually("watches at the learner", async || {
            Ok(started(&learner, "Watch").await? > before + 10)
        })
        .await?;
        voter.set_up(true);
        setup.direct_client.put("k", "second").await?;
        watch.expect([3]).await?;

        let (_, alone) = proxy(&learner.member, &[]).await?;
        assert_eq!(send_keep_alive(&alone).await, Err(api::Error::NotSupportedForLearner.into()));
        spawn_blocking(move || running.stop()).await?;
        Ok(())
    });
}
