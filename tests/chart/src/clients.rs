//! The clients of a release: one that writes all the time, and others that check the members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use client::{Client, Config, Tls};

use crate::kube::Namespace;
use crate::{Result, ensure};

/// The prefix of the writer's keys.
const PREFIX: &str = "/app/";
const WRITE_PAUSE: Duration = Duration::from_millis(40);
const CALL_LIMIT: Duration = Duration::from_secs(30);
/// The most members that a story has.
const MEMBERS_MAX: usize = 5;

/// How clients reach the members of a release.
#[derive(Clone)]
pub(crate) struct Access {
    /// The name of the StatefulSet.
    pub(crate) name: &'static str,
    pub(crate) namespace: &'static str,
    pub(crate) tls: Option<Tls>,
    /// A user and a password.
    pub(crate) login: Option<(&'static str, String)>,
}

impl Access {
    pub(crate) fn plain(name: &'static str, namespace: &Namespace<'_>) -> Self {
        Self { name, namespace: namespace.name, tls: None, login: None }
    }

    pub(crate) fn host(&self, ordinal: usize) -> String {
        let Self { name, namespace, .. } = self;
        format!("{name}-{ordinal}.{name}-headless.{namespace}.svc.cluster.local")
    }

    pub(crate) fn endpoint(&self, ordinal: usize) -> String {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://{}:2379", self.host(ordinal))
    }

    fn config(&self, ordinals: impl IntoIterator<Item = usize>) -> Config {
        let mut config = Config::new(ordinals.into_iter().map(|ordinal| self.endpoint(ordinal)))
            .dial_timeout(CALL_LIMIT)
            .timeout(CALL_LIMIT)
            .reconnect_wait(Duration::from_millis(100), Duration::from_secs(1));
        if let Some(tls) = &self.tls {
            config = config.tls(tls.clone());
        }
        match &self.login {
            Some((user, password)) => config.user(*user, password),
            None => config,
        }
    }

    /// Makes calls to one member.
    pub(crate) fn ask<T>(
        &self,
        ordinal: usize,
        calls: impl AsyncFnOnce(Client) -> client::Result<T>,
    ) -> Result<T> {
        let answer =
            block_on(async { calls(Client::connect(self.config([ordinal])).await?).await });
        Ok(answer.map_err(|error| format!("{}-{ordinal}: {error}", self.name))?)
    }

    /// The ids of the members by name, as pod 0 knows them. A learner is an error.
    pub(crate) fn voters(&self) -> Result<BTreeMap<String, u64>> {
        let members = self.ask(0, async |it| it.member_list().await)?.members;
        ensure(members.iter().all(|it| !it.is_learner), &format!("a learner among {members:?}"))?;
        Ok(members.into_iter().map(|member| (member.name, member.id)).collect())
    }

    /// The writer's keys that one member has.
    pub(crate) fn keys(&self, ordinal: usize) -> Result<BTreeSet<String>> {
        let found = self.ask(ordinal, async |it| it.get(PREFIX).prefix().await)?;
        Ok(found.kvs.iter().map(|it| String::from_utf8_lossy(&it.key).into_owned()).collect())
    }

    /// Checks that the first `count` pods are the voters of one cluster, and have the same history.
    pub(crate) fn expect_cluster(&self, count: usize) -> Result {
        let names: Vec<_> = self.voters()?.into_keys().collect();
        let pods: Vec<_> = (0..count).map(|ordinal| format!("{}-{ordinal}", self.name)).collect();
        ensure(names == pods, &format!("the members are {names:?}"))?;
        let revision =
            self.ask(0, async |it| it.get(PREFIX).await)?.header.unwrap_or_default().revision;
        let mut hashes = BTreeSet::new();
        for ordinal in 0..count {
            let hash = self.ask(ordinal, async |it| {
                it.get(PREFIX).await?;
                it.hash_kv(&self.endpoint(ordinal), revision).await
            })?;
            hashes.insert((hash.header.unwrap_or_default().cluster_id, hash.hash));
        }
        ensure(hashes.len() == 1, &format!("the clusters and hashes differ: {hashes:?}"))
    }
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(work)
}

/// Writes numbered keys through any member, and repeats each until it is acknowledged.
pub(crate) struct Writer {
    acknowledged: Arc<AtomicUsize>,
    stops: Arc<AtomicBool>,
    thread: Option<JoinHandle<client::Result<()>>>,
}

impl Writer {
    pub(crate) fn start(access: &Access) -> Self {
        let mut writer = Self { acknowledged: Arc::default(), stops: Arc::default(), thread: None };
        let acknowledged = Arc::clone(&writer.acknowledged);
        let stops = Arc::clone(&writer.stops);
        let config = access.config(0..MEMBERS_MAX);
        writer.thread = Some(thread::spawn(move || {
            block_on(async {
                let client = Client::connect(config).await?.with_timeout(Duration::from_secs(2));
                while !stops.load(Ordering::SeqCst) {
                    if client.put(key(acknowledged.load(Ordering::SeqCst)), "v").await.is_ok() {
                        acknowledged.fetch_add(1, Ordering::SeqCst);
                    }
                    tokio::time::sleep(WRITE_PAUSE).await;
                }
                Ok(())
            })
        }));
        writer
    }

    /// Waits for the rollout and for further writes. Then each of `count` members must have every acknowledged one.
    pub(crate) fn expect_all_kept(
        &self,
        namespace: &mut Namespace<'_>,
        access: &Access,
        count: usize,
    ) -> Result {
        namespace.wait_for_rollout()?;
        let written = self.acknowledged.load(Ordering::SeqCst) + 5;
        namespace
            .wait("further writes", |_| Ok(self.acknowledged.load(Ordering::SeqCst) >= written))?;
        access.expect_cluster(count)?;
        for ordinal in 0..count {
            let keys = access.keys(ordinal)?;
            let lost: Vec<_> =
                (0..written).filter(|number| !keys.contains(&key(*number))).collect();
            ensure(lost.is_empty(), &format!("member {ordinal} lacks the writes {lost:?}"))?;
        }
        Ok(())
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.stops.store(true, Ordering::SeqCst);
        if let Some(Ok(Err(error))) = self.thread.take().map(JoinHandle::join) {
            println!("the writer could not connect: {error}");
        }
    }
}

fn key(number: usize) -> String {
    format!("{PREFIX}{number}")
}
