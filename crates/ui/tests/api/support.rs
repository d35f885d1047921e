//! In-process members, the web UI server in front of them, and requests to it.

use bytes::Bytes;
use client::{Client, Config, Put};
use data_encoding::BASE64;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use testkit::PATIENCE;
use testkit::etcd::embedded::{self, TestCluster};
use tokio::net::TcpStream;

/// A client of all members.
pub(crate) async fn connect(cluster: &TestCluster) -> Client {
    Client::connect(Config::new(cluster.endpoints())).await.expect("a client")
}

/// A web UI with writes enabled, and a client of the same cluster.
pub(crate) async fn start_ui(cluster: &TestCluster) -> (UiServer, Client) {
    let client = connect(cluster).await;
    (UiServer::start(&client, options()).await, client)
}

pub(crate) fn options() -> ui::Options {
    ui::Options {
        port: 0,
        write: true,
        manage_users: false,
        user: None,
        anonymous: None,
        timeout: PATIENCE,
        report: |_| (),
    }
}

/// Runs a test with a cluster of this size.
pub(crate) fn run(size: usize, test: impl AsyncFnOnce(&mut TestCluster)) {
    let mut cluster = TestCluster::start(size).expect("a cluster");
    embedded::run(test(&mut cluster));
}

/// Runs a test with one member, and with the web UI and the client of [`start_ui`].
pub(crate) fn run_with_ui(test: impl AsyncFnOnce(UiServer, Client)) {
    run(1, async |cluster| {
        let (ui_server, client) = start_ui(cluster).await;
        test(ui_server, client).await;
    });
}

pub(crate) fn b64(bytes: impl AsRef<[u8]>) -> String {
    BASE64.encode(bytes.as_ref())
}

/// One field of each element of an array.
pub(crate) fn field_of_each(array: &Value, field: &str) -> Value {
    array.as_array().expect("an array").iter().map(|element| element[field].clone()).collect()
}

/// Writes `count` keys with the prefix and a number of five digits, which is also the value.
pub(crate) async fn fill(client: &Client, prefix: &str, count: usize) {
    for numbers in Vec::from_iter(0..count).chunks(128) {
        let puts = numbers
            .iter()
            .map(|number| Put::new(format!("{prefix}{number:05}"), number.to_string()));
        puts.fold(client.txn(), client::Txn::then).await.expect("puts");
    }
}

/// The names after the prefix, values and leases of a folder's keys.
pub(crate) async fn contents(client: &Client, prefix: &str) -> Vec<(Bytes, Bytes, i64)> {
    let kvs = client.get(prefix).prefix().await.expect("a range").kvs;
    kvs.into_iter().map(|kv| (kv.key.slice(prefix.len()..), kv.value, kv.lease)).collect()
}

pub(crate) async fn revision(client: &Client) -> i64 {
    client.get("any").await.expect("a range").header.expect("a header").revision
}

/// A running web UI server.
pub(crate) struct UiServer {
    pub(crate) host: String,
    pub(crate) token: String,
}

impl UiServer {
    pub(crate) async fn start(client: &Client, options: ui::Options) -> Self {
        let server = ui::Server::bind(client.clone(), options).await.expect("a port");
        let link = server.link();
        let (host, token) =
            link.trim_start_matches("http://").split_once("/#token=").expect("a link");
        tokio::spawn(Box::pin(server.run(std::future::pending())));
        Self { host: host.to_owned(), token: token.to_owned() }
    }

    /// A request as the web UI sends it.
    pub(crate) fn request(&self, route: &str, body: impl Into<Bytes>) -> Request<Full<Bytes>> {
        let request = Request::post(format!("/api/{route}"))
            .header("host", &self.host)
            .header("origin", format!("http://{}", self.host))
            .header("authorization", format!("Bearer {}", self.token));
        request.body(Full::new(body.into())).expect("a request")
    }

    pub(crate) async fn send(&self, request: Request<Full<Bytes>>) -> Response<Incoming> {
        let socket = TokioIo::new(TcpStream::connect(&self.host).await.expect("connects"));
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(socket).await.expect("HTTP");
        tokio::spawn(connection);
        sender.send_request(request).await.expect("a response")
    }

    pub(crate) async fn bytes(&self, route: &str, body: Value) -> Bytes {
        let response = self.send(self.request(route, body.to_string())).await;
        response.into_body().collect().await.expect("a body").to_bytes()
    }

    pub(crate) async fn open(&self, route: &str, body: Value) -> Lines {
        Lines::of(self.send(self.request(route, body.to_string())).await)
    }

    /// Returns the response, or the last line of a stream.
    pub(crate) async fn call(&self, route: &str, body: Value) -> Value {
        self.open(route, body).await.last().await
    }

    pub(crate) async fn error_code(&self, route: &str, body: Value) -> Value {
        self.call(route, body).await["error"]["code"].take()
    }

    pub(crate) async fn preview(&self, operation: &str, source: &str, target: &str) -> Value {
        let request =
            json!({ "operation": operation, "source": b64(source), "target": b64(target) });
        self.call("preview", request).await
    }

    pub(crate) async fn apply(&self, preview: &Value, on_conflict: &str) -> Value {
        self.call("apply", json!({ "plan": preview["plan"], "on_conflict": on_conflict })).await
    }
}

/// The JSON values of a response, as they arrive.
pub(crate) struct Lines {
    body: Incoming,
    buffer: Vec<u8>,
}

impl Lines {
    pub(crate) fn of(response: Response<Incoming>) -> Self {
        Self { body: response.into_body(), buffer: Vec::new() }
    }

    pub(crate) async fn next(&mut self) -> Option<Value> {
        while !self.buffer.contains(&b'\n') {
            let Some(frame) = self.body.frame().await else { break };
            self.buffer.extend(frame.expect("a frame").into_data().expect("data"));
        }
        let end = self
            .buffer
            .iter()
            .position(|byte| *byte == b'\n')
            .map_or(self.buffer.len(), |at| at + 1);
        let line: Vec<u8> = self.buffer.drain(..end).collect();
        (end > 0).then(|| serde_json::from_slice(&line).expect("JSON"))
    }

    /// The next line for which `predicate` is true.
    pub(crate) async fn find(&mut self, predicate: impl Fn(&Value) -> bool) -> Value {
        loop {
            let line = self.next().await.expect("the line");
            if predicate(&line) {
                return line;
            }
        }
    }

    pub(crate) async fn last(mut self) -> Value {
        let mut last = Value::Null;
        while let Some(line) = self.next().await {
            last = line;
        }
        last
    }
}
