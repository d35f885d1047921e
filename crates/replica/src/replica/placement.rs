//! Leader placement. Transfers the leadership of a healthy cluster away from a leader that is slow
//! or short of disk space, and to the voter with the highest priority.
//!
//! A follower reports its priority in each heartbeat response, in a field that Raft does not read
//! there. Time is counted in rounds of one election timeout. A transfer stalls writes, so attempts
//! back off exponentially.
// DIFF(etcd): in etcd, a leader stays until it fails, stops, or is told to transfer leadership.

use std::collections::BTreeMap;
use std::time::Duration;

use known_bugs::known_bug;
use raft::{Level, LogLine, Message, MessageType, Storage};

use super::{Replica, UNAPPLIED_MAX};
use crate::log_cache::LogCache;
use crate::message::Effect;
use crate::slow_leader::{SlowLeaderDetector, Slowness, Voter};

/// The number of rounds for which a follower with a higher priority must be eligible before it gets
/// leadership.
const ELIGIBLE_ROUNDS: u32 = 10;
/// The number of rounds for which a member stays leader after a leadership transfer, regardless of
/// priorities.
const POST_TRANSFER_ROUNDS: u32 = 300;
/// The cooldown, in rounds, after a member first finds itself slow.
const COOLDOWN_ROUNDS: u32 = 60;
/// The maximum number of times that a backoff doubles.
const DOUBLINGS_MAX: u32 = 5;

/// What a member knows about who should lead.
#[derive(Debug, Default)]
pub(super) struct Placement {
    /// Ticks since the round has begun.
    ticks: u32,
    /// The remaining cooldown rounds, in which this member neither advertises its priority nor
    /// transfers leadership for being slow.
    cooldown_rounds: u32,
    /// The number of cooldowns so far.
    cooldown_count: u32,
    /// The remaining ticks in which this member advertises no priority, because it is short of disk
    /// space.
    low_space_ticks: u32,
    /// The last leadership transfer to this member.
    last_transfer: Option<Transfer>,
    /// Set while this member leads other voters.
    leader_state: Option<LeaderState>,
}

/// A leadership transfer to this member.
#[derive(Clone, Copy, Debug)]
struct Transfer {
    from: u64,
    term: u64,
}

/// The follower that should lead, according to the priorities.
#[derive(Clone, Copy, Debug)]
struct Transferee {
    id: u64,
    priority: u64,
}

/// What a leader has learned in its term.
#[derive(Debug, Default)]
struct LeaderState {
    /// The other voters.
    followers: BTreeMap<u64, Follower>,
    /// The commit index when the round began. An eligible follower has it at the end.
    committed: u64,
    /// The remaining rounds in which priorities trigger no transfer.
    priority_backoff: u32,
    /// The member that has transferred leadership to this one, while that is the reason for
    /// `priority_backoff`.
    predecessor: Option<u64>,
    /// The remaining rounds in which low disk space triggers no transfer.
    space_backoff: u32,
    /// How many transfers it has tried for either reason.
    transfer_attempts: u32,
    detector: Option<SlowLeaderDetector>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Follower {
    /// The lowest priority that it has reported in this round; `None` if it has sent none.
    priority: Option<u64>,
    /// For how many rounds in a row it has had a higher priority than the leader, and has kept up
    /// with the log.
    eligible_rounds: u32,
}

impl Placement {
    /// Records what a peer's message says about placement. `term` is this member's.
    pub(super) fn record_message(&mut self, message: &Message, term: u64) {
        if message.term != term {
            return;
        }
        if message.msg_type == MessageType::TimeoutNow {
            self.last_transfer = Some(Transfer { from: message.from, term });
        } else if let Some(leader_state) = &mut self.leader_state
            && let Some(follower) = leader_state.followers.get_mut(&message.from)
        {
            let reported = message.reject_hint;
            follower.priority =
                Some(follower.priority.map_or(reported, |lowest| lowest.min(reported)));
        }
    }

    /// Records that a member cannot be reached. If it has transferred leadership in order to
    /// restart, it may have the leadership back.
    pub(super) fn record_unreachable(&mut self, id: u64) {
        let Some(leader_state) = &mut self.leader_state else { return };
        if let Some(follower) = leader_state.followers.get_mut(&id) {
            follower.eligible_rounds = 0;
        }
        if leader_state.predecessor.take_if(|predecessor| *predecessor == id).is_some() {
            leader_state.priority_backoff = 0;
        }
    }

    /// Forgets what this member has learned as the leader.
    pub(super) fn clear_leader_state(&mut self) {
        self.leader_state = None;
    }
}

impl Replica {
    /// When [`Replica::check_pace`] must be called, even if there is no event.
    #[must_use]
    pub fn pace_due(&self) -> Option<Duration> {
        self.placement.leader_state.as_ref()?.detector.as_ref()?.due()
    }

    /// Lets a leader measure whether it is much slower than its followers, and transfer leadership
    /// if so. Call it before each [`Replica::flush`], with the time of a monotonic clock.
    pub fn check_pace(&mut self, now: Duration, out: &mut Vec<Effect>) {
        let Some(LeaderState { detector: Some(detector), .. }) = &mut self.placement.leader_state
        else {
            return;
        };
        let last_index = self.node.storage().last_index();
        let Some(slowness) = detector.check(now, last_index, || voters(&self.node)) else { return };
        if self.placement.cooldown_rounds > 0 || !self.may_transfer() {
            return;
        }
        self.placement.cooldown_rounds =
            COOLDOWN_ROUNDS << self.placement.cooldown_count.min(DOUBLINGS_MAX);
        self.placement.cooldown_count += 1;
        let Slowness { leader_delay, follower, follower_delay } = slowness;
        let text = format!(
            "{:x} is a slow leader: writes wait {} ms for its disk or its processor, and {} ms for {follower:x}. Transferring leadership to {follower:x}",
            self.options.id,
            leader_delay.as_millis(),
            follower_delay.as_millis()
        );
        out.push(Effect::Log(vec![LogLine { level: Level::Warning, text }]));
        self.node.transfer_leader(follower);
    }

    /// Transfers leadership to the most up-to-date of `successors`, if it has kept up.
    pub(super) fn handle_short_of_space(&mut self, successors: &[u64], out: &mut Vec<Effect>) {
        self.placement.low_space_ticks = self.options.change_ticks;
        if known_bug!("full-leader-keeps-leadership") {
            return;
        }
        if !self.may_transfer() {
            return;
        }
        let Some(leader_state) =
            self.placement.leader_state.as_mut().filter(|state| state.space_backoff == 0)
        else {
            return;
        };
        let mut eligible = voters(&self.node);
        eligible.retain(|voter| {
            successors.contains(&voter.id) && voter.match_index >= leader_state.committed
        });
        let Some(Voter { id, .. }) = eligible.into_iter().max_by_key(|voter| voter.match_index)
        else {
            return;
        };
        leader_state.space_backoff = leader_state.record_attempt();
        let text = format!(
            "{:x} is short of disk space, and {id:x} has more. Transferring leadership to {id:x}",
            self.options.id
        );
        out.push(Effect::Log(vec![LogLine { level: Level::Warning, text }]));
        self.node.transfer_leader(id);
    }

    /// The priority that this member reports to its leader: its own while it is able to lead,
    /// otherwise the lowest.
    pub(super) fn advertised_priority(&self) -> u64 {
        let is_behind = self.committed.saturating_sub(self.applied) > UNAPPLIED_MAX;
        let is_cooling_down =
            self.placement.cooldown_rounds > 0 || self.placement.low_space_ticks > 0;
        let cannot_commit = self.is_disk_stalled() || self.abdication.is_some();
        let is_ineligible = is_cooling_down || self.is_stopping || cannot_commit || is_behind;
        if is_ineligible { 0 } else { self.options.leader_priority }
    }

    /// At the end of each round, a leader checks its followers, and transfers leadership if one
    /// should lead instead.
    pub(super) fn tick_placement(&mut self, out: &mut Vec<Effect>) {
        self.placement.low_space_ticks = self.placement.low_space_ticks.saturating_sub(1);
        self.placement.ticks += 1;
        if self.placement.ticks < self.options.election_ticks {
            return;
        }
        self.placement.ticks = 0;
        self.placement.cooldown_rounds = self.placement.cooldown_rounds.saturating_sub(1);
        let mut followers = voters(&self.node);
        followers.retain(|voter| voter.id != self.options.id);
        if !self.is_leader() || followers.is_empty() {
            return self.placement.clear_leader_state();
        }
        let mut leader_state =
            self.placement.leader_state.take().unwrap_or_else(|| self.new_leader_state());
        let local_priority = self.options.leader_priority;
        let transferee = leader_state.end_round(&followers, local_priority, self.committed);
        if let Some(Transferee { id, priority }) = transferee
            && leader_state.priority_backoff == 0
            && self.may_transfer()
        {
            leader_state.priority_backoff = leader_state.record_attempt();
            let text = format!(
                "{:x} has leader priority {local_priority}, and {id:x} has {priority}. Transferring leadership to {id:x}",
                self.options.id
            );
            out.push(Effect::Log(vec![LogLine { level: Level::Info, text }]));
            self.node.transfer_leader(id);
        }
        self.placement.leader_state = Some(leader_state);
    }

    /// Starts tracking the other voters, if this member has just become their leader.
    pub(super) fn start_leader_state(&mut self) {
        let has_other_voters = voters(&self.node).len() > 1;
        self.placement.leader_state =
            if has_other_voters { Some(self.new_leader_state()) } else { None };
    }

    fn new_leader_state(&self) -> LeaderState {
        let options = &self.options;
        let term = self.node.basic_status().hard_state.term;
        let last_transfer =
            self.placement.last_transfer.filter(|transfer| transfer.term + 1 == term);
        let detector = || SlowLeaderDetector::new(options.id, options.tick, options.election_ticks);
        LeaderState {
            priority_backoff: if last_transfer.is_some() { POST_TRANSFER_ROUNDS } else { 0 },
            predecessor: last_transfer.map(|transfer| transfer.from),
            detector: options.hands_over_when_slow.then(detector),
            ..LeaderState::default()
        }
    }

    pub(super) fn may_transfer(&self) -> bool {
        self.is_leader() && !self.is_stopping && self.node.basic_status().lead_transferee == 0
    }
}

impl LeaderState {
    /// Counts a transfer. Returns the rounds for which the next one waits.
    fn record_attempt(&mut self) -> u32 {
        self.transfer_attempts += 1;
        (2 * ELIGIBLE_ROUNDS) << (self.transfer_attempts - 1).min(DOUBLINGS_MAX)
    }

    /// Returns the follower that should lead, once it has been eligible for long enough.
    fn end_round(
        &mut self,
        followers: &[Voter],
        local_priority: u64,
        committed: u64,
    ) -> Option<Transferee> {
        let before = std::mem::take(&mut self.followers);
        let mut best = None;
        for &Voter { id, match_index } in followers {
            let Follower { priority, eligible_rounds } =
                before.get(&id).copied().unwrap_or_default();
            let priority = priority
                .filter(|priority| *priority > local_priority && match_index >= self.committed);
            let eligible_rounds = priority.map_or(0, |_| eligible_rounds.saturating_add(1));
            self.followers.insert(id, Follower { priority: None, eligible_rounds });
            best = best.max(priority.map(|priority| (priority, eligible_rounds, id)));
        }
        self.committed = committed;
        self.priority_backoff = self.priority_backoff.saturating_sub(1);
        self.space_backoff = self.space_backoff.saturating_sub(1);
        if self.priority_backoff == 0 {
            self.predecessor = None;
        }
        // Wait for the best follower, so that leadership is transferred only once.
        let (priority, eligible_rounds, id) = best?;
        if eligible_rounds >= ELIGIBLE_ROUNDS { Some(Transferee { id, priority }) } else { None }
    }
}

/// All voters. Their match indexes are meaningful only on a leader.
fn voters(node: &raft::RawNode<LogCache>) -> Vec<Voter> {
    let mut voters = Vec::new();
    node.with_progress(|id, progress| {
        if !progress.is_learner {
            voters.push(Voter { id, match_index: progress.match_index });
        }
    });
    voters
}
