//! Distributed coordination recipes: locks, elections, barriers, queues, and software transactional
//! memory.
//!
//! Keys and protocols are those of etcd's `concurrency` and `recipes` packages, so that
//! applications in Go and in Rust can share a lock or a queue. What belongs to a [`Session`], such
//! as a lock, ends with it, since the keys are attached to its lease. Recipes with different names
//! are independent, even if one name is a prefix of the other.
//!
//! Futures of this module can be dropped, for example by a `select!` or a timeout. A task then
//! completes or undoes what they have begun, and later operations of the same client on the same
//! keys wait for that.

mod attempt;
mod barrier;
mod election;
mod key;
mod key_set;
mod late_creation;
mod lock_service;
mod mutex;
mod queue;
mod removal;
mod rw_mutex;
mod session;
mod stm;

pub use api::v3lockpb::{LockResponse, UnlockResponse};
pub(crate) use attempt::SessionKeysByLease;
pub use barrier::{Barrier, DoubleBarrier};
pub use election::{Election, Observer};
pub use mutex::Mutex;
pub use queue::{PriorityQueue, Queue};
pub use rw_mutex::RwMutex;
pub use session::{Session, SessionBuilder};
pub use stm::{Isolation, Stm, StmTxn};
