//! Lets readers distinguish an idle backup process from a dead one.
//!
//! While the cluster is idle, the backup process seldom writes. Its head then holds a heartbeat
//! deadline, by which it will write again. The process clears the deadline when it
//! stops, falls behind or loses its connection to the cluster. A killed process cannot, so the head
//! also has its PID, which a reader on the same machine can check.

use std::time::Duration;

use platform::{process_scope, process_state};
use prost::Message;
use tracing::warn;

use crate::time::{before, between};
use crate::{Nanos, RestorePoint, Timeline, format_time, now};

/// How late the write of a running backup process may be.
const LATENESS_MAX: Duration = Duration::from_secs(30);

/// The backup process that has written a head.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct WriterInfo {
    /// The deadline for its next write; 0 if it cannot confirm that the store has every revision.
    #[prost(int64, tag = "1")]
    pub(crate) heartbeat_deadline: Nanos,
    /// How long it keeps a revision in memory.
    #[prost(int64, tag = "2")]
    flush_interval: Nanos,
    /// The scope in which `pid` and `start_ticks` have a meaning; empty if it is unknown.
    #[prost(string, tag = "3")]
    pid_scope: String,
    #[prost(uint32, tag = "4")]
    pid: u32,
    /// The process start time, in ticks since boot. It guards against PID reuse.
    #[prost(uint64, tag = "5")]
    start_ticks: u64,
}

impl WriterInfo {
    pub(crate) fn for_current_process(flush_interval: Duration) -> Self {
        let pid = std::process::id();
        let (pid_scope, start_ticks) = match (process_scope(), process_state(pid)) {
            (Some(pid_scope), Some((_, start_ticks))) => (pid_scope, start_ticks),
            _ => (String::new(), 0),
        };
        let flush_interval = flush_interval.as_nanos().try_into().unwrap_or(Nanos::MAX);
        Self { heartbeat_deadline: 0, flush_interval, pid_scope, pid, start_ticks }
    }

    pub(crate) fn flush_interval(&self) -> Duration {
        between(0, self.flush_interval)
    }

    /// The part that is the same in all heads of a process.
    pub(crate) fn without_deadline(&self) -> Self {
        Self { heartbeat_deadline: 0, ..self.clone() }
    }

    /// Whether the process runs; `None` if that cannot be seen from here.
    fn is_running(&self) -> Option<bool> {
        if process_scope()? != self.pid_scope {
            return None;
        }
        // With `hidepid`, the processes of other users are hidden, and so is PID 1.
        let state = process_state(self.pid);
        let is_hidden = state.is_none() && process_state(1).is_none();
        if is_hidden {
            return None;
        }
        Some(state == Some((true, self.start_ticks)))
    }
}

impl Timeline {
    /// The backup process of the head, unless it is known to have exited.
    pub(crate) fn writer_info(&self) -> Option<&WriterInfo> {
        self.head.as_ref()?.writer_info.as_ref().filter(|writer| writer.is_running() != Some(false))
    }

    /// Whether a backup process may be writing to this timeline now.
    pub(crate) fn has_active_writer(&self) -> bool {
        self.writer_info().is_some_and(|writer| {
            let deadline = writer
                .heartbeat_deadline
                .max(self.end().current_until.saturating_add(writer.flush_interval));
            writer.is_running() == Some(true) || before(now(), LATENESS_MAX) <= deadline
        })
    }

    /// The time up to which the timeline has every revision, if its backup process meets its
    /// heartbeat deadline. Without one, that is the recorded time.
    #[must_use]
    pub fn idle_until(&self) -> Nanos {
        let confirmed_until = |writer: &WriterInfo| {
            writer.heartbeat_deadline.min(now().saturating_sub(writer.flush_interval))
        };
        self.writer_info().map_or(0, confirmed_until).max(self.end().current_until)
    }

    /// A restore point for a time in the current idle period. A restore must not miss changes, so
    /// the backup process must be verifiably running.
    pub(crate) fn idle_restore_point(&self, time: Nanos) -> Option<RestorePoint> {
        let end = self.end();
        let current_until = self.idle_until();
        let is_in_idle_period = time > end.current_until && current_until > end.current_until;
        if !is_in_idle_period || self.writer_info()?.is_running() != Some(true) {
            return None;
        }
        warn!(
            since = format_time(end.current_until),
            "taking the cluster for idle, since the follower runs and has stored no change"
        );
        Some(RestorePoint { current_until, ..end })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::Head;

    #[test]
    fn a_heartbeat_deadline_counts_until_it_expires_or_its_process_is_known_to_be_gone() {
        let local = WriterInfo {
            heartbeat_deadline: 90,
            ..WriterInfo::for_current_process(Duration::from_secs(5))
        };
        let exited = WriterInfo { start_ticks: local.start_ticks + 1, ..local.clone() };
        let remote = WriterInfo { pid_scope: "other".to_owned(), ..local.clone() };
        let without_deadline = WriterInfo { heartbeat_deadline: 0, ..local.clone() };
        for (writer_info, current_until, restores, has_active_writer) in [
            (Some(local), 90, true, true),
            (Some(remote), 90, false, false),
            (Some(without_deadline), 20, false, true),
            (Some(exited), 20, false, false),
            (None, 20, false, false),
        ] {
            let point = RestorePoint { revision: 5, first_seen_at: 10, current_until: 20 };
            let head = Some(Head { restore_point: point, writer_info, ..Head::default() });
            let timeline = Timeline { head, ..Timeline::default() };
            assert_eq!(timeline.idle_until(), current_until);
            assert_eq!(timeline.idle_restore_point(50).is_some(), restores);
            assert_eq!(timeline.has_active_writer(), has_active_writer);
        }
    }
}
