//! The start of a member that has run before.

use std::path::Path;

use backend::{Backend, Committer};
use cluster::{Cluster, Correction, Version};
use platform::Disk;
use replica::boot;
use replica::heal::Start;
use tracing::{info, warn};
use transport::Tls;
use wal::snap::Snapshotter;

use super::{Loaded, first_start, wal_options};
use crate::start::{force_new_cluster, join, version_check};
use crate::storage::Storage;
use crate::{Config, LaunchError};

/// Makes the parts of a member that has a log already.
pub(super) fn restart<D: Disk>(
    disk: &D,
    config: &Config,
    snapshotter: Snapshotter<D>,
    paths: boot::Paths,
    opened: (Backend, Committer<D>),
    tls: &Tls,
    start: &Start,
) -> Result<Loaded<D>, LaunchError> {
    let opened = boot::restart(disk, &snapshotter, &paths, opened, wal_options(config))
        .map_err(|err| launch_error(err, &paths.db))?;
    let boot::Restart { backend, committer, log, metadata, snapshot, .. } = opened;
    let boot::Paths { db, wal_dir } = paths;
    if opened.is_repaired {
        warn!(path = %wal_dir.display(), "repaired the torn tail of the log");
    }
    let mut storage = Storage { backend, committer, log, snapshotter, wal_dir, db };
    let Some(boot::State { mut cluster, corrections, has_v2_keys, conf_state, mut boot }) =
        opened.state
    else {
        return first_start::repeat(config, storage, &metadata, tls, start);
    };
    // Checked again, because the database may just have been replaced by that of a snapshot.
    version_check::check_database(&storage.backend.reader(), &storage.db)?;
    version_check::check_cluster(&cluster)?;
    corrections.iter().for_each(log_correction);
    if has_v2_keys {
        warn!(
            advice = "if they are needed, save them now from a member that still runs etcd 3.5 with --enable-v2, or copy this directory before its next snapshot",
            "this data directory has had keys of the API v2, which this server neither serves nor keeps"
        );
    }
    cluster.set_max_learners(config.max_learners);
    join::check_learners(config, &cluster)?;
    let forced = if matches!(start, Start::Forced) {
        force_new_cluster::prepare(&metadata, &mut boot)?
    } else {
        None
    };
    follow_cluster_version(&cluster, &mut storage.backend)
        .map_err(|err| LaunchError::database(&storage.db, &err))?;
    info!(
        "local-member-id" = format!("{:x}", metadata.node_id),
        "cluster-id" = format!("{:x}", metadata.cluster_id),
        "commit-index" = opened.hard_state.commit,
        "restarting local member"
    );
    let peers = match start {
        // A successor may not have applied the entries that add the present members.
        Start::Successor(known) if cluster.member(metadata.node_id).is_none() => {
            first_start::others(known, metadata.node_id)
        }
        _ => Vec::new(),
    };
    Ok(Loaded {
        member_id: metadata.node_id,
        cluster,
        storage,
        boot,
        conf_state,
        snapshot_index: snapshot.index,
        forced,
        peers,
    })
}

fn launch_error(err: boot::Error, db: &Path) -> LaunchError {
    match err {
        boot::Error::Log(err) => err.into(),
        boot::Error::Backend(err) => err.into(),
        boot::Error::State(err) => LaunchError::database(db, &err),
        boot::Error::NoDatabase(_) => LaunchError::Database(format!("{}: {err}", db.display())),
    }
}

/// Sets the database's storage version to that of the cluster. etcd writes it some time after the cluster's version,
/// and may have stopped in between.
fn follow_cluster_version(
    cluster: &Cluster,
    backend: &mut Backend,
) -> Result<(), cluster::RestoreError> {
    let decided = cluster.version().filter(|version| *version > Version::CLUSTER_MIN);
    if let Some(version) = decided.map(Version::storage)
        && version != cluster::load_storage_version(&backend.reader())?
    {
        cluster::save_storage_version(version, backend);
    }
    Ok(())
}

fn log_correction(correction: &Correction) {
    let (id, what) = match correction {
        Correction::Added(member) => {
            (member.id, "added a member that an old release had not stored")
        }
        Correction::Promoted(id) => {
            (*id, "stored the promotion of a learner that an old release had not stored")
        }
        Correction::Demoted(id) => {
            (*id, "corrected a learner that an old release had stored as a voter")
        }
        Correction::Removed(member) => {
            (member.id, "removed a member that an old release had left in the database")
        }
    };
    warn!("member-id" = format!("{id:x}"), "{what}");
}
