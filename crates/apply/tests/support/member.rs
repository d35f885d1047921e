//! The state of member 1 on an in-memory disk.

use std::path::Path;
use std::time::Duration;

use apply::{Applier, Options, Settings};
use backend::{Backend, Committer};
use cluster::Cluster;
use platform::MemDisk;
use raft::ConfState;

/// Restores the member from the disk.
pub(crate) fn open(
    disk: &MemDisk,
    quota: Option<u64>,
    now: Duration,
) -> (Applier, Committer<MemDisk>) {
    let options = backend::Options::default();
    let (backend, committer) =
        Backend::open(disk.clone(), Path::new("db"), options).expect("backend");
    let mut cluster = Cluster::restore(&backend).expect("cluster");
    cluster.set_ids(1, 7);
    let settings = Settings { quota, compaction_batch_limit: 2, ..Settings::default() };
    let options = Options { settings, ..Options::default() };
    let conf_state = ConfState::from_voters(vec![1]);
    let (applier, _) =
        Applier::restore(backend, options, cluster, conf_state, 0, now).expect("state");
    (applier, committer)
}
