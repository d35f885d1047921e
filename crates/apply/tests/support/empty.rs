//! An applier without data.

use std::path::Path;
use std::time::Duration;

use apply::{Applier, Options};
use backend::{Backend, Committer};
use cluster::Cluster;
use mvcc::watch::Hub;
use platform::MemDisk;
use raft::ConfState;

/// The state of a single voter on a new in-memory disk.
pub(crate) fn applier(options: Options) -> (Applier, Committer<MemDisk>, Hub) {
    let opened = Backend::open(MemDisk::new(), Path::new("db"), backend::Options::default());
    let (backend, committer) = opened.expect("a backend");
    let cluster = Cluster::from_members(1, []);
    let voters = ConfState::from_voters(vec![1]);
    let restored = Applier::restore(backend, options, cluster, voters, 0, Duration::ZERO);
    let (applier, hub) = restored.expect("a state");
    (applier, committer, hub)
}
