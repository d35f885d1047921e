//! Forwards lease requests from any member to the leader, through the same `replica::relay` as in
//! the server.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::TimeLimits;
use replica::relay::{Attempt, ClientRequest, End, Relay, Request};
use replica::{Event, LeaseRequest, LeaseResponse};

use crate::world::{Action, World};

/// The maximum number of keep-alives in one request. It is low, so that a few clients fill a batch.
const BATCH_MAX: usize = 3;
/// The same limit in the high-latency phase, where bursts have hundreds of requests.
const HIGH_LATENCY_BATCH_MAX: usize = 64;
/// The attempts for which a member has descriptors beyond the reserved ones.
const EXTRA_ATTEMPTS_MAX: usize = 1024;
/// One node in this many renews only one lease for each request when it leads, as etcd does.
const NO_BATCHING_EVERY: usize = 3;

/// A member's state for forwarding keep-alives.
#[derive(Debug, Default)]
pub struct LeaseForwarding {
    relay: Option<Relay>,
    /// When the relay is next woken.
    wakes_at: Option<u64>,
    /// As a leader: the requests that are pending in the consensus stage, by their token there.
    pending: BTreeMap<u64, ForwardedRequest>,
    last_token: u64,
}

impl LeaseForwarding {
    /// Whether no keep-alive of the member's clients is open, and no attempt is in flight.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.relay.as_ref().is_none_or(Relay::is_empty)
    }
}

/// A lease request that a peer has forwarded to the leader.
#[derive(Debug)]
struct ForwardedRequest {
    origin: Origin,
    /// The index of the request in its batch.
    position: usize,
    received_at: u64,
}

/// An attempt, and the process that makes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    node: usize,
    incarnation: u64,
    attempt: u64,
}

/// An input to a process's lease relay.
#[derive(Debug)]
pub enum Step {
    /// The timer of its relay is due.
    Wake,
    /// A peer forwards these lease requests.
    Request(Origin, Vec<Request>),
    /// The leader responds: attempt, position, response.
    Response(u64, usize, LeaseResponse),
    /// An attempt ends.
    End(u64, End),
}

impl World {
    /// Whether the leader handles only the last item of a batched lease request.
    fn lacks_batching(&self, leader: usize, origin: Origin) -> bool {
        let by_node = (leader + 1).is_multiple_of(NO_BATCHING_EVERY);
        leader != origin.node && self.latency.map_or(by_node, |latency| !latency.accepts_batches)
    }

    /// Submits a client's lease request to a member's relay.
    pub(crate) fn relay_request(&mut self, node: usize, request_id: u64, request: Request) {
        let deadline = self.clock(node) + self.plan.settings.timeouts().request();
        let query = ClientRequest { token: request_id, client: 0, deadline, request };
        self.relay(node).add(query);
        self.advance_relay(node);
    }

    fn relay(&mut self, node: usize) -> &mut Relay {
        let batch_max = if self.latency.is_some() { HIGH_LATENCY_BATCH_MAX } else { BATCH_MAX };
        let host = &mut self.nodes[node];
        let id = host.identity.metadata.node_id;
        host.lease_forwarding.relay.get_or_insert_with(|| Relay::new(id, batch_max))
    }

    pub(crate) fn relay_step(&mut self, node: usize, incarnation: u64, step: Step) {
        let Some(wait) = self.remaining_suspension(node, incarnation) else { return };
        if wait > 0 {
            return self.after(wait, Action::Relay { node, incarnation, step: Box::new(step) });
        }
        let now = self.clock(node);
        match step {
            Step::Wake => {
                self.nodes[node].lease_forwarding.wakes_at.take_if(|at| *at <= self.now);
            }
            Step::Request(origin, requests) => {
                return self.query_consensus(node, origin, &requests);
            }
            Step::Response(attempt, position, response) => {
                if let Some(request_id) = self.relay(node).on_answer(attempt, position) {
                    self.handle_lease_response(node, request_id, &response);
                }
            }
            Step::End(attempt, end) => self.relay(node).on_end(attempt, end, now),
        }
        self.advance_relay(node);
    }

    fn advance_relay(&mut self, node: usize) {
        let Some(process) = &self.nodes[node].process else { return };
        let leader = process.leadership.leader;
        let now = self.clock(node);
        self.relay(node).follow(leader);
        for request_id in self.relay(node).expire(now) {
            self.handle_timeout(request_id);
        }
        while let Some(attempt) = self.relay(node).begin(EXTRA_ATTEMPTS_MAX, now) {
            self.send_attempt(node, attempt);
        }
        let Some(due) = self.relay(node).next_due(now) else { return };
        // Somewhat later, so that a slow clock has reached the time, too.
        let delay = due.saturating_sub(now).as_nanos() as u64 * 9 / 8 + 1;
        let host = &mut self.nodes[node];
        if host.lease_forwarding.wakes_at.is_none_or(|at| self.now + delay < at) {
            host.lease_forwarding.wakes_at = Some(self.now + delay);
            let incarnation = host.incarnation;
            self.after(delay, Action::Relay { node, incarnation, step: Box::new(Step::Wake) });
        }
    }

    fn send_attempt(&mut self, node: usize, attempt: Attempt) {
        let origin =
            Origin { node, incarnation: self.nodes[node].incarnation, attempt: attempt.id };
        let failure = Box::new(Step::End(attempt.id, End::Failed));
        let limits = TimeLimits::new(self.plan.settings.tick * self.plan.settings.election_ticks);
        self.after(
            attempt.timeout(limits).as_nanos() as u64,
            Action::Relay { node, incarnation: origin.incarnation, step: failure },
        );
        let Some(leader) = self.node_of(node, attempt.leader) else { return };
        if let Some(delay) = self.net.call(node, leader) {
            let request = Box::new(Step::Request(origin, attempt.requests));
            let incarnation = self.nodes[leader].incarnation;
            self.after(delay, Action::Relay { node: leader, incarnation, step: request });
        }
    }

    fn query_consensus(&mut self, node: usize, origin: Origin, requests: &[Request]) {
        if node != origin.node {
            self.count_event("forwarded keep-alive");
        }
        let first = if self.lacks_batching(node, origin) { requests.len() - 1 } else { 0 };
        let host = &mut self.nodes[node];
        let Some(process) = &mut host.process else { return };
        for (position, request) in requests.iter().enumerate().skip(first) {
            let query = match *request {
                Request::Renew(id) | Request::RenewIfCurrent { id, .. } => LeaseRequest::Renew(id),
                Request::TimeToLive { id, .. } => LeaseRequest::TimeToLive(id),
            };
            host.lease_forwarding.last_token += 1;
            let token = host.lease_forwarding.last_token;
            host.lease_forwarding
                .pending
                .insert(token, ForwardedRequest { origin, position, received_at: self.now });
            process.send(Event::Lease { token, question: query });
        }
        self.schedule(node);
    }

    /// Checks a member that reports a lease as alive. If there is a newer leader, it has extended
    /// the lease by one election timeout, so the request must have arrived within that time.
    fn check_former_leader(&mut self, node: usize, received_at: u64) {
        let Some(process) = &self.nodes[node].process else { return };
        let next_election_at = self.observer.next_election_at(process.leadership.term);
        let Some(delay_after_election) =
            next_election_at.and_then(|at| received_at.checked_sub(at))
        else {
            return;
        };
        self.count_event("lease response of a former leader");
        let delay_after_election = Duration::from_nanos(delay_after_election);
        if delay_after_election > self.plan.settings.tick * self.plan.settings.election_ticks {
            let what = format!(
                "m{node} says that a lease lasts, {delay_after_election:?} after it was succeeded"
            );
            self.observer.violation(what);
        }
    }

    /// Returns a response from the consensus stage to the requesting member. The last response
    /// completes the attempt.
    pub(crate) fn relay_response(&mut self, node: usize, token: u64, response: LeaseResponse) {
        let pending = &mut self.nodes[node].lease_forwarding.pending;
        let Some(ForwardedRequest { origin, position, received_at }) = pending.remove(&token)
        else {
            return;
        };
        let is_last = pending.values().all(|other| other.origin != origin);
        if matches!(response, LeaseResponse::Alive { .. }) {
            self.check_former_leader(node, received_at);
        }
        let Some(delay) = self.net.call(node, origin.node) else { return };
        let is_rejected = matches!(response, LeaseResponse::NotPrimary);
        let end = match self.lacks_batching(node, origin) {
            true if is_rejected => End::Failed,
            true => End::Single,
            false => End::Whole,
        };
        let action = |step| Action::Relay {
            node: origin.node,
            incarnation: origin.incarnation,
            step: Box::new(step),
        };
        if !is_rejected {
            self.after(delay, action(Step::Response(origin.attempt, position, response)));
        }
        if is_last {
            self.after(delay, action(Step::End(origin.attempt, end)));
        }
    }
}
