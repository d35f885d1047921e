//! Leader changes and leadership transfer.

use std::ops::Range;

use raft::{Message, MessageType};

use super::Replica;
use crate::message::{Effect, ReadDelay};

/// When the leader is gone, each voter in turn tries to become leader for this number of ticks.
const CANDIDACY_TICKS: u32 = 2;

/// The `reject_hint` in the vote requests of a candidate that will wait out a former leader before
/// it expires leases. etcd ignores it.
const WAITS_FOR_OLD_LEASES: u64 = 1;

pub(super) fn mark_vote_request(request: Message) -> Message {
    Message { reject_hint: WAITS_FOR_OLD_LEASES, ..request }
}

/// Whether a message is a vote request that must wait for an election timeout after the leader has
/// gone, as in etcd.
///
/// An etcd leader that is only cut off acknowledges keep-alives for up to two election timeouts. An
/// etcd successor covers that only if its election takes one of them. A transfer of leadership,
/// which has a context, never waits.
pub(super) fn is_premature_vote(message: &Message) -> bool {
    matches!(message.msg_type, MessageType::PreVote | MessageType::Vote)
        && message.reject_hint != WAITS_FOR_OLD_LEASES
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
        !self.is_disk_stalled() && !self.abstains()
    }

    /// Transfers the leadership if the other members have committed entries without this member's
    /// disk, and so can continue without it. A leader applies an entry, and responds to its client,
    /// only after persisting the entry itself.
    // DIFF(etcd): in etcd, it stays the leader, and clients get no responses.
    pub(super) fn transfer_if_disk_stalled(&mut self, out: &mut Vec<Effect>) {
        let status = self.node.basic_status();
        let mut persisted_index = u64::MAX;
        self.node.with_progress(|id, progress| {
            if id == status.id {
                persisted_index = progress.match_index;
            }
        });
        if status.hard_state.commit <= persisted_index || status.lead_transferee != 0 {
            return;
        }
        let Some(successor) = self.successor() else { return };
        let text = format!(
            "{:x} has stored nothing for {} ticks while the others have committed: its disk has stalled. Transferring leadership to {successor:x}",
            status.id,
            self.wal_writes.oldest_age_ticks()
        );
        out.push(Effect::Log(vec![raft::LogLine { level: raft::Level::Warning, text }]));
        self.node.transfer_leader(successor);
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
        let mut voters = 0;
        let mut remaining_voters = Vec::new();
        self.node.with_progress(|other, progress| {
            voters += usize::from(!progress.is_learner);
            if !progress.is_learner && !self.exited_peers.contains(&other) {
                remaining_voters.push(other);
            }
        });
        let has_quorum = cluster::is_majority(remaining_voters.len(), voters);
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

    /// After [`Event::Stop`](crate::Event::Stop): whether this member is still the leader and
    /// another member could take over.
    #[must_use]
    pub fn is_handing_over(&self) -> bool {
        self.is_stopping && self.successor().is_some()
    }

    /// On the leader: the best voter to lead next. It was active recently and has most of the log.
    #[must_use]
    pub fn successor(&self) -> Option<u64> {
        if !self.is_leader() {
            return None;
        }
        let mut best = None;
        self.node.with_progress(|id, progress| {
            let is_eligible =
                id != self.options.id && !progress.is_learner && progress.recent_active;
            let candidate =
                (progress.match_index, !self.links.has_given_way(id), std::cmp::Reverse(id));
            if is_eligible && best.is_none_or(|best| candidate > best) {
                best = Some(candidate);
            }
        });
        best.map(|(_, _, std::cmp::Reverse(id))| id)
    }

    pub(super) fn transfer_leadership(&mut self) {
        if let Some(successor) = self.successor() {
            self.node.transfer_leader(successor);
        }
    }

    /// If this member is the only voter, starts an election at once, without waiting for an
    /// election timeout.
    pub(super) fn campaign_if_only_voter(&mut self) {
        if self.applied < self.last_conf_change_index {
            return;
        }
        let status = self.node.basic_status();
        let is_only_voter = {
            let mut voters = 0;
            let mut includes_self = false;
            self.node.with_progress(|id, progress| {
                voters += usize::from(!progress.is_learner);
                includes_self |= id == status.id && !progress.is_learner;
            });
            voters == 1 && includes_self
        };
        let is_idle = status.soft_state.lead == 0
            && status.soft_state.raft_state == raft::StateType::Follower;
        if is_only_voter && is_idle {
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
        self.first_apply_ticks = self.options.election_ticks;
        if leadership.leader.is_some() && self.reads.are_waiting() {
            out.push(Effect::ReadDelayed(ReadDelay::LeaderChanged));
        }
        // DIFF(etcd): etcd fails the waiting reads with "leader changed".
        self.reads.reissue();
        self.demote(out);
        let is_leader = leader == self.options.id;
        if is_leader {
            self.start_leader_state();
        } else {
            self.placement.clear_leader_state();
            // Only a leader tracks the snapshots that it sends.
            self.receivers.clear();
        }
        out.push(Effect::LeaderChanged { term, leader, is_leader });
    }
}
