//! The empty state with which the tests of the threads start.

use std::path::Path;
use std::time::Duration;

use apply::Applier;
use backend::{Backend, Committer};
use cluster::Cluster;
use mvcc::watch::Hub;
use platform::Disk;
use raft::ConfState;

/// Creates a database, and restores from it the state of a cluster with one voter.
pub(super) fn empty<D: Disk>(
    disk: D,
    db: &Path,
    options: apply::Options,
) -> (Applier, Hub, Committer<D>) {
    let (backend, committer) =
        Backend::open(disk, db, backend::Options::default()).expect("a database");
    let cluster = Cluster::from_members(1, []);
    let voters = ConfState::from_voters(vec![1]);
    let restored = Applier::restore(backend, options, cluster, voters, 0, Duration::ZERO);
    let (applier, hub) = restored.expect("a state");
    (applier, hub, committer)
}
