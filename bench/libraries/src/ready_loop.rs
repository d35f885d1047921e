//! Runs [the Raft workload](crate::commits) on a library whose user handles each `Ready`.

use bytes::Bytes;

use crate::commits::{COMPACTION_INTERVAL, Load, MEMBERS, RETAINED_ENTRIES, StateMachine};
use crate::{Result, Stopwatch};

/// The limit on the size of an append message, as in etcd.
pub const MESSAGE_BYTES_MAX: u64 = 1 << 20;

/// A member with its log.
pub trait Member: Sized {
    /// A message between members.
    type Message;

    /// Starts a member of a new cluster.
    fn start(id: u64) -> Result<Self>;

    /// Starts an election.
    fn campaign(&mut self) -> Result;

    /// Proposes an entry for each of the writers that wait.
    fn propose(&mut self, proposals: impl Iterator<Item = Bytes>) -> Result;

    /// Handles a message.
    fn step(&mut self, message: Self::Message) -> Result;

    /// Stores, sends and applies what is ready. Returns false if there was nothing.
    fn handle_ready(
        &mut self,
        state: &mut StateMachine,
        network: &mut Network<Self::Message>,
    ) -> Result<bool>;

    /// Discards the applied entries, except for the last `retained`.
    fn compact(&mut self, retained: u64) -> Result;
}

/// The messages that wait for each member.
#[derive(Debug)]
pub struct Network<M>([Vec<M>; MEMBERS.len()]);

impl<M> Network<M> {
    /// Queues a message for the member `to`.
    pub fn send(&mut self, to: u64, message: M) {
        self.0[to as usize - 1].push(message);
    }
}

struct Replica<M> {
    member: M,
    state: StateMachine,
    /// How many proposals were applied at the last compaction.
    compacted_at: u64,
}

/// The leader is the first replica.
struct Cluster<M: Member> {
    replicas: Vec<Replica<M>>,
    network: Network<M::Message>,
}

impl<M: Member> Cluster<M> {
    fn start() -> Result<Self> {
        let mut cluster = Self { replicas: Vec::new(), network: Network(Default::default()) };
        for id in MEMBERS {
            let member = M::start(id)?;
            let state = StateMachine::default();
            cluster.replicas.push(Replica { member, state, compacted_at: 0 });
        }
        cluster.replicas[0].member.campaign()?;
        while cluster.take_turns()? {}
        Ok(cluster)
    }

    /// Lets each member handle its messages and then one `Ready`. Returns false if all were idle.
    fn take_turns(&mut self) -> Result<bool> {
        let mut was_busy = false;
        for (position, replica) in self.replicas.iter_mut().enumerate() {
            for message in self.network.0[position].drain(..) {
                replica.member.step(message)?;
            }
            was_busy |= replica.member.handle_ready(&mut replica.state, &mut self.network)?;
            if replica.state.proposals >= replica.compacted_at + COMPACTION_INTERVAL {
                replica.member.compact(RETAINED_ENTRIES)?;
                replica.compacted_at = replica.state.proposals;
            }
        }
        Ok(was_busy)
    }
}

/// Runs the workload that the command line describes.
pub fn run<M: Member>() -> Result {
    let load = Load::from_arguments()?;
    let mut cluster = Cluster::<M>::start()?;
    let stopwatch = Stopwatch::start();
    let mut proposed = 0;
    loop {
        let leader = &mut cluster.replicas[0];
        let allowed = load.entries.min(leader.state.proposals + load.writers);
        if proposed < allowed {
            leader.member.propose((proposed..allowed).map(|number| load.data(number)))?;
            proposed = allowed;
        }
        if !cluster.take_turns()? {
            break;
        }
    }
    stopwatch.report(load.entries);
    load.check(cluster.replicas.iter().map(|replica| replica.state))
}
