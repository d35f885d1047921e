//! A cluster member. It persists Raft's output, sends it to peers and applies it to the store, in
//! the order that Raft requires.

use std::sync::Arc;

use bytes::Bytes;
use platform::Disk;
use raft::{
    ConfChange, ConfChangeType, ConfChangeV2, ConfState, Config, Entry, MemoryStorage, Message,
    MessageType, Peer, RawNode, Snapshot, Storage,
};
use tokio::sync::mpsc;
use tokio::time::{Duration, MissedTickBehavior, interval};
use transport::{Event, Transport};

use crate::files::{Files, RecoveredState};
use crate::log;
use crate::store::Store;

const SNAPSHOT_COUNT: u64 = 10_000;
/// Number of entries before a snapshot that stay in memory, for members that are slightly behind.
const CATCH_UP_ENTRIES: u64 = 10_000;
const TICK: Duration = Duration::from_millis(100);
const MESSAGE_BYTES_MAX: u64 = 1 << 20;
const UNCOMMITTED_BYTES_MAX: u64 = 1 << 30;
/// Maximum number of proposals that are accepted before the WAL is written.
const PROPOSAL_BATCH_MAX: usize = 256;

/// A request of the key-value API.
#[derive(Debug)]
pub(crate) enum Proposal {
    /// An encoded pair to store.
    KeyValue(Bytes),
    /// A membership change.
    Change(ConfChange),
}

/// Why a member has stopped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StopReason {
    /// It has applied its own removal, or another member has told it that the removal is applied.
    #[error("I've been removed from the cluster! Shutting down.")]
    Removed,
    #[error("raftexample: {0}")]
    Files(#[from] wal::Error),
    #[error("raftexample: {0}")]
    Config(#[from] raft::ConfigError),
    #[error("raftexample: {0}")]
    Bootstrap(#[from] raft::BootstrapError),
    #[error("raftexample: could not read the snapshot ({0})")]
    Snapshot(#[from] serde_json::Error),
    #[error("raftexample: {0}")]
    Raft(#[from] raft::Error),
    #[error("raftexample: {0}")]
    Storage(#[from] raft::StorageError),
}

/// The queues from which a member gets its work.
#[derive(Debug)]
pub(crate) struct Inbox {
    pub(crate) proposals: mpsc::Receiver<Proposal>,
    pub(crate) events: mpsc::Receiver<Event>,
}

/// The other members. The tests replace the [`Transport`] by a list of messages.
pub(crate) trait Peers {
    fn send(&self, messages: Vec<Message>);
    fn add(&self, id: u64, url: String);
    fn remove(&self, id: u64);
}

impl Peers for Transport {
    fn send(&self, messages: Vec<Message>) {
        Self::send(self, messages);
    }

    fn add(&self, id: u64, url: String) {
        if let Err(err) = self.add_peer(id, &[url]) {
            log(&format!("member {id} cannot be reached ({err})"));
        }
    }

    fn remove(&self, id: u64) {
        self.remove_peer(id);
    }
}

pub(crate) struct Member<D: Disk, P> {
    id: u64,
    node: RawNode<MemoryStorage>,
    files: Files<D>,
    peers: Arc<P>,
    store: Arc<Store>,
    conf_state: ConfState,
    /// Index of the last snapshot; `applied_index` is the index of the last entry in the store.
    snapshot_index: u64,
    applied_index: u64,
    /// Number of entries between two snapshots.
    snapshot_count: u64,
    /// Number of membership changes proposed so far, used as their IDs.
    conf_change_count: u64,
}

impl<D: Disk, P: Peers> Member<D, P> {
    /// Creates a member from the content of its files. `initial_members` is the size of a new
    /// cluster, or `None` to join an existing one.
    pub(crate) fn new(
        id: u64,
        seed: u64,
        initial_members: Option<u64>,
        recovered: RecoveredState<D>,
        peers: Arc<P>,
        store: Arc<Store>,
    ) -> Result<Self, StopReason> {
        let RecoveredState { files, storage } = recovered;
        let Snapshot { data, metadata } = storage.snapshot()?;
        if metadata.index > 0 {
            log(&format!(
                "loading snapshot at term {} and index {}",
                metadata.term, metadata.index
            ));
            store.recover(&data)?;
        }
        let config = Config {
            max_size_per_msg: MESSAGE_BYTES_MAX,
            max_uncommitted_entries_size: UNCOMMITTED_BYTES_MAX,
            seed,
            ..Config::new(id)
        };
        let mut node = RawNode::new(config, storage)?;
        // The log decides, not the directory: a crash may have left a WAL without entries.
        //
        // DIFF(etcd): etcd's raftexample then never bootstraps.
        if let Some(initial_members) = initial_members
            && node.storage().last_index() == 0
        {
            let peers: Vec<Peer> =
                (1..=initial_members).map(|id| Peer { id, ..Peer::default() }).collect();
            node.bootstrap(&peers)?;
        }
        Ok(Self {
            id,
            node,
            files,
            peers,
            store,
            conf_state: metadata.conf_state,
            snapshot_index: metadata.index,
            applied_index: metadata.index,
            snapshot_count: SNAPSHOT_COUNT,
            conf_change_count: 0,
        })
    }

    /// Runs the member until there is a reason to stop.
    pub(crate) async fn run(mut self, mut inbox: Inbox) -> StopReason {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            if let Err(stop_reason) = self.handle_ready() {
                return stop_reason;
            }
            // While there is no leader, proposals stay in the queue.
            let has_leader = self.node.basic_status().soft_state.lead != raft::NONE;
            let result = tokio::select! {
                _ = ticks.tick() => { self.node.tick(); Ok(()) }
                Some(event) = inbox.events.recv() => self.handle_events(event, &mut inbox.events),
                Some(proposal) = inbox.proposals.recv(), if has_leader => {
                    self.handle_proposals(proposal, &mut inbox.proposals);
                    Ok(())
                }
            };
            if let Err(stop_reason) = result {
                return stop_reason;
            }
        }
    }

    fn handle_proposals(&mut self, first: Proposal, queue: &mut mpsc::Receiver<Proposal>) {
        let rest = std::iter::from_fn(|| queue.try_recv().ok());
        for proposal in std::iter::once(first).chain(rest.take(PROPOSAL_BATCH_MAX)) {
            let proposed = match proposal {
                Proposal::KeyValue(data) => self.node.propose(data),
                Proposal::Change(change) => {
                    self.conf_change_count += 1;
                    self.node
                        .propose_conf_change(&ConfChange { id: self.conf_change_count, ..change })
                }
            };
            // The API does not promise that a proposal succeeds. A client can read the key to find
            // out.
            if let Err(err) = proposed {
                log(&format!("a proposal was dropped ({err})"));
            }
        }
    }

    fn handle_events(
        &mut self,
        first: Event,
        queue: &mut mpsc::Receiver<Event>,
    ) -> Result<(), StopReason> {
        let mut next = Some(first);
        while let Some(event) = next {
            match event {
                Event::Message(message) => {
                    // Any other error means only that this message was rejected.
                    if let Err(
                        err @ (raft::Error::LogLost { .. } | raft::Error::LogDiverged { .. }),
                    ) = self.node.step(message)
                    {
                        return Err(err.into());
                    }
                }
                Event::Unreachable(id) => self.node.report_unreachable(id),
                Event::Snapshot { to, status } => self.node.report_snapshot(to, status),
                // The others send nothing more once they have applied the removal, so a member that
                // is behind never learns that the entry is committed. DIFF(etcd): in etcd's
                // raftexample, such a member keeps running.
                Event::Removed => return Err(StopReason::Removed),
                Event::Gone(_) => {}
            }
            next = queue.try_recv().ok();
        }
        Ok(())
    }

    /// Handles all pending work: first writes to disk, then sends messages, then applies entries to
    /// the store.
    fn handle_ready(&mut self) -> Result<(), StopReason> {
        while self.node.has_ready() {
            let mut ready = self.node.ready();
            if let Some(snapshot) = &ready.snapshot {
                self.files.save_snapshot(snapshot)?;
            }
            let hard_state = ready.hard_state.unwrap_or_default();
            // A restart ignores a snapshot until the stored commit index has reached it.
            let must_sync = ready.must_sync || ready.snapshot.is_some();
            self.files.wal.save(&hard_state, &ready.entries, must_sync)?;
            if let Some(snapshot) = &ready.snapshot {
                self.node.storage_mut().apply_snapshot(snapshot.clone())?;
                self.apply_snapshot(snapshot)?;
            }
            let storage = self.node.storage_mut();
            storage.append(&ready.entries);
            if let Some(hard_state) = ready.hard_state {
                storage.set_hard_state(hard_state);
            }
            let mut messages = std::mem::take(&mut ready.messages);
            for message in &mut messages {
                // The configuration may have changed since the snapshot was made, so send the
                // current one.
                if message.msg_type == MessageType::Snap
                    && let Some(snapshot) = &mut message.snapshot
                {
                    snapshot.metadata.conf_state = self.conf_state.clone();
                }
            }
            self.peers.send(messages);
            for entry in &ready.committed_entries {
                self.apply_entry(entry)?;
            }
            self.maybe_trigger_snapshot()?;
            self.node.advance(ready);
        }
        Ok(())
    }

    fn apply_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), StopReason> {
        let metadata = &snapshot.metadata;
        log(&format!("publishing snapshot at index {}", metadata.index));
        self.store.recover(&snapshot.data)?;
        self.conf_state = metadata.conf_state.clone();
        self.snapshot_index = metadata.index;
        self.applied_index = metadata.index;
        log(&format!("finished publishing snapshot at index {}", metadata.index));
        Ok(())
    }

    fn apply_entry(&mut self, entry: &Entry) -> Result<(), StopReason> {
        match entry.decode_conf_change() {
            // The first entry of each new leader is empty.
            Ok(None) if entry.data.is_empty() => {}
            Ok(None) => {
                if let Err(err) = self.store.apply(&entry.data) {
                    log(&format!("could not decode message ({err})"));
                }
            }
            Ok(Some(change)) => self.apply_conf_change(&change, &change.context)?,
            Err(err) => {
                log(&format!("could not decode a change of members ({err})"));
                // Raft waits for the outcome of each change. This one names no member.
                self.apply_conf_change(&ConfChange::default().to_v2(), &[])?;
            }
        }
        self.applied_index = entry.index;
        Ok(())
    }

    /// Applies a membership change. `url` is the peer URL of an added member.
    fn apply_conf_change(&mut self, change: &ConfChangeV2, url: &[u8]) -> Result<(), StopReason> {
        match self.node.apply_conf_change(change) {
            Ok(conf_state) => self.conf_state = conf_state,
            // Every member gets the same error for this change, and keeps its configuration.
            Err(err) => {
                log(&format!("an impossible change of members ({err})"));
                return Ok(());
            }
        }
        for single_change in &change.changes {
            let id = single_change.node_id;
            match single_change.change_type {
                ConfChangeType::RemoveNode if id == self.id => return Err(StopReason::Removed),
                ConfChangeType::RemoveNode => self.peers.remove(id),
                ConfChangeType::AddNode if !url.is_empty() => {
                    self.peers.add(id, String::from_utf8_lossy(url).into_owned());
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn maybe_trigger_snapshot(&mut self) -> Result<(), StopReason> {
        if self.applied_index - self.snapshot_index <= self.snapshot_count {
            return Ok(());
        }
        log(&format!(
            "start snapshot [applied index: {} | last snapshot index: {}]",
            self.applied_index, self.snapshot_index
        ));
        let data = self.store.snapshot();
        let conf_state = Some(self.conf_state.clone());
        let storage = self.node.storage_mut();
        let snapshot = storage.create_snapshot(self.applied_index, conf_state, data)?.clone();
        self.files.save_snapshot(&snapshot)?;
        let index = self.applied_index.saturating_sub(CATCH_UP_ENTRIES).max(1);
        if self.node.storage_mut().compact(index).is_ok() {
            log(&format!("compacted log at index {index}"));
        }
        self.snapshot_index = self.applied_index;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
