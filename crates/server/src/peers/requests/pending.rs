//! Tracks the tasks that wait for one of this member's threads. They wait like client RPCs, under a
//! reserved reactor number.

use std::collections::BTreeMap;

use api::Error;
use replica::LeaseResponse;
use rpc::{PEER_REACTOR, RequestIds, Token};
use tokio::sync::oneshot;

use crate::shared::internal_request_durations::InternalRequestDurations;

/// All tasks that wait, by what they wait for.
pub(super) struct PendingRequests {
    pub(super) ids: RequestIds,
    last_token: Token,
    pub(super) reads: Waiters<Result<(), Error>>,
    pub(super) commands: Waiters<apply::Answer>,
    pub(super) leases: Waiters<LeaseResponse>,
    pub(super) proposals: Waiters<Result<(), Error>>,
    pub(super) internal_requests: InternalRequestDurations,
}

impl PendingRequests {
    pub(super) fn new(ids: RequestIds, internal_requests: InternalRequestDurations) -> Self {
        Self {
            ids,
            last_token: Token::start(PEER_REACTOR),
            reads: Waiters::default(),
            commands: Waiters::default(),
            leases: Waiters::default(),
            proposals: Waiters::default(),
            internal_requests,
        }
    }

    fn next_token(&mut self) -> u64 {
        self.last_token = self.last_token.next();
        self.last_token.0
    }

    /// Adds a task that waits for a read index. Returns the read's ID.
    pub(super) fn add_read(&mut self) -> (u64, oneshot::Receiver<Result<(), Error>>) {
        let id = self.next_token();
        (id, self.reads.add(id))
    }

    /// Adds a task that waits for apply's response to a command. Returns the command's token.
    pub(super) fn add_command(&mut self) -> (u64, oneshot::Receiver<apply::Answer>) {
        let token = self.next_token();
        (token, self.commands.add(token))
    }

    /// Registers a task that waits for consensus to handle a lease request. Returns the request's
    /// token.
    pub(super) fn add_lease_request(&mut self) -> (u64, oneshot::Receiver<LeaseResponse>) {
        let token = self.next_token();
        (token, self.leases.add(token))
    }

    /// Adds a task that waits until its proposal is applied. Returns the proposal's ID.
    pub(super) fn add_proposal(&mut self) -> (u64, oneshot::Receiver<Result<(), Error>>) {
        let id = self.ids.next_id();
        (id, self.proposals.add(id))
    }
}

/// Tasks that wait for responses of one kind, by the IDs of their requests.
pub(super) struct Waiters<T>(BTreeMap<u64, oneshot::Sender<T>>);

impl<T> Default for Waiters<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T> Waiters<T> {
    fn add(&mut self, id: u64) -> oneshot::Receiver<T> {
        // IDs increase and every task eventually times out, so abandoned entries collect at the
        // front.
        while let Some(oldest) = self.0.first_entry().filter(|entry| entry.get().is_closed()) {
            oldest.remove();
        }
        let (sender, receiver) = oneshot::channel();
        self.0.insert(id, sender);
        receiver
    }

    /// Sends the response to the task with this ID, if there is one.
    pub(super) fn complete(&mut self, id: u64, response: T) {
        if let Some(sender) = self.0.remove(&id) {
            // The task may have given up.
            let _ = sender.send(response);
        }
    }
}
