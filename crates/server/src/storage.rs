//! What the server adds to the storage crates: disks that measure or fail, locked memory, sealing with progress, and defragmentation in steps.

pub(crate) mod defrag;
#[cfg(feature = "failpoints")]
mod failpoint_disk;
pub(crate) mod memory_lock;
pub(crate) mod metered_disk;
pub(crate) mod seal;
mod step_size;

use std::path::PathBuf;

use backend::{Backend, Committer};
use platform::Disk;
use wal::Wal;
use wal::snap::Snapshotter;

/// The system's disk, which has failpoints in a build for tests.
#[cfg(not(feature = "failpoints"))]
pub(crate) type SystemDisk = platform::OsDisk;
#[cfg(feature = "failpoints")]
pub(crate) type SystemDisk = failpoint_disk::FailpointDisk<platform::OsDisk>;

/// The open files of a member, and where they are.
#[derive(Debug)]
pub(crate) struct Storage<D: Disk> {
    pub(crate) backend: Backend,
    pub(crate) committer: Committer<D>,
    pub(crate) log: Wal<D>,
    pub(crate) snapshotter: Snapshotter<D>,
    pub(crate) wal_dir: PathBuf,
    pub(crate) db: PathBuf,
}
