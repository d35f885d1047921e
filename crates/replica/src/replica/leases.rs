//! Connects the leader's [`Leases`] with Raft.

use std::time::Duration;

use apply::LeaseRequests;
use known_bugs::known_bug;
use raft::Storage;

use super::{Replica, voters};
use crate::leases::Leases;
use crate::message::{Effect, LeaseRequest, LeaseResponse};

impl Replica {
    /// When [`Replica::keep_leases`] is due without an event.
    #[inline]
    #[must_use]
    pub fn leases_due(&self) -> Option<Duration> {
        self.leases.as_ref()?.next_due()
    }

    /// Tracks lease expiry, if this member leads. Call it right after each [`Replica::flush`],
    /// because it needs the whole log. `now` must be monotonic.
    #[inline]
    pub fn keep_leases(&mut self, now: Duration, out: &mut Vec<Effect>) {
        if self.leases.is_none() && self.leadership.leader == Some(self.options.id) {
            self.promote_to_primary(now);
        }
        while self.leases.as_ref().is_some_and(|leases| leases.is_due(self.applied, now)) {
            self.advance_leases(now, out);
            self.flush(out);
        }
    }

    #[cold]
    fn promote_to_primary(&mut self, now: Duration) {
        let first = self.applied + 1;
        // Apply is still installing a snapshot, and has the leases from before it.
        if first < self.node.storage().first_index() {
            return;
        }
        let unapplied = self.entries_from(first);
        let succession = self.terms.succession(self.leadership.term, &self.options);
        let has_peers = self.node.progress().iter().any(|(id, _)| id != self.options.id);
        let leases =
            Leases::new(&self.options, succession, self.applied, &unapplied, has_peers, now);
        self.leases = Some(Box::new(leases));
    }

    /// Whether a new leader has yet to replace the checkpoints of the terms before. A restart
    /// trusts only those of its last term, so a stop of all voters now would restart the TTLs.
    pub(super) fn awaits_checkpoints(&self) -> bool {
        let succession = self.terms.succession(self.leadership.term, &self.options);
        self.terms.expects_checkpoints() && succession.inherits_from(&self.options.leases.table())
    }

    /// Records that a voter has voted for a quorate member.
    pub(super) fn record_vote(&mut self, term: u64, voter: u64) {
        if voters(&self.node).any(|(id, _)| id == voter) {
            self.terms.record_vote(term, voter, voters(&self.node).count());
        }
    }

    /// Stops tracking lease expiry, because the term or the leader has changed.
    pub(super) fn demote(&mut self, out: &mut Vec<Effect>) {
        if known_bug!("old-leader-revokes-leases")
            && self.leadership.leader != Some(self.options.id)
        {
            return;
        }
        let tokens = self.leases.take().into_iter().flat_map(|leases| leases.into_tokens());
        respond(tokens.map(|token| (token, LeaseResponse::NotPrimary)).collect(), out);
    }

    #[inline(never)]
    fn advance_leases(&mut self, now: Duration, out: &mut Vec<Effect>) {
        let Some(mut leases) = self.leases.take() else { return };
        leases.advance(self.applied, self.node.basic_status().lead_transferee != raft::NONE, now);
        // An etcd leader that is cut off acknowledges keep-alives for up to two election timeouts,
        // and any voter may be one.
        // DIFF(etcd): in etcd, leases are extended once, and the election itself is expected to
        // take the other timeout.
        if leases.take_extension_end(now) && self.has_unresponsive_voter() {
            leases.extend(now + self.options.tick * self.options.election_ticks);
        }
        // The entries are in the log only after the next flush, so no response may be decided after
        // them.
        respond(leases.take_responses(self.committed, now), out);
        if let Some(entries) = leases.take_entries(self.node.storage().last_index(), now)
            && self.node.propose_entries(entries).is_err()
        {
            leases.end_batch();
        }
        out.extend(leases.start_batch(now).map(Effect::LeasesDue));
        if let Some(context) = leases.next_confirmation(now) {
            self.node.read_index(context);
        }
        leases.schedule();
        self.leases = Some(leases);
    }

    /// Whether another voter has stored nothing of this leader's term.
    fn has_unresponsive_voter(&self) -> bool {
        voters(&self.node).any(|(id, voter)| id != self.options.id && voter.match_index == 0)
    }

    pub(super) fn handle_lease_query(
        &mut self,
        token: u64,
        request: LeaseRequest,
        out: &mut Vec<Effect>,
    ) {
        let response = match (&mut self.leases, request) {
            (Some(leases), request) => leases.request(token, request),
            (None, LeaseRequest::Sort(ids)) => Some(LeaseResponse::Sorted(ids)),
            (None, _) => Some(LeaseResponse::NotPrimary),
        };
        respond(response.map(|response| (token, response)).into_iter().collect(), out);
    }

    /// Only the leader of their term proposes the requests. A deposed one could revoke a lease that
    /// its later leader has renewed.
    // DIFF(etcd): in etcd, a revocation counts in any term.
    pub(super) fn handle_lease_requests(&mut self, requests: LeaseRequests) {
        if let Some(leases) = &mut self.leases {
            leases.handle_requests(requests);
        }
    }
}

fn respond(responses: Vec<(u64, LeaseResponse)>, out: &mut Vec<Effect>) {
    if !responses.is_empty() {
        out.push(Effect::LeaseAnswers(responses));
    }
}
