//! What the client does when members and connections fail.

use std::sync::Arc;
use std::time::Duration;

use client::{Client, Code, Config};
use server::{Member, TestCluster};
use testkit::etcd::embedded::Endpoints as _;
use testkit::{PATIENCE, Scratch, eventually_async};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, spawn_blocking};

use crate::connect_errors::greet;
use crate::listener::Listener;
use crate::support::{
    FaultProxy, SHORT_TIMEOUT, advance_clock, config_for, connect_fast, connect_to, run,
    single_member, start, start_with, start_with_fast_elections, timeout_with_reason, with_proxy,
};

#[test]
fn a_cluster_stays_available_while_a_member_restarts() {
    run(async {
        let mut cluster = start(3);
        let client = connect_fast(config_for(&cluster)).await;
        let mut watcher = client.watch("k").await.expect("a watcher");
        let mut received = Vec::new();
        let mut last = 0;
        for number in 0..3 {
            cluster.stop(number);
            // If this member was the leader, a write may fail even though it has taken effect.
            let put = async || client.put("k", number.to_string()).await.ok();
            let header = eventually_async("a write without the stopped member", put)
                .await
                .header
                .expect("a header");
            for _ in 0..3 {
                let kv = client.get("k").await.expect("get").kvs.remove(0);
                assert_eq!(
                    (kv.mod_revision, &*kv.value),
                    (header.revision, number.to_string().as_bytes())
                );
            }
            last = header.revision;
            cluster.restart(number).expect("a restart");
        }
        while received.last() != Some(&last) {
            let response = watcher.next().await.expect("a response").expect("events");
            received.extend(
                response.events.iter().filter_map(|event| Some(event.kv.as_ref()?.mod_revision)),
            );
        }
        let all = client.get("k").await.expect("get").kvs.remove(0);
        assert!(received.iter().copied().eq(all.create_revision..=last), "{received:?}");
        let mut members = Vec::new();
        eventually_async("a response from each member", async || {
            let header = client.get("k").serializable().await.expect("get").header;
            members.push(header.expect("a header").member_id);
            members.sort_unstable();
            members.dedup();
            members.len() == 3
        })
        .await;
    });
}

#[test]
fn calls_wait_for_a_member_and_say_why() {
    run(async {
        let mut cluster = start(1);
        cluster.stop(0);
        let client = connect_fast(config_for(&cluster)).await;
        let error = timeout_with_reason(&client).await;
        assert!(error.to_string().starts_with("context deadline exceeded: "), "{error}");
        assert_eq!(error.code(), Code::DeadlineExceeded);
        assert!(!error.may_have_taken_effect());
        let client::Error::DeadlineExceeded { connection: Some(reason) } = error else {
            panic!("{error:?}");
        };
        assert!(reason.contains("onnection refused"), "{reason}");
        let waiting = tokio::spawn(client.put("k", "1").into_future());
        let restart = spawn_blocking(move || cluster.restart(0).map(|()| cluster));
        let _cluster = restart.await.expect("a task").expect("a restart");
        waiting.await.expect("a task").expect("put");
    });
}

#[test]
fn a_write_that_may_have_happened_is_not_repeated() {
    with_proxy(async |proxy, client, direct| {
        client.put("other", "").await.expect("put");
        let mut watcher = direct.watch("k").await.expect("a watcher");
        proxy.drop_responses(true);
        let put = tokio::spawn(client.put("k", "1").into_future());
        // The server has received the write, but its response is lost.
        watcher.next().await.expect("an event").expect("an event");
        proxy.drop_responses(false);
        proxy.cut();
        let error = put.await.expect("a task").expect_err("nobody knows");
        assert_eq!(error.code(), Code::Unavailable);
        // A read is retried.
        assert_eq!(client.get("k").await.expect("get").kvs[0].version, 1);
        proxy.drop_responses(true);
        let get = tokio::spawn(client.get("k").into_future());
        let forwarded_bytes = proxy.forwarded_bytes();
        eventually_async("the read to be sent", async || proxy.forwarded_bytes() > forwarded_bytes)
            .await;
        proxy.drop_responses(false);
        proxy.cut();
        assert_eq!(get.await.expect("a task").expect("get").kvs[0].version, 1);
    });
}

#[test]
fn an_unsent_write_is_retried() {
    with_proxy(async |proxy, client, _| {
        for round in 1..=5 {
            // The connection is closed, but the client may not have noticed yet.
            proxy.cut();
            tokio::task::yield_now().await;
            // A write that was sent before the client notices is not retried, which is correct.
            let put = async || client.put("k", round.to_string()).await.ok();
            eventually_async("a write on a new connection", put).await;
        }
        let kv = client.get("k").await.expect("get").kvs.remove(0);
        assert_eq!((&*kv.value, kv.version), (&b"5"[..], 5));
    });
}

/// Reads everything up to the headers of the first request.
async fn read_request(socket: &mut TcpStream) {
    const PREFACE_BYTES: usize = 24;
    const HEADERS: u8 = 1;
    socket.read_exact(&mut [0; PREFACE_BYTES]).await.expect("a preface");
    loop {
        let mut head = [0; 9];
        socket.read_exact(&mut head).await.expect("a frame");
        let [high, middle, low, kind, ..] = head;
        let mut payload = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
        socket.read_exact(&mut payload).await.expect("a frame");
        if kind == HEADERS {
            return;
        }
    }
}

/// Starts a server that sends this reply to the first request, and forwards the next connection to
/// a real server.
async fn first_sends(reply: &'static [u8], target: String) -> (String, JoinHandle<()>) {
    const SETTINGS: &[u8] = b"\0\0\0\x04\0\0\0\0\0";
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let server = tokio::spawn(async move {
        let (mut socket, _) = listener.accept().await.expect("a connection");
        socket.write_all(SETTINGS).await.expect("a frame");
        read_request(&mut socket).await;
        socket.write_all(reply).await.expect("a frame");
        socket.shutdown().await.expect("an end");
        // If the socket were closed with unread data, a reset would be sent, and might overtake the
        // reply.
        let _ = tokio::io::copy(&mut socket, &mut tokio::io::sink()).await;
        let (mut socket, _) = listener.accept().await.expect("a connection");
        let mut real = TcpStream::connect(target).await.expect("a server");
        let _ = tokio::io::copy_bidirectional(&mut socket, &mut real).await;
    });
    (address, server)
}

#[test]
fn a_sent_write_is_retried_only_if_the_server_reports_it_unprocessed() {
    // Frames: length, type and flags, stream, and payload.
    const GOES_AWAY_BEFORE_IT: &[u8] = b"\0\0\x08\x07\0\0\0\0\0\0\0\0\0\0\0\0\0";
    const GOES_AWAY_AFTER_IT: &[u8] = b"\0\0\x08\x07\0\0\0\0\0\0\0\0\x01\0\0\0\0";
    const REJECTED: &[u8] = b"\0\0\x04\x03\0\0\0\0\x01\0\0\0\x07";
    const INTERNAL_ERROR: &[u8] = b"\0\0\x04\x03\0\0\0\0\x01\0\0\0\x02";
    const CANCELED: &[u8] = b"\0\0\x04\x03\0\0\0\0\x01\0\0\0\x08";
    let table = [
        (GOES_AWAY_BEFORE_IT, None),
        (REJECTED, None),
        (GOES_AWAY_AFTER_IT, Some(Code::Unavailable)),
        (INTERNAL_ERROR, Some(Code::Internal)),
        (CANCELED, Some(Code::Canceled)),
        (b"", Some(Code::Unavailable)),
    ];
    run(async {
        let (cluster, direct) = single_member().await;
        for (reply, expected) in table {
            let (address, server) = first_sends(reply, cluster.address(0)).await;
            let client = connect_fast(Config::new([address])).await;
            let put = client.put("k", "v").await;
            assert_eq!(put.as_ref().err().map(client::Error::code), expected, "{reply:?} {put:?}");
            let may_have = put.err().map(|error| error.may_have_taken_effect());
            assert_eq!(may_have, expected.map(|_| true));
            assert_eq!(direct.delete("k").await.expect("delete").deleted == 1, expected.is_none());
            server.abort();
        }
        // Reads are retried.
        for reply in [GOES_AWAY_AFTER_IT, CANCELED, b""] {
            let (address, server) = first_sends(reply, cluster.address(0)).await;
            let client = connect_fast(Config::new([address])).await;
            client.get("k").await.expect("get");
            server.abort();
            let (address, server) = first_sends(reply, cluster.address(0)).await;
            let client = connect_fast(Config::new([address])).await;
            client.txn().then(client::Get::new("k")).await.expect("txn");
            server.abort();
        }
    });
}

#[test]
fn a_graceful_member_shutdown_loses_no_write() {
    let mut cluster = start(1);
    // The cluster would close connections without waiting for their calls, so the test runs the
    // member itself.
    cluster.stop(0);
    let config = cluster.config(0);
    let mut member = Member::start(config).expect("a member");
    run(async {
        let client = connect_fast(config_for(&cluster)).await;
        let (stop, stopped) = tokio::sync::watch::channel(false);
        let writers = [(); 8].map(|()| {
            let client = client.clone();
            let stopped = stopped.clone();
            tokio::spawn(async move {
                let mut count = 0;
                while !*stopped.borrow() {
                    client.put("k", "v").await.expect("put");
                    count += 1;
                }
                count
            })
        });
        for _ in 0..5 {
            let version =
                client.get("k").await.expect("get").kvs.first().map_or(0, |kv| kv.version);
            let config = config.clone();
            let restart = spawn_blocking(move || {
                member.stop();
                Member::start(&config)
            });
            member = restart.await.expect("a task").expect("a member");
            eventually_async("writes after the restart", async || {
                let kvs = client.get("k").await.expect("get").kvs;
                kvs.first().is_some_and(|kv| kv.version > version + 8)
            })
            .await;
        }
        stop.send_replace(true);
        let mut puts = 0;
        for writer in writers {
            puts += writer.await.expect("a writer");
        }
        assert_eq!(client.get("k").await.expect("get").kvs[0].version, puts);
        spawn_blocking(move || member.stop()).await.expect("a task");
    });
}

#[test]
fn a_server_that_is_unresponsive_is_disconnected() {
    run(async {
        let cluster = start_with(1, |config| {
            config.keepalive_min_time = Duration::from_millis(1);
        });
        let proxy = FaultProxy::to(cluster.address(0)).await;
        let second = Duration::from_secs(1);
        let client =
            connect_fast(Config::new([proxy.endpoint()]).keep_alive(second, 60 * second)).await;
        client.put("k", "1").await.expect("put");
        proxy.drop_responses(true);
        let get = tokio::spawn(client.get("k").into_future());
        // The response is lost. Only the pings can show that the connection is useless.
        eventually_async("the response to be dropped", async || proxy.dropped_bytes() > 0).await;
        // The clock moves in small steps, because the client does not count its own pauses.
        eventually_async("a new connection", async || {
            advance_clock(second).await;
            proxy.connections() > 1
        })
        .await;
        // The new connection may have lost data, too.
        proxy.drop_responses(false);
        proxy.cut();
        assert_eq!(get.await.expect("a task").expect("get").kvs[0].value, "1");
    });
}

#[test]
fn a_non_grpc_server_is_reported() {
    run(async {
        let replies: [(&[u8], &str); 3] = [
            (b"HTTP/1.1 400 Bad Request\r\n\r\n", "the server speaks HTTP/1 and not gRPC"),
            (b"\x15\x03\x01\0\x02\x02\x46", "the server wants TLS"),
            (b"SSH-2.0-x\r\n", "the server does not speak HTTP/2"),
        ];
        for (reply, expected) in replies {
            let server = Listener::start(&Arc::new(Some(reply)), greet).await;
            let address = server.endpoint.trim_start_matches("http://");
            let client = connect_fast(Config::new([address])).await;
            match timeout_with_reason(&client).await {
                client::Error::DeadlineExceeded { connection: Some(reason) } => {
                    assert_eq!(reason, format!("{address}: {expected}"));
                }
                other => panic!("{other:?}"),
            }
        }
    });
}

async fn endpoints_come_from(cluster: &TestCluster) {
    let client = connect_to(cluster, 0).await;
    eventually_async("the list of members", async || client.sync().await.ok()).await;
    let mut actual = client.endpoints();
    actual.sort();
    let mut expected = cluster.endpoints();
    expected.sort();
    assert_eq!(actual, expected);
    let config = Config::new([cluster.endpoint(0)]);
    let config = config.auto_sync_interval(Duration::from_millis(5)).reject_old_cluster();
    let client = Client::connect(config).await.expect("a client");
    eventually_async("the automatic sync of the endpoints", async || client.endpoints().len() == 3)
        .await;
    client.set_endpoints(["unix:"]).expect_err("no path");
}

#[test]
fn a_leaderless_member_rejects_calls_that_require_a_leader() {
    run(async {
        let mut cluster = start_with_fast_elections();
        endpoints_come_from(&cluster).await;
        let client = connect_to(&cluster, 0).await.with_require_leader();
        eventually_async("a leader", async || client.get("k").await.ok()).await;
        cluster.stop(1);
        cluster.stop(2);
        let none = client.with_timeout(PATIENCE);
        let error = eventually_async("the loss of the leader", async || {
            none.get("k").serializable().await.err()
        })
        .await;
        assert!(error.is(client::EtcdError::NoLeader), "{error}");
        client.with_timeout(SHORT_TIMEOUT).get("k").serializable().await.expect_err("no leader");
    });
}

#[test]
fn a_unix_socket_is_an_endpoint() {
    run(async {
        let cluster = start(1);
        let scratch = Scratch::new("socket");
        let path = scratch.join("wire.sock");
        let listener = tokio::net::UnixListener::bind(&path).expect("a socket");
        let target = cluster.address(0);
        let proxy = tokio::spawn(async move {
            let (mut local, _) = listener.accept().await.expect("a connection");
            let mut remote = TcpStream::connect(target).await.expect("the server");
            let _ = tokio::io::copy_bidirectional(&mut local, &mut remote).await;
        });
        let endpoint = format!("unix://{}", path.display());
        let client = Client::connect(Config::new([endpoint])).await.expect("a client");
        client.put("k", "v").await.expect("put");
        proxy.abort();
    });
}
