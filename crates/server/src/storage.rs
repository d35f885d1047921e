//! What the server adds to the storage crates: disks that measure, fail or wait for room, locked memory, sealing with progress, defragmentation in steps,
//! and the files with the progress of periodic duties.

pub(crate) mod defrag;
pub(crate) mod disk_guard;
#[cfg(feature = "failpoints")]
mod failpoint_disk;
pub(crate) mod memory_lock;
pub(crate) mod metered_disk;
pub(crate) mod progress_file;
pub(crate) mod seal;
mod step_size;

/// The system's disk, which has failpoints in a build for tests.
#[cfg(not(feature = "failpoints"))]
pub(crate) type SystemDisk = platform::OsDisk;
#[cfg(feature = "failpoints")]
pub(crate) type SystemDisk = failpoint_disk::FailpointDisk<platform::OsDisk>;
