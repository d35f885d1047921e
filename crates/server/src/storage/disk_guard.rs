//! Keeps a member that [watches its disks](Applier::watches_disks) alive when they are full.
//! [`Ballast`] makes the decisions.
//!
//! The guard wraps the disks of the WAL and the backend. A write that fails for lack of space is
//! retried after the ballast file and old WAL segments are deleted. It then blocks until there is
//! space, as on a stalled disk. None of it was acknowledged, and no fsync is retried.
//!
//! Any other member only deletes the segments beyond `--max-wals` before it gives up. They may be
//! [retained](replica::Retention) on a volume whose limit does not show as free space.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::sleep;
use std::time::Duration;

use apply::{Applier, DiskSpace};
use datadir::{Ballast, DataDir, DiskFullAction};
use parking_lot::Mutex;
use platform::{Call, Clock, Layer, OsClock, OsDisk};
use tracing::warn;

/// The retry interval of a write.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// The number of failures after which a blocked write is logged.
const FAILURES_BEFORE_WARNING: u32 = 5;
/// How long deleted files may take to free their space.
const RELEASE_TIME: Duration = Duration::from_secs(1);
/// How long the disk counts as full after a write attempt.
const FULL_STATE_DURATION: Duration = Duration::from_secs(1);

/// What apply, the disk thread and the commit thread share about the disks.
#[derive(Clone, Debug)]
pub(crate) struct DiskGuard(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    clock: OsClock,
    wal_dir: PathBuf,
    max_wals: usize,
    space_reserve: Mutex<Ballast<OsDisk>>,
    full_until: Mutex<Duration>,
    /// When a write last purged segments. The lock makes such writes take turns.
    purged_at: Mutex<Option<Duration>>,
    /// The disk thread uses these for each append, and must not wait for a measurement.
    is_enabled: AtomicBool,
    short_segments: AtomicBool,
    purge_limit: AtomicU64,
    /// Whether auto-free was on when the member last watched its disks.
    has_auto_free: AtomicBool,
}

impl DiskGuard {
    pub(crate) fn new(
        files: DataDir<OsDisk>,
        max_wals: usize,
        request_timeout: Duration,
        clock: OsClock,
    ) -> Self {
        Self(Arc::new(Inner {
            clock,
            wal_dir: files.wal_dir.clone(),
            max_wals,
            space_reserve: Mutex::new(Ballast::new(files, wal::SEGMENT_BYTES, request_timeout)),
            full_until: Mutex::default(),
            purged_at: Mutex::default(),
            is_enabled: AtomicBool::new(false),
            short_segments: AtomicBool::new(false),
            purge_limit: AtomicU64::new(0),
            has_auto_free: AtomicBool::new(false),
        }))
    }

    /// Follows [`Applier::watches_disks`]. After that ends, the guard stays on, because the disk
    /// may have no space for a preallocated segment. No write waits beyond the request timeout
    /// then, since no alarm would follow.
    pub(crate) fn configure(&self, applier: &Applier) {
        if applier.watches_disks() {
            let has_auto_free = applier.settings().auto_free_retention.is_some();
            self.0.has_auto_free.store(has_auto_free, Ordering::Relaxed);
            self.0.is_enabled.store(true, Ordering::Relaxed);
        } else if self.is_enabled() {
            self.0.short_segments.store(false, Ordering::Relaxed);
            self.set_dispensable(true);
        }
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.0.is_enabled.load(Ordering::Relaxed)
    }

    /// Whether the last measurement calls for short segments.
    pub(crate) fn needs_short_segments(&self) -> bool {
        self.0.short_segments.load(Ordering::Relaxed)
    }

    /// Whether a write waits for space.
    pub(crate) fn is_full(&self) -> bool {
        self.0.clock.monotonic() < *self.0.full_until.lock()
    }

    /// Records [`wal::Wal::purge_limit`].
    pub(crate) fn set_purge_limit(&self, index: u64) {
        self.0.purge_limit.store(index, Ordering::Relaxed);
    }

    /// Sets whether a blocked write may time out. See [`Ballast::set_dispensable`].
    pub(crate) fn set_dispensable(&self, is_dispensable: bool) {
        self.0.space_reserve.lock().set_dispensable(is_dispensable);
    }

    /// See [`Ballast::measure`].
    pub(crate) fn measure(&self, needed_bytes: u64) -> DiskSpace {
        let purge_limit = self.0.purge_limit.load(Ordering::Relaxed);
        let space = self.0.space_reserve.lock().measure(
            self.0.clock.monotonic(),
            needed_bytes,
            purge_limit,
        );
        self.0.short_segments.store(space.is_log_short(), Ordering::Relaxed);
        space
    }

    /// See [`Ballast::stop`].
    pub(crate) fn stop(&self) {
        self.0.space_reserve.lock().stop();
    }

    /// Removes the segments beyond `--max-wals`. Returns whether a write that has found the disk
    /// full may succeed now, because this call or a recent one has removed some.
    pub(crate) fn purge_excess(&self) -> bool {
        let Inner { wal_dir, max_wals, .. } = &*self.0;
        if *max_wals == 0 {
            return false;
        }
        let mut purged_at = self.0.purged_at.lock();
        // The locks do not protect what a restart needs once the WAL is closed.
        let purge_limit = self.0.purge_limit.load(Ordering::Relaxed);
        let purged =
            wal::purge_while(&OsDisk, wal_dir, *max_wals, |indexes, _| indexes.end < purge_limit);
        let now = self.0.clock.monotonic();
        if purged.is_ok_and(|names| !names.is_empty()) {
            *purged_at = Some(now);
            warn!(
                folder = %wal_dir.display(),
                "a write has found the disk full, so this member has purged its WAL early"
            );
        }
        purged_at.is_some_and(|at| now < at + RELEASE_TIME)
    }
}

impl Layer for DiskGuard {
    fn repeats(&self, path: &Path, call: Call<'_>, error: &io::Error, failures: u32) -> bool {
        if !platform::is_disk_full(error) {
            return false;
        }
        if !self.is_enabled() {
            let may_succeed = self.purge_excess();
            if may_succeed {
                sleep(RETRY_INTERVAL);
            }
            return may_succeed;
        }
        let now = self.0.clock.monotonic();
        let purge_limit = self.0.purge_limit.load(Ordering::Relaxed);
        let waited = RETRY_INTERVAL * failures;
        let action = self.0.space_reserve.lock().handle_full(now, path, call, waited, purge_limit);
        let dir = path.parent().unwrap_or(path).display();
        let prefix = if self.0.has_auto_free.load(Ordering::Relaxed) { "auto-free: " } else { "" };
        match action {
            DiskFullAction::Fail => return false,
            DiskFullAction::Repeat => warn!(
                folder = %dir,
                %error,
                "{prefix}a write has found the disk full, so this member has given up its reserve and the old files of its log"
            ),
            DiskFullAction::Wait => {
                if failures == FAILURES_BEFORE_WARNING {
                    warn!(
                        folder = %dir,
                        %error,
                        "{prefix}the disk is full, and a write waits for room; enlarge the disk, or delete other files from it"
                    );
                }
                if failures >= FAILURES_BEFORE_WARNING {
                    *self.0.full_until.lock() = now + FULL_STATE_DURATION;
                }
                sleep(RETRY_INTERVAL);
            }
        }
        true
    }
}
