//! The clients of a release: one that writes all the time, and others that check the members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use client::{Client, Config, Tls};

use crate::namespace::Namespace;
use crate::{Result, ensure};

/// The prefix of the writer's keys.
const PREFIX: &str = "/app/";
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
/// The name of a pod can lead to its old address for half a minute.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);
/// After this time the writer sends a write again.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a write should wait at most while the chart changes a cluster of three or more members.
const MAX_WRITE_LATENCY: Duration = Duration::from_secs(3);

/// How clients reach the members of a release.
#[derive(Clone)]
pub(crate) struct ClientConfig {
    /// The name of the StatefulSet.
    pub(crate) name: &'static str,
    pub(crate) namespace: &'static str,
    pub(crate) tls: Option<Tls>,
    /// A user and a password.
    pub(crate) credentials: Option<(&'static str, String)>,
}

impl ClientConfig {
    pub(crate) fn plaintext(name: &'static str, namespace: &Namespace) -> Self {
        Self { name, namespace: namespace.name, tls: None, credentials: None }
    }

    pub(crate) fn pod(&self, ordinal: usize) -> String {
        format!("{}-{ordinal}", self.name)
    }

    pub(crate) fn endpoint(&self, ordinal: usize) -> String {
        self.url(&format!("{}.{}-headless", self.pod(ordinal), self.name))
    }

    fn url(&self, service: &str) -> String {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://{service}.{}.svc.cluster.local:2379", self.namespace)
    }

    fn config(&self, endpoint: String) -> Config {
        let mut config = Config::new([endpoint])
            .dial_timeout(CALL_TIMEOUT)
            .timeout(CALL_TIMEOUT)
            .reconnect_wait(Duration::from_millis(100), Duration::from_secs(1));
        if let Some(tls) = &self.tls {
            config = config.tls(tls.clone());
        }
        match &self.credentials {
            Some((user, password)) => config.user(*user, password),
            None => config,
        }
    }

    /// Makes calls to one member.
    pub(crate) fn call<T>(
        &self,
        ordinal: usize,
        calls: impl AsyncFnOnce(Client) -> client::Result<T>,
    ) -> Result<T> {
        let response = block_on(async {
            calls(Client::connect(self.config(self.endpoint(ordinal))).await?).await
        });
        Ok(response.map_err(|error| format!("{}-{ordinal}: {error}", self.name))?)
    }

    /// The ids of the members by name, as pod 0 knows them. A learner is an error.
    pub(crate) fn voters(&self) -> Result<BTreeMap<String, u64>> {
        let members = self.call(0, async |client| client.member_list().await)?.members;
        ensure(
            members.iter().all(|member| !member.is_learner),
            &format!("a learner among {members:?}"),
        )?;
        Ok(members.into_iter().map(|member| (member.name, member.id)).collect())
    }

    /// The writer's keys that one member has.
    pub(crate) fn keys(&self, ordinal: usize) -> Result<BTreeSet<String>> {
        let response = self.call(ordinal, async |client| client.get(PREFIX).prefix().await)?;
        Ok(response.kvs.iter().map(|kv| String::from_utf8_lossy(&kv.key).into_owned()).collect())
    }

    /// Checks that the first `count` pods are the voters of one cluster, and have the same history.
    pub(crate) fn expect_cluster(&self, count: usize) -> Result {
        let names: Vec<_> = self.voters()?.into_keys().collect();
        let pods: Vec<_> = (0..count).map(|ordinal| self.pod(ordinal)).collect();
        ensure(names == pods, &format!("the members are {names:?}"))?;
        let revision = self
            .call(0, async |client| client.get(PREFIX).await)?
            .header
            .unwrap_or_default()
            .revision;
        let mut hashes = BTreeSet::new();
        for ordinal in 0..count {
            let hash = self.call(ordinal, async |client| {
                client.get(PREFIX).await?;
                client.hash_kv(&self.endpoint(ordinal), revision).await
            })?;
            hashes.insert((hash.header.unwrap_or_default().cluster_id, hash.hash));
        }
        ensure(hashes.len() == 1, &format!("the clusters and hashes differ: {hashes:?}"))
    }

    /// Checks that `count` members are one cluster, and that each has the writer's first `written`
    /// keys.
    pub(crate) fn expect_writes(&self, count: usize, written: usize) -> Result {
        self.expect_cluster(count)?;
        for ordinal in 0..count {
            let keys = self.keys(ordinal)?;
            let lost: Vec<_> =
                (0..written).filter(|number| !keys.contains(&key(*number))).collect();
            ensure(lost.is_empty(), &format!("member {ordinal} lacks the writes {lost:?}"))?;
        }
        Ok(())
    }
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    harness::runtime().expect("a runtime").block_on(work)
}

/// Writes numbered keys through the client service, and repeats each until it is acknowledged.
pub(crate) struct Writer {
    access: ClientConfig,
    progress: Arc<Progress>,
    thread: Option<JoinHandle<client::Result<()>>>,
}

#[derive(Default)]
struct Progress {
    acknowledged: AtomicUsize,
    longest_wait: Mutex<Duration>,
    should_stop: AtomicBool,
}

impl Writer {
    pub(crate) fn start(access: &ClientConfig) -> Self {
        let progress = Arc::<Progress>::default();
        let config = access.config(access.url(access.name));
        let shared = Arc::clone(&progress);
        let name = access.namespace;
        let thread = thread::spawn(move || block_on(write(name, config, &shared)));
        Self { access: access.clone(), progress, thread: Some(thread) }
    }

    pub(crate) fn acknowledged(&self) -> usize {
        self.progress.acknowledged.load(Ordering::SeqCst)
    }

    /// Waits for the rollout and for further writes. Then each of `count` members must have every
    /// acknowledged one. Returns the longest wait of a write since the last call.
    pub(crate) fn expect_no_lost_writes(&self, ns: &Namespace, count: usize) -> Result<Duration> {
        ns.wait_for_rollout()?;
        let written = self.acknowledged() + 5;
        ns.wait("further writes", || Ok(self.acknowledged() >= written))?;
        self.access.expect_writes(count, written)?;
        let wait = std::mem::take(&mut *self.progress.longest_wait.lock().expect("no panic"));
        ns.step(&format!("  {written} writes are kept; the longest wait was {wait:.1?}"));
        Ok(wait)
    }

    /// Like [`Self::expect_no_lost_writes`], after a change that clients should hardly notice. A
    /// busy machine can cause a long wait, so that is only reported.
    pub(crate) fn expect_no_outage(&self, ns: &Namespace, count: usize) -> Result {
        let wait = self.expect_no_lost_writes(ns, count)?;
        if wait > MAX_WRITE_LATENCY {
            println!("!! In the story {}, a write has waited {wait:.1?}.", ns.name);
        }
        Ok(())
    }
}

async fn write(name: &str, config: Config, progress: &Progress) -> client::Result<()> {
    let client = Client::connect(config).await?.with_timeout(WRITE_TIMEOUT);
    let mut started_at = Instant::now();
    let mut last_error = String::new();
    while !progress.should_stop.load(Ordering::SeqCst) {
        let result = client.put(key(progress.acknowledged.load(Ordering::SeqCst)), "v").await;
        if let Err(error) = result {
            last_error = error.to_string();
        } else {
            if started_at.elapsed() > MAX_WRITE_LATENCY {
                println!(
                    "{name}: a write has waited {:.1?}; the last error was: {last_error}",
                    started_at.elapsed()
                );
            }
            let mut longest = progress.longest_wait.lock().expect("no panic");
            *longest = started_at.elapsed().max(*longest);
            progress.acknowledged.fetch_add(1, Ordering::SeqCst);
            started_at = Instant::now() + WRITE_INTERVAL;
        }
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
    Ok(())
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.progress.should_stop.store(true, Ordering::SeqCst);
        if let Some(Ok(Err(error))) = self.thread.take().map(JoinHandle::join) {
            println!("the writer could not connect: {error}");
        }
    }
}

fn key(number: usize) -> String {
    format!("{PREFIX}{number}")
}
