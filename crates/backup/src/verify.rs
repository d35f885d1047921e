//! Reads everything in a store, and reports what is missing, corrupted or inconsistent.

mod digest_file;
mod restored;

use std::path::Path;

use tracing::warn;

use crate::revisions::check_segments;
use crate::{Base, Error, Result, Store, Timeline, TimelineId, base, local_db};
use digest_file::DigestFile;
pub use restored::{Restored, verify_restore};

/// The outcome of [`verify`].
#[derive(Debug, Default)]
pub struct Verified {
    /// The problems in addition to [`Timeline::problems`].
    pub problems: Vec<Error>,
    /// The bases of which only the checksums were checked, because no private key matches them.
    pub undecrypted_bases: u64,
    /// The same for segments.
    pub undecrypted_segments: u64,
}

/// Checks the checksums and revisions of a timeline's objects, and the pages and records of its
/// bases. Compares each base with the segments, and with the hash that the cluster had.
///
/// # Errors
/// If the store or the local disk fails, so that the state of the backup is unknown.
pub async fn verify(store: &Store, timeline: &Timeline, work_dir: &Path) -> Result<Verified> {
    let mut verified = Verified::default();
    let mut digest_file = DigestFile::new(work_dir)?;
    let mut undecrypted_segments = 0;
    let checking = check_segments(store, timeline, |segment| {
        undecrypted_segments += u64::from(segment.is_none());
        segment.map_or(Ok(()), |segment| digest_file.append(&segment.revisions))
    });
    verified.problems = Box::pin(checking).await?;
    verified.undecrypted_segments = undecrypted_segments;
    let id = timeline.id;
    for base in &timeline.bases {
        let checked = if store.encryption().can_read(&base.recipients) {
            Box::pin(verify_base(store, id, base, &mut digest_file, work_dir)).await
        } else {
            verified.undecrypted_bases += 1;
            base::check(store, id, base).await
        };
        match checked {
            Err(Error::Missing(_)) if was_pruned(store, id, base).await? => {}
            Err(error) if error.is_loss() || matches!(error, Error::Inconsistent(_)) => {
                verified.problems.push(error)
            }
            Ok(()) if base.is_disputed => {
                verified.problems.push(inconsistency_error(
                    id,
                    base,
                    "was contradicted by members when it was taken",
                ));
            }
            Ok(()) if timeline.is_rejected(base) => {
                verified.problems.push(inconsistency_error(
                    id,
                    base,
                    "has failed an earlier verification",
                ));
            }
            checked => checked?,
        }
    }
    Ok(verified)
}

/// Whether a prune has removed a base since it was listed.
async fn was_pruned(store: &Store, id: TimelineId, base: &Base) -> Result<bool> {
    let current = Timeline::load(store, id).await?;
    Ok(current.problems.is_empty() && !current.bases.contains(base))
}

async fn verify_base(
    store: &Store,
    id: TimelineId,
    base: &Base,
    digest_file: &mut DigestFile,
    work_dir: &Path,
) -> Result {
    let file = base::scratch_file(work_dir)?;
    base::download(store, id, base, &file).await?;
    let invalid = |error| match error {
        Error::File(_) => error,
        error => Error::InvalidBase {
            timeline: id,
            revision: base.mark.revision,
            reason: error.to_string(),
        },
    };
    let database = local_db::open_checked(&file).map_err(invalid)?;
    let first_mismatch =
        digest_file.first_mismatch(&database, base.mark.revision).map_err(invalid)?;
    let hash = match &base.hash {
        Some(hash) => hash.open(store).await?,
        None => None,
    };
    let matches = hash.map_or(Ok(None), |hash| hash.matches(&database, work_dir))?;
    let problem = match (first_mismatch, matches) {
        (Some(revision), Some(true)) if hash.is_some_and(|hash| hash.members > 1) => {
            let problem = format!(
                "has the cluster's hash, but the segment with revision {revision} has other changes"
            );
            return Err(inconsistency_error(id, base, &problem));
        }
        (Some(revision), _) => {
            format!("and the segments have different changes in revision {revision}")
        }
        (None, Some(false)) => "does not have the hash that the cluster had".to_owned(),
        (None, _) => return Ok(()),
    };
    if let Err(error) = base::reject(store, id, base.mark, &problem).await {
        warn!(%error, "cannot mark a base as wrong; a prune or a restore may rely on it");
    }
    Err(inconsistency_error(id, base, &problem))
}

fn inconsistency_error(id: TimelineId, base: &Base, problem: &str) -> Error {
    Error::Inconsistent(format!("the base at revision {} of {id} {problem}", base.mark.revision))
}
