//! Runs the [`IdentityCheck`] of a member that may have lost its data, and the check for
//! [`MissedMembers`] that follows it after a restore.

use raft::Message;

use super::{Replica, voters};
use crate::identity::IdentityCheck;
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
        let Some(check) = &mut self.identity else {
            if let Some(mut check) = self.missed.take() {
                check.tick(self.raft_state(), out);
                self.missed = Some(check);
            }
            return;
        };
        check.tick(self.node.progress().iter().map(|(id, _)| id), out);
        self.campaign_if_only_voter();
    }

    pub(super) fn identity_admits(&mut self, message: &Message, out: &mut Vec<Effect>) -> bool {
        if let Some(check) = &mut self.identity {
            return check.admits(message, out);
        }
        let Some(mut check) = self.missed.take() else { return true };
        let is_member = self.node.progress().iter().any(|(id, _)| id == message.from);
        let is_admitted = check.admits(message, is_member, self.raft_state());
        self.missed = Some(check);
        is_admitted
    }

    fn raft_state(&self) -> RaftState {
        RaftState {
            leader: self.node.basic_status().soft_state.lead,
            is_only_voter: voters(&self.node).map(|(id, _)| id).eq([self.options.id]),
            election_ticks: self.options.election_ticks,
        }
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
