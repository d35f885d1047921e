//! The reasons for which a member should not lead, and the rule for each.
//!
//! A follower reports its own most urgent reason to the leader. Unless the leader's reason is
//! urgent, its transferee must be better off than itself, so leadership cannot go round in circles.
//! Time is counted in rounds of one election timeout.

use crate::links::GIVEN_WAY;

use Reason::{BlackHole, LowSpace, Outvoted, Priority, Slow, Stalled, Stopping};

/// Why a member should not lead, from the least to the most urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reason {
    /// Another voter has a higher priority.
    Priority,
    /// Its disk or its processor delays writes.
    Slow,
    /// It is short of disk space, and another voter has more.
    LowSpace,
    /// Its large messages reach no quorum.
    BlackHole,
    /// It stores no entries.
    Stalled,
    /// Other voters contradict its data.
    Outvoted,
    /// It is shutting down.
    Stopping,
}

struct Rule {
    reason: Reason,
    /// The `index` in the heartbeat responses of a follower with this reason; 0 reports nothing.
    /// Raft does not read it there, and etcd always sends 0. It is part of the peer protocol.
    hint: u64,
    /// The most urgent reason that a transferee may have itself.
    tolerates: Option<Reason>,
    /// The rounds between two attempts, at first and at most. They double with each attempt,
    /// because a transfer stalls writes.
    backoff: (u32, u32),
}

/// An urgent reason falls back to any voter.
const ANY: Option<Reason> = Some(Stopping);

/// The rules, in the order of [`Reason`]. Low space tolerates itself, because the transferee has
/// more space in any case.
const RULES: [Rule; 7] = [
    Rule { reason: Priority, hint: 0, tolerates: None, backoff: (20, 640) },
    Rule { reason: Slow, hint: 2, tolerates: None, backoff: (60, 1920) },
    Rule { reason: LowSpace, hint: 3, tolerates: Some(LowSpace), backoff: (20, 640) },
    Rule { reason: BlackHole, hint: GIVEN_WAY, tolerates: Some(LowSpace), backoff: (30, u32::MAX) },
    Rule { reason: Stalled, hint: 4, tolerates: ANY, backoff: (0, 0) },
    Rule { reason: Outvoted, hint: 6, tolerates: ANY, backoff: (0, 0) },
    Rule { reason: Stopping, hint: 5, tolerates: ANY, backoff: (0, 0) },
];

impl Reason {
    pub(super) fn hint(self) -> u64 {
        RULES[self as usize].hint
    }

    pub(super) fn from_hint(hint: u64) -> Option<Self> {
        RULES.iter().find(|rule| hint != 0 && rule.hint == hint).map(|rule| rule.reason)
    }
}

/// Whether a voter with this handicap may succeed a leader with this reason.
pub(super) fn may_lead(handicap: Option<Reason>, reason: Reason) -> bool {
    handicap <= RULES[reason as usize].tolerates
}

/// When a member may next transfer leadership, for each reason.
#[derive(Debug, Default)]
pub(super) struct Backoffs {
    /// The ticks so far.
    now: u64,
    timers: [Timer; RULES.len()],
}

#[derive(Clone, Copy, Debug, Default)]
struct Timer {
    /// The length of the last backoff; 0 before the first.
    rounds: u32,
    ends_at: u64,
}

impl Backoffs {
    pub(super) fn tick(&mut self) {
        self.now += 1;
    }

    pub(super) fn is_waiting(&self, reason: Reason) -> bool {
        self.now < self.timers[reason as usize].ends_at
    }

    pub(super) fn record_attempt(&mut self, reason: Reason, election_ticks: u32) {
        let (first, max) = RULES[reason as usize].backoff;
        let timer = &mut self.timers[reason as usize];
        timer.rounds = timer.rounds.saturating_mul(2).clamp(first, max);
        timer.ends_at = self.now + u64::from(timer.rounds) * u64::from(election_ticks);
    }

    pub(super) fn reset(&mut self, reason: Reason) {
        self.timers[reason as usize] = Timer::default();
    }
}
