//! Delays the error of an over-quota write until the NOSPACE alarm is raised.
//!
//! As in etcd, a client that gets "database space exceeded" finds the alarm raised. Otherwise it
//! could disarm too early.

use api::internal::OpRef;
use known_bugs::known_bug;

use crate::Alarm;
use crate::execute::NOSPACE;

/// The requests whose errors wait for this member's NOSPACE alarm, each with its deadline.
#[derive(Debug)]
pub struct AlarmWait<C, T>(Vec<(C, T)>);

impl<C, T> Default for AlarmWait<C, T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<C, T: PartialOrd> AlarmWait<C, T> {
    /// Makes a request wait for an alarm that has been proposed.
    pub fn add(&mut self, call: C, deadline: T) {
        self.0.push((call, deadline));
    }

    /// Whether no request waits.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes the requests that get their error now: all of them unless [the alarm is
    /// due](is_alarm_due), and otherwise those whose alarm has not come in time.
    pub fn release(&mut self, is_due: bool, now: T) -> impl Iterator<Item = C> {
        self.0
            .extract_if(.., move |(_, deadline)| !is_due || *deadline <= now)
            .map(|(call, _)| call)
    }
}

/// Whether a write over the quota must propose this member's alarm, and wait: it is not raised yet,
/// and a leader can raise it.
#[must_use]
pub fn is_alarm_due(member_id: u64, has_leader: bool, alarms: &[Alarm]) -> bool {
    has_leader && !alarms.contains(&Alarm { member_id, alarm: NOSPACE })
}

/// Whether a member with `--auto-free-retention` [prepares](crate::compatibility) this request
/// while an alarm is raised. A write that the alarm rejects then never enters the Raft log, and one
/// that follows the end of the alarm is never rejected.
// DIFF(etcd): etcd appends each write to the WAL before rejecting it, so rejected writes fill the
// disk.
#[must_use]
pub fn is_refused_early(op: OpRef<'_>) -> bool {
    if known_bug!("rejected-writes-fill-wal") {
        return false;
    }
    matches!(op, OpRef::Put(_) | OpRef::Txn(_) | OpRef::LeaseGrant(_))
}
