//! Waits until no other process uses the data directory.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use datadir::survey::{Cause, Refusal};
use tracing::{info, warn};

use crate::start::failure::StartFailure;

/// The time between two attempts to lock the database, and how long they may take before that is
/// logged, as in etcd.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(50);
const SLOW_LOCK_THRESHOLD: Duration = Duration::from_secs(10);
/// How long an exiting process may hold the lock without a warning.
const LOCK_WARNING_THRESHOLD: Duration = Duration::from_secs(1);
/// How often in a row the WAL alone may be locked. That happens briefly while a process exits, or
/// etcd replaces its database. If it lasts, two members have the same `--wal-dir`.
const WAL_RETRIES_MAX: u32 = 40;

/// Repeats `open` while another process has a lock, because that process may be about to exit. No
/// lock is held in between, since a running etcd must get its database back.
pub(crate) fn wait<T>(
    db_path: &Path,
    mut open: impl FnMut() -> Result<T, StartFailure>,
) -> Result<T, StartFailure> {
    let started_at = Instant::now();
    let mut has_warned = false;
    let mut has_logged = false;
    let mut wal_retries = 0;
    loop {
        match open() {
            Err(StartFailure::Refused(Refusal::InUse(Cause::Database(_)))) => {
                wal_retries = 0;
            }
            Err(StartFailure::Refused(Refusal::InUse(_))) if wal_retries < WAL_RETRIES_MAX => {
                wal_retries += 1;
            }
            other => return other,
        }
        thread::sleep(LOCK_RETRY_INTERVAL);
        if !has_warned && wal_retries == 0 && started_at.elapsed() > LOCK_WARNING_THRESHOLD {
            warn!(
                path = %db_path.display(),
                advice = format!("stop that process, which `fuser {}` shows, or give this member its own --data-dir", shell::path(db_path)),
                "another process uses the data directory; waiting until it ends"
            );
            has_warned = true;
        }
        if !has_logged && started_at.elapsed() > SLOW_LOCK_THRESHOLD {
            let took = format!("{:?}", started_at.elapsed());
            let message = "db file is flocked by another process, or taking too long";
            info!(path = %db_path.display(), took, "{message}");
            has_logged = true;
        }
    }
}
