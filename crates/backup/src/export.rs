//! Writes a restore point as a snapshot file, as `etcdctl snapshot save` would: the database,
//! followed by its SHA-256. Restoring it needs neither the store nor quorate.

use std::io::{self, Read, Seek, Write};
use std::path::Path;

use aws_lc_rs::digest::{Context, SHA256};
use platform::PartialFile;

use crate::local_db::scratch_file;
use crate::progress::Progress;
use crate::verify::restore_in;
use crate::{Error, Nanos, RestoreReport, Result, Store, Target, local_db};

const CHUNK_BYTES: u64 = 1 << 20;

/// The outcome of [`export`].
#[derive(Debug)]
pub struct ExportReport {
    /// The time of the base that was used.
    pub base_time: Nanos,
    /// The storage version of the database; empty for etcd before 3.6.
    pub storage_version: String,
}

/// Writes the snapshot of a target to `path`. That file appears only when it is complete and
/// durable, so the future can be dropped at any time.
///
/// # Errors
/// If the target cannot be restored, fails the checks of [`rebuild`](crate::rebuild()), or a file
/// cannot be written.
pub async fn export(
    store: &Store,
    target: &Target<'_>,
    work_dir: &Path,
    path: &Path,
    skip_hash_check: bool,
) -> Result<ExportReport> {
    let write_error = |error: io::Error| {
        Error::Rejected(format!(
            "cannot write {path:?}: {}. Its directory must exist, and have room for the database",
            gotext::os_error(&error)
        ))
    };
    let partial = PartialFile::create(path).map_err(write_error)?;
    let mut file = scratch_file(work_dir)?;
    let RestoreReport { base_time, storage_version, .. } =
        Box::pin(restore_in(store, target, &file, work_dir, skip_hash_check)).await?;
    let database = local_db::open(&file)?;

    file.rewind()?;
    let mut output = partial.file();
    let mut hasher = Context::new(&SHA256);
    let mut progress = Progress::new("writing the snapshot", database.size());
    let mut chunk = Vec::new();
    // The file has unused space after the database.
    let mut remaining = database.size();
    while remaining > 0 {
        chunk.resize(remaining.min(CHUNK_BYTES) as usize, 0);
        file.read_exact(&mut chunk)?;
        hasher.update(&chunk);
        output.write_all(&chunk).map_err(write_error)?;
        remaining -= chunk.len() as u64;
        progress.advance(chunk.len());
        tokio::task::yield_now().await;
    }
    output.write_all(hasher.finish().as_ref()).map_err(write_error)?;
    output.sync_all().map_err(write_error)?;
    partial.rename().map_err(write_error)?;
    Ok(ExportReport { base_time, storage_version })
}
