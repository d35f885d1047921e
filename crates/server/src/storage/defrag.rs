//! Defragments the backend: incrementally between commits, and at startup if that frees enough
//! space.

use std::time::Duration;

use backend::{Backend, Committed, Committer, DefragProgress};
use gotext::std_duration;
use platform::{Clock, Disk, OsClock};
use tracing::info;

use super::step_size::StepSize;

const STEP_BYTES_MIN: usize = 128 << 10;
/// Without a commit for this long, the member counts as idle: steps are as large as they can be,
/// and have no pauses.
const IDLE_TIME: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// When the last commit finished, and the typical commit latency.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommitTimes {
    last_end: Duration,
    typical_latency: Duration,
}

impl CommitTimes {
    /// Updates the times after a commit. The latency estimate falls immediately and rises
    /// gradually.
    pub(crate) fn after(previous: Option<Self>, started_at: Duration, end: Duration) -> Self {
        let latency = end - started_at;
        let typical_latency = match previous {
            Some(previous) => latency.min(previous.typical_latency + previous.typical_latency / 4),
            None => latency,
        };
        Self { last_end: end, typical_latency }
    }
}

/// A defragmentation in progress. Under write load, a step lasts as long as a commit, which clients
/// wait behind anyway, and is followed by an equally long pause.
#[derive(Debug)]
pub(crate) struct Defragmentation {
    pub(crate) started_at: Duration,
    /// When the next step is due.
    pub(crate) next_step_at: Duration,
    step_size: StepSize,
    log_progress_at: Duration,
    size_before: u64,
    in_use_before: u64,
}

impl Defragmentation {
    /// Logs etcd's message for the start of a defragmentation.
    pub(crate) fn start(old_db: &bolt::ReadTx, now: Duration) -> Self {
        info!(
            path = %old_db.path().display(),
            "current-db-size-bytes" = old_db.size(),
            "current-db-size" = gotext::size(old_db.size()),
            "current-db-size-in-use-bytes" = old_db.live_size(),
            "current-db-size-in-use" = gotext::size(old_db.live_size()),
            "defragmenting"
        );
        let bytes_max = knobs::DEFRAG_STEP_BYTES_MAX.get();
        Self {
            started_at: now,
            next_step_at: now,
            step_size: StepSize::new(STEP_BYTES_MIN.min(bytes_max)..=bytes_max),
            log_progress_at: now + PROGRESS_INTERVAL,
            size_before: old_db.size(),
            in_use_before: old_db.live_size(),
        }
    }

    /// Does the next step. The last one returns the new state of the file.
    ///
    /// # Errors
    /// If the disk fails; see [`Committer::defrag`].
    pub(crate) fn step<D: Disk>(
        &mut self,
        committer: &mut Committer<D>,
        commits: Option<CommitTimes>,
        clock: &impl Clock,
    ) -> Result<Option<Committed>, backend::Error> {
        let started_at = clock.monotonic();
        let recent_commits = commits.filter(|commits| started_at < commits.last_end + IDLE_TIME);
        let bytes = if recent_commits.is_some() {
            self.step_size.bytes()
        } else {
            knobs::DEFRAG_STEP_BYTES_MAX.get()
        };
        let progress = committer.defrag_step(bytes)?;
        let now = clock.monotonic();
        if let Some(commits) = recent_commits {
            self.step_size.adapt(now - started_at, commits.typical_latency);
            self.next_step_at = now + commits.typical_latency.min(now - started_at);
        }
        match progress {
            DefragProgress::Finished(committed) => {
                self.log_end(&committer.view(), now);
                return Ok(Some(committed));
            }
            DefragProgress::Copied(bytes) if now >= self.log_progress_at => {
                self.log_progress_at = now + PROGRESS_INTERVAL;
                info!(
                    copied = gotext::size(bytes),
                    "of-at-most" = gotext::size(committer.view().live_size()),
                    "still defragmenting"
                );
            }
            DefragProgress::Copied(_) => {}
        }
        Ok(None)
    }

    fn log_end(&self, after: &bolt::ReadTx, now: Duration) {
        let size_diff = |after: u64, before: u64| after.cast_signed() - before.cast_signed();
        info!(
            path = %after.path().display(),
            "current-db-size-bytes-diff" = size_diff(after.size(), self.size_before),
            "current-db-size-bytes" = after.size(),
            "current-db-size" = gotext::size(after.size()),
            "current-db-size-in-use-bytes-diff" = size_diff(after.live_size(), self.in_use_before),
            "current-db-size-in-use-bytes" = after.live_size(),
            "current-db-size-in-use" = gotext::size(after.live_size()),
            took = std_duration(now - self.started_at),
            "finished defragmenting directory"
        );
    }
}

/// Defragments the file if that frees at least `threshold` bytes; 0 means never.
///
/// # Errors
/// If the disk fails. The old file remains then.
pub(crate) fn at_start<D: Disk>(
    backend: &mut Backend,
    committer: &mut Committer<D>,
    threshold: u64,
) -> Result<(), backend::Error> {
    if threshold == 0 {
        return Ok(());
    }
    let size = backend.size();
    // The backend learns of free pages only with its first commit. Corruption is left to the checks
    // that follow.
    let file = committer.view();
    let free_pages = bolt::free_pages(&file).map_or(0, |pages| pages.len() as u64);
    let in_use = size.saturating_sub(free_pages * u64::from(file.page_size()));
    drop(file);
    if size.saturating_sub(in_use) < threshold {
        info!(
            "current-db-size-bytes" = size,
            "current-db-size" = gotext::size(size),
            "current-db-size-in-use-bytes" = in_use,
            "current-db-size-in-use" = gotext::size(in_use),
            "bootstrap-defrag-threshold-bytes" = threshold,
            "bootstrap-defrag-threshold" = gotext::size(threshold),
            "Skipping defragmentation"
        );
        return Ok(());
    }
    let clock = OsClock::new();
    let mut defragmentation = Defragmentation::start(&committer.view(), clock.monotonic());
    loop {
        if let Some(committed) = defragmentation.step(committer, None, &clock)? {
            backend.handle_committed(committed);
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use backend::Bucket;
    use bytes::Bytes;
    use platform::MemDisk;

    use super::*;

    #[test]
    fn a_file_is_rewritten_from_the_threshold_on() {
        let fill = |backend: &mut Backend, value: Option<&Bytes>| {
            for n in 0_u64..256 {
                match value {
                    Some(value) => backend.put(Bucket::Key, &n.to_be_bytes(), value.clone()),
                    None => backend.delete(Bucket::Key, &n.to_be_bytes()),
                }
            }
        };
        let disk = MemDisk::new();
        let (mut backend, mut committer) = open(&disk);
        fill(&mut backend, Some(&Bytes::from(vec![7; 4_000])));
        commit(&mut backend, &mut committer);
        fill(&mut backend, None);
        commit(&mut backend, &mut committer);
        backend.put(Bucket::Key, b"k", Bytes::from_static(b"v"));
        commit(&mut backend, &mut committer);
        let full = backend.size();
        let free = full - backend.live_size();
        assert!(free > 1_000_000, "{free} bytes are free");
        drop((backend, committer));
        let (mut backend, mut committer) = open(&disk);

        for (threshold, is_rewritten) in [(0, false), (free + 1, false), (free, true)] {
            at_start(&mut backend, &mut committer, threshold).expect("a rewrite");
            assert_eq!(backend.size() < full, is_rewritten, "{threshold}");
        }
        let value = backend.get(Bucket::Key, b"k").expect("a read");
        assert_eq!(value.as_deref(), Some(b"v".as_slice()));
    }

    fn open(disk: &MemDisk) -> (Backend, Committer<MemDisk>) {
        let path = Path::new("/db");
        Backend::open(disk.clone(), path, backend::Options::default()).expect("a backend")
    }

    fn commit(backend: &mut Backend, committer: &mut Committer<MemDisk>) {
        let batch = backend.freeze().expect("a batch");
        let committed_state = committer.commit(batch).expect("a commit");
        backend.handle_committed(committed_state);
    }
}
