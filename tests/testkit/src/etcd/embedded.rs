//! Members in the process of the test, and a runtime for the async tests that use them.

use std::cell::RefCell;
use std::mem::ManuallyDrop;
use std::sync::mpsc;
use std::thread;

use server::{Config, Url};
use tokio::runtime::{Builder, Handle};
use tokio::task::spawn_blocking;

use super::{Serves, initial_cluster};
use crate::{Member, PATIENCE, Place};

/// A cluster of embedded members. Its settings are a configuration, usually made from [`config`].
pub type Cluster = crate::Cluster<Embedded>;

thread_local! {
    /// The members that an async test has dropped. To stop, they wait for the test's connections,
    /// which end with its runtime.
    static DROPPED: RefCell<Vec<Running>> = const { RefCell::new(Vec::new()) };
}

/// The configuration of a member that costs little.
pub fn config() -> Config {
    Config { unsafe_no_fsync: true, front_door_threads: 1, bcrypt_cost: 4, ..Config::default() }
}

/// Like [`config`], for a cluster whose test must not see a change of the leader. Its first
/// election takes a few seconds.
pub fn stable_leader_config() -> Config {
    Config { election_ms: 10_000, ..config() }
}

/// Runs an async test, which fails if it hangs. Then stops the members that it has started.
///
/// The test may pause and advance tokio's clock. The time limit is in real time, and a paused clock
/// does not advance by itself, because the limit is a blocking task.
pub fn run(test: impl Future<Output = ()>) {
    // A wait within the test must time out first, because it says what it waited for.
    let limit = 2 * PATIENCE;
    let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
    let test = Box::pin(test);
    runtime.block_on(async {
        let (_running, ended) = mpsc::channel::<()>();
        tokio::select! {
            () = test => {}
            _ = spawn_blocking(move || ended.recv_timeout(limit)) => {
                panic!("waited {limit:?} in vain for the end of the test");
            }
        }
    });
    drop(runtime);
    DROPPED.take().into_iter().for_each(Running::stop);
}

/// A member in this process.
#[derive(Debug)]
pub struct Embedded(Option<Running>);

#[derive(Debug)]
struct Running {
    member: server::Member,
    /// Given up only after the member has stopped, so the directory of a test that fails is kept.
    place: ManuallyDrop<Place>,
}

impl Running {
    fn stop(self) {
        self.member.stop();
        drop(ManuallyDrop::into_inner(self.place));
    }
}

impl Member for Embedded {
    type Settings = Config;
    type Launch = (Config, Place);

    fn launch(settings: &Config, place: Place, initial: &[Place], state: &str) -> Self::Launch {
        let urls = |text: String| vec![Url::parse(&text).expect("a URL")];
        let config = Config {
            name: place.name(),
            data_dir: place.data(),
            listen_peer_urls: urls(place.peer_url()),
            advertise_peer_urls: urls(place.peer_url()),
            listen_client_urls: urls(place.endpoint()),
            advertise_client_urls: urls(place.endpoint()),
            initial_cluster: initial_cluster(initial),
            initial_cluster_existing: state == "existing",
            ..settings.clone()
        };
        (config, place)
    }

    fn start((config, place): Self::Launch) -> Self {
        let member = server::Member::start(&config).expect("a member");
        Self(Some(Running { member, place: ManuallyDrop::new(place) }))
    }

    fn stop(mut self) {
        self.0.take().expect("it runs").stop();
    }
}

impl Serves for Embedded {
    fn address(&self) -> &str {
        &self.0.as_ref().expect("it runs").member.client_addresses()[0]
    }
}

impl Drop for Embedded {
    fn drop(&mut self) {
        let Some(running) = self.0.take() else { return };
        if Handle::try_current().is_ok() {
            DROPPED.with_borrow_mut(|dropped| dropped.push(running));
        } else if !thread::panicking() {
            running.stop();
        }
    }
}

/// The forms for async tests, whose tasks must go on while a member starts or stops.
impl Cluster {
    pub async fn start_async(name: &'static str, size: usize, settings: Config) -> Self {
        spawn_blocking(move || Self::start(name, size, &settings)).await.expect("it starts")
    }

    pub async fn stop_async(&mut self, index: usize) {
        let member = self.take(index);
        spawn_blocking(move || member.stop()).await.expect("it stops");
    }

    pub async fn restart_async(&mut self, index: usize) {
        let launch = self.launch(index, self.size(), "new");
        let member = spawn_blocking(move || Embedded::start(launch)).await;
        self.insert(index, member.expect("it starts"));
    }
}
