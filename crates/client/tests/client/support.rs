//! Members in this process, and connections to them that can be cut.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use client::concurrency::Session;
use client::{Client, Config};
use server::TestCluster;
use testkit::etcd::embedded::Endpoints as _;
pub(crate) use testkit::etcd::embedded::run;
use testkit::{PATIENCE, eventually_async};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::listener::Listener;

/// A TTL in seconds with which no keep-alive becomes due before a test has timed out. The client
/// renews all leases at once if its connection is cut.
pub(crate) const LONG_TTL: i64 = 6000;

/// A short timeout, for calls that are expected to fail.
pub(crate) const SHORT_TIMEOUT: Duration = Duration::from_millis(300);

pub(crate) fn start(size: usize) -> TestCluster {
    start_with(size, |_| {})
}

pub(crate) fn start_with(size: usize, adjust: fn(&mut server::Config)) -> TestCluster {
    TestCluster::start_with(size, adjust).expect("a cluster")
}

/// Runs a test with three members whose leader does not change by itself.
pub(crate) fn with_stable_leader(test: impl AsyncFnOnce(&TestCluster)) {
    run(test(&start_with(3, |config| config.election_ms = 10_000)));
}

/// Starts three members that soon notice the loss of their leader.
pub(crate) fn start_with_fast_elections() -> TestCluster {
    start_with(3, |config| {
        config.heartbeat_ms = 20;
        config.election_ms = 200;
    })
}

/// The configuration of a client of these endpoints. Without the dial timeout, it would give a
/// lease up if the first keep-alive takes five seconds.
pub(crate) fn patient_config(endpoints: Vec<String>) -> Config {
    Config::new(endpoints).dial_timeout(PATIENCE)
}

/// The configuration of a client of all members.
pub(crate) fn config_for(cluster: &TestCluster) -> Config {
    patient_config(cluster.endpoints())
}

/// A client of all members.
pub(crate) async fn connect(cluster: &TestCluster) -> Client {
    Client::connect(config_for(cluster)).await.expect("a client")
}

/// A client of one member.
pub(crate) async fn connect_to(cluster: &TestCluster, number: usize) -> Client {
    Client::connect(Config::new([cluster.endpoint(number)])).await.expect("a client")
}

/// Starts a single member, and makes a client for it.
pub(crate) async fn single_member() -> (TestCluster, Client) {
    let cluster = start(1);
    let client = connect(&cluster).await;
    (cluster, client)
}

/// Runs a test with a client of a single member.
pub(crate) fn with_member(test: impl AsyncFnOnce(Client)) {
    run(async {
        let (_cluster, client) = single_member().await;
        test(client).await;
    });
}

/// Runs a test with a proxy to a single member, a client that uses it, and one that does not.
pub(crate) fn with_proxy(test: impl AsyncFnOnce(FaultProxy, Client, Client)) {
    run(async {
        let (cluster, direct) = single_member().await;
        let (proxy, client) = FaultProxy::with_client(&cluster).await;
        test(proxy, client, direct).await;
    });
}

/// Moves the clock of timeouts forward for the test's clients. Members and leases have clocks of
/// their own.
pub(crate) async fn advance_clock(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}

/// Lets a read time out after a connection attempt has failed, so that the error has a reason.
pub(crate) async fn timeout_with_reason(client: &Client) -> client::Error {
    eventually_async("a connection attempt to fail", async || {
        // The client shows the failure only after a call has timed out.
        client.with_timeout(Duration::from_millis(1)).get("k").await.expect_err("no server");
        client.last_connect_error()
    })
    .await;
    client.with_timeout(SHORT_TIMEOUT).get("k").await.expect_err("no server")
}

/// Makes a client try again soon after a connection has failed.
pub(crate) fn with_fast_reconnect(config: Config) -> Config {
    config.reconnect_wait(Duration::from_millis(5), Duration::from_millis(50))
}

pub(crate) async fn connect_fast(config: Config) -> Client {
    Client::connect(with_fast_reconnect(config)).await.expect("a client")
}

pub(crate) async fn session(client: &Client) -> Session {
    client.session().ttl(60).await.expect("a session")
}

/// How many keys have this prefix.
pub(crate) async fn count(client: &Client, prefix: &str) -> i64 {
    client.get(prefix).prefix().count_only().await.expect("get").count
}

pub(crate) async fn wait_for_keys(client: &Client, prefix: &str, keys: i64) {
    let what = format!("{keys} keys with the prefix {prefix}");
    eventually_async(&what, async || count(client, prefix).await == keys).await;
}

/// Forwards connections to a server. They can be cut, and the server's data can be dropped.
#[derive(Debug)]
pub(crate) struct FaultProxy {
    listener: Listener,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    target: String,
    /// The number of connections that were accepted.
    connections: AtomicUsize,
    /// Whether data from the server is dropped.
    is_dropping_responses: AtomicBool,
    /// The number of bytes that were forwarded to the server.
    forwarded_bytes: AtomicUsize,
    /// The number of bytes from the server that were dropped.
    dropped_bytes: AtomicUsize,
}

impl FaultProxy {
    pub(crate) async fn to(target: String) -> Self {
        let shared = Arc::new(Shared { target, ..Shared::default() });
        Self { listener: Listener::start(&shared, forward).await, shared }
    }

    pub(crate) fn endpoint(&self) -> String {
        self.listener.endpoint.clone()
    }

    /// Creates a proxy to the first member, and a client that uses it.
    pub(crate) async fn with_client(cluster: &TestCluster) -> (Self, Client) {
        let proxy = Self::to(cluster.address(0)).await;
        let client = connect_fast(patient_config(vec![proxy.endpoint()])).await;
        (proxy, client)
    }

    /// The number of connections that were accepted.
    pub(crate) fn connections(&self) -> usize {
        self.shared.connections.load(Ordering::Relaxed)
    }

    /// Ends all connections.
    pub(crate) fn cut(&self) {
        self.listener.cut();
    }

    /// Starts or stops dropping data from the server.
    pub(crate) fn drop_responses(&self, is_dropping_responses: bool) {
        self.shared.is_dropping_responses.store(is_dropping_responses, Ordering::Relaxed);
    }

    /// The number of bytes from the server that were dropped.
    pub(crate) fn dropped_bytes(&self) -> usize {
        self.shared.dropped_bytes.load(Ordering::Relaxed)
    }

    /// The number of bytes that were forwarded to the server.
    pub(crate) fn forwarded_bytes(&self) -> usize {
        self.shared.forwarded_bytes.load(Ordering::Relaxed)
    }
}

async fn forward(client: TcpStream, shared: Arc<Shared>) {
    shared.connections.fetch_add(1, Ordering::Relaxed);
    let Ok(server) = TcpStream::connect(&shared.target).await else { return };
    let (mut from_client, mut to_client) = client.into_split();
    let (mut from_server, mut to_server) = server.into_split();
    let up = async {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(count @ 1..) = from_client.read(&mut buffer).await {
            if to_server.write_all(&buffer[..count]).await.is_err() {
                return;
            }
            shared.forwarded_bytes.fetch_add(count, Ordering::Relaxed);
        }
    };
    let down = async {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(count @ 1..) = from_server.read(&mut buffer).await {
            if shared.is_dropping_responses.load(Ordering::Relaxed) {
                shared.dropped_bytes.fetch_add(count, Ordering::Relaxed);
            } else if to_client.write_all(&buffer[..count]).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = up => {}
        () = down => {}
    }
}
