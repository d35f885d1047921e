//! Runs the steps of [`datadir::boot`] with the member's settings, and logs them.

mod agreement;
mod first_start;
pub(crate) mod lock;
mod restart;

use std::time::Instant;

use backend::{AUTH_REVISION_KEY, Bucket};
use bytes::Bytes;
use datadir::DataDir;
pub(crate) use datadir::boot::Loaded;
use datadir::boot::{self, FirstStart, Opened, Start};
use datadir::survey::Accepted;
use gotext::std_duration;
use platform::Disk;
use tracing::{info, warn};

use super::failure::StartFailure;
use super::old_peers;
use super::peer_access::PeerAccess;
use crate::Config;
use crate::storage::defrag;

/// Opens the data directory, or creates it. The database is opened through a disk of its own,
/// because another thread writes to it.
pub(crate) fn load<D: Disk>(
    wal_disk: &D,
    backend_disk: &D,
    config: &Config,
    options: &boot::Options,
    peers: PeerAccess<'_>,
    start_mode: &Start,
) -> Result<Loaded<D>, StartFailure> {
    agreement::complete_restore(config, options, peers, start_mode)?;
    let dir = DataDir::new(backend_disk.clone(), &config.data_dir(), config.wal_dir.as_deref());
    let db_path = dir.database_path();
    let started_at = Instant::now();
    let choose_bootstrap = || match FirstStart::admitted(start_mode) {
        Some(bootstrap) => Ok(bootstrap),
        None => first_start::from_config(config, peers.tls),
    };
    let mut bootstrap = None;
    let (mut opened, state) = lock::wait(&db_path, || {
        let prepared = boot::prepare(&dir, start_mode)?;
        restart::check_v2_keys(&prepared.v2_keys()?, &config.extra.v2_deprecation())?;
        if let Some(cluster) = prepared.old_cluster(start_mode)? {
            old_peers::check_restart(&cluster, config, peers)?;
        }
        // DIFF(etcd): etcd creates the database before it contacts the other members, and leaves it
        // if they reject it or do not respond. k0s takes that file for proof that the member has
        // joined, and next starts it without the flags for joining.
        if prepared.is_new() && bootstrap.is_none() {
            bootstrap = Some(choose_bootstrap()?);
        }
        announce_repairs(&prepared.accepted, &dir);
        Ok(prepared.open(wal_disk.clone(), options)?)
    })?;
    let took = std_duration(started_at.elapsed());
    info!(path = %db_path.display(), took, "opened backend db");
    info!(index = opened.backend.consistent_index().index, "restore consistentIndex");
    prepare_database(&mut opened, config)?;
    if let Some(state) = state {
        return restart::resume(opened, state, start_mode);
    }
    let was_interrupted = opened.logged_ids.is_some();
    let loaded = opened.begin(bootstrap.map_or_else(choose_bootstrap, Ok)?, start_mode)?;
    if was_interrupted {
        warn!(path = %dir.wal_dir.display(), "resuming an interrupted first start");
    }
    info!(
        "local-member-id" = format!("{:x}", loaded.member_id),
        "cluster-id" = format!("{:x}", loaded.cluster.id()),
        "starting local member"
    );
    Ok(loaded)
}

fn announce_repairs<D: Disk>(accepted: &Accepted, dir: &DataDir<D>) {
    if let Some(error) = accepted.unused_database() {
        warn!(path = %dir.database_path().display(), %error, "renaming the database of an interrupted first start to db.broken");
    }
    if accepted.has_outrun_wal() {
        warn!(
            advice = "nothing is wrong if etcd was killed. If the WAL is an old copy, remove this member and add it again",
            "etcd has applied entries that are not in the WAL; continuing from the database"
        );
    }
    if accepted.entries_to_replay() > 0 {
        warn!(
            "number-of-entries" = accepted.entries_to_replay(),
            advice = "unless this directory is a copy of a running member's, check that the disk honours fsync",
            "the database is older than the newest snapshot; replaying the WAL"
        );
    }
}

fn prepare_database<D: Disk>(opened: &mut Opened<D>, config: &Config) -> Result<(), StartFailure> {
    let Opened { backend, storage, .. } = opened;
    let threshold = config.bootstrap_defrag_threshold_bytes;
    if threshold > 0 {
        storage.remove_orphans()?;
    }
    defrag::at_start(backend, &mut storage.committer, threshold)?;
    if backend.reader().get(Bucket::Auth, AUTH_REVISION_KEY)?.is_none() {
        // etcd's auth store begins at revision 1 even while authentication is off.
        let first_revision = Bytes::copy_from_slice(&1_u64.to_be_bytes());
        backend.put(Bucket::Auth, AUTH_REVISION_KEY, first_revision);
    }
    Ok(())
}
