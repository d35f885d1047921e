//! `LeaseKeepAlive`: forwards a stream's keep-alives to the leader concurrently, and responds in
//! request order.

use std::collections::VecDeque;

use api::Error;
use api::request::decode_lease_keep_alive;
use api::response::LeaseKeepAliveResponseRef;
use known_bugs::known_bug;

use super::{Direction, Next, Result, gate, kv, lease, stream_failed, submit, unary_too_large};
use crate::LeaderRequest;
use crate::call::CallInfo;
use crate::observe::operation;
use crate::reactor_state::{PendingCommand, ReactorState, ReadOp};

/// The queues of a stream keep capacity for this many keep-alives after a burst.
const RETAINED_CAPACITY_MAX: usize = 256;

/// The result of a keep-alive: the TTL in seconds, or `None` if the lease does not exist.
pub(crate) type KeepAliveResult = std::result::Result<Option<i64>, Error>;

/// An in-flight keep-alive.
#[derive(Debug)]
struct PendingKeepAlive {
    id: i64,
    /// The revision for the response. It is from before the keep-alive, as in etcd, so the lease
    /// did exist at that revision.
    revision: i64,
    /// Whether this member or the leader has rejected it at first.
    is_rechecked: bool,
    result: Option<KeepAliveResult>,
}

/// The state of a LeaseKeepAlive stream.
#[derive(Debug, Default)]
pub(crate) struct KeepAlive {
    /// In the order of the requests. Results wait here behind a slow keep-alive, at most until that
    /// times out. They hold up no further keep-alives, whose leases must not expire meanwhile.
    pending: VecDeque<PendingKeepAlive>,
    /// The number of responses that were sent, which is the position of the first of `pending`.
    responses_sent: u64,
    /// The number of keep-alives in `pending` without a result.
    in_flight: usize,
    /// The number of those that were rejected at first.
    rechecks_in_flight: usize,
    /// The number of keep-alives that have started since the last pause.
    started_since_pause: usize,
    /// The leases whose keep-alives have not started; see [`KeepAlive::can_start`].
    queued_lease_ids: VecDeque<i64>,
    /// Whether the client has sent its last keep-alive.
    is_half_closed: bool,
}

impl KeepAlive {
    /// Handles a message of the stream, which renews a lease.
    pub(crate) fn request(
        &mut self,
        reactor: &mut ReactorState,
        call: &CallInfo,
        request: &[u8],
    ) -> Result<Next> {
        let id = decode_lease_keep_alive(request)
            .map_err(kv::unmarshal_error)
            .inspect_err(|error| stream_failed(reactor, call.rpc, Direction::Receive, error))?;
        if self.is_backlogged() || !self.can_start(reactor, call) {
            self.queued_lease_ids.push_back(id);
            return Ok(Next::Wait);
        }
        self.start(reactor, call, id)
    }

    /// Whether the CPU and memory budgets allow another keep-alive. One may always be in flight,
    /// because its result starts the next ones.
    fn can_start(&self, reactor: &ReactorState, call: &CallInfo) -> bool {
        if self.started_since_pause >= knobs::KEEP_ALIVES_PER_ITERATION_MAX.get() {
            return false;
        }
        if self.in_flight >= 256 && known_bug!("keep-alives-capped") {
            return false;
        }
        self.in_flight == 0
            || (self.rechecks_in_flight < knobs::KEEP_ALIVE_RECHECKS_MAX.get()
                && submit::can_forward_to_leader(reactor, call))
    }

    /// Starts a keep-alive. Its result always comes from another thread.
    fn start(&mut self, reactor: &mut ReactorState, call: &CallInfo, id: i64) -> Result<Next> {
        let must_catch_up = gate::must_catch_up(reactor, call, &[])?;
        reactor.observer.start_request(call, || operation::lease_renew(id));
        let position = self.responses_sent + self.pending.len() as u64;
        let revision = reactor.link.reader.current_revision();
        // A permitted keep-alive must not wait for apply. A rejection does, because this member may
        // not know the token or a new permission yet.
        let needs_user = reactor.users.may_be_enabled();
        let is_rechecked =
            must_catch_up || (needs_user && lease::check_renewal(reactor, call, id).is_err());
        self.pending.push_back(PendingKeepAlive { id, revision, is_rechecked, result: None });
        self.in_flight += 1;
        self.started_since_pause += 1;
        if self.started_since_pause == knobs::KEEP_ALIVES_PER_ITERATION_MAX.get() {
            reactor.pending.paused_keep_alives.push(call.key);
        }
        if is_rechecked {
            self.rechecks_in_flight += 1;
            return Ok(submit::read(reactor, call, ReadOp::LeaseRenew { id, position }));
        }
        let request = if needs_user {
            LeaderRequest::LeaseRenewIfCurrent { id, auth_epoch: reactor.users.epoch() }
        } else {
            LeaderRequest::LeaseRenew(id)
        };
        forward_to_leader(reactor, call, request, position)
    }

    /// Records the result of a keep-alive. One that outdated users and roles have permitted is
    /// checked again. That happens only once, so that frequent changes let no lease expire.
    pub(crate) fn on_result(
        &mut self,
        reactor: &mut ReactorState,
        call: &CallInfo,
        position: u64,
        result: KeepAliveResult,
    ) {
        let entry = &mut self.pending[(position - self.responses_sent) as usize];
        if matches!(result, Err(Error::AuthOldRevision)) && !entry.is_rechecked {
            entry.is_rechecked = true;
            self.rechecks_in_flight += 1;
            return reactor.pending.reads.add(call, ReadOp::LeaseRenew { id: entry.id, position });
        }
        entry.result = Some(result);
        self.rechecks_in_flight -= usize::from(entry.is_rechecked);
        self.in_flight -= 1;
    }

    /// Ends the pause.
    pub(crate) fn resume(&mut self) {
        self.started_since_pause = 0;
    }

    /// Starts the keep-alives that wait, as far as there is capacity.
    pub(crate) fn start_queued(
        &mut self,
        reactor: &mut ReactorState,
        call: &CallInfo,
    ) -> Result<()> {
        while let Some(&id) = self.queued_lease_ids.front() {
            if !self.can_start(reactor, call) {
                return Ok(());
            }
            self.queued_lease_ids.pop_front();
            self.start(reactor, call, id)?;
        }
        self.queued_lease_ids.shrink_to(RETAINED_CAPACITY_MAX);
        Ok(())
    }

    /// Writes the next response into the reactor's frame. Returns whether there is one yet.
    pub(crate) fn respond(&mut self, reactor: &mut ReactorState, call: &CallInfo) -> Result<bool> {
        let Some(&PendingKeepAlive { id, revision, result: Some(result), .. }) =
            self.pending.front()
        else {
            let needed = self.pending.len().max(RETAINED_CAPACITY_MAX);
            if self.pending.capacity() > 4 * needed {
                self.pending.shrink_to(2 * needed);
            }
            return Ok(false);
        };
        let ttl = result?.unwrap_or(0);
        self.pending.pop_front();
        self.responses_sent += 1;
        let header = Some(reactor.header(revision));
        reactor
            .frame
            .set(&LeaseKeepAliveResponseRef { header, id, ttl })
            .map_err(unary_too_large)?;
        reactor.observer.end_keep_alive(call.key);
        Ok(true)
    }

    /// Records that no more keep-alives will come. Returns whether the RPC is over.
    pub(crate) fn on_half_close(&mut self) -> bool {
        self.is_half_closed = true;
        self.is_finished()
    }

    /// Whether keep-alives wait, so that the client must not send more.
    pub(crate) fn is_backlogged(&self) -> bool {
        !self.queued_lease_ids.is_empty()
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.is_half_closed && self.pending.is_empty() && self.queued_lease_ids.is_empty()
    }
}

/// Continues a keep-alive that was rejected at first, now that this member is up to date.
pub(super) fn recheck_permission(
    reactor: &mut ReactorState,
    call: &CallInfo,
    id: i64,
    position: u64,
) -> Result<Next> {
    match lease::check_renewal(reactor, call, id) {
        Ok(()) => forward_to_leader(reactor, call, LeaderRequest::LeaseRenew(id), position),
        Err(error) => Ok(Next::KeepAliveDone(position, Err(error))),
    }
}

fn forward_to_leader(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: LeaderRequest,
    position: u64,
) -> Result<Next> {
    let waiter = PendingCommand { keep_alive_position: Some(position), ..PendingCommand::of(call) };
    submit::forward_to_leader(reactor, waiter, request)
}
