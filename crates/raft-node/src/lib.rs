//! The `Node` of etcd-io/raft: a handle to a [`raft::RawNode`] that threads and async tasks can
//! share.
//!
//! All clones of a [`Node`] share one member, which is protected by one lock. Calls that wait
//! return a future, a [`Proposal`] or a [`NextReady`]. The crate starts no threads and uses no
//! disks or sockets.
//!
//! etcd's `Node` is a goroutine that owns the state machine and receives requests through channels.
//! Here there is no such thread or task: a call takes the lock, does its step and returns. So a
//! call costs no thread switch, and no async runtime is needed. (This lock is the reason for a
//! separate crate; [`raft`] itself has none.) The lock is held for one step of the state machine,
//! and never while a call waits.
//!
//! # Two kinds of calls
//!
//! *Plain calls* ([`tick`](Node::tick), [`campaign`](Node::campaign), [`advance`](Node::advance),
//! [`status`](Node::status) and so on) do their work at once. Threads and tasks can use them alike.
//!
//! *Waiting calls* return a future. [`propose`](Node::propose),
//! [`propose_conf_change`](Node::propose_conf_change) and [`step`](Node::step) wait while there is
//! no leader, [`ready`](Node::ready) waits while there is no work. A task awaits the future in any
//! executor; a thread calls its `wait`, or `wait_for` with a timeout. To cancel a call, drop the
//! future: the call then has no effect, and other waiting calls are not affected.
//!
//! # The application's main loop
//!
//! ```
//! use std::time::Duration;
//!
//! use raft::{Config, MemoryStorage, Peer};
//! use raft_node::{Error, Node};
//!
//! let node = Node::start(Config::new(1), MemoryStorage::new(), &[Peer { id: 1, ..Peer::default() }])?;
//!
//! // One thread or task handles what there is to do, in the order that raft::Ready describes.
//! let handler = node.clone();
//! let state_machine = std::thread::spawn(move || {
//!     let mut applied = Vec::new();
//!     loop {
//!         let ready = match handler.ready().wait() {
//!             Ok(ready) => ready,
//!             Err(Error::Stopped) => return applied,
//!             Err(error) => panic!("{error}"),
//!         };
//!         handler.with_storage(|storage| {
//!             storage.append(&ready.entries);
//!             if let Some(hard_state) = ready.hard_state {
//!                 storage.set_hard_state(hard_state);
//!             }
//!         });
//!         // a cluster of one has no messages to send
//!         for entry in &ready.committed_entries {
//!             match entry.decode_conf_change().expect("the leader has checked it") {
//!                 Some(change) => drop(handler.apply_conf_change(&change)),
//!                 None if entry.data.is_empty() => {}
//!                 None => applied.push(entry.data.clone()),
//!             }
//!         }
//!         let is_done = !applied.is_empty();
//!         handler.advance(ready);
//!         if is_done {
//!             handler.stop();
//!         }
//!     }
//! });
//!
//! // Others propose, and wait while there is no leader. Here the clock ticks each time that this took too long.
//! while node.propose("hello".into()).wait_for(Duration::from_millis(1)).is_err() {
//!     node.tick();
//! }
//! assert_eq!(state_machine.join().unwrap(), ["hello"]);
//! assert_eq!(node.propose("late".into()).wait(), Err(Error::Stopped));
//! # Ok::<(), raft_node::StartError>(())
//! ```
//!
//! Another thread or task calls [`tick`](Node::tick) at a regular interval, and the receiver of
//! network messages calls [`step`](Node::step). The crate [`raft`] explains what a
//! [`Ready`](raft::Ready) is, and the two ways of writing to storage.
//!
//! There is no equivalent of the contexts that etcd's calls take. Use `wait_for` for a timeout, and
//! drop the future to cancel.

mod call;
mod error;
mod node;
mod shared;

pub use call::{NextReady, Proposal};
pub use error::{Error, StartError};
pub use node::Node;
