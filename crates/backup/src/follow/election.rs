//! Decides which of the backup processes of a store is its owner.
//!
//! The owner is the process that the object `owner` names. It keeps the store for as long as it
//! does its work, which the head shows: no lease is renewed, and an idle cluster causes no further
//! writes. The other processes are [spares](super::spare). One takes over if the owner has exited,
//! or has owed a write for too long.
//!
//! This decides only when a takeover is worthwhile. Safety does not depend on it, but on the
//! [writer](super::writer), which stops a process that has been replaced.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use tokio::time::Instant;

use super::members::Probe;
use super::status::age_max;
use crate::catalog::timeline_ids;
use crate::idle::WriterInfo;
use crate::{Error, Result, Store, Timeline, TimelineId, format_time, now};

/// How often the takeover timeout may double.
const DOUBLINGS_MAX: u32 = 5;
/// After this long, it no longer counts that this process has been replaced.
const LOSS_MEMORY: Duration = Duration::from_secs(3600);
/// How much later than a flush interval an observation may follow the previous one.
const OBSERVATION_SLACK: Duration = Duration::from_secs(2);

pub(super) struct Election {
    /// How the object `owner` names this process.
    pub(super) identity: String,
    flush_interval: Duration,
    has_joined: Cell<bool>,
    last_observation: RefCell<Option<Observation>>,
    /// When this process last lost the store, and how often it had lost it shortly before.
    last_loss: Cell<Option<(Instant, u32)>>,
}

struct Observation {
    progress: Progress,
    time: Instant,
    /// How long the owner has owed a write without making progress.
    overdue_for: Duration,
}

/// What changes in the head as long as its writer works. The writer includes its deadline.
#[derive(Clone, PartialEq)]
struct Progress {
    timeline: TimelineId,
    revision: i64,
    writer: WriterInfo,
}

impl Election {
    pub(super) fn new(flush_interval: Duration) -> Self {
        Self {
            identity: format!("process {}, started at {}", std::process::id(), format_time(now())),
            flush_interval,
            has_joined: Cell::new(false),
            last_observation: RefCell::new(None),
            last_loss: Cell::new(None),
        }
    }

    /// Whether this process has passed its preflight checks, and has been the owner or a spare.
    pub(super) fn has_joined(&self) -> bool {
        self.has_joined.get()
    }

    pub(super) fn join(&self) {
        self.has_joined.set(true);
    }

    /// Records that another process has replaced this one. If that keeps happening, the store is
    /// too slow for the timeout, and the processes would take turns without completing a base.
    pub(super) fn record_loss(&self, now: Instant) {
        let doublings = self.doublings(now).map_or(0, |count| DOUBLINGS_MAX.min(count + 1));
        self.last_loss.set(Some((now, doublings)));
    }

    fn doublings(&self, now: Instant) -> Option<u32> {
        let (time, doublings) = self.last_loss.get()?;
        (now - time < LOSS_MEMORY).then_some(doublings)
    }

    /// Observes the newest timeline, and returns whether its writer is to keep the store.
    /// `owes_write` says that the head would change now if that writer worked.
    pub(super) fn has_working_owner(&self, timeline: &Timeline, owes_write: bool) -> bool {
        let (Some(head), Some(writer)) = (&timeline.head, timeline.writer_info()) else {
            return false;
        };
        // A process that starts has no earlier observation, and goes by the times in the head.
        if !self.has_joined() && !timeline.has_active_writer() {
            return false;
        }
        let revision = head.restore_point.revision;
        let progress = Progress { timeline: timeline.id, revision, writer: writer.clone() };
        !self.has_timed_out(progress, owes_write, Instant::now())
    }

    fn has_timed_out(&self, progress: Progress, owes_write: bool, now: Instant) -> bool {
        let factor = 1 << self.doublings(now).unwrap_or(0);
        let timeout = age_max(progress.writer.flush_interval()).saturating_mul(factor);
        let overdue_for = match &*self.last_observation.borrow() {
            Some(last) if owes_write && last.progress == progress => {
                // While this process could not reach the cluster or the store, the owner may have
                // had the same problem.
                let step_max = self.flush_interval.saturating_add(OBSERVATION_SLACK);
                last.overdue_for.saturating_add(step_max.min(now - last.time))
            }
            _ => Duration::ZERO,
        };
        self.last_observation.replace(Some(Observation { progress, time: now, overdue_for }));
        overdue_for >= timeout
    }
}

/// Whether the cluster differs from the head, or the head has no heartbeat deadline in the future.
pub(super) fn owes_write(timeline: &Timeline, probe: Probe) -> bool {
    timeline.id.cluster != probe.cluster
        || timeline.head.as_ref().is_none_or(|head| {
            head.restore_point.revision != probe.observed.revision
                || head.writer_info.as_ref().is_none_or(|writer| writer.heartbeat_deadline < now())
        })
}

/// Fails if another process has claimed the store since `newest` was loaded.
pub(super) async fn check_unclaimed(store: &Store, newest: Option<&Timeline>) -> Result {
    check_newest(store, newest).await?;
    let Some(loaded) = newest else { return Ok(()) };
    let current = Timeline::load_head(store, loaded.id).await?;
    let process = |timeline: &Timeline| timeline.writer_info().map(WriterInfo::without_deadline);
    match process(&current) {
        Some(writer) if Some(&writer) != process(loaded).as_ref() => Err(lost_race()),
        _ => Ok(()),
    }
}

/// Fails if another process has begun a timeline since `newest` was loaded.
pub(super) async fn check_newest(store: &Store, newest: Option<&Timeline>) -> Result {
    let is_newest = timeline_ids(store).await?.pop() == newest.map(|timeline| timeline.id);
    if is_newest { Ok(()) } else { Err(lost_race()) }
}

fn lost_race() -> Error {
    Error::NotOwner("another follower has claimed the store first".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const FLUSH: Duration = Duration::from_secs(5);

    fn progress(revision: i64) -> Progress {
        let writer = WriterInfo::for_current_process(FLUSH);
        Progress { timeline: TimelineId::default(), revision, writer }
    }

    /// Observes a stuck owner at each flush from `start` on, and returns the seconds it is given.
    fn timeout(election: &Election, revision: i64, start: Instant) -> Option<u64> {
        let has_timed_out =
            |waited: &Duration| election.has_timed_out(progress(revision), true, start + *waited);
        (0..1000).map(|flushes| flushes * FLUSH).find(has_timed_out).map(|waited| waited.as_secs())
    }

    #[test]
    fn an_owner_that_is_idle_or_makes_progress_keeps_the_store() {
        let election = Election::new(FLUSH);
        let start = Instant::now();
        for flushes in 0..200 {
            let revision = i64::from(flushes.min(100));
            let now = start + flushes * FLUSH;
            assert!(!election.has_timed_out(progress(revision), flushes <= 100, now));
        }
        assert_eq!(timeout(&election, 101, start + 200 * FLUSH), Some(20));
    }

    #[test]
    fn an_outage_of_the_observer_does_not_count_against_the_owner() {
        let election = Election::new(FLUSH);
        let start = Instant::now();
        assert!(!election.has_timed_out(progress(1), true, start));
        assert_eq!(timeout(&election, 1, start + LOSS_MEMORY), Some(15));
    }

    #[test]
    fn a_process_that_keeps_losing_the_store_waits_longer_for_a_while() {
        let election = Election::new(FLUSH);
        let mut now = Instant::now();
        for (revision, expected) in (0..).zip([20, 40, 80, 160, 320, 640, 640]) {
            election.record_loss(now);
            assert_eq!(timeout(&election, revision, now), Some(expected));
            now += LOSS_MEMORY / 2;
        }
        assert_eq!(timeout(&election, 100, now + LOSS_MEMORY), Some(20));
    }
}
