//! Loads and saves the [`IndexCache`], limits the time for saving, and logs the outcome.

use std::io;
use std::sync::mpsc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use apply::Applier;
use backend::Committer;
use bolt::FreePages;
use cluster::Cluster;
use datadir::boot::Start;
use datadir::index_cache::{Error, IndexCache};
use datadir::{DataDir, StateFile};
use gotext::std_duration;
use mvcc::SavedIndex;
use platform::{Disk, OsDisk, fs};
use tracing::{info, warn};

use crate::shared::spawn::start_thread;

/// Saving is abandoned this long after the shutdown began. Docker waits for ten seconds.
const SAVE_TIMEOUT: Duration = Duration::from_secs(8);
/// How much longer the shutdown waits for the removal of the partial file.
const CLEANUP_TIMEOUT: Duration = Duration::from_millis(500);

/// A database after its last commit.
pub(crate) struct ClosedDatabase {
    free_pages: Option<FreePages>,
    /// The committer, whose lock keeps the next process from reading a partial cache.
    _lock: Box<dyn Send>,
}

impl ClosedDatabase {
    pub(crate) fn new<D: Disk>(committer: Committer<D>) -> Self {
        Self { free_pages: committer.free_pages(), _lock: Box::new(committer) }
    }
}

/// Returns `None` if startup must scan the database.
pub(crate) fn load<D: Disk>(
    files: &DataDir<OsDisk>,
    start_mode: &Start,
    cluster: &Cluster,
    committer: &mut Committer<D>,
) -> Option<SavedIndex> {
    const SCANNING: &str = "scanning the database to build the key index";
    let started_at = Instant::now();
    let result = modified(files).map_err(Error::from).and_then(|modified| {
        IndexCache::load(files, start_mode, cluster, &committer.view(), modified)
    });
    let path = files.state_path(StateFile::IndexCache);
    let path = path.display();
    match result {
        Ok(cache) => {
            info!(%path, took = std_duration(started_at.elapsed()), "loaded the index cache");
            return Some(cache.install(committer));
        }
        Err(Error::Disk(error)) => {
            warn!(%path, %error, "failed to load the index cache; {SCANNING}")
        }
        Err(reason) => info!(%reason, "{SCANNING}"),
    }
    None
}

/// Saves the cache on a thread of its own, so that a stalled disk cannot block the shutdown, which
/// began at `stopping_since`.
pub(crate) fn save(
    files: DataDir<OsDisk>,
    applier: Applier,
    mut database: ClosedDatabase,
    stopping_since: Instant,
) {
    const CONSEQUENCE: &str = "the next startup scans the database";
    let started_at = Instant::now();
    let deadline = stopping_since + SAVE_TIMEOUT;
    let path = files.state_path(StateFile::IndexCache);
    let path = path.display();
    let free_pages = database.free_pages.take();
    let (done, outcome) = mpsc::channel();
    // If the thread cannot be started, the channel is closed.
    let _ = start_thread("index-cache", move || {
        let is_late = || Instant::now() >= deadline;
        let result = modified(&files).map_err(Error::from).and_then(|modified| {
            IndexCache::save(&files, &applier, free_pages.as_ref(), modified, is_late)
        });
        drop(applier);
        let _ = done.send(result);
    });
    let timeout = deadline.saturating_duration_since(started_at) + CLEANUP_TIMEOUT;
    let result = outcome.recv_timeout(timeout);
    match result.unwrap_or_else(|error| Err(io::Error::other(error).into())) {
        Ok(()) => info!(%path, took = std_duration(started_at.elapsed()), "saved the index cache"),
        Err(Error::Disk(error)) => {
            warn!(%path, %error, "failed to save the index cache; {CONSEQUENCE}");
        }
        Err(reason) => info!(%reason, "skipped the index cache; {CONSEQUENCE}"),
    }
}

/// The modification time of the database, in nanoseconds.
fn modified(files: &DataDir<OsDisk>) -> io::Result<u64> {
    let time = fs::metadata(files.database_path())?.modified()?;
    Ok(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as u64)
}
