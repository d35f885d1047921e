//! A program that works only while its session's lease is certain to be valid.

use std::time::Duration;

use client::concurrency::Session;
use platform::uptime;

use crate::support::{alone, run};

methods! { Session {
    ttl: fn(&Self) -> Duration;
} }

#[test]
fn a_session_says_until_when_its_lease_is_valid() {
    run(async {
        let (_cluster, client) = alone().await;
        let before = uptime();
        let session = client.session().ttl(600).await.expect("a session");
        assert_eq!(session.ttl(), Duration::from_secs(600));
        let watched = session.clone();
        let renewal = tokio::spawn(async move { watched.renewed_beyond(before).await });
        let expiry: Option<Duration> = renewal.await.expect("a task");
        let expiry = expiry.expect("a keep-alive");
        assert!(before < expiry && expiry <= uptime() + session.ttl());
        session.orphan();
        assert_eq!(session.renewed_beyond(expiry).await, None);
    });
}
