//! Restores the state machine and Raft from the data directory.

use std::path::PathBuf;

use apply::Applier;
use backend::Committer;
use cluster::Version;
use mvcc::watch::Hub;
use platform::{Clock, Disk};
use replica::boot::{Forced, Loaded, Start, Storage, check_pages};
use replica::data_dir::StateFile;
use replica::origin::{self, Origin};
use replica::{Boot, LogWriter, Replica};
use tracing::info;
use transport::Tls;

use super::announce;
use crate::LaunchError;
use crate::config::options;
use crate::config::version_pin::VersionPin;
use crate::monitors::corruption;
use crate::shared::Shared;
use crate::storage::checksums::add_checksums;
use crate::storage::index_cache;
use crate::storage::progress_file::ProgressFile;

/// The parts of a member, ready to be given to their threads.
pub(crate) struct Restored<D: Disk> {
    pub(crate) applier: Applier,
    pub(crate) hub: Hub,
    pub(crate) replica: Replica,
    pub(crate) committer: Committer<D>,
    pub(crate) writer: LogWriter<D>,
    pub(crate) wal_dir: PathBuf,
    /// See [`Loaded::forced`].
    pub(crate) forced: Option<Forced>,
    /// See [`Loaded::peers`].
    pub(crate) peers: Vec<(u64, Vec<String>)>,
    pub(crate) origin: Option<Origin>,
}

/// How startup checks the data before the member uses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DataCheck {
    Skipped,
    /// It reads all pages of the database.
    Pages,
    /// A member that has run before compares its hash with those of the other members.
    Hashes,
}

/// Checks the data, and restores everything.
pub(crate) fn restore<D: Disk>(
    shared: &Shared<'_>,
    tls: &Tls,
    loaded: Loaded<D>,
    settings: apply::Settings,
    start_mode: &Start,
    data_check: DataCheck,
    version_pin: VersionPin,
) -> Result<Restored<D>, LaunchError> {
    let Shared { config, extra_settings, resources, clock, .. } = *shared;
    let Loaded { member_id, cluster, storage, boot, peers, forced, .. } = loaded;
    let Storage { mut backend, mut committer, log: wal, snapshotter, wal_dir, db, files } = storage;
    add_checksums(&mut backend, &mut committer)?;
    if data_check == DataCheck::Pages {
        check_pages(start_mode, &backend.reader()).map_err(LaunchError::Database)?;
    }
    // With several members, the version is raised once the versions of all of them are known.
    let is_single_member = peers.is_empty() && cluster.members().len() < 2;
    let first_version = if is_single_member { version_pin.highest() } else { Version::CLUSTER_MIN };
    let saved_index = index_cache::load(&config.files(), start_mode, &cluster, &mut committer);
    let (mut applier, hub) = Applier::restore_with(
        backend,
        saved_index,
        options::apply(
            config,
            settings,
            resources,
            member_id,
            extra_settings,
            first_version,
            clock,
        ),
        cluster,
        loaded.conf_state,
        loaded.snapshot_index,
        clock.monotonic(),
    )
    .map_err(|err| LaunchError::database(&db, &err))?;
    if applier.reader().has_quotas() {
        ProgressFile::quota_usage(config)
            .load(|record| applier.resume_written(record, clock.monotonic(), clock.unix_time()));
    }
    let revision_ages = ProgressFile::revision_ages(config);
    if applier.settings().auto_free_retention.is_some() {
        revision_ages.load(|record| applier.resume_revision_ages(record, clock.monotonic()));
    } else {
        revision_ages.remove();
    }
    let reader = applier.reader();
    if data_check == DataCheck::Hashes && matches!(boot, Boot::Restart { .. }) {
        corruption::check_at_start(&reader, applier.cluster(), config.request_timeout(), tls)?;
    }
    info!("current-rev" = reader.current_revision(), "kvstore restored");
    let origin =
        Origin::establish(&files, &boot, loaded.began_empty, &applier).map_err(
            |err| match err {
                origin::Error::Disk(source) => {
                    LaunchError::disk("access", &files.state_path(StateFile::Origin), source)
                }
                origin::Error::Keys(_) | origin::Error::Backend(_) => {
                    LaunchError::database(&db, &err)
                }
            },
        )?;
    announce::quota(config);
    let options =
        options::replica(config, extra_settings, resources, member_id, applier.leases(), clock);
    let replica = match Replica::new(options, boot) {
        Ok(replica) => replica,
        Err(source) => return Err(LaunchError::Boot { wal_dir, db, source }),
    };
    let writer = LogWriter { log: wal, snapshotter };
    Ok(Restored { applier, hub, replica, committer, writer, wal_dir, forced, peers, origin })
}
