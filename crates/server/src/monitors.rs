//! Background tasks on the `peers` thread that periodically compare this member with its peers and
//! act on the result.

pub(crate) mod backup_marker;
pub(crate) mod cluster_version;
pub(crate) mod defrag_slots;
pub(crate) mod nospace_cause;
pub(crate) mod peer_releases;
pub(crate) mod redundancy;
