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
use crate::pace::{Pace, Slowness, Voter};

/// The number of rounds for which a follower with a higher priority must be fit before it gets the
/// leadership.
const FIT_ROUNDS: u32 = 10;
/// The number of rounds for which a member stays leader after a leadership transfer, regardless of
/// priorities.
const HANDED_ROUNDS: u32 = 300;
/// The cooldown, in rounds, after a member first finds itself slow.
const REST_ROUNDS: u32 = 60;
/// The maximum number of times that a backoff doubles.
const DOUBLINGS_MAX: u32 = 5;

/// What a member knows about who should lead.
#[derive(Debug, Default)]
pub(super) struct Placement {
    /// Ticks since the round has begun.
    ticks: u32,
    /// The remaining cooldown rounds, in which this member neither advertises its priority nor
    /// transfers leadership for being slow.
    rest: u32,
    /// The number of cooldowns so far.
    rests: u32,
    /// The remaining ticks in which this member advertises no priority, because it is short of disk
    /// space.
    short_ticks: u32,
    /// The last leadership transfer to this member.
    handed_by: Option<Transfer>,
    /// Set while this member leads other voters.
    tenure: Option<Tenure>,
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
struct Tenure {
    /// The other voters.
    followers: BTreeMap<u64, Follower>,
    /// The commit index when the round began. A fit follower has it at the end of the round.
    committed: u64,
    /// The remaining rounds in which priorities trigger no transfer.
    wait: u32,
    /// The member that has transferred leadership to this one, while that is the reason for `wait`.
    predecessor: Option<u64>,
    /// The remaining rounds in which low disk space triggers no transfer.
    space_wait: u32,
    /// How many transfers it has tried for either reason.
    attempts: u32,
    pace: Option<Pace>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Follower {
    /// The lowest priority that it has reported in this round; `None` if it has been silent.
    priority: Option<u64>,
    /// For how many rounds in a row it has had a higher priority than the leader, and has kept up
    /// with the log.
    fit_rounds: u32,
}

impl Placement {
    /// Records what a peer's message says about placement. `term` is this member's.
    pub(super) fn hear(&mut self, message: &Message, term: u64) {
        if message.term != term {
            return;
        }
        if message.msg_type == MessageType::TimeoutNow {
            self.handed_by = Some(Transfer { from: message.from, term });
        } else if let Some(tenure) = &mut self.tenure
            && let Some(follower) = tenure.followers.get_mut(&message.from)
        {
            let told = message.reject_hint;
            follower.priority = Some(follower.priority.map_or(told, |lowest| lowest.min(told)));
        }
    }

    /// Records that a member cannot be reached. If it has transferred leadership in order to
    /// restart, it may have the leadership back.
    pub(super) fn miss(&mut self, id: u64) {
        let Some(tenure) = &mut self.tenure else { return };
        if let Some(follower) = tenure.followers.get_mut(&id) {
            follower.fit_rounds = 0;
        }
        if tenure.predecessor.take_if(|predecessor| *predecessor == id).is_some() {
            tenure.wait = 0;
        }
    }

    /// Forgets what this member has learned as the leader.
    pub(super) fn end_tenure(&mut self) {
        self.tenure = None;
    }
}

impl Replica {
    /// When [`Replica::check_pace`] must be called, even if there is no event.
    #[must_use]
    pub fn pace_due(&self) -> Option<Duration> {
        self.placement.tenure.as_ref()?.pace.as_ref()?.due()
    }

    /// Lets a leader measure whether it is much slower than its followers, and transfer leadership
    /// if so. Call it before each [`Replica::flush`], with the time of a monotonic clock.
    pub fn check_pace(&mut self, now: Duration, out: &mut Vec<Effect>) {
        let Some(Tenure { pace: Some(pace), .. }) = &mut self.placement.tenure else { return };
        let last_index = self.node.storage().last_index();
        let Some(slowness) = pace.check(now, last_index, || voters(&self.node)) else { return };
        if self.placement.rest > 0 || !self.may_transfer() {
            return;
        }
        self.placement.rest = REST_ROUNDS << self.placement.rests.min(DOUBLINGS_MAX);
        self.placement.rests += 1;
        let Slowness { own, follower, theirs } = slowness;
        let text = format!(
            "{:x} is a slow leader: writes wait {} ms for its disk or its processor, and {} ms for {follower:x}. Transferring leadership to {follower:x}",
            self.options.id,
            own.as_millis(),
            theirs.as_millis()
        );
        out.push(Effect::Log(vec![LogLine { level: Level::Warning, text }]));
        self.node.transfer_leader(follower);
    }

    /// Transfers leadership to the most up-to-date of `successors`, if it has kept up.
    pub(super) fn handle_short_of_space(&mut self, successors: &[u64], out: &mut Vec<Effect>) {
        self.placement.short_ticks = self.options.change_ticks;
        if known_bug!("full-leader-keeps-leadership") {
            return;
        }
        if !self.may_transfer() {
            return;
        }
        let Some(tenure) = self.placement.tenure.as_mut().filter(|it| it.space_wait == 0) else {
            return;
        };
        let mut fit = voters(&self.node);
        fit.retain(|it| successors.contains(&it.id) && it.match_index >= tenure.committed);
        let Some(Voter { id, .. }) = fit.into_iter().max_by_key(|it| it.match_index) else {
            return;
        };
        tenure.space_wait = tenure.record_attempt();
        let text = format!(
            "{:x} is short of disk space, and {id:x} has more. Transferring leadership to {id:x}",
            self.options.id
        );
        out.push(Effect::Log(vec![LogLine { level: Level::Warning, text }]));
        self.node.transfer_leader(id);
    }

    /// The priority that this member reports to its leader: its own while it is fit to lead,
    /// otherwise the lowest.
    pub(super) fn claimed_priority(&self) -> u64 {
        let is_behind = self.committed.saturating_sub(self.applied) > UNAPPLIED_MAX;
        let is_resting = self.placement.rest > 0 || self.placement.short_ticks > 0;
        let is_unfit = is_resting || self.is_stopping || self.is_stalled() || is_behind;
        if is_unfit { 0 } else { self.options.leader_priority }
    }

    /// At the end of each round, a leader checks its followers, and transfers leadership if one
    /// should lead instead.
    pub(super) fn tick_placement(&mut self, out: &mut Vec<Effect>) {
        self.placement.short_ticks = self.placement.short_ticks.saturating_sub(1);
        self.placement.ticks += 1;
        if self.placement.ticks < self.options.election_ticks {
            return;
        }
        self.placement.ticks = 0;
        self.placement.rest = self.placement.rest.saturating_sub(1);
        let mut followers = voters(&self.node);
        followers.retain(|voter| voter.id != self.options.id);
        if !self.leads() || followers.is_empty() {
            return self.placement.end_tenure();
        }
        let mut tenure = self.placement.tenure.take().unwrap_or_else(|| self.new_tenure());
        let own = self.options.leader_priority;
        let favorite = tenure.end_round(&followers, own, self.committed);
        if let Some(Transferee { id, priority }) = favorite
            && tenure.wait == 0
            && self.may_transfer()
        {
            tenure.wait = tenure.record_attempt();
            let text = format!(
                "{:x} has leader priority {own}, and {id:x} has {priority}. Transferring leadership to {id:x}",
                self.options.id
            );
            out.push(Effect::Log(vec![LogLine { level: Level::Info, text }]));
            self.node.transfer_leader(id);
        }
        self.placement.tenure = Some(tenure);
    }

    /// Starts tracking the other voters, if this member has just become their leader.
    pub(super) fn begin_tenure(&mut self) {
        self.placement.tenure = (voters(&self.node).len() > 1).then(|| self.new_tenure());
    }

    fn new_tenure(&self) -> Tenure {
        let options = &self.options;
        let term = self.node.basic_status().hard_state.term;
        let handed_by = self.placement.handed_by.filter(|transfer| transfer.term + 1 == term);
        let pace = || Pace::new(options.id, options.tick, options.election_ticks);
        Tenure {
            wait: if handed_by.is_some() { HANDED_ROUNDS } else { 0 },
            predecessor: handed_by.map(|transfer| transfer.from),
            pace: options.hands_over_when_slow.then(pace),
            ..Tenure::default()
        }
    }

    fn may_transfer(&self) -> bool {
        self.leads() && !self.is_stopping && self.node.basic_status().lead_transferee == 0
    }
}

impl Tenure {
    /// Counts a transfer. Returns the rounds for which the next one waits.
    fn record_attempt(&mut self) -> u32 {
        self.attempts += 1;
        (2 * FIT_ROUNDS) << (self.attempts - 1).min(DOUBLINGS_MAX)
    }

    /// Returns the follower that should lead, once it has been eligible for long enough.
    fn end_round(&mut self, followers: &[Voter], own: u64, committed: u64) -> Option<Transferee> {
        let before = std::mem::take(&mut self.followers);
        let mut best = None;
        for &Voter { id, match_index } in followers {
            let Follower { priority, fit_rounds } = before.get(&id).copied().unwrap_or_default();
            let priority =
                priority.filter(|priority| *priority > own && match_index >= self.committed);
            let fit_rounds = priority.map_or(0, |_| fit_rounds.saturating_add(1));
            self.followers.insert(id, Follower { priority: None, fit_rounds });
            best = best.max(priority.map(|priority| (priority, fit_rounds, id)));
        }
        self.committed = committed;
        self.wait = self.wait.saturating_sub(1);
        self.space_wait = self.space_wait.saturating_sub(1);
        if self.wait == 0 {
            self.predecessor = None;
        }
        // Wait for the best follower, so that leadership is transferred only once.
        let (priority, fit_rounds, id) = best?;
        (fit_rounds >= FIT_ROUNDS).then_some(Transferee { id, priority })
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
