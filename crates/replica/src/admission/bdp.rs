//! Sizes the admission window by the bandwidth-delay product (BDP), much as BBR sizes a congestion
//! window.
//!
//! The minimum window holds [`WINDOW_TIME`] of work at a member's nominal bandwidth, so a longer
//! delay would leave the member idle. The *delay* is the time from proposing a write to its result,
//! minus the time spent in apply meanwhile. It is sampled with one probe write at a time, and
//! passed through a windowed minimum filter.
//!
//! Samples also include queueing delay, on a low-bandwidth link or at a busy disk. A larger window
//! would only lengthen that queue (bufferbloat), in which no other client can get ahead. So only a
//! probe sent within the minimum window can raise the estimate, and the window is capped at the
//! measured delivery rate times [`WINDOW_GAIN`] delays.

use std::time::Duration;

use super::window::WINDOW_TIME;
use super::{Member, Time};

/// The minimum filter spans at least this period, so that a short stall does not raise the
/// estimate.
const FILTER_PERIOD: Duration = Duration::from_secs(1);
/// The cap on the window, in multiples of delivery rate times delay. Even without queueing a write
/// often takes two delays, because it waits for the fsync in progress.
const WINDOW_GAIN: u32 = 4;
/// An estimate expires after this time plus [`ESTIMATE_TTL_DELAYS`] delays. The window then falls
/// back to its minimum until the delay is measured again.
const ESTIMATE_TTL: Duration = Duration::from_secs(10);
const ESTIMATE_TTL_DELAYS: u32 = 32;
/// The window is at most the write memory limit divided by this, and at most [`WINDOWS_MAX`]
/// minimum windows.
const MEMORY_DIVISOR: u64 = 4;
const WINDOWS_MAX: u64 = 32;

/// The BDP estimator of one thread.
#[derive(Debug)]
pub(super) struct WindowScaler<T> {
    probe: Option<Probe<T>>,
    estimate: Option<Estimate<T>>,
    /// When the last result arrived.
    last_result_at: Option<T>,
    /// When the first write after that result was proposed.
    waiting_since: Option<T>,
}

/// The write that is being timed.
#[derive(Debug)]
struct Probe<T> {
    id: u64,
    sent_at: T,
    /// [`Member::apply_time`] at that time.
    apply_time: Duration,
    /// The cost in flight when it was sent, including its own.
    in_flight: u64,
}

/// The estimated delay, and the resulting window.
#[derive(Debug)]
struct Estimate<T> {
    delay: Duration,
    /// The minimum sample of the current filter period.
    period_min: Duration,
    period_end: T,
    /// When a probe sent within the minimum window last completed.
    measured_at: T,
    /// The target window size.
    size: u64,
}

impl<T> Default for WindowScaler<T> {
    fn default() -> Self {
        Self { probe: None, estimate: None, last_result_at: None, waiting_since: None }
    }
}

impl<T: Time> WindowScaler<T> {
    /// The size of the window, which is at least [`Member::window`].
    pub(super) fn size(&self, member: &impl Member, now: T) -> u64 {
        let waited = self.waiting_since.map_or(Duration::ZERO, |since| now - since);
        if waited >= member.request_timeout() {
            // More writes would only pile up before a member that has stalled.
            return member.window();
        }
        let estimate = self.estimate.as_ref();
        let fresh = estimate.filter(|estimate| {
            now < estimate.measured_at + ESTIMATE_TTL + estimate.delay * ESTIMATE_TTL_DELAYS
        });
        // At startup or after an idle period, the wait for the first result is a lower bound on the
        // delay.
        let is_startup = self.last_result_at.is_none_or(|at| now >= at + FILTER_PERIOD)
            && member.unapplied() == 0;
        let startup_window = if is_startup { bandwidth_delay_product(waited, member) } else { 0 };
        startup_window.max(fresh.map_or(0, |estimate| estimate.size)).max(member.window())
    }

    /// Whether the next write that is proposed should be timed.
    #[inline]
    pub(super) fn wants_probe(&self) -> bool {
        self.probe.is_none()
    }

    /// Starts timing a write. `in_flight` includes its cost.
    #[inline]
    pub(super) fn start_probe(&mut self, id: u64, in_flight: u64, member: &impl Member, now: T) {
        self.probe = Some(Probe { id, sent_at: now, apply_time: member.apply_time(), in_flight });
    }

    /// Records that writes were proposed.
    #[inline]
    pub(super) fn on_sent(&mut self, now: T) {
        self.waiting_since.get_or_insert(now);
    }

    /// Stops timing a write whose result will come late or never.
    #[inline]
    pub(super) fn forget(&mut self, id: u64) {
        self.probe.take_if(|probe| probe.id == id);
    }

    /// Records that a write is applied.
    #[inline]
    pub(super) fn on_result(&mut self, id: u64, member: &impl Member, now: T) {
        self.last_result_at = Some(now);
        self.waiting_since = None;
        if let Some(probe) = self.probe.take_if(|probe| probe.id == id) {
            let time_in_apply = member.apply_time().saturating_sub(probe.apply_time);
            self.measure(
                (now - probe.sent_at).saturating_sub(time_in_apply),
                probe.in_flight,
                member,
                now,
            );
        }
    }

    /// Updates the estimate with a probe's delay sample.
    fn measure(&mut self, delay_sample: Duration, in_flight: u64, member: &impl Member, now: T) {
        let min_window = member.window();
        if in_flight <= min_window {
            self.measure_delay(delay_sample, in_flight > min_window / 2, now);
        }
        let Some(estimate) = &mut self.estimate else { return };
        estimate.delay = estimate.delay.min(delay_sample);
        let size = if estimate.delay <= WINDOW_TIME {
            min_window
        } else {
            bandwidth_delay_product(estimate.delay, member)
        };
        // An application-limited sample says nothing about the delivery rate.
        if size <= min_window || in_flight <= min_window / 2 {
            estimate.size = size;
            return;
        }
        let delivery_limit = scale_by_ratio(in_flight, estimate.delay * WINDOW_GAIN, delay_sample);
        estimate.size = size.min(if in_flight <= min_window {
            delivery_limit.max(estimate.size)
        } else {
            delivery_limit
        });
    }

    fn measure_delay(&mut self, delay_sample: Duration, is_loaded: bool, now: T) {
        let period_end = now + FILTER_PERIOD;
        let estimate = self.estimate.get_or_insert(Estimate {
            delay: delay_sample,
            period_min: delay_sample,
            period_end,
            measured_at: now,
            size: 0,
        });
        let period_min = estimate.period_min;
        let end = estimate.period_end;
        estimate.measured_at = now;
        if now < end {
            estimate.period_min = period_min.min(delay_sample);
        } else {
            let sample = if now < end + FILTER_PERIOD { period_min } else { delay_sample };
            // A sample this short may be queueing delay, caused by this window and those of other
            // threads and members.
            let is_queueing_delay =
                is_loaded && sample <= estimate.delay.max(WINDOW_TIME) * (WINDOW_GAIN + 1);
            estimate.delay = if is_queueing_delay { estimate.delay.min(sample) } else { sample };
            estimate.period_min = delay_sample;
            estimate.period_end = period_end;
        }
    }
}

/// The member's nominal bandwidth times `delay`, capped by its memory limit and by [`WINDOWS_MAX`].
fn bandwidth_delay_product(delay: Duration, member: &impl Member) -> u64 {
    let max = (member.memory_max() as u64 / MEMORY_DIVISOR).min(member.window() * WINDOWS_MAX);
    scale_by_ratio(member.window(), delay, WINDOW_TIME).min(max)
}

/// Returns `size` times `time` divided by `unit`, which is a microsecond or more.
fn scale_by_ratio(size: u64, time: Duration, unit: Duration) -> u64 {
    size.saturating_mul(time.as_micros() as u64) / unit.as_micros() as u64
}
