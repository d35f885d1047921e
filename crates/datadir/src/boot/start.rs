//! The ways in which a member can start, and its settings.

use std::time::Duration;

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
    Replacement(Cluster),
}

/// The startup settings.
#[derive(Clone, Debug)]
pub struct Options {
    /// The backend options.
    pub backend: backend::Options,
    /// The WAL options.
    pub log: wal::Options,
    /// The options for a replay of the WAL, as far as the stored records depend on them.
    pub replay: apply::Options,
    /// `--max-learners`.
    pub max_learners: usize,
    /// `--initial-advertise-peer-urls`, which a forced start takes. Empty unless it is set.
    pub peer_urls: Vec<String>,
    /// The wall clock, from which a forced start takes its revision.
    pub unix_time: Duration,
}
