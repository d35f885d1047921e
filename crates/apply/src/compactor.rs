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
const REVISION_CHECK_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// The longest interval between compactions by age, even if the period is longer.
const PERIOD_MAX: Duration = Duration::from_secs(60 * 60);

/// The number of steps in each compaction interval. A step is the time between two samples of the
/// revision, and between two attempts.
const STEPS_PER_INTERVAL: u32 = 10;

impl AutoCompaction {
    /// The time between two compactions.
    fn interval(self) -> Duration {
        match self {
            Self::Periodic(period) => period.min(PERIOD_MAX),
            Self::Revision(_) => REVISION_CHECK_INTERVAL,
        }
    }

    fn step(self) -> Duration {
        (self.interval() / STEPS_PER_INTERVAL).max(Duration::from_millis(1))
    }
}

/// A compaction that may still be lost, for example in a leader change.
#[derive(Clone, Copy, Debug)]
struct ProposedCompaction {
    revision: i64,
    proposed_at: Duration,
}

/// Decides when to compact, and to which revision. It runs on all members, so that a leader change
/// loses neither the samples nor the schedule. A compaction that falls due on a follower stays due
/// until that member leads.
#[derive(Debug)]
pub(crate) struct Compactor {
    mode: Option<AutoCompaction>,
    revision_times: RevisionTimes,
    compact_at: Duration,
    proposed: Option<ProposedCompaction>,
}

impl Compactor {
    pub(crate) fn new(mode: Option<AutoCompaction>, now: Duration, revision: i64) -> Self {
        let mut revision_times = RevisionTimes::default();
        let mut compact_at = now + REVISION_CHECK_INTERVAL;
        if let Some(mode @ AutoCompaction::Periodic(period)) = mode {
            revision_times.configure(period, mode.step());
            revision_times.record(now, revision);
            compact_at = now + period;
        }
        Self { mode, revision_times, compact_at, proposed: None }
    }

    /// When [`Compactor::sample`], and on a leader [`Compactor::due`], must be called next.
    #[inline]
    pub(crate) fn next_due(&self, is_leader: bool) -> Option<Duration> {
        match self.mode? {
            AutoCompaction::Periodic(_) if is_leader => {
                Some(self.revision_times.next_sample().min(self.compact_at))
            }
            AutoCompaction::Periodic(_) => Some(self.revision_times.next_sample()),
            AutoCompaction::Revision(_) => is_leader.then_some(self.compact_at),
        }
    }

    pub(crate) fn sample(&mut self, now: Duration, revision: i64) {
        if matches!(self.mode, Some(AutoCompaction::Periodic(_))) {
            self.revision_times.record(now, revision);
        }
    }

    /// The revision to which the leader should propose a compaction now, if any.
    pub(crate) fn due(
        &mut self,
        now: Duration,
        revision: i64,
        compact_revision: i64,
    ) -> Option<i64> {
        let mode = self.mode?;
        if let Some(applied) =
            self.proposed.take_if(|compaction| compaction.revision <= compact_revision)
        {
            self.compact_at = applied.proposed_at + mode.interval();
        }
        if now < self.compact_at {
            return None;
        }
        self.compact_at = now + mode.step();
        let target = match mode {
            AutoCompaction::Periodic(_) => self.revision_times.expired(now)?,
            AutoCompaction::Revision(retained) => revision - retained,
        };
        if target > compact_revision.max(0) {
            self.proposed = Some(ProposedCompaction { revision: target, proposed_at: now });
            return Some(target);
        }
        if matches!(mode, AutoCompaction::Revision(_)) {
            self.compact_at = now + REVISION_CHECK_INTERVAL;
        }
        None
    }
}

#[cfg(test)]
mod tests;
