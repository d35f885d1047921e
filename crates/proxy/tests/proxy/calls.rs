//! RPCs other than Watch, the HTTP endpoints, and the flags.

use api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use api::service::Rpc;
use api::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderRequest, LeaderResponse, ProclaimRequest,
    ResignRequest,
};
use bytes::Bytes;
use client::relay::{Relay, Retry};
use client::{Code, EtcdError, Put};
use prost::Message as _;

use crate::support::{Link, eventually, http_get, metric, proxy, run, run_with_lagging};

#[test]
fn the_cache_serves_serializable_reads_until_the_key_changes() {
    run(async |setup| {
        let (address, client) = proxy(&setup.member, &[]).await?;
        let read = || client.get("k").serializable();
        client.put("k", "1").await?;
        eventually("a cache hit", async || {
            assert_eq!(read().await?.kvs[0].value, "1");
            Ok(metric(&address, "/proxy/metrics", "etcd_grpc_proxy_cache_hits_total").await? > 0.0)
        })
        .await?;
        let lease = client.lease_grant(600).await?.id;
        client.txn().then(Put::new("k", "2").lease(lease)).await?;
        assert_eq!(read().await?.kvs[0].value, "2");
        client.lease_revoke(lease).await?;
        assert_eq!(read().await?.count, 0);
        setup.direct_client.put("k", "3").await?;
        assert_eq!(client.get("k").await?.kvs[0].value, "3");
        setup.direct_client.put("k", "4").await?;
        eventually("the end of the cached value", async || Ok(read().await?.kvs[0].value == "4"))
            .await
    });
}

#[test]
fn a_namespace_hides_all_other_keys() {
    run(async |setup| {
        let (_, client) = proxy(&setup.member, &["--namespace=app/"]).await?;
        let mut watcher = client.watch("").prefix().await?;
        let lease = client.lease_grant(600).await?.id;
        setup.direct_client.put("other", "v").lease(lease).await?;
        client.put("k", "v").lease(lease).await?;
        assert_eq!(setup.direct_client.get("app/k").await?.count, 1);
        let all = client.get("").prefix().await?.kvs;
        assert!(all.len() == 1 && all[0].key == "k");
        assert_eq!(watcher.next().await.ok_or("no event")??.events[0].kv.as_ref(), all.first());
        assert_eq!(client.lease_time_to_live(lease, true).await?.keys, ["k"]);
        assert_eq!(client.delete("").prefix().await?.deleted, 1);
        assert!(client.lease_revoke(lease).await.is_err());
        assert_eq!(setup.direct_client.delete("other").await?.deleted, 1);
        client.lease_revoke(lease).await?;

        let relay = Relay::new(&client, None, false);
        let snapshot =
            async { relay.download(Rpc::MaintenanceSnapshot, Bytes::new()).await?.next().await };
        assert!(snapshot.await.is_err_and(|status| status.code == Code::PermissionDenied));
        Ok(())
    });
}

#[test]
fn locks_and_elections_stay_within_the_namespace() {
    run(async |setup| {
        let (_, client) = proxy(&setup.member, &["--namespace=app/"]).await?;
        let direct = &setup.direct_client;
        let lease = client.lease_grant(600).await?.id;
        let foreign = direct.lock("n", lease).await?.key;
        assert_eq!(client.lock("n", lease).await?.key, foreign);
        assert_eq!(direct.get("app/n/").prefix().await?.count, 1);
        client.unlock(foreign.clone()).await?;

        let relay = Relay::new(&client, None, false);
        let call =
            async |rpc, request: Vec<u8>| relay.unary(rpc, Retry::IfUnsent, request.into()).await;
        let query = LeaderRequest { name: "n".into() }.encode_to_vec();
        assert!(call(Rpc::ElectionLeader, query.clone()).await.is_err());
        let campaign = CampaignRequest { name: "n".into(), lease, value: "1".into() };
        let won = call(Rpc::ElectionCampaign, campaign.encode_to_vec()).await?;
        let leader = CampaignResponse::decode(won)?.leader;
        assert!(leader.as_ref().is_some_and(|leader| leader.name == "n" && leader.key == foreign));
        let proclaim = ProclaimRequest { leader: leader.clone(), value: "2".into() };
        call(Rpc::ElectionProclaim, proclaim.encode_to_vec()).await?;
        let mut observer = relay.stream(Rpc::ElectionObserve, [Bytes::from(query.clone())]).await?;
        let observed = observer.next().await?.ok_or("the stream has ended")?;
        for response in [call(Rpc::ElectionLeader, query).await?, observed] {
            let kv = LeaderResponse::decode(response)?.kv;
            assert!(kv.is_some_and(|kv| kv.key == foreign && kv.value == "2"));
        }
        call(Rpc::ElectionResign, ResignRequest { leader }.encode_to_vec()).await?;

        let remaining = direct.get("").prefix().await?.kvs;
        assert!(matches!(&remaining[..], [kv] if kv.key == foreign && kv.version == 1));
        Ok(())
    });
}

#[test]
fn reads_and_keep_alives_continue_at_another_endpoint() {
    run(async |setup| {
        let links = [Link::new(&setup.member, true).await?, Link::new(&setup.member, false).await?];
        let (_, client) = proxy(&format!("{},{}", links[0].address, links[1].address), &[]).await?;
        let id = client.lease_grant(600).await?.id;
        let request = Bytes::from(LeaseKeepAliveRequest { id }.encode_to_vec());
        let relay = Relay::new(&client, None, true);
        let mut stream = relay.stream(Rpc::LeaseKeepAlive, [request.clone()]).await?;
        links[0].set_up(false);
        links[1].set_up(true);
        stream.send(request);
        client.get("k").await?;
        for _ in 0..2 {
            let response = stream.next().await?.ok_or("the stream has ended")?;
            assert_eq!(LeaseKeepAliveResponse::decode(response)?.ttl, 600);
        }
        Ok(())
    });
}

#[test]
fn without_members_the_proxy_is_unhealthy_until_one_appears() {
    run(async |setup| {
        let link = Link::new(&setup.member, false).await?;
        let (address, _) = proxy(&link.address, &[]).await?;
        let health = http_get(&address, "/health").await?;
        assert!(health.contains(" 503 ") && health.contains(&link.address), "{health}");
        assert!(http_get(&address, "/metrics").await?.contains(" 500 "));
        assert!(http_get(&address, "/version").await?.contains(" 404 "));
        link.set_up(true);
        let healthy = r#"{"health":"true","reason":""}"#;
        for (path, text) in [
            ("/health", healthy),
            ("/proxy/health", healthy),
            ("/metrics", "etcd_server_has_leader 1"),
        ] {
            eventually(text, async || Ok(http_get(&address, path).await?.contains(text))).await?;
        }
        Ok(())
    });
}

#[test]
fn errors_locks_and_snapshots_pass_through() {
    run(async |setup| {
        let (_, client) = proxy(&setup.member, &["--max-send-bytes=1000"]).await?;
        assert!(
            client
                .put("k", "v")
                .lease(1)
                .await
                .is_err_and(|error| error.is(EtcdError::LeaseNotFound))
        );
        assert!(
            client
                .put("k", [0; 1000])
                .await
                .is_err_and(|error| error.code() == Code::ResourceExhausted)
        );
        let relay = Relay::new(&client, None, false);
        let garbage = relay.unary(Rpc::KvTxn, Retry::IfUnsent, vec![0xff; 9].into()).await;
        assert!(garbage.is_err_and(|status| status.code == Code::Internal));
        let lock = client.lock("name", client.lease_grant(600).await?.id).await?;
        client.unlock(lock.key).await?;
        let mut snapshot = client.snapshot().await?;
        let mut bytes = 0;
        while let Some(chunk) = snapshot.next().await? {
            bytes += chunk.len();
        }
        assert_eq!(bytes % 4096, 32, "pages and a checksum");
        Ok(())
    });
}

#[test]
fn registered_proxies_list_each_other() {
    run(async |setup| {
        let flags =
            |url| ["--resolver-prefix=p", "--resolver-ttl=600", "--advertise-client-url", url];
        let (_, client) = proxy(&setup.member, &flags("one:1")).await?;
        proxy(&setup.member, &flags("two:2")).await?;
        eventually("both proxies in the list", async || {
            let members = client.member_list().await?.members;
            Ok(members.iter().flat_map(|member| &member.client_urls).eq(["one:1", "two:2"]))
        })
        .await?;
        let (_, open) = proxy(&setup.member, &["--advertise-client-url="]).await?;
        assert_eq!(
            open.member_list().await?.members,
            setup.direct_client.member_list().await?.members
        );
        Ok(())
    });
}

#[test]
fn leased_keys_are_current_and_need_no_member() {
    run(async |setup| {
        let link = Link::new(&setup.member, true).await?;
        let (_, reader) = proxy(&link.address, &["--experimental-leasing-prefix=l/"]).await?;
        let (_, writer) = proxy(&setup.member, &["--experimental-leasing-prefix=l/"]).await?;
        reader.put("kept", "v").await?;
        reader.get("kept").await?;
        for value in ["1", "2"] {
            writer.put("k", value).await?;
            assert_eq!(reader.get("k").await?.kvs[0].value, value);
        }
        link.set_up(false);
        assert_eq!(reader.get("kept").await?.count, 1);
        Ok(())
    });
}

#[test]
fn ordering_rejects_an_older_revision() {
    run_with_lagging(async |ahead, behind| {
        let links =
            [Link::new(&ahead.member, true).await?, Link::new(&behind.member, false).await?];
        let endpoints = format!("{},{}", links[0].address, links[1].address);
        let (_, client) = proxy(&endpoints, &["--experimental-serializable-ordering"]).await?;
        assert_eq!(client.get("k").serializable().await?.count, 1);
        links[0].set_up(false);
        links[1].set_up(true);
        let error = client.get("k").serializable().await.expect_err("too old").to_string();
        assert!(error.contains("no cluster members have a revision higher"), "{error}");
        Ok(())
    });
}

#[test]
fn invalid_flags_are_rejected() {
    run(async |setup| {
        for (flags, expected) in [
            (&["--resolver-prefix=p"][..], "invalid resolver-ttl 0"),
            (&["--resolver-ttl=5"], "invalid resolver-prefix"),
            (&["--tls-min-version=TLS1.3", "--tls-max-version=TLS1.2"], "greater than max"),
            (&["--auto-tls", "--self-signed-cert-validity=0"], "greater than 0"),
            (&["--client-crl-file=a"], "add --trusted-ca-file"),
            (&["--client-crl-file=a", "--cert-file=b", "--key-file=c"], "add --trusted-ca-file"),
            (&["--auto-tls", "--trusted-ca-file=a"], "needs --cert-file"),
            (&["--insecure-skip-tls-verify", "false"], "is not a valid flag"),
            (&["--metrics-addr=127.0.0.1:0"], "expected a URL"),
            (&["--listen-addr", &setup.member], "address already in use"),
        ] {
            let error = proxy(&setup.member, flags).await.expect_err(expected).to_string();
            assert!(error.contains(expected), "{error}");
        }
        assert!(proxy("", &[]).await.is_err());
        Ok(())
    });
}

#[test]
fn flags_without_effect_do_not_stop_a_proxy() {
    run(async |setup| {
        let scratch = testkit::Scratch::new("unused-ca");
        std::fs::write(scratch.join("ca"), testkit::authority::Authority::new("CA").pem)?;
        let cacert = format!("--cacert={}", scratch.join("ca").display());
        let flags =
            ["--grpc-keepalive-min-time=-1s", "--max-send-bytes=-1", &cacert, "--debug", "false"];
        proxy(&format!("http://{}", setup.member), &flags).await?;
        let member = format!("--endpoints={}", setup.member);
        let gateway =
            ["gateway", "start", "--listen-addr=127.0.0.1:0", &member, "--trusted-ca-file=a", "x"];
        ::proxy::start(&gateway.map(String::from)).await?;
        Ok(())
    });
}

#[test]
fn the_metrics_port_replaces_only_a_socket_that_is_not_in_use() {
    run(async |setup| {
        let path = std::env::temp_dir().join(format!("proxy-metrics-{}", std::process::id()));
        let flag = format!("--metrics-addr=unix://{}", path.display());
        let expect_rejection = async || {
            let error = proxy(&setup.member, &[&flag]).await.expect_err("in use").to_string();
            assert!(error.contains("address already in use"), "{error}");
            std::fs::remove_file(&path)
        };
        drop(std::os::unix::net::UnixListener::bind(&path)?);
        proxy(&setup.member, &[&flag]).await?;
        expect_rejection().await?;
        std::fs::write(&path, "not a socket")?;
        Ok(expect_rejection().await?)
    });
}
