//! Authentication: tokens that become invalid at any time, passwords that change, and secrets that
//! are never printed.

use std::future::IntoFuture as _;

use client::{Client, Code, Config, EtcdError};

use crate::mock_auth_server::MockAuthServer;
use crate::support::{patient_config, run, with_fast_reconnect};

fn config(auth_server: &MockAuthServer) -> Config {
    with_fast_reconnect(patient_config(vec![auth_server.endpoint()]).user("ann", "secret"))
}

/// Makes many calls at once, and returns their results.
async fn many(client: &Client) -> Vec<client::Result<()>> {
    let calls = (0..50).map(|_| {
        let put = client.put("k", "v").into_future();
        tokio::spawn(async move { put.await.map(drop) })
    });
    let mut results = Vec::new();
    for call in calls.collect::<Vec<_>>() {
        results.push(call.await.expect("a task"));
    }
    results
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
            assert!(many(&client).await.iter().all(Result::is_ok));
            assert_eq!(auth_server.state().auth_attempts, before + 1, "{rejection}");
        }
        assert_eq!(auth_server.state().rejected, 100);
    });
}

#[test]
fn a_password_that_changed_is_tried_no_more_than_needed() {
    run(async {
        let auth_server = MockAuthServer::new().await;
        let client = Client::connect(config(&auth_server)).await.expect("a client");
        auth_server.state().expire();
        auth_server.state().password = "another";
        for result in many(&client).await {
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
