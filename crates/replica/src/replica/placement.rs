//! Detects that the leader of a healthy cluster is slow or short of disk space, or that another
//! voter has a higher priority.
//!
//! A follower reports its priority in each heartbeat response, in a field that Raft does not read
//! there. Time is counted in rounds of one election timeout.

use std::collections::BTreeMap;
use std::time::Duration;

use known_bugs::known_bug;
use raft::Storage;

use super::transfer_rules::Reason;
use super::{Replica, voters};
use crate::message::Effect;
use crate::slow_leader::{SlowLeaderDetector, Slowness};

/// The number of rounds for which a follower with a higher priority must be eligible before it gets
/// leadership.
const ELIGIBLE_ROUNDS: u32 = 10;
/// The number of rounds for which a member stays leader after a leadership transfer, regardless of
/// priorities.
const POST_TRANSFER_ROUNDS: u32 = 300;

/// What a member knows about who should lead.
#[derive(Debug, Default)]
pub(super) struct Placement {
    /// Ticks since the round has begun.
    ticks: u32,
    /// On a leader, the commit index when the round began. A follower that lacks it lags.
    pub(super) round_commit: u64,
    /// The remaining ticks in which this member counts as short of disk space.
    pub(super) low_space_ticks: u32,
    /// Whether its data [does not let it lead](crate::Event::MayLead).
    pub(super) is_outvoted: bool,
    /// Ticks since this member has last led, or had a heartbeat.
    pub(super) leaderless_ticks: u32,
    /// The voters that have more disk space.
    pub(super) nominees: Vec<u64>,
    /// The last finding of `detector`.
    pub(super) slowness: Slowness,
    /// Set while this member leads other voters.
    detector: Option<SlowLeaderDetector>,
    /// The last leadership transfer to this member, while it keeps priorities from counting.
    last_transfer: Option<Transfer>,
    /// On a leader, the priorities that the voters report.
    followers: BTreeMap<u64, Follower>,
}

#[derive(Clone, Copy, Debug)]
struct Transfer {
    from: u64,
    term: u64,
    rounds_left: u32,
}

#[derive(Clone, Copy, Debug, Default)]
struct Follower {
    /// The lowest priority that it has reported in this round; `None` if it has sent none.
    reported: Option<u64>,
    /// The same for the last round.
    priority: u64,
    /// For how many rounds in a row it has had a higher priority than the leader, and no handicap.
    eligible_rounds: u32,
}

impl Placement {
    pub(super) fn record_priority(&mut self, from: u64, priority: u64) {
        let Some(Follower { reported, .. }) = self.followers.get_mut(&from) else { return };
        *reported = Some(reported.map_or(priority, |lowest| lowest.min(priority)));
    }

    /// Records that the leader of `term` has told this member to take over.
    pub(super) fn record_transfer(&mut self, from: u64, term: u64) {
        self.last_transfer = Some(Transfer { from, term, rounds_left: POST_TRANSFER_ROUNDS });
    }

    /// Records that a member cannot be reached. If it has transferred leadership in order to
    /// restart, it may have the leadership back.
    pub(super) fn record_unreachable(&mut self, id: u64) {
        if let Some(follower) = self.followers.get_mut(&id) {
            follower.eligible_rounds = 0;
        }
        self.last_transfer.take_if(|transfer| transfer.from == id);
    }

    /// A follower's priority, if it has been eligible for long enough.
    pub(super) fn lasting_priority(&self, id: u64) -> Option<u64> {
        let follower = self.followers.get(&id)?;
        (follower.eligible_rounds >= ELIGIBLE_ROUNDS).then_some(follower.priority)
    }
}

impl Replica {
    /// When [`Replica::check_pace`] must be called, even if there is no event.
    #[must_use]
    pub fn pace_due(&self) -> Option<Duration> {
        self.placement.detector.as_ref()?.due()
    }

    /// Lets a leader measure whether it is much slower than its followers, and transfer leadership
    /// if so. Call it before each [`Replica::flush`], with the time of a monotonic clock.
    pub fn check_pace(&mut self, now: Duration, out: &mut Vec<Effect>) {
        let Some(detector) = &mut self.placement.detector else { return };
        let last_index = self.node.storage().last_index();
        let voters = voters(&self.node).map(|(id, voter)| (id, voter.match_index));
        let Some(slowness) = detector.check(now, last_index, voters) else { return };
        self.placement.slowness = slowness;
        self.transfer_leadership(&mut [Some(Reason::Slow)], out);
    }

    /// Records that these voters have more disk space than this member.
    pub(super) fn detect_low_space(&mut self, transferees: Vec<u64>) -> Option<Reason> {
        self.placement.low_space_ticks = self.options.change_ticks;
        self.placement.nominees = transferees;
        if known_bug!("full-leader-keeps-leadership") {
            return None;
        }
        Some(Reason::LowSpace)
    }

    /// At the end of each round, a leader checks whether a follower has a higher priority.
    pub(super) fn tick_placement(&mut self) -> Option<Reason> {
        let placement = &mut self.placement;
        placement.low_space_ticks = placement.low_space_ticks.saturating_sub(1);
        if placement.ticks == 0 {
            placement.round_commit = self.committed;
        }
        placement.ticks += 1;
        if placement.ticks < self.options.election_ticks {
            return None;
        }
        placement.ticks = 0;
        if self.is_leader() { self.end_round() } else { None }
    }

    fn end_round(&mut self) -> Option<Reason> {
        self.update_slow_leader_detector();
        self.placement.followers.retain(|id, _| self.node.progress().get(*id).is_some());
        let mut best = None;
        for (id, voter) in voters(&self.node) {
            let is_fit = self.handicap_of(id, voter).is_none();
            let follower = self.placement.followers.entry(id).or_default();
            follower.priority = follower.reported.take().unwrap_or(0);
            if is_fit && follower.priority > self.options.leader_priority {
                follower.eligible_rounds = follower.eligible_rounds.saturating_add(1);
                best = best.max(Some((follower.priority, follower.eligible_rounds)));
            } else {
                follower.eligible_rounds = 0;
            }
        }
        let last_transfer = &mut self.placement.last_transfer;
        last_transfer.take_if(|transfer| {
            transfer.rounds_left -= 1;
            transfer.rounds_left == 0 || transfer.term + 1 != self.leadership.term
        });
        // Wait for the best follower, so that leadership is transferred only once.
        let (_, eligible_rounds) = best?;
        (eligible_rounds >= ELIGIBLE_ROUNDS && last_transfer.is_none()).then_some(Reason::Priority)
    }

    /// Forgets what this member has learned under the previous leader, or as that leader.
    pub(super) fn reset_placement(&mut self) {
        self.placement.followers.clear();
        self.placement.detector = None;
        self.update_slow_leader_detector();
        self.backoffs.reset(Reason::Priority);
        self.backoffs.reset(Reason::LowSpace);
    }

    fn update_slow_leader_detector(&mut self) {
        let options = &self.options;
        if options.hands_over_when_slow && self.is_leader() && voters(&self.node).count() > 1 {
            let new = || SlowLeaderDetector::new(options.id, options.tick, options.election_ticks);
            self.placement.detector.get_or_insert_with(new);
        } else {
            self.placement.detector = None;
        }
    }
}
