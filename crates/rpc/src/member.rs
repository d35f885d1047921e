//! What the client I/O threads share with each other and with the rest of the member: its state,
//! and the queues to and from its threads.

pub(crate) mod authenticator;
pub(crate) mod backup_reports;
pub(crate) mod debug_endpoints;
pub(crate) mod id;
pub(crate) mod inbox;
pub(crate) mod link;
#[cfg(test)]
mod loom_tests;
pub(crate) mod peer_releases;
pub(crate) mod pool;
pub(crate) mod port;
pub(crate) mod range_memory;
pub(crate) mod shared_load;
pub(crate) mod shared_task;
#[cfg(test)]
mod shared_task_tests;
pub(crate) mod standby;
pub(crate) mod state;
mod sync;
