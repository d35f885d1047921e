//! A program in which one thread proposes, and another handles the work of the node.

use std::thread;
use std::time::Duration;

use bytes::Bytes;
use raft::{
    BasicStatus, ConfChange, ConfChangeV2, ConfState, Config, ConfigError, LogLine, MemoryStorage,
    Message, OwnedStatus, Peer, Ready, SnapshotStatus,
};
use raft_node::{Error, NextReady, Node, Proposal, StartError};

use crate::support::{PATIENCE, run};

variants! { Error {
    Stopped, DeadlineExceeded, Raft(raft::Error), ConfChange(raft::ConfChangeError),
} }
variants! { StartError { Config(raft::ConfigError), Bootstrap(raft::BootstrapError) } }
methods! { Node<MemoryStorage> {
    start: fn(Config, MemoryStorage, &[Peer]) -> Result<Self, StartError>;
    restart: fn(Config, MemoryStorage) -> Result<Self, ConfigError>;
    tick: fn(&Self);
    campaign: fn(&Self) -> Result<(), Error>;
    propose: fn(&Self, Bytes) -> Proposal<'_, MemoryStorage>;
    propose_conf_change: for<'a> fn(&'a Self, &ConfChange) -> Proposal<'a, MemoryStorage>;
    propose_conf_change_v2: for<'a> fn(&'a Self, &ConfChangeV2) -> Proposal<'a, MemoryStorage>;
    step: fn(&Self, Message) -> Proposal<'_, MemoryStorage>;
    step_local: fn(&Self, Message) -> Result<(), Error>;
    ready: fn(&Self) -> NextReady<'_, MemoryStorage>;
    advance: fn(&Self, Ready);
    with_storage: fn(&Self, fn(&mut MemoryStorage) -> u64) -> u64;
    apply_conf_change: fn(&Self, &ConfChangeV2) -> Result<ConfState, Error>;
    transfer_leadership: fn(&Self, u64) -> Result<(), Error>;
    forget_leader: fn(&Self) -> Result<(), Error>;
    read_index: fn(&Self, Bytes) -> Result<(), Error>;
    report_unreachable: fn(&Self, u64);
    report_snapshot: fn(&Self, u64, SnapshotStatus);
    status: fn(&Self) -> Result<OwnedStatus, Error>;
    basic_status: fn(&Self) -> Result<BasicStatus, Error>;
    take_log_lines: fn(&Self) -> Vec<LogLine>;
    stop: fn(&Self);
} }
methods! { Proposal<'static, MemoryStorage> {
    wait: fn(Self) -> Result<(), Error>;
    wait_for: fn(Self, Duration) -> Result<(), Error>;
} }
methods! { NextReady<'static, MemoryStorage> {
    now: fn(Self) -> Result<Option<Ready>, Error>;
    wait: fn(Self) -> Result<Ready, Error>;
    wait_for: fn(Self, Duration) -> Result<Ready, Error>;
} }
shared!(Error, StartError);

/// Handles one `Ready`, and returns whether it has committed `data`.
fn commits(node: &Node<MemoryStorage>, ready: Ready, data: &str) -> bool {
    node.with_storage(|storage| {
        storage.append(&ready.entries);
        if let Some(hard_state) = ready.hard_state {
            storage.set_hard_state(hard_state);
        }
    });
    let is_committed = ready.committed_entries.iter().any(|entry| entry.data == data);
    node.advance(ready);
    is_committed
}

#[test]
fn threads_and_tasks_share_a_node() -> Result<(), Box<dyn std::error::Error>> {
    let node = Node::start(
        Config::new(1),
        MemoryStorage::new(),
        &[Peer { id: 1, context: Bytes::new() }],
    )?;
    let proposer = node.clone();
    let proposal = thread::spawn(move || proposer.propose("thread".into()).wait_for(PATIENCE));
    while let Some(ready) = node.ready().now()? {
        commits(&node, ready, "thread");
    }
    node.campaign()?;
    while !commits(&node, node.ready().wait_for(PATIENCE)?, "thread") {}
    proposal.join().expect("no panic")?;

    run(async {
        node.propose("task".into()).await.expect("a leader");
        while !commits(&node, node.ready().await.expect("work"), "task") {}
    });
    assert!(node.status()?.is_leader());
    node.stop();
    assert_eq!(node.propose("late".into()).wait(), Err(Error::Stopped));
    Ok(())
}
