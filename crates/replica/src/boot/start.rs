//! The ways in which a member can start.

use cluster::Cluster;

/// How the member starts.
#[derive(Clone, Debug)]
pub enum Start {
    /// On its data, or as the flags say if it has none.
    Ordinary,
    /// On its data, as the only member of a new cluster.
    Forced,
    /// On its data, without checking the pages, because it cannot be replaced for this reason.
    Corrupted(String),
    /// For the first time, as an initial member.
    Founder,
    /// For the first time, and only under this ID.
    First(u64),
    /// As the local member of this cluster, with data from the others. The initial cluster flags
    /// are ignored.
    Successor(Cluster),
}
