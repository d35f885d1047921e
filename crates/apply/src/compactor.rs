//! Automatic compaction, by age or by number of revisions, as in etcd's compactor.

use std::time::Duration;

use crate::space::RevisionTimes;

/// How old revisions are compacted automatically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoCompaction {
    /// Keeps the revisions written within this time.
    Periodic(Duration),
    /// Keeps this many revisions.
    Revision(i64),
}

/// How often compaction by number of revisions checks whether there is something to compact.
const REVISION_CHECK: Duration = Duration::from_secs(5 * 60);

/// The longest interval between compactions by age, even if the period is longer.
const PERIOD_MAX: Duration = Duration::from_secs(60 * 60);

/// The number of revision samples taken in each compaction interval.
const SAMPLES_PER_INTERVAL: u32 = 10;

/// Decides when to compact, and to which revision. The leader then proposes the compaction.
#[derive(Debug)]
pub(crate) struct Compactor {
    mode: Option<AutoCompaction>,
    times: RevisionTimes,
    compact_at: Duration,
    last: i64,
}

impl Compactor {
    pub(crate) fn new(mode: Option<AutoCompaction>) -> Self {
        Self { mode, times: RevisionTimes::default(), compact_at: Duration::ZERO, last: 0 }
    }

    /// Starts again on a new leader, which has no samples from before.
    pub(crate) fn restart(&mut self, now: Duration) {
        self.times = RevisionTimes::default();
        self.compact_at = now + REVISION_CHECK;
        if let Some(AutoCompaction::Periodic(period)) = self.mode {
            let step = period.min(PERIOD_MAX) / SAMPLES_PER_INTERVAL;
            self.times.configure(period, step.max(Duration::from_millis(1)));
            self.compact_at = now + period;
        }
    }

    /// When [`Compactor::due`] must be called next.
    pub(crate) fn next_due(&self) -> Option<Duration> {
        Some(match self.mode? {
            AutoCompaction::Periodic(_) => self.times.next_sample().min(self.compact_at),
            AutoCompaction::Revision(_) => self.compact_at,
        })
    }

    /// The revision to compact to, if a compaction is due.
    pub(crate) fn due(&mut self, now: Duration, revision: i64) -> Option<i64> {
        let target = match self.mode? {
            AutoCompaction::Periodic(period) => {
                self.times.note(now, revision);
                if now < self.compact_at {
                    return None;
                }
                self.compact_at = now + period.min(PERIOD_MAX);
                self.times.oldest()?
            }
            AutoCompaction::Revision(kept) => {
                if now < self.compact_at {
                    return None;
                }
                self.compact_at = now + REVISION_CHECK;
                revision - kept
            }
        };
        if target <= 0 || target == self.last {
            return None;
        }
        self.last = target;
        Some(target)
    }
}

#[cfg(test)]
mod tests;
