//! Takes the steps of [`replica::boot`] with the member's settings, and logs them.

mod first_start;
mod lock;
mod restart;

use std::path::Path;
use std::time::Instant;

use backend::{AUTH_REVISION_KEY, Bucket};
use bytes::Bytes;
use gotext::std_duration;
use platform::Disk;
pub(crate) use replica::boot::Loaded;
use replica::boot::{self, Beginning, ForceError, Opened};
use replica::heal::{Files, Start};
use tracing::{error, info, warn};
use transport::Tls;

use super::version_check;
use crate::config::options;
use crate::storage::defrag;
use crate::{Config, LaunchError};

/// Opens the data directory, or creates it. The database may be opened through a disk of its own, because another
/// thread writes to it.
pub(crate) fn load<D: Disk>(
    disk: &D,
    backend_disk: &D,
    config: &Config,
    is_standby: bool,
    tls: &Tls,
    start: &Start,
) -> Result<Loaded<D>, LaunchError> {
    let member_dir = config.data_dir().join("member");
    let files = Files { disk: disk.clone(), member_dir, wal_dir: config.wal_dir() };
    let db = files.database_path();
    let failed = |err| launch_error(err, &db);
    boot::prepare(&files, start).map_err(failed)?;
    let find_beginning = || match Beginning::admitted(start) {
        Some(beginning) => Ok(beginning),
        None => first_start::by_flags(config, is_standby, tls),
    };
    // DIFF(etcd): etcd creates the database before it asks the other members, and leaves it if they refuse or do not answer. k0s takes
    // that file for proof that the member has joined, and next starts it without the flags for joining.
    let has_database = disk.exists(&db).map_err(|err| LaunchError::data_dir("open", &db, err))?;
    let is_new = !has_database && !wal::exists(disk, &files.wal_dir)?;
    let found = if is_new { Some(find_beginning()?) } else { None };
    let mut opened = open_database(&files, backend_disk, config)?;
    let state = opened.read_log().map_err(failed)?;
    if opened.is_repaired {
        warn!(path = %files.wal_dir.display(), "repaired the torn tail of the log");
    }
    if let Some(state) = state {
        return restart::resume(opened, state, start, &db);
    }
    let beginning = found.map_or_else(find_beginning, Ok)?;
    let is_repeated = opened.logged_ids.is_some();
    let loaded = opened.begin(beginning, start).map_err(failed)?;
    if is_repeated {
        warn!(path = %files.wal_dir.display(), "resuming an interrupted first start");
    }
    info!(
        "local-member-id" = format!("{:x}", loaded.member_id),
        "cluster-id" = format!("{:x}", loaded.cluster.id()),
        "starting local member"
    );
    Ok(loaded)
}

fn open_database<D: Disk>(
    files: &Files<D>,
    disk: &D,
    config: &Config,
) -> Result<Opened<D>, LaunchError> {
    let db = files.database_path();
    let options = boot::Options {
        backend: options::backend(config),
        log: wal::Options { unsafe_no_fsync: config.unsafe_no_fsync, ..wal::Options::default() },
        max_learners: config.max_learners,
    };
    let begun = Instant::now();
    let opened = lock::wait(&db, || Opened::open(files, disk, &options));
    let mut opened = opened.map_err(|err| launch_error(err, &db))?;
    let took = begun.elapsed();
    let Opened { backend, committer, snapshotter, discarded, .. } = &mut opened;
    if let Some(err) = discarded {
        warn!(path = %db.display(), error = %err, "removing the database of an interrupted first start");
    }
    version_check::check_database(&backend.reader(), &db)?;
    for name in snapshotter.remove_orphans()? {
        info!(path = %db.with_file_name(&name).display(), "removed orphaned temporary file");
    }
    info!(path = %db.display(), took = std_duration(took), "opened backend db");
    info!(index = backend.consistent_index().index, "restore consistentIndex");
    defrag::at_start(backend, committer, config.bootstrap_defrag_threshold_bytes)?;
    if backend.reader().get(Bucket::Auth, AUTH_REVISION_KEY)?.is_none() {
        // etcd's auth store begins at revision 1 even while authentication is off.
        let first = Bytes::copy_from_slice(&1_u64.to_be_bytes());
        backend.put(Bucket::Auth, AUTH_REVISION_KEY, first);
    }
    Ok(opened)
}

/// Converts an error, and logs the line that etcd has for it.
fn launch_error(err: boot::Error, db: &Path) -> LaunchError {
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
        E::Discard(source) => LaunchError::disk("remove", db, source),
        E::Log(err) => err.into(),
        E::Backend(err) => err.into(),
        E::State(err) => LaunchError::database(db, &err),
        E::NoDatabase(_) => LaunchError::Database(format!("{}: {err}", db.display())),
        E::LostLog { .. } | E::OtherLog { .. } | E::Force(_) => LaunchError::Log(err.to_string()),
        E::OtherId(..) => LaunchError::Join(err.to_string()),
        E::TooManyLearners => LaunchError::TooManyLearners,
    }
}
