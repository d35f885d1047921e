//! Shared scans (*sweeps*), which sync any number of unsynced watchers with a single read of the
//! backend.
//!
//! A sweep reads from the lowest revision that one of its watchers lacks up to the hub's, in as
//! many passes as that takes. It looks each record up among its watchers, so those without events
//! cost nothing on the way. A watcher joins the sweep that is in progress if that has not passed
//! its revision, and otherwise waits for the next one.
//!
//! Watchers are sorted into *lanes* by how far they are behind, and each lane has its own sweeps.
//! So a watcher waits only for those that are about as far behind as itself.
//!
//! After a reconnect, a client creates its watchers one after the other. To avoid rereading the
//! records for every few watchers, new watchers wait for a *pause* after a sweep that has read many
//! records without an event.

use std::collections::BTreeSet;
use std::time::Duration;

use super::group::Group;
use super::pass::{Pass, ScanResult, WATCHERS_MAX};
use super::watcher::{SyncState, WatcherKey};
use super::{Hub, Response};
use crate::Error;

pub(super) const LANES: usize = 5;
/// The first lane is for watchers that lack at most this many revisions.
pub(super) const NEAR_REVISIONS: i64 = 256;
/// Each further lane reaches this many times as far, and the last one has no limit.
const LANE_FACTOR: i64 = 16;

/// The pause for each record without an event, which is many times as long as reading it takes.
const PAUSE_PER_ROW: Duration = Duration::from_micros(4);
/// No pause follows a sweep with fewer such records.
const PAUSE_ROWS_MIN: usize = 1024;
/// The longest pause. In etcd, every watcher that is behind may wait this long.
const PAUSE_MAX: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Lanes {
    lanes: [Lane; LANES],
    /// The number of watchers in all sweeps.
    watchers: usize,
}

#[derive(Debug, Default)]
struct Lane {
    /// The sweep that is in progress, if it has watchers, and the next one.
    sweeps: [Sweep; 2],
    /// The index of the current sweep in `sweeps`.
    current: u8,
    /// The records without an event that the latest sweep has read.
    unwanted_rows: usize,
    pause_end: Option<Duration>,
    /// Whether the next sweep has a watcher that is not new, and therefore does not wait for the
    /// end of the pause.
    is_urgent: bool,
}

#[derive(Debug, Default)]
struct Sweep {
    /// The watchers by their `min_revision`, which is only brought up to date when they leave.
    watchers: BTreeSet<(i64, WatcherKey)>,
    group: Group,
    /// How many of them do not allow fragments.
    unfragmented: usize,
    /// None of them lacks a revision below this one.
    position: i64,
    /// Watchers leave the sweep once it reaches this revision, so that a high write rate cannot
    /// starve the next sweep.
    end: i64,
}

/// Identifies a sweep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SweepKey {
    lane: u8,
    side: u8,
}

impl Sweep {
    /// The first revision that a watcher lacks, and that watcher.
    fn first(&self) -> Option<(i64, WatcherKey)> {
        let (min_revision, watcher) = *self.watchers.first()?;
        Some((min_revision.max(self.position), watcher))
    }
}

impl Lane {
    fn current(&self) -> &Sweep {
        &self.sweeps[usize::from(self.current)]
    }

    fn current_mut(&mut self) -> &mut Sweep {
        &mut self.sweeps[usize::from(self.current)]
    }

    fn has_next(&self) -> bool {
        !self.sweeps[usize::from(1 - self.current)].watchers.is_empty()
    }

    fn is_ready(&self) -> bool {
        !self.current().watchers.is_empty()
            || self.has_next() && (self.is_urgent || self.pause_end.is_none())
    }

    /// Begins the next sweep unless one is in progress.
    fn begin(&mut self, end: i64) {
        if self.current().watchers.is_empty() {
            self.current = 1 - self.current;
            self.current_mut().end = end;
            self.unwanted_rows = 0;
            self.is_urgent = false;
        }
    }

    /// Records a pass of the current sweep.
    fn advance(&mut self, position: i64, unwanted_rows: usize, now: Duration) {
        self.current_mut().position = position;
        self.unwanted_rows += unwanted_rows;
        let rows = u32::try_from(self.unwanted_rows).unwrap_or(u32::MAX);
        let pause = (PAUSE_PER_ROW * rows).min(PAUSE_MAX);
        self.pause_end = (self.unwanted_rows >= PAUSE_ROWS_MIN).then_some(now + pause);
    }
}

impl Lanes {
    pub(super) fn watchers(&self) -> usize {
        self.watchers
    }

    /// Whether there is such a lane, and it can make a pass now.
    pub(super) fn is_ready(&self, lane: usize) -> bool {
        self.lanes.get(lane).is_some_and(Lane::is_ready)
    }

    pub(super) fn is_any_ready(&self) -> bool {
        self.watchers > 0 && self.lanes.iter().any(Lane::is_ready)
    }

    /// When the earliest pause with waiting watchers ends.
    pub(super) fn next_pause_end(&self) -> Option<Duration> {
        self.lanes.iter().filter(|lane| lane.has_next()).filter_map(|lane| lane.pause_end).min()
    }

    pub(super) fn end_pauses(&mut self, now: Duration) {
        for lane in &mut self.lanes {
            lane.pause_end.take_if(|end| *end <= now);
        }
    }

    /// A watcher that lacks a revision below this one.
    pub(super) fn first_below(&self, revision: i64) -> Option<WatcherKey> {
        let mut firsts = self.lanes.iter().flat_map(|lane| &lane.sweeps).filter_map(Sweep::first);
        firsts.find(|(first, _)| *first < revision).map(|(_, watcher)| watcher)
    }
}

impl Hub {
    /// Puts a watcher that is behind into a sweep.
    pub(super) fn join_sweep(&mut self, key: WatcherKey, is_new: bool) {
        let watcher = &mut self.watchers[key];
        let laps = (self.revision - watcher.min_revision) / NEAR_REVISIONS;
        let number = laps.checked_ilog(LANE_FACTOR).map_or(0, |log| log as usize + 1);
        let number = number.min(LANES - 1);
        let lane = &mut self.lanes.lanes[number];
        let is_in_time =
            (lane.current().position..lane.current().end).contains(&watcher.min_revision);
        let side = if is_in_time { lane.current } else { 1 - lane.current };
        lane.is_urgent |= !is_in_time && !is_new;
        let sweep = &mut lane.sweeps[usize::from(side)];
        sweep.watchers.insert((watcher.min_revision, key));
        sweep.unfragmented += usize::from(!watcher.fragment);
        let position = sweep.group.add(&watcher.keys, key);
        watcher.state = SyncState::Swept(SweepKey { lane: number as u8, side }, position);
        self.lanes.watchers += 1;
    }

    /// Removes a watcher from its sweep, in whose group it has this position.
    pub(super) fn leave_sweep(&mut self, key: WatcherKey, of: SweepKey, position: usize) {
        let watcher = &mut self.watchers[key];
        let sweep = &mut self.lanes.lanes[usize::from(of.lane)].sweeps[usize::from(of.side)];
        sweep.watchers.remove(&(watcher.min_revision, key));
        sweep.unfragmented -= usize::from(!watcher.fragment);
        watcher.min_revision = watcher.min_revision.max(sweep.position);
        if let Some(moved) = sweep.group.remove(&watcher.keys, position) {
            self.watchers[moved].state = SyncState::Swept(of, position);
        }
        if sweep.watchers.is_empty() {
            *sweep = Sweep::default();
        }
        self.lanes.watchers -= 1;
    }

    /// Makes the next pass of a lane that is ready.
    pub(super) fn sweep(
        &mut self,
        lane: usize,
        now: Duration,
        compact: i64,
        out: &mut Vec<Response>,
    ) -> Result<(), Error> {
        self.lanes.lanes[lane].begin(self.revision + 1);
        let sweep = self.lanes.lanes[lane].current();
        let (first, furthest) = sweep.first().expect("a lane that is ready has watchers");
        let walked = Pass::new(self, compact, &sweep.group, sweep.unfragmented == 0).walk(first);
        let Some(findings) = self.accept(walked, furthest, out)? else { return Ok(()) };
        let ScanResult { end, rows, events, shares, crowd } = findings;
        self.lanes.lanes[lane].advance(end, rows - events.len(), now);
        self.deliver(&events, shares, end, out);
        for watcher in crowd {
            if self.watchers[watcher].state != SyncState::Stalled {
                self.leave(watcher);
                self.enqueue(watcher);
            }
        }
        let sweep = self.lanes.lanes[lane].current();
        if sweep.position >= sweep.end {
            let done: Vec<_> = sweep.watchers.iter().take(WATCHERS_MAX).copied().collect();
            for (_, watcher) in done {
                self.leave(watcher);
                self.go_on(watcher);
            }
        }
        Ok(())
    }
}
