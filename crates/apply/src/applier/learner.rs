//! Prevents a learner that runs out of space from blocking the cluster's writes.
//!
//! These rules only decide what a member proposes. A committed alarm takes effect on every member,
//! even if it names a learner.
// DIFF(etcd): an etcd learner always raises NOSPACE at its quota.

use std::time::Duration;

use api::etcdserverpb::alarm_request::AlarmAction;
use known_bugs::known_bug;

use super::Applier;
use crate::execute::{CORRUPT, NOSPACE};
use crate::space::CHECK_INTERVAL;
use crate::{Output, SpaceEvent};

/// The longest time for which a snapshot for a learner waits for a defragmentation. That is enough
/// to get a slot.
const SNAPSHOT_DELAY_MAX: Duration = Duration::from_secs(15);

/// A snapshot for a learner that is not sent yet.
#[derive(Debug)]
pub(super) struct DelayedSnapshot {
    message: raft::Message,
    deadline: Duration,
}

/// How a member handles running out of space while it is a learner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LearnerSpace {
    /// It raises NOSPACE at its quota, as in etcd, unless it has `--auto-free-retention`.
    RaisesAlarm,
    /// It raises no alarm, and applies entries beyond its quota.
    IgnoresQuota,
    /// It ignores its quota, and falls behind instead of exiting when its disk is full.
    FallsBehind,
}

impl Applier {
    /// Whether this member is a learner that neither raises nor keeps NOSPACE. The voters' quotas
    /// limit its data.
    #[must_use]
    #[cold]
    pub fn is_exempt_from_alarm(&self) -> bool {
        if known_bug!("standby-raises-nospace") {
            return false;
        }
        let behaves_like_etcd = self.options.learner_space == LearnerSpace::RaisesAlarm
            && self.options.settings.auto_free_retention.is_none();
        !behaves_like_etcd && !self.is_local_voter()
    }

    /// Whether a write to a full disk must wait for space, even without `--auto-free-retention`.
    #[must_use]
    pub fn waits_for_disk(&self) -> bool {
        self.options.learner_space == LearnerSpace::FallsBehind && !self.is_local_voter()
    }

    /// A new member has no vote while it applies the entries from before its addition.
    fn is_local_voter(&self) -> bool {
        self.conf_state.voters.contains(&self.options.member_id)
    }

    /// Whether this member disarms the NOSPACE alarm of the member `id` because that is a learner.
    /// The learner may be down, or run a release that keeps its alarm.
    pub(super) fn should_disarm_for_learner(&self, id: u64) -> bool {
        if known_bug!("standby-raises-nospace") {
            return false;
        }
        self.is_local_voter() && self.conf_state.learners.contains(&id)
    }

    /// Sends a snapshot. A snapshot for a learner first waits for an urgent defragmentation, which
    /// could otherwise starve: with low disk space none starts during a transfer, and a learner
    /// with a full disk needs one transfer after another.
    pub(super) fn send_snapshot(&mut self, message: raft::Message, now: Duration) {
        if self.conf_state.learners.contains(&message.to) && self.is_defrag_urgent() {
            let deadline = now + SNAPSHOT_DELAY_MAX;
            self.space.delayed_snapshots.push(DelayedSnapshot { message, deadline });
        } else {
            self.commit_waiters.queue_snapshot_transfer(message);
        }
    }

    pub(super) fn send_delayed_snapshots(&mut self, now: Duration) {
        let is_urgent = self.is_defrag_urgent();
        let delayed = &mut self.space.delayed_snapshots;
        for snapshot in delayed.extract_if(.., |snapshot| !is_urgent || now >= snapshot.deadline) {
            self.commit_waiters.queue_snapshot_transfer(snapshot.message);
        }
    }

    fn is_defrag_urgent(&self) -> bool {
        self.space.policy.copy_bytes() > 0 && self.space_usage().is_disk_low()
    }

    /// When an exempt member proposes to disarm its own NOSPACE, which etcd or an operator has
    /// raised.
    pub(super) fn next_disarm(&self) -> Option<Duration> {
        // etcd 3.5 forgets CORRUPT when NOSPACE changes.
        if self.alarms.is_empty() || self.alarms.is_raised(CORRUPT) || !self.has_leader {
            return None;
        }
        let must_disarm = self.is_exempt_from_alarm()
            && self.alarms.get(NOSPACE).contains(&(self.options.member_id, NOSPACE));
        if must_disarm { Some(self.space.disarm_at) } else { None }
    }

    pub(super) fn disarm_if_due(&mut self, now: Duration, out: &mut Output) {
        if self.next_disarm().is_some_and(|at| now >= at) {
            self.space.disarm_at = now + CHECK_INTERVAL;
            let local_id = self.options.member_id;
            self.propose_no_space(AlarmAction::Deactivate, local_id, out);
            out.space_events.push(SpaceEvent::Clear(local_id));
        }
    }
}
