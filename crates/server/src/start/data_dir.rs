//! Runs the steps of [`replica::boot`] with the member's settings, and logs them.

mod first_start;
pub(crate) mod lock;
mod restart;

use std::path::Path;
use std::time::Instant;

use backend::{AUTH_REVISION_KEY, Bucket};
use bytes::Bytes;
use gotext::std_duration;
use platform::Disk;
pub(crate) use replica::boot::Loaded;
use replica::boot::{self, FirstStart, ForceError, Inspection, Opened, Start, State};
use replica::data_dir::DataDir;
use tracing::{error, info, warn};
use transport::Tls;

use super::version_check;
use crate::storage::defrag;
use crate::{Config, LaunchError};

/// Opens the data directory, or creates it. The database may be opened through a disk of its own,
/// because another thread writes to it. With `reject_rejoin`, a member that has run and lost its
/// directory is rejected.
pub(crate) fn load<D: Disk>(
    disk: &D,
    backend_disk: &D,
    config: &Config,
    options: &boot::Options,
    reject_rejoin: bool,
    tls: &Tls,
    start_mode: &Start,
) -> Result<Loaded<D>, LaunchError> {
    let files = DataDir::new(disk.clone(), &config.data_dir(), config.wal_dir.as_deref());
    let db_path = files.database_path();
    let to_launch_error = |err| launch_error(err, &db_path);
    let started_at = Instant::now();
    let wal_lock = lock::wait(&db_path, || lock::try_lock(&files))?;
    boot::prepare(&files, start_mode).map_err(to_launch_error)?;
    drop(wal_lock);
    let choose_bootstrap = || match FirstStart::admitted(start_mode) {
        Some(bootstrap) => Ok(bootstrap),
        None => first_start::from_config(config, reject_rejoin, tls),
    };
    // DIFF(etcd): etcd creates the database before it contacts the other members, and leaves it if
    // they reject it or do not respond. k0s takes that file for proof that the member has joined,
    // and next starts it without the flags for joining.
    let has_database =
        disk.exists(&db_path).map_err(|err| LaunchError::data_dir("open", &db_path, err))?;
    let is_new = !has_database && !wal::exists(disk, &files.wal_dir)?;
    let early_bootstrap = if is_new { Some(choose_bootstrap()?) } else { None };
    let (mut opened, inspection, wal_lock) = lock::wait(&db_path, || {
        let opened = Opened::open(&files, backend_disk, options).map_err(to_launch_error)?;
        let wal_lock = wal::lock(disk, &files.wal_dir)?;
        check_database(&opened, &db_path, started_at)?;
        let inspection = opened.inspect().map_err(to_launch_error)?;
        remove_orphans(&opened, &db_path)?;
        Ok((opened, inspection, wal_lock))
    })?;
    prepare_database(&mut opened, config)?;
    // The WAL takes the locks itself when it is opened.
    drop(wal_lock);
    let state = match inspection {
        Some(inspection) => open_wal(&mut opened, inspection, config).map_err(to_launch_error)?,
        None => None,
    };
    if opened.is_repaired {
        warn!(path = %files.wal_dir.display(), "repaired the torn tail of the log");
    }
    if let Some(state) = state {
        return restart::resume(opened, state, start_mode, &db_path);
    }
    let bootstrap = match early_bootstrap {
        Some(bootstrap) => bootstrap,
        None => choose_bootstrap()?,
    };
    let was_interrupted = opened.logged_ids.is_some();
    let loaded = opened.begin(bootstrap, start_mode).map_err(to_launch_error)?;
    if was_interrupted {
        warn!(path = %files.wal_dir.display(), "resuming an interrupted first start");
    }
    info!(
        "local-member-id" = format!("{:x}", loaded.member_id),
        "cluster-id" = format!("{:x}", loaded.cluster.id()),
        "starting local member"
    );
    Ok(loaded)
}

fn check_database<D: Disk>(
    opened: &Opened<D>,
    db_path: &Path,
    started_at: Instant,
) -> Result<(), LaunchError> {
    let took = started_at.elapsed();
    let Opened { backend, discarded, .. } = opened;
    if let Some(err) = discarded {
        warn!(path = %db_path.display(), error = %err, "removing the database of an interrupted first start");
    }
    version_check::check_database(&backend.reader(), db_path)?;
    info!(path = %db_path.display(), took = std_duration(took), "opened backend db");
    info!(index = backend.consistent_index().index, "restore consistentIndex");
    Ok(())
}

/// Makes the first change, once the database is known to be this member's.
fn remove_orphans<D: Disk>(opened: &Opened<D>, db_path: &Path) -> Result<(), LaunchError> {
    let removed = opened.snapshotter.remove_orphans();
    opened.committer.check_in_place()?;
    for name in removed? {
        info!(path = %db_path.with_file_name(&name).display(), "removed orphaned temporary file");
    }
    Ok(())
}

fn prepare_database<D: Disk>(opened: &mut Opened<D>, config: &Config) -> Result<(), LaunchError> {
    let Opened { backend, committer, .. } = opened;
    defrag::at_start(backend, committer, config.bootstrap_defrag_threshold_bytes)?;
    if backend.reader().get(Bucket::Auth, AUTH_REVISION_KEY)?.is_none() {
        // etcd's auth store begins at revision 1 even while authentication is off.
        let first_revision = Bytes::copy_from_slice(&1_u64.to_be_bytes());
        backend.put(Bucket::Auth, AUTH_REVISION_KEY, first_revision);
    }
    Ok(())
}

fn open_wal<D: Disk>(
    opened: &mut Opened<D>,
    inspection: Inspection,
    config: &Config,
) -> Result<Option<State>, boot::Error> {
    if inspection.entries_to_replay() > 0 {
        warn!(
            "number-of-entries" = inspection.entries_to_replay(),
            advice = "unless this directory is a copy of a running member's, check that the disk honours fsync",
            "the database is older than the newest snapshot; replaying the WAL"
        );
    }
    // These are the options on which the stored records depend.
    let options = apply::Options {
        lease_ttl_min: lease::ttl_min(config.heartbeat_ms, config.election_ms),
        lease_checkpoint_persist: config.feature_gates.lease_checkpoint_persist,
        ..apply::Options::default()
    };
    opened.open_log(inspection, options)
}

/// Converts an error, and logs the line that etcd has for it.
fn launch_error(err: boot::Error, db_path: &Path) -> LaunchError {
    use boot::Error as E;
    if let E::Force(ForceError::CommitBeyondLog { commit, last }) = err {
        error!(
            "adjusted-commit-index" = commit,
            "last-wal-entry-index" = last,
            "adjusted commit index is ahead of the last WAL entry"
        );
    }
    match err {
        E::Folder { operation, path, source } => LaunchError::data_dir(operation, &path, source),
        E::Discard(source) => LaunchError::disk("remove", db_path, source),
        E::Log(err) => err.into(),
        E::Backend(err) => err.into(),
        E::State(err) => LaunchError::database(db_path, &err),
        E::Replay(err) => LaunchError::database(db_path, &err),
        E::DatabaseBehind { .. } => LaunchError::database(db_path, &err),
        E::Foreign(boot::Mismatch::Restored) => LaunchError::Log(format!(
            "{}: {err}. Move that WAL and the restored data directory away, and restore again with this member's --wal-dir",
            db_path.display()
        )),
        E::Foreign(_) => LaunchError::Log(format!(
            "{}: {err}. Check --data-dir and --wal-dir, or put this member's own member/snap/db back",
            db_path.display()
        )),
        E::DatabaseAhead { wal_dir, applied, last } => {
            let source = replica::BootError::LogBehindBackend { applied, last };
            LaunchError::Boot { wal_dir, db: db_path.to_owned(), source }
        }
        E::LostLog { .. } => {
            LaunchError::Log(format!("{err}. Check --wal-dir, and that its volume is mounted"))
        }
        E::OtherLog { ref wal_dir, .. } => LaunchError::Log(format!(
            "{err}. Start with the flags of that first start. Or, since this WAL has no data yet, move it away with `mv {0} {0}.old`, and start again",
            shell::path(wal_dir.components().as_path())
        )),
        E::Force(_) => LaunchError::Log(format!(
            "{err}. Start without --force-new-cluster, or force another voter"
        )),
        E::OtherId(..) => LaunchError::Join(err.to_string()),
        E::TooManyLearners => LaunchError::TooManyLearners,
    }
}
