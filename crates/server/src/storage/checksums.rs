//! Adds checksums to a database that has none, such as etcd's, and logs the progress.

use std::time::{Duration, Instant};

use backend::{Backend, Committer};
use gotext::std_duration;
use platform::{Disk, Throttle};
use tracing::{info, warn};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Adds checksums unless the database has them. A member calls this before it reads the keys: at
/// startup, and after a snapshot.
pub(crate) fn add_checksums<D: Disk>(
    backend: &mut Backend,
    committer: &mut Committer<D>,
) -> Result<(), backend::Error> {
    let file = committer.view();
    if file.has_checksums() {
        return Ok(());
    }
    let path = file.path().display();
    let size = file.size();
    let started_at = Instant::now();
    let mut throttle = Throttle::starting_at(started_at, PROGRESS_INTERVAL);
    committer.add_checksums(backend, |bytes| {
        if throttle.is_due(Instant::now()) {
            info!(%path, "read-bytes" = bytes, "size-bytes" = size, "sealing the database");
        }
    })?;
    if !committer.view().has_checksums() {
        let advice = "make room on this disk, and restart the member";
        warn!(%path, advice, "the disk is too full to seal the database, so damage in it goes unnoticed");
    } else if backend.consistent_index().index > 0 {
        info!(%path, "size-bytes" = size, took = std_duration(started_at.elapsed()), "sealed the database");
    }
    Ok(())
}
