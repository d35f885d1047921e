//! The clean shutdown that saves the index cache, and the startup that compares it with a scan.

use std::time::Duration;

use apply::Input;
use cluster::Cluster;
use datadir::DataDir;
use datadir::boot::Start;
use datadir::index_cache::IndexCache;
use platform::Disk;

use super::boot::files_on;
use super::{CommitInput, Exit, Process, Stage, disk_error};
use crate::observer::Observer;

/// The simulated disk has no modification times, so the commit alone must identify a stale cache.
const MODIFIED: u64 = 0;

impl Process {
    /// Commits all that is applied, and saves the index cache. The process must not run afterwards.
    ///
    /// # Errors
    /// If a commit fails.
    pub fn stop(&mut self, now: Duration, observer: &mut Observer) -> Result<(), Exit> {
        while self.has_work(Stage::Disk) {
            self.run_writer(Stage::Disk, self.disk_queue.len(), now, observer)?;
        }
        if !self.disk_queue.is_empty() || !self.unsaved_snapshots.is_empty() {
            // The WAL waits for disk space until the supervisor kills the process.
            return Ok(());
        }
        let mut output = apply::Output::default();
        self.applier.handle(Input::Stop, now, &mut output);
        self.submit_to_commit(&mut output);
        loop {
            self.commit_inputs.extend(self.applier.close().map(CommitInput::Commit));
            if !self.applier.is_committing() {
                break;
            }
            match self.inputs.pop_front() {
                Some(committed @ Input::Committed(_)) => {
                    self.applier.handle(committed, now, &mut output);
                    self.submit_to_commit(&mut output);
                }
                Some(_) => {}
                None if self.has_work(Stage::Commit) => {
                    self.run_writer(Stage::Commit, 1, now, observer)?;
                }
                // The commit waits for disk space until the supervisor kills the process.
                None => return Ok(()),
            }
        }
        let files = files_on(self.disk.clone());
        let free_pages = self.committer.free_pages();
        // The server only logs the error.
        let _ = IndexCache::save(&files, &self.applier, free_pages.as_ref(), MODIFIED, || false);
        Ok(())
    }
}

/// Returns the cache if startup accepts it. It must then equal the result of a scan.
pub(super) fn load<D: Disk>(
    files: &DataDir<D>,
    start: &Start,
    cluster: &Cluster,
    database: &backend::Reader,
) -> Result<Option<IndexCache>, Exit> {
    let Ok(cache) = IndexCache::load(files, start, cluster, &database.snapshot(), MODIFIED) else {
        return Ok(None);
    };
    match cache.equals_scan(database).map_err(disk_error)? {
        true => Ok(Some(cache)),
        false => Err(Exit::Panic("the index cache differs from a scan".to_owned())),
    }
}
