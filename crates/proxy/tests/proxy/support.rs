//! A member, proxies in front of it, and links between them that can be cut.

use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use api::service::Rpc;
use bytes::Bytes;
use client::relay::{Relay, Stream};
use client::{Client, Config};
use prost::Message as _;
use server::TestCluster;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

pub(crate) type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// A test that takes longer than this is considered hung. A wait that says what it is for ends
/// earlier.
const TEST_TIMEOUT: Duration = testkit::PATIENCE.saturating_mul(2);

pub(crate) struct Setup {
    /// The member's address.
    pub(crate) member: String,
    /// A client that bypasses the proxies.
    pub(crate) direct_client: Client,
    pub(crate) dir: PathBuf,
}

pub(crate) fn run(test: impl AsyncFnOnce(&Setup) -> Result) {
    run_with(|_| {}, test);
}

pub(crate) fn run_with(
    change: impl FnMut(&mut server::Config),
    test: impl AsyncFnOnce(&Setup) -> Result,
) {
    let cluster = TestCluster::start_with(1, change).expect("a member");
    let member = cluster.member(0).expect("it runs").client_addresses()[0].clone();
    let dir = cluster.config(0).data_dir();
    tokio::runtime::LocalRuntime::new().expect("a runtime").block_on(async {
        let setup = Setup { direct_client: connect(&member).await, member, dir };
        let result = tokio::time::timeout(TEST_TIMEOUT, Box::pin(test(&setup))).await;
        result.expect("the test ends").expect("no call fails");
    });
}

/// Runs a test with two single-member clusters, which stand for two members. Only the first has put
/// `k`, at revision 2.
pub(crate) fn run_with_lagging(test: impl AsyncFnOnce(&Setup, &Setup) -> Result + Send + 'static) {
    run(async |first| {
        let member = first.member.clone();
        let dir = first.dir.clone();
        let with_second = move || {
            run(async |second| {
                let first = Setup { direct_client: connect(&member).await, member, dir };
                first.direct_client.put("k", "v").await?;
                test(&first, second).await
            });
        };
        Ok(tokio::task::spawn_blocking(with_second).await?)
    });
}

/// Starts `grpc-proxy` or `gateway` on a free port, and returns its address.
pub(crate) async fn start(kind: &str, endpoints: &str, flags: &[&str]) -> Result<String> {
    let args = [kind, "start", "--listen-addr=127.0.0.1:0", "--endpoints", endpoints];
    let args: Vec<String> = args.iter().chain(flags).map(ToString::to_string).collect();
    Ok(Box::pin(proxy::start(&args)).await?.to_string())
}

/// Starts a gRPC proxy, and returns its address and a client of it.
pub(crate) async fn proxy(endpoints: &str, flags: &[&str]) -> Result<(String, Client)> {
    let address = start("grpc-proxy", endpoints, flags).await?;
    let client = connect(&address).await;
    Ok((address, client))
}

pub(crate) async fn connect(address: &str) -> Client {
    Client::connect(Config::new([address]).retries(1, Duration::ZERO)).await.expect("a client")
}

/// Waits until a condition holds, or until checking it fails.
pub(crate) async fn eventually(
    what: &str,
    mut condition: impl AsyncFnMut() -> Result<bool>,
) -> Result {
    let outcome = async || condition().await.map(|holds| holds.then_some(())).transpose();
    testkit::eventually_async(what, outcome).await
}

/// The whole HTTP response.
pub(crate) async fn http_get(address: &str, path: &str) -> Result<String> {
    let mut socket = TcpStream::connect(address).await?;
    let mut text = String::new();
    // Some monitors send the headers of a browser, under a name that the proxy does not know.
    let headers = "Host: balancer.example\r\nAccept-Language: en\r\nOrigin: null";
    socket.write_all(format!("GET {path} HTTP/1.0\r\n{headers}\r\n\r\n").as_bytes()).await?;
    socket.read_to_string(&mut text).await?;
    Ok(text)
}

pub(crate) async fn metric(address: &str, path: &str, name: &str) -> Result<f64> {
    let text = http_get(address, path).await?;
    Ok(text.lines().find_map(|line| line.strip_prefix(name)).ok_or(name)?.trim().parse()?)
}

/// The value of a counter for one gRPC method. It is 0 if the scrape has no series for the method.
pub(crate) async fn method_count(
    address: &str,
    path: &str,
    name: &str,
    method: &str,
) -> Result<u64> {
    let text = http_get(address, path).await?;
    let label = format!("grpc_method=\"{method}\"");
    let line = text.lines().find(|sample| sample.starts_with(name) && sample.contains(&label));
    Ok(line.and_then(|line| line.rsplit(' ').next()).map_or(Ok(0), str::parse)?)
}

/// How many calls of a method have reached the member.
pub(crate) async fn started(setup: &Setup, method: &str) -> Result<u64> {
    method_count(&setup.member, "/metrics", "grpc_server_started_total", method).await
}

impl Setup {
    /// Waits until the member has this number of watchers.
    pub(crate) async fn expect_watches(&self, count: u32) -> Result {
        let watches = || metric(&self.member, "/metrics", "etcd_debugging_mvcc_watcher_total");
        let what = format!("{count} watchers at the member");
        eventually(&what, async || Ok(watches().await? == f64::from(count))).await
    }
}

/// Another endpoint of the member. While it is down, it closes all connections.
pub(crate) struct Link {
    pub(crate) address: String,
    is_up: watch::Sender<bool>,
    /// The number of the round trip, while the member's bytes wait for the next one.
    round: watch::Sender<Option<u32>>,
}

impl Link {
    pub(crate) async fn new(member: &str, is_up: bool) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let member = member.to_owned();
        let address = listener.local_addr()?.to_string();
        let (is_up, state) = watch::channel(is_up);
        let (round, rounds) = watch::channel(None);
        tokio::task::spawn_local(async move {
            while let Ok((mut client_socket, _)) = listener.accept().await {
                let mut member_socket = TcpStream::connect(&member).await.expect("the member runs");
                let mut state = state.clone();
                let rounds = rounds.clone();
                tokio::task::spawn_local(async move {
                    tokio::select! {
                        biased;
                        _ = state.wait_for(|is_up| !is_up) => {}
                        _ = forward(&mut client_socket, &mut member_socket, rounds) => {}
                    }
                });
            }
        });
        Ok(Self { address, is_up, round })
    }

    pub(crate) fn set_up(&self, is_up: bool) {
        self.is_up.send_replace(is_up);
    }

    /// Delivers what the member has sent, and holds back what it sends from now on.
    pub(crate) fn pause_responses(&self) {
        self.round.send_modify(|round| *round = Some(round.map_or(0, |number| number + 1)));
    }

    pub(crate) fn resume_responses(&self) {
        self.round.send_replace(None);
    }
}

/// Copies bytes in both directions until one side closes its connection.
async fn forward(
    client_socket: &mut TcpStream,
    member_socket: &mut TcpStream,
    mut rounds: watch::Receiver<Option<u32>>,
) -> Result {
    let (mut from_client, mut to_client) = client_socket.split();
    let (mut from_member, mut to_member) = member_socket.split();
    let back = async {
        let mut buffer = vec![0; 64 << 10];
        while let count @ 1.. = from_member.read(&mut buffer).await? {
            let sent = *rounds.borrow();
            rounds.wait_for(|round| round.is_none() || *round != sent).await?;
            to_client.write_all(&buffer[..count]).await?;
        }
        Result::Ok(())
    };
    tokio::select! {
        _ = tokio::io::copy(&mut from_client, &mut to_member) => Ok(()),
        result = back => result,
    }
}

/// A watch stream that neither resumes nor reads ahead, so that tests see exactly what the proxy
/// sends.
pub(crate) struct WatchStream(Stream);

impl WatchStream {
    /// Opens a stream, and returns it with the response to its first request.
    pub(crate) async fn open(
        client: &Client,
        token: Option<&str>,
        create: WatchCreateRequest,
    ) -> Result<(Self, WatchResponse)> {
        let relay = Relay::new(client, token.map(Into::into), false);
        let first = [encode(RequestUnion::CreateRequest(create))];
        let mut stream = Self(relay.stream(Rpc::Watch, first).await?);
        let response = stream.next().await?;
        Ok((stream, response))
    }

    pub(crate) fn send(&self, request: RequestUnion) {
        self.0.send(encode(request));
    }

    pub(crate) async fn next(&mut self) -> Result<WatchResponse> {
        let response = testkit::in_time("a watch response", self.0.next()).await;
        Ok(WatchResponse::decode(response?.ok_or("the stream has ended")?)?)
    }

    /// Asserts that the next events have exactly these revisions.
    pub(crate) async fn expect(&mut self, expected: impl IntoIterator<Item = i64>) -> Result {
        let expected = Vec::from_iter(expected);
        let mut seen = Vec::new();
        while seen.len() < expected.len() {
            let response = self.next().await?;
            assert!(!response.canceled, "{response:?}");
            seen.extend(
                response.events.iter().flat_map(|event| &event.kv).map(|kv| kv.mod_revision),
            );
        }
        assert_eq!(seen, expected);
        Ok(())
    }
}

pub(crate) fn watch_of(key: &'static str, start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest { key: key.into(), start_revision, ..WatchCreateRequest::default() }
}

fn encode(request: RequestUnion) -> Bytes {
    WatchRequest { request_union: Some(request) }.encode_to_vec().into()
}
