//! Authentication: tokens that become invalid at any time, passwords that change, and secrets that
//! are never printed.

use std::future::IntoFuture as _;
use std::time::Duration;

use client::{Client, Code, Config, EtcdError};
use testkit::eventually_async;
use tokio::task::JoinSet;

use crate::mock_auth_server::MockAuthServer;
use crate::support::{advance_clock, patient_config, run, with_fast_reconnect};

fn config(auth_server: &MockAuthServer) -> Config {
    with_fast_reconnect(patient_config(vec![auth_server.endpoint()]).user("ann", "secret"))
}

/// Makes many calls at once, and returns their results.
async fn many(client: &Client, count: usize) -> Vec<client::Result<()>> {
    let put = |_| {
        let put = client.put("k", "v").into_future();
        async move { put.await.map(drop) }
    };
    (0..count).map(put).collect::<JoinSet<_>>().join_all().await
}

#[test]
fn many_calls_with_an_old_token_cause_one_authentication() {
    run(async {
        let auth_server = MockAuthServer::new().await;
        let client = Client::connect(config(&auth_server)).await.expect("a client");
        for rejection in [EtcdError::InvalidAuthToken, EtcdError::AuthOldRevision] {
            auth_server.state().rejection = rejection;
            auth_server.state().expire();
            let before = auth_server.state().auth_attempts;
            assert!(many(&client, 50).await.iter().all(Result::is_ok));
            assert_eq!(auth_server.state().auth_attempts, before + 1, "{rejection}");
        }
        assert_eq!(auth_server.state().rejected, 100);
    });
}

/// Two members, and a client of both.
async fn two_members() -> ([MockAuthServer; 2], Client) {
    let first = MockAuthServer::new().await;
    let second = first.other_member().await;
    let config = patient_config(vec![first.endpoint(), second.endpoint()]).user("ann", "secret");
    ([first, second], Client::connect(config).await.expect("a client"))
}

#[test]
fn a_login_that_hangs_blocks_no_call_that_can_use_another_member() {
    run(async {
        let ([member, _other], client) = two_members().await;
        let hang = || {
            member.state().expire();
            member.state().attempts_to_ignore = 1;
        };
        hang();
        assert!(many(&client, 1000).await.iter().all(Result::is_ok));
        hang();
        client.lease_keep_alive_once(7).await.expect("a renewal");
        hang();
        client.watch("k").await.expect("a watcher");
        hang();
        let error = client.change_user("ann", "wrong").await.expect_err("a wrong password");
        assert!(error.is(EtcdError::AuthFailed), "{error}");

        // This call has no other member to use, and never ends.
        hang();
        let single = client.with_endpoint(&member.endpoint()).expect("a client");
        let stuck = tokio::spawn(single.get("k").into_future());
        eventually_async("its login", async || {
            (member.state().attempts_to_ignore == 0).then_some(())
        })
        .await;
        client.get("k").await.expect("get");
        assert!(client.change_user("ann", "secret").await.expect("a login"));
        stuck.abort();
    });
}

#[test]
fn a_lease_is_renewed_with_a_valid_token_while_all_logins_hang() {
    run(async {
        let member = MockAuthServer::new().await;
        let other = member.other_member().await;
        // The first keep-alive is overdue after half of this time.
        let config = Config::new([member.endpoint(), other.endpoint()])
            .dial_timeout(Duration::from_secs(10));
        let client = Client::connect(config.user("ann", "secret")).await.expect("a client");
        member.state().attempts_to_ignore = usize::MAX;
        advance_clock(Duration::from_secs(2)).await;
        let mut keep_alive = client.lease_keep_alive(7);
        keep_alive.next().await.expect("a renewal").expect("a renewal");
        // The login of the first stream was given up, so no call waits for it.
        member.state().attempts_to_ignore = 0;
        member.state().expire();
        client.get("k").await.expect("get");
    });
}

#[test]
fn a_slow_login_succeeds_and_is_sent_to_each_member_only_once() {
    run(async {
        let ([member, _other], client) = two_members().await;
        member.state().auth_attempts = 0;
        member.state().auth_time = Duration::from_secs(2);
        assert!(client.change_user("ann", "secret").await.expect("a login"));
        assert!(member.state().auth_attempts <= 2);
    });
}

#[test]
fn a_password_that_changed_is_tried_no_more_than_needed() {
    run(async {
        let auth_server = MockAuthServer::new().await;
        let client = Client::connect(config(&auth_server)).await.expect("a client");
        auth_server.state().expire();
        auth_server.state().password = "another";
        for result in many(&client, 50).await {
            let error = result.expect_err("an old password");
            assert!(error.is(EtcdError::AuthFailed) && !error.may_have_taken_effect(), "{error}");
        }
        assert!(auth_server.state().auth_attempts <= 3, "{}", auth_server.state().auth_attempts);
        client.change_user("ann", "wrong").await.expect_err("a wrong password");
        assert!(client.change_user("ann", "another").await.expect("a login"));
        client.put("k", "v").await.expect("put");
        auth_server.state().expire();
        client.put("k", "v").await.expect("put");
    });
}

#[test]
fn authentication_is_switched_on_and_off_while_a_client_lives() {
    run(async {
        let auth_server = MockAuthServer::new().await;
        auth_server.state().is_auth_enabled = false;
        let client = Client::connect(config(&auth_server)).await.expect("a client");
        let anonymous =
            Client::connect(Config::new([auth_server.endpoint()])).await.expect("a client");
        for is_auth_enabled in [false, true, false, true] {
            auth_server.state().is_auth_enabled = is_auth_enabled;
            auth_server.state().expire();
            client.get("k").await.expect("get");
            client.watch("k").await.expect("a watcher");
            let result = anonymous.get("k").await;
            assert_eq!(result.is_err_and(|error| error.is(EtcdError::UserEmpty)), is_auth_enabled);
        }
    });
}

#[test]
fn watchers_resume_with_a_new_token() {
    run(async {
        let auth_server = MockAuthServer::new().await;
        let client = Client::connect(config(&auth_server)).await.expect("a client");
        let mut first = client.watch("k").await.expect("a watcher");
        auth_server.state().expire();
        // The stream still has an old token, which the server checks again for each new watcher.
        let mut second = client.watch("k").await.expect("a watcher");
        auth_server.change();
        auth_server.state().expire();
        auth_server.cut();
        auth_server.change();
        for watcher in [&mut first, &mut second] {
            let mut received = Vec::new();
            while received.len() < 2 {
                let response = watcher.next().await.expect("a response").expect("events");
                let kvs = response.events.into_iter().filter_map(|event| event.kv);
                received.extend(kvs.map(|kv| kv.mod_revision));
            }
            assert_eq!(received, [2, 3]);
        }
    });
}

#[test]
fn leases_are_renewed_with_another_token() {
    run(async {
        let auth_server = MockAuthServer::new().await;
        let client = Client::connect(config(&auth_server)).await.expect("a client");
        client.lease_keep_alive_once(7).await.expect("a renewal");
        auth_server.state().expire();
        client.lease_keep_alive_once(7).await.expect("a renewal");
        auth_server.state().expire();
        let mut keep_alives = client.lease_keep_alive(7);
        keep_alives.next().await.expect("a renewal").expect("a renewal");
        auth_server.state().expire();
        auth_server.cut();
        let mut more = client.lease_keep_alive(8);
        more.next().await.expect("a renewal").expect("a renewal");
        keep_alives.next().await.expect("a renewal").expect("a renewal");
    });
}

#[test]
fn a_token_that_the_user_gave_is_not_replaced() {
    run(async {
        let auth_server = MockAuthServer::new().await;
        let with_token = Config::new([auth_server.endpoint()]).token("token.0");
        let client = Client::connect(with_token).await.expect("a client");
        client.get("k").await.expect("get");
        auth_server.state().expire();
        let error = client.get("k").await.expect_err("an old token");
        assert!(error.is(EtcdError::InvalidAuthToken), "{error}");
        assert_eq!((error.code(), auth_server.state().auth_attempts), (Code::Unauthenticated, 0));
    });
}

#[test]
fn secrets_are_not_shown() {
    run(async {
        let auth_server = MockAuthServer::new().await;
        let config = config(&auth_server);
        assert!(!format!("{config:?}").contains("secret"), "{config:?}");
        let client = Client::connect(config).await.expect("a client");
        // Requests in progress are not printed, either.
        let authentication = client.authenticate("ann", "secret");
        let (debug_output, _) = tokio::join!(async { format!("{client:#?}") }, authentication);
        assert!(
            !debug_output.contains("secret") && !debug_output.contains("token."),
            "{debug_output}"
        );
        assert!(
            !debug_output.contains(&format!("{:?}", b"secret").replace(['[', ']'], "")),
            "{debug_output}"
        );
    });
}
