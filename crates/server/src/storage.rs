//! The server's additions to the storage crates: disk layers for metrics, failpoints and full
//! disks; mlock; adding checksums; incremental defragmentation; the index cache; and progress files
//! for periodic tasks.

pub(crate) mod checksums;
pub(crate) mod defrag;
pub(crate) mod disk_guard;
#[cfg(feature = "failpoints")]
mod failpoint_disk;
pub(crate) mod free_space;
pub(crate) mod index_cache;
pub(crate) mod memory_lock;
pub(crate) mod metered_disk;
pub(crate) mod progress_file;
mod step_size;

/// The system's disk, which has failpoints in a build for tests.
#[cfg(not(feature = "failpoints"))]
pub(crate) type SystemDisk = platform::OsDisk;
#[cfg(feature = "failpoints")]
pub(crate) type SystemDisk = failpoint_disk::FailpointDisk<platform::OsDisk>;
