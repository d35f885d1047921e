//! Tasks on the thread `peers` that compare this member with the others at intervals, and act on
//! what they find.

pub(crate) mod cluster_version;
pub(crate) mod corruption;
pub(crate) mod defrag_slots;
mod leader_timer;
pub(crate) mod peer_releases;
pub(crate) mod redundancy;
pub(crate) mod space_refusals;
