//! The proxies and destinations are mocks on loopback. `0.0.0.0` reaches them too, but has a proxy.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use testkit::{PATIENCE, in_time};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket};

use super::*;

const PASSWORD: &str = "s3cret";

fn proxies(variables: &[(&str, &str)]) -> Proxies {
    Proxies::new(|name| Some(variables.iter().find(|pair| pair.0 == name)?.1.to_owned()))
}

fn proxy_of(proxies: &Proxies, protocol: Protocol, address: &str) -> Option<String> {
    Some(proxies.variable(protocol, address)?.url.as_ref().ok()?.address(protocol))
}

/// Each line has `NO_PROXY`, an address, and the result of `golang.org/x/net/http/httpproxy`.
#[test]
fn no_proxy_gives_the_results_of_go() {
    for line in include_str!("no_proxy_cases.txt").lines() {
        let [list, address, result] = line.split('|').collect::<Vec<_>>()[..] else { panic!() };
        assert_eq!(NoProxy::parse(list).excludes(address), result == "direct", "{line}");
    }
    assert!(NoProxy::parse("").excludes("a.test\r\nX:1"));
}

#[test]
fn the_protocol_selects_the_variable() {
    for (variables, expected) in [
        (&[("HTTP_PROXY", "a:1"), ("HTTPS_PROXY", "b:1")][..], "b:1 a:1 b:1"),
        (&[("https_proxy", "a:1"), ("HTTPS_PROXY", "b:1")], "b:1 - b:1"),
        (&[("http_proxy", "a:1"), ("HTTP_PROXY", "")], "- a:1 -"),
        (&[("ALL_PROXY", "a:1")], "- - -"),
        (&[("HTTP_PROXY", "a"), ("HTTPS_PROXY", "b"), ("REQUEST_METHOD", "GET")], "b:443 - b:80"),
        (&[("HTTPS_PROXY", "b:1"), ("no_proxy", "test")], "- - -"),
        (&[("HTTPS_PROXY", "b:1"), ("no_proxy", "test"), ("NO_PROXY", "x")], "b:1 - b:1"),
        (
            &[("HTTP_PROXY", "SOCKS5H://a/"), ("HTTPS_PROXY", "https://[::1]")],
            "[::1]:443 a:1080 [::1]:443",
        ),
    ] {
        let proxies = proxies(variables);
        let found = [Protocol::Grpc, Protocol::Http, Protocol::Https]
            .map(|protocol| proxy_of(&proxies, protocol, "m.test:1").unwrap_or("-".to_owned()));
        assert_eq!(found.join(" "), expected, "{variables:?}");
    }
}

#[test]
fn no_form_of_a_url_shows_its_password() {
    for (url, is_valid) in [
        ("http://me:s3cret@p:1", true),
        ("me:s3cret@p:1", true),
        ("s3cret@p", true),
        ("http://me:a@s3cret@p:1/", true),
        ("http://me:s3cret", false),
        ("http://s3cret:12/3@p:1", false),
        ("http://me:a@s3cret#b@p:1", false),
        ("me:s3cret://a@p:1", false),
        ("http://me:s3cret%zz@p:1", false),
        ("http://me:s3cret@p:99999", false),
        ("http://me:s3cret@", false),
        ("http://me:s3cret p:1", false),
        ("http:/me:s3cret@p:1", false),
        ("\"http://me:s3cret@p:1\"", false),
    ] {
        let proxies = proxies(&[("HTTPS_PROXY", url)]);
        let route = proxies.route(Destination::new(Protocol::Grpc, "m.test:1", PATIENCE));
        assert_eq!(route.is_ok(), is_valid, "{url}");
        let name = proxies.describe(Protocol::Grpc, "m.test:1");
        let shown = format!("{proxies:?} {route:?} {name:?}");
        assert!(!shown.contains(PASSWORD) && !shown.contains("115, 51"), "{shown}");
    }
}

#[test]
fn an_invalid_url_is_ignored_only_if_another_cluster_would_be_noticed() {
    let proxies = proxies(&[("HTTP_PROXY", "http://["), ("HTTPS_PROXY", "http://[")]);
    let destination = |protocol| Destination::new(protocol, "m.test:1", PATIENCE);
    let error = proxies.route(destination(Protocol::Grpc)).expect_err("a plaintext client");
    assert!(error.to_string().contains("URL is invalid"), "{error}");
    let with_tls = destination(Protocol::Grpc).with_tls(true);
    for identified in [with_tls, destination(Protocol::Http), destination(Protocol::Https)] {
        assert!(proxies.route(identified).expect("a route").proxy.is_none(), "{identified:?}");
    }
}

/// Runs `serve` for each connection. Returns the port and the number of connections.
async fn listen<F: Future<Output = io::Result<()>> + Send + 'static>(
    serve: impl Fn(TcpStream) -> F + Send + 'static,
) -> (u16, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let connections = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&connections);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            counter.fetch_add(1, Relaxed);
            tokio::spawn(serve(stream));
        }
    });
    (port, connections)
}

/// A port that refuses connections for as long as the socket exists.
fn closed_port() -> (TcpSocket, u16) {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let port = socket.local_addr().expect("an address").port();
    (socket, port)
}

/// Connects to a destination that greets with `hello`.
async fn greet(proxies: &Proxies, protocol: Protocol, address: &str) -> io::Result<()> {
    let connecting = async {
        let mut stream = proxies.connect(Destination::new(protocol, address, PATIENCE)).await?;
        let mut greeting = [0; 5];
        stream.read_exact(&mut greeting).await?;
        if &greeting == b"hello" { Ok(()) } else { Err(io::Error::other("no greeting")) }
    };
    let result = in_time("a connection", connecting).await;
    result.map_err(|error| proxies.explain(protocol, address, error))
}

#[tokio::test]
async fn tunnels_carry_the_name_and_the_password() {
    let connect = format!(
        "CONNECT 0.0.0.0:PORT HTTP/1.1\r\nHost: 0.0.0.0:PORT\r\nUser-Agent: quorate/{}\r\n\
         Proxy-Authorization: Basic bWU6YS9i\r\n\r\n",
        env!("CARGO_PKG_VERSION")
    );
    let (_socket, port) = closed_port();
    let connect = connect.replace("PORT", &port.to_string()).into_bytes();
    let socks = [b"\x05\x02\0\x02\x01\x02me\x03a/b\x05\x01\0\x01\0\0\0\0", &port.to_be_bytes()[..]];
    for (scheme, protocol, request, response) in [
        ("http", Protocol::Http, &connect, &b"HTTP/1.0 200 OK\n\nhello"[..]),
        ("https", Protocol::Grpc, &connect, b"HTTP/1.1 200\r\nVia: x\r\n\r\nhello"),
        ("socks5", Protocol::Https, &socks.concat(), b"\x05\x02\x01\0\x05\0\0\x03\x01a\0\0hello"),
    ] {
        let (sender, mut requests) = tokio::sync::mpsc::unbounded_channel();
        let (proxy, _) = listen(move |mut stream| {
            let sender = sender.clone();
            async move {
                stream.write_all(response).await?;
                let mut request = Vec::new();
                stream.read_to_end(&mut request).await?;
                sender.send(request).map_err(io::Error::other)
            }
        })
        .await;
        let url = format!("{scheme}://me:a%2Fb@127.0.0.1:{proxy}");
        let proxies = proxies(&[("HTTP_PROXY", &url), ("HTTPS_PROXY", &url)]);
        greet(&proxies, protocol, &format!("0.0.0.0:{port}")).await.expect(scheme);
        assert_eq!(in_time("a request", requests.recv()).await.as_ref(), Some(request));
    }
}

/// Sends `response`, and then closes, stays silent or repeats a header forever.
async fn misbehave(mut stream: TcpStream, response: &str, then: &str) -> io::Result<()> {
    stream.write_all(response.as_bytes()).await?;
    match then {
        "close" => stream.shutdown().await?,
        "repeat" => loop {
            stream.write_all(b"Header: value\r\n").await?;
        },
        _ => {}
    }
    stream.read_to_end(&mut Vec::new()).await.map(drop)
}

#[tokio::test]
async fn a_failing_proxy_is_named_and_never_bypassed() {
    let (member, direct_connections) =
        listen(|mut stream| async move { stream.write_all(b"hello").await }).await;
    let member = format!("0.0.0.0:{member}");
    let (_socket, closed) = closed_port();
    let mut cases = vec![(format!("127.0.0.1:{closed}"), "refused")];
    for (response, then, reason) in [
        ("HTTP/1.1 407 s3cret\r\n\r\ns3cret", "wait", "status 407"),
        ("HTTP/1.1 401 No\r\n\r\n", "wait", "status 401: the user or password"),
        ("HTTP/1.1 503 No\r\n\r\n", "wait", "status 503"),
        ("s3cret", "wait", "not valid HTTP"),
        ("HTTP/1.1 200 OK\r\n", "repeat", "not valid HTTP"),
        ("HTTP/1.1 200 OK\r\n\r\n", "repeat", "no greeting"),
        ("HTTP/1.1 200 OK\r\n\r\n", "close", "early eof"),
        ("", "close", "end of file"),
    ] {
        let (proxy, _) = listen(move |stream| misbehave(stream, response, then)).await;
        cases.push((format!("me:{PASSWORD}@127.0.0.1:{proxy}"), reason));
    }
    for (url, reason) in cases {
        let proxies = proxies(&[("HTTP_PROXY", &url), ("HTTPS_PROXY", &url)]);
        for protocol in [Protocol::Grpc, Protocol::Http, Protocol::Https] {
            let error = greet(&proxies, protocol, &member).await.expect_err(reason);
            assert_ne!(error.kind(), ErrorKind::ConnectionRefused, "the member is running");
            let error = error.to_string();
            assert!(error.contains(reason) && error.ends_with("_PROXY)"), "{error}");
            assert!(!error.contains(PASSWORD), "{error}");
        }
    }
    assert_eq!(direct_connections.load(Relaxed), 0);
}

#[tokio::test]
async fn a_silent_proxy_is_not_bypassed() {
    let (member, _) = listen(|mut stream| async move { stream.write_all(b"hello").await }).await;
    let (proxy, _) = listen(|stream| misbehave(stream, "", "wait")).await;
    let proxies = proxies(&[("HTTPS_PROXY", &format!("127.0.0.1:{proxy}"))]);
    let member = format!("0.0.0.0:{member}");
    let destination = Destination::new(Protocol::Grpc, &member, Duration::from_millis(50));
    in_time("a failure", proxies.connect(destination)).await.expect_err("no tunnel");
}
