//! Shares resource usage between reactors, so that the [`Limits`] hold for the whole member, and
//! one connection gets as much with many reactors as with one.
//!
//! A reactor reports its usage when it has changed by a step, and once a second. Ordinary requests
//! stay below a step, so they write to no shared memory. The steps of all reactors together are a
//! sixteenth of a limit.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{Inbox, Limits};

/// The number of reporting steps in a reactor's fair share of a limit.
const REPORT_STEPS: usize = 16;

/// The resource usage of the clients of one or more reactors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    /// Open HTTP/2 connections.
    pub(crate) connections: usize,
    /// Responses that tasks hold for HTTP clients.
    pub(crate) response_reservations: usize,
    pub(crate) calls: usize,
    pub(crate) incomplete_bytes: usize,
    /// The part of `incomplete_bytes` that connections only keep as buffers.
    pub(crate) buffer_bytes: usize,
    pub(crate) unwritten_bytes: usize,
    /// When the oldest incomplete request started.
    pub(crate) oldest_incomplete_at: Option<Instant>,
}

/// What all other reactors have reported.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OtherReactors {
    pub(crate) reactors: usize,
    pub(crate) total: Usage,
    /// The most `buffer_bytes` of one reactor.
    pub(crate) buffer_bytes_max: usize,
}

impl OtherReactors {
    fn add(&mut self, usage: &Usage) {
        self.reactors += 1;
        self.buffer_bytes_max = self.buffer_bytes_max.max(usage.buffer_bytes);
        let total = &mut self.total;
        total.connections += usage.connections;
        total.response_reservations += usage.response_reservations;
        total.calls += usage.calls;
        total.incomplete_bytes += usage.incomplete_bytes;
        total.buffer_bytes += usage.buffer_bytes;
        total.unwritten_bytes += usage.unwritten_bytes;
        total.oldest_incomplete_at =
            total.oldest_incomplete_at.into_iter().chain(usage.oldest_incomplete_at).min();
    }
}

/// The last report of each reactor.
#[derive(Debug, Default)]
pub(crate) struct SharedLoad {
    entries: Mutex<Vec<Entry>>,
    /// Counts the changes of `entries`, so that a reactor needs the lock only after one.
    version: AtomicU64,
    /// Each open request to the leader holds a clone, so the count of references is their number.
    pub(crate) leader_requests: Arc<()>,
}

impl SharedLoad {
    /// The sum of the last reports.
    pub(crate) fn total(&self) -> Usage {
        let mut reactors = OtherReactors::default();
        self.entries.lock().iter().for_each(|entry| reactors.add(&entry.usage));
        reactors.total
    }

    /// The open requests to the leader, of all reactors.
    pub(crate) fn leader_requests_in_flight(&self) -> usize {
        Arc::strong_count(&self.leader_requests) - 1
    }
}

#[derive(Debug)]
struct Entry {
    usage: Usage,
    inbox: Weak<Inbox>,
}

/// One reactor's access to the [`SharedLoad`].
#[derive(Debug)]
pub(crate) struct Reporter {
    shared: Arc<SharedLoad>,
    index: usize,
    /// The version of the shared load table that this reactor has read.
    version: u64,
    last_report: Usage,
    calls_step: usize,
    bytes_step: usize,
}

impl Reporter {
    /// Adds the reactor with this inbox to the shared load table.
    pub(crate) fn open(shared: &Arc<SharedLoad>, inbox: &Arc<Inbox>) -> Self {
        let shared = Arc::clone(shared);
        let reported = Usage::default();
        let mut entries = shared.entries.lock();
        let index = entries.len();
        entries.push(Entry { usage: reported, inbox: Arc::downgrade(inbox) });
        let version = shared.version.fetch_add(1, Ordering::Relaxed);
        drop(entries);
        Self { shared, index, version, last_report: reported, calls_step: 0, bytes_step: 0 }
    }

    /// Whether the shared load table has changed since [`Reporter::read`].
    #[inline]
    pub(crate) fn has_updates(&self) -> bool {
        self.shared.version.load(Ordering::Relaxed) != self.version
    }

    /// Adds up the reports of the other reactors, and fits the steps to their number.
    pub(crate) fn read(&mut self, limits: &Limits) -> OtherReactors {
        let entries = self.shared.entries.lock();
        self.version = self.shared.version.load(Ordering::Relaxed);
        let steps = REPORT_STEPS * entries.len();
        self.calls_step = limits.calls_max / steps;
        self.bytes_step = limits.incomplete_bytes_max.min(limits.unwritten_bytes_max) / steps;
        let mut others = OtherReactors::default();
        for (_, entry) in entries.iter().enumerate().filter(|(index, _)| *index != self.index) {
            others.add(&entry.usage);
        }
        others
    }

    /// Whether one of these values is more than a step away from the last report.
    #[inline]
    pub(crate) fn is_report_due(&self, calls: usize, incomplete: usize, unwritten: usize) -> bool {
        let Usage { incomplete_bytes, unwritten_bytes, .. } = self.last_report;
        calls.abs_diff(self.last_report.calls) > self.calls_step
            || incomplete.abs_diff(incomplete_bytes) > self.bytes_step
            || unwritten.abs_diff(unwritten_bytes) > self.bytes_step
    }

    pub(crate) fn report(&mut self, usage: Usage) {
        if usage == self.last_report {
            return;
        }
        self.last_report = usage;
        if let Some(entry) = self.shared.entries.lock().get_mut(self.index) {
            entry.usage = usage;
            self.shared.version.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Wakes the other reactor whose report has the lowest `rank`. Reports without a rank are left
    /// out.
    pub(crate) fn wake_lowest_ranked<R: Ord>(&self, rank: impl Fn(&Usage) -> Option<R>) {
        let entries = self.shared.entries.lock();
        let others = entries.iter().enumerate().filter(|(index, _)| *index != self.index);
        let ranked = others.filter_map(|(_, entry)| Some((rank(&entry.usage)?, entry)));
        let first = ranked.min_by(|a, b| a.0.cmp(&b.0));
        let inbox = first.and_then(|(_, entry)| entry.inbox.upgrade());
        drop(entries);
        if let Some(inbox) = inbox {
            inbox.wake();
        }
    }
}
