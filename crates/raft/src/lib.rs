//! The Raft consensus algorithm as etcd implements it, compatible with etcd-io/raft v3.7 on the
//! wire and on disk.
//!
//! Start with [`RawNode`], [`Ready`], [`Config`], [`Storage`] and [`Message`]. The library is a
//! state machine that its caller owns. It reads no clock, uses no random numbers of the system, no
//! disks and no sockets, and starts no threads. The tests run etcd's scripts
//! (`tests/raft/scripts.rs`) and random schedules (`tests/raft/random_schedules.rs`).
//!
//! ```text
//!  tick, propose, read_index ──┐                ┌── hard state, entries, snapshot ──> stable storage ─┐
//!                              ├─> RawNode ─> Ready ── messages ──> peers                             │
//!  step(message of a peer) ────┘      ▲         └── committed entries, read states ──> application ───┤
//!                                     └──────────── advance, or step_local(response) ─────────────────┘
//! ```
//!
//! # What it does, and what your program does
//!
//! The library makes the decisions, and your application carries them out. The library elects
//! leaders (with pre-vote and CheckQuorum if you enable them), replicates the log, determines what
//! is committed, changes the configuration, confirms linearizable reads and transfers leadership.
//! Your application provides:
//!
//! - *time*: call [`RawNode::tick`] at a regular interval, for example every 100 ms;
//! - *the network*: deliver each of the [`Ready::messages`] to [`RawNode::step`] of the member in
//!   its `to` field. Messages may be lost, duplicated, delayed and reordered, but not forged or
//!   altered. [`Message::encode_to_vec`] encodes them as etcd does;
//! - *the disk*: persist what a [`Ready`] contains and make it readable through [`Storage`]. Data
//!   that was reported as written must survive a crash: all of Raft's guarantees depend on it;
//! - *the state machine*: apply the committed entries in order, take snapshots, and compact the log
//!   up to them ([`MemoryStorage`] shows how);
//! - *identity*: never reuse the ID of a member that was removed or whose disk was lost.
//!
//! A `RawNode` is a plain value for an application with a single event loop. For several threads or
//! async tasks there is the crate `raft_node`: its `Node` is a shared handle to a `RawNode`.
//!
//! # How to handle a Ready
//!
//! After each call that may have changed something, check [`RawNode::has_ready`]. If there is work,
//! take it with [`RawNode::ready`] and handle it in this order:
//!
//! 1. Write `snapshot`, `entries` and `hard_state` to the disk and make them readable through the
//!    storage. Call fsync once if `must_sync` is set or there is a snapshot. A crash before the end
//!    of this step loses only data that no other member and no client has been told about.
//! 2. Send `messages`. Votes and acknowledgements among them are promises about the data written in
//!    step 1. (A leader's appends to its followers promise nothing, so a leader may send while it
//!    is still writing: thesis §10.2.1.)
//! 3. Replace the state machine's state with `snapshot`, then apply `committed_entries`. Pass
//!    what [`Entry::decode_conf_change`] finds in them to [`RawNode::apply_conf_change`]. Then
//!    respond to the clients and reads whose index is applied. This step may also be finished after
//!    the next, for example on another thread.
//! 4. Pass the `Ready` back to [`RawNode::advance`].
//!
//! One `Ready` contains the work of all calls since the previous one, so many proposals can share
//! one fsync.
//!
//! # Adding a member after a compaction
//!
//! A new member starts with an empty storage and without [`RawNode::bootstrap`]. If the leader has
//! compacted its log, it sends the member a snapshot, which may be from before the member was
//! added. Call [`RawNode::report_snapshot`] for each snapshot that was sent. Until then, the leader
//! may send that member nothing else.
//!
//! A member that runs etcd-io/raft, or has [`Config::app_manages_recovery`], refuses a snapshot
//! whose configuration does not list it. For such members, take a snapshot after applying a
//! configuration change, with the [`ConfState`] that [`RawNode::apply_conf_change`] has returned.
//! Do so on each member, since any may lead later. Both sides can detect that one is missing: the
//! leader with [`RawNode::members_needing_newer_snapshot`], and the new member with
//! [`RawNode::refused_snapshots`].
//!
//! # Synchronous and asynchronous storage writes
//!
//! *Synchronous*, as above: `ready` returns no new work before step 4. This is simple, and
//! sufficient if the disk is fast.
//!
//! *Asynchronous*, with [`Config::async_storage_writes`]: the work comes as messages. Those to
//! [`LOCAL_APPEND_THREAD`] contain what to write, those to [`LOCAL_APPLY_THREAD`] what to apply.
//! The next `Ready` may be taken at once, so disk, state machine and network work in parallel. Each
//! of the two recipients handles its messages in order. When a message is done (for an append:
//! fsynced), deliver its `responses`: those to this member with [`RawNode::step_local`], the others
//! over the network. Do not call `advance`. Committed entries are passed to the application only
//! once they are durable on this member, and a snapshot only once the entries before it are
//! applied. See etcd-io/raft's doc.go, "Usage with Asynchronous Storage Writes".
//!
//! # Examples
//!
//! `examples/kv.rs` is a key-value store on three members. It shows everything from the bootstrap
//! of the cluster to a restart from a snapshot and a joint configuration change, in one file to be
//! read from top to bottom. Run it with `cargo run -p raft --example kv`.
//!
//! For an application with a disk, start from `examples/counter.rs` of the crate `wal`.
//!
//! One node on its own:
//!
//! ```
//! use raft::{Config, MemoryStorage, Peer, RawNode};
//!
//! let mut node = RawNode::new(Config::new(1), MemoryStorage::new())?;
//! node.bootstrap(&[Peer { id: 1, ..Peer::default() }])?;
//! let mut applied = Vec::new();
//! let mut handle = |node: &mut RawNode<MemoryStorage>| {
//!     while node.has_ready() {
//!         let ready = node.ready();
//!         // stable storage first
//!         if let Some(hard_state) = ready.hard_state {
//!             node.storage_mut().set_hard_state(hard_state);
//!         }
//!         node.storage_mut().append(&ready.entries);
//!         // then messages, of which a cluster of one has none, then the state machine
//!         for entry in &ready.committed_entries {
//!             match entry.decode_conf_change().expect("the leader has checked it") {
//!                 Some(change) => drop(node.apply_conf_change(&change)),
//!                 None => applied.push(entry.data.clone()),
//!             }
//!         }
//!         node.advance(ready);
//!     }
//! };
//! handle(&mut node);
//! node.campaign()?;
//! handle(&mut node);
//! node.propose("hello".into())?;
//! handle(&mut node);
//! // the entry that opens the term, and the proposal
//! assert_eq!(applied, ["", "hello"]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # References
//!
//! "Thesis" is Diego Ongaro, *Consensus: Bridging Theory and Practice*, 2014. Names, messages, log
//! messages and the times at which messages are sent are those of etcd-io/raft v3.7: [`script`]
//! replays its test scripts and compares the output byte for byte.
//!
//! | subject | thesis | here |
//! |---|---|---|
//! | terms, votes, elections | §3.4, §3.6.1 | [`RawNode::tick`], [`RawNode::campaign`] |
//! | replication, commitment | §3.5, §3.6.2 | [`RawNode::propose`], [`tracker::Progress`] |
//! | persistent state | §3.8 | [`HardState`], [`Ready`] |
//! | leadership transfer | §3.10 | [`RawNode::transfer_leader`] |
//! | membership, joint consensus, learners | §4 | [`confchange`], [`ConfChangeV2`] |
//! | disruptive members | §4.2.3, §9.6 | [`Config::check_quorum`], [`Config::pre_vote`] |
//! | snapshots | §5 | [`Snapshot`], [`MemoryStorage::create_snapshot`] |
//! | linearizable reads without log entries | §6.4 | [`RawNode::read_index`], [`ReadOnlyOption`] |
//! | pipelining, parallel disk writes | §10.2 | [`tracker::Inflights`], [`Config::async_storage_writes`] |
//!
//! # Invalid input
//!
//! Mistakes that a peer or client can make are returned as an [`Error`]. So is a restart, a
//! compaction or a configuration change that Raft can see to be unsafe. A storage that returns
//! entries other than those it was given, or an `advance` without a `Ready` or before its writes,
//! causes a panic whose message names the broken rule. `tests/raft/bad_input.rs` and
//! `tests/raft/unsafe_uses.rs` have examples. Raft cannot see what has reached the disk or the
//! state machine, and does not check asynchronous writes.
//!
//! Differences from etcd's library are marked `DIFF(etcd)` in the source. None changes the output
//! of a replayed script. Most make the library more robust; for example, a message that no correct
//! peer sends is an error here, not a panic.

pub mod confchange;
mod config;
pub mod describe;
mod entry_id;
mod error;
mod log;
mod logger;
pub mod pb;
pub mod quorum;
mod raft;
mod raw_node;
mod read_only;
mod rng;
pub mod script;
mod status;
mod storage;
pub mod trace;
pub mod tracker;

pub use bytes::Bytes;
pub use confchange::ConfChangeError;
pub use config::{
    Config, ConfigError, LOCAL_APPEND_THREAD, LOCAL_APPLY_THREAD, NO_LIMIT, NONE, ReadOnlyOption,
    is_local_target,
};
pub use entry_id::EntryId;
pub use error::{BootstrapError, Error};
pub use logger::{Level, LogLine};
pub use pb::{
    ConfChange, ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState,
    DecodeError, Entry, EntryType, HardState, Message, MessageType, Snapshot, SnapshotMetadata,
};
pub use raw_node::{Peer, RawNode, Ready, SnapshotStatus};
pub use read_only::ReadState;
pub use status::{BasicStatus, OwnedStatus, SoftState, StateType, Status};
pub use storage::{MemoryStorage, Storage, StorageError};

/// Compiles the examples in the manual.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/reference/rust-raft.md")]
struct Manual;
