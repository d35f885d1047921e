//! Checks a learner's data before its promotion.

use std::time::Duration;

use api::Error;
use audit::{Permits, Standing};
use cluster::hex;
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::PeerRequests;
use crate::peers::hedging::is_connected;
use crate::peers::http_client::PeerHttpClient;

/// How often a learner is asked whether it has compared its data.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl PeerRequests {
    /// Fails if a learner has other data than the voters, is still comparing it, or does not
    /// respond.
    pub(crate) async fn check_learner_data(&self, id: u64) -> Result<(), Error> {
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
            sleep(POLL_INTERVAL).await;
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
