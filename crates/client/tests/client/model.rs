//! The model test of the recipes. Several clients use a recipe over links that delay, drop and fail
//! their calls, and drop its futures at any `await`. A model checks the recipe's promise.
//!
//! A seed chooses the operations, the faults and the points at which futures are dropped. It does
//! not fix the order in which the members respond, so a failure may need several runs to recur.
//! `MODEL_SEEDS=100..200` runs other seeds. No check depends on how long something takes.

mod barriers;
mod interrupt;
mod leasing;
mod link;
mod locks;
mod queues;
mod ranges;
mod stm;

use std::cell::RefCell;
use std::ops::Range;
use std::time::Duration;

use client::Client;
use client::concurrency::Session;
use fastrand::Rng;
use futures_util::future::join_all;
use server::TestCluster;

use crate::support::{LONG_TTL, connect, run, start_with};
use interrupt::drop_at;
use link::Link;

/// The percentage of calls that fail on a disturbed link.
const FAILURE_PERCENT: u32 = 8;

/// How many seeds run at a time, so that their delays and backoffs overlap.
const CONCURRENT_SEEDS: usize = 8;

/// Runs a scenario once for each seed, on a cluster of this size.
fn check(members: usize, seeds: Range<u64>, scenario: impl AsyncFn(&World<'_>)) {
    let seeds: Vec<u64> = seeds_from_environment().unwrap_or(seeds).collect();
    // The leader stays, however slow the machine is.
    let cluster = start_with(members, |config| config.election_ms = 10_000);
    for seeds in seeds.chunks(CONCURRENT_SEEDS) {
        let runs =
            seeds.iter().map(async |&seed| scenario(&World::new(&cluster, seed).await).await);
        run(async {
            join_all(runs).await;
        });
    }
}

fn seeds_from_environment() -> Option<Range<u64>> {
    let seeds = std::env::var("MODEL_SEEDS").ok()?;
    let (start, end) = seeds.split_once("..").expect("MODEL_SEEDS is a range such as 0..100");
    Some(start.parse().expect("the first seed")..end.parse().expect("the end of the seeds"))
}

/// One run of a scenario. All its clients have the same namespace, which no other run uses.
struct World<'a> {
    cluster: &'a TestCluster,
    seed: u64,
    rng: RefCell<Rng>,
    /// A client without a link, which shows what the cluster stores.
    direct: Client,
}

impl<'a> World<'a> {
    async fn new(cluster: &'a TestCluster, seed: u64) -> Self {
        let direct = connect(cluster).await.with_namespace(namespace(seed));
        Self { cluster, seed, rng: RefCell::new(Rng::with_seed(seed)), direct }
    }

    /// Makes a client with a link of its own, which has no faults yet.
    async fn actor(&self) -> Actor {
        let mut rng = self.rng.borrow_mut().fork();
        let link = Link::new(self.cluster, rng.u64(..)).await;
        let client = link.client().await.with_namespace(namespace(self.seed));
        Actor { client, link, rng: RefCell::new(rng) }
    }

    /// Makes a session without a link.
    async fn session(&self) -> Session {
        self.direct.session().ttl(LONG_TTL).await.expect("a session")
    }

    /// Makes clients whose links are disturbed.
    async fn actors(&self, count: usize) -> Vec<Actor> {
        let mut actors = Vec::new();
        for _ in 0..count {
            let actor = self.actor().await;
            actor.link.disturb(FAILURE_PERCENT);
            actors.push(actor);
        }
        actors
    }
}

fn namespace(seed: u64) -> String {
    format!("{seed}:")
}

/// A client, its link, and the source of its decisions.
struct Actor {
    client: Client,
    link: Link,
    rng: RefCell<Rng>,
}

impl Actor {
    /// Returns a random number below `end`.
    fn below(&self, end: usize) -> usize {
        self.rng.borrow_mut().usize(..end)
    }

    /// Runs a future. Every other time, it is dropped at a random point, unless it is ready before.
    async fn maybe_drop<F: IntoFuture>(&self, future: F) -> Option<F::Output> {
        match self.below(2) {
            0 => drop_at(self.below(12), future).await,
            _ => Some(future.await),
        }
    }

    /// Makes a session that outlives the test, so that no expiry removes a forgotten key.
    async fn session(&self) -> Session {
        loop {
            if let Ok(session) = self.client.session().ttl(LONG_TTL).await {
                return session;
            }
        }
    }

    /// Waits until the client has finished what it does for dropped calls on keys with this prefix.
    async fn settle(&self, prefix: &str) {
        while self.client.get(prefix).prefix().count_only().await.is_err() {}
    }

    /// Lets the others run for a random time.
    async fn pause(&self) {
        tokio::time::sleep(Duration::from_millis(self.below(6) as u64)).await;
    }
}
