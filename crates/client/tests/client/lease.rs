//! Leases. The tests of when keep-alives are sent are unit tests, which can move that clock.

use client::EtcdError;
use testkit::in_time;

use crate::support::{LONG_TTL, with_member, with_proxy};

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
    with_proxy(async |proxy, client, _| {
        let lease = client.lease_grant(LONG_TTL).await.expect("grant").id;
        assert_eq!(client.lease_keep_alive_once(lease).await.expect("a renewal").ttl, LONG_TTL);
        let mut first = client.lease_keep_alive(lease);
        let mut second = client.lease_keep_alive(lease);
        assert_eq!(first.next().await.expect("a response").expect("a renewal").ttl, LONG_TTL);
        assert_eq!(first.id(), lease);
        drop(first);
        client.lease_revoke(lease).await.expect("revoke");
        proxy.cut();
        let error = loop {
            match in_time("the end of the lease", second.next()).await.expect("an end") {
                Ok(keep_alive_response) => assert_eq!(keep_alive_response.ttl, LONG_TTL),
                Err(error) => break error,
            }
        };
        assert!(error.is(EtcdError::LeaseNotFound), "{error}");
        assert!(second.next().await.is_none());
        let error = client.lease_keep_alive_once(lease).await.expect_err("gone");
        assert!(error.is(EtcdError::LeaseNotFound));
    });
}

#[test]
fn a_session_says_until_when_its_lease_is_valid() {
    with_member(async |client| {
        let before = platform::uptime();
        let session = client.session().ttl(600).await.expect("a session");
        assert_eq!(session.ttl().as_secs(), 600);
        let expiry = session.renewed_beyond(before).await.expect("a keep-alive");
        assert!(before < expiry && expiry <= platform::uptime() + session.ttl());
        session.orphan();
        assert_eq!(session.renewed_beyond(expiry).await, None);
    });
}
