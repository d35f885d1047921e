//! The current configuration, and the leader's view of each member in it.

mod inflights;
mod progress;

pub use inflights::Inflights;
pub use progress::{Progress, ProgressMap, ProgressState};

use std::collections::BTreeMap;
use std::fmt;

use crate::pb::ConfState;
use crate::quorum::{JointConfig, MajorityConfig, VoteResult};

/// The current configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Config {
    /// The voters.
    pub voters: JointConfig,
    /// Whether the leader leaves the joint configuration automatically. Invariant: false when not
    /// joint.
    pub auto_leave: bool,
    /// Members that receive the log but have no vote. Invariant: disjoint from the voters of both
    /// halves.
    pub learners: MajorityConfig,
    /// Outgoing voters that become learners when the joint configuration is left. Until then they
    /// are voters, and a voter cannot be a learner. Invariant: a subset of the outgoing voters.
    pub learners_next: MajorityConfig,
}

impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "voters={}", self.voters)?;
        if !self.learners.is_empty() {
            write!(f, " learners={}", self.learners)?;
        }
        if !self.learners_next.is_empty() {
            write!(f, " learners_next={}", self.learners_next)?;
        }
        if self.auto_leave {
            f.write_str(" autoleave")?;
        }
        Ok(())
    }
}

/// The configuration with the progress of its members and the votes of an election.
#[derive(Clone, Debug)]
pub struct ProgressTracker {
    /// The current configuration.
    pub config: Config,
    /// The progress of each member. Invariant: exactly the members of `config`.
    pub progress: ProgressMap,
    votes: BTreeMap<u64, bool>,
    max_inflight: usize,
    max_inflight_bytes: u64,
}

impl ProgressTracker {
    /// Creates a tracker of the empty configuration.
    pub fn new(max_inflight: usize, max_inflight_bytes: u64) -> Self {
        Self {
            config: Config::default(),
            progress: ProgressMap::default(),
            votes: BTreeMap::new(),
            max_inflight,
            max_inflight_bytes,
        }
    }

    /// Creates a tracker of the empty configuration with the limits of this one.
    pub(crate) fn cleared(&self) -> Self {
        Self::new(self.max_inflight, self.max_inflight_bytes)
    }

    pub(crate) const fn new_inflights(&self) -> Inflights {
        Inflights::new(self.max_inflight, self.max_inflight_bytes)
    }

    /// Returns the configuration in the form in which snapshots store it.
    pub fn conf_state(&self) -> ConfState {
        ConfState {
            voters: self.config.voters.incoming.ids().to_vec(),
            voters_outgoing: self.config.voters.outgoing.ids().to_vec(),
            learners: self.config.learners.ids().to_vec(),
            learners_next: self.config.learners_next.ids().to_vec(),
            auto_leave: Some(self.config.auto_leave),
        }
    }

    /// Returns the highest index that a quorum is known to have in its logs.
    pub fn committed(&self) -> u64 {
        self.config
            .voters
            .committed_index(|id| self.progress.get(id).map(|progress| progress.match_index))
    }

    /// Whether the leader has heard from a quorum since the last time it checked this.
    pub fn quorum_active(&self) -> bool {
        let vote = |id| {
            let progress = self.progress.get(id)?;
            if progress.is_learner { None } else { Some(progress.recent_active) }
        };
        self.config.voters.vote_result(vote) == VoteResult::Won
    }

    pub(crate) fn reset_votes(&mut self) {
        self.votes.clear();
    }

    /// Records a vote; only the first vote of a member counts.
    pub(crate) fn record_vote(&mut self, id: u64, granted: bool) {
        self.votes.entry(id).or_insert(granted);
    }

    pub(crate) fn has_vote_of(&self, id: u64) -> bool {
        self.votes.get(&id) == Some(&true)
    }

    /// Counts the votes of the current election.
    pub(crate) fn tally_votes(&self) -> VoteTally {
        let votes = self
            .progress
            .iter()
            .filter(|(_, progress)| !progress.is_learner)
            .filter_map(|(id, _)| self.votes.get(&id));
        let (granted, rejected) =
            votes.fold((0, 0), |(yes, no), &vote| if vote { (yes + 1, no) } else { (yes, no + 1) });
        let result = self.config.voters.vote_result(|id| self.votes.get(&id).copied());
        VoteTally { granted, rejected, result }
    }
}

/// The votes received in an election so far, and their result.
pub(crate) struct VoteTally {
    pub(crate) granted: usize,
    pub(crate) rejected: usize,
    pub(crate) result: VoteResult,
}
