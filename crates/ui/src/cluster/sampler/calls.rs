//! Decides how long a sample waits for each endpoint, so that a high-latency member is shown and a
//! dead one delays it little.
//!
//! An RPC may take its whole timeout, but a sample waits only as long as the endpoint's last
//! latency suggests. A late RPC stays in flight, and a later sample uses its response.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use tokio::time::{Instant, timeout};

use super::INTERVAL;

/// The result of an RPC, and how long it took.
type Outcome<T> = (client::Result<T>, Duration);

/// The RPCs in flight, at most one per endpoint.
pub(super) struct InFlightRpcs<T> {
    /// How long a sample waits for an endpoint that is queried for the first time.
    initial_wait: Duration,
    endpoints: BTreeMap<String, Endpoint<T>>,
}

struct Endpoint<T> {
    wait: Duration,
    pending_rpc: Option<BoxFuture<'static, Outcome<T>>>,
}

impl<T: 'static> InFlightRpcs<T> {
    pub(super) fn new(initial_wait: Duration) -> Self {
        Self { initial_wait, endpoints: BTreeMap::new() }
    }

    /// Starts an RPC, unless one to this endpoint is still in flight.
    pub(super) fn start(
        &mut self,
        name: &str,
        call: impl Future<Output = client::Result<T>> + Send + 'static,
    ) {
        let new = Endpoint { wait: self.initial_wait, pending_rpc: None };
        let endpoint = self.endpoints.entry(name.to_owned()).or_insert(new);
        if endpoint.pending_rpc.is_none() {
            let started_at = Instant::now();
            endpoint.pending_rpc = Some(Box::pin(async move {
                let result = call.await;
                (result, started_at.elapsed())
            }));
        }
    }

    /// Waits for the RPCs to these endpoints. A late one has no outcome.
    pub(super) async fn wait(
        &mut self,
        names: &BTreeSet<String>,
    ) -> Vec<(String, Option<Outcome<T>>)> {
        let mut waits = Vec::new();
        for (name, endpoint) in &mut self.endpoints {
            if names.contains(name) {
                waits.push(async move { (name.clone(), endpoint.outcome().await) });
            }
        }
        join_all(waits).await
    }

    /// The longest time that a sample waits for an endpoint.
    pub(super) fn longest_wait(&self) -> Duration {
        self.endpoints.values().map(|endpoint| endpoint.wait).max().unwrap_or(self.initial_wait)
    }

    /// Forgets the other endpoints, and cancels their RPCs.
    pub(super) fn retain(&mut self, is_used: impl Fn(&str) -> bool) {
        self.endpoints.retain(|name, _| is_used(name));
    }
}

impl<T: 'static> Endpoint<T> {
    async fn outcome(&mut self) -> Option<Outcome<T>> {
        let wait = std::mem::replace(&mut self.wait, INTERVAL);
        let (result, latency) = timeout(wait, self.pending_rpc.as_mut()?).await.ok()?;
        self.pending_rpc = None;
        if result.is_ok() {
            self.wait = INTERVAL.max(2 * latency);
        }
        Some((result, latency))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes a sample of a member that needs this many seconds. Returns whether it has responded,
    /// and the seconds waited.
    async fn sample(calls: &mut InFlightRpcs<()>, seconds: u64) -> (bool, u64) {
        let started_at = Instant::now();
        calls.start("a", async move {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            Ok(())
        });
        let outcomes = calls.wait(&BTreeSet::from(["a".to_owned()])).await;
        (outcomes[0].1.is_some(), started_at.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn a_distant_member_is_waited_for_and_a_dead_one_is_not() {
        let mut calls = InFlightRpcs::new(Duration::from_secs(30));
        for (seconds, expected) in [
            (5, (true, 5)),
            (7, (true, 7)),
            (1, (true, 1)),
            // The latency rises. The late response is used, and sets the next wait.
            (3, (false, 2)),
            (3, (true, 1)),
            (3, (true, 3)),
            // The member dies.
            (30, (false, 6)),
            (30, (false, 2)),
        ] {
            assert_eq!(sample(&mut calls, seconds).await, expected, "{seconds}");
        }
    }
}
