use std::io::{Read as _, Write as _};
use std::sync::atomic::Ordering;

use api::etcdserverpb as pb;
use testkit::kv;

use crate::client::{Client, PUT, metrics};
use crate::member::{Member, limits, read_until_closed};

/// Sends an HTTP request, and returns status line, headers and body.
pub(crate) fn get_endpoint(member: &Member, method: &str, path: &str) -> (String, String, String) {
    let mut socket = member.connect();
    let request = format!("{method} {path} HTTP/1.1\r\nHost: etcd\r\nConnection: close\r\n\r\n");
    // The request is sent byte by byte, which the detection of the protocol must handle.
    for byte in request.as_bytes() {
        socket.write_all(&[*byte]).expect("open");
    }
    let mut text = String::new();
    socket.read_to_string(&mut text).expect("an answer");
    let (head, body) = text.split_once("\r\n\r\n").expect("a head");
    let (status, headers) = head.split_once("\r\n").expect("headers");
    let status = status.strip_prefix("HTTP/1.1 ").expect("HTTP/1.1");
    (status.to_owned(), headers.to_lowercase(), body.to_owned())
}

fn body(member: &Member, path: &str) -> String {
    let (status, _, body) = get_endpoint(member, "GET", path);
    format!("{} {body}", status.split(' ').next().unwrap_or(""))
}

#[test]
fn version_and_unknown_paths() {
    let member = Member::start();
    assert_eq!(
        body(&member, "/version"),
        r#"200 {"etcdserver":"3.7.5","etcdcluster":"3.7.0","storage":"3.7.0"}"#
    );
    let (status, headers, _) = get_endpoint(&member, "POST", "/version");
    assert!(status.starts_with("405") && headers.contains("allow: get"), "{status} {headers}");
    let (_, headers, _) = get_endpoint(&member, "GET", "/version");
    assert!(headers.contains("content-type: application/json"), "{headers}");
    assert!(headers.contains("access-control-allow-origin: *"), "{headers}");
    *member.state.cluster_version.write() = None;
    *member.state.storage_version.write() = None;
    assert_eq!(
        body(&member, "/version"),
        r#"200 {"etcdserver":"3.7.5","etcdcluster":"not_decided","storage":"3.5.0"}"#
    );
    assert_eq!(body(&member, "/nope"), "404 404 page not found\n");
    let redirect = "307 <a href=\"/version\">Temporary Redirect</a>.\n\n";
    assert_eq!(body(&member, "//version"), redirect);
    let (status, headers, text) = get_endpoint(&member, "POST", "/x/../version?a=b");
    assert!(status.starts_with("307") && headers.contains("location: /version?a=b"), "{headers}");
    assert!(!headers.contains("content-type: ") && text.is_empty(), "{headers} {text}");
    assert!(body(&member, "/debug/vars").contains("\"raft.status\""));
}

/// Sends a request as it is, and returns status line, headers and body of the response.
pub(crate) fn response_to(member: &Member, request: &str) -> String {
    let mut socket = member.connect();
    socket.write_all(request.as_bytes()).expect("open");
    let mut response = Vec::new();
    while !response.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        socket.read_exact(&mut byte).expect("a head");
        response.extend(byte);
    }
    let head = String::from_utf8(response).expect("ASCII");
    let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: "));
    let mut body = vec![0; length.map_or(0, |text| text.parse().expect("a number"))];
    socket.read_exact(&mut body).expect("a body");
    head + std::str::from_utf8(&body).expect("UTF-8")
}

#[test]
fn web_pages_are_served_only_as_cors_allows() {
    let websocket = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                     Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
    let requests = [
        ("POST /v3/kv/deleterange", ""),
        ("POST /v3beta/kv/range", ""),
        ("GET /v3/watch", websocket),
    ];
    let page = |host: &str, origin: &str| {
        format!("Host: {host}\r\nOrigin: http://{origin}\r\nUser-Agent: Mozilla/5.0\r\n")
    };
    let senders = [
        "Host: any.example\r\n".to_owned(),
        page("localhost:1", "listed.example:1"),
        page("localhost:1", "other.example:1"),
        page("rebound.example:1", "rebound.example:1"),
        page("upstream", "proxy.example") + "Sec-Fetch-Site: same-origin\r\n",
    ];
    for (cors, expected) in [
        (None, [false, true, true, true, false]),
        (Some("http://listed.example:1"), [false, false, true, true, false]),
        (Some("*"), [false; 5]),
    ] {
        let mut limits = limits();
        limits.cors.extend(cors.map(str::to_owned));
        let member = Member::with_limits(limits);
        for (line, headers) in requests {
            let is_rejected = senders.each_ref().map(|sender| {
                response_to(&member, &format!("{line} HTTP/1.1\r\n{sender}{headers}\r\n"))
                    .starts_with("HTTP/1.1 403")
            });
            assert_eq!(is_rejected, expected, "{line} with {cors:?}");
        }
    }
    let typed = "GET /version HTTP/1.1\r\nHost: localhost\r\nSec-Fetch-Site: none\r\n\r\n";
    let response = response_to(&Member::start(), typed);
    assert!(response.contains("etcdserver") && !response.contains("Access-Control-"), "{response}");
}

#[test]
fn health_checks_and_metrics_answer_any_sender_but_other_sites_cannot_read_them() {
    let member = Member::start();
    let endpoints = api::http::ClientEndpoint::ALL.iter();
    let paths = endpoints.filter(|endpoint| endpoint.is_monitoring()).map(|it| it.path());
    let get = |path: &str, headers: &str| {
        let request = format!("GET {path} HTTP/1.1\r\nHost: balancer.example\r\n{headers}\r\n");
        response_to(&member, &request)
    };
    let language = "User-Agent: Mozilla/5.0\r\nAccept-Language: en\r\n";
    for path in paths {
        for headers in [language, "Origin: null\r\n", "Sec-Fetch-Site: cross-site\r\n"] {
            let response = get(path, headers);
            assert!(!response.starts_with("HTTP/1.1 4"), "{path} {headers}: {response}");
            assert!(!response.contains("Access-Control-"), "{path} {headers}: {response}");
        }
    }
    assert!(get("/debug/vars", language).starts_with("HTTP/1.1 403"));
}

/// The responses are those of etcd.
#[test]
fn asterisk_requests_are_answered_as_in_etcd() {
    let member = Member::start();
    for (request, status, headers) in [
        ("GET * HTTP/1.1\r\nHost: a", "HTTP/1.1 400 Bad Request", "Connection: close"),
        ("PRI * HTTP/1.1\r\nHost: a", "HTTP/1.1 400 Bad Request", "Connection: close"),
        ("POST * HTTP/1.0", "HTTP/1.0 400 Bad Request", "Access-Control-Allow-Origin: *"),
        ("OPTIONS * HTTP/1.1\r\nHost: a", "HTTP/1.1 200 OK", "Content-Length: 0"),
    ] {
        let response = response_to(&member, &format!("{request}\r\n\r\n"));
        assert!(
            response.starts_with(status) && response.contains(headers),
            "{request}: {response}"
        );
        let is_open = request.starts_with("OPTIONS");
        assert_eq!(response.contains("Access-Control-"), !is_open, "{request}: {response}");
        assert!(
            response.ends_with("\r\n\r\n") && !response.contains("Location"),
            "{request}: {response}"
        );
    }
    let connect = response_to(&member, "CONNECT etcd:1 HTTP/1.1\r\nHost: etcd\r\n\r\n");
    assert!(connect.starts_with("HTTP/1.1 404 Not Found"), "{connect}");
}

/// The responses are those of etcd.
#[test]
fn requests_without_a_valid_host_header() {
    let member = Member::start();
    for (hosts, status) in [
        ("HTTP/1.1", "400 Bad Request: missing required Host header"),
        ("HTTP/1.1\r\nHost: a\r\nHost: a", "400 Bad Request"),
        ("HTTP/1.1\r\nHost: a/b", "400 Bad Request: malformed Host header"),
        ("HTTP/1.1\r\nHost: ", "200 OK"),
        ("HTTP/1.0", "200 OK"),
    ] {
        let response = response_to(&member, &format!("GET /version {hosts}\r\n\r\n"));
        let (first, rest) = response.split_once("\r\n").expect("lines");
        assert_eq!(first.get(9..), Some(status), "{hosts}");
        let is_rejected = status.starts_with("400");
        assert_eq!(rest.ends_with(&format!("\r\n\r\n{status}")), is_rejected, "{hosts}: {rest}");
        assert_eq!(rest.contains("Connection: close"), is_rejected, "{hosts}: {rest}");
    }
}

/// As in Go, the headers may total one mebibyte.
#[test]
fn headers_may_have_many_fields() {
    let member = Member::start();
    for (fields, length, status) in
        [(101, 10, "200 OK"), (5000, 100, "200 OK"), (1, 1 << 20, "200 OK"), (2, 1 << 20, "431")]
    {
        let value = "x".repeat(length);
        let fields: String = (0..fields).map(|n| format!("\r\nX-{n}: {value}")).collect();
        let response =
            response_to(&member, &format!("GET /health HTTP/1.1\r\nHost: a{fields}\r\n\r\n"));
        assert!(response[9..].starts_with(status), "{response}");
    }
}

/// Like etcd, the server closes connections that use neither HTTP/2 nor HTTP/1.
#[test]
fn a_client_with_an_unknown_protocol_is_disconnected() {
    let member = Member::start();
    let long = format!("GET /{} HTTP/1.1\r\n\r\n", "x".repeat(4096));
    for text in ["INVALID CONNECTION PREFACE\r\n\r\n", "hello\n", "GET / HTTP/2.0\r\n\r\n", &long] {
        let mut socket = member.connect();
        socket.write_all(text.as_bytes()).expect("open");
        // The connection may end with a reset, because the server has not read everything.
        assert_eq!(String::from_utf8_lossy(&read_until_closed(socket)), "", "{text}");
    }
    assert_eq!(body(&member, "/health"), r#"200 {"health":"true","reason":""}"#);
}

#[test]
fn health() {
    let member = Member::start();
    assert_eq!(body(&member, "/health"), r#"200 {"health":"true","reason":""}"#);
    assert_eq!(body(&member, "/health?serializable=true"), r#"200 {"health":"true","reason":""}"#);
    member.mock.reject(Some(api::Error::Timeout));
    assert_eq!(
        body(&member, "/health"),
        "503 {\"health\":\"false\",\"reason\":\"RANGE ERROR:etcdserver: request timed out\"}\n"
    );
    member.state.leader.store(0, Ordering::Relaxed);
    assert_eq!(
        body(&member, "/health"),
        "503 {\"health\":\"false\",\"reason\":\"RAFT NO LEADER\"}\n"
    );
    member.state.alarms.write().push(apply::Alarm { member_id: 1, alarm: 1 });
    assert_eq!(
        body(&member, "/health"),
        "503 {\"health\":\"false\",\"reason\":\"ALARM NOSPACE\"}\n"
    );
    let excluded = "/health?exclude=NOSPACE&serializable=true";
    assert_eq!(body(&member, excluded), r#"200 {"health":"true","reason":""}"#);
}

#[test]
fn livez_and_readyz() {
    let member = Member::start();
    assert_eq!(body(&member, "/livez"), "200 ok\n");
    assert_eq!(body(&member, "/livez?verbose"), "200 [+]serializable_read ok\nok\n");
    assert_eq!(body(&member, "/readyz/linearizable_read"), "200 ok\n");
    assert_eq!(body(&member, "/readyz/nope"), "404 404 page not found\n");
    member.state.alarms.write().push(apply::Alarm { member_id: 1, alarm: 2 });
    assert_eq!(
        body(&member, "/readyz"),
        "503 [-]data_corruption failed: alarm activated: CORRUPT\n[+]serializable_read ok\n\
         [+]linearizable_read ok\n[+]non_learner ok\n\n"
    );
    assert_eq!(body(&member, "/readyz?exclude=data_corruption"), "200 ok\n");
}

#[tokio::test]
async fn metrics_count_calls() {
    let (member, client) = Member::start_with_client().await;
    let put = kv::put("a", "");
    for _ in 0..3 {
        assert_eq!(client.call(PUT, &put).await.code, 0);
    }
    assert_eq!(client.call(PUT, &pb::PutRequest::default()).await.code, 3);
    let (status, headers, text) = get_endpoint(&member, "GET", "/metrics");
    assert!(status.starts_with("200"), "{status}");
    assert!(headers.contains("content-type: text/plain; version=0.0.4"), "{headers}");
    let values = metrics(&text);
    let call = "grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"";
    for (name, expected) in [
        (format!("grpc_server_started_total{{{call}}}"), 4.0),
        (format!("grpc_server_handled_total{{grpc_code=\"OK\",{call}}}"), 3.0),
        (format!("grpc_server_handled_total{{grpc_code=\"InvalidArgument\",{call}}}"), 1.0),
        (format!("grpc_server_handled_total{{grpc_code=\"DataLoss\",{call}}}"), 0.0),
        (format!("grpc_server_msg_received_total{{{call}}}"), 4.0),
        (format!("grpc_server_msg_sent_total{{{call}}}"), 3.0),
        ("etcd_network_client_grpc_received_bytes_total".to_owned(), 9.0),
        (
            "etcd_server_request_duration_seconds_count{success=\"true\",type=\"Put\"}".to_owned(),
            3.0,
        ),
        (
            "etcd_server_client_requests_total{client_api_version=\"unknown\",type=\"unary\"}"
                .to_owned(),
            4.0,
        ),
        ("etcd_server_proposals_pending".to_owned(), 0.0),
    ] {
        assert_eq!(values.get(&name), Some(&expected), "{name}");
    }
    for name in [
        "process_resident_memory_bytes",
        "os_fd_used",
        "process_start_time_seconds",
        "go_threads",
        "go_memstats_sys_bytes",
        "go_sched_gomaxprocs_threads",
    ] {
        assert!(values.get(name).is_some_and(|value| *value > 0.0), "{name}");
    }
    assert!(text.contains("etcd_disk_wal_fsync_duration_seconds_bucket{le=\"8.192\"}"));
    assert!(text.contains("\n# TYPE go_gc_duration_seconds summary\n"));
    assert!(!text.contains("grpc_server_handling_seconds"));
}

#[tokio::test]
async fn extensive_metrics_have_the_time_of_each_call() {
    let member = Member::start();
    member.metrics.measure_calls();
    let client = Client::connect(member.address).await;
    let put = kv::put("a", "");
    assert_eq!(client.call(PUT, &put).await.code, 0);
    assert_eq!(client.call(PUT, &pb::PutRequest::default()).await.code, 3);
    let (_, _, text) = get_endpoint(&member, "GET", "/metrics");
    let values = metrics(&text);
    for (method, count) in [("Put", 2.0), ("Range", 0.0)] {
        let name = format!(
            "grpc_server_handling_seconds_count{{grpc_method=\"{method}\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"}}"
        );
        assert_eq!(values.get(&name), Some(&count), "{name}");
    }
}
