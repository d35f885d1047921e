//! Authentication: tokens that become invalid at any time, passwords that change, and secrets that
//! are never printed.

use std::future::IntoFuture as _;

use client::{Client, Code, Config, EtcdError};

use crate::gate::Gate;
use crate::support::{quick, run};

fn config(gate: &Gate) -> Config {
    quick(Config::new([gate.endpoint()]).user("ann", "secret"))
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
        let gate = Gate::new().await;
        let client = Client::connect(config(&gate)).await.expect("a client");
        for rejection in [EtcdError::InvalidAuthToken, EtcdError::AuthOldRevision] {
            gate.state().rejection = rejection;
            gate.state().expire();
            let before = gate.state().logins;
            assert!(many(&client).await.iter().all(Result::is_ok));
            assert_eq!(gate.state().logins, before + 1, "{rejection}");
        }
        assert_eq!(gate.state().rejected, 100);
    });
}

#[test]
fn a_password_that_changed_is_tried_no_more_than_needed() {
    run(async {
        let gate = Gate::new().await;
        let client = Client::connect(config(&gate)).await.expect("a client");
        gate.state().expire();
        gate.state().password = "another";
        for result in many(&client).await {
            let error = result.expect_err("an old password");
            assert!(error.is(EtcdError::AuthFailed) && !error.may_have_taken_effect(), "{error}");
        }
        assert!(gate.state().logins <= 3, "{}", gate.state().logins);
        client.change_user("ann", "wrong").await.expect_err("a wrong password");
        assert!(client.change_user("ann", "another").await.expect("a login"));
        client.put("k", "v").await.expect("put");
        gate.state().expire();
        client.put("k", "v").await.expect("put");
    });
}

#[test]
fn authentication_is_switched_on_and_off_while_a_client_lives() {
    run(async {
        let gate = Gate::new().await;
        gate.state().is_on = false;
        let client = Client::connect(config(&gate)).await.expect("a client");
        let nobody = Client::connect(Config::new([gate.endpoint()])).await.expect("a client");
        for is_on in [false, true, false, true] {
            gate.state().is_on = is_on;
            gate.state().expire();
            client.get("k").await.expect("get");
            client.watch("k").await.expect("a watcher");
            let result = nobody.get("k").await;
            assert_eq!(result.is_err_and(|error| error.is(EtcdError::UserEmpty)), is_on);
        }
    });
}

#[test]
fn watchers_go_on_with_another_token() {
    run(async {
        let gate = Gate::new().await;
        let client = Client::connect(config(&gate)).await.expect("a client");
        let mut first = client.watch("k").await.expect("a watcher");
        gate.state().expire();
        // The stream still has an old token, which the server checks again for each new watcher.
        let mut second = client.watch("k").await.expect("a watcher");
        gate.change();
        gate.state().expire();
        gate.cut();
        gate.change();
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
        let gate = Gate::new().await;
        let client = Client::connect(config(&gate)).await.expect("a client");
        client.lease_keep_alive_once(7).await.expect("a renewal");
        gate.state().expire();
        client.lease_keep_alive_once(7).await.expect("a renewal");
        gate.state().expire();
        let mut keep_alives = client.lease_keep_alive(7);
        keep_alives.next().await.expect("a renewal").expect("a renewal");
        gate.state().expire();
        gate.cut();
        let mut more = client.lease_keep_alive(8);
        more.next().await.expect("a renewal").expect("a renewal");
        keep_alives.next().await.expect("a renewal").expect("a renewal");
    });
}

#[test]
fn a_token_that_the_user_gave_is_not_replaced() {
    run(async {
        let gate = Gate::new().await;
        let with_token = Config::new([gate.endpoint()]).token("token.0");
        let client = Client::connect(with_token).await.expect("a client");
        client.get("k").await.expect("get");
        gate.state().expire();
        let error = client.get("k").await.expect_err("an old token");
        assert!(error.is(EtcdError::InvalidAuthToken), "{error}");
        assert_eq!((error.code(), gate.state().logins), (Code::Unauthenticated, 0));
    });
}

#[test]
fn secrets_are_not_shown() {
    run(async {
        let gate = Gate::new().await;
        let config = config(&gate);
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
