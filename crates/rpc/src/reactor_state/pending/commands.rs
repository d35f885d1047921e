//! Commands to the apply thread, which owns the state, requests to the leader, and the RPCs that
//! wait for a response.
//!
//! Forwarded requests only wait, so only their memory is limited, by the capacity of
//! [`Link::leader`]. From a quarter of the limit, the keep-alives of a connection above its fair
//! share are throttled; from half of it, that connection's requests are rejected.

use std::collections::VecDeque;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::sync::mpsc::TrySendError;

use api::Error;
use rustc_hash::FxHashMap;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::Failure;
use super::proposals::Attachment;
use crate::call::CallInfo;
use crate::{ForwardedRequest, LeaderRequest, Link, Token};

/// Commands that may wait for capacity in the apply thread's queue before further ones are
/// rejected.
const COMMAND_BACKLOG_MAX: usize = 10_000;
/// The table of waiting calls keeps capacity for this many after a burst.
const RETAINED_CAPACITY_MAX: usize = 1024;
/// Fair shares are computed for at least this many reactors, which caps the combined share of one
/// reactor's connections.
const REACTORS_MIN: usize = 4;

/// An RPC that waits for an [`apply::Answer`] or a [`crate::LeaderAnswer`].
#[derive(Debug)]
pub(crate) struct PendingCommand {
    pub(crate) call: CallInfo,
    /// The lease to look up; 0 if the call is about something else.
    pub(crate) lease: i64,
    /// The position of a keep-alive in its stream; `None` if the call is about something else.
    pub(crate) keep_alive_position: Option<u64>,
    /// What the call needs with its proposal, if that is being prepared.
    pub(crate) attachment: Attachment,
}

impl PendingCommand {
    /// An RPC that needs nothing but the response.
    pub(crate) fn of(call: &CallInfo) -> Self {
        let attachment = Attachment::None;
        Self { call: *call, lease: 0, keep_alive_position: None, attachment }
    }
}

/// Tracks a reactor's commands and leader requests until their responses arrive.
#[derive(Debug)]
pub(crate) struct Commands {
    last_token: Token,
    /// The commands not yet sent to the apply thread, with their tokens.
    unsent: VecDeque<(u64, apply::Command)>,
    /// The waiting calls, by token. Those that wait for the leader hold a reference that counts
    /// them in the member-wide total.
    waiting: FxHashMap<u64, (PendingCommand, Option<Arc<()>>)>,
    /// The number of open requests to the leader, for each connection that has some. Those of ended
    /// calls count too.
    in_flight_by_connection: FxHashMap<u32, usize>,
}

impl Commands {
    pub(super) fn new(reactor: u8) -> Self {
        Self {
            last_token: Token::start(reactor),
            unsent: VecDeque::new(),
            waiting: FxHashMap::default(),
            in_flight_by_connection: FxHashMap::default(),
        }
    }

    /// Sends a command to the apply thread at the end of the iteration.
    pub(crate) fn add(
        &mut self,
        waiter: PendingCommand,
        command: apply::Command,
    ) -> Result<(), Error> {
        if self.unsent.len() >= COMMAND_BACKLOG_MAX {
            return Err(Error::TooManyRequests);
        }
        let token = self.last_token.advance();
        self.waiting.insert(token, (waiter, None));
        self.unsent.push_back((token, command));
        Ok(())
    }

    /// Whether an RPC that can wait should query the leader now. `reactor_count` is the number of
    /// the member's reactors.
    pub(crate) fn has_capacity(&self, call: &CallInfo, link: &Link, reactor_count: usize) -> bool {
        link.state.shared_load.leader_requests_in_flight() < link.leader.max_capacity() / 4
            || self.is_within_share(call, link, reactor_count)
    }

    /// Whether a request of this call to the leader must be rejected.
    pub(crate) fn is_full(&self, call: &CallInfo, link: &Link, reactor_count: usize) -> bool {
        let in_flight = link.state.shared_load.leader_requests_in_flight();
        let limit = link.leader.max_capacity();
        in_flight >= limit
            || (in_flight >= limit / 2 && !self.is_within_share(call, link, reactor_count))
    }

    fn is_within_share(&self, call: &CallInfo, link: &Link, reactor_count: usize) -> bool {
        let Some(&in_flight) = self.in_flight_by_connection.get(&call.flow.connection) else {
            return true;
        };
        in_flight
            < link.leader.max_capacity()
                / 4
                / reactor_count.max(REACTORS_MIN)
                / self.in_flight_by_connection.len()
    }

    /// Sends a request to the leader at once. `auth_token` is that of the user, if the leader
    /// checks that.
    pub(crate) fn forward_to_leader(
        &mut self,
        waiter: PendingCommand,
        request: LeaderRequest,
        auth_token: Option<auth::Token>,
        link: &Link,
        now: Instant,
    ) -> Result<(), Error> {
        let token = self.last_token.advance();
        let deadline = waiter.call.wait_deadline(&link.limits, now);
        let connection = waiter.call.flow.connection;
        let client = (u64::from(Token(token).reactor()) << u32::BITS) | u64::from(connection);
        let forwarded = ForwardedRequest { token, client, deadline, request, auth_token };
        link.leader.try_send(forwarded).map_err(|err| match err {
            mpsc::error::TrySendError::Full(_) => Error::TooManyRequests,
            mpsc::error::TrySendError::Closed(_) => Error::Stopped,
        })?;
        *self.in_flight_by_connection.entry(connection).or_default() += 1;
        let in_flight_guard = Arc::clone(&link.state.shared_load.leader_requests);
        self.waiting.insert(token, (waiter, Some(in_flight_guard)));
        Ok(())
    }

    /// Has consensus sort leases by their expiry.
    pub(crate) fn sort_leases(
        &mut self,
        call: &CallInfo,
        ids: Vec<i64>,
        link: &Link,
    ) -> Result<(), Error> {
        let token = self.last_token.advance();
        let query = replica::LeaseRequest::Sort(ids);
        link.send_to_consensus(replica::Event::Lease { token, question: query })?;
        self.waiting.insert(token, (PendingCommand::of(call), None));
        Ok(())
    }

    /// Removes and returns the RPC that waits for this response.
    pub(crate) fn take(&mut self, token: u64) -> Option<PendingCommand> {
        let (waiter, in_flight_guard) = self.waiting.remove(&token)?;
        if in_flight_guard.is_some()
            && let Entry::Occupied(mut count) =
                self.in_flight_by_connection.entry(waiter.call.flow.connection)
        {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        if self.waiting.capacity() > 8 * self.waiting.len().max(RETAINED_CAPACITY_MAX) {
            self.waiting.shrink_to(RETAINED_CAPACITY_MAX);
        }
        Some(waiter)
    }

    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Sends commands to the apply thread. If its queue is full, the rest waits for the next
    /// iteration.
    pub(super) fn submit(&mut self, link: &Link, failures: &mut Vec<Failure>) {
        while let Some((token, command)) = self.unsent.pop_front() {
            match link.apply.try_send(apply::Input::Command { token, command }) {
                Ok(()) => {}
                Err(TrySendError::Full(apply::Input::Command { token, command })) => {
                    self.unsent.push_front((token, command));
                    return;
                }
                Err(_) => {
                    if let Some(waiter) = self.take(token) {
                        failures.push(Failure::new(waiter.call.key, Error::Stopped, None));
                    }
                }
            }
        }
    }
}
