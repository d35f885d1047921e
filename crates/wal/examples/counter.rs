//! A durable replicated counter, with snapshots, a new member, a restart and linearizable reads:
//! `cargo run -p wal --example counter`.
//!
//! `Member` is the part to copy. `Cluster` stands in for the network and the clock. The data is in
//! the directories `counter-ID.etcd`, and each run continues where the last one stopped.

#![expect(clippy::print_stdout, reason = "an example")]

use std::collections::BTreeMap;
use std::path::PathBuf;

use raft::{
    Bytes, ConfChange, ConfChangeType, ConfState, Config, Entry, MemoryStorage, Message,
    MessageType, Peer, RawNode, ReadState, Ready, Snapshot, SnapshotStatus, Storage,
};
use wal::snap::Snapshotter;
use wal::{Disk, Metadata, Options, OsDisk, SnapshotRecord, Wal};

pub(crate) type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Number of entries between two snapshots. A real application takes thousands.
const SNAPSHOT_COUNT: u64 = 4;
/// Small segments save space here. A real application takes `Options::default()`.
const WAL_OPTIONS: Options = Options { segment_bytes: 16 << 10, unsafe_no_fsync: false };
/// Number of snapshot files and WAL segments that a purge keeps.
const KEPT_FILES: usize = 2;

/// One member. After any error it must be dropped and started again from its disk.
pub(crate) struct Member<D: Disk> {
    pub(crate) node: RawNode<MemoryStorage>,
    disk: D,
    dir: PathBuf,
    wal: Wal<D>,
    snapshotter: Snapshotter<D>,
    /// The state machine.
    counter: u64,
    /// The configuration as of the last applied entry.
    conf_state: ConfState,
    /// The reads that the leader has confirmed.
    reads: Vec<ReadState>,
}

impl<D: Disk> Member<D> {
    /// Starts or restarts a member. `initial_members` is the same list on each initial member of
    /// the cluster, and empty on a member that joins later.
    pub(crate) fn start(disk: D, id: u64, initial_members: &[u64]) -> Result<Self> {
        let dir = PathBuf::from(format!("./counter-{id}.etcd"));
        if !wal::exists(&disk, &dir)? {
            let metadata = Metadata { node_id: id, cluster_id: 1 };
            Wal::create(disk.clone(), &dir, &metadata, WAL_OPTIONS)?.close()?;
        }
        // A crash may have left a snapshot file that the WAL does not continue from.
        let snapshotter = Snapshotter::new(disk.clone(), &dir);
        let records = wal::valid_snapshots(&disk, &dir)?;
        let snapshot = match snapshotter.load_newest_available(&records) {
            Err(wal::Error::NoSnapshot) => Snapshot::default(),
            result => result?,
        };
        let record = SnapshotRecord::from(&snapshot);
        let (wal, replay) = Wal::open(disk.clone(), &dir, &record, WAL_OPTIONS)?;

        // The state machine starts at the snapshot. Raft returns the later entries again.
        let counter = decode(&snapshot.data)?;
        let conf_state = snapshot.metadata.conf_state.clone();
        let config = Config { pre_vote: true, check_quorum: true, ..Config::new(id) };
        let mut node = RawNode::new(config, replay.into_storage(snapshot))?;
        // The log decides, not the directory: a crash may have left a WAL without entries.
        if node.storage().last_index() == 0 && !initial_members.is_empty() {
            let peers = initial_members.iter().map(|&id| Peer { id, ..Peer::default() });
            node.bootstrap(&peers.collect::<Vec<_>>())?;
        }
        Ok(Self { node, disk, dir, wal, snapshotter, counter, conf_state, reads: Vec::new() })
    }

    /// Handles a message from a peer. Any error but these two only rejects the message.
    pub(crate) fn step(&mut self, message: Message) -> Result {
        match self.node.step(message) {
            Err(error @ (raft::Error::LogLost { .. } | raft::Error::LogDiverged { .. })) => {
                Err(error.into())
            }
            _ => Ok(()),
        }
    }

    /// Does all pending work: writes, then sends, then applies.
    pub(crate) fn handle_ready(&mut self, network: &mut Vec<Message>) -> Result {
        while self.node.has_ready() {
            let mut ready = self.node.ready();
            self.persist(&ready)?;
            network.append(&mut ready.messages);
            if let Some(snapshot) = &ready.snapshot {
                self.counter = decode(&snapshot.data)?;
                self.conf_state = snapshot.metadata.conf_state.clone();
            }
            for entry in &ready.committed_entries {
                self.apply(entry)?;
            }
            self.reads.append(&mut ready.read_states);
            // A new member that runs etcd-io/raft needs a snapshot that lists it.
            let needs_snapshot = has_conf_change(&ready.committed_entries);
            self.node.advance(ready);

            let applied = self.node.basic_status().applied;
            if needs_snapshot || applied >= self.wal.snapshot_index() + SNAPSHOT_COUNT {
                self.compact(applied)?;
            }
        }
        Ok(())
    }

    /// Makes a `Ready` durable, and then readable for Raft.
    fn persist(&mut self, ready: &Ready) -> Result {
        if let Some(snapshot) = &ready.snapshot {
            self.save_snapshot(snapshot)?;
            self.node.storage_mut().apply_snapshot(snapshot.clone())?;
        }
        let hard_state = ready.hard_state.unwrap_or_default();
        self.wal.save(&hard_state, &ready.entries, ready.must_sync || ready.snapshot.is_some())?;
        self.node.storage_mut().append(&ready.entries);
        if let Some(hard_state) = ready.hard_state {
            self.node.storage_mut().set_hard_state(hard_state);
        }
        Ok(())
    }

    /// Writes the file first, so that the WAL never refers to a snapshot that does not exist.
    fn save_snapshot(&mut self, snapshot: &Snapshot) -> Result {
        self.snapshotter.save(snapshot)?;
        Ok(self.wal.save_snapshot(&SnapshotRecord::from(snapshot))?)
    }

    /// Applies an entry. An invalid one has no effect on any member. It must not be an error,
    /// because each restart would apply it again.
    fn apply(&mut self, entry: &Entry) -> Result {
        if let Some(change) = entry.decode_conf_change()? {
            if let Ok(conf_state) = self.node.apply_conf_change(&change) {
                self.conf_state = conf_state;
            }
        } else if let Ok(amount) = decode(&entry.data) {
            self.counter = self.counter.wrapping_add(amount);
        }
        Ok(())
    }

    /// Takes a snapshot. Once it is durable, discards the entries and the files that it replaces.
    fn compact(&mut self, applied: u64) -> Result {
        let conf_state = Some(self.conf_state.clone());
        let storage = self.node.storage_mut();
        let snapshot = storage.create_snapshot(applied, conf_state, encode(self.counter))?.clone();
        self.save_snapshot(&snapshot)?;
        // A real application keeps some entries, so that a slow follower needs no snapshot.
        self.node.storage_mut().compact(applied)?;
        self.wal.release(applied);
        wal::purge(&self.disk, &self.dir, KEPT_FILES)?;
        self.snapshotter.purge(KEPT_FILES, self.wal.snapshot_index())?;
        Ok(())
    }

    /// Returns the result of `read_index(request_id)`, once the leader has confirmed the read and
    /// this member has applied its index.
    pub(crate) fn take_read(&mut self, request_id: &Bytes) -> Option<u64> {
        let applied = self.node.basic_status().applied;
        let is_done = |read: &ReadState| read.request_ctx == request_id && read.index <= applied;
        self.reads.swap_remove(self.reads.iter().position(is_done)?);
        Some(self.counter)
    }
}

fn has_conf_change(entries: &[Entry]) -> bool {
    entries.iter().any(|entry| entry.entry_type.is_conf_change())
}

pub(crate) fn encode(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

/// Decodes a number. The empty snapshot and the first entry of each leader have no data.
fn decode(data: &[u8]) -> Result<u64> {
    Ok(if data.is_empty() { 0 } else { u64::from_be_bytes(data.try_into()?) })
}

// ---- the network, the clock and a client ----

struct Cluster<D: Disk> {
    members: BTreeMap<u64, Member<D>>,
    /// The ID of the last read. It must not repeat while a response may be in the network, even
    /// after a restart.
    request_id: u64,
}

impl<D: Disk> Cluster<D> {
    fn node(&mut self, id: u64) -> &mut RawNode<MemoryStorage> {
        &mut self.members.get_mut(&id).expect("it is running").node
    }

    /// Advances each member's clock, and delivers a few rounds of messages.
    fn tick(&mut self) -> Result {
        self.members.values_mut().for_each(|member| member.node.tick());
        for _ in 0..10 {
            let mut network = Vec::new();
            self.members.values_mut().try_for_each(|member| member.handle_ready(&mut network))?;
            for message in network {
                let Message { msg_type, from, to, .. } = message;
                let status = match self.members.get_mut(&to) {
                    Some(member) => member.step(message).map(|()| SnapshotStatus::Finish)?,
                    None => SnapshotStatus::Failure,
                };
                // Until this report, the leader sends that member no other snapshot.
                if msg_type == MessageType::Snap {
                    self.node(from).report_snapshot(to, status);
                }
            }
        }
        Ok(())
    }

    /// A linearizable read. It is retried, because it is dropped while there is no leader.
    fn read(&mut self, id: u64) -> Result<u64> {
        self.request_id += 1;
        let request_id = encode(self.request_id);
        for _ in 0..100 {
            self.node(id).read_index(request_id.clone());
            self.tick()?;
            if let Some(counter) = self.members.get_mut(&id).and_then(|m| m.take_read(&request_id))
            {
                return Ok(counter);
            }
        }
        Err("the read has timed out".into())
    }
}

/// Runs the example, and calls `report` with the result of each read.
pub(crate) fn run<D: Disk>(disk: &D, mut report: impl FnMut(&str, u64)) -> Result {
    let start = |id| Member::start(disk.clone(), id, if id <= 3 { &[1, 2, 3] } else { &[] });
    let mut cluster = Cluster { members: BTreeMap::new(), request_id: 0 };
    for id in 1..=3 {
        cluster.members.insert(id, start(id)?);
    }
    report("member 1 has started", cluster.read(1)?);

    // A real network may lose a proposal. To retry one safely, give it an ID, and let the state
    // machine skip the IDs that it has applied.
    for _ in 0..5 {
        cluster.node(1).propose(encode(1))?;
        cluster.tick()?;
    }
    report("member 2 has seen five increments", cluster.read(2)?);

    // The logs are compacted by now, so the new member gets a snapshot.
    let change_type = ConfChangeType::AddNode;
    let change = ConfChange { change_type, node_id: 4, ..ConfChange::default() };
    cluster.node(1).propose_conf_change(&change)?;
    cluster.members.insert(4, start(4)?);
    report("member 4 has joined", cluster.read(4)?);

    // Dropping a member writes nothing, as in a crash.
    cluster.members.clear();
    for id in 1..=4 {
        cluster.members.insert(id, start(id)?);
    }
    report("all members have restarted", cluster.read(4)?);
    Ok(())
}

fn main() -> Result {
    run(&OsDisk, |event, counter| println!("{event}: the counter is {counter}"))
}
