//! Lets the leader confirm that a proposer has checked its caller by the current users and roles.
//!
//! Apply does not check who grants a lease or compacts, so the proposer must, and it may lag behind
//! a revocation. A read index would cost a round trip. Instead the proposal names the applied index
//! of the check, and the leader turns it back if a later entry of its log may change users or
//! roles. Each acknowledged change is in that log, whether or not the leader has applied it.
//!
//! This uses fields that etcd ignores:
//!
//! - A heartbeat's `log_term` is [`Replica::users_changed_at`], which tells a follower that the
//!   leader of that term checks. Other leaders get no checked proposals.
//! - A proposal's `commit` is its [`Proposal::checked_at`]. It has a term, so no other leader takes
//!   it.
//! - A `ReadIndexResp` with `reject` and without entries has the IDs of those that were turned back
//!   in its `context`.
// DIFF(etcd): etcd's leader appends each proposal.

use known_bugs::known_bug;
use raft::{Message, MessageType};

use super::Replica;
use super::proposals::reject;
use crate::forwarded::request_id;
use crate::message::{Effect, Proposal};

/// What a follower knows from the heartbeats of a leader that checks.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LeadersUsers {
    term: u64,
    changed_at: u64,
}

impl LeadersUsers {
    /// Takes a heartbeat that is not from an earlier term.
    pub(super) fn record(&mut self, heartbeat: &Message) {
        if heartbeat.log_term != 0 {
            *self = Self { term: heartbeat.term, changed_at: heartbeat.log_term };
        }
    }
}

impl Replica {
    /// While this member leads, an index after which no entry of its log changes users or roles.
    #[inline]
    #[must_use]
    pub fn users_changed_at(&self) -> Option<u64> {
        Some(self.leases.as_ref()?.users_changed_at())
    }

    /// Whether a proposal may go to the log of this member, or to a leader that decides that.
    #[inline]
    pub(super) fn may_propose(&self, proposal: &Proposal) -> bool {
        proposal.checked_at == 0 || self.are_users_current(proposal.checked_at)
    }

    /// Whether the leader checks, and this member knows of no change after `checked_at`.
    fn are_users_current(&self, checked_at: u64) -> bool {
        if known_bug!("outdated-users-propose") {
            return true;
        }
        let term = self.node.basic_status().hard_state.term;
        let changed_at = if self.is_leader() {
            self.users_changed_at().filter(|_| self.leadership.term == term)
        } else {
            (self.leaders_users.term == term).then_some(self.leaders_users.changed_at)
        };
        changed_at.is_some_and(|changed_at| changed_at <= checked_at)
    }

    /// Handles the messages about checked proposals that Raft must not get. Returns whether this is
    /// one.
    #[inline]
    pub(super) fn intercept_checked(&mut self, message: &Message, out: &mut Vec<Effect>) -> bool {
        match message.msg_type {
            MessageType::Prop if message.commit != 0 => self.turn_back(message, out),
            MessageType::ReadIndexResp if message.reject => {
                let ids = message.context.as_chunks().0.iter().map(|id| u64::from_be_bytes(*id));
                let ids = ids.filter(|id| self.forwarded.take(*id, message.term)).collect();
                reject(ids, api::Error::AuthOldRevision, out);
                true
            }
            _ => false,
        }
    }

    /// Turns a follower's proposals back, unless their check holds. Returns whether it did.
    fn turn_back(&self, proposals: &Message, out: &mut Vec<Effect>) -> bool {
        let is_leader =
            self.is_leader() && proposals.term == self.node.basic_status().hard_state.term;
        if is_leader && self.are_users_current(proposals.commit) {
            return false;
        }
        let ids = proposals.entries.iter().filter_map(|entry| request_id(&entry.data));
        out.push(Effect::Send(Message {
            msg_type: MessageType::ReadIndexResp,
            from: self.options.id,
            to: proposals.from,
            term: proposals.term,
            reject: true,
            context: ids.flat_map(u64::to_be_bytes).collect(),
            ..Message::default()
        }));
        true
    }
}
