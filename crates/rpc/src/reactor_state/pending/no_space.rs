//! Holds back the error of a write that exceeds the quota until the alarm NOSPACE is raised.
//!
//! As in etcd, a client that gets "database space exceeded" finds the alarm raised. Otherwise it could disarm too early.

use api::Error;
use api::etcdserverpb::AlarmType;
use tokio::time::Instant;

use super::Failure;
use crate::call::CallInfo;
use crate::observe::KeptMessage;
use crate::{Link, State};

/// The failures of a reactor that wait for this member's alarm NOSPACE, each with its deadline.
#[derive(Debug, Default)]
pub(crate) struct NoSpace(Vec<(Failure, Instant)>);

impl NoSpace {
    /// Whether a write must wait: the alarm is not raised yet, and there is a leader that can raise it.
    pub(crate) fn is_alarm_due(state: &State) -> bool {
        let alarm = apply::Alarm { member_id: state.member_id, alarm: AlarmType::Nospace.into() };
        state.has_leader() && !state.alarms.read().contains(&alarm)
    }

    /// Makes a call wait for an alarm that has been proposed.
    #[cold]
    pub(crate) fn add(
        &mut self,
        call: &CallInfo,
        request: Option<KeptMessage>,
        link: &Link,
        now: Instant,
    ) {
        let failure = Failure::new(call.key, Error::NoSpace, request);
        self.0.push((failure, call.wait_deadline(&link.limits, now)));
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.0.is_empty()
    }

    /// Fails the calls that need not wait any longer. Those whose alarm has not come in time get the same error.
    pub(super) fn release(&mut self, state: &State, now: Instant, failures: &mut Vec<Failure>) {
        if self.is_waiting() {
            let is_due = Self::is_alarm_due(state);
            let ended = self.0.extract_if(.., |(_, deadline)| !is_due || *deadline <= now);
            failures.extend(ended.map(|(failure, _)| failure));
        }
    }
}
