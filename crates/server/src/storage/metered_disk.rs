//! A disk that measures how long its writes and fsyncs take. The storage crates have no clock, and
//! operators look at these times first.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use platform::{Call, Clock, Layer, Layered};

/// A disk that measures its writes and fsyncs. Clones share the sums.
pub(crate) type MeteredDisk<D, C> = Layered<D, Metered<C>>;

/// The layer that measures the calls to a disk.
#[derive(Clone, Debug)]
pub(crate) struct Metered<C> {
    clock: C,
    totals: Arc<Totals>,
}

/// The nanoseconds that were spent since the disk was created.
#[derive(Debug, Default)]
struct Totals {
    writes: AtomicU64,
    syncs: AtomicU64,
}

/// Reads the time that was spent since the last reading. Each thread that writes has a disk of its
/// own.
#[derive(Debug)]
pub(crate) struct Meter {
    totals: Arc<Totals>,
    last_reading: IoTime,
}

/// Time spent in system calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct IoTime {
    pub(crate) writes: Duration,
    pub(crate) syncs: Duration,
}

impl<C: Clock> Metered<C> {
    pub(crate) fn new(clock: C) -> Self {
        Self { clock, totals: Arc::default() }
    }

    /// Creates a meter that counts from now on.
    pub(crate) fn meter(&self) -> Meter {
        let mut meter = Meter { totals: Arc::clone(&self.totals), last_reading: IoTime::default() };
        meter.take();
        meter
    }
}

impl Meter {
    /// The time that was spent since the last call.
    pub(crate) fn take(&mut self) -> IoTime {
        let load = |sum: &AtomicU64| Duration::from_nanos(sum.load(Ordering::Relaxed));
        let current_reading =
            IoTime { writes: load(&self.totals.writes), syncs: load(&self.totals.syncs) };
        let last_reading = std::mem::replace(&mut self.last_reading, current_reading);
        IoTime {
            writes: current_reading.writes - last_reading.writes,
            syncs: current_reading.syncs - last_reading.syncs,
        }
    }
}

impl<C: Clock> Layer for Metered<C> {
    fn around<T>(
        &self,
        _: &Path,
        call: Call<'_>,
        operation: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        let sum = match call {
            Call::WriteAllAt { .. } => &self.totals.writes,
            Call::SyncData | Call::SyncAll | Call::SyncDir => &self.totals.syncs,
            _ => return operation(),
        };
        let started_at = self.clock.monotonic();
        let result = operation();
        let took = self.clock.monotonic().saturating_sub(started_at);
        sum.fetch_add(u64::try_from(took.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
        result
    }
}
