//! Measures free disk space for `--auto-free-retention`, and deletes expendable files when it runs
//! low.
//!
//! The *ballast file* is an empty file with the size of a WAL segment. It replaces the WAL's
//! preallocated segment ([`wal::Wal::defer_next`]), because any thread may remove it. Released
//! segments are deleted first, and the ballast file last.
//!
//! Some limits, such as a volume quota, are hidden until an allocation fails. The size of the
//! member's files at that moment is then taken as the limit, until a larger allocation succeeds.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use apply::DiskSpace;
use known_bugs::known_bug;
use platform::{Call, Disk, File, Open};

use crate::{DataDir, FILE_MODE};

/// The free space if nothing limits it, or if it cannot be determined.
const UNLIMITED_BYTES: u64 = u64::MAX;

/// etcd ignores this name in the WAL's directory.
const BALLAST_FILE: &str = "reserve.tmp";
/// How long deleted files may take to free their space. Failed allocations say nothing about the
/// limit meanwhile.
const RELEASE_TIME: Duration = Duration::from_secs(1);
/// The delay between a failed allocation and the next attempt.
const ALLOC_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// A hidden limit is probed in steps of the segment size divided by this.
const PROBE_STEPS: u64 = 8;
/// A write that has waited for this long counts as blocked. A defragmentation that has filled the
/// disk gives up sooner.
const BLOCKED_AFTER: Duration = Duration::from_millis(250);
/// How long the disk counts as blocked after such a write has failed.
const BLOCKED_FOR: Duration = Duration::from_secs(1);

/// How to handle a file operation that failed because the disk is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFullAction {
    /// Files were deleted, so retry at once.
    Repeat,
    /// Retry after a pause, as if the disk had stalled.
    Wait,
    /// Its caller gets the error.
    Fail,
}

/// A member's expendable files. A failure to measure or remove one changes no data, and is ignored.
#[derive(Debug)]
pub struct Ballast<D> {
    files: DataDir<D>,
    segment_bytes: u64,
    /// The maximum total size of the member's files under a hidden limit.
    hidden_limit: Option<u64>,
    alloc_failed_at: Option<Duration>,
    blocked_until: Duration,
    /// How long a write waits if the cluster can do without this member. Its clients switch
    /// endpoints only when it has exited.
    request_timeout: Duration,
    is_dispensable: bool,
    /// When a write has last waited while the cluster needed this member.
    last_needed_for_quorum_at: Option<Duration>,
    is_stopping: bool,
}

impl<D: Disk> Ballast<D> {
    /// Starts managing a member's files, and removes a ballast file left by a crash.
    pub fn new(files: DataDir<D>, segment_bytes: u64, request_timeout: Duration) -> Self {
        let reserve = Self {
            files,
            segment_bytes,
            hidden_limit: None,
            alloc_failed_at: None,
            blocked_until: Duration::ZERO,
            request_timeout,
            is_dispensable: false,
            last_needed_for_quorum_at: None,
            is_stopping: false,
        };
        reserve.release();
        reserve
    }

    /// Takes [`apply::Applier::is_dispensable`].
    pub fn set_dispensable(&mut self, is_dispensable: bool) {
        self.is_dispensable = is_dispensable;
    }

    /// Removes the ballast file permanently. From now on no write waits, or the member could not
    /// stop.
    pub fn stop(&mut self) {
        self.is_stopping = true;
        self.release();
    }

    /// Releases or reserves space as needed, and then measures the disks. `wanted_bytes` is
    /// [`apply::Applier::wanted_disk_bytes`], and `purge_limit` is [`wal::Wal::purge_limit`].
    pub fn measure(&mut self, now: Duration, wanted_bytes: u64, purge_limit: u64) -> DiskSpace {
        let mut space = self.disk_space();
        let target_free = wanted_bytes + space.log_needed();
        // The WAL's prepared segment stays until the first write after the setting is turned on.
        if !self.is_stopping
            && !wal::PREPARED_NAMES
                .into_iter()
                .chain([BALLAST_FILE])
                .any(|name| self.has_file(name))
            && self.is_last_failure_older(now, ALLOC_RETRY_INTERVAL)
            && self.reported_free(&self.files.wal_dir) >= target_free
        {
            self.allocate_ballast(now, space.log_free);
            space = self.disk_space();
        }
        while space.log_free < target_free && self.purge_oldest_segment(purge_limit) {
            space = self.disk_space();
        }
        if space.log_free < wanted_bytes + self.segment_bytes && self.release() {
            space = self.disk_space();
        }
        DiskSpace { is_blocked: now < self.blocked_until, ..space }
    }

    /// Handles a file operation that failed on a full disk, and has `waited` so far.
    pub fn handle_full(
        &mut self,
        now: Duration,
        path: &Path,
        call: Call<'_>,
        waited: Duration,
        purge_limit: u64,
    ) -> DiskFullAction {
        let mut has_hidden_limit =
            self.reported_free(path.parent().unwrap_or(path)) >= 2 * self.segment_bytes;
        if known_bug!("volume-limit-unnoticed") {
            has_hidden_limit = false;
        }
        if has_hidden_limit && self.is_last_failure_older(now, RELEASE_TIME) {
            self.alloc_failed_at = Some(now);
            self.hidden_limit = Some(self.used_bytes());
        }
        // The copy would use up the ballast file, too. A commit that then waits for space blocks
        // the thread that could remove the copy.
        if self.is_defrag_file(path, call) {
            return DiskFullAction::Fail;
        }
        // A new segment would take the whole ballast file, and the WAL can do without
        // preallocation.
        let is_preallocation = matches!(call, Call::Preallocate(_));
        let mut has_freed = !is_preallocation && self.release();
        while self.purge_oldest_segment(purge_limit) {
            has_freed = true;
        }
        if has_freed {
            return DiskFullAction::Repeat;
        }
        if !self.is_dispensable {
            self.last_needed_for_quorum_at = Some(now);
        }
        // When all disks were full, space does not return to all at the same instant. The last one
        // gets the whole timeout, too.
        let is_timed_out = waited >= self.request_timeout
            && self.last_needed_for_quorum_at.is_none_or(|at| now >= at + self.request_timeout);
        if self.is_stopping || is_timed_out || is_preallocation {
            return DiskFullAction::Fail;
        }
        if waited >= BLOCKED_AFTER {
            self.blocked_until = now + BLOCKED_FOR;
        }
        DiskFullAction::Wait
    }

    /// Whether a call is for the new file of a defragmentation. One that has become the database is
    /// still known by its former name.
    fn is_defrag_file(&self, path: &Path, call: Call<'_>) -> bool {
        path.file_name().unwrap_or_default().as_encoded_bytes().starts_with(b"db.tmp.")
            && (matches!(call, Call::Open(_)) || self.files.disk.exists(path).unwrap_or(false))
    }

    /// Removes the ballast file. Returns whether there was one.
    pub fn release(&self) -> bool {
        self.files.disk.remove(&self.ballast_path()).is_ok()
    }

    /// Allocates the ballast file. Under a hidden limit, twice its size must be free; that also
    /// clears the limit, until the next failed allocation.
    fn allocate_ballast(&mut self, now: Duration, free: u64) {
        let segment = self.segment_bytes;
        let alloc_bytes = if self.hidden_limit.is_some() { 2 * segment } else { segment };
        let allocated = self.create_ballast().and_then(|file| {
            file.preallocate(alloc_bytes)?;
            file.set_len(segment)
        });
        let Err(error) = allocated else {
            self.hidden_limit = None;
            return;
        };
        self.release();
        self.alloc_failed_at = Some(now);
        // The search fills the volume for a moment, so it waits until the estimate would stop
        // writes.
        if platform::is_disk_full(&error) && (self.hidden_limit.is_none() || free < segment) {
            if let Ok(file) = self.create_ballast() {
                let sizes = (1..2 * PROBE_STEPS).map(|step| step * segment / PROBE_STEPS);
                let max_size = sizes.take_while(|size| file.preallocate(*size).is_ok()).last();
                // A failed preallocation may keep some of the space.
                let _ = file.set_len(max_size.unwrap_or(0));
            }
            self.hidden_limit = Some(self.used_bytes());
            if known_bug!("volume-limit-unnoticed") {
                self.hidden_limit = None;
            }
            self.release();
        }
    }

    fn disk_space(&mut self) -> DiskSpace {
        let reported = self.reported_free(&self.files.wal_dir);
        // The system's own figure is good enough when it is low, and only it shows when another
        // process frees space.
        if reported < 2 * self.segment_bytes {
            self.hidden_limit = None;
        }
        let free_under_limit = self
            .hidden_limit
            .map_or(UNLIMITED_BYTES, |limit| limit.saturating_sub(self.used_bytes()));
        let names = self.files.disk.list(&self.files.wal_dir).unwrap_or_default();
        DiskSpace {
            free: self.reported_free(&self.files.snap_dir()).min(free_under_limit),
            log_free: reported.min(free_under_limit),
            log_bytes: self.bytes_in(&self.files.wal_dir),
            segments: names.iter().filter(|name| name.ends_with(".wal")).count(),
            segment_bytes: self.segment_bytes,
            has_hidden_limit: self.hidden_limit.is_some(),
            is_blocked: false,
        }
    }

    /// Removes the oldest segment if it is not needed, whatever `--max-wals` says.
    fn purge_oldest_segment(&self, purge_limit: u64) -> bool {
        if known_bug!("released-wal-not-purged") {
            return false;
        }
        wal::purge_oldest(&self.files.disk, &self.files.wal_dir, purge_limit).unwrap_or(false)
    }

    fn has_file(&self, name: &str) -> bool {
        self.files.disk.exists(&self.files.wal_dir.join(name)).unwrap_or(true)
    }

    fn is_last_failure_older(&self, now: Duration, age: Duration) -> bool {
        self.alloc_failed_at.is_none_or(|at| now >= at + age)
    }

    fn reported_free(&self, dir: &Path) -> u64 {
        self.files.disk.free_bytes(dir).unwrap_or(UNLIMITED_BYTES)
    }

    fn used_bytes(&self) -> u64 {
        self.bytes_in(&self.files.wal_dir) + self.bytes_in(&self.files.snap_dir())
    }

    /// The bytes of the segments, the databases and their temporary files in a directory. Other
    /// files are small, or not the member's.
    fn bytes_in(&self, dir: &Path) -> u64 {
        let disk = &self.files.disk;
        let names = disk.list(dir).unwrap_or_default();
        let is_member_file = |name: &&String| {
            name.starts_with("tmp")
                || name.split('.').any(|part| matches!(part, "wal" | "db" | "tmp"))
        };
        let len = |name: &String| disk.open(&dir.join(name), Open::Read).ok()?.len().ok();
        names.iter().filter(is_member_file).filter_map(len).sum()
    }

    fn create_ballast(&self) -> io::Result<D::File> {
        self.files.disk.open(&self.ballast_path(), Open::Truncate(FILE_MODE))
    }

    fn ballast_path(&self) -> PathBuf {
        self.files.wal_dir.join(BALLAST_FILE)
    }
}
