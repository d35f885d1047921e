//! Tests what each of the server's ports serves, and when. All of it is as in etcd 3.7.5.

use std::io::Write as _;
use std::net::TcpStream;

use testkit::etcd::{Client, Failure, Launch, Server};
use testkit::{Host, Scratch, eventually, http};

use crate::tls_ports::read_until_closed;

/// Sends a request, and returns everything that comes back until the server closes the connection.
fn response(address: &str, request: &[u8]) -> String {
    let mut socket = TcpStream::connect(address).expect("connect");
    socket.write_all(request).expect("send");
    String::from_utf8_lossy(&read_until_closed(socket)).into_owned()
}

/// The response status for `METHOD /path [body]`; `-` if there is no response.
fn status(address: &str, request: &str) -> String {
    let mut tokens = request.splitn(3, ' ');
    let mut next_token = || tokens.next().unwrap_or_default();
    let method = next_token();
    let path = next_token();
    let body = next_token();
    let length = body.len();
    let head = format!("{method} {path} HTTP/1.1\r\nHost: etcd\r\nConnection: close\r\n");
    let request = format!("{head}Content-Length: {length}\r\n\r\n{body}");
    let response = response(address, request.as_bytes());
    response.split(' ').nth(1).unwrap_or("-").to_owned()
}

/// Whether a put over gRPC is answered.
fn has_grpc(address: &str) -> bool {
    match Client::connect(address).put(b"key", b"value") {
        Ok(_) => true,
        Err(Failure::Broken(_)) => false,
        Err(failure) => panic!("{failure:?}"),
    }
}

#[test]
fn each_port_serves_its_own_endpoints() {
    let scratch = Scratch::new("ports");
    let host = Host::reserve();
    let [both, grpc, http, metrics] = [4001, 4002, 4003, 4004].map(|port| host.address(port));
    let metrics_url = format!("--listen-metrics-urls=http://{metrics}");
    let http_url = format!("--listen-client-http-urls=http://{http}");
    let _one = Launch::at(&scratch.join("one"), &both).start();
    let _split =
        Launch::at(&scratch.join("split"), &grpc).flags(&[&http_url, &metrics_url]).start();
    let ports = [&*both, &grpc, &http, &metrics];
    let put = r#"POST /v3/kv/put {"key":"YQ=="}"#;
    // The ports are for gRPC and HTTP, for gRPC alone, for HTTP alone, and for metrics.
    for (request, expected) in [
        ("GET /metrics", "200 - 200 200"),
        ("GET /health", "200 - 200 200"),
        ("GET /livez", "200 - 200 200"),
        ("GET /livez/serializable_read", "200 - 200 200"),
        ("GET /readyz", "200 - 200 200"),
        ("GET //health", "307 - 307 307"),
        ("GET /version", "200 - 200 404"),
        ("GET /debug/vars", "200 - 200 404"),
        ("GET /debug/pprof/", "404 - 404 404"),
        ("GET /debug/requests", "404 - 404 404"),
        ("GET /", "404 - 404 404"),
        ("GET /v3", "307 - 307 404"),
        ("GET /v3/kv/range", "501 - 501 404"),
        (put, "200 - 200 404"),
        ("POST /metrics", "200 - 200 200"),
        ("POST /health", "405 - 405 405"),
        ("POST /debug/vars", "405 - 405 404"),
        ("OPTIONS /", "200 - 200 404"),
        ("OPTIONS /health", "200 - 200 405"),
    ] {
        let actual = ports.map(|port| status(port, request)).join(" ");
        assert_eq!(actual, expected, "{request}");
    }
    assert_eq!(ports.map(has_grpc), [true, true, false, false]);
}

#[test]
fn probes_are_answered_before_there_is_a_quorum() {
    let scratch = Scratch::new("probes");
    let host = Host::reserve();
    let metrics = host.address(4001);
    let clients = host.address(4002);
    let peer_url = |number: u16| format!("http://{}", host.address(4010 + number));
    let members = [0, 1, 2].map(|number| format!("n{number}={}", peer_url(number)));
    let server = Launch::at(&scratch.data(), &clients)
        .flags(&["--name=n0", &format!("--initial-cluster={}", members.join(","))])
        .flags(&[&format!("--listen-peer-urls={}", peer_url(0))])
        .flags(&[&format!("--initial-advertise-peer-urls={}", peer_url(0))])
        .flags(&[&format!("--listen-metrics-urls=http://{metrics}")])
        .start_waiting();
    eventually("metrics port", || TcpStream::connect(&metrics).ok());
    for (request, expected) in [
        ("GET /livez", (200, "ok\n")),
        ("GET /health?serializable=true", (200, r#"{"health":"true","reason":""}"#)),
        ("GET /health", (503, "{\"health\":\"false\",\"reason\":\"RAFT NO LEADER\"}\n")),
        ("GET /readyz?exclude=linearizable_read", (200, "ok\n")),
        ("GET /version", (404, "404 page not found\n")),
    ] {
        let (status, body) = http(&metrics, request);
        assert_eq!((status, &*body), expected, "{request}");
    }
    let (status, body) = http(&metrics, "GET /metrics");
    assert!(status == 200 && body.contains("\netcd_server_has_leader 0\n"), "{status} {body}");
    server.terminate();
}

#[test]
fn proxy_checks_probes_and_scrapes_get_the_expected_responses() {
    let scratch = Scratch::new("around");
    let host = Host::reserve();
    let address = host.address(4001);
    let _server = Launch::at(&scratch.data(), &address).start();
    // The check of HAProxy's `option httpchk`.
    let checked = response(&address, b"OPTIONS / HTTP/1.0\r\n\r\n");
    assert!(checked.starts_with("HTTP/1.0 200 OK\r\n"), "{checked}");
    // A probe with `scheme: HTTPS` by mistake, which begins with a TLS handshake.
    let hello = [&[0x16, 3, 1, 0, 40, 1, 0, 0, 36, 3, 3][..], &[0; 34], b"\r\n"].concat();
    assert_eq!(response(&address, &hello), "");
    // A scrape by Prometheus, with all formats that it accepts.
    let scrape = "GET /metrics HTTP/1.1\r\nHost: etcd\r\nConnection: close\r\nAccept: application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.6,application/openmetrics-text;version=0.0.1;q=0.5,text/plain;version=1.0.0;escaping=allow-utf-8;q=0.4,text/plain;version=0.0.4;q=0.3,*/*;q=0.2\r\nAccept-Encoding: gzip\r\n\r\n";
    let scraped = response(&address, scrape.as_bytes());
    let (head, body) = scraped.split_once("\r\n\r\n").expect("a head");
    for field in
        ["Content-Type: text/plain; version=0.0.4; charset=utf-8", "Content-Encoding: gzip"]
    {
        assert!(head.contains(field), "{head}");
    }
    assert!(body.len() < 40_000, "{} bytes", body.len());
}

/// As with Go, an address of zeros includes the IPv6 addresses.
#[test]
fn clients_of_ipv6_are_served() {
    if std::net::TcpListener::bind("[::1]:0").is_err() {
        testkit::skip("no IPv6 here");
        return;
    }
    let scratch = Scratch::new("ipv6");
    let port_of = |server: &Server| server.address.rsplit(':').next().expect("a port").to_owned();
    for (number, (listen, hosts)) in [
        ("0.0.0.0:0", &["127.0.0.1", "[::1]"][..]),
        ("[::]:0", &["127.0.0.1", "[::1]"]),
        ("[::1]:0", &["[::1]"]),
    ]
    .into_iter()
    .enumerate()
    {
        let server = Launch::at(&scratch.join(&number.to_string()), listen).start();
        for host in hosts {
            let address = format!("{host}:{}", port_of(&server));
            assert_eq!(status(&address, "GET /health"), "200", "{listen} {host}");
            assert!(has_grpc(&address), "{listen} {host}");
        }
    }
}
