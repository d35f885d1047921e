//! Leases.

use client::{Client, Config, EtcdError};

use crate::support::{FaultProxy, eventually, run, single_member, unless_expired, with_member};

#[test]
fn leases_are_granted_and_revoked() {
    with_member(async |client| {
        let lease = client.lease_grant(60).id(0x77).await.expect("grant");
        assert_eq!((lease.id, lease.ttl), (0x77, 60));
        let error = client.lease_grant(60).id(0x77).await.expect_err("taken");
        assert!(error.is(EtcdError::LeaseExist));
        let other = client.lease_grant(60).await.expect("grant").id;
        let mut all: Vec<i64> =
            client.leases().await.expect("leases").leases.iter().map(|lease| lease.id).collect();
        all.sort_unstable();
        assert_eq!(all, [0x77, other]);
        client.put("k", "v").lease(0x77).await.expect("put");
        let reported = client.lease_time_to_live(0x77, true).await.expect("lease");
        assert_eq!((reported.granted_ttl, &*reported.keys[0]), (60, &b"k"[..]));
        client.lease_revoke(0x77).await.expect("revoke");
        assert_eq!(client.get("k").await.expect("get").count, 0);
        assert_eq!(client.lease_time_to_live(0x77, false).await.expect("lease").ttl, -1);
        let error = client.lease_revoke(0x77).await.expect_err("gone");
        assert!(error.is(EtcdError::LeaseNotFound));
    });
}

#[test]
fn a_lease_is_renewed_until_its_keep_alive_is_dropped() {
    with_member(async |client| {
        let attempt = async || {
            let lease = client.lease_grant(2).await.expect("grant").id;
            assert_eq!(unless_expired(client.lease_keep_alive_once(lease).await)?.ttl, 2);
            let mut first = client.lease_keep_alive(lease);
            let mut second = client.lease_keep_alive(lease);
            assert_eq!(unless_expired(first.next().await.expect("a renewal"))?.ttl, 2);
            assert_eq!(first.id(), lease);
            drop(first);
            unless_expired(client.lease_revoke(lease).await)?;
            loop {
                match second.next().await.expect("an end") {
                    Ok(keep_alive_response) => assert_eq!(keep_alive_response.ttl, 2),
                    Err(error) if error.is(EtcdError::LeaseNotFound) => break,
                    Err(error) => return unless_expired(Err(error)),
                }
            }
            assert!(second.next().await.is_none());
            Some(lease)
        };
        let lease = eventually(attempt).await;
        let error = client.lease_keep_alive_once(lease).await.expect_err("gone");
        assert!(error.is(EtcdError::LeaseNotFound));
    });
}

#[test]
fn keep_alives_come_after_a_third_and_survive_a_break() {
    run(async {
        let (cluster, direct) = single_member().await;
        let (proxy, client) = FaultProxy::with_client(&cluster).await;
        let attempt = async || {
            // The shortest TTL that the server grants if its election timeout is one second.
            let lease = client.lease_grant(2).await.expect("grant");
            let mut keep_alives = client.lease_keep_alive(lease.id);
            unless_expired(keep_alives.next().await.expect("a renewal"))?;
            proxy.cut();
            for _ in 0..2 {
                unless_expired(keep_alives.next().await.expect("a renewal"))?;
            }
            (direct.lease_time_to_live(lease.id, false).await.expect("lease").ttl > 0).then_some(())
        };
        eventually(attempt).await;
    });
}

#[test]
fn keep_alives_move_away_from_an_endpoint_that_hangs() {
    run(async {
        let (cluster, direct) = single_member().await;
        let attempt = async || {
            let proxy = FaultProxy::to(cluster.address(0)).await;
            let client = Client::connect(Config::new([proxy.endpoint()])).await.expect("a client");
            let lease = direct.lease_grant(4).await.expect("grant");
            let mut keep_alives = client.lease_keep_alive(lease.id);
            unless_expired(keep_alives.next().await.expect("a renewal"))?;
            proxy.drop_responses(true);
            client.set_endpoints([proxy.endpoint(), cluster.endpoint(0)]).expect("endpoints");
            unless_expired(keep_alives.next().await.expect("a renewal"))
        };
        eventually(attempt).await;
    });
}
