//! The causes of failed connections as values. Those of TLS are in `security`.

use std::sync::Arc;
use std::time::Duration;

use client::{Config, ConnectError, ConnectErrorKind, Error};
use testkit::{Port, Scratch, eventually_async};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::listener::Listener;
use crate::support::{SHORT_TIMEOUT, connect_fast, run, with_proxy};

/// Reads until a request fails because of a connection error. Returns that error and the request's
/// error message.
async fn failure(config: Config) -> (ConnectError, String) {
    let client = connect_fast(config.first_connection_timeout(Duration::from_millis(20))).await;
    assert!(client.last_connect_error().is_none());
    eventually_async("a connection attempt to fail", async || {
        let error = client.get("k").await.expect_err("no server");
        let Error::Unreachable { reason } = error else { panic!("{error:?}") };
        Some((client.last_connect_error()?, reason))
    })
    .await
}

/// Sends the greeting, and keeps the connection open. Closes it if the greeting is `None`.
pub(crate) async fn greet(mut socket: TcpStream, greeting: Arc<Option<&'static [u8]>>) {
    let Some(greeting) = *greeting else { return };
    let _ = socket.write_all(greeting).await;
    let _ = socket.read_to_end(&mut Vec::new()).await;
}

#[test]
fn a_wrong_server_has_a_kind_and_advice() {
    use ConnectErrorKind::{ClosedAtOnce, NotGrpc, WantsTls};
    run(async {
        let https = "Use https:// in front of its address";
        let port = "Is this the port for clients of an etcd server?";
        let closed = "the server closed the connection at once, perhaps since it wants TLS";
        for (greeting, kind, cause, advice) in [
            (None, ClosedAtOnce, closed, https),
            (Some(&b"\x15\x03\x01\0\x02\x02\x46"[..]), WantsTls, "the server wants TLS", https),
            (Some(b"HTTP/1.1 400"), NotGrpc, "the server speaks HTTP/1 and not gRPC", port),
            (Some(b"SSH-2.0"), NotGrpc, "the server does not speak HTTP/2", port),
        ] {
            let server = Listener::start(&Arc::new(greeting), greet).await;
            let (error, text) = failure(Config::new([&server.endpoint])).await;
            assert_eq!(error.kind(), kind);
            assert_eq!(format!("http://{}", error.address()), server.endpoint);
            assert_eq!(text, format!("{}: {cause}. {advice}", error.address()));
        }
    });
}

#[test]
fn a_wrong_address_has_a_kind() {
    run(async {
        let (error, text) = failure(Config::new(["localhost"])).await;
        assert_eq!(error.kind(), ConnectErrorKind::InvalidAddress);
        assert!(text.starts_with("address localhost: missing port in address. "), "{text}");

        let scratch = Scratch::new("client");
        let path = scratch.join("none").display().to_string();
        let (error, text) = failure(Config::new([format!("unix://{path}")])).await;
        assert_eq!(error.kind(), ConnectErrorKind::Dial);
        assert!(error.is_unix_socket());
        assert_eq!(error.address(), path);
        assert!(text.starts_with(&format!("unix {path}: connect: ")), "{text}");
    });
}

#[test]
fn an_attempt_to_connect_ends_at_its_timeout() {
    run(async {
        let unresponsive = Listener::start(&Arc::new(Some(&b""[..])), greet).await;
        let config =
            Config::new([&unresponsive.endpoint]).connect_timeout(Duration::from_millis(50));
        let client = connect_fast(config).await;
        let short_timeout_client = client.with_timeout(SHORT_TIMEOUT);
        eventually_async("a connection attempt to time out", async || {
            short_timeout_client.get("k").await.expect_err("no answer");
            client.last_connect_error().filter(|error| error.kind() == ConnectErrorKind::TimedOut)
        })
        .await;
    });
}

#[test]
fn the_last_failure_belongs_to_the_last_call_that_timed_out() {
    with_proxy(async |proxy, client, _| {
        client.get("k").await.expect("get");
        let short_timeout_client = client.with_timeout(SHORT_TIMEOUT);
        let closed = Port::reserve();
        // This call has a connection of its own.
        let error = eventually_async("a connection attempt to fail", async || {
            short_timeout_client.status(&closed.address()).await.expect_err("nothing listens");
            client.last_connect_error()
        })
        .await;
        assert_eq!(error.kind(), ConnectErrorKind::Dial);
        assert_eq!(error.address(), closed.address());

        proxy.drop_responses(true);
        short_timeout_client.get("k").await.expect_err("no answer");
        assert!(client.last_connect_error().is_none());

        client.http(&closed.address(), "/version", None).await.expect_err("nothing listens");
        assert_eq!(client.last_connect_error().expect("a cause").address(), closed.address());
    });
}
