//! Lets readers distinguish an idle backup process from a dead one.
//!
//! While the cluster is idle, the backup process seldom writes. Its head then holds a heartbeat
//! deadline (`promise`), by which it will write again. The process clears the deadline when it
//! stops, falls behind or loses its connection to the cluster. A killed process cannot, so the head
//! also has its PID, which a reader on the same machine can check.

use std::time::Duration;

use platform::{process_scope, process_state};
use prost::Message;
use tracing::warn;

use crate::time::before;
use crate::{Mark, Nanos, Timeline, format_time, now};

/// How late the write of a running backup process may be.
const LATENESS_MAX: Duration = Duration::from_secs(30);

/// The backup process that has written a head.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct WriterInfo {
    /// The deadline for its next write; 0 if it cannot confirm that the store has every revision.
    #[prost(int64, tag = "1")]
    pub(crate) promise: Nanos,
    /// How long it keeps a revision in memory.
    #[prost(int64, tag = "2")]
    flush_interval: Nanos,
    /// The scope in which `process` and `started` have a meaning; empty if it is unknown.
    #[prost(string, tag = "3")]
    machine: String,
    #[prost(uint32, tag = "4")]
    process: u32,
    /// The process start time, in ticks since boot. It guards against PID reuse.
    #[prost(uint64, tag = "5")]
    started: u64,
}

impl WriterInfo {
    pub(crate) fn for_current_process(flush_interval: Duration) -> Self {
        let process = std::process::id();
        let (machine, (_, started)) =
            process_scope().zip(process_state(process)).unwrap_or_default();
        let flush_interval = flush_interval.as_nanos().try_into().unwrap_or(Nanos::MAX);
        Self { promise: 0, flush_interval, machine, process, started }
    }

    /// Whether the process runs; `None` if that cannot be seen from here.
    fn is_running(&self) -> Option<bool> {
        if process_scope()? != self.machine {
            return None;
        }
        // With `hidepid`, the processes of other users are hidden, and so is PID 1.
        let state = process_state(self.process);
        let is_hidden = state.is_none() && process_state(1).is_none();
        if is_hidden {
            return None;
        }
        Some(state == Some((true, self.started)))
    }
}

impl Timeline {
    /// The backup process of the head, unless it is known to have exited.
    fn writer_info(&self) -> Option<&WriterInfo> {
        self.head.as_ref()?.presence.as_ref().filter(|writer| writer.is_running() != Some(false))
    }

    /// Whether a backup process may be writing to this timeline now.
    pub(crate) fn has_active_writer(&self) -> bool {
        self.writer_info().is_some_and(|writer| {
            let deadline =
                writer.promise.max(self.end().until.saturating_add(writer.flush_interval));
            writer.is_running() == Some(true) || before(now(), LATENESS_MAX) <= deadline
        })
    }

    /// The time up to which the timeline has every revision, if its backup process meets its
    /// heartbeat deadline. Without one, that is the recorded time.
    #[must_use]
    pub fn idle_until(&self) -> Nanos {
        let confirmed_until =
            |writer: &WriterInfo| writer.promise.min(now().saturating_sub(writer.flush_interval));
        self.writer_info().map_or(0, confirmed_until).max(self.end().until)
    }

    /// A mark for a time in the current idle period. A restore must not miss changes, so the backup
    /// process must be verifiably running.
    pub(crate) fn idle_mark(&self, time: Nanos) -> Option<Mark> {
        let end = self.end();
        let until = self.idle_until();
        let is_in_idle_period = time > end.until && until > end.until;
        if !is_in_idle_period || self.writer_info()?.is_running() != Some(true) {
            return None;
        }
        warn!(
            since = format_time(end.until),
            "taking the cluster for idle, since the follower runs and has stored no change"
        );
        Some(Mark { until, ..end })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::Head;

    #[test]
    fn a_heartbeat_deadline_counts_until_it_expires_or_its_process_is_known_to_be_gone() {
        let here =
            WriterInfo { promise: 90, ..WriterInfo::for_current_process(Duration::from_secs(5)) };
        let gone = WriterInfo { started: here.started + 1, ..here.clone() };
        let elsewhere = WriterInfo { machine: "other".to_owned(), ..here.clone() };
        let withdrawn = WriterInfo { promise: 0, ..here.clone() };
        for (presence, until, restores, has_active_writer) in [
            (Some(here), 90, true, true),
            (Some(elsewhere), 90, false, false),
            (Some(withdrawn), 20, false, true),
            (Some(gone), 20, false, false),
            (None, 20, false, false),
        ] {
            let mark = Mark { revision: 5, reached: 10, until: 20 };
            let head = Some(Head { mark, presence, ..Head::default() });
            let timeline = Timeline { head, ..Timeline::default() };
            assert_eq!(timeline.idle_until(), until);
            assert_eq!(timeline.idle_mark(50).is_some(), restores);
            assert_eq!(timeline.has_active_writer(), has_active_writer);
        }
    }
}
