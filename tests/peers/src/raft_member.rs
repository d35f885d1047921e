//! A member without a state machine: it keeps the log in memory, acknowledges entries, and can
//! lead.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::net::TcpListener;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster::Cluster;
use parking_lot::Mutex;
use platform::OsDisk;
use raft::{
    ConfChange, ConfChangeType, ConfState, EntryType, MemoryStorage, Message, MessageType, RawNode,
    SnapshotStatus, StateType,
};
use transport::{
    Call, Config, DEFAULT_IO_TIMEOUT, Event, Metrics, MinThroughput, Owner, PeerUrl, Request,
    SnapshotDb, Socket, Transport, Versions,
};
use wal::snap::{Snapshotter, db_name};

const TICK: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(40);
/// The length of the hash that etcdctl appends to a saved database.
const SNAPSHOT_HASH: usize = 32;

/// The database that a snapshot sends.
struct DbFile(File);

impl SnapshotDb for DbFile {
    fn size(&self) -> u64 {
        self.0.metadata().map_or(0, |metadata| metadata.len())
    }

    fn read_at(&mut self, buf: &mut [u8], offset: u64) -> std::io::Result<usize> {
        self.0.read_at(buf, offset)
    }
}
/// The election timeout is longer than etcd's, so that etcd campaigns first.
const ELECTION_TICKS: u32 = 50;

/// Passes events on through a channel, and serves HTTP requests from a list that the member keeps
/// up to date.
struct TransportOwner {
    events: Sender<Event>,
    members: Mutex<String>,
}

impl Owner for TransportOwner {
    fn event(&self, event: Event) -> Option<Event> {
        self.events.send(event).err().map(|err| err.0)
    }

    fn request(&self, request: Request) {
        match request {
            Request::Members { reply } => drop(reply.send(self.members.lock().clone())),
            Request::Version { reply } => drop(reply.send(Versions::default())),
            // Without a reply, the caller gets an error and tries another member.
            _ => {}
        }
    }
}

/// A Raft member without a state machine.
pub(crate) struct RaftMember {
    pub(crate) config: Config,
    metrics: Metrics,
    transport: Arc<Transport>,
    transport_owner: Arc<TransportOwner>,
    events: Receiver<Event>,
    node: RawNode<MemoryStorage>,
    pub(crate) members: BTreeMap<u64, cluster::Member>,
    conf_state: ConfState,
    /// The database that belongs to the last snapshot.
    pub(crate) db: PathBuf,
    dir: PathBuf,
    committed: VecDeque<Bytes>,
    pub(crate) applied: u64,
    pub(crate) snapshots_sent: usize,
    pub(crate) is_removed: bool,
    pub(crate) is_leader: bool,
    /// The ID of the leader; 0 while the cluster has no leader.
    pub(crate) leader: u64,
    next_tick: Instant,
}

impl RaftMember {
    /// Joins the cluster of the member at `first_url`. This member must have been added to the
    /// cluster, with this `port`.
    pub(crate) fn join(dir: &Path, port: u16, first_url: &str) -> Result<Self, String> {
        std::fs::create_dir_all(dir).map_err(|e| format!("{}: {e}", dir.display()))?;
        let url = format!("http://127.0.0.1:{port}");
        let urls = PeerUrl::parse_all(&[first_url]).map_err(|e| e.to_string())?;
        let first = urls.into_iter().next().ok_or("no URL")?;
        let response =
            Call::get(first, "/members", TIMEOUT).send_blocking().map_err(|e| e.to_string())?;
        let cluster_id = response.headers.get("X-Etcd-Cluster-ID").and_then(|id| id.to_str().ok());
        let cluster_id = cluster_id.and_then(|id| u64::from_str_radix(id, 16).ok());
        let members = cluster::members_from_json(&response.body).map_err(|e| e.to_string())?;
        let local_member = members.iter().find(|member| member.peer_urls.contains(&url));
        let id = local_member.ok_or("etcd does not know our member")?.id;
        let config = Config {
            id,
            cluster_id: cluster_id.ok_or("no cluster id")?,
            urls: vec![url],
            version: "3.7.5".to_owned(),
            dial_timeout: Duration::from_secs(2),
            read_timeout: DEFAULT_IO_TIMEOUT,
            write_timeout: DEFAULT_IO_TIMEOUT,
            pace: MinThroughput::default(),
            tls: None,
        };
        let raft_config = raft::Config {
            election_tick: ELECTION_TICKS,
            check_quorum: true,
            pre_vote: true,
            max_size_per_msg: 1 << 20,
            max_inflight_msgs: 512,
            ..raft::Config::new(id)
        };
        let node = RawNode::new(raft_config, MemoryStorage::new()).map_err(|e| e.to_string())?;
        let (sender, events) = channel();
        let transport_owner =
            Arc::new(TransportOwner { events: sender, members: Mutex::default() });
        let owner = Arc::clone(&transport_owner) as Arc<dyn Owner>;
        let metrics = Metrics::new().map_err(|e| e.to_string())?;
        let snapshotter = Snapshotter::new(OsDisk, dir);
        let transport = Transport::start(config.clone(), owner, snapshotter, metrics.clone());
        let transport = Arc::new(transport.map_err(|e| e.to_string())?);
        accept(port, &transport)?;
        let mut raft_member = Self {
            config,
            metrics,
            transport,
            transport_owner,
            events,
            node,
            members: BTreeMap::new(),
            conf_state: ConfState::default(),
            db: PathBuf::new(),
            dir: dir.to_owned(),
            committed: VecDeque::new(),
            applied: 0,
            snapshots_sent: 0,
            is_removed: false,
            is_leader: false,
            leader: 0,
            next_tick: Instant::now() + TICK,
        };
        members.into_iter().try_for_each(|member| raft_member.add_member(member))?;
        Ok(raft_member)
    }

    pub(crate) fn others(&self) -> impl Iterator<Item = u64> {
        self.members.keys().copied().filter(|&id| id != self.config.id)
    }

    /// How often this member has lost the connection to a peer.
    pub(crate) fn disconnections(&self) -> u64 {
        let local_id = format!("{:x}", self.config.id);
        let counters = &self.metrics.disconnected_peers_total;
        self.others()
            .map(|id| counters.with_label_values(&[&local_id, &format!("{id:x}")]).get())
            .sum()
    }

    pub(crate) fn url(&self) -> &str {
        self.config.urls.first().map_or("", String::as_str)
    }

    pub(crate) fn snapshot_index(&self) -> u64 {
        use raft::Storage;
        self.node.storage().snapshot().map_or(0, |snapshot| snapshot.metadata.index)
    }

    pub(crate) fn has_committed(&self, part: &[u8]) -> bool {
        self.committed.iter().any(|data| data.windows(part.len()).any(|window| window == part))
    }

    pub(crate) fn is_voter(&self) -> bool {
        self.conf_state.voters.contains(&self.config.id)
    }

    /// Uses `file`, a snapshot saved by etcdctl, as the state at `index`, and compacts the log up
    /// to there.
    pub(crate) fn compact(&mut self, file: &Path, index: u64) -> Result<(), String> {
        let bytes = std::fs::read(file).map_err(|e| format!("{}: {e}", file.display()))?;
        let db = bytes.get(..bytes.len().saturating_sub(SNAPSHOT_HASH)).unwrap_or_default();
        self.db = self.dir.join("own.db");
        std::fs::write(&self.db, db).map_err(|e| format!("{}: {e}", self.db.display()))?;
        let members = self.members.values().cloned();
        let data = Cluster::from_members(self.config.cluster_id, members).v2_snapshot();
        let storage = self.node.storage_mut();
        let conf_state = Some(self.conf_state.clone());
        storage.create_snapshot(index, conf_state, data).map_err(|e| e.to_string())?;
        storage.compact(index).map_err(|e| e.to_string())
    }

    /// Transfers leadership to another voter.
    pub(crate) fn transfer_leadership(&mut self) {
        let local_id = self.config.id;
        let other = self.conf_state.voters.iter().copied().find(|&id| id != local_id);
        self.node.transfer_leader(other.unwrap_or(local_id));
    }

    /// Runs the member until `is_done` returns true.
    pub(crate) fn run_until(
        &mut self,
        what: &str,
        mut is_done: impl FnMut(&Self) -> bool,
    ) -> Result<(), String> {
        let deadline = Instant::now() + TIMEOUT;
        while !is_done(self) {
            if Instant::now() > deadline {
                return Err(format!("{what} has not come in {TIMEOUT:?}"));
            }
            self.poll_once()?;
        }
        Ok(())
    }

    pub(crate) fn run_for(&mut self, time: Duration) -> Result<(), String> {
        let end = Instant::now() + time;
        while Instant::now() < end {
            self.poll_once()?;
        }
        Ok(())
    }

    /// Runs the member until `other` has ended. The outer error is the member's.
    pub(crate) fn run_while<T>(
        &mut self,
        other: JoinHandle<Result<T, String>>,
    ) -> Result<Result<T, String>, String> {
        while !other.is_finished() {
            self.poll_once()?;
        }
        other.join().map_err(|_| "a thread has panicked".to_owned())
    }

    fn poll_once(&mut self) -> Result<(), String> {
        let wait = self.next_tick.saturating_duration_since(Instant::now());
        let mut event = self.events.recv_timeout(wait.min(Duration::from_millis(5))).ok();
        while let Some(next) = event {
            self.handle(next);
            event = self.events.try_recv().ok();
        }
        if Instant::now() >= self.next_tick {
            self.next_tick += TICK;
            self.node.tick();
        }
        while self.node.has_ready() {
            self.ready()?;
        }
        Ok(())
    }

    fn handle(&mut self, event: Event) {
        match event {
            // As in etcd, errors of Raft about a message are ignored.
            Event::Message(message) => drop(self.node.step(message)),
            Event::Unreachable(id) => self.node.report_unreachable(id),
            Event::Snapshot { to, status } => {
                self.snapshots_sent += usize::from(status == SnapshotStatus::Finish);
                self.node.report_snapshot(to, status);
            }
            Event::Gone(_) => {}
            Event::Removed => self.is_removed = true,
        }
    }

    fn ready(&mut self) -> Result<(), String> {
        let mut ready = self.node.ready();
        if let Some(soft_state) = ready.soft_state {
            self.is_leader = soft_state.raft_state == StateType::Leader;
            self.leader = soft_state.lead;
        }
        if let Some(snapshot) = &ready.snapshot {
            self.conf_state = snapshot.metadata.conf_state.clone();
            self.applied = snapshot.metadata.index;
            self.db = self.dir.join(db_name(snapshot.metadata.index));
            let storage = self.node.storage_mut();
            storage.apply_snapshot(snapshot.clone()).map_err(|e| e.to_string())?;
        }
        self.node.storage_mut().append(&ready.entries);
        if let Some(hard_state) = ready.hard_state {
            self.node.storage_mut().set_hard_state(hard_state);
        }
        for message in std::mem::take(&mut ready.messages) {
            self.send(message)?;
        }
        for entry in std::mem::take(&mut ready.committed_entries) {
            if entry.entry_type == EntryType::ConfChange {
                self.apply_change(&entry.data)?;
            }
            self.applied = entry.index;
            self.committed.push_back(entry.data);
        }
        self.node.advance(ready);
        Ok(())
    }

    fn send(&mut self, message: Message) -> Result<(), String> {
        if message.msg_type != MessageType::Snap {
            self.transport.send([message]);
            return Ok(());
        }
        let db = File::open(&self.db).map_err(|e| format!("{}: {e}", self.db.display()))?;
        self.transport.send_snapshot(message, DbFile(db));
        Ok(())
    }

    fn apply_change(&mut self, data: &Bytes) -> Result<(), String> {
        let change = ConfChange::decode(data.clone()).map_err(|e| e.to_string())?;
        let conf_state = self.node.apply_conf_change(&change.to_v2());
        self.conf_state = conf_state.map_err(|e| e.to_string())?;
        match change.change_type {
            // A promotion changes nothing else.
            ConfChangeType::AddNode if self.members.contains_key(&change.node_id) => Ok(()),
            ConfChangeType::AddNode | ConfChangeType::AddLearnerNode => {
                let member = cluster::Member::from_json(&change.context);
                self.add_member(member.map_err(|e| e.to_string())?)
            }
            ConfChangeType::RemoveNode => {
                self.members.remove(&change.node_id);
                self.is_removed |= change.node_id == self.config.id;
                self.transport.remove_peer(change.node_id);
                Ok(())
            }
            ConfChangeType::UpdateNode => Ok(()),
        }
    }

    fn add_member(&mut self, member: cluster::Member) -> Result<(), String> {
        let added = self.transport.add_peer(member.id, &member.peer_urls);
        added.map_err(|e| e.to_string())?;
        self.members.insert(member.id, member);
        let json = cluster::members_to_json(self.members.values());
        *self.transport_owner.members.lock() = json;
        Ok(())
    }
}

/// Passes connections to the transport as long as the member exists.
fn accept(port: u16, transport: &Arc<Transport>) -> Result<(), String> {
    let listener = TcpListener::bind(("127.0.0.1", port)).map_err(|e| e.to_string())?;
    let transport = Arc::downgrade(transport);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let Some(transport) = transport.upgrade() else { return };
            transport.serve(Socket::Tcp(stream), ());
        }
    });
    Ok(())
}
