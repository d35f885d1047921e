//! Restores the state machine and Raft from the data directory.

use std::path::PathBuf;

use apply::Applier;
use backend::Committer;
use cluster::Version;
use datadir::boot::{Loaded, Start, Storage, Writers, check_pages};
use datadir::origin::{self, Origin};
use datadir::survey::Refusal;
use datadir::{Boot, LogWriter, StateFile};
use mvcc::watch::Hub;
use platform::{Clock, Disk};
use replica::Replica;
use replica::identity::IdentityCheck;
use replica::missed::MissedMembers;
use tracing::{info, warn};
use transport::Tls;

use super::announce;
use super::failure::StartFailure;
use crate::LaunchError;
use crate::config::options;
use crate::config::version_pin::VersionPin;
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

/// Checks the data, and restores everything. The files change only once that has succeeded.
pub(crate) fn restore<D: Disk>(
    shared: &Shared<'_>,
    tls: &Tls,
    loaded: Loaded<D>,
    settings: apply::Settings,
    start_mode: &Start,
    data_check: DataCheck,
    version_pin: VersionPin,
) -> Result<Restored<D>, StartFailure> {
    let Shared { config, resources, clock, .. } = *shared;
    let identity_check = IdentityCheck::for_start(&loaded, start_mode);
    let missed_members = MissedMembers::for_start(&loaded);
    let Loaded { member_id, cluster, backend, mut storage, boot, peers, .. } = loaded;
    if data_check == DataCheck::Pages {
        check_pages(start_mode, &backend.reader()).map_err(Refusal::from)?;
    }
    // With several members, the version is raised once the versions of all of them are known.
    let first_version = if boot.is_alone() { version_pin.highest() } else { Version::CLUSTER_MIN };
    let saved_index =
        index_cache::load(&config.files(), start_mode, &cluster, &mut storage.committer);
    let apply_options =
        options::apply(config, settings, resources, member_id, first_version, clock);
    let (mut applier, hub) = Applier::restore_with(
        backend,
        saved_index,
        apply::Options { last_replayed: boot.last_entry(), ..apply_options },
        cluster,
        loaded.conf_state,
        loaded.snapshot_index,
        clock.monotonic(),
    )
    .map_err(Refusal::from)?;
    let reader = applier.reader();
    if data_check == DataCheck::Hashes && matches!(boot, Boot::Restart { .. }) {
        super::initial_check::check(&reader, applier.cluster(), config.request_timeout(), tls)?;
    }
    info!("current-rev" = reader.current_revision(), "kvstore restored");
    let files = &storage.dir;
    let origin =
        Origin::establish(files, &boot, loaded.beginning, &applier).map_err(|err| match err {
            origin::Error::Keys(err) => {
                StartFailure::Refused(apply::RestoreError::Store(err).into())
            }
            origin::Error::Backend(err) => err.into(),
            origin::Error::Disk(source) => {
                LaunchError::disk("access", &files.state_path(StateFile::Origin), source).into()
            }
        })?;
    announce::quota(config);
    let options = options::replica(config, resources, member_id, applier.leases(), clock);
    let wal_dir = files.wal_dir.clone();
    let replica = Replica::new(options, boot).map_err(|source| LaunchError::Boot {
        wal_dir: wal_dir.clone(),
        db: files.database_path(),
        source,
    })?;
    let replica = replica.with_identity_check(identity_check).with_missed_members(missed_members);
    let Writers { committer, log: writer, .. } = begin_writing(storage, &mut applier)?;
    resume_progress(shared, &mut applier);
    Ok(Restored { applier, hub, replica, committer, writer, wal_dir, peers, origin })
}

/// Makes the first changes to the files, and logs them.
fn begin_writing<D: Disk>(
    mut storage: Storage<D>,
    applier: &mut Applier,
) -> Result<Writers<D>, Refusal> {
    let dir = storage.dir.clone();
    storage.remove_orphans()?;
    add_checksums(applier.backend_at_start(), &mut storage.committer)?;
    let writers = storage.into_writers()?;
    for name in &writers.orphans {
        info!(path = %dir.snap_dir().join(name).display(), "removed orphaned temporary file");
    }
    if writers.is_repaired {
        warn!(path = %dir.wal_dir.display(), "repaired the torn tail of the log");
    }
    Ok(writers)
}

/// Continues the periodic tasks whose progress an earlier run has stored.
fn resume_progress(shared: &Shared<'_>, applier: &mut Applier) {
    let Shared { config, clock, .. } = *shared;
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
}
