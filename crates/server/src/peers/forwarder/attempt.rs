//! Sends one attempt of the relay to the leader, and reports the responses.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use replica::relay::{Attempt, End, Request};
use rpc::LeaderAnswer;
use tokio::sync::mpsc;
use tokio::task::coop::unconstrained;
use tracing::debug;
use transport::{Connections, LeaseRefusal, LeaseTtl, LeasesPerRequest, PeerUrl, Renewed};

use crate::peers::requests::PeerRequests;

/// What an attempt reports.
pub(super) enum Progress {
    /// The definitive response to the request at `position`.
    Response { attempt: u64, position: usize, response: LeaderAnswer },
    /// No more responses will come.
    End { attempt: u64, end: End },
}

/// Sends one attempt and reports its progress.
pub(super) struct AttemptTask {
    pub(super) attempt: Attempt,
    pub(super) connections: Connections,
    pub(super) requests: Arc<PeerRequests>,
    pub(super) progress: mpsc::UnboundedSender<Progress>,
}

impl AttemptTask {
    pub(super) async fn run(self) {
        let end = if self.attempt.leader == self.requests.state.member_id {
            // Requests without a response by then are retried.
            let _ = tokio::time::timeout(self.timeout(), self.run_locally()).await;
            End::Whole
        } else {
            let result = self.forward_to_leader().await;
            result
                .inspect_err(|error| debug!(%error, "failed to ask the leader"))
                .unwrap_or(End::Failed)
        };
        self.report(Progress::End { attempt: self.attempt.id, end });
    }

    fn timeout(&self) -> Duration {
        self.attempt.timeout(self.requests.limits)
    }

    /// Handles the requests locally, because this member is the leader. One task per request would
    /// delay consensus, which shares the thread.
    async fn run_locally(&self) {
        let handle = async |(position, &request)| {
            if let Some(response) = handle_locally(request, &self.requests).await {
                self.respond(position, response);
            }
        };
        let requests = self.attempt.requests.iter().enumerate();
        // The size of an attempt bounds the work. Under tokio's cooperative scheduling budget, each
        // step would poll all remaining futures.
        unconstrained(requests.map(handle).collect::<FuturesUnordered<_>>().count()).await;
    }

    async fn forward_to_leader(&self) -> io::Result<End> {
        let url = self.url()?;
        let mut renew_ids = Vec::new();
        let mut auth_epochs = Vec::new();
        let mut ttl_requests = Vec::new();
        for request in &self.attempt.requests {
            match *request {
                Request::Renew(id) => renew_ids.push(id),
                Request::RenewIfCurrent { id, auth_epoch } => {
                    auth_epochs.resize(renew_ids.len(), 0);
                    auth_epochs.push(auth_epoch);
                    renew_ids.push(id);
                }
                Request::TimeToLive { id, keys } => ttl_requests.push((id, keys)),
            }
        }
        let batching = if ttl_requests.is_empty() {
            let on_responses = |responses: Vec<Renewed>| {
                for Renewed { position, ttl, has_outdated_users, .. } in responses {
                    let response = if has_outdated_users {
                        LeaderAnswer::OutdatedUsers
                    } else {
                        LeaderAnswer::Renewed(ttl)
                    };
                    self.respond(position, response);
                }
            };
            self.connections
                .renew(url, &renew_ids, auth_epochs, self.timeout(), on_responses)
                .await?
        } else {
            let on_response = |position: usize, lease: Option<LeaseTtl>, users_changed_at| {
                let lease = lease.map(|LeaseTtl { ttl, granted_ttl, keys }| {
                    let keys = keys.into_iter().map(Into::into).collect();
                    apply::LeaseTtl { ttl, granted_ttl, keys }
                });
                self.respond(position, LeaderAnswer::LeaseTtl { lease, users_changed_at });
            };
            self.connections.times_to_live(url, &ttl_requests, self.timeout(), on_response).await?
        };
        Ok(match batching {
            LeasesPerRequest::One => End::Single,
            LeasesPerRequest::Many => End::Whole,
        })
    }

    fn url(&self) -> io::Result<PeerUrl> {
        let cluster = self.requests.state.cluster();
        let urls = cluster.member(self.attempt.leader).map_or(&[][..], |member| &member.peer_urls);
        let index = self.attempt.url_index.checked_rem(urls.len());
        let index = index.ok_or_else(|| io::Error::other("the leader has no known URL"))?;
        PeerUrl::parse(&urls[index]).map_err(io::Error::other)
    }

    fn respond(&self, position: usize, response: LeaderAnswer) {
        self.report(Progress::Response { attempt: self.attempt.id, position, response });
    }

    fn report(&self, progress: Progress) {
        // The receiver is gone only when the member stops.
        let _ = self.progress.send(progress);
    }
}

/// This member's response as the leader; `None` if it has none now.
async fn handle_locally(request: Request, requests: &PeerRequests) -> Option<LeaderAnswer> {
    let (id, auth_epoch) = match request {
        Request::Renew(id) => (id, None),
        Request::RenewIfCurrent { id, auth_epoch } => (id, Some(auth_epoch)),
        Request::TimeToLive { id, keys } => {
            let result = requests.time_to_live(id, keys).await;
            let lease = to_definitive_response(result)?;
            let users_changed_at = requests.state.users_changed_at();
            return Some(LeaderAnswer::LeaseTtl { lease, users_changed_at });
        }
    };
    match requests.renew(id, auth_epoch).await {
        Err(LeaseRefusal::OutdatedUsers) => Some(LeaderAnswer::OutdatedUsers),
        result => to_definitive_response(result).map(LeaderAnswer::Renewed),
    }
}

/// `Some(None)` if the lease does not exist, and `None` if the request must be retried.
fn to_definitive_response<T>(result: Result<T, LeaseRefusal>) -> Option<Option<T>> {
    match result {
        Ok(value) => Some(Some(value)),
        Err(LeaseRefusal::NotFound) => Some(None),
        Err(_) => None,
    }
}
