//! How long calls may take, and what their errors say.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use client::concurrency::{Election, Mutex, Observer};
use client::naming::{Endpoint, Manager, Update};
use client::{Client, Code, Config, Error, EtcdError, Get, OpResponse, Put};
use testkit::{Port, eventually_async};

use crate::support::{
    FaultProxy, SHORT_TIMEOUT, advance_clock, connect_fast, connect_to, run, session,
    single_member, start_with, start_with_fast_elections, timeout_with_reason, wait_for_keys,
    with_member, with_proxy,
};

#[test]
fn every_call_respects_its_timeout() {
    run(async {
        let closed = Port::reserve();
        let client = connect_fast(Config::new([closed.address()]).timeout(SHORT_TIMEOUT)).await;
        let errors = [
            Err(timeout_with_reason(&client).await),
            client.put("k", "v").await.map(drop),
            client.get("k").stream().await.map(drop),
            client.watch("k").await.map(drop),
            client.snapshot().await.map(drop),
            client.lease_keep_alive_once(1).await.map(drop),
            client.session().await.map(drop),
        ];
        for result in errors {
            let error = result.expect_err("nothing listens");
            assert_eq!(error.code(), Code::DeadlineExceeded);
            assert!(matches!(error, Error::DeadlineExceeded { .. }));
            assert!(error.to_string().contains("onnection refused"), "{error}");
            assert!(!error.may_have_taken_effect(), "{error}");
        }
    });
}

#[test]
fn a_write_without_a_response_may_have_happened() {
    with_proxy(async |proxy, client, direct| {
        client.get("k").await.expect("get");
        proxy.drop_responses(true);
        let timeout = Duration::from_secs(3600);
        let put = tokio::spawn(client.with_timeout(timeout).put("k", "v").into_future());
        eventually_async("the write to take effect", async || {
            direct.get("k").await.expect("get").count == 1
        })
        .await;
        advance_clock(timeout).await;
        let error = put.await.expect("a task").expect_err("no answer");
        assert!(error.may_have_taken_effect(), "{error}");
        assert_eq!(error.to_string(), "context deadline exceeded");
    });
}

#[test]
fn the_reason_of_attempts_that_failed_is_reported() {
    run(async {
        let mut cluster = start_with_fast_elections();
        let client = connect_to(&cluster, 0).await.with_require_leader();
        eventually_async("a leader", async || client.get("k").await.ok()).await;
        cluster.stop(1);
        cluster.stop(2);
        let error = eventually_async("the loss of the leader", async || {
            let error = client.with_timeout(SHORT_TIMEOUT).get("k").serializable().await.err()?;
            error.to_string().contains("no leader").then_some(error)
        })
        .await;
        assert!(!error.may_have_taken_effect(), "{error}");
    });
}

/// Runs a test with a clock that jumps to the next timer whenever all tasks wait.
fn run_with_paused_clock(test: impl Future<Output = ()>) {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().start_paused(true).build().expect("a runtime");
    let ended =
        runtime.block_on(async { tokio::time::timeout(Duration::from_secs(7200), test).await });
    ended.expect("waited in vain for the end of the test");
}

/// Applications that start before their server depend on this.
#[test]
fn by_default_each_kind_of_call_waits_for_the_first_server() {
    run_with_paused_clock(async {
        let closed = Port::reserve();
        let config = Config::new([closed.address()]);
        let client = Client::connect(config.clone()).await.expect("a client");
        tokio::select! {
            _ = client.put("k", "v") => panic!("the put gave up"),
            _ = client.get("k") => panic!("the read gave up"),
            _ = client.watch("k") => panic!("the watch gave up"),
            _ = client.session() => panic!("the session gave up"),
            _ = Client::connect(config.user("ann", "secret")) => panic!("the login gave up"),
            () = tokio::time::sleep(Duration::from_secs(1800)) => {}
        }
    });
}

#[test]
fn a_client_that_never_found_a_server_says_what_to_do() {
    run_with_paused_clock(async {
        let closed = Port::reserve();
        let address = closed.address();
        let config =
            Config::new([address.clone()]).first_connection_timeout(Duration::from_secs(10));
        let client = Client::connect(config).await.expect("a client");
        let error = client.put("k", "v").await.expect_err("nothing listens");
        assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");
        assert_eq!(error.code(), Code::Unavailable);
        assert!(!error.may_have_taken_effect());
        let text = error.to_string();
        assert!(text.starts_with(&format!("no endpoint can be reached: {address}: ")), "{text}");
        assert!(text.ends_with("Is the server running, and is this its address?"), "{text}");
        client.watch("k").await.map(drop).expect_err("nothing listens");
        client.session().await.map(drop).expect_err("nothing listens");
        // An application that wants to wait longer sets a timeout.
        let slow_request = client.with_timeout(Duration::from_secs(3600)).get("k").into_future();
        let outcome = tokio::time::timeout(Duration::from_secs(1800), slow_request).await;
        assert!(outcome.is_err());
    });
}

#[test]
fn responses_within_a_transaction_have_types() {
    with_member(async |client| {
        let reply = client.txn().then(Put::new("a", "1")).then(Get::new("a")).await.expect("txn");
        let response: &client::ResponseOp = &reply.responses[1];
        let Some(client::response_op::Response::ResponseRange(actual)) = &response.response else {
            panic!("{response:?}");
        };
        assert_eq!(actual.kvs[0].value, "1");
        let responses = reply.responses.into_iter().map(OpResponse::try_from);
        let responses: Vec<OpResponse> =
            responses.map(|converted| converted.expect("an answer")).collect();
        assert!(
            matches!(&responses[..], [OpResponse::Put(_), OpResponse::Get(actual)] if actual.count == 1)
        );
    });
}

/// Returns the next leader that an observer reports.
async fn next(observer: &mut Observer) -> String {
    String::from_utf8_lossy(&observer.next().await.expect("a leader").value).into_owned()
}

#[test]
fn candidates_and_observers_outlast_a_restart_and_a_compaction() {
    run(async {
        let (mut cluster, direct) = single_member().await;
        let (proxy, client) = FaultProxy::with_client(&cluster).await;

        let one = session(&client).await;
        let two = session(&client).await;
        let three = session(&client).await;
        let mut first = Election::new(&one, "lead");
        first.campaign("one").await.expect("campaign");
        let mut observer = first.observe();
        assert_eq!(next(&mut observer).await, "one");
        let mut lock = Mutex::new(&one, "lock");
        lock.lock().await.expect("lock");

        let mut second = Election::new(&two, "lead");
        let campaign = tokio::spawn(async move {
            second.campaign("two").await.expect("campaign");
            second
        });
        wait_for_keys(&client, "l", 3).await;
        let mut waiting = Mutex::new(&two, "lock");
        let locking = tokio::spawn(async move {
            waiting.lock().await.expect("lock");
            waiting
        });
        wait_for_keys(&client, "l", 4).await;
        let manager = Manager::new(&client, "service").expect("a name");
        for key in ["service/1", "service/2"] {
            manager.add_endpoint(key, Endpoint::new("host:1"), 0).await.expect("add");
        }
        let mut endpoints = manager.watch().await.expect("a watcher");
        assert_eq!(endpoints.next().await.expect("those there").expect("those there").len(), 2);
        // Later candidates must not overtake earlier ones.
        let later =
            tokio::spawn(async move { Election::new(&three, "lead").campaign("three").await });
        wait_for_keys(&client, "l", 5).await;
        // All watches have to begin again, and find that their history was compacted.
        proxy.drop_responses(true);
        let put = async || direct.put("x", "y").await.expect("put").header.expect("a header");
        direct.delete("service/1").await.expect("delete");
        direct.compact(put().await.revision, true).await.expect("compact");
        proxy.drop_responses(false);
        proxy.cut();
        put().await;
        cluster.stop(0);
        cluster.restart(0).expect("a restart");
        let gone = Update::Delete { key: "service/1".to_owned() };
        let updates = endpoints.next().await.expect("a change").expect("a change");
        assert_eq!(updates.first(), Some(&gone));
        assert!(!campaign.is_finished() && !locking.is_finished());
        first.resign().await.expect("resign");
        lock.unlock().await.expect("unlock");
        let second = campaign.await.expect("a task");
        assert_eq!(next(&mut observer).await, "two");
        assert_eq!(second.leader().await.expect("a leader").value, "two");
        let lock = locking.await.expect("a task");
        assert!(client.txn().when(lock.is_owner()).await.expect("txn").succeeded);
        later.abort();
    });
}

#[test]
fn a_candidate_whose_lease_was_revoked_does_not_lead() {
    with_member(async |client| {
        let one = session(&client).await;
        let two = session(&client).await;
        let mut first = Election::new(&one, "lead");
        first.campaign("one").await.expect("campaign");
        let lease = two.lease();
        let campaign =
            tokio::spawn(async move { Election::new(&two, "lead").campaign("two").await });
        wait_for_keys(&client, "lead/", 2).await;
        client.lease_revoke(lease).await.expect("revoke");
        first.resign().await.expect("resign");
        let result = campaign.await.expect("a task");
        assert!(matches!(result, Err(Error::SessionExpired)), "{result:?}");
        let none = first.leader().await.expect_err("nobody");
        assert!(matches!(none, Error::ElectionNoLeader));
        // A new session with the revoked lease can't lead, either.
        let gone = client.session().lease(lease).await.expect("a session");
        let error = Election::new(&gone, "lead").campaign("late").await.expect_err("no lease");
        assert!(error.is(EtcdError::LeaseNotFound) || matches!(error, Error::SessionExpired));
    });
}

#[test]
fn a_call_that_gives_up_waiting_for_a_free_stream_leaves_nothing_behind() {
    struct Task(tokio::sync::Notify);
    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.notify_one();
        }
    }
    run(async {
        let cluster = start_with(1, |config| config.max_concurrent_streams = 1);
        let client = connect_to(&cluster, 0).await;
        let watcher = client.watch("k").await.expect("a watcher");
        let task = Arc::new(Task(tokio::sync::Notify::new()));
        let waker = Waker::from(Arc::clone(&task));
        let mut context = Context::from_waker(&waker);
        let references = Arc::strong_count(&task);
        assert!(pin!(client.get("k").into_future()).poll(&mut context).is_pending());
        assert_eq!(Arc::strong_count(&task), references);

        let mut slow_request = pin!(client.get("k").into_future());
        assert!(slow_request.as_mut().poll(&mut context).is_pending());
        drop(watcher);
        task.0.notified().await;
        slow_request.await.expect("the stream is free");
    });
}
