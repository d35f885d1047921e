//! A client that writes as an API server of Kubernetes does: each change is a transaction on the
//! object's revision, and events have leases that expire.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use client::{Client, Compare, Comparison, Config, Delete, EtcdError, Get, Op, OpResponse, Put};
use tokio::time::{MissedTickBehavior, interval};

use crate::migrate::fixture::{TIMEOUT, WAIT};
use crate::scenario::ensure;

const OBJECTS: usize = 20;
/// How many writes, or rejections, are waited for. Each object and each member get several.
const STEP: usize = 60;
const WRITE_INTERVAL: Duration = Duration::from_millis(10);
/// The timeout of a write, which passes while a member is replaced.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
const EVENT_TTL_S: i64 = 3;

/// Writes to all endpoints in turn until it is dropped.
pub(super) struct Load {
    counts: Arc<Counts>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Counts {
    writes: AtomicUsize,
    /// The writes that NOSPACE has rejected.
    rejections: AtomicUsize,
    /// The revision of the last write.
    revision: AtomicI64,
    should_stop: AtomicBool,
}

impl Load {
    /// `endpoints` has commas between the URLs.
    pub(super) fn start(endpoints: &str) -> Self {
        let counts = Arc::new(Counts::default());
        let shared = Arc::clone(&counts);
        let config = Config::new(endpoints.split(',')).timeout(WRITE_TIMEOUT);
        let thread = thread::spawn(move || block_on(run(config, &shared)));
        Self { counts, thread: Some(thread) }
    }

    /// Waits for further writes, and returns the revision of the last.
    pub(super) fn wait_for_writes(&self) -> Result<i64, String> {
        wait_for_more("writes", &self.counts.writes)?;
        Ok(self.counts.revision.load(Ordering::Relaxed))
    }

    pub(super) fn wait_for_rejections(&self) -> Result<(), String> {
        wait_for_more("refusals", &self.counts.rejections)
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.counts.should_stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn wait_for_more(what: &str, counter: &AtomicUsize) -> Result<(), String> {
    let count = || counter.load(Ordering::Relaxed);
    let target = count() + STEP;
    WAIT.until(what, || ensure(count() >= target, || format!("{} of {target}", count())))
}

async fn run(config: Config, counts: &Counts) {
    let client = Client::connect(config).await.expect("the endpoints are valid");
    let mut revisions = [0; OBJECTS];
    let mut ticker = interval(WRITE_INTERVAL);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !counts.should_stop.load(Ordering::Relaxed) {
        ticker.tick().await;
        let object = fastrand::usize(..OBJECTS);
        match Box::pin(change(&client, object, &mut revisions[object])).await {
            Ok(Some(revision)) => {
                counts.revision.store(revision, Ordering::Relaxed);
                counts.writes.fetch_add(1, Ordering::Relaxed);
            }
            Err(error) if error.is(EtcdError::NoSpace) => {
                counts.rejections.fetch_add(1, Ordering::Relaxed);
            }
            // The scenario notices if too few writes succeed.
            Ok(None) | Err(_) => {}
        }
    }
}

/// Creates, updates or deletes an object whose revision is thought to be `mod_revision`. Returns
/// the revision of the change, or `None` after a conflict.
async fn change(
    client: &Client,
    object: usize,
    mod_revision: &mut i64,
) -> client::Result<Option<i64>> {
    let key = format!("/registry/objects/{object}");
    let put = Put::new(key.as_str(), fastrand::u64(..).to_string());
    let is_deletion = *mod_revision != 0 && fastrand::usize(..5) == 0;
    let is_event = object < 2;
    let write: Op = match (is_deletion, is_event) {
        (true, _) => Delete::new(key.as_str()).into(),
        (false, true) => put.lease(client.lease_grant(EVENT_TTL_S).await?.id).into(),
        (false, false) => put.into(),
    };
    let is_unchanged = Compare::mod_revision(key.as_str(), Comparison::Equal, *mod_revision);
    let txn = client.txn().when(is_unchanged).then(write).otherwise(Get::new(key.as_str()));
    let response = txn.await?;
    let revision = response.header.unwrap_or_default().revision;
    if response.succeeded {
        *mod_revision = if is_deletion { 0 } else { revision };
        return Ok(Some(revision));
    }
    if let Some(Ok(OpResponse::Get(range))) =
        response.responses.into_iter().next().map(OpResponse::try_from)
    {
        *mod_revision = range.kvs.first().map_or(0, |kv| kv.mod_revision);
    }
    Ok(None)
}

/// Makes calls to one member.
pub(super) fn call<T>(
    url: &str,
    work: impl AsyncFnOnce(&Client) -> client::Result<T>,
) -> client::Result<T> {
    block_on(async {
        let client = Client::connect(Config::new([url]).timeout(TIMEOUT)).await?;
        work(&client).await
    })
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    harness::runtime().expect("a runtime").block_on(work)
}
