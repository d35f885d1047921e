//! Waits for a database that another process has locked.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use replica::boot::Error;
use tracing::{info, warn};

/// The time between two attempts to lock the database, and how long they may take before that is
/// logged, as in etcd.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(50);
const SLOW_LOCK_THRESHOLD: Duration = Duration::from_secs(10);
/// How long an exiting process may hold the lock without a warning.
const LOCK_WARNING_THRESHOLD: Duration = Duration::from_secs(1);

/// Opens the database, and waits while another process has it locked, because that process may be
/// about to exit.
pub(super) fn wait<T>(
    db_path: &Path,
    mut open: impl FnMut() -> Result<T, Error>,
) -> Result<T, Error> {
    let started_at = Instant::now();
    let mut has_warned = false;
    let mut has_logged = false;
    loop {
        match open() {
            Err(Error::Backend(backend::Error::Bolt(bolt::Error::Locked(_)))) => {
                thread::sleep(LOCK_RETRY_INTERVAL)
            }
            other => return other,
        }
        if !has_warned && started_at.elapsed() > LOCK_WARNING_THRESHOLD {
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
