//! Runs the frozen programs. Members listen on Unix sockets in their own folders, so tests need no
//! ports.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::time::Duration;

use client::Client;
use server::{Config, Member, Url};
use tempfile::TempDir;

/// A test that waits longer than this hangs.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

thread_local! {
    /// The members of this thread's test. They stop after its runtime, because they wait for the
    /// end of its connections.
    static RUNNING: RefCell<Vec<(Member, TempDir)>> = const { RefCell::new(Vec::new()) };
}

pub(crate) struct Cluster {
    pub(crate) servers: [Server; 1],
    /// A folder for the test's files.
    pub(crate) scratch: PathBuf,
}

pub(crate) struct Server(Config);

impl Server {
    pub(crate) fn endpoint(&self) -> String {
        self.0.listen_client_urls[0].to_string()
    }
}

/// Runs a test; it fails if it hangs.
pub(crate) fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime");
    runtime.block_on(async { tokio::time::timeout(PATIENCE, test).await.expect("the test ends") });
    drop(runtime);
    for (member, _folder) in RUNNING.take() {
        member.stop();
    }
}

/// The URL of a socket in `folder`.
pub(crate) fn socket_url(folder: &Path, name: &str) -> String {
    format!("unix://{}", folder.join(name).display())
}

/// The configuration of a single member that keeps everything in `folder`.
pub(crate) fn member_config(folder: &Path) -> Config {
    let urls = |name| vec![Url::parse(&socket_url(folder, name)).expect("a URL")];
    Config {
        data_dir: folder.join("data"),
        listen_peer_urls: urls("peers"),
        advertise_peer_urls: urls("peers"),
        listen_client_urls: urls("clients"),
        advertise_client_urls: urls("clients"),
        initial_cluster: format!("default={}", socket_url(folder, "peers")),
        unsafe_no_fsync: true,
        front_door_threads: 1,
        ..Config::default()
    }
}

/// Starts a single member, which runs until the end of [`run`], and makes a client for it.
pub(crate) async fn alone() -> (Cluster, Client) {
    let folder = tempfile::tempdir().expect("a folder");
    let scratch = folder.path().to_owned();
    let server = Server(member_config(&scratch));
    let member = Member::start(&server.0).expect("a member");
    RUNNING.with_borrow_mut(|running| running.push((member, folder)));
    let client = Client::connect(client::Config::new([server.endpoint()])).await.expect("a client");
    (Cluster { servers: [server], scratch }, client)
}
