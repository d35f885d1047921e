//! Requests to HTTP endpoints: of a member, and of servers that give canned responses.

use std::fs;
use std::sync::{Arc, Mutex};

use client::{Client, Config, Error, Tls};
use testkit::Scratch;
use testkit::authority::{Authority, params};
use testkit::etcd::embedded::Endpoints as _;
use tls::{Acceptor, Options};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UnixListener};

use crate::listener::Listener;
use crate::mock_auth_server::MockAuthServer;
use crate::support::{SHORT_TIMEOUT, run, single_member};

const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
const UNAUTHORIZED: &str = "HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n";

/// The responses that a server gives in turn, and the requests that it has received.
#[derive(Debug, Default)]
struct Script {
    responses: Vec<String>,
    requests: Mutex<Vec<String>>,
}

impl Script {
    fn new(responses: &[&str]) -> Arc<Self> {
        let responses = responses.iter().map(|&response| response.to_owned()).collect();
        Arc::new(Self { responses, ..Self::default() })
    }

    /// The requests, in lower case. Requests without a response are included.
    fn requests(&self) -> Vec<String> {
        self.requests.lock().expect("a list").clone()
    }

    /// The token of each request.
    fn tokens(&self) -> Vec<String> {
        let token = |request: &String| header(request, "authorization").unwrap_or("").to_owned();
        self.requests().iter().map(token).collect()
    }
}

fn header<'r>(request: &'r str, name: &str) -> Option<&'r str> {
    request.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

/// Reads one request and gives the next response. After the last response, the connection stays
/// open and silent.
async fn respond<S: AsyncRead + AsyncWrite + Unpin>(mut socket: S, script: Arc<Script>) {
    let mut request = String::new();
    let is_complete = |request: &str| {
        request.split_once("\r\n\r\n").is_some_and(|(head, body)| {
            header(head, "content-length").unwrap_or("0") == body.len().to_string()
        })
    };
    while !is_complete(&request) {
        let Ok(byte) = socket.read_u8().await else { return };
        request.push(char::from(byte.to_ascii_lowercase()));
    }
    let number = {
        let mut requests = script.requests.lock().expect("a list");
        requests.push(request);
        requests.len() - 1
    };
    let Some(response) = script.responses.get(number) else { return std::future::pending().await };
    let _ = socket.write_all(response.as_bytes()).await;
    let _ = socket.shutdown().await;
}

async fn serve(responses: &[&str]) -> (Listener, Arc<Script>) {
    let script = Script::new(responses);
    (Listener::start(&script, respond::<TcpStream>).await, script)
}

/// A client whose own endpoint is the mock auth server.
async fn client(auth_server: &MockAuthServer, change: impl FnOnce(Config) -> Config) -> Client {
    Client::connect(change(Config::new([auth_server.endpoint()]))).await.expect("a client")
}

#[test]
fn http_endpoints_of_a_member_are_read_whatever_their_status() {
    run(async {
        let (cluster, client) = single_member().await;
        let endpoint = cluster.endpoint(0);
        let cloned = client.clone();
        let to = endpoint.clone();
        // The future can be moved to a task.
        let metrics = tokio::spawn(async move { cloned.http(&to, "/metrics", None).await });
        let metrics = metrics.await.expect("a task").expect("a page");
        assert_eq!(metrics.status, 200);
        assert!(String::from_utf8_lossy(&metrics.body).contains("etcd_server_has_leader"));
        let put = client.http(&endpoint, "/v3/kv/put", Some(r#"{"key":"aw==","value":"dg=="}"#));
        assert_eq!(put.await.expect("a page").status, 200);
        assert_eq!(client.get("k").await.expect("get").kvs[0].value, "v");
        assert_eq!(client.http(&endpoint, "/nothing", None).await.expect("a page").status, 404);
    });
}

#[test]
fn a_body_makes_a_post_and_every_framing_is_read() {
    run(async {
        let chunked =
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\no\r\n1\r\nk\r\n0\r\n\r\n";
        let (server, script) = serve(&[OK, chunked, "HTTP/1.0 200 OK\r\n\r\nok"]).await;
        let auth_server = MockAuthServer::new().await;
        let client = client(&auth_server, |config| config).await;
        for body in [Some("{}"), None, None] {
            let response = client.http(&server.endpoint, "/a?b", body).await.expect("a page");
            assert_eq!((response.status, &*response.body), (200, &b"ok"[..]));
        }
        let requests = script.requests();
        assert!(requests[0].starts_with("post /a?b http/1.1\r\n") && requests[0].ends_with("{}"));
        assert_eq!(header(&requests[0], "content-type"), Some("application/json"));
        assert_eq!(header(&requests[0], "host"), server.endpoint.strip_prefix("http://"));
        assert!(requests[1].starts_with("get /a?b http/1.1\r\n"));
        assert_eq!(script.tokens(), ["", "", ""]);
    });
}

#[test]
fn a_401_causes_one_authentication_and_one_more_request() {
    run(async {
        let (server, script) = serve(&[UNAUTHORIZED, OK, UNAUTHORIZED, UNAUTHORIZED, OK]).await;
        let auth_server = MockAuthServer::new().await;
        let client = client(&auth_server, |config| config.user("ann", "secret")).await;
        for expected in [200, 401] {
            let response = client.http(&server.endpoint, "/", None).await.expect("a page");
            assert_eq!(response.status, expected);
        }
        assert_eq!(script.tokens(), ["token.1", "token.2", "token.2", "token.3"]);
    });
}

#[test]
fn a_401_is_final_without_a_password() {
    run(async {
        let (server, script) = serve(&[UNAUTHORIZED, OK]).await;
        let auth_server = MockAuthServer::new().await;
        let client = client(&auth_server, |config| config.token("mine")).await;
        assert_eq!(client.http(&server.endpoint, "/", None).await.expect("a page").status, 401);
        assert_eq!(script.tokens(), ["mine"]);
    });
}

#[test]
fn broken_huge_and_missing_responses_are_errors() {
    run(async {
        let huge = format!("HTTP/1.0 200 OK\r\n\r\n{}", "x".repeat((16 << 20) + 1));
        let cut = "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nok";
        let (server, _script) = serve(&[huge.as_str(), cut, "SSH-2.0\r\n\r\n", ""]).await;
        let auth_server = MockAuthServer::new().await;
        let client = client(&auth_server, |config| config).await;
        let error = client.http(&server.endpoint, "/", None).await.expect_err("too large");
        assert_eq!(error.to_string(), "no valid HTTP response: the body is larger than 16 MiB");
        for _ in 0..3 {
            let error = client.http(&server.endpoint, "/", Some("{}")).await.expect_err("broken");
            assert!(matches!(error, Error::Http(_)) && error.may_have_taken_effect(), "{error}");
        }
        let unresponsive =
            client.with_timeout(SHORT_TIMEOUT).http(&server.endpoint, "/", None).await;
        assert!(matches!(unresponsive, Err(Error::DeadlineExceeded { .. })), "{unresponsive:?}");
    });
}

#[test]
fn an_invalid_path_or_token_is_not_sent() {
    run(async {
        let (server, script) = serve(&[OK]).await;
        let auth_server = MockAuthServer::new().await;
        for (token, path) in [("t", "metrics"), ("t", "/a b\r\nX: y"), ("t\r\nX: y", "/")] {
            let client = client(&auth_server, |config| config.token(token)).await;
            let error = client.http(&server.endpoint, path, None).await.expect_err("invalid");
            assert!(matches!(error, Error::Config(_)), "{error}");
        }
        assert!(script.requests().is_empty());
    });
}

#[test]
fn unix_sockets_are_used_and_a_missing_one_is_unreachable() {
    run(async {
        let scratch = Scratch::new("client");
        let auth_server = MockAuthServer::new().await;
        let client = client(&auth_server, |config| config).await;
        let path = scratch.join("s");
        let endpoint = format!("unix://{}", path.display());
        let error = client.http(&endpoint, "/", Some("{}")).await.expect_err("no server");
        assert!(matches!(error, Error::Unreachable { .. }) && !error.may_have_taken_effect());
        let listener = UnixListener::bind(path).expect("a socket");
        let server = async {
            respond(listener.accept().await.expect("a client").0, Script::new(&[OK])).await
        };
        let ((), response) = tokio::join!(server, client.http(&endpoint, "/", None));
        assert_eq!(response.expect("a page").body, "ok");
    });
}

#[test]
fn tls_offers_http_1_and_presents_the_certificate() {
    run(async {
        let scratch = Scratch::new("client");
        let auth_server = MockAuthServer::new().await;
        let authority = Authority::new("CA");
        let write = |name: &str, text: &str| {
            fs::write(scratch.join(name), text).expect("a file");
            scratch.join(name)
        };
        let (cert, key) = authority.sign(&params("", &["127.0.0.1"]));
        let cert = write("cert", &cert);
        let key = write("key", &key);
        let trusted = write("ca", &authority.pem);
        let mut options = Options::default();
        options.cert = Some(cert.clone());
        options.key = Some(key.clone());
        options.client_cert_auth = true;
        options.trusted_ca = Some(trusted.clone());
        // The handshake fails if the client offers only `h2`.
        let acceptor = Acceptor::new(&options, &["http/1.1"]).expect("good files");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let endpoint = format!("https://{}", listener.local_addr().expect("an address"));
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                if let Ok(socket) = Box::pin(acceptor.accept(socket)).await {
                    respond(socket, Script::new(&[OK])).await;
                }
            }
        });
        let get = async |tls: Tls| {
            client(&auth_server, |config| config.tls(tls)).await.http(&endpoint, "/", None).await
        };
        let trusting = Tls::new().authorities(trusted);
        assert_eq!(get(trusting.clone().certificate(cert, key)).await.expect("a page").body, "ok");
        get(trusting).await.expect_err("the server wants a certificate");
        let error = get(Tls::new()).await.expect_err("the CA is not trusted");
        assert!(error.to_string().contains("unknown authority"), "{error}");
    });
}
