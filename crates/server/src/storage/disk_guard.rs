//! With `--auto-free-retention`, keeps a member alive on a full disk. [`Reserve`] decides what to give up.
//!
//! The guard is a layer of the disks of the log and the database. A write that finds no room is made again after the reserve and old
//! segments are gone, and then waits for room, as on a disk that has stalled. Nothing of it was acknowledged, and no sync is repeated.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::sleep;
use std::time::Duration;

use apply::DiskSpace;
use parking_lot::Mutex;
use platform::{Call, Clock, Disk, Layer, OsClock, OsDisk};
use replica::Reserve;
use replica::heal::Files;
use tracing::warn;

/// The time between two attempts of a write.
const PAUSE: Duration = Duration::from_millis(50);
/// After so many failures a write counts as blocked. A defragmentation that has filled the disk gives up sooner.
const BLOCKED_FAILURES: u32 = 5;
/// How long the disk counts as blocked after a failure.
const BLOCKED_TIME: Duration = Duration::from_secs(1);

/// What apply, the disk thread and the commit thread share about the disks. It does nothing until it is turned on.
#[derive(Clone, Debug)]
pub(crate) struct DiskGuard(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    clock: OsClock,
    /// How long a write waits if the cluster can do without this member. Its clients go elsewhere only when it has ended.
    patience: Duration,
    state: Mutex<State>,
    /// The disk thread uses these for each append, and must not wait for a measurement.
    is_on: AtomicBool,
    is_log_short: AtomicBool,
    recorded: AtomicU64,
}

#[derive(Debug)]
struct State {
    reserve: Reserve<OsDisk>,
    blocked_until: Duration,
    is_dispensable: bool,
    is_stopping: bool,
}

impl DiskGuard {
    pub(crate) fn new(files: Files<OsDisk>, patience: Duration, clock: OsClock) -> Self {
        let state = State {
            reserve: Reserve::new(files, wal::SEGMENT_BYTES),
            blocked_until: Duration::ZERO,
            is_dispensable: false,
            is_stopping: false,
        };
        Self(Arc::new(Inner {
            clock,
            patience,
            state: Mutex::new(state),
            is_on: AtomicBool::new(false),
            is_log_short: AtomicBool::new(false),
            recorded: AtomicU64::new(0),
        }))
    }

    /// Follows the setting. Without it, the log needs the space of the reserve for its prepared segment.
    pub(crate) fn configure(&self, settings: &apply::Settings) {
        let is_on = settings.auto_free_retention.is_some();
        if !is_on && self.is_on() {
            self.0.state.lock().reserve.release();
        }
        self.0.is_on.store(is_on, Ordering::Relaxed);
    }

    pub(crate) fn is_on(&self) -> bool {
        self.0.is_on.load(Ordering::Relaxed)
    }

    /// Whether the last measurement calls for short segments.
    pub(crate) fn is_log_short(&self) -> bool {
        self.0.is_log_short.load(Ordering::Relaxed)
    }

    /// Takes [`wal::Wal::snapshot_index`].
    pub(crate) fn set_recorded(&self, index: u64) {
        self.0.recorded.store(index, Ordering::Relaxed);
    }

    /// Takes [`apply::Applier::is_dispensable`].
    pub(crate) fn set_dispensable(&self, is_dispensable: bool) {
        self.0.state.lock().is_dispensable = is_dispensable;
    }

    /// See [`Reserve::measure`]. `None` while the member stops, because the reserve must not come back then.
    pub(crate) fn measure(&self, wanted: u64) -> Option<DiskSpace> {
        let mut state = self.0.state.lock();
        if state.is_stopping {
            return None;
        }
        let now = self.0.clock.monotonic();
        let space = state.reserve.measure(now, wanted, self.0.recorded.load(Ordering::Relaxed));
        self.0.is_log_short.store(space.is_log_short(), Ordering::Relaxed);
        Some(DiskSpace { is_blocked: now < state.blocked_until, ..space })
    }

    /// Removes the reserve. From now on no write waits, or the member could not stop.
    pub(crate) fn stop(&self) {
        let mut state = self.0.state.lock();
        state.is_stopping = true;
        if self.is_on() {
            state.reserve.release();
        }
    }
}

impl Layer for DiskGuard {
    fn repeats(&self, path: &Path, call: Call<'_>, error: &io::Error, failures: u32) -> bool {
        if !self.is_on() || !platform::is_disk_full(error) {
            return false;
        }
        let mut state = self.0.state.lock();
        let now = self.0.clock.monotonic();
        let folder = path.parent().unwrap_or(path);
        if state.reserve.handle_full(now, folder, self.0.recorded.load(Ordering::Relaxed)) {
            drop(state);
            warn!(
                folder = %folder.display(),
                %error,
                "auto-free: a write has found the disk full, so this member has given up its reserve and the old files of its log"
            );
            return true;
        }
        let is_in_vain = state.is_dispensable && PAUSE * failures >= self.0.patience;
        if state.is_stopping || is_in_vain || is_optional(path, call) {
            return false;
        }
        if failures >= BLOCKED_FAILURES {
            state.blocked_until = now + BLOCKED_TIME;
        }
        drop(state);
        if failures == BLOCKED_FAILURES {
            warn!(
                folder = %folder.display(),
                %error,
                "auto-free: the disk is full, and a write waits for room; enlarge the disk, or delete other files from it"
            );
        }
        sleep(PAUSE);
        true
    }
}

/// Whether the member goes on if a call fails: the log does without a reservation, and a defragmentation gives up. The copy that has
/// become the database is still known by its former name.
fn is_optional(path: &Path, call: Call<'_>) -> bool {
    let name = path.file_name().unwrap_or_default().as_encoded_bytes();
    let is_named = || matches!(call, Call::Open(_)) || OsDisk.exists(path).unwrap_or(false);
    matches!(call, Call::Preallocate(_)) || (name.starts_with(b"db.tmp.") && is_named())
}
