//! Makes the lines of the access log for the calls of one reactor.
//!
//! A write that has run always gets a full line, which is made from what apply reports. Whether it
//! has run is not taken from the status of its call: see [`PendingWrites`], and
//! [`Logger::record_outcome`].

use std::sync::Arc;
use std::time::Duration;

use api::service::Rpc;
use api::{Code, Error, Status};
use jiff::Timestamp;
use rustc_hash::FxHashMap;
use tokio::time::Instant;

use super::line::{Applied, Line, LogTime, OutcomeStatus};
use super::pending_writes::{AbandonedWrite, LogState, PendingWrite, PendingWrites};
use super::rate_limiter::{RateLimitClass, RequestKind};
use super::{AccessLog, RetainedRequest, text};
use crate::State;
use crate::call::{CallInfo, CallKey};
use crate::message::Frame;
use crate::transport::Remote;

/// The capacity that the buffer for the lines of an event loop iteration keeps.
const RETAINED_CAPACITY_MAX: usize = 1 << 20;
/// A failed transaction that is larger is not decoded for its line, because no check has limited
/// its operations.
const FAILED_TXN_BYTES_MAX: usize = 64 << 10;

/// The errors with which the member stops waiting for a write that may still run.
const TIMEOUT_ERRORS: [Error; 5] = [
    Error::ContextDeadlineExceeded,
    Error::Timeout,
    Error::TimeoutDueToLeaderFail,
    Error::TimeoutDueToConnectionLost,
    Error::TimeoutLeaderTransfer,
];

/// A request that gets a line.
#[derive(Clone, Copy)]
pub(super) struct LoggedCall<'a> {
    pub(super) call: &'a CallInfo,
    pub(super) remote: &'a Remote,
    pub(super) request: &'a RetainedRequest<&'a [u8]>,
    /// `None` for a request on a stream, which has no result of its own.
    pub(super) result: Option<CallResult<'a>>,
    pub(super) outcome_status: OutcomeStatus,
}

/// How long a request took, and how it has ended.
#[derive(Clone, Copy)]
pub(super) struct CallResult<'a> {
    pub(super) latency: Duration,
    pub(super) status: &'a Status,
}

/// How much of a request its line shows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Detail {
    Full,
    /// See [`Line::enable_truncation`].
    Truncated,
}

/// Why a write is logged although its outcome is unknown.
#[derive(Clone, Copy)]
enum LogTrigger {
    /// It is overdue, but still pending.
    Overdue,
    /// It is about to be discarded. If it may have been applied, it is logged regardless of the
    /// rate limit.
    Evicted,
}

/// The part of a reactor that writes to the access log.
#[derive(Debug)]
pub(crate) struct Logger {
    log: Arc<AccessLog>,
    state: Arc<State>,
    /// The lines of this iteration, and their timestamp.
    lines: String,
    lines_time: LogTime,
    writes: PendingWrites,
    /// The method and the client of each lock or election call, as long as its task makes steps.
    tasks: FxHashMap<CallKey, (Rpc, Remote)>,
    /// The call that ends next, and what its request has done.
    outcome: Option<(CallKey, Applied)>,
    /// The call that ends next, and the user in its log entry.
    proposer: Option<(CallKey, Arc<str>)>,
}

impl Logger {
    pub(super) fn new(log: &Arc<AccessLog>, state: &Arc<State>) -> Self {
        Self {
            log: Arc::clone(log),
            state: Arc::clone(state),
            lines: String::new(),
            lines_time: LogTime::default(),
            writes: PendingWrites::default(),
            tasks: FxHashMap::default(),
            outcome: None,
            proposer: None,
        }
    }

    /// Whether writes must be rejected until the writer has caught up.
    #[inline]
    pub(crate) fn is_queue_full(&self) -> bool {
        self.log.is_queue_full()
    }

    /// Records that a call's write was submitted. From now on it may run, whatever becomes of the
    /// call.
    #[inline]
    pub(crate) fn record_write(&mut self, call: CallKey, user: Option<Arc<str>>) {
        self.writes.open(call, user);
    }

    /// Records that the request of the call that ends next has run. The call may fail all the same,
    /// as it does when the write has exceeded the quota.
    pub(crate) fn record_outcome(&mut self, call: CallKey, outcome: Applied) {
        self.outcome = Some((call, outcome));
    }

    /// Records that a call's proposal has timed out after it was submitted.
    pub(crate) fn record_expired(&mut self, proposal_id: u64, call: CallKey) {
        self.writes.expire(proposal_id, call);
    }

    /// Records the client of a task, whose steps are logged in that client's name.
    pub(crate) fn record_task(&mut self, call: &CallInfo, remote: &Remote) {
        self.tasks.insert(call.key, (call.rpc, remote.clone()));
    }

    /// The method and the client of a call that has a task.
    pub(crate) fn task(&self, call: CallKey) -> Option<(Rpc, Remote)> {
        self.tasks.get(&call).cloned()
    }

    /// Whether a call has a write that may still run.
    pub(super) fn is_pending(&self, call: CallKey) -> bool {
        self.writes.contains(call)
    }

    /// Defers logging a pending write whose call has ended, until its outcome is known.
    pub(super) fn defer(
        &mut self,
        call: &CallInfo,
        remote: &Remote,
        request: RetainedRequest,
        status: &Status,
    ) {
        let call = *call;
        let remote = remote.clone();
        let status = status.clone();
        self.writes.abandon(AbandonedWrite {
            call,
            request,
            remote,
            status,
            log_state: LogState::NotLogged,
        });
    }

    /// Records that a call has ended.
    pub(crate) fn on_call_ended(&mut self, call: CallKey) {
        self.writes.end_call(call);
    }

    /// Sees a result before it is sent. If the call has ended already, its write is logged now.
    #[inline]
    pub(crate) fn on_result(
        &mut self,
        call: CallKey,
        result: Result<&Frame, &Status>,
        now: Instant,
    ) {
        if !self.tasks.is_empty() {
            self.tasks.remove(&call);
        }
        if result.is_err_and(is_timeout) {
            // The write may still run, so it stays open.
            return;
        }
        match self.writes.close(call) {
            Some(PendingWrite { abandoned: Some(write), .. }) => {
                self.log_abandoned(&write, result.ok(), result.err().unwrap_or(&Status::OK), now);
            }
            Some(PendingWrite { user: Some(user), .. }) => self.proposer = Some((call, user)),
            _ => {}
        }
    }

    /// Logs a proposal that was applied or rejected after it had timed out. `outcome` says what has
    /// run.
    pub(crate) fn on_late_result(
        &mut self,
        proposal_id: u64,
        outcome: Option<Applied>,
        status: &Status,
        now: Instant,
    ) {
        let Some(call) = self.writes.take_expired(proposal_id) else { return };
        let closed = self.writes.close(call);
        if let Some(write) = closed.and_then(|write| write.abandoned) {
            self.outcome = outcome.map(|outcome| (write.call.key, outcome));
            self.log_abandoned(&write, None, status, now);
        }
    }

    /// Records that a call's write was dropped before it reached consensus, so that it never runs.
    pub(crate) fn on_withdrawn(&mut self, call: CallKey, now: Instant) {
        let closed = self.writes.close(call);
        if let Some(write) = closed.and_then(|write| write.abandoned) {
            self.log_abandoned(&write, None, &write.status, now);
        }
    }

    #[cold]
    fn log_abandoned(
        &mut self,
        write: &AbandonedWrite,
        response: Option<&Frame>,
        status: &Status,
        now: Instant,
    ) {
        let AbandonedWrite { call, remote, log_state, .. } = write;
        let request = &write.request.borrowed();
        let latency = now.saturating_duration_since(call.started_at);
        let result = Some(CallResult { latency, status });
        let outcome_status = if *log_state == LogState::Logged {
            OutcomeStatus::KnownLate
        } else {
            OutcomeStatus::Known
        };
        self.log(LoggedCall { call, remote, request, result, outcome_status }, response);
    }

    /// Logs the abandoned writes that have had no outcome for `timeout`. Must be called about once
    /// a second.
    pub(crate) fn tick(&mut self, now: Instant, timeout: Duration) {
        let mut writes = std::mem::take(&mut self.writes);
        for write in writes.abandoned() {
            if write.log_state == LogState::NotLogged && write.call.started_at + timeout <= now {
                let has_line = self.log_unknown(write, now, LogTrigger::Overdue);
                write.log_state = if has_line { LogState::Logged } else { LogState::Suppressed };
            }
        }
        let pruned = writes.prune(now);
        for write in pruned.iter().filter(|write| write.log_state != LogState::Logged) {
            self.log_unknown(write, now, LogTrigger::Evicted);
        }
        self.writes = writes;
    }

    /// Logs all writes whose outcome is still unknown, because the reactor is shutting down.
    pub(crate) fn close(&mut self, now: Instant) {
        let mut writes = std::mem::take(&mut self.writes);
        for write in writes.abandoned() {
            if write.log_state != LogState::Logged {
                self.log_unknown(write, now, LogTrigger::Evicted);
            }
        }
        self.submit();
    }

    /// Logs that a write's outcome is unknown. Returns whether a line was written.
    fn log_unknown(&mut self, write: &AbandonedWrite, now: Instant, trigger: LogTrigger) -> bool {
        let AbandonedWrite { call, remote, request, status, .. } = write;
        let latency = now.saturating_duration_since(call.started_at);
        let request = &request.borrowed();
        let result = Some(CallResult { latency, status });
        let logged =
            LoggedCall { call, remote, request, result, outcome_status: OutcomeStatus::Unknown };
        let class = if !self.is_anonymous(logged) {
            match trigger {
                LogTrigger::Overdue => Some(RateLimitClass::UnknownOutcome),
                LogTrigger::Evicted => None,
            }
        } else if write.log_state == LogState::NotLogged {
            // Apply rejects a write without a user.
            Some(RateLimitClass::AnonymousFailure)
        } else {
            return false;
        };
        self.log_limited(logged, class, |line| {
            line.request(call.rpc, request.message);
            if call.rpc == Rpc::KvTxn {
                line.requested(request.message);
            }
            line.raw_str("outcome", "unknown");
        })
    }

    /// Logs a request that has ended. `response` is its response, if it has one.
    pub(super) fn log(&mut self, logged: LoggedCall<'_>, response: Option<&Frame>) {
        let LoggedCall { call, request, result, .. } = logged;
        let outcome = self.outcome.take_if(|(key, _)| *key == call.key).map(|(_, applied)| applied);
        let is_ok = result.is_none_or(|result| result.status.code == Code::Ok);
        let details = |line: &mut Line<'_>| match (&outcome, response) {
            (Some(outcome), _) => line.applied(call.rpc, request.message, outcome),
            (None, Some(Frame { put_revision: Some(revision), .. })) => {
                line.put(request.message, *revision);
            }
            (None, _) => line.call(call.rpc, request.message, response.map(Frame::message_head)),
        };
        let was_executed = is_ok || outcome.is_some();
        if request.is_write && was_executed {
            self.write_line(logged, Detail::Full, |line| {
                details(line);
                if !is_ok {
                    line.raw_str("outcome", "applied");
                }
            });
        } else if !is_ok {
            self.log_failure(logged);
        } else if self.is_anonymous(logged) {
            self.log_limited(logged, Some(RateLimitClass::AnonymousRead), details);
        } else if self.log.has_capacity_for_reads() {
            self.write_line(logged, Detail::Full, details);
        } else {
            self.log.count_suppressed(kind_of(logged));
        }
    }

    /// Whether authentication is on and the request has no user. `Authenticate` is not anonymous,
    /// because it carries a password.
    fn is_anonymous(&self, LoggedCall { call, request, .. }: LoggedCall<'_>) -> bool {
        request.user.is_none()
            && call.rpc != Rpc::Authenticate
            && self.state.auth.read().is_enabled()
    }

    #[cold]
    fn log_failure(&mut self, logged: LoggedCall<'_>) {
        let LoggedCall { call, request, outcome_status, .. } = logged;
        // The line of the lock or election has the error of its step.
        if request.step_of.is_some() && outcome_status != OutcomeStatus::KnownLate {
            return;
        }
        let class = RateLimitClass::for_failure(request.user.as_ref());
        self.log_limited(logged, Some(class), |line| {
            line.request(call.rpc, request.message);
            if call.rpc == Rpc::KvTxn && request.message.len() <= FAILED_TXN_BYTES_MAX {
                line.requested(request.message);
            }
        });
    }

    /// Writes a truncated line if the rate limit of `class` allows it, and otherwise counts the
    /// request. Without a class there is no limit. Returns whether it wrote the line.
    fn log_limited(
        &mut self,
        logged: LoggedCall<'_>,
        class: Option<RateLimitClass>,
        details: impl FnOnce(&mut Line<'_>),
    ) -> bool {
        if class.is_some_and(|class| !self.log.has_capacity(class)) {
            self.log.count_suppressed(kind_of(logged));
            return false;
        }
        let start = self.lines.len();
        self.write_line(logged, Detail::Truncated, details);
        if let Some(class) = class {
            self.log.charge(class, self.lines.len() - start);
        }
        true
    }

    #[inline]
    fn write_line(
        &mut self,
        LoggedCall { call, remote, request, result, outcome_status }: LoggedCall<'_>,
        detail: Detail,
        details: impl FnOnce(&mut Line<'_>),
    ) {
        if self.lines.is_empty() {
            self.lines_time.set(Timestamp::now());
        }
        let user = match &self.proposer {
            Some((key, proposer)) if *key == call.key => Some(proposer),
            _ => request.user.as_ref(),
        };
        let time = self.lines_time.as_str();
        let mut line = Line::start(&mut self.lines, time, text::method(call.rpc));
        if detail == Detail::Truncated {
            line.enable_truncation();
        }
        line.client(remote, user.map(|user| &**user));
        if let Some(rpc) = request.step_of {
            line.raw_str("step_of", text::method(rpc));
        }
        details(&mut line);
        if outcome_status == OutcomeStatus::KnownLate {
            line.flag("late", true);
        }
        if let Some(CallResult { latency, status }) = result {
            line.result(latency, status);
        }
        line.end();
    }

    /// Passes the lines of this iteration to the access log.
    pub(crate) fn submit(&mut self) {
        self.outcome = None;
        if !self.lines.is_empty() {
            self.log.append(&self.lines);
            self.lines.clear();
            self.lines.shrink_to(RETAINED_CAPACITY_MAX);
        }
    }
}

#[inline]
fn is_timeout(status: &Status) -> bool {
    TIMEOUT_ERRORS.iter().any(|timeout| status.message == timeout.message())
}

fn kind_of(logged: LoggedCall<'_>) -> RequestKind {
    RequestKind {
        method: text::method(logged.call.rpc),
        host: logged.remote.host().to_owned(),
        user: logged.request.user.clone(),
        result: logged.result.map_or(Code::Ok, |result| result.status.code),
        is_outcome_unknown: logged.outcome_status == OutcomeStatus::Unknown,
    }
}

#[cfg(test)]
mod tests;
