//! Passes lease requests to consensus, for this member's clients and for other members.

use replica::{Event, LeaseAnswer, LeaseQuestion};
use transport::LeaseRefusal;

use super::PeerRequests;
use crate::shared::failpoint::reach_in_task;

/// The maximum number of concurrent key-list requests to apply, so that a burst cannot fill its
/// queue.
pub(super) const KEY_LISTS_MAX: usize = 64;

impl PeerRequests {
    /// Records that consensus has dequeued a lease request.
    pub(crate) fn on_lease_request_dequeued(&self) {
        self.queued_lease_requests.add_permits(1);
    }

    /// Passes the response from consensus to the task that waits for it.
    pub(crate) fn on_lease_response(&self, token: u64, answer: LeaseAnswer) {
        self.waiting.lock().leases.answer(token, answer);
    }

    /// Renews a lease. Returns its new TTL.
    pub(crate) async fn renew(&self, id: i64) -> Result<i64, LeaseRefusal> {
        reach_in_task!(beforeServeHTTPLeaseRenew);
        reach_in_task!(beforeCheckpointInLeaseRenew);
        let lease = self.query_consensus(LeaseQuestion::Renew(id)).await?;
        self.metrics.debugging_lease_renewed_total.inc();
        Ok(lease.ttl)
    }

    /// The remaining TTL of a lease, with its keys if they are wanted.
    pub(crate) async fn time_to_live(
        &self,
        id: i64,
        wants_keys: bool,
    ) -> Result<apply::LeaseTtl, LeaseRefusal> {
        reach_in_task!(beforeLookupWhenLeaseTimeToLive);
        reach_in_task!(beforeLookupWhenForwardLeaseTimeToLive);
        if !wants_keys {
            return self.query_consensus(LeaseQuestion::TimeToLive(id)).await;
        }
        let lease = self.query_consensus(LeaseQuestion::TimeToLiveBeforeKeys(id)).await?;
        let _permit = self.key_lists.acquire().await;
        // Without the box, every keep-alive future would be large enough for a command.
        let listing = Box::pin(self.command(apply::Command::KeysOfLease(id)));
        let Some(apply::Answer::KeysOfLease(keys)) = listing.await else {
            return Err(LeaseRefusal::Timeout);
        };
        Ok(apply::LeaseTtl { keys: keys.ok_or(LeaseRefusal::NotFound)?, ..lease })
    }

    /// Returns the lease's state after the request, without its keys. The sender sets the timeout,
    /// and retries a rejected request.
    async fn query_consensus(
        &self,
        question: LeaseQuestion,
    ) -> Result<apply::LeaseTtl, LeaseRefusal> {
        let _open = self.open_lease_requests.try_acquire().map_err(|_| LeaseRefusal::Timeout)?;
        let queued =
            self.queued_lease_requests.acquire().await.map_err(|_| LeaseRefusal::NotPrimary)?;
        let place = self.consensus.reserve().await.map_err(|_| LeaseRefusal::NotPrimary)?;
        let (token, answer) = self.waiting.lock().add_lease_request();
        // Consensus gives the permit back, so a request holds none while it waits for a quorum.
        queued.forget();
        place.send(Event::Lease { token, question });
        match answer.await {
            Ok(LeaseAnswer::Alive { remaining, granted }) => {
                Ok(apply::LeaseTtl { ttl: remaining, granted_ttl: granted, keys: Vec::new() })
            }
            Ok(LeaseAnswer::NotFound) => Err(LeaseRefusal::NotFound),
            _ => Err(LeaseRefusal::NotPrimary),
        }
    }
}
