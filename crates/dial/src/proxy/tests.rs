//! The proxies and destinations are mocks on loopback. `0.0.0.0` reaches them too, but has a proxy.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use testkit::{PATIENCE, in_time};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket};
use tokio::time::{Instant, sleep};

use super::route::Kind;
use super::*;

const PASSWORD: &str = "s3cret";

fn proxies(variables: &[(&str, &str)]) -> Proxies {
    Proxies::new(|name| Some(variables.iter().find(|pair| pair.0 == name)?.1.to_owned()))
}

fn proxy_of(proxies: &Proxies, protocol: Protocol, address: &str) -> Option<String> {
    Some(proxies.variable(protocol, address)?.url.as_ref()?.address(protocol))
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
        let failure = proxies.failure(Protocol::Grpc, "m.test:1");
        assert_eq!(failure.is_some(), is_valid, "{url}");
        let shown = format!("{proxies:?} {failure:?}");
        assert!(!shown.contains(PASSWORD) && !shown.contains("115, 51"), "{shown}");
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
async fn greet(proxies: &Proxies, protocol: Protocol, address: &str) -> io::Result<Kind> {
    let destination = Destination::new(protocol, address, PATIENCE);
    let connecting = proxies.connect(destination, |mut stream, route| async move {
        let mut greeting = [0; 5];
        stream.read_exact(&mut greeting).await?;
        if &greeting == b"hello" { Ok(route.kind) } else { Err(io::Error::other("no greeting")) }
    });
    let result = in_time("a connection", connecting).await;
    result.map_err(|failure| proxies.explain(protocol, address, failure.into()))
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
        let route = greet(&proxies, protocol, &format!("0.0.0.0:{port}")).await;
        assert_eq!(route.expect(scheme), Kind::Tunnel);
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
async fn a_failing_proxy_is_bypassed_or_named() {
    let (member, _) = listen(|mut stream| async move { stream.write_all(b"hello").await }).await;
    let (_socket, closed) = closed_port();
    for (response, then, reason) in [
        ("HTTP/1.1 407 s3cret\r\n\r\ns3cret", "wait", Some("status 407")),
        ("HTTP/1.1 401 No\r\n\r\n", "wait", Some("status 401: the user or password")),
        ("HTTP/1.1 503 No\r\n\r\n", "wait", Some("status 503")),
        ("s3cret", "wait", Some("not valid HTTP")),
        ("HTTP/1.1 200 OK\r\n", "repeat", Some("not valid HTTP")),
        ("HTTP/1.1 200 OK\r\n\r\n", "repeat", Some("no greeting")),
        ("HTTP/1.1 200 OK\r\n\r\n", "close", Some("early eof")),
        ("HTTP/1.1 200 OK\r\n\r\n", "wait", None),
        ("", "close", Some("end of file")),
        ("", "wait", None),
    ] {
        let (proxy, connections) = listen(move |stream| misbehave(stream, response, then)).await;
        let proxies = proxies(&[("HTTPS_PROXY", &format!("me:{PASSWORD}@127.0.0.1:{proxy}"))]);
        for _ in 0..3 {
            let route = greet(&proxies, Protocol::Grpc, &format!("0.0.0.0:{member}")).await;
            assert_eq!(route.expect(response), Kind::Direct);
        }
        assert_eq!(connections.load(Relaxed), 1, "{response}");
        let Some(reason) = reason else { continue };
        let result = greet(&proxies, Protocol::Grpc, &format!("0.0.0.0:{closed}")).await;
        let error = result.expect_err(response);
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
        let error = error.to_string();
        assert!(error.contains(&format!("proxy 127.0.0.1:{proxy} of HTTPS_PROXY")), "{error}");
        assert!(error.contains(reason) && !error.contains(PASSWORD), "{error}");
    }
    for url in [format!("127.0.0.1:{closed}"), "http://[".to_owned()] {
        let proxies = proxies(&[("HTTPS_PROXY", &url)]);
        let route = greet(&proxies, Protocol::Grpc, &format!("0.0.0.0:{member}")).await;
        assert_eq!(route.expect(&url), Kind::Direct);
    }
}

/// Races a tunnel, a direct connection and forwarding, each like `a400`: it accepts, refuses or
/// fails otherwise after so many milliseconds. Returns the routes that began, and the result.
async fn timeline(proxies: &Proxies, routes: &str) -> String {
    let variable = proxies.http.as_ref().expect("a variable");
    let destination = Destination::new(Protocol::Http, "m.test:1", Duration::from_secs(2));
    let start = Instant::now();
    let began = std::cell::RefCell::new(String::new());
    let attempt = |route: Route<'_>| {
        let kind = route.kind;
        *began.borrow_mut() += &format!("{kind:?}@{} ", start.elapsed().as_millis());
        let (outcome, delay) = routes.split(' ').nth(kind as usize).expect("a route").split_at(1);
        Box::pin(async move {
            sleep(Duration::from_millis(delay.parse().expect("a number"))).await;
            match outcome {
                "a" => Ok(kind),
                "r" => Err(Failure::Dial(ErrorKind::ConnectionRefused.into())),
                "f" => Err(Failure::Dial(ErrorKind::TimedOut.into())),
                _ => Err(Failure::Handshake(io::Error::from(ErrorKind::InvalidData))),
            }
        })
    };
    let url = variable.url.as_ref().expect("a URL");
    let result = match race::run(variable, url, destination, attempt).await {
        Ok(kind) => format!("{kind:?}"),
        Err(failure) => format!("{:?}", io::Error::from(failure).kind()),
    };
    format!("{}=> {result}@{}", began.borrow(), start.elapsed().as_millis())
}

#[tokio::test(start_paused = true)]
async fn routes_race_and_the_result_is_remembered() {
    // Each step has the seconds since the last one, the routes, and the timeline.
    let scenarios: [&[(u64, &str, &str)]; 7] = [
        // A proxy that works is used, also over a long link, until it fails. Later it recovers.
        &[
            (0, "a800 a800 a800", "Tunnel@0 Direct@300 Forward@600 => Tunnel@800"),
            (0, "r0 a400 a800", "Tunnel@0 Direct@0 Forward@300 => Direct@400"),
            (29, "a1 a400 a1", "Direct@0 => Direct@400"),
            (1, "a1 a400 a1", "Tunnel@0 => Tunnel@1"),
        ],
        // A silent proxy delays one connection, and not the news that a member has stopped.
        &[
            (0, "f9000 a1 f9000", "Tunnel@0 Direct@300 => Direct@301"),
            (500, "f9000 a1 f9000", "Direct@0 => Direct@1"),
            (0, "f9000 r1 f9000", "Direct@0 => ConnectionRefused@1"),
            (5, "f9000 r1 f9000", "Tunnel@0 Direct@300 Forward@301 => ConnectionRefused@5000"),
            (0, "f9000 r1 f9000", "Direct@0 => ConnectionRefused@1"),
            (5, "a1 r1 a1", "Tunnel@0 => Tunnel@1"),
        ],
        // The direct route breaks after the proxy has recovered.
        &[
            (0, "r0 a1 r0", "Tunnel@0 Direct@0 => Direct@1"),
            (0, "a1 f2000 a1", "Direct@0 Tunnel@1000 => Tunnel@1001"),
            (0, "a1 f2000 a1", "Tunnel@0 => Tunnel@1"),
        ],
        // The proxy denies CONNECT, and is the only way.
        &[
            (0, "f1 f2000 a1", "Tunnel@0 Direct@1 Forward@301 => Forward@302"),
            (0, "f1 f2000 a1", "Forward@0 => Forward@1"),
        ],
        // A slow proxy behind a firewall that rejects.
        &[(0, "a4000 r0 f0", "Tunnel@0 Direct@300 Forward@300 => Tunnel@4000")],
        // The error is that of the route that got furthest.
        &[(0, "h1 f1 f1", "Tunnel@0 Direct@1 Forward@2 => InvalidData@3")],
        &[
            (0, "r1 f1 r1", "Tunnel@0 Direct@1 Forward@2 => TimedOut@3"),
            // The destination may just have started, so the proxy gets another chance.
            (0, "r1 a1 r1", "Tunnel@0 Direct@1 Tunnel@2 Direct@3 => Direct@4"),
        ],
    ];
    for steps in scenarios {
        let proxies = proxies(&[("HTTP_PROXY", "p.test:1")]);
        for &(seconds, routes, expected) in steps {
            sleep(Duration::from_secs(seconds)).await;
            assert_eq!(timeline(&proxies, routes).await, expected, "{routes} in {steps:?}");
        }
    }
}
