//! Tests of gofail's HTTP interface over a socket, of the points that it sets, and of a point that
//! ends the process.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::process::Command;

use failpoints::{Value, points};
use testkit::{PATIENCE, Port, must};

/// The environment variable that tells the child process of [`a_panic_ends_the_process`] that it is
/// the child.
const CHILD: &str = "FAILPOINTS_TEST_CHILD";

/// Sets the points of `list` and serves the HTTP interface; returns its address and the messages
/// about invalid points.
fn start(list: &str) -> (String, Vec<String>) {
    let port = Port::reserve();
    let address = port.address();
    let warnings = failpoints::start(|name| match name {
        "GOFAIL_HTTP" => Some(address.clone()),
        "GOFAIL_FAILPOINTS" => Some(list.to_owned()),
        _ => None,
    });
    (address, warnings.expect("started"))
}

fn connect(address: &str) -> TcpStream {
    let stream = TcpStream::connect(address).expect("connect");
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    stream.set_write_timeout(Some(PATIENCE)).expect("a timeout");
    stream
}

/// Sends a request; returns the status line and the body.
fn call(address: &str, request: &str, body: &str) -> (String, String) {
    let mut stream = connect(address);
    let len = body.len();
    write!(stream, "{request} HTTP/1.1\r\nHost: x\r\nContent-Length: {len}\r\n\r\n{body}")
        .expect("write");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("a response");
    let (head, body) = response.split_once("\r\n\r\n").expect("an answer");
    (head.lines().next().unwrap_or_default().to_owned(), body.to_owned())
}

#[test]
fn the_endpoints_match_gofail() {
    let (address, warnings) = start("walBeforeSync=1*return(7);nobody=panic;beforeMoveVictims=x");
    assert_eq!(
        warnings,
        [
            "failed to enable \"nobody=panic\" (failpoint: failpoint does not exist)",
            "failed to enable \"beforeMoveVictims=x\" (failpoint: could not parse terms)",
        ]
    );
    assert_eq!(points::walBeforeSync.reach(), Some(Value::Int(7)));
    assert_eq!(points::walBeforeSync.reach(), None);

    let (status, list) = call(&address, "GET /", "");
    assert_eq!(status, "HTTP/1.1 200 OK");
    let listed: Vec<&str> = list.lines().map(|line| line.split('=').next().unwrap_or("")).collect();
    assert_eq!(listed, failpoints::names().collect::<Vec<_>>());
    assert!(list.contains("\nwalBeforeSync=1*return(7)\n"), "{list}");

    #[rustfmt::skip]
    let script = [
        ("GET /walBeforeSync/count", "", "200 OK", "1"),
        ("GET /walAfterSync", "", "404 Not Found", "failed to GET: failpoint: failpoint is disabled\n"),
        ("PUT /walAfterSync", "return(\"late\")", "204 No Content", ""),
        ("GET /walAfterSync", "", "200 OK", "return(\"late\")\n"),
        ("GET /walAfterSync/count", "", "200 OK", "0"),
        ("PUT /walAfterSync", "faint", "400 Bad Request", "fail to set failpoint: failpoint: could not parse terms\n"),
        ("GET /walAfterSync", "", "200 OK", "return(\"late\")\n"),
        ("DELETE /walAfterSync", "", "204 No Content", ""),
        ("DELETE /walAfterSync", "", "400 Bad Request", "failed to delete failpoint failpoint: failpoint is disabled\n"),
        ("PUT /nobody", "panic", "400 Bad Request", "fail to set failpoint: failpoint: failpoint does not exist\n"),
        ("GET /nobody/count", "", "404 Not Found", "failed to GET: failpoint: failpoint does not exist\n"),
        ("PUT /failpoints", "defragdbFail=return(\"no\");raftBeforeAdvance=2*print", "204 No Content", ""),
        ("GET /raftBeforeAdvance", "", "200 OK", "2*print\n"),
        ("PUT /failpoints", "defragdbFail", "400 Bad Request", "fail to parse failpoint: bad failpoint \"defragdbFail\"\n"),
        ("POST /raftBeforeAdvance", "", "405 Method Not Allowed", "Method not allowed\n"),
    ];
    for (request, body, status, text) in script {
        assert_eq!(
            call(&address, request, body),
            (format!("HTTP/1.1 {status}"), text.to_owned()),
            "{request}"
        );
    }
    let error = points::defragdbFail.error().expect_err("it is set");
    assert_eq!(error.to_string(), "no");
}

#[test]
fn malformed_requests_are_rejected() {
    let (address, _) = start("");
    let long = format!("GET /{} HTTP/1.1\r\n\r\n", "x".repeat(64 << 10));
    let requests =
        ["\0\0\0\r\n\r\n", "PUT / HTTP/1.1\r\nContent-Length: 99999999999\r\n\r\n", &long];
    for request in requests {
        let mut stream = connect(&address);
        // The server may reject the request and close the connection before all of it is sent.
        let _ = stream.write_all(request.as_bytes());
        let mut response = Vec::new();
        let end = stream.read_to_end(&mut response).map_err(|error| error.kind());
        assert_ne!(end, Err(ErrorKind::WouldBlock), "waited in vain for the connection to close");
        let text = String::from_utf8_lossy(&response);
        assert!(response.is_empty() || text.starts_with("HTTP/1.1 400"), "{text}");
    }
    assert_eq!(call(&address, "GET /beforeCommit", "").0, "HTTP/1.1 404 Not Found");
}

#[test]
fn a_panic_ends_the_process() {
    if std::env::var_os(CHILD).is_some() {
        let list = |name: &str| (name == "GOFAIL_FAILPOINTS").then(|| "beforeCommit=panic".into());
        failpoints::start(list).expect("set");
        points::beforeCommit.reach();
        std::process::exit(1);
    }
    let binary = std::env::current_exe().expect("this test");
    let mut command = Command::new(binary);
    command.args(["--exact", "a_panic_ends_the_process", "--nocapture"]).env(CHILD, "1");
    let child = must(testkit::process::run(&mut command, b"", PATIENCE));
    assert_eq!(child.code, 2, "the code of a Go program that panicked");
    let stderr = String::from_utf8_lossy(&child.stderr);
    assert!(stderr.contains("panic: failpoint panic: beforeCommit"), "{stderr}");
}
