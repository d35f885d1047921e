//! Internal proposals: publishing the member's attributes and, on the leader, revoking expired
//! leases and auto-compaction.

use std::time::Duration;

use api::etcdserverpb as pb;
use api::internal::{InternalRequestRef, OpRef};
use api::wire::Encode;
use bytes::Bytes;
use known_bugs::known_bug;

use super::Applier;
use crate::compactor::Compactor;
use crate::message::Output;
use crate::{LeaseRequests, LeasesDue};

impl Applier {
    pub(super) fn handle_leader_change(
        &mut self,
        term: u64,
        leader: u64,
        now: Duration,
        out: &mut Output,
    ) {
        self.commit_waiters.set_term(term);
        self.has_leader = leader != 0;
        if !self.has_leader {
            self.start_catching_up();
        }
        // The former leader may have lost the proposal.
        self.retry_pending_publish();
        let leader_term = (leader == self.options.member_id).then_some(term);
        if leader_term == self.leader_term {
            return;
        }
        self.leader_term = leader_term;
        if leader_term.is_none() {
            return;
        }
        if known_bug!("leader-change-restarts-retention") {
            let mode = self.options.settings.auto_compaction;
            self.compactor = Compactor::new(mode, now, self.store.revision());
        }
        self.published_at = None;
        self.publish_attributes(now, out);
        self.propose_first_version(out);
    }

    /// Proposes the version of a cluster that has none. Only a leader that has applied an entry of
    /// its own term knows this. Before that, its proposal could follow and undo a higher version.
    pub(crate) fn propose_first_version(&mut self, out: &mut Output) {
        if self.leader_term == Some(self.applied.term) && self.cluster.version().is_none() {
            let ver = self.options.cluster_version.to_string();
            let request = api::membershippb::ClusterVersionSetRequest { ver };
            self.propose_as_leader(OpRef::ClusterVersionSet(&encode(&request)), out);
        }
    }

    /// Notifies the prefix quotas that entries may be old. Otherwise all missed writes would count
    /// towards a single rate limit period.
    pub(super) fn start_catching_up(&mut self) {
        if self.store.limits_writes() {
            self.is_catching_up = true;
            self.store.count_writes(false);
        }
    }

    /// Handles an applied publish request. If this process proposed it, the member has applied all
    /// entries that it had missed.
    pub(crate) fn handle_published(&mut self, id: u64) {
        if self.is_internal_request(id) {
            self.has_published = true;
            self.is_catching_up = false;
            self.store.count_writes(true);
        }
    }

    /// Whether a publish request proposed by this process has been applied. The state then has
    /// every write that was acknowledged before the process started. The stored attributes do not
    /// prove that, since an earlier process may have published them.
    #[must_use]
    pub fn has_published(&self) -> bool {
        self.has_published
    }

    /// Schedules an immediate retry of a pending publish request.
    pub(super) fn retry_pending_publish(&mut self) {
        if self.awaits_publish() {
            self.published_at = None;
        }
    }

    fn awaits_publish(&self) -> bool {
        !self.has_published
            || !self.are_attributes_published()
            || (self.is_catching_up && self.store.limits_writes())
    }

    /// Whether the cluster shows this member's name and client URLs, or does not have this member.
    fn are_attributes_published(&self) -> bool {
        let attributes = &self.options.attributes;
        let member = self.cluster.member(self.options.member_id);
        member.is_none_or(|member| {
            member.name == attributes.name && member.client_urls == attributes.client_urls
        })
    }

    /// When to publish this member's name and client URLs. It retries until its request is applied
    /// and the member list shows them.
    pub(super) fn next_publish(&self) -> Option<Duration> {
        match self.published_at {
            _ if !self.has_leader => None,
            None => Some(Duration::ZERO),
            Some(_) if !self.awaits_publish() => None,
            Some(at) => Some(at + self.options.publish_timeout),
        }
    }

    /// Publishes this member's name and client URLs if that is due.
    pub(super) fn publish_attributes(&mut self, now: Duration, out: &mut Output) {
        if self.next_publish().is_none_or(|at| now < at) {
            return;
        }
        self.published_at = Some(now);
        let attributes = api::membershippb::ClusterMemberAttrSetRequest {
            member_id: self.options.member_id,
            member_attributes: Some(api::membershippb::Attributes {
                name: self.options.attributes.name.clone(),
                client_urls: self.options.attributes.client_urls.clone(),
            }),
        };
        self.propose(OpRef::ClusterMemberAttrSet(&encode(&attributes)), out);
    }

    /// Encodes the lease revocations and checkpoints that are due. The consensus thread checks that
    /// they are still needed, and proposes them.
    pub(super) fn encode_lease_requests(&mut self, due: &LeasesDue, out: &mut Output) {
        let mut requests = LeaseRequests { term: due.term, ..LeaseRequests::default() };
        for &id in &due.expired {
            let message = encode(&pb::LeaseRevokeRequest { id });
            let op = OpRef::LeaseRevoke(&message);
            if !self.is_unsafe_under_alarm(op) {
                requests.revocations.push((id, self.encode_internal_request(op)));
            }
        }
        if !due.checkpoints.is_empty() {
            let checkpoints = due.checkpoints.clone();
            let message = encode(&pb::LeaseCheckpointRequest { checkpoints });
            requests.checkpoints =
                Some(self.encode_internal_request(OpRef::LeaseCheckpoint(&message)));
        }
        out.lease_requests.push(requests);
    }

    /// Whether this ID belongs to an internal request of this process, as opposed to a client's.
    pub(crate) fn is_internal_request(&self, id: u64) -> bool {
        (self.options.first_request_id..self.next_request_id).contains(&id)
    }

    /// Samples the revision. The leader also proposes an automatic compaction if one is due.
    pub(super) fn tick_compactor(&mut self, now: Duration, out: &mut Output) {
        let current = self.store.revision();
        self.compactor.sample(now, current);
        if self.leader_term.is_some()
            && let Some(revision) = self.compactor.due(now, current, self.store.compact_revision())
        {
            let request = pb::CompactionRequest { revision, physical: false };
            self.propose_as_leader(OpRef::Compaction(&encode(&request)), out);
        }
    }

    /// Proposes an internal request.
    pub(crate) fn propose(&mut self, op: OpRef<'_>, out: &mut Output) {
        let request = self.encode_internal_request(op);
        out.proposals.push(request);
    }

    /// Proposes a request that only a leader may make.
    fn propose_as_leader(&mut self, op: OpRef<'_>, out: &mut Output) {
        if let Some(term) = self.leader_term
            && !self.is_unsafe_under_alarm(op)
        {
            let request = self.encode_internal_request(op);
            out.leader_proposals.push((term, request));
        }
    }

    fn encode_internal_request(&mut self, op: OpRef<'_>) -> Bytes {
        let mut request =
            InternalRequestRef { id: self.next_request_id, op: Some(op), ..Default::default() };
        // Revoking an expired lease deletes all its keys, regardless of permissions, so the request
        // runs as root. No other internal request needs a permission.
        if matches!(op, OpRef::LeaseRevoke(_)) && self.auth().is_enabled() {
            request.username = auth::ROOT.as_bytes();
            request.auth_revision = self.auth().revision();
        }
        self.next_request_id += 1;
        Bytes::from(request.encode_to_vec())
    }
}

/// Encodes a generated message.
fn encode(message: &impl prost::Message) -> Vec<u8> {
    message.encode_to_vec()
}
