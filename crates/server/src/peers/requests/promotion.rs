//! Promotes a learner, once it has caught up and its data is not in doubt.
//!
//! The leader's peer port promotes only for a token, and a client that authenticates with a
//! certificate has none. So its member proposes the change itself, like any other membership
//! change. A follower cannot see how much of the Raft log the learner has, and instead has it make
//! a linearizable read, which succeeds only when the learner has applied everything that is
//! committed.
// DIFF(etcd): etcd retries at the leader without a token until the RPC times out.

use std::sync::Arc;
use std::time::Duration;

use api::Error;
use audit::{Permits, Standing};
use cluster::{Cluster, Member, hex};
use replica::{ConfProposal, Event};
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::PeerRequests;
use crate::peers::hedging::{is_connected, wait_while_expected};
use crate::peers::http_client::PeerHttpClient;

/// How often the membership is polled until the promotion is applied.
const MEMBERSHIP_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How often a learner is asked whether it has compared its data.
const STANDING_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl PeerRequests {
    /// Makes a learner a voter, if this member leads.
    pub(crate) async fn promote(&self, id: u64) -> Result<Arc<Cluster>, Error> {
        self.count_promotion(self.try_to_promote(id).await)
    }

    /// Makes a learner a voter, whichever member leads, and returns all members. The caller must
    /// apply a timeout, because the proposal may be lost.
    pub(crate) async fn promote_without_token(&self, id: u64) -> Result<Vec<Member>, Error> {
        self.count_promotion(self.propose_promotion(id).await)
    }

    /// As in etcd, a member that leaves the promotion to the leader does not count it.
    fn count_promotion<T>(&self, result: Result<T, Error>) -> Result<T, Error> {
        match &result {
            Ok(_) => self.metrics.server_learner_promote_successes.inc(),
            Err(Error::NotLeader) => {}
            Err(error) => {
                let failures = &self.metrics.server_learner_promote_failures;
                failures.with_label_values(&[error.internal_message()]).inc();
            }
        }
        result
    }

    async fn try_to_promote(&self, id: u64) -> Result<Arc<Cluster>, Error> {
        if !self.state.is_leader() {
            return Err(Error::NotLeader);
        }
        // DIFF(etcd): etcd's leader judges by the members that it has applied, so it may not find a
        // learner whose addition a follower has acknowledged.
        self.linearizable_read().await?;
        rpc::may_promote(&self.state, self.strict_reconfig_check, id)?;
        self.check_learner_data(id).await?;
        let (request_id, receiver) = self.pending.lock().add_proposal();
        let proposal = ConfProposal::promotion(id, request_id);
        self.consensus
            .try_send(Event::ProposeConfChange(proposal))
            .map_err(|_| Error::TooManyRequests)?;
        match tokio::time::timeout(self.timeout, receiver).await {
            Ok(Ok(result)) => result.map(|()| self.state.cluster()),
            Ok(Err(_)) => Err(Error::Stopped),
            Err(_) => Err(Error::Timeout),
        }
    }

    async fn propose_promotion(&self, id: u64) -> Result<Vec<Member>, Error> {
        let state = &self.state;
        self.linearizable_read().await?;
        let learner = state.cluster().member(id).cloned().ok_or(Error::MemberNotFound)?;
        if !learner.is_learner {
            return Err(Error::MemberNotLearner);
        }
        if !self.is_learner_ready(&learner).await {
            return Err(Error::LearnerNotReady);
        }
        self.check_learner_data(id).await?;
        rpc::may_promote(state, self.strict_reconfig_check, id)?;
        let proposal =
            ConfProposal { needs_ready_learner: false, ..ConfProposal::promotion(id, 0) };
        self.consensus
            .try_send(Event::ProposeConfChange(proposal))
            .map_err(|_| Error::TooManyRequests)?;
        loop {
            sleep(MEMBERSHIP_POLL_INTERVAL).await;
            let cluster = state.cluster();
            if !cluster.member(id).ok_or(Error::MemberNotFound)?.is_learner {
                return Ok(cluster.members().cloned().collect());
            }
        }
    }

    /// Whether a learner runs and has caught up.
    async fn is_learner_ready(&self, learner: &Member) -> bool {
        // Until a learner has published its name, it may be another server that responds at its
        // URLs.
        if learner.name.is_empty() {
            return false;
        }
        let state = &self.state;
        // A learner that takes longer for a read is not ready.
        let peer_client = PeerHttpClient::new(&self.tls, self.limits.short_request());
        let read = peer_client.catch_up_member(learner);
        let response =
            wait_while_expected(read, || is_connected(state, learner.id)).await.flatten();
        response.is_some_and(|response| response.cluster_id == Some(state.cluster_id))
    }

    /// Fails if a learner has other data than the voters, is still comparing it, or does not
    /// respond.
    async fn check_learner_data(&self, id: u64) -> Result<(), Error> {
        let cluster = self.state.cluster();
        let Some(learner) = cluster.member(id).filter(|member| member.is_learner) else {
            return Ok(());
        };
        let peer_client = PeerHttpClient::new(&self.tls, self.limits.short_request());
        let deadline = Instant::now() + peer_client.timeout;
        let mut standing = Standing::Unverified;
        while is_connected(&self.state, id)
            && let Ok(response) = peer_client.version_of(learner, false).await
        {
            standing = response.standing;
            if !standing.is_unverified() || Instant::now() >= deadline {
                break;
            }
            sleep(STANDING_POLL_INTERVAL).await;
        }
        let is_dissenter = self.audit.summary.read().dissenters.contains(&id);
        let reason = if Permits::of(standing).be_promoted && !is_dissenter {
            return Ok(());
        } else if is_dissenter || standing.is_contradicted() {
            "its data differs from that of the voters; replace it as docs/incidents/corruption.md#data-differs-between-members says"
        } else {
            "it does not respond, or has not compared its data yet; try again while it runs"
        };
        warn!("requested-member-promote-id" = hex(id), reason, "rejecting member promote request");
        Err(Error::LearnerNotReady)
    }
}
