//! Runs the [`IdentityCheck`] of a member that may have lost its data, and the check for
//! [`MissedMembers`] that follows it after a restore.

use raft::{Message, RawNode};

use super::{Options, Replica, voters};
use crate::identity::IdentityCheck;
use crate::log_cache::LogCache;
use crate::message::{Effect, Event};
use crate::missed::{MissedMembers, RaftState};

impl Replica {
    /// Keeps a new replica out of Raft for as long as `check` demands.
    #[must_use]
    pub fn with_identity_check(mut self, check: Option<IdentityCheck>) -> Self {
        self.identity = check.map(|check| Box::new(check.timed_by(&self.options)));
        self
    }

    /// Keeps the peers that a restore has missed out of Raft.
    #[must_use]
    pub fn with_missed_members(mut self, check: Option<MissedMembers>) -> Self {
        self.missed = check.map(Box::new);
        self
    }

    pub(super) fn tick_identity_check(&mut self, out: &mut Vec<Effect>) {
        if let Some(check) = &mut self.identity {
            check.tick(self.node.progress().iter().map(|(id, _)| id), out);
            self.campaign_if_only_voter();
        } else if let Some(check) = &mut self.missed {
            check.tick(raft_state(&self.node, &self.options), out);
        }
    }

    pub(super) fn identity_admits(&mut self, message: &Message, out: &mut Vec<Effect>) -> bool {
        if let Some(check) = &mut self.identity {
            return check.admits(message, out);
        }
        let Some(check) = &mut self.missed else { return true };
        let is_member = self.node.progress().iter().any(|(id, _)| id == message.from);
        check.admits(message, is_member, raft_state(&self.node, &self.options))
    }

    pub(super) fn identity_allows_campaign(&self) -> bool {
        self.identity.as_ref().is_none_or(|check| {
            let voters: Vec<u64> = voters(&self.node).map(|(id, _)| id).collect();
            check.may_campaign(&voters, self.options.pre_vote)
        })
    }

    pub(super) fn identity_allows_proposals(&self) -> bool {
        self.identity.as_ref().is_none_or(|check| !check.holds_proposals())
    }

    /// Passes on the messages that need not wait any longer, and ends the check if that is due.
    pub(super) fn advance_identity_check(&mut self, out: &mut Vec<Effect>) {
        while let Some(message) = self.identity.as_mut().and_then(|check| check.release()) {
            self.handle(Event::Peer(*message), out);
        }
        let has_leader = || self.node.basic_status().soft_state.lead != raft::NONE;
        let ended = self.identity.take_if(|check| !check.advance(has_leader()));
        if let Some((ended, missed)) = ended.zip(self.missed.as_mut()) {
            ended.unaware_peers().for_each(|id| missed.clear(id));
        }
    }
}

fn raft_state(node: &RawNode<LogCache>, options: &Options) -> RaftState {
    RaftState {
        leader: node.basic_status().soft_state.lead,
        is_only_voter: voters(node).map(|(id, _)| id).eq([options.id]),
        election_ticks: options.election_ticks,
    }
}
