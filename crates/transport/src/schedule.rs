//! Timer coalescing: aligns the periodic work of all streams and probes, so that one wake-up of the
//! thread serves them all.

use std::time::Duration;

use tokio::time::Instant;

/// tokio keeps distant timers in slots of this many milliseconds. It wakes at the beginning of a
/// slot, and again for each timer that is due later in the slot.
const SLOT_MILLIS: u128 = 64;
/// The shortest period whose points are moved to the beginning of a slot.
const SLOTTED_MILLIS_MIN: u128 = 16 * SLOT_MILLIS;

/// Evenly spaced points in time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AlignedSchedule {
    origin: Instant,
    period_millis: u128,
}

impl AlignedSchedule {
    /// `origin` should be the time just before the runtime was built, because tokio counts its
    /// slots from there.
    pub(crate) fn new(origin: Instant, period: Duration) -> Self {
        Self { origin, period_millis: period.as_millis().clamp(1, u32::MAX.into()) }
    }

    /// The first point after `time`.
    pub(crate) fn after(self, time: Instant) -> Instant {
        let step = if self.period_millis < SLOTTED_MILLIS_MIN { 1 } else { SLOT_MILLIS };
        let elapsed = time.duration_since(self.origin).as_millis();
        let next_step = (elapsed / step + 1) * step;
        let point = next_step.next_multiple_of(self.period_millis) / step * step;
        self.origin + Duration::from_millis(u64::try_from(point).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn timers_that_start_at_different_times_end_at_the_same_points() {
        let origin = Instant::now();
        let points = |period| {
            let schedule = AlignedSchedule::new(origin, Duration::from_millis(period));
            let times = (0..3 * period).map(|at| origin + Duration::from_millis(at));
            let points = times.map(|time| {
                assert!(schedule.after(time) > time);
                (schedule.after(time) - origin).as_millis()
            });
            Vec::from_iter(points.collect::<BTreeSet<_>>())
        };
        assert_eq!(points(100), [100, 200, 300]);
        assert_eq!(points(1666), [1664, 3328, 4992, 6656]);
        assert_eq!(points(4000), [3968, 8000, 11968, 16000]);
    }
}
