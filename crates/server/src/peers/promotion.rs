//! Promotes a learner through a follower, for a client that authenticates with a certificate.
//!
//! The leader's peer port promotes only for a token, and such a client has none. So this member
//! proposes the change itself, like any other membership change. It cannot see how much of the Raft
//! log the learner has, and instead has it make a linearizable read, which succeeds only when the
//! learner has applied everything that is committed.
// DIFF(etcd): etcd retries at the leader without a token until the RPC times out.

use std::sync::Arc;
use std::time::Duration;

use api::Error;
use cluster::Member;
use metrics::Metrics;
use replica::{ConfProposal, Event};
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::hedging::{is_connected, wait_while_expected};
use super::http_client::PeerHttpClient;
use super::requests::PeerRequests;
use crate::shared::Shared;

/// How often the membership is polled until the promotion is applied.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Performs the promotions that cannot be forwarded to the leader.
pub(crate) struct LocalPromoter {
    requests: Arc<PeerRequests>,
    consensus: mpsc::Sender<Event>,
    metrics: Arc<Metrics>,
    strict_reconfig_check: bool,
    /// A learner that takes longer for a read is not ready.
    read_timeout: Duration,
}

impl LocalPromoter {
    pub(crate) fn new(shared: &Shared<'_>, requests: Arc<PeerRequests>) -> Self {
        Self {
            requests,
            consensus: shared.consensus.clone(),
            metrics: Arc::clone(&shared.metrics),
            strict_reconfig_check: shared.config.strict_reconfig_check,
            read_timeout: shared.config.timeouts().short_request(),
        }
    }

    /// Makes a learner a voter, and returns all members. The caller must apply a timeout, because
    /// the proposal may be lost.
    pub(super) async fn promote(&self, id: u64) -> Result<Vec<Member>, Error> {
        let result = self.check_and_propose(id).await;
        match &result {
            Ok(_) => self.metrics.server_learner_promote_successes.inc(),
            Err(error) => {
                let failures = &self.metrics.server_learner_promote_failures;
                failures.with_label_values(&[error.internal_message()]).inc();
            }
        }
        result
    }

    async fn check_and_propose(&self, id: u64) -> Result<Vec<Member>, Error> {
        let state = &self.requests.state;
        self.requests.linearizable_read().await?;
        let learner = state.cluster().member(id).cloned().ok_or(Error::MemberNotFound)?;
        if !learner.is_learner {
            return Err(Error::MemberNotLearner);
        }
        if !self.is_ready(&learner).await {
            return Err(Error::LearnerNotReady);
        }
        self.requests.check_learner_data(id).await?;
        rpc::may_promote(state, self.strict_reconfig_check, id)?;
        let proposal =
            ConfProposal { needs_ready_learner: false, ..ConfProposal::promotion(id, 0) };
        self.consensus
            .try_send(Event::ProposeConfChange(proposal))
            .map_err(|_| Error::TooManyRequests)?;
        loop {
            sleep(POLL_INTERVAL).await;
            let cluster = state.cluster();
            if !cluster.member(id).ok_or(Error::MemberNotFound)?.is_learner {
                return Ok(cluster.members().cloned().collect());
            }
        }
    }

    /// Whether a learner runs and has caught up.
    async fn is_ready(&self, learner: &Member) -> bool {
        // Until a learner has published its name, it may be another server that responds at its
        // URLs.
        if learner.name.is_empty() {
            return false;
        }
        let state = &self.requests.state;
        let peer_client = PeerHttpClient::new(&self.requests.tls, self.read_timeout);
        let read = peer_client.catch_up_member(learner);
        let response =
            wait_while_expected(read, || is_connected(state, learner.id)).await.flatten();
        response.is_some_and(|response| response.cluster_id == Some(state.cluster_id))
    }
}
