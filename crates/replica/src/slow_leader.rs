//! Measures whether a leader is much slower than its followers.
//!
//! A write waits until the leader's process is scheduled, and for its disk whenever the quorum
//! needs its copy. Scheduling delay is measured by how late the checks run. For disk latency,
//! the leader samples some entries as probes, and times when each voter has persisted them. A
//! follower's time includes the network and the leader's own pauses, so a cluster that is slow as a
//! whole keeps its leader.

use std::collections::BTreeMap;
use std::time::Duration;

/// Checks and probes in a tick, while there are writes.
const CHECKS_PER_TICK: u32 = 4;
/// A leader is not slow if it delays a write by less than a tick divided by this.
const MIN_DELAY_DIVISOR: u32 = 5;
/// A slow leader delays a write at least this many times as long as a follower takes to store it.
const SLOWNESS_FACTOR: u32 = 4;
/// A window with fewer probes proves nothing.
const PROBES_MIN: usize = 3;
/// The number of election timeouts for which a leader must be slow in every window.
const SLOW_TIMEOUTS_MIN: u32 = 5;

/// The measurements of one leader in one term.
#[derive(Debug)]
pub(crate) struct SlowLeaderDetector {
    id: u64,
    tick: Duration,
    election_timeout: Duration,
    last_check: Option<LastCheck>,
    window: Option<MeasurementWindow>,
    /// How long the leader has been slow in consecutive windows.
    slow_for: Duration,
}

#[derive(Clone, Copy, Debug)]
struct LastCheck {
    at: Duration,
    /// The last index of the log then.
    last_index: u64,
}

/// The finding that a leader has been slow for long enough to transfer leadership.
#[derive(Debug, Default)]
pub(crate) struct Slowness {
    /// How long a write waits for the leader.
    pub(crate) leader_delay: Duration,
    /// The followers that are much faster, and how long each takes to store an entry.
    pub(crate) faster: BTreeMap<u64, Duration>,
}

/// The measurements of about one election timeout. A window begins with a write, so an idle leader
/// needs no checks.
#[derive(Debug, Default)]
struct MeasurementWindow {
    started_at: Duration,
    /// When the next check is due.
    due: Duration,
    /// The sum of the squares of the times by which checks were late, in square microseconds.
    squared_lateness: u128,
    probe: Option<Probe>,
    /// When the last probe has begun.
    probe_started_at: Duration,
    /// For each voter, how long it took to store the entries of the probes.
    delays: BTreeMap<u64, Vec<Duration>>,
}

/// An entry whose replication is timed.
#[derive(Debug)]
struct Probe {
    index: u64,
    /// The voters that have stored it.
    acked_by: Vec<u64>,
}

impl SlowLeaderDetector {
    pub(crate) fn new(id: u64, tick: Duration, election_ticks: u32) -> Self {
        let election_timeout = tick * election_ticks;
        Self {
            id,
            tick,
            election_timeout,
            last_check: None,
            window: None,
            slow_for: Duration::ZERO,
        }
    }

    /// When [`SlowLeaderDetector::check`] must be called at the latest.
    pub(crate) fn due(&self) -> Option<Duration> {
        self.window.as_ref().map(|round| round.due)
    }

    /// Samples the state before a flush. `last_index` is the end of the Raft log, and `voters` has
    /// each voter's ID and match index.
    pub(crate) fn check(
        &mut self,
        now: Duration,
        last_index: u64,
        voters: impl Iterator<Item = (u64, u64)>,
    ) -> Option<Slowness> {
        let interval = self.tick / CHECKS_PER_TICK;
        let previous = self.last_check;
        self.last_check = Some(LastCheck { at: now, last_index });
        let previous = previous?;
        if last_index > previous.last_index {
            // New entries were sent off by the flush that followed the last check.
            let sent_at = previous.at;
            let window = self
                .window
                .get_or_insert_with(|| MeasurementWindow::new(sent_at, sent_at + interval));
            let is_probe_due =
                window.delays.is_empty() || sent_at >= window.probe_started_at + interval;
            if window.probe.is_none() && is_probe_due {
                window.probe = Some(Probe { index: last_index, acked_by: Vec::new() });
                window.probe_started_at = sent_at;
            }
        }
        let window = self.window.as_mut()?;
        if let Some(lateness) = now.checked_sub(window.due) {
            window.squared_lateness += lateness.as_micros().pow(2);
            window.due = now + interval;
        }
        window.update_probe(now, voters, self.id, self.tick);
        if window.probe.is_some() || now < window.started_at + self.election_timeout {
            return None;
        }
        if window.probe_count() < PROBES_MIN
            && now < window.probe_started_at + self.election_timeout
        {
            return None;
        }
        let window = self.window.take()?;
        let span = now - window.started_at;
        let slowness = window
            .slowness(self.id, span)
            .filter(|slowness| slowness.leader_delay >= self.tick / MIN_DELAY_DIVISOR);
        self.slow_for = match slowness {
            // One long pause is not enough.
            Some(_) => self.slow_for + span.min(2 * self.election_timeout),
            None => Duration::ZERO,
        };
        if self.slow_for >= SLOW_TIMEOUTS_MIN * self.election_timeout { slowness } else { None }
    }
}

impl MeasurementWindow {
    fn new(started_at: Duration, due: Duration) -> Self {
        Self { started_at, due, probe_started_at: started_at, ..Self::default() }
    }

    fn probe_count(&self) -> usize {
        self.delays.values().map(Vec::len).max().unwrap_or(0)
    }

    /// Records who has stored the probe's entry. Once the leader has, it waits for followers only
    /// until `limit`.
    fn update_probe(
        &mut self,
        now: Duration,
        voters: impl Iterator<Item = (u64, u64)>,
        leader: u64,
        limit: Duration,
    ) {
        let Some(probe) = &mut self.probe else { return };
        let delay = now - self.probe_started_at;
        let is_timed_out = delay >= limit && probe.acked_by.contains(&leader);
        let mut is_complete = true;
        for (id, match_index) in voters {
            if (match_index >= probe.index || is_timed_out) && !probe.acked_by.contains(&id) {
                probe.acked_by.push(id);
                // A follower that has not responded must never look faster than the leader.
                let delay = if match_index >= probe.index { delay } else { Duration::MAX };
                self.delays.entry(id).or_default().push(delay);
            }
            is_complete &= probe.acked_by.contains(&id);
        }
        if is_complete {
            self.probe = None;
        }
    }

    /// Compares the leader with its followers.
    fn slowness(self, leader: u64, span: Duration) -> Option<Slowness> {
        let sampled = self.delays.into_iter().filter(|(_, delays)| delays.len() >= PROBES_MIN);
        let mut medians: BTreeMap<u64, Duration> =
            sampled.map(|(id, delays)| (id, median(delays))).collect();
        // A write hits a pause with probability pause / span, and then waits for half of it.
        let scheduling_delay = self.squared_lateness / (2 * span.as_micros().max(1));
        let leader_delay =
            medians.remove(&leader)?.saturating_add(Duration::from_micros(scheduling_delay as u64));
        medians.retain(|_, delay| leader_delay / SLOWNESS_FACTOR >= *delay);
        if medians.is_empty() { None } else { Some(Slowness { leader_delay, faster: medians }) }
    }
}

fn median(mut delays: Vec<Duration>) -> Duration {
    delays.sort_unstable();
    delays[delays.len() / 2]
}

#[cfg(test)]
mod tests;
