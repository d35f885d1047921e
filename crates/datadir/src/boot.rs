//! Member startup, from the data directory to the running components. The server and the simulator
//! both take these steps:
//!
//! 1. [`prepare`] locks the directory, and gets its [verdict](crate::survey).
//! 2. [`Prepared::open`] opens the database, and tells whether the member has run before.
//! 3. If it has, [`Opened::resume`] continues from its [`State`]. Otherwise the caller finds a
//!    [`FirstStart`] for [`Opened::begin`].
//! 4. The caller restores apply and Raft from what is [`Loaded`].
//! 5. It turns the [`Storage`] into [`Writers`]. Last, it records the [`ForceFlag`].
//!
//! Files change only in the last step, so a member that refuses to start leaves them as they were.
//! The exceptions are a first start, a [`Forced`] start, a database that must catch up with the
//! newest snapshot, and a WAL that must catch up with the database. Between the steps the server
//! logs, and queries other members.

mod bump;
mod error;
mod first_start;
mod force;
mod force_flag;
mod old_cluster;
mod open;
mod outrun;
mod prepare;
mod raft_state;
pub mod repetition;
mod replay;
mod restart;
mod start;
mod state;
mod storage;
mod v2_keys;

use backend::{Backend, Reader};
use cluster::Cluster;
use platform::Disk;
use raft::ConfState;

pub(crate) use self::bump::marker_of;
pub use self::error::Error;
pub use self::first_start::FirstStart;
pub use self::force::{ForceError, Forced};
pub use self::force_flag::ForceFlag;
pub use self::open::Opened;
pub use self::prepare::{Prepared, judge, prepare};
pub use self::raft_state::Boot;
pub use self::replay::apply_entries;
pub use self::start::{Options, Start};
pub use self::state::State;
pub use self::storage::{Storage, Writers};
use crate::origin::Beginning;

/// The parts of a member that come from its data directory.
#[derive(Debug)]
pub struct Loaded<D: Disk> {
    /// Its ID.
    pub member_id: u64,
    /// The members at the last applied entry.
    pub cluster: Cluster,
    /// What its WAL shows about the data with which it began.
    pub beginning: Beginning,
    /// Its database.
    pub backend: Backend,
    /// Its files.
    pub storage: Storage<D>,
    /// The state from which Raft starts.
    pub boot: Boot,
    /// Raft's configuration at the last applied entry. It is taken from the stored members, as in
    /// etcd since 3.7.
    pub conf_state: ConfState,
    /// The index of the newest snapshot that is recorded in the WAL.
    pub snapshot_index: u64,
    /// What `--force-new-cluster` has done.
    pub forced: Option<Forced>,
    /// The other members that the flags or the running cluster name, with their peer URLs.
    pub peers: Vec<(u64, Vec<String>)>,
}

/// Whether a member with this `--max-learners` may join the cluster.
// DIFF(etcd): etcd also checks that at a restart, which a leader's snapshot can then prevent.
pub fn accepts_learners(cluster: &Cluster, max_learners: usize) -> bool {
    cluster.members().filter(|member| member.is_learner).count() <= max_learners
}

/// Verifies all page checksums of the database, for a member with `--self-heal`. The check is
/// skipped if the member cannot get other data.
///
/// # Errors
/// The first corruption that was found.
pub fn check_pages(start: &Start, database: &Reader) -> Result<(), bolt::Error> {
    match start {
        Start::Corrupted(_) | Start::Forced => Ok(()),
        _ => check_all_pages(database),
    }
}

/// Checks the structure of a database.
///
/// # Errors
/// The first corruption that was found.
pub fn check_all_pages(database: &Reader) -> Result<(), bolt::Error> {
    let first = bolt::check(&database.snapshot()).into_iter().next();
    first.map_or(Ok(()), |corruption| Err(bolt::Error::Corrupted(Box::new(corruption))))
}

/// The members except `local_id`, with their peer URLs.
fn other_peers(cluster: &Cluster, local_id: u64) -> Vec<(u64, Vec<String>)> {
    let other_peers = cluster.members().filter(|member| member.id != local_id);
    other_peers.map(|member| (member.id, member.peer_urls.clone())).collect()
}
