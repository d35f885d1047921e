//! The Raft workload on openraft. Each writer is a task, and openraft batches their proposals.

mod network;
mod store;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use libraries::commits::{COMPACTION_INTERVAL, LEADER, Load, MEMBERS, RETAINED_ENTRIES};
use libraries::{Result, Stopwatch};
use openraft::{Config, EmptyNode, SnapshotPolicy};
use tokio::task::JoinSet;

use network::Network;
use store::{Log, Machine};

openraft::declare_raft_types!(Types: D = Proposal, R = (), Node = EmptyNode);

type Raft = openraft::Raft<Types, Machine>;

#[derive(Clone, Debug)]
struct Proposal(Bytes);

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// How long a member may take to apply what the leader has.
const PATIENCE: Duration = Duration::from_secs(60);

fn main() -> Result {
    libraries::runtime()?.block_on(run(Load::from_arguments()?))
}

async fn run(load: Load) -> Result {
    // The other libraries get no ticks, so heartbeats are rare here too. The batch sizes are those
    // of openraft's own benchmark.
    let config = Config {
        heartbeat_interval: 5_000,
        election_timeout_min: 30_000,
        election_timeout_max: 60_000,
        max_payload_entries: 1024,
        purge_batch_size: 1024,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(COMPACTION_INTERVAL),
        max_in_snapshot_log_to_keep: RETAINED_ENTRIES,
        ..Config::default()
    };
    let config = Arc::new(config.validate()?);
    let network = Network::default();
    let machines = MEMBERS.map(|_| Machine::default());
    for (id, machine) in MEMBERS.into_iter().zip(machines.clone()) {
        let config = Arc::clone(&config);
        network.add(id, Raft::new(id, config, network.clone(), Log::default(), machine).await?);
    }
    let leader = network.member(LEADER);
    leader.initialize(BTreeSet::from(MEMBERS)).await?;
    // The first entry has the members, and the second is the leader's empty one.
    let first_index = 1;
    wait_until_applied(&network, first_index).await?;

    let stopwatch = Stopwatch::start();
    let next_number = Arc::new(AtomicU64::new(0));
    let mut writers = JoinSet::new();
    for _ in 0..load.writers {
        writers.spawn(write(leader.clone(), load, Arc::clone(&next_number)));
    }
    writers.join_all().await.into_iter().collect::<Result>()?;
    wait_until_applied(&network, first_index + load.entries).await?;
    stopwatch.report(load.entries);
    load.check(machines.iter().map(Machine::state))
}

async fn write(leader: Raft, load: Load, next_number: Arc<AtomicU64>) -> Result {
    loop {
        let number = next_number.fetch_add(1, Ordering::Relaxed);
        if number >= load.entries {
            return Ok(());
        }
        leader.client_write(Proposal(load.data(number))).await?;
    }
}

async fn wait_until_applied(network: &Network, index: u64) -> Result {
    for id in MEMBERS {
        let wait = network.member(id).wait(Some(PATIENCE));
        wait.applied_index_at_least(Some(index), "the leader's entries").await?;
    }
    Ok(())
}
