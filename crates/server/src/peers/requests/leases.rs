//! Passes questions about leases to consensus, for this member's clients and for other members.

use std::time::Duration;

use replica::{Event, LeaseAnswer, LeaseQuestion};
use transport::LeaseRefusal;

use super::PeerRequests;
use crate::shared::failpoint::reach_in_task;

/// How long a question waits for the quorum or for apply, as in etcd. Its sender repeats it then.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

impl PeerRequests {
    /// Passes the answer of consensus to the task that waits for it.
    pub(crate) fn on_lease_answer(&self, token: u64, answer: LeaseAnswer) {
        self.waiting.lock().leases.answer(token, answer);
    }

    /// Renews a lease. Returns its new time to live.
    pub(crate) async fn renew(&self, id: i64) -> Result<i64, LeaseRefusal> {
        reach_in_task!(beforeServeHTTPLeaseRenew);
        reach_in_task!(beforeCheckpointInLeaseRenew);
        let lease = in_time(self.ask_consensus(LeaseQuestion::Renew(id))).await?;
        self.metrics.debugging_lease_renewed_total.inc();
        Ok(lease.ttl)
    }

    /// The remaining time to live of a lease, with its keys if they are wanted.
    pub(crate) async fn time_to_live(
        &self,
        id: i64,
        wants_keys: bool,
    ) -> Result<apply::LeaseTtl, LeaseRefusal> {
        reach_in_task!(beforeLookupWhenLeaseTimeToLive);
        reach_in_task!(beforeLookupWhenForwardLeaseTimeToLive);
        let mut lease = in_time(self.ask_consensus(LeaseQuestion::TimeToLive(id))).await?;
        if wants_keys {
            in_time(async { self.wait_for_read().await.map_err(|_| LeaseRefusal::Timeout) })
                .await?;
            let Some(apply::Answer::KeysOfLease(keys)) =
                self.command(apply::Command::KeysOfLease(id)).await
            else {
                return Err(LeaseRefusal::Timeout);
            };
            lease.keys = keys.ok_or(LeaseRefusal::NotFound)?;
        }
        Ok(lease)
    }

    /// The lease after the question, without its keys.
    async fn ask_consensus(
        &self,
        question: LeaseQuestion,
    ) -> Result<apply::LeaseTtl, LeaseRefusal> {
        let _permit = self.lease_questions.acquire().await;
        let (token, answer) = self.waiting.lock().add_lease_question();
        let event = Event::Lease { token, question };
        self.consensus.send(event).await.map_err(|_| LeaseRefusal::NotPrimary)?;
        match answer.await {
            Ok(LeaseAnswer::Alive { remaining, granted }) => {
                Ok(apply::LeaseTtl { ttl: remaining, granted_ttl: granted, keys: Vec::new() })
            }
            Ok(LeaseAnswer::NotFound) => Err(LeaseRefusal::NotFound),
            _ => Err(LeaseRefusal::NotPrimary),
        }
    }
}

async fn in_time<T>(
    asking: impl Future<Output = Result<T, LeaseRefusal>>,
) -> Result<T, LeaseRefusal> {
    tokio::time::timeout(ANSWER_TIMEOUT, asking).await.unwrap_or(Err(LeaseRefusal::Timeout))
}
