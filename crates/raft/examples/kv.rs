//! A key-value store on three members, all in memory and on one thread. It shows everything from
//! the bootstrap of the cluster to the restart of a member that needs a snapshot, and a change that
//! adds two members. There is no randomness and no clock, so the output is the same each time.
//!
//! `cargo run -p raft --example kv`

#![expect(clippy::print_stdout, reason = "it shows what happens")]

use std::collections::{BTreeMap, VecDeque};

use raft::{
    Bytes, ConfChangeSingle, ConfChangeType, ConfChangeV2, ConfState, Config, Entry, MemoryStorage,
    Message, MessageType, Peer, RawNode, ReadState, Snapshot, SnapshotStatus, StateType,
};

fn main() {
    print!("{}", run_scenario());
}

// ---- the state machine, which Raft replicates without knowing its content ----

/// A state machine whose commands are strings like `set KEY VALUE`. The same commands in the same
/// order produce the same state.
#[derive(Default)]
struct Store(BTreeMap<String, String>);

impl Store {
    fn apply(&mut self, command: &str) {
        if let ["set", key, value] = command.split(' ').collect::<Vec<_>>()[..] {
            self.0.insert(key.to_owned(), value.to_owned());
        }
    }

    fn save(&self) -> Bytes {
        let lines: Vec<_> = self.0.iter().map(|(key, value)| format!("{key} {value}")).collect();
        lines.join("\n").into()
    }

    fn load(data: &[u8]) -> Self {
        let text = String::from_utf8_lossy(data);
        let pairs = text.lines().filter_map(|line| line.split_once(' '));
        Self(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
    }
}

// ---- one member ----

struct Member {
    /// The Raft member with its storage. A real application has the storage on disk; here the
    /// `MemoryStorage` is what survives a crash.
    node: RawNode<MemoryStorage>,
    store: Store,
    /// The configuration as of the last applied entry, which each snapshot must contain.
    conf_state: ConfState,
    /// Reads that wait until their index is applied.
    reads: Vec<ReadState>,
}

fn config(id: u64) -> Config {
    // As in etcd: a member asks whether it could win before it starts an election (pre_vote), and a
    // leader that is partitioned from the majority steps down (check_quorum).
    Config { pre_vote: true, check_quorum: true, ..Config::new(id) }
}

impl Member {
    /// Starts an initial member of a new cluster. All initial members must be given the same peers.
    fn bootstrap(id: u64, peers: &[Peer]) -> Self {
        let mut node = RawNode::new(config(id), MemoryStorage::new()).expect("a valid config");
        node.bootstrap(peers).expect("an empty storage and a peer");
        Self { node, store: Store::default(), conf_state: ConfState::default(), reads: Vec::new() }
    }

    /// Restarts a member from its disk. The state machine starts with the last snapshot; Raft
    /// returns the entries after it again as they are known to be committed. A member that joins an
    /// existing cluster starts in the same way, with an empty disk.
    fn restart(id: u64, disk: MemoryStorage) -> Self {
        let snapshot = raft::Storage::snapshot(&disk).expect("in memory");
        let store = Store::load(&snapshot.data);
        let conf_state = snapshot.metadata.conf_state;
        let node = RawNode::new(config(id), disk).expect("what it has written itself");
        Self { node, store, conf_state, reads: Vec::new() }
    }

    /// Does all pending work, in the only order that is safe. Returns the messages to other
    /// members.
    fn handle_ready(&mut self, log: &mut Transcript) -> Vec<Message> {
        let mut outgoing = Vec::new();
        while self.node.has_ready() {
            let mut ready = self.node.ready();
            let id = self.node.basic_status().id;
            if let Some(soft_state) = ready.soft_state
                && soft_state.raft_state == StateType::Leader
            {
                log.line(format!(
                    "member {id} leads in term {}",
                    self.node.basic_status().hard_state.term
                ));
            }

            // 1. Write the snapshot, the entries, and the hard state to disk. A real disk needs an
            //    fsync here if `must_sync` is set or there is a snapshot.
            let disk = self.node.storage_mut();
            if let Some(snapshot) = &ready.snapshot {
                disk.apply_snapshot(snapshot.clone()).expect("raft takes newer ones only");
            }
            disk.append(&ready.entries);
            if let Some(hard_state) = ready.hard_state {
                disk.set_hard_state(hard_state);
            }

            // 2. Send messages. This must come after the write, because they contain promises about
            //    the written data.
            outgoing.append(&mut ready.messages);

            // 3. Replace the state machine's state with the snapshot, and apply the committed
            //    entries.
            if let Some(snapshot) = &ready.snapshot {
                self.install(snapshot, log);
            }
            for entry in &ready.committed_entries {
                self.apply(entry);
            }
            self.reads.append(&mut ready.read_states);
            let has_conf_change =
                ready.committed_entries.iter().any(|entry| entry.entry_type.is_conf_change());

            // 4. Tell Raft that the work is done, so that it can return more.
            self.node.advance(ready);

            // A new member that runs etcd-io/raft needs a snapshot that lists it.
            if has_conf_change {
                self.compact();
            }
        }
        outgoing
    }

    fn install(&mut self, snapshot: &Snapshot, log: &mut Transcript) {
        let id = self.node.basic_status().id;
        let index = snapshot.metadata.index;
        log.line(format!("member {id} installs a snapshot as of index {index}"));
        self.store = Store::load(&snapshot.data);
        self.conf_state = snapshot.metadata.conf_state.clone();
    }

    fn apply(&mut self, entry: &Entry) {
        if let Some(change) = entry.decode_conf_change().expect("the leader has checked it") {
            self.conf_state = self.node.apply_conf_change(&change).expect("possible");
        } else {
            // the data is empty in the first entry of each new leader
            self.store.apply(&String::from_utf8_lossy(&entry.data));
        }
    }

    /// Takes a snapshot of the state machine and compacts the Raft log up to its index.
    fn compact(&mut self) {
        let applied = self.node.basic_status().applied;
        let conf_state = self.conf_state.clone();
        let data = self.store.save();
        let disk = self.node.storage_mut();
        disk.create_snapshot(applied, Some(conf_state), data).expect("newer than the last");
        disk.compact(applied).expect("not compacted yet");
    }
}

// ---- the cluster ----

/// The output: a description of everything that happens.
#[derive(Default)]
struct Transcript(String);

impl Transcript {
    fn line(&mut self, text: impl AsRef<str>) {
        self.0.push_str(text.as_ref());
        self.0.push('\n');
    }
}

struct Cluster {
    /// The running members by ID. Of the others only the disk is left, in `down`.
    up: BTreeMap<u64, Member>,
    down: BTreeMap<u64, MemoryStorage>,
    network: VecDeque<Message>,
    log: Transcript,
}

impl Cluster {
    fn member(&mut self, id: u64) -> &mut Member {
        self.up.get_mut(&id).expect("it is up")
    }

    /// Handles work and delivers messages until there is nothing left to do. Messages to a crashed
    /// member are lost.
    fn stabilize(&mut self) {
        loop {
            for member in self.up.values_mut() {
                self.network.extend(member.handle_ready(&mut self.log));
            }
            let Some(m) = self.network.pop_front() else { return };
            let Message { msg_type, from, to, .. } = m;
            let is_delivered = self.up.contains_key(&to);
            if is_delivered {
                // an error would mean that the sender is faulty or was removed
                self.member(to).node.step(m).expect("these are correct");
            }
            let sender = &mut self.member(from).node;
            match (msg_type, is_delivered) {
                (MessageType::Snap, true) => sender.report_snapshot(to, SnapshotStatus::Finish),
                (MessageType::Snap, false) => sender.report_snapshot(to, SnapshotStatus::Failure),
                (_, true) => {}
                (_, false) => sender.report_unreachable(to),
            }
        }
    }

    /// Advances the clock of all members, and handles the work that results.
    fn tick(&mut self, times: u32) {
        for _ in 0..times {
            self.up.values_mut().for_each(|member| member.node.tick());
            self.stabilize();
        }
    }

    fn set(&mut self, member_id: u64, key: &str, value: &str) {
        let command = format!("set {key} {value}");
        self.log.line(format!("member {member_id} is asked to {command}"));
        // A follower forwards the proposal to the leader. It is committed when it is applied, which
        // is when a real server would respond to its client.
        self.member(member_id).node.propose(command.into()).expect("there is a leader");
        self.stabilize();
    }

    /// A linearizable read, which sees every write that finished before it. The leader returns an
    /// index after a quorum has confirmed that it is still the leader. The member serves the read
    /// once it has applied that index.
    fn get(&mut self, member_id: u64, key: &str) {
        self.member(member_id).node.read_index(Bytes::copy_from_slice(key.as_bytes()));
        self.stabilize();
        let member = self.member(member_id);
        let applied = member.node.basic_status().applied;
        let (served, waiting) =
            std::mem::take(&mut member.reads).into_iter().partition(|read| read.index <= applied);
        member.reads = waiting;
        for ReadState { index, request_ctx } in served {
            let key = String::from_utf8_lossy(&request_ctx).into_owned();
            let value = self.up[&member_id].store.0.get(&key).cloned();
            let value = value.as_deref().unwrap_or("nothing");
            self.log.line(format!("member {member_id} reads {key} as of index {index}: {value}"));
        }
    }

    fn crash(&mut self, id: u64) {
        self.log.line(format!("member {id} crashes"));
        let member = self.up.remove(&id).expect("it is up");
        self.down.insert(id, member.node.storage().clone());
    }

    fn restart(&mut self, id: u64) {
        self.log.line(format!("member {id} restarts"));
        let disk = self.down.remove(&id).expect("it is down");
        self.up.insert(id, Member::restart(id, disk));
    }
}

/// Runs the example and returns its output.
pub(crate) fn run_scenario() -> String {
    let peers = [1, 2, 3].map(|id| Peer { id, ..Peer::default() });
    let mut cluster = Cluster {
        up: peers.iter().map(|peer| (peer.id, Member::bootstrap(peer.id, &peers))).collect(),
        down: BTreeMap::new(),
        network: VecDeque::new(),
        log: Transcript::default(),
    };
    cluster.stabilize();

    // There is no leader yet. The first member whose election timeout expires asks for votes; this
    // call does not wait for the timeout.
    cluster.member(1).node.campaign().expect("a voter");
    cluster.stabilize();
    cluster.set(1, "colour", "red");
    cluster.set(3, "shape", "round");
    cluster.get(2, "colour");

    // Two of three members are a majority, so they elect another leader and continue.
    cluster.crash(1);
    cluster.tick(40);
    let leader = cluster.up.values().find(|member| member.node.status().is_leader());
    let leader = leader.expect("two of three elect one").node.basic_status().id;
    cluster.set(leader, "colour", "blue");

    // Remove the entries that member 1 has missed from the logs, so that it needs a snapshot.
    for member in cluster.up.values_mut() {
        member.compact();
    }
    cluster.log.line("members 2 and 3 replace their logs by snapshots");
    cluster.restart(1);
    cluster.tick(3);
    cluster.get(1, "colour");
    cluster.set(1, "size", "small");
    cluster.tick(1);

    // A change of several members goes through a joint configuration, which the leader leaves
    // automatically.
    cluster.log.line("members 4 and 5 are added");
    let changes = [4, 5].map(|node_id| {
        cluster.up.insert(node_id, Member::restart(node_id, MemoryStorage::new()));
        ConfChangeSingle { change_type: ConfChangeType::AddNode, node_id }
    });
    let change = ConfChangeV2 { changes: changes.into(), ..ConfChangeV2::default() };
    cluster.member(1).node.propose_conf_change_v2(&change).expect("there is a leader");
    cluster.tick(3);

    for (id, Member { store, conf_state, .. }) in &cluster.up {
        cluster.log.line(format!("member {id} has {:?} with {conf_state}", store.0));
    }
    cluster.log.0
}
