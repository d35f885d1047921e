//! Replaces a running member's database by the one that came with a leader's snapshot.

use backend::{Backend, Committer};
use platform::Disk;
use wal::snap::Snapshotter;

/// The result of [`install_database`].
#[derive(Debug)]
pub struct Installed {
    /// The new database.
    pub backend: Backend,
    /// Why the databases of earlier snapshots are still on disk, if they are.
    pub removal_error: Option<wal::Error>,
}

/// Why a database was not installed. The process must stop.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    /// Its file cannot be found.
    #[error(transparent)]
    Missing(wal::Error),
    /// It is corrupted, or the disk has failed.
    #[error(transparent)]
    Backend(#[from] backend::Error),
}

/// Installs the database of the snapshot at `index`, and removes those of earlier snapshots. A
/// member that keeps receiving snapshots takes none of its own, which would otherwise remove them.
///
/// # Errors
/// See [`InstallError`].
pub fn install_database<D: Disk>(
    committer: &mut Committer<D>,
    snapshotter: &Snapshotter<D>,
    index: u64,
    options: backend::Options,
) -> Result<Installed, InstallError> {
    let path = snapshotter.db_path(index).map_err(InstallError::Missing)?;
    let backend = committer.install(&path, options)?;
    Ok(Installed { backend, removal_error: snapshotter.release_dbs(index).err() })
}
