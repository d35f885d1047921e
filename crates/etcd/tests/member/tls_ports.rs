//! Tests what ports with TLS serve, and to which clients.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread;

use testkit::etcd::{Authority, Client, Launch, with};
use testkit::{Host, PATIENCE, Scratch, http};

use crate::support::with_client_tls;

fn request(method: &str, path: &str) -> http::Request<()> {
    let request = http::Request::builder().method(method).uri(format!("https://127.0.0.1{path}"));
    request.header("content-type", "application/json").body(()).expect("a request")
}

/// What the server sends before it closes or resets the connection.
pub(crate) fn read_until_closed(mut socket: TcpStream) -> Vec<u8> {
    socket.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    let mut bytes = Vec::new();
    let end = socket.read_to_end(&mut bytes);
    let is_open = end.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock);
    assert!(!is_open, "waited in vain for the server to close the connection");
    bytes
}

#[test]
fn one_port_serves_calls_endpoints_and_the_gateway() {
    let scratch = Scratch::new("tls");
    let authority = Authority::new(&scratch);
    authority.sign("server", 1);
    authority.sign("client", 2);
    let mut server = with_client_tls(Launch::new(&scratch.data()), &authority).start();
    let address = server.address.clone();

    let client = authority.client(Some("client"), "h2").connect(&address).expect("served");
    client.put(b"a", b"b").expect("a write");
    assert_eq!(client.get(b"a").expect("a read").as_deref(), Some(&b"b"[..]));
    let (status, body) = client.page(request("GET", "/version"), "");
    assert!(status == 200 && body.contains(r#""etcdserver":"3.7.5""#), "{status} {body}");
    let (status, body) = client.page(request("POST", "/v3/kv/range"), r#"{"key":"YQ=="}"#);
    assert!(status == 200 && body.contains(r#""value":"Yg==""#), "{status} {body}");
    assert_eq!(client.page(request("GET", "/nope"), "").0, 404);
    // This response is larger than a frame.
    let (status, metrics) = client.page(request("GET", "/metrics"), "");
    assert!(status == 200 && metrics.len() > 16 << 10, "{status}");
    assert!(client.put(b"c", b"d").is_ok());

    let by_http1 = authority.client(Some("client"), "http/1.1");
    let response = by_http1.get(&address, "/health").expect("served");
    assert!(response.starts_with("HTTP/1.1 200 OK\r\n"), "{response}");

    let rejected = authority.client(None, "http/1.1").get(&address, "/health");
    assert_eq!(rejected, Err("remote error: tls: certificate required".to_owned()));
    server.wait_for("rejected connection on client endpoint");
    let mut plain = TcpStream::connect(&address).expect("connect");
    plain.write_all(b"GET /health HTTP/1.1\r\nHost: etcd\r\n\r\n").expect("sent");
    assert_eq!(read_until_closed(plain), b"");
    server.wait_for("rejected connection on client endpoint");
    let end = server.terminate();
    for part in [
        r#""msg":"serving client traffic securely""#,
        r#""error":"tls: client didn't provide a certificate""#,
        r#""error":"tls: first record does not look like a TLS handshake""#,
    ] {
        assert!(end.log().contains(part), "{part} is not in\n{}", end.log());
    }
    assert!(!end.log().contains("PRIVATE KEY"));
}

#[test]
fn without_a_bundle_a_client_needs_an_allowed_name_from_one_of_the_systems_cas() {
    let scratch = Scratch::new("tls-system");
    let authority = Authority::new(&scratch);
    authority.sign("server", 1);
    authority.sign_for("allowed", 2, "a.example");
    authority.sign_for("other", 3, "b.example");
    let flags = authority.flags("");
    let bundle = flags.iter().find_map(|flag| flag.strip_prefix("--trusted-ca-file="));
    for (system_cas, is_trusted) in [(bundle.expect("a bundle"), true), ("/dev/null", false)] {
        let launch = with(Launch::new(&scratch.data()), &flags[..2]).flags(&[
            "--listen-client-urls=https://127.0.0.1:0",
            "--client-cert-auth",
            "--client-cert-allowed-hostname=a.example",
        ]);
        let server = launch.env("SSL_CERT_FILE", system_cas).start();
        let is_served = [Some("allowed"), Some("other"), None]
            .map(|name| authority.client(name, "http/1.1").get(&server.address, "/health").is_ok());
        assert_eq!(is_served, [is_trusted, false, false]);
        server.terminate();
    }
}

#[test]
fn one_address_may_serve_with_and_without_tls() {
    let scratch = Scratch::new("tls-both");
    let authority = Authority::new(&scratch);
    authority.sign("server", 1);
    let host = Host::reserve();
    let address = host.address(4001);
    let urls = format!("--listen-client-urls=http://{address},https://{address}");
    let flags = authority.flags("");
    let server = with(Launch::new(&scratch.data()), &flags[..2]).flags(&[&urls]).start();
    server.client().put(b"a", b"b").expect("a write");
    assert_eq!(http(&server.address, "GET /health").0, 200);
    let mut client = tls::Options::default();
    client.insecure_skip_verify = true;
    let client = tls::Connector::new(&client, &["h2"]).expect("a client");
    let client = testkit::etcd::TlsClient(client).connect(&server.address).expect("served");
    assert!(client.get(b"a").expect("a read").is_some());
    let end = server.terminate();
    assert!(end.log().contains("ignoring key and cert files"), "{}", end.log());
}

#[test]
fn members_and_clients_may_have_certificates_that_are_made_for_them() {
    let scratch = Scratch::new("tls-auto");
    let flags = [
        "--auto-tls",
        "--peer-auto-tls",
        "--listen-client-urls=https://127.0.0.1:0",
        "--listen-peer-urls=https://127.0.0.1:0",
    ];
    let server = Launch::new(&scratch.data()).flags(&flags).start();
    let mut options = tls::Options::default();
    options.trusted_ca = Some(scratch.join("data/fixtures/client/cert.pem"));
    let client = tls::Connector::new(&options, &["h2"]).expect("a client");
    let client = testkit::etcd::TlsClient(client).connect(&server.address).expect("served");
    client.put(b"a", b"b").expect("a write");
    assert!(scratch.join("data/fixtures/peer/key.pem").exists());
    server.terminate();
}

/// A cluster as kubeadm starts it, in which all members and clients present certificates. It is in
/// the middle of an upgrade, so its members have the flags for etcd 3.5 and those for 3.6.
#[test]
fn members_of_a_cluster_speak_tls_to_each_other() {
    const KUBEADM_FLAGS: [[&str; 2]; 2] = [
        [
            "--experimental-initial-corrupt-check=true",
            "--experimental-watch-progress-notify-interval=5s",
        ],
        ["--feature-gates=InitialCorruptCheck=true", "--watch-progress-notify-interval=5s"],
    ];
    let scratch = Scratch::new("tls-cluster");
    let authority = Authority::new(&scratch);
    let host = Host::reserve();
    authority.sign_for("server", 1, &host.to_string());
    let url = |number: usize| format!("https://{}", host.address(4010 + number as u16));
    let members: Vec<String> = (0..3).map(|number| format!("n{number}={}", url(number))).collect();
    let launch = |number: usize| {
        let launch = Launch::new(&scratch.join(&format!("n{number}")));
        let launch = launch.flags(&KUBEADM_FLAGS[number % 2]).flags(&["--snapshot-count=10000"]);
        with(launch, &[authority.flags(""), authority.flags("peer-")].concat()).flags(&[
            &format!("--name=n{number}"),
            &format!("--listen-peer-urls={}", url(number)),
            &format!("--initial-advertise-peer-urls={}", url(number)),
            &format!("--initial-cluster={}", members.join(",")),
            "--listen-client-urls=https://127.0.0.1:0",
        ])
    };
    let starting: Vec<_> = (0..3).map(launch).collect();
    let starting = starting.into_iter().map(|launch| thread::spawn(move || launch.start()));
    let starting: Vec<_> = starting.collect();
    let servers: Vec<_> =
        starting.into_iter().map(|thread| thread.join().expect("serves")).collect();
    let client = authority.client(Some("server"), "h2");
    let clients: Vec<Client> =
        servers.iter().map(|server| client.connect(&server.address).expect("served")).collect();
    for client in &clients {
        client.put(b"a", b"b").expect("a write");
    }
    for client in clients {
        let (_, keys) = client.all().expect("a read");
        assert_eq!(keys[0].version, 3);
    }
    for server in servers {
        let log = server.terminate().log();
        // A member that has stopped before this one may have left a handshake unfinished.
        let is_cut_short =
            |line: &str| ["reset by peer", "Broken pipe", "EOF"].iter().any(|it| line.contains(it));
        let mut rejections = log.lines().filter(|line| line.contains("rejected connection"));
        assert!(rejections.all(is_cut_short), "{log}");
    }
}

#[test]
fn a_url_with_tls_needs_a_certificate() {
    let scratch = Scratch::new("tls-none");
    for (flag, expected) in [
        (
            "--listen-client-urls=https://127.0.0.1:0",
            "TLS key/cert (--cert-file, --key-file) must be provided for client url https://127.0.0.1:0 with HTTPS scheme",
        ),
        (
            "--listen-metrics-urls=https://127.0.0.1:0",
            "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url",
        ),
        (
            "--listen-peer-urls=https://127.0.0.1:0",
            "cannot listen on TLS for 127.0.0.1:0: KeyFile and CertFile are not presented",
        ),
    ] {
        let end = Launch::new(&scratch.data()).flags(&[flag]).end();
        assert_eq!(end.code(), 1);
        assert_eq!(end.errors().last().map(String::as_str), Some(expected));
    }
}

/// The stalled clients begin a handshake and go no further.
#[test]
fn stalled_handshakes_do_not_affect_other_clients() {
    const STALLED: usize = 300;
    let scratch = Scratch::new("tls-stalled");
    let authority = Authority::new(&scratch);
    authority.sign("server", 1);
    let server = with_client_tls(Launch::new(&scratch.data()), &authority).start();
    let partial_hellos: [&[u8]; 3] = [&[], &[22], &[22, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3]];
    let stalled: Vec<TcpStream> = (0..STALLED)
        .map(|number| {
            let mut socket = TcpStream::connect(&server.address).expect("connect");
            socket.write_all(partial_hellos[number % partial_hellos.len()]).expect("sent");
            socket
        })
        .collect();
    let client: Client =
        authority.client(Some("server"), "h2").connect(&server.address).expect("served");
    client.put(b"a", b"b").expect("a write");
    // The server closes all of them.
    stalled.into_iter().for_each(|socket| drop(read_until_closed(socket)));
    client.put(b"a", b"c").expect("a write");
    server.terminate();
}

#[test]
fn a_member_reports_weak_suites_and_the_expiry_of_its_certificates() {
    let scratch = Scratch::new("tls-expiry");
    let authority = Authority::new(&scratch);
    authority.sign_until("server", 2020);
    let suites =
        "--cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_RSA_WITH_AES_128_GCM_SHA256";
    let launch = with(Launch::new(&scratch.data()), &authority.flags("peer-")).flags(&[suites]);
    let server = launch.flags(&["--listen-peer-urls=https://127.0.0.1:0"]).start();
    let series = |name: &str, kind: &str, file: &str| {
        let labels = format!("common_name={name:?},file={:?},kind={kind:?}", authority.path(file));
        format!("etcd_tls_certificate_expiration_timestamp_seconds{{{labels},position=\"1\"}} ")
    };
    let has = |line: String| http(&server.address, "GET /metrics").1.contains(&line);
    assert!(has(series("CA", "authority", "ca.crt")));
    assert!(has(series("CA", "authority", "ca.crt").replace("expiration_timestamp", "lifetime")));
    assert!(has(series("server", "own", "server.crt") + "1.5778368e+09"));
    authority.sign_until("server", 2100);
    assert!(has(series("server", "own", "server.crt") + "4.1024448e+09"));
    let end = server.terminate();
    for part in
        ["certificate has expired", "weak and not supported: TLS_RSA_WITH_AES_128_GCM_SHA256"]
    {
        assert_eq!(end.log().matches(part).count(), 1, "{part} in\n{}", end.log());
    }
}

#[test]
fn a_self_signed_certificate_has_the_name_of_a_socket_but_not_its_path() {
    let scratch = Scratch::new("tls-auto-socket");
    let launch = Launch::bare(&scratch.join(".")).flags(&[
        "--data-dir=data",
        "--auto-tls",
        "--peer-auto-tls",
        "--listen-client-urls=unixs://client.sock:1,unixs://./path.sock",
        "--advertise-client-urls=unixs://client.sock:1",
        "--listen-peer-urls=unixs://peer.sock",
    ]);
    launch.start().terminate();
    for (side, name) in [("client", &b"client.sock"[..]), ("peer", b"peer.sock")] {
        let pem = std::fs::read(scratch.join(&format!("data/fixtures/{side}/cert.pem")));
        let der = gotext::pem::blocks(&pem.expect("a file")).next().expect("a certificate").bytes;
        let contains = |bytes: &[u8]| der.windows(bytes.len()).any(|window| window == bytes);
        // This is the tag of a DNS name.
        assert!(contains(&[&[0x82, name.len() as u8], name].concat()), "{side}");
        assert!(!contains(b"path.sock"));
    }
}
