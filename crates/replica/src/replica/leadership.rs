//! Elections and leader changes.

use std::ops::Range;

use raft::{Message, MessageType};

use super::transfer_rules::Reason;
use super::{Replica, voters};
use crate::message::{Effect, ReadDelay};

/// When the leader is gone, each voter in turn tries to become leader for this number of ticks.
const CANDIDACY_TICKS: u32 = 2;

/// The `reject_hint` in vote requests and heartbeats, which etcd ignores. It says that the sender,
/// as a leader, waits out a former one before it expires leases, and clears a lease's term
/// checkpoint before it acknowledges a keep-alive.
const KEEPS_LEASES_SAFE: u64 = 2;

pub(super) fn mark(message: Message) -> Message {
    Message { reject_hint: KEEPS_LEASES_SAFE, ..message }
}

pub(super) fn is_marked(message: &Message) -> bool {
    message.reject_hint == KEEPS_LEASES_SAFE
}

/// Whether a message is a vote request that must wait for an election timeout after the leader has
/// gone, as in etcd.
///
/// An etcd leader that is only cut off acknowledges keep-alives for up to two election timeouts. An
/// etcd later leader covers that only if its election takes one of them. A transfer of leadership,
/// which has a context, never waits.
pub(super) fn is_premature_vote(message: &Message) -> bool {
    matches!(message.msg_type, MessageType::PreVote | MessageType::Vote)
        && !is_marked(message)
        && message.context.is_empty()
}

/// This member's attempt to succeed a leader that is gone.
#[derive(Debug)]
pub(super) struct Candidacy {
    /// The term of that leader.
    term: u64,
    /// The ticks during which this member tries, counted from now.
    ticks: Range<u32>,
}

/// The term and its leader, as far as this member knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Leadership {
    pub(super) term: u64,
    pub(super) leader: Option<u64>,
}

impl Replica {
    pub(super) fn is_leader(&self) -> bool {
        self.node.basic_status().soft_state.lead == self.options.id
    }

    /// Whether the disk has not finished a write for an election timeout. Such a member should not
    /// lead.
    pub(super) fn is_disk_stalled(&self) -> bool {
        self.wal_writes.oldest_age_ticks() >= u64::from(self.options.election_ticks)
    }

    /// Whether this member should start an election. With a stalled disk its own vote would be
    /// late, and behind a black hole it could not commit.
    pub(super) fn may_campaign(&self) -> bool {
        !self.yields_election()
            && !self.is_disk_stalled()
            && !self.abstains()
            && self.identity_allows_campaign()
    }

    /// Whether the other members have committed entries without this leader's disk, and so can
    /// continue without it. A leader with a stalled disk applies nothing, and so responds to no
    /// client.
    // DIFF(etcd): in etcd, it stays the leader, and clients get no responses.
    pub(super) fn detect_stalled_disk(&self) -> Option<Reason> {
        let persisted = self.node.progress().get(self.options.id)?.match_index;
        (self.is_disk_stalled() && persisted < self.logged_commit()).then_some(Reason::Stalled)
    }

    /// Handles the exit of another member's process. If it was the leader, the remaining voters try
    /// to become leader in the order of their IDs, each for some ticks. Simultaneous candidates
    /// would split the votes, and members that have not noticed the exit yet do not vote.
    ///
    /// If so many seem gone that no quorum remains, there is no early election. It could succeed
    /// only because they are alive after all, as when a proxy in front of all members restarts, and
    /// it would then depose a healthy leader.
    pub(super) fn handle_peer_exit(&mut self, id: u64) {
        let status = self.node.basic_status();
        if id == status.id || self.is_leader() || !self.options.pre_vote {
            return;
        }
        self.exited_peers.insert(id);
        let ids = voters(&self.node).map(|(id, _)| id);
        let remaining_voters: Vec<u64> = ids.filter(|id| !self.exited_peers.contains(id)).collect();
        let has_quorum = cluster::is_majority(remaining_voters.len(), voters(&self.node).count());
        if !has_quorum {
            self.candidacy = None;
        }
        if status.soft_state.lead != id {
            return;
        }
        // This can only fail on a leader, and this member is not the leader.
        let _ = self.node.forget_leader();
        self.former_leader_ticks = self.options.election_ticks;
        if has_quorum && remaining_voters.contains(&status.id) {
            let lower_id_voters =
                remaining_voters.iter().filter(|other| **other < status.id).count();
            let first_tick = lower_id_voters as u32 * CANDIDACY_TICKS;
            let ticks = first_tick..first_tick + CANDIDACY_TICKS;
            self.candidacy = Some(Candidacy { term: status.hard_state.term, ticks });
            self.campaign_if_due();
        }
    }

    /// Campaigns if that is due. A later term ends the candidacy, because an election is in
    /// progress then. Over a high-latency link or on a slow disk it takes more than a tick, and
    /// another campaign would disrupt it.
    pub(super) fn campaign_if_due(&mut self) {
        let Some(Candidacy { term, ticks }) = &mut self.candidacy else { return };
        let status = self.node.basic_status();
        if ticks.end == 0 || status.soft_state.lead != 0 || status.hard_state.term != *term {
            self.candidacy = None;
            return;
        }
        let is_due = ticks.start == 0;
        *ticks = ticks.start.saturating_sub(1)..ticks.end - 1;
        if is_due && self.may_campaign() {
            // Raft rejects it if this member must not start an election now.
            let _ = self.node.campaign();
        }
    }

    /// If this member is the only voter, starts an election at once, without waiting for an
    /// election timeout.
    pub(super) fn campaign_if_only_voter(&mut self) {
        if self.applied < self.last_conf_change_index {
            return;
        }
        let status = self.node.basic_status();
        let is_only_voter = voters(&self.node).map(|(id, _)| id).eq([status.id]);
        let is_idle = status.soft_state.lead == 0
            && status.soft_state.raft_state == raft::StateType::Follower;
        if is_only_voter && is_idle && self.identity_allows_campaign() {
            let _ = self.node.campaign();
        }
    }

    /// Reads the term and the leader from Raft, and reports a change.
    pub(super) fn update_leadership(&mut self, out: &mut Vec<Effect>) {
        let status = self.node.basic_status();
        let term = status.hard_state.term;
        let leader = status.soft_state.lead;
        let known_leader = if leader == raft::NONE { None } else { Some(leader) };
        let leadership = Leadership { term, leader: known_leader };
        if leadership == self.leadership {
            return;
        }
        self.leadership = leadership;
        self.terms.enter(term);
        if leader == self.options.id {
            self.terms.trust(term);
        }
        if let Some(leader) = known_leader {
            self.terms.record_leader(term, leader);
        }
        self.first_apply_ticks = self.options.election_ticks;
        if leadership.leader.is_some() && self.reads.are_waiting() {
            out.push(Effect::ReadDelayed(ReadDelay::LeaderChanged));
        }
        // DIFF(etcd): etcd fails the waiting reads with "leader changed".
        self.reads.reissue();
        self.demote(out);
        let is_leader = leader == self.options.id;
        self.reset_placement();
        if !is_leader {
            // Only a leader tracks the snapshots that it sends.
            self.receivers.clear();
        }
        out.push(Effect::LeaderChanged { term, leader, is_leader });
    }
}
