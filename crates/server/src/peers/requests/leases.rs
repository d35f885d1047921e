//! Passes lease requests to consensus, for this member's clients and for other members.

use std::sync::atomic::Ordering;

use replica::{Event, LeaseRequest, LeaseResponse};
use transport::LeaseRefusal;

use super::PeerRequests;
use crate::shared::failpoint::failpoint_async;

/// The maximum number of concurrent key-list requests to apply, so that a burst cannot fill its
/// queue.
pub(super) const KEY_LISTS_MAX: usize = 64;

impl PeerRequests {
    /// Records that consensus has dequeued a lease request.
    pub(crate) fn on_lease_request_dequeued(&self) {
        self.queued_lease_permits.add_permits(1);
    }

    /// Passes the response from consensus to the task that waits for it.
    pub(crate) fn on_lease_response(&self, token: u64, response: LeaseResponse) {
        self.pending.lock().leases.complete(token, response);
    }

    /// Renews a lease, unless users or roles have changed since `auth_epoch`. Returns its new TTL.
    pub(crate) async fn renew(
        &self,
        id: i64,
        auth_epoch: Option<u64>,
    ) -> Result<i64, LeaseRefusal> {
        // Another member may have acknowledged a change that this one has not applied.
        let is_outdated = |epoch| {
            self.state.users_changed_at() > Some(self.state.applied.load(Ordering::Acquire))
                || epoch < self.state.auth.read().epoch()
        };
        if auth_epoch.is_some_and(is_outdated) {
            return Err(LeaseRefusal::OutdatedUsers);
        }
        failpoint_async!(beforeServeHTTPLeaseRenew);
        failpoint_async!(beforeCheckpointInLeaseRenew);
        let lease = self.query_consensus(LeaseRequest::Renew(id)).await?;
        self.metrics.debugging_lease_renewed_total.inc();
        Ok(lease.ttl)
    }

    /// The remaining TTL of a lease, with its keys if they are requested.
    pub(crate) async fn time_to_live(
        &self,
        id: i64,
        with_keys: bool,
    ) -> Result<apply::LeaseTtl, LeaseRefusal> {
        failpoint_async!(beforeLookupWhenLeaseTimeToLive);
        failpoint_async!(beforeLookupWhenForwardLeaseTimeToLive);
        if !with_keys {
            return self.query_consensus(LeaseRequest::TimeToLive(id)).await;
        }
        let lease = self.query_consensus(LeaseRequest::TimeToLiveBeforeKeys(id)).await?;
        let _permit = self.key_list_permits.acquire().await;
        // Without the box, every keep-alive future would be large enough for a command.
        let list_keys = Box::pin(self.command(apply::Command::KeysOfLease(id)));
        let Some(apply::Answer::KeysOfLease(keys)) = list_keys.await else {
            return Err(LeaseRefusal::Timeout);
        };
        Ok(apply::LeaseTtl { keys: keys.ok_or(LeaseRefusal::NotFound)?, ..lease })
    }

    /// Returns the lease's state after the request, without its keys. The sender sets the timeout,
    /// and retries a rejected request.
    async fn query_consensus(
        &self,
        request: LeaseRequest,
    ) -> Result<apply::LeaseTtl, LeaseRefusal> {
        let _open =
            self.in_flight_lease_permits.try_acquire().map_err(|_| LeaseRefusal::Timeout)?;
        let queued =
            self.queued_lease_permits.acquire().await.map_err(|_| LeaseRefusal::NotPrimary)?;
        let slot = self.consensus.reserve().await.map_err(|_| LeaseRefusal::NotPrimary)?;
        let (token, response) = self.pending.lock().add_lease_request();
        // Consensus gives the permit back, so a request holds none while it waits for a quorum.
        queued.forget();
        slot.send(Event::Lease { token, question: request });
        match response.await {
            Ok(LeaseResponse::Alive { remaining, granted }) => {
                Ok(apply::LeaseTtl { ttl: remaining, granted_ttl: granted, keys: Vec::new() })
            }
            Ok(LeaseResponse::NotFound) => Err(LeaseRefusal::NotFound),
            _ => Err(LeaseRefusal::NotPrimary),
        }
    }
}
