//! Forwards requests to the leader's peer port: those from the RPC layer, and promotions requested
//! by peers.
//!
//! Lease requests wait in a [`Relay`], and use persistent connections. A promotion is not
//! idempotent, so it gets a connection of its own, which the peer cannot have closed before.

mod attempt;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::Error;
use http::header::{AUTHORIZATION, HeaderValue};
use replica::relay::{CHECK_INTERVAL, ClientRequest, RETRY_INTERVAL, Relay, Request};
use rpc::{ForwardedRequest, Inbox, LeaderAnswer, LeaderRequest, ReactorMessage, Token};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tracing::debug;
use transport::{Call, Connections, KEEP_ALIVES_PER_REQUEST_MAX, PeerUrl, Refusal};

use self::attempt::{AttemptTask, Progress};
use super::requests::PeerRequests;
use crate::ports::connection_limit::FdBudget;
use crate::shared::inboxes::deliver;

/// The maximum number of in-flight promotions from this member's clients.
const PROMOTIONS_MAX: usize = 4;

/// Forwards requests until the RPC layer, which limits their number, shuts down.
pub(crate) async fn run(
    mut incoming: mpsc::Receiver<ForwardedRequest>,
    requests: Arc<PeerRequests>,
    inboxes: Arc<[Arc<Inbox>]>,
    descriptors: Arc<FdBudget>,
) {
    // It holds at most one message for each in-flight request, and one for each attempt.
    let (progress_sender, mut progress) = mpsc::unbounded_channel();
    let mut forwarder = Forwarder::new(requests, inboxes, descriptors, progress_sender);
    let mut timer = std::pin::pin!(sleep(Duration::ZERO));
    loop {
        let now = forwarder.epoch.elapsed();
        forwarder.tick(now);
        let deadline = forwarder.relay.next_due(now).map(|deadline| forwarder.epoch + deadline);
        // Resetting the timer can cost a system call, so an earlier deadline is kept.
        if let Some(deadline) = deadline
            && (deadline < timer.deadline() || timer.is_elapsed())
        {
            timer.as_mut().reset(deadline);
        }
        let mut first_progress = None;
        tokio::select! {
            biased;
            received = progress.recv() => first_progress = received,
            () = &mut timer, if deadline.is_some() => {}
            forwarded = incoming.recv() => {
                let Some(forwarded) = forwarded else { return };
                forwarder.add(forwarded);
            }
        }
        // Requests that arrive meanwhile wait for the next pass, so that a flood does not hold up
        // the thread.
        let queued = incoming.len();
        std::iter::from_fn(|| incoming.try_recv().ok())
            .take(queued)
            .for_each(|request| forwarder.add(request));
        let more_progress = std::iter::from_fn(|| progress.try_recv().ok());
        first_progress
            .into_iter()
            .chain(more_progress)
            .for_each(|update| forwarder.on_progress(update));
    }
}

/// Forwards the RPC layer's requests to the leader, and returns the responses.
struct Forwarder {
    requests: Arc<PeerRequests>,
    inboxes: Arc<[Arc<Inbox>]>,
    relay: Relay,
    /// The relay's times count from here.
    epoch: Instant,
    descriptors: Arc<FdBudget>,
    connections: Connections,
    attempts: JoinSet<()>,
    progress: mpsc::UnboundedSender<Progress>,
    promotion_permits: Arc<Semaphore>,
}

impl Forwarder {
    fn new(
        requests: Arc<PeerRequests>,
        inboxes: Arc<[Arc<Inbox>]>,
        descriptors: Arc<FdBudget>,
        progress: mpsc::UnboundedSender<Progress>,
    ) -> Self {
        Self {
            relay: Relay::new(requests.state.member_id, KEEP_ALIVES_PER_REQUEST_MAX),
            epoch: Instant::now(),
            connections: new_connections(&requests, &descriptors),
            descriptors,
            requests,
            inboxes,
            attempts: JoinSet::new(),
            progress,
            promotion_permits: Arc::new(Semaphore::new(PROMOTIONS_MAX)),
        }
    }

    fn add(&mut self, forwarded: ForwardedRequest) {
        let request = match forwarded.request {
            LeaderRequest::Promote(id) => return self.spawn_promotion(id, forwarded),
            LeaderRequest::LeaseRenew(id) => Request::Renew(id),
            LeaderRequest::LeaseRenewIfCurrent { id, auth_epoch } => {
                Request::RenewIfCurrent { id, auth_epoch }
            }
            LeaderRequest::LeaseTimeToLive { id, keys } => Request::TimeToLive { id, keys },
        };
        let deadline = forwarded.deadline.saturating_duration_since(self.epoch);
        self.relay.add(ClientRequest {
            token: forwarded.token,
            client: forwarded.client,
            deadline,
            request,
        });
    }

    /// Handles a leader change, fails expired requests, and starts the attempts that are due.
    fn tick(&mut self, now: Duration) {
        if self.relay.follow(self.requests.state.leader.load(Ordering::Relaxed)) {
            self.attempts.abort_all();
            self.connections = new_connections(&self.requests, &self.descriptors);
        }
        for token in self.relay.expire(now) {
            respond(&self.inboxes, token, Err(deadline_error(&self.requests)));
        }
        while self.attempts.try_join_next().is_some() {}
        let extra_attempts_max = self.descriptors.extra_attempts_max();
        while let Some(attempt) = self.relay.begin(extra_attempts_max, now) {
            let task = AttemptTask {
                attempt,
                connections: self.connections.clone(),
                requests: Arc::clone(&self.requests),
                progress: self.progress.clone(),
            };
            self.attempts.spawn(task.run());
        }
    }

    fn on_progress(&mut self, progress: Progress) {
        match progress {
            Progress::Response { attempt, position, response: result } => {
                if let Some(token) = self.relay.on_answer(attempt, position) {
                    respond(&self.inboxes, token, Ok(result));
                }
            }
            Progress::End { attempt, end } => self.relay.on_end(attempt, end, self.epoch.elapsed()),
        }
    }

    fn spawn_promotion(&self, id: u64, forwarded: ForwardedRequest) {
        let requests = Arc::clone(&self.requests);
        let inboxes = Arc::clone(&self.inboxes);
        let promotion_permits = Arc::clone(&self.promotion_permits);
        tokio::spawn(async move {
            let auth_token = forwarded.auth_token.as_ref().map(auth::Token::as_str);
            let result = match timeout_at(forwarded.deadline, promotion_permits.acquire()).await {
                // The RPC layer has already checked the user, who presented a client certificate.
                Ok(_permit) if auth_token.is_none() && requests.state.auth.read().is_enabled() => {
                    let promotion = Box::pin(requests.promote_without_token(id));
                    match timeout_at(forwarded.deadline, promotion).await {
                        // Its read times out at about the same time, and must give the same error.
                        Err(_) | Ok(Err(Error::Timeout)) => Err(deadline_error(&requests)),
                        Ok(result) => result,
                    }
                }
                Ok(_permit) => {
                    Box::pin(request_promotion(id, auth_token, forwarded.deadline, &requests)).await
                }
                Err(_) => Err(deadline_error(&requests)),
            };
            respond(&inboxes, forwarded.token, result.map(LeaderAnswer::Members));
        });
    }
}

fn new_connections(requests: &PeerRequests, descriptors: &FdBudget) -> Connections {
    Connections::new(Some(&requests.tls))
        .with_round_trip(requests.limits.round_trip())
        .counted_in(Arc::clone(&descriptors.to_leader))
}

fn respond(inboxes: &[Arc<Inbox>], token: u64, result: Result<LeaderAnswer, Error>) {
    deliver(inboxes, Token(token).reactor(), ReactorMessage::Leader { token, result });
}

/// The error of a request whose deadline has passed.
fn deadline_error(requests: &PeerRequests) -> Error {
    if requests.state.leader.load(Ordering::Relaxed) == 0 {
        Error::NoLeader
    } else {
        Error::Timeout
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
    let members =
        request_promotion(id, token.as_deref(), Instant::now() + timeout, requests).await?;
    Ok(cluster::members_to_json(members.iter()))
}

/// The response on the peer port to a promotion that has failed.
pub(crate) fn promotion_error_response(error: Error) -> Refusal {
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

/// The members after a promotion, or why it was rejected.
type PromotionResult = Result<Vec<cluster::Member>, Error>;

/// Sends the promotion to the current leader, and retries until there is a definitive response or
/// the deadline has passed.
async fn request_promotion(
    id: u64,
    auth_token: Option<&str>,
    deadline: Instant,
    requests: &PeerRequests,
) -> PromotionResult {
    while Instant::now() < deadline {
        let leader = requests.state.leader.load(Ordering::Relaxed);
        let result = if leader == requests.state.member_id {
            timeout_at(deadline, promote_locally(id, requests)).await.ok().flatten()
        } else {
            tokio::select! {
                biased;
                result = forward_promotion(id, auth_token, leader, deadline, requests) => result,
                () = wait_for_new_leader(leader, requests) => continue,
            }
        };
        match result {
            Some(result) => return result,
            None => sleep_until(deadline.min(Instant::now() + RETRY_INTERVAL)).await,
        }
    }
    Err(deadline_error(requests))
}

/// Waits until a member other than `leader` is known to be the leader.
async fn wait_for_new_leader(leader: u64, requests: &PeerRequests) {
    while [0, leader].contains(&requests.state.leader.load(Ordering::Relaxed)) {
        sleep(CHECK_INTERVAL).await;
    }
}

/// Promotes here, because this member has become the leader. Returns `None` if that is not possible
/// now.
async fn promote_locally(id: u64, requests: &PeerRequests) -> Option<PromotionResult> {
    match requests.promote(id).await {
        Err(Error::NotLeader | Error::NoLeader) => None,
        result => Some(result.map(|cluster| cluster.members().cloned().collect())),
    }
}

/// Tries each of the leader's URLs. Returns `None` if there is no definitive response.
async fn forward_promotion(
    id: u64,
    auth_token: Option<&str>,
    leader: u64,
    deadline: Instant,
    requests: &PeerRequests,
) -> Option<PromotionResult> {
    let urls = PeerUrl::parse_all(&requests.state.cluster().member(leader)?.peer_urls).ok()?;
    for url in urls {
        let timeout = deadline.saturating_duration_since(Instant::now());
        let mut call = Call::get(url.clone(), &format!("/members/promote/{id}"), timeout);
        call.method = http::Method::POST;
        if let Some(Ok(mut token)) = auth_token.map(HeaderValue::from_str) {
            token.set_sensitive(true);
            call.headers.push((AUTHORIZATION, token));
        }
        // Without the box, the future of every peer request would be large enough for a handshake.
        match Box::pin(call.with_tls(Some(&requests.tls)).send()).await {
            Ok(response) => {
                if let Some(result) = parse_promotion_response(response.status, &response.body) {
                    return Some(result);
                }
            }
            Err(error) => debug!(%url, %error, "failed to ask the leader"),
        }
    }
    None
}

fn parse_promotion_response(status: u16, body: &[u8]) -> Option<PromotionResult> {
    match status {
        200 => cluster::members_from_json(body).ok().map(Ok),
        404 => Some(Err(Error::MemberNotFound)),
        412 => {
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
