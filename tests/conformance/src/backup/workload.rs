//! Writes to a cluster in bursts, and records what a reader sees between them.

use std::time::{Duration, Instant};

use client::{Client, Config, Delete, KeyValue, Put};
use harness::server::Member;
use jiff::Timestamp;
use tokio::runtime::Runtime;
use tokio::time::sleep;

use super::{Result, TIMEOUT};

/// The state of the cluster at a time.
#[derive(Debug)]
pub(super) struct Observation {
    pub(super) time: Timestamp,
    pub(super) revision: i64,
    pub(super) hash: u32,
    pub(super) keys: Vec<KeyValue>,
}

pub(super) struct Workload {
    runtime: Runtime,
    client: Client,
    pause: Duration,
    observations: Vec<Observation>,
}

impl Workload {
    pub(super) fn new(members: &[Member], pause: Duration) -> Result<Self> {
        let runtime = harness::runtime()?;
        let wait = Duration::from_millis(10);
        let config = Config::new(members.iter().map(Member::endpoint))
            .timeout(TIMEOUT)
            .reconnect_wait(wait, wait);
        let client = runtime.block_on(Client::connect(config))?;
        Ok(Self { runtime, client, pause, observations: Vec::new() })
    }

    pub(super) fn run(&mut self, duration: Duration) -> Result {
        // This waits for the cluster after a restart.
        self.keys()?;
        let started_at = Instant::now();
        while started_at.elapsed() < duration {
            // Calls may fail during an election. Observations don't depend on which writes took
            // effect.
            if let Ok(observation) = self.runtime.block_on(self.round()) {
                self.observations.extend(observation);
            }
        }
        Ok(())
    }

    pub(super) fn slow_down(&mut self) {
        self.pause += Duration::from_millis(10);
    }

    pub(super) fn take_random_observation(&mut self) -> Option<Observation> {
        Some(self.observations.swap_remove(fastrand::choice(0..self.observations.len())?))
    }

    pub(super) fn keys(&self) -> Result<Vec<KeyValue>> {
        Ok(self.runtime.block_on(async { self.client.get("").prefix().await })?.kvs)
    }

    /// Returns an observation if the reads before and after its time agree.
    async fn round(&self) -> client::Result<Option<Observation>> {
        for _ in 0..fastrand::u8(1..=3) {
            Box::pin(self.write()).await?;
        }
        let revision = self.client.get("any").await?.header.unwrap_or_default().revision;
        sleep(self.pause).await;
        let time = Timestamp::now();
        let range = self.client.get("").prefix().await?;
        let hash = self.client.hash_kv(&self.client.endpoints()[0], revision).await?.hash;
        sleep(self.pause).await;
        let is_stable = range.header.unwrap_or_default().revision == revision;
        Ok(is_stable.then_some(Observation { time, revision, hash, keys: range.kvs }))
    }

    async fn write(&self) -> client::Result<()> {
        let client = &self.client;
        let key = |prefix: &str| format!("{prefix}/{}", fastrand::u8(..20));
        let value = || vec![fastrand::u8(..); fastrand::usize(..200)];
        match fastrand::u8(..10) {
            0 => client.delete("a/1").prefix().await.map(drop),
            1 => {
                let lease = client.lease_grant(3600).await?.id;
                client.put(key("b"), value()).lease(lease).await?;
                if fastrand::bool() { client.lease_revoke(lease).await.map(drop) } else { Ok(()) }
            }
            2..5 => {
                let txn =
                    client.txn().then(Put::new(key("c"), value())).then(Delete::new(key("a")));
                txn.then(Put::new(key("b"), value())).await.map(drop)
            }
            _ => client.put(key("a"), value()).await.map(drop),
        }
    }
}
