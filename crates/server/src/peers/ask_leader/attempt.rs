//! Carries one attempt of the relay to the leader, and reports the answers.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::leasepb::{LeaseInternalRequest, LeaseInternalResponse};
use api::page::PeerPage;
use prost::Message as _;
use replica::relay::{ATTEMPT_TIMEOUT, Attempt, End, Request};
use rpc::LeaderAnswer;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tracing::debug;
use transport::{Call, Connections, LeaseRefusal, LeasesPerRequest, PeerUrl, Renewed};

use crate::peers::requests::PeerRequests;

/// The longest answer about a time to live, which may have all keys of a lease.
const ANSWER_BYTES_MAX: usize = 512 << 20;

/// What an attempt reports.
pub(super) enum Progress {
    /// The conclusive answer to the request at `position`.
    Answer { attempt: u64, position: usize, answer: LeaderAnswer },
    /// No more answers will come.
    End { attempt: u64, end: End },
}

/// See the module.
pub(super) struct Sender {
    pub(super) attempt: Attempt,
    pub(super) connections: Connections,
    pub(super) requests: Arc<PeerRequests>,
    pub(super) progress: mpsc::UnboundedSender<Progress>,
}

impl Sender {
    pub(super) async fn run(self) {
        let end = if self.attempt.leader == self.requests.state.member_id {
            // Whatever has no answer by then is asked again.
            let _ = tokio::time::timeout(self.timeout(), self.ask_here()).await;
            End::Whole
        } else {
            let result = self.ask_there().await;
            result
                .inspect_err(|error| debug!(%error, "failed to ask the leader"))
                .unwrap_or(End::Failed)
        };
        self.report(Progress::End { attempt: self.attempt.id, end });
    }

    fn timeout(&self) -> Duration {
        match self.attempt.requests[..] {
            [Request::TimeToLive { keys: true, .. }] => self.requests.timeout,
            _ => ATTEMPT_TIMEOUT,
        }
    }

    /// Handles the requests here, because this member leads.
    async fn ask_here(&self) {
        let mut asking = JoinSet::new();
        for (position, request) in self.attempt.requests.iter().copied().enumerate() {
            let requests = Arc::clone(&self.requests);
            asking.spawn(async move { (position, answer_here(request, &requests).await) });
        }
        while let Some(result) = asking.join_next().await {
            if let Ok((position, Some(answer))) = result {
                self.answer(position, answer);
            }
        }
    }

    async fn ask_there(&self) -> io::Result<End> {
        let url = self.url()?;
        if let [Request::TimeToLive { id, keys }] = self.attempt.requests[..] {
            let lease = self.time_to_live(url, id, keys).await?;
            self.answer(0, LeaderAnswer::LeaseTtl(lease));
            return Ok(End::Whole);
        }
        let lease_of = |request: &Request| match request {
            Request::Renew(id) => Some(*id),
            Request::TimeToLive { .. } => None,
        };
        let ids: Vec<i64> = self.attempt.requests.iter().filter_map(lease_of).collect();
        let on_answers = |answers: Vec<Renewed>| {
            for Renewed { position, ttl, .. } in answers {
                self.answer(position, LeaderAnswer::Renewed(ttl));
            }
        };
        Ok(match self.connections.renew(url, &ids, self.timeout(), on_answers).await? {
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

    /// Asks for the time to live of a lease; `None` if the lease does not exist.
    async fn time_to_live(
        &self,
        url: PeerUrl,
        id: i64,
        keys: bool,
    ) -> io::Result<Option<apply::LeaseTtl>> {
        let request = LeaseInternalRequest {
            lease_time_to_live_request: Some(pb::LeaseTimeToLiveRequest { id, keys }),
        };
        let call = Call {
            method: http::Method::POST,
            content: Some(("application/protobuf", request.encode_to_vec().into())),
            answer_bytes_max: ANSWER_BYTES_MAX,
            ..Call::get(url, PeerPage::LeaseTimeToLive.path(), self.timeout())
        };
        let answer = self.connections.send(call).await?;
        match answer.status {
            200 => {}
            404 => return Ok(None),
            status => return Err(io::Error::other(format!("status {status}"))),
        }
        let lease = LeaseInternalResponse::decode(answer.body)?.lease_time_to_live_response;
        let Some(lease) = lease.filter(|lease| lease.id == id) else {
            return Err(io::Error::other("the answer is about another lease"));
        };
        Ok(Some(apply::LeaseTtl {
            ttl: lease.ttl,
            granted_ttl: lease.granted_ttl,
            keys: lease.keys,
        }))
    }

    fn answer(&self, position: usize, answer: LeaderAnswer) {
        self.report(Progress::Answer { attempt: self.attempt.id, position, answer });
    }

    fn report(&self, progress: Progress) {
        // The receiver is gone only when the member stops.
        let _ = self.progress.send(progress);
    }
}

/// This member's answer as the leader; `None` if it has none now.
async fn answer_here(request: Request, requests: &PeerRequests) -> Option<LeaderAnswer> {
    match request {
        Request::Renew(id) => conclusive(requests.renew(id).await).map(LeaderAnswer::Renewed),
        Request::TimeToLive { id, keys } => {
            conclusive(requests.time_to_live(id, keys).await).map(LeaderAnswer::LeaseTtl)
        }
    }
}

/// `Some(None)` if the lease does not exist, and `None` if the question must be asked again.
fn conclusive<T>(result: Result<T, LeaseRefusal>) -> Option<Option<T>> {
    match result {
        Ok(value) => Some(Some(value)),
        Err(LeaseRefusal::NotFound) => Some(None),
        Err(_) => None,
    }
}
