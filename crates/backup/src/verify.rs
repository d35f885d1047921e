//! Reads everything in a store, and reports what is missing, corrupted or inconsistent.

mod digest_file;
mod restored;

use std::path::Path;

use tracing::warn;

use crate::revisions::check_segments;
use crate::{
    BaseSnapshot, Error, RestorePoint, Result, Store, Timeline, TimelineId, base_snapshot,
    is_newer, local_db,
};
use digest_file::DigestFile;
pub(crate) use restored::restore_in;
pub use restored::{RestoreReport, verify_restore};

/// The outcome of [`verify`].
#[derive(Debug, Default)]
pub struct VerifyReport {
    /// The problems in addition to [`Timeline::problems`].
    pub problems: Vec<Error>,
    /// The bases of which only the checksums were checked, because no private key matches them.
    pub undecrypted_bases: u64,
    /// The same for segments.
    pub undecrypted_segments: u64,
    /// The bases of a newer release, which this one cannot restore, with their storage versions.
    pub newer_bases: Vec<(RestorePoint, String)>,
}

/// Checks the checksums and revisions of a timeline's objects, and the pages and records of its
/// bases. Compares each base with the segments, and with the hash that the cluster had.
///
/// # Errors
/// If the store or the local disk fails, so that the state of the backup is unknown.
pub async fn verify(store: &Store, timeline: &Timeline, work_dir: &Path) -> Result<VerifyReport> {
    let mut verified = VerifyReport::default();
    let mut digest_file = DigestFile::new(work_dir)?;
    let mut undecrypted_segments = 0;
    let segment_check = check_segments(store, timeline, |segment| {
        undecrypted_segments += u64::from(segment.is_none());
        match segment {
            Some(segment) => digest_file.append(&segment.revisions),
            None => Ok(()),
        }
    });
    verified.problems = Box::pin(segment_check).await?;
    verified.undecrypted_segments = undecrypted_segments;
    let id = timeline.id;
    for base_snapshot in &timeline.base_snapshots {
        let result = if store.encryption().can_read(&base_snapshot.recipients) {
            Box::pin(verify_base(store, id, base_snapshot, &mut digest_file, work_dir)).await
        } else {
            verified.undecrypted_bases += 1;
            let checked = base_snapshot::check(store, id, base_snapshot).await;
            checked.map(|()| base_snapshot.storage_version.clone())
        };
        let result = result.map(|storage_version| {
            if is_newer(&storage_version) {
                verified.newer_bases.push((base_snapshot.restore_point, storage_version));
            }
        });
        match result {
            Err(Error::Missing(_)) if was_pruned(store, id, base_snapshot).await? => {}
            Err(error) if error.is_loss() || matches!(error, Error::Inconsistent(_)) => {
                verified.problems.push(error)
            }
            Ok(()) if base_snapshot.has_hash_mismatch => {
                verified.problems.push(inconsistency_error(
                    id,
                    base_snapshot,
                    "was contradicted by members when it was taken",
                ));
            }
            Ok(()) if timeline.is_rejected(base_snapshot) => {
                verified.problems.push(inconsistency_error(
                    id,
                    base_snapshot,
                    "has failed an earlier verification",
                ));
            }
            result => result?,
        }
    }
    Ok(verified)
}

/// Whether a prune has removed a base since it was listed.
async fn was_pruned(store: &Store, id: TimelineId, base_snapshot: &BaseSnapshot) -> Result<bool> {
    let current = Timeline::load(store, id).await?;
    Ok(current.problems.is_empty() && !current.base_snapshots.contains(base_snapshot))
}

/// Returns the storage version of the base.
async fn verify_base(
    store: &Store,
    id: TimelineId,
    base_snapshot: &BaseSnapshot,
    digest_file: &mut DigestFile,
    work_dir: &Path,
) -> Result<String> {
    let file = local_db::scratch_file(work_dir)?;
    base_snapshot::download(store, id, base_snapshot, &file).await?;
    let invalid = |error| match error {
        Error::File(_) => error,
        error => Error::InvalidBase {
            timeline: id,
            revision: base_snapshot.restore_point.revision,
            reason: error.to_string(),
        },
    };
    let database = local_db::open_checked(&file).map_err(invalid)?;
    let first_mismatch = digest_file
        .first_mismatch(&database, base_snapshot.restore_point.revision)
        .map_err(invalid)?;
    let hash = match &base_snapshot.hash {
        Some(hash) => hash.open(store).await?,
        None => None,
    };
    let matches = match hash {
        Some(hash) => hash.matches(&database, work_dir)?,
        None => None,
    };
    let problem = match (first_mismatch, matches) {
        (Some(revision), Some(true)) if hash.is_some_and(|hash| hash.member_count > 1) => {
            let problem = format!(
                "has the cluster's hash, but the segment with revision {revision} has other changes"
            );
            return Err(inconsistency_error(id, base_snapshot, &problem));
        }
        (Some(revision), _) => {
            format!("and the segments have different changes in revision {revision}")
        }
        (None, Some(false)) => "does not have the hash that the cluster had".to_owned(),
        (None, _) => return Ok(local_db::storage_version(&database)),
    };
    if let Err(error) =
        base_snapshot::reject(store, id, base_snapshot.restore_point, &problem).await
    {
        warn!(%error, "cannot mark a base as wrong; a prune or a restore may rely on it");
    }
    Err(inconsistency_error(id, base_snapshot, &problem))
}

fn inconsistency_error(id: TimelineId, base_snapshot: &BaseSnapshot, problem: &str) -> Error {
    Error::Inconsistent(format!(
        "the base at revision {} of {id} {problem}",
        base_snapshot.restore_point.revision
    ))
}
