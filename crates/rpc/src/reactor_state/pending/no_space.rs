//! Delays the error of a write that exceeds the quota until the NOSPACE alarm is raised.
//! [`AlarmWait`] makes the decisions.

use api::Error;
use apply::AlarmWait;
use tokio::time::Instant;

use super::Failure;
use crate::call::CallInfo;
use crate::{Link, State};

/// The failures of a reactor that wait for this member's NOSPACE alarm.
#[derive(Debug, Default)]
pub(crate) struct NoSpace(AlarmWait<Failure, Instant>);

impl NoSpace {
    /// See [`apply::is_alarm_due`].
    pub(crate) fn is_alarm_due(state: &State) -> bool {
        apply::is_alarm_due(state.member_id, state.has_leader(), &state.alarms.read())
    }

    /// Makes a call wait for an alarm that has been proposed.
    #[cold]
    pub(crate) fn add(&mut self, call: &CallInfo, link: &Link, now: Instant) {
        let failure = Failure::new(call.key, Error::NoSpace, None);
        self.0.add(failure, call.wait_deadline(&link.limits, now));
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.0.is_empty()
    }

    /// Fails the calls that need not wait any longer.
    pub(super) fn release(&mut self, state: &State, now: Instant, failures: &mut Vec<Failure>) {
        if self.is_waiting() {
            failures.extend(self.0.release(Self::is_alarm_due(state), now));
        }
    }
}
