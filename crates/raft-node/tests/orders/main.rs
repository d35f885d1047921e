//! Drives `RawNode`, `Node` and `MemoryStorage` through random orders of calls that their
//! documentation allows, with restarts, compactions, partitions and membership changes. Nothing may
//! panic, and Raft's invariants must hold.
//!
//! The random schedules of the crate `raft` vary the faults of the network and the disk around one
//! careful application. This test varies the application.

mod handle;
mod history;
mod member;

use fastrand::Rng;
use raft::ConfChangeTransition::{Auto, JointExplicit, JointImplicit};
use raft::ConfChangeType::{AddLearnerNode, AddNode, RemoveNode};
use raft::{
    Bytes, ConfChangeSingle, ConfChangeV2, ConfState, Config, MemoryStorage, Message, MessageType,
    NO_LIMIT, OwnedStatus, Peer, Snapshot, SnapshotMetadata, SnapshotStatus,
};

use history::History;
use member::{Member, REJECTED};

const SEEDS: u64 = 1000;
const STEPS: u32 = 300;
const MEMBERS: u32 = 5;

struct Cluster {
    rng: Rng,
    members: Vec<Member>,
    network: Vec<Message>,
    /// The members whose bits are set cannot reach the others.
    partition: u32,
    history: History,
}

impl Cluster {
    /// The first members are bootstrapped, or start from a snapshot at index 0 or 1.
    fn new(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let voters: Vec<u64> = (1..=rng.u64(1..=3)).collect();
        let first_snapshot = [None, None, Some(0), Some(1)][rng.u32(..4) as usize];
        let config = Config {
            pre_vote: rng.bool(),
            check_quorum: rng.u32(..4) == 0,
            step_down_on_removal: rng.bool(),
            disable_conf_change_validation: rng.u32(..4) == 0,
            max_size_per_msg: [0, NO_LIMIT][rng.u32(..2) as usize],
            seed,
            ..Config::new(0)
        };
        let start = |id| {
            let mut storage = MemoryStorage::new();
            let mut metadata = SnapshotMetadata::default();
            let mut peers = Vec::new();
            match first_snapshot {
                _ if !voters.contains(&id) => {}
                None => peers.extend(voters.iter().map(|&id| Peer { id, ..Peer::default() })),
                Some(index) => {
                    let conf_state = ConfState::from_voters(voters.clone());
                    metadata = SnapshotMetadata { conf_state, index, term: index };
                    let snapshot = Snapshot { metadata: metadata.clone(), data: Bytes::new() };
                    storage.apply_snapshot(snapshot).expect("the first");
                }
            }
            Member::start(&mut rng, Config { id, ..config.clone() }, peers, storage, metadata)
        };
        let members = (1..=MEMBERS.into()).map(start).collect::<Result<_, _>>().expect("valid");
        let bootstrap_entries = if first_snapshot.is_none() { voters.len() as u64 } else { 0 };
        let history = History { bootstrap_entries, ..History::default() };
        Self { rng, members, network: Vec::new(), partition: 0, history }
    }

    fn step(&mut self) {
        let Self { rng, history, .. } = self;
        let member = &mut self.members[rng.u32(..MEMBERS) as usize];
        match rng.u32(..100) {
            0..25 => self.run_rounds(4),
            25..30 => self.deliver(),
            30..36 => drop(member.handle_ready(history)),
            36..38 => drop(member.handle_append(history)),
            38..40 => drop(member.handle_task(history)),
            40..44 => member.is_apply_stalled ^= true,
            44..52 => member.handle.campaign(),
            52..60 => member.handle.propose(rng.u32(..).to_string().into()),
            60..78 => member.handle.propose_change(&any_change(rng)),
            78..81 => member.handle.read_index(history.applied().to_be_bytes().to_vec().into()),
            81..83 => member.handle.transfer_leader(rng.u32(..MEMBERS + 2).into()),
            83..89 => member.take_snapshot(),
            89..92 => member.compact(rng.u64(..4)),
            92..95 => member.restart(rng, history),
            95..98 => self.partition = rng.u32(..1 << MEMBERS),
            _ => self.partition = 0,
        }
    }

    /// Lets each member tick once, and then do its work and exchange messages a few times.
    fn run_rounds(&mut self, count: u32) {
        self.members.iter_mut().for_each(|member| member.handle.tick());
        for _ in 0..count {
            for member in &mut self.members {
                let history = &mut self.history;
                // A round may end in the middle of a `Ready`.
                while self.rng.u32(..20) != 0
                    && (member.handle_ready(history)
                        || member.handle_append(history)
                        || (!member.is_apply_stalled && member.handle_task(history)))
                {
                }
            }
            self.deliver();
        }
        self.members.iter().for_each(|member| self.history.record_status(&member.handle.status()));
    }

    /// Delivers the messages that are not delayed or cut off.
    fn deliver(&mut self) {
        self.members.iter_mut().for_each(|member| self.network.append(&mut member.outbox));
        for message in std::mem::take(&mut self.network) {
            if self.rng.u32(..20) == 0 {
                self.network.push(message);
                continue;
            }
            let Message { msg_type, from, to, .. } = message;
            let side = |id: u64| self.partition >> (id - 1) & 1;
            // A forwarded transfer has the transferee as its sender, which may be no member.
            let is_delivered = msg_type == MessageType::TransferLeader || side(from) == side(to);
            if is_delivered {
                self.members[to as usize - 1].handle.step(message);
            }
            if msg_type == MessageType::Snap {
                let status =
                    if is_delivered { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
                self.members[from as usize - 1].handle.report_snapshot(to, status);
            }
        }
    }

    /// Ends all faults, and returns whether the cluster then commits a membership change.
    fn recovers(&mut self) -> bool {
        self.partition = 0;
        let before = self.history.applied();
        let addition = ConfChangeSingle { change_type: AddNode, node_id: 1 };
        let changes = [vec![addition], Vec::new()];
        let changes = changes.map(|changes| ConfChangeV2 { changes, ..ConfChangeV2::default() });
        changes.iter().cycle().take(200).any(|change| {
            for member in &mut self.members {
                member.is_apply_stalled = false;
                member.take_snapshot();
                member.handle.propose_change(change);
                // A removed leader that does not step down must be stopped.
                let OwnedStatus { basic, progress, .. } = member.handle.status();
                if progress.is_some_and(|members| !members.contains(basic.id)) {
                    member.restart(&mut self.rng, &mut self.history);
                }
            }
            self.run_rounds(4);
            self.history.conf_states.range(before + 1..).count() > 1
        })
    }
}

/// Returns a change that may be impossible, or that the application rejects.
fn any_change(rng: &mut Rng) -> ConfChangeV2 {
    let count = [0, 1, 1, 1, 1, 1, 2, 3][rng.u32(..8) as usize];
    let changes = (0..count).map(|_| ConfChangeSingle {
        change_type: [AddNode, AddNode, AddLearnerNode, RemoveNode][rng.u32(..4) as usize],
        node_id: rng.u64(1..=MEMBERS.into()),
    });
    let changes = changes.collect();
    let transition = *[JointImplicit, JointExplicit].get(rng.u32(..12) as usize).unwrap_or(&Auto);
    let context = if rng.u32(..8) == 0 { REJECTED } else { Bytes::new() };
    ConfChangeV2 { transition, changes, context }
}

/// Returns what has happened with this seed, and whether the cluster has recovered.
fn run(seed: u64) -> (History, bool) {
    let mut cluster = Cluster::new(seed);
    (0..STEPS).for_each(|_| cluster.step());
    let has_recovered = cluster.recovers();
    (cluster.history, has_recovered)
}

#[test]
fn no_documented_order_of_calls_breaks_an_invariant() {
    let run =
        |seed| std::panic::catch_unwind(|| run(seed)).unwrap_or_else(|_| panic!("seed {seed}"));
    let runs: Vec<_> = (0..SEEDS).map(run).collect();
    let total =
        |count: fn(&History) -> usize| runs.iter().map(|(run, _)| count(run)).sum::<usize>();
    assert!(total(|history| history.leaders.len()) > 3 * runs.len());
    assert!(total(|history| history.conf_states.len()) > 3 * runs.len());
    assert!(total(|history| history.late_changes) > runs.len());
    assert!(total(|history| history.installed_snapshots) > runs.len() / 2);
    assert!(total(|history| history.refused_restarts) > runs.len() / 10);
    // As in etcd, a voter that has missed the last change may wait for ever for a former voter.
    let stuck = runs.iter().filter(|(_, has_recovered)| !has_recovered).count();
    assert!(stuck < runs.len() / 100, "{stuck} clusters make no progress");
}
