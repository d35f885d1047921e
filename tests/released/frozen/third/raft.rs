//! A program whose leader loads entries from a slow medium when a follower needs them.

use bytes::Bytes;
use raft::{
    ConfState, Config, Entry, HardState, MemoryStorage, Peer, RawNode, Snapshot, Storage,
    StorageError,
};

methods! { RawNode<MemoryStorage> {
    resume_appends: fn(&mut Self, u64);
} }
methods! { MemoryStorage {
    is_loaded: fn(&Self, u64) -> bool;
} }

struct SlowStorage {
    log: MemoryStorage,
    is_loaded: bool,
}

impl Storage for SlowStorage {
    fn initial_state(&self) -> Result<(HardState, ConfState), StorageError> {
        self.log.initial_state()
    }
    fn entries(&self, lo: u64, hi: u64, max_size: u64) -> Result<Vec<Entry>, StorageError> {
        self.log.entries(lo, hi, max_size)
    }
    fn term(&self, index: u64) -> Result<u64, StorageError> {
        self.log.term(index)
    }
    fn first_index(&self) -> u64 {
        self.log.first_index()
    }
    fn last_index(&self) -> u64 {
        self.log.last_index()
    }
    fn snapshot(&self) -> Result<Snapshot, StorageError> {
        self.log.snapshot()
    }
    fn is_loaded(&self, _index: u64) -> bool {
        self.is_loaded
    }
}

/// Lets the members work until none has anything to do. Returns the data that they have committed.
fn settle(nodes: &mut [RawNode<SlowStorage>]) -> Vec<Bytes> {
    let mut committed = Vec::new();
    while let Some(node) = nodes.iter_mut().find(|node| node.has_ready()) {
        let ready = node.ready();
        if let Some(hard_state) = ready.hard_state {
            node.storage_mut().log.set_hard_state(hard_state);
        }
        node.storage_mut().log.append(&ready.entries);
        committed.extend(ready.committed_entries.iter().map(|entry| entry.data.clone()));
        let messages = ready.messages.clone();
        node.advance(ready);
        for message in messages {
            nodes[message.to as usize - 1].step(message).expect("a step");
        }
    }
    committed
}

#[test]
fn a_follower_gets_entries_when_they_are_loaded() -> Result<(), Box<dyn std::error::Error>> {
    let peers = [1, 2].map(|id| Peer { id, context: Bytes::new() });
    let mut nodes = Vec::new();
    for peer in &peers {
        let storage = SlowStorage { log: MemoryStorage::new(), is_loaded: true };
        let mut node = RawNode::new(Config::new(peer.id), storage)?;
        node.bootstrap(&peers)?;
        nodes.push(node);
    }
    settle(&mut nodes);
    nodes[0].campaign()?;
    settle(&mut nodes);

    nodes[0].storage_mut().is_loaded = false;
    nodes[0].propose("hello".into())?;
    assert!(settle(&mut nodes).is_empty());
    nodes[0].storage_mut().is_loaded = true;
    nodes[0].resume_appends(2);
    assert_eq!(settle(&mut nodes), ["hello"; 2]);
    Ok(())
}
