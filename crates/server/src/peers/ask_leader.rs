//! Sends requests to the leader over its peer port: those of the front door, and promotions that other members ask of
//! this one.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::Error;
use api::etcdserverpb as pb;
use api::leasepb::{LeaseInternalRequest, LeaseInternalResponse};
use bytes::Bytes;
use http::header::{AUTHORIZATION, HeaderValue};
use prost::Message as _;
use rpc::{AskLeader, CoreMessage, Inbox, LeaderAnswer, LeaderRequest, Token};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::debug;
use transport::{Call, LeaseRefusal, PeerUrl, Refusal, Tls};

use super::requests::PeerRequests;
use crate::shared::inboxes::deliver;

/// The pause before the leader is asked again, or determined again.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The content type of requests about leases.
const PROTOBUF: &str = "application/protobuf";

/// Takes requests until the front door has ended. Each is handled by a task of its own.
pub(crate) async fn run(
    mut questions: mpsc::Receiver<AskLeader>,
    requests: Arc<PeerRequests>,
    inboxes: Arc<[Arc<Inbox>]>,
) {
    while let Some(question) = questions.recv().await {
        let requests = Arc::clone(&requests);
        let inboxes = Arc::clone(&inboxes);
        tokio::spawn(async move {
            let user = question.user.as_ref().map(auth::Token::as_str);
            let result = ask(question.request, user, question.deadline, &requests).await;
            let token = question.token;
            deliver(&inboxes, Token(token).core(), CoreMessage::Leader { token, result });
        });
    }
}

/// Makes a learner a voter, whichever member leads. Returns all members as JSON.
pub(crate) async fn promote(
    id: u64,
    token: Option<String>,
    timeout: Duration,
    requests: &PeerRequests,
) -> Result<String, Error> {
    requests.state.check_admin(token.as_deref())?;
    let deadline = Instant::now() + timeout;
    match ask(LeaderRequest::Promote(id), token.as_deref(), deadline, requests).await {
        Ok(LeaderAnswer::Members(members)) => Ok(cluster::members_to_json(members.iter())),
        Ok(_) => Err(Error::Stopped),
        Err(error) => Err(error),
    }
}

/// The answer on the peer port to a promotion that has failed.
pub(crate) fn promote_refusal(error: Error) -> Refusal {
    let status = match error {
        Error::MemberNotFound => 404,
        Error::MemberNotLearner | Error::LearnerNotReady => 412,
        _ => {
            let text = "Internal Server Error".to_owned();
            return Refusal { status: 500, text };
        }
    };
    Refusal { status, text: error.internal_message().to_owned() }
}

/// Asks the current leader until there is a conclusive answer or the deadline has passed.
async fn ask(
    request: LeaderRequest,
    user: Option<&str>,
    deadline: Instant,
    requests: &PeerRequests,
) -> Result<LeaderAnswer, Error> {
    loop {
        let leader = requests.state.leader.load(Ordering::Relaxed);
        let now = Instant::now();
        if now >= deadline {
            return Err(if leader == 0 { Error::NoLeader } else { Error::Timeout });
        }
        let asking = async {
            if leader == requests.state.member_id {
                ask_here(request, requests).await
            } else {
                let cluster = requests.state.cluster();
                let urls = cluster.member(leader).map_or(&[][..], |member| &member.peer_urls);
                let timeout = deadline - now;
                ask_there(request, user, urls, timeout, &requests.tls).await
            }
        };
        match tokio::time::timeout_at(deadline, asking).await {
            Ok(Some(result)) => return result,
            Ok(None) => tokio::time::sleep(RETRY_INTERVAL).await,
            Err(_) => {}
        }
    }
}

/// Handles the request here, because this member has become the leader. Returns `None` if that is not possible now.
async fn ask_here(
    request: LeaderRequest,
    requests: &PeerRequests,
) -> Option<Result<LeaderAnswer, Error>> {
    match request {
        LeaderRequest::LeaseRenew(id) => match requests.renew(id).await {
            Ok(ttl) => Some(Ok(LeaderAnswer::Renewed(Some(ttl)))),
            Err(LeaseRefusal::NotFound) => Some(Ok(LeaderAnswer::Renewed(None))),
            Err(_) => None,
        },
        LeaderRequest::LeaseTimeToLive { id, keys } => {
            match requests.time_to_live(id, keys).await {
                Ok(lease) => Some(Ok(LeaderAnswer::LeaseTtl(Some(lease)))),
                Err(LeaseRefusal::NotFound) => Some(Ok(LeaderAnswer::LeaseTtl(None))),
                Err(_) => None,
            }
        }
        LeaderRequest::Promote(id) => match requests.promote(id).await {
            Ok(cluster) => Some(Ok(LeaderAnswer::Members(cluster.members().cloned().collect()))),
            Err(Error::NotLeader | Error::NoLeader) => None,
            Err(error) => Some(Err(error)),
        },
    }
}

/// Asks the leader at each of its URLs. Returns `None` if there is no conclusive answer.
async fn ask_there(
    request: LeaderRequest,
    user: Option<&str>,
    urls: &[String],
    timeout: Duration,
    tls: &Tls,
) -> Option<Result<LeaderAnswer, Error>> {
    let urls = PeerUrl::parse_all(urls).ok()?;
    for url in urls {
        let mut call = call(request, url.clone(), timeout).with_tls(Some(tls));
        if let Some(Ok(mut token)) = user.map(HeaderValue::from_str) {
            token.set_sensitive(true);
            call.headers.push((AUTHORIZATION, token));
        }
        match call.send().await {
            Ok(answer) => {
                if let Some(result) = read(request, answer.status, &answer.body) {
                    return Some(result);
                }
            }
            Err(error) => debug!(%url, %error, "failed to ask the leader"),
        }
    }
    None
}

fn call(request: LeaderRequest, url: PeerUrl, timeout: Duration) -> Call {
    let (path, content) = match request {
        LeaderRequest::LeaseRenew(id) => {
            let request = pb::LeaseKeepAliveRequest { id };
            ("/leases".to_owned(), Some((PROTOBUF, Bytes::from(request.encode_to_vec()))))
        }
        LeaderRequest::LeaseTimeToLive { id, keys } => {
            let request = LeaseInternalRequest {
                lease_time_to_live_request: Some(pb::LeaseTimeToLiveRequest { id, keys }),
            };
            ("/leases/internal".to_owned(), Some((PROTOBUF, Bytes::from(request.encode_to_vec()))))
        }
        LeaderRequest::Promote(id) => (format!("/members/promote/{id}"), None),
    };
    Call {
        method: http::Method::POST,
        content,
        // The answer may have all keys of a lease.
        answer_bytes_max: 512 << 20,
        ..Call::get(url, &path, timeout)
    }
}

fn read(request: LeaderRequest, status: u16, body: &[u8]) -> Option<Result<LeaderAnswer, Error>> {
    match (request, status) {
        (LeaderRequest::LeaseRenew(_), 404) => Some(Ok(LeaderAnswer::Renewed(None))),
        (LeaderRequest::LeaseRenew(id), 200) => {
            let answer = pb::LeaseKeepAliveResponse::decode(body).ok()?;
            (answer.id == id).then_some(Ok(LeaderAnswer::Renewed(Some(answer.ttl))))
        }
        (LeaderRequest::LeaseTimeToLive { .. }, 404) => Some(Ok(LeaderAnswer::LeaseTtl(None))),
        (LeaderRequest::LeaseTimeToLive { id, .. }, 200) => {
            let answer = LeaseInternalResponse::decode(body).ok()?.lease_time_to_live_response?;
            let lease = apply::LeaseTtl {
                ttl: answer.ttl,
                granted_ttl: answer.granted_ttl,
                keys: answer.keys,
            };
            (answer.id == id).then_some(Ok(LeaderAnswer::LeaseTtl(Some(lease))))
        }
        (LeaderRequest::Promote(_), 200) => {
            Some(Ok(LeaderAnswer::Members(cluster::members_from_json(body).ok()?)))
        }
        (LeaderRequest::Promote(_), 404) => Some(Err(Error::MemberNotFound)),
        (LeaderRequest::Promote(_), 412) => {
            let text = String::from_utf8_lossy(body);
            // Both errors have this status.
            [Error::LearnerNotReady, Error::MemberNotLearner]
                .into_iter()
                .find(|error| text.contains(error.internal_message()))
                .map(Err)
        }
        _ => None,
    }
}
