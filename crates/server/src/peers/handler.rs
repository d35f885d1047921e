//! Handles requests from peers.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout;
use transport::{HashKv, LeaseRefusal, LeaseTtl, Request, Versions};

use super::forwarder;
use super::promotion_log::PromotionLogEntry;
use super::requests::PeerRequests;

impl PeerRequests {
    /// Handles a peer's request.
    pub(crate) async fn handle(self: Arc<Self>, request: Request) {
        match request {
            Request::Members { reply } => send(reply, self.state.cluster().to_page()),
            Request::Version { reply } => {
                let cluster = self.state.cluster_version.read().clone();
                let storage = self.state.storage_version.read().clone();
                send(reply, Versions { cluster, storage });
            }
            Request::Promote { id, token, caller, reply } => {
                let log_entry = PromotionLogEntry::start(&self, id, &caller, token.as_deref());
                let result = forwarder::promote(id, token, self.timeout, &self).await;
                log_entry.finish(result.as_ref().map(drop).map_err(|error| *error));
                send(reply, result.map_err(forwarder::promotion_error_response));
            }
            Request::HashKv { revision, reply } => {
                self.audit.hash_requested.notify_one();
                let result = self.hash_kv(revision).await;
                let result = result.map(|(hash, current_revision)| HashKv {
                    revision: current_revision,
                    hash: hash.hash,
                    compact_revision: hash.compact_revision,
                    hash_revision: hash.revision,
                });
                send(reply, result);
            }
            Request::DowngradeEnabled { reply } => {
                let result = self.linearizable_read().await.map_err(|error| error.to_string());
                send(reply, result.map(|()| self.state.cluster().downgrade().enabled));
            }
            Request::LeaseRenew { id, auth_epoch, reply } => {
                let renewal = self.renew(id, auth_epoch);
                send(reply, with_timeout(self.limits.lease_answer(), renewal).await);
            }
            Request::LeaseTimeToLive { id, keys, reply } => {
                let key_list_timeout = if keys { self.timeout } else { Duration::ZERO };
                let limit = self.limits.lease_answer() + key_list_timeout;
                let result =
                    with_timeout(limit, self.time_to_live(id, keys)).await.map(|lease| LeaseTtl {
                        ttl: lease.ttl,
                        granted_ttl: lease.granted_ttl,
                        keys: lease.keys.iter().map(|key| key.to_vec()).collect(),
                    });
                send(reply, result);
            }
        }
    }
}

/// Applies a timeout to a lease request, so that the peer can retry it.
async fn with_timeout<T>(
    limit: Duration,
    future: impl Future<Output = Result<T, LeaseRefusal>>,
) -> Result<T, LeaseRefusal> {
    timeout(limit, future).await.unwrap_or(Err(LeaseRefusal::Timeout))
}

/// Sends a response. The receiver may be gone.
fn send<T>(reply: oneshot::Sender<T>, response: T) {
    let _ = reply.send(response);
}
