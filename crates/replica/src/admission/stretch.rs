//! Stretches the window over the time for which writes only wait for the network and the disks.
//!
//! A window that is worth [`WINDOW_TIME`] of a member's work would leave the member idle over a longer link. So it grows with the
//! *delay*, which is the time from a write's hand-over until its result, less the time for which apply has worked meanwhile.
//!
//! Writes also wait for each other, on a thin link or at a busy disk. A larger window would only make that queue longer, and no
//! other client could overtake in it. So only a write that was sent within the plain window can raise the delay, and the window
//! holds no more than the member has been seen to carry in [`DELAYS_QUEUED`] delays.

use std::time::Duration;

use super::window::WINDOW_TIME;
use super::{Member, Time};

/// The delay is the shortest of a period of at least this length, so that a short stall does not raise it.
const PERIOD: Duration = Duration::from_secs(1);
/// How many delays a write may take in a stretched window. It often takes two without a queue, because it must wait for the sync
/// that is running.
const DELAYS_QUEUED: u32 = 4;
/// A delay is trusted for this time and for [`DELAYS_TRUSTED`] delays. Then the window is plain until it has been measured again.
const TRUSTED: Duration = Duration::from_secs(10);
const DELAYS_TRUSTED: u32 = 32;
/// A window takes at most this part of the memory for writes, and at most [`WINDOWS_MAX`] plain windows.
const MEMORY_PARTS: u64 = 4;
const WINDOWS_MAX: u64 = 32;

/// The measurements of one thread.
#[derive(Debug)]
pub(super) struct Stretch<T> {
    probe: Option<Probe<T>>,
    path: Option<Path<T>>,
    /// When the last result has come.
    heard_at: Option<T>,
    /// When the first write after that result was handed over.
    unanswered_since: Option<T>,
}

/// The write that is being timed.
#[derive(Debug)]
struct Probe<T> {
    id: u64,
    sent: T,
    /// [`Member::apply_time`] at that time.
    apply_time: Duration,
    /// The part of the window that it and the writes before it have taken.
    load: u64,
}

/// What the probes have shown.
#[derive(Debug)]
struct Path<T> {
    delay: Duration,
    /// The shortest delay of the present period, and when that period ends.
    period: (Duration, T),
    /// When a probe within the plain window has last come back.
    measured_at: T,
    /// The size that the window may have.
    size: u64,
}

impl<T> Default for Stretch<T> {
    fn default() -> Self {
        Self { probe: None, path: None, heard_at: None, unanswered_since: None }
    }
}

impl<T: Time> Stretch<T> {
    /// The size of the window, which is at least [`Member::window`].
    pub(super) fn size(&self, member: &impl Member, now: T) -> u64 {
        let waited = self.unanswered_since.map_or(Duration::ZERO, |since| now - since);
        if waited >= member.request_timeout() {
            // More writes would only pile up before a member that has stalled.
            return member.window();
        }
        let path = self.path.as_ref();
        let trusted = path.filter(|it| now < it.measured_at + TRUSTED + it.delay * DELAYS_TRUSTED);
        // Without recent results, the wait for the first one shows that the delay is at least so long.
        let is_silent =
            self.heard_at.is_none_or(|at| now >= at + PERIOD) && member.unapplied() == 0;
        let by_silence = if is_silent { worth(waited, member) } else { 0 };
        by_silence.max(trusted.map_or(0, |it| it.size)).max(member.window())
    }

    /// Whether the next write that is handed over should be timed.
    #[inline]
    pub(super) fn wants_probe(&self) -> bool {
        self.probe.is_none()
    }

    /// Begins to time a write, with which `load` of the window is in use.
    #[inline]
    pub(super) fn begin_probe(&mut self, id: u64, load: u64, member: &impl Member, now: T) {
        self.probe = Some(Probe { id, sent: now, apply_time: member.apply_time(), load });
    }

    /// Notes that writes are handed over.
    #[inline]
    pub(super) fn on_sent(&mut self, now: T) {
        self.unanswered_since.get_or_insert(now);
    }

    /// Stops timing a write whose result will come late or never.
    #[inline]
    pub(super) fn forget(&mut self, id: u64) {
        self.probe.take_if(|probe| probe.id == id);
    }

    /// Notes that a write is applied.
    #[inline]
    pub(super) fn on_result(&mut self, id: u64, member: &impl Member, now: T) {
        self.heard_at = Some(now);
        self.unanswered_since = None;
        if let Some(probe) = self.probe.take_if(|probe| probe.id == id) {
            let applying = member.apply_time().saturating_sub(probe.apply_time);
            self.measure((now - probe.sent).saturating_sub(applying), probe.load, member, now);
        }
    }

    /// Takes the time that a probe has waited.
    fn measure(&mut self, waited: Duration, load: u64, member: &impl Member, now: T) {
        let plain = member.window();
        if load <= plain {
            self.measure_delay(waited, load > plain / 2, now);
        }
        let Some(path) = &mut self.path else { return };
        path.delay = path.delay.min(waited);
        let size = if path.delay <= WINDOW_TIME { plain } else { worth(path.delay, member) };
        // A light load says nothing about how much the member carries.
        if size <= plain || load <= plain / 2 {
            path.size = size;
            return;
        }
        let carried = scale(load, path.delay * DELAYS_QUEUED, waited);
        path.size = size.min(if load <= plain { carried.max(path.size) } else { carried });
    }

    fn measure_delay(&mut self, waited: Duration, is_loaded: bool, now: T) {
        let period = (waited, now + PERIOD);
        let path =
            self.path.get_or_insert(Path { delay: waited, period, measured_at: now, size: 0 });
        let (shortest, end) = path.period;
        path.measured_at = now;
        if now < end {
            path.period.0 = shortest.min(waited);
        } else {
            let found = if now < end + PERIOD { shortest } else { waited };
            // This window and those of other threads and members explain a wait of this length.
            let is_queue = is_loaded && found <= path.delay.max(WINDOW_TIME) * (DELAYS_QUEUED + 1);
            path.delay = if is_queue { path.delay.min(found) } else { found };
            path.period = period;
        }
    }
}

/// The size of a window that keeps a member at work for this time, as far as its memory allows.
fn worth(delay: Duration, member: &impl Member) -> u64 {
    let max = (member.memory_max() as u64 / MEMORY_PARTS).min(member.window() * WINDOWS_MAX);
    scale(member.window(), delay, WINDOW_TIME).min(max)
}

/// Returns `size` times `time` divided by `unit`, which is a microsecond or more.
fn scale(size: u64, time: Duration, unit: Duration) -> u64 {
    size.saturating_mul(time.as_micros() as u64) / unit.as_micros() as u64
}
