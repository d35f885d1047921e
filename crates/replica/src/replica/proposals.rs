//! Proposals: requests and membership changes, which wait here until there is a leader.

use bytes::Bytes;
use raft::{Entry, Message, MessageType, Storage};

use super::Replica;
use crate::message::{ConfProposal, Effect, Proposal};

/// The maximum number of proposals that wait for a leader, unless
/// [`Options::log_bytes`](crate::Options::log_bytes) limits their memory. Further ones are
/// rejected.
pub const HELD_PROPOSALS_MAX: usize = 4096;

/// The maximum number of membership changes that wait. Only one can be in progress at a time.
const PENDING_CONF_CHANGES_MAX: usize = 64;

/// The fraction of the leader's log that a learner must have to be promoted, as in etcd.
const READY_FRACTION: f64 = 0.9;

impl Replica {
    pub(super) fn propose_as_leader(&mut self, term: u64, data: Vec<Bytes>) {
        let status = self.node.basic_status();
        let is_leader = status.soft_state.lead == status.id && status.hard_state.term == term;
        if is_leader {
            let entries = data.into_iter().map(|data| Entry { data, ..Entry::default() }).collect();
            // If Raft rejects it, the proposer will propose again if it still matters.
            let _ = self.node.propose_entries(entries);
        }
    }

    /// Handles a membership change. Like other proposals, it waits for a leader. A promotion does
    /// not, because only the leader knows whether the learner is ready.
    pub(super) fn propose_conf_change(&mut self, proposal: ConfProposal, out: &mut Vec<Effect>) {
        let id = proposal.change.id;
        let rejection = if self.is_stopping {
            Some(api::Error::Stopped)
        } else if proposal.needs_ready_learner && !self.awaits_committed_change() {
            self.promote(&proposal.change)
        } else if self.pending_conf_changes.len() >= PENDING_CONF_CHANGES_MAX {
            Some(api::Error::TooManyRequests)
        } else {
            self.pending_conf_changes.push_back((self.options.change_ticks, proposal));
            None
        };
        if let Some(rejection) = rejection {
            reject(vec![id], rejection, out);
        }
    }

    /// Proposes a promotion. Returns the reason if it is rejected.
    fn promote(&mut self, change: &raft::ConfChange) -> Option<api::Error> {
        if self.node.basic_status().soft_state.lead == 0 {
            return Some(api::Error::NoLeader);
        }
        if let Some(error) = self.check_learner_ready(change.node_id) {
            return Some(error);
        }
        match self.node.propose_conf_change(change) {
            Ok(()) => None,
            // Raft rejects it if too much is uncommitted or leadership is being transferred.
            Err(_) => Some(api::Error::NoLeader),
        }
    }

    /// Proposes the waiting membership changes, unless Raft would drop them only because apply is
    /// behind.
    pub(super) fn propose_pending_conf_changes(&mut self, out: &mut Vec<Effect>) {
        if (self.pending_conf_changes.is_empty() && self.deferred_conf_change.is_none())
            || self.leadership.leader.is_none()
            || self.awaits_first_apply()
            || self.awaits_committed_change()
        {
            return;
        }
        if let Some((_, message)) = self.deferred_conf_change.take()
            && !self.proposes_removal_of_last_voter(&message)
        {
            // A former leader forwards it. If Raft rejects it, the client's request times out.
            let _ = self.node.step(Message { from: self.options.id, ..*message });
        }
        while let Some((ticks, proposal)) = self.pending_conf_changes.pop_front() {
            if proposal.needs_ready_learner {
                if let Some(rejection) = self.promote(&proposal.change) {
                    reject(vec![proposal.change.id], rejection, out);
                }
            } else if self.removes_last_voter(&proposal.change) {
                reject(vec![proposal.change.id], api::Error::MemberNotEnoughStarted, out);
            } else if self.node.propose_conf_change(&proposal.change).is_err() {
                return self.pending_conf_changes.push_front((ticks, proposal));
            }
        }
    }

    /// Whether a change would leave this leader's cluster without a voter. Its proposer has checked
    /// that, but perhaps before another removal. Apply would reject it, but etcd panics at it.
    fn removes_last_voter(&self, change: &raft::ConfChange) -> bool {
        change.change_type == raft::ConfChangeType::RemoveNode
            && self.is_leader()
            && super::voters(&self.node).map(|(id, _)| id).eq([change.node_id])
    }

    /// Whether a follower's proposal has a change that [removes the last
    /// voter](Self::removes_last_voter).
    pub(super) fn proposes_removal_of_last_voter(&self, message: &Message) -> bool {
        let changes = message.entries.iter().filter(|entry| entry.entry_type.is_conf_change());
        let mut changes = changes.flat_map(|entry| raft::ConfChange::decode(entry.data.clone()));
        changes.any(|change| self.removes_last_voter(&change))
    }

    /// Whether membership changes wait because no entry of the current term is applied yet. Writes
    /// overtake them meanwhile, and their clients may give up. So they wait for only one election
    /// timeout, and Raft then takes them or drops them permanently, as in etcd.
    fn awaits_first_apply(&self) -> bool {
        let applied_term = self.node.storage().term(self.applied).ok();
        self.first_apply_ticks > 0 && applied_term != Some(self.leadership.term)
    }

    /// Whether this member leads, and has yet to apply a membership change that is committed. A
    /// follower may have applied and acknowledged it already, so its client can send the next one.
    fn awaits_committed_change(&self) -> bool {
        self.is_leader() && self.unapplied_change().is_some_and(|at| at <= self.logged_commit())
    }

    /// The index of the last membership change in the log, if Raft does not know it as applied.
    fn unapplied_change(&self) -> Option<u64> {
        let first = self.node.storage().first_in_memory().max(self.node.basic_status().applied + 1);
        let entries = self.entries_from(first);
        entries.iter().rfind(|entry| entry.entry_type.is_conf_change()).map(|entry| entry.index)
    }

    /// Whether Raft would drop a forwarded membership change only because this leader's apply is
    /// behind. One that follows an uncommitted change is still dropped, since its sender has
    /// checked it against the earlier members.
    // DIFF(etcd): in etcd, a change times out if it reaches a leader that has not yet applied the
    // previous change, or the log with which it was elected.
    pub(super) fn should_defer_conf_change(&self, message: &Message) -> bool {
        matches!(&message.entries[..], [entry] if entry.entry_type.is_conf_change())
            && self.deferred_conf_change.is_none()
            && self.is_leader()
            && match self.unapplied_change() {
                Some(index) => index <= self.logged_commit(),
                None => self.awaits_first_apply(),
            }
    }

    /// Why a learner must not be promoted, if so. It needs nine tenths of the leader's log, as in
    /// etcd.
    fn check_learner_ready(&self, learner: u64) -> Option<api::Error> {
        if !self.is_leader() {
            return Some(api::Error::NotLeader);
        }
        let members = self.node.progress();
        let leader_match = members.get(self.options.id).map_or(0, |leader| leader.match_index);
        match members.get(learner) {
            None => Some(api::Error::MemberNotFound),
            Some(member) if !member.is_learner => Some(api::Error::MemberNotLearner),
            Some(learner)
                if (learner.match_index as f64) < leader_match as f64 * READY_FRACTION =>
            {
                Some(api::Error::LearnerNotReady)
            }
            Some(_) => None,
        }
    }

    pub(super) fn queue_proposals(&mut self, mut proposals: Vec<Proposal>, out: &mut Vec<Effect>) {
        let has_leader = self.leadership.leader.is_some();
        let rejection = if self.is_stopping {
            api::Error::Stopped
        } else if let Some(backlog) = &mut self.backlog {
            // Once one does not fit, no later one does.
            let fits = |proposal: &&Proposal| backlog.try_defer(proposal.data.len());
            let count = proposals.iter().take_while(fits).count();
            self.pending_proposals.extend(proposals.drain(..count));
            api::Error::TooManyRequests
        } else if !has_leader && self.pending_proposals.len() + proposals.len() > HELD_PROPOSALS_MAX
        {
            api::Error::TooManyRequests
        } else {
            self.pending_proposals.extend(proposals);
            return;
        };
        reject(proposals.into_iter().map(|proposal| proposal.id).collect(), rejection, out);
    }

    /// Passes the oldest waiting proposals to the leader. If that is this member, Raft accepts all
    /// or none; in the latter case they are tried again.
    pub(super) fn propose_pending(&mut self, count: usize, out: &mut Vec<Effect>) {
        if count == 0 || self.leadership.leader.is_none() || !self.identity_allows_proposals() {
            return;
        }
        // An event since the last flush may have changed the term, so only Raft knows its leader.
        let status = self.node.basic_status();
        if status.soft_state.lead == raft::NONE {
            return;
        }
        let has_checked = self.pending_proposals.range(..count).any(|it| it.checked_at != 0);
        let count = if has_checked { self.reject_outdated(count, out) } else { count };
        if status.soft_state.lead != status.id {
            self.forward(count, status.soft_state.lead, status.hard_state.term, out);
        } else if count > 0 {
            let entries = self.pending_proposals.range(..count).map(entry_of).collect();
            if self.node.propose_entries(entries).is_err() {
                return;
            }
        }
        match &mut self.backlog {
            None => self.pending_proposals.clear(),
            Some(backlog) => {
                for proposal in
                    std::iter::from_fn(|| self.pending_proposals.pop_front()).take(count)
                {
                    backlog.release(proposal.data.len());
                }
            }
        }
    }

    /// Rejects those of the oldest `count` proposals that [may not be
    /// proposed](Self::may_propose). Returns how many are left.
    #[cold]
    fn reject_outdated(&mut self, count: usize, out: &mut Vec<Effect>) -> usize {
        let oldest: Vec<_> = self.pending_proposals.drain(..count).collect();
        let mut outdated = Vec::new();
        for proposal in oldest.into_iter().rev() {
            if self.may_propose(&proposal) {
                self.pending_proposals.push_front(proposal);
                continue;
            }
            outdated.push(proposal.id);
            if let Some(backlog) = &mut self.backlog {
                backlog.release(proposal.data.len());
            }
        }
        let remaining = count - outdated.len();
        reject(outdated, api::Error::AuthOldRevision, out);
        remaining
    }

    /// Sends the oldest waiting proposals to the leader of `term`. Those whose loss can be detected
    /// count only in that term.
    // DIFF(etcd): in etcd, proposals are valid in any term, so a write that is lost with its leader
    // can only time out.
    fn forward(&mut self, count: usize, leader: u64, term: u64, out: &mut Vec<Effect>) {
        let mut tracked = Vec::with_capacity(count);
        let mut untracked = Vec::new();
        let mut checked = Vec::new();
        let mut checked_at = u64::MAX;
        for proposal in self.pending_proposals.range(..count) {
            let is_tracked = self.forwarded.add(proposal.id, &proposal.data, term);
            if proposal.checked_at != 0 {
                checked_at = checked_at.min(proposal.checked_at);
                checked.push(entry_of(proposal));
            } else {
                if is_tracked { &mut tracked } else { &mut untracked }.push(entry_of(proposal));
            }
        }
        let mut send = |term, commit, entries: Vec<Entry>| {
            if !entries.is_empty() {
                out.push(Effect::Send(Message {
                    msg_type: MessageType::Prop,
                    from: self.options.id,
                    to: leader,
                    term,
                    commit,
                    entries,
                    ..Message::default()
                }));
            }
        };
        // A grant comes first, since a put of the same batch may use its lease.
        send(term, checked_at, checked);
        send(term, 0, tracked);
        send(0, 0, untracked);
    }

    /// Tracks this member's own uncommitted proposals if it has just ceased to lead, before its
    /// later leader can replace them.
    #[cold]
    pub(super) fn track_local_proposals(&mut self) {
        if self.leadership.leader == Some(self.options.id) && !self.is_leader() {
            self.forwarded.add_local(
                self.options.id,
                self.leadership.term,
                &self.unsubmitted_entries(),
            );
        }
    }

    /// Sends a probe after the proposals that are overdue; see [`crate::forwarded`].
    pub(super) fn probe_overdue(&mut self, out: &mut Vec<Effect>) {
        if ![raft::NONE, self.options.id].contains(&self.node.basic_status().soft_state.lead)
            && let Some(context) = self.forwarded.probe(self.options.id)
        {
            self.request_read_index(context.into(), out);
        }
    }

    /// Reports the proposals that a probe's response puts in doubt.
    #[cold]
    pub(super) fn report_in_doubt(&mut self, out: &mut Vec<Effect>) {
        let ids = self.forwarded.take_in_doubt(&self.unsubmitted_entries());
        if !ids.is_empty() {
            out.push(Effect::InDoubt(ids));
        }
    }

    /// The entries of the log that apply has not been given.
    fn unsubmitted_entries(&self) -> Vec<Entry> {
        self.entries_from(self.node.storage().first_index().max(self.last_submitted_index() + 1))
    }

    /// The end of the log, from an index on that is not applied.
    pub(super) fn entries_from(&self, first: u64) -> Vec<Entry> {
        let log = self.node.storage();
        if first > log.last_index() {
            return Vec::new();
        }
        let entries = log.entries(first, log.last_index() + 1, u64::MAX);
        entries.expect("only applied entries leave the memory")
    }
}

#[inline]
fn entry_of(proposal: &Proposal) -> Entry {
    Entry { data: proposal.data.clone(), ..Entry::default() }
}

pub(super) fn reject(ids: Vec<u64>, error: api::Error, out: &mut Vec<Effect>) {
    if !ids.is_empty() {
        out.push(Effect::Refused(ids, error));
    }
}
