//! `LeaseKeepAlive`: the renewals of a stream go to the leader side by side, and are answered in their order.

use std::collections::VecDeque;

use api::Error;
use api::request::decode_lease_keep_alive;
use api::response::LeaseKeepAliveResponseRef;
use auth::Access;
use known_bugs::known_bug;

use super::{Direction, Next, Result, ask, kv, lease, standby, stream_failed, unary_too_large};
use crate::LeaderRequest;
use crate::call::CallInfo;
use crate::observe::operation;
use crate::reactor_state::{PendingCommand, ReactorState, ReadOp};

/// The most renewals of one stream that are under way after they were refused at first. They wait for apply, where nothing else
/// limits their memory. This member is up to date after the first of them, so further ones that are permitted are not refused.
const RECHECKS_MAX: usize = 256;
/// After so many renewals a stream pauses until the reactor's next turn, so that a flood leaves processor time for other clients.
const RENEWALS_PER_TURN_MAX: usize = 256;
/// The queues of a stream keep room for this many renewals after a burst.
const KEPT_RENEWALS_MAX: usize = 256;

/// The result of a renewal: the TTL in seconds, or `None` if the lease does not exist.
pub(crate) type Renewed = std::result::Result<Option<i64>, Error>;

/// A renewal that has begun, and has no response yet.
#[derive(Debug)]
struct Renewal {
    id: i64,
    /// The revision for the response. It is from before the renewal, as in etcd, so the lease did exist at that revision.
    revision: i64,
    /// Whether it was refused at first.
    is_rechecked: bool,
    result: Option<Renewed>,
}

/// The state of a LeaseKeepAlive stream.
#[derive(Debug, Default)]
pub(crate) struct KeepAlive {
    /// In the order of the requests. Results wait here behind a slow renewal, at most until that times out. They hold up no
    /// further renewals, whose leases must not expire meanwhile.
    begun: VecDeque<Renewal>,
    /// The number of responses that were sent, which is the position of the first of `begun`.
    responses: u64,
    /// The number of renewals in `begun` without a result.
    under_way: usize,
    /// The number of those that were refused at first.
    rechecks: usize,
    /// The number of renewals that have begun since the last pause.
    since_pause: usize,
    /// The leases whose renewals have not begun; see [`KeepAlive::may_begin`].
    waiting: VecDeque<i64>,
    /// Whether the client has sent its last renewal.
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
            .map_err(kv::undecodable)
            .inspect_err(|error| stream_failed(reactor, call.rpc, Direction::Receive, error))?;
        if self.is_behind() || !self.may_begin(reactor, call) {
            self.waiting.push_back(id);
            return Ok(Next::Wait);
        }
        self.begin(reactor, call, id)
    }

    /// Whether there are processor time and memory for another renewal. One always has memory, because its result lets the next ones begin.
    fn may_begin(&self, reactor: &ReactorState, call: &CallInfo) -> bool {
        if self.since_pause >= RENEWALS_PER_TURN_MAX {
            return false;
        }
        let is_held =
            self.rechecks >= RECHECKS_MAX || (self.under_way >= 256 && known_bug!("few-renewals"));
        self.under_way == 0 || (!is_held && ask::has_room_for_leader(reactor, call))
    }

    /// Begins a renewal. Its result always comes from another thread.
    fn begin(&mut self, reactor: &mut ReactorState, call: &CallInfo, id: i64) -> Result<Next> {
        let must_catch_up = standby::must_catch_up(reactor, call.rpc, &[])?;
        reactor.observer.begin_request(call, || operation::lease_renew(id));
        let position = self.responses + self.begun.len() as u64;
        let revision = reactor.link.reader.current_revision();
        // A permitted renewal must not wait for apply. A refusal does, because this member may not know the token or a new
        // permission yet.
        let is_rechecked = must_catch_up
            || (lease::is_check_due(reactor, call)
                && lease::check(reactor, call, id, Access::Write).is_err());
        self.begun.push_back(Renewal { id, revision, is_rechecked, result: None });
        self.under_way += 1;
        self.since_pause += 1;
        if self.since_pause == RENEWALS_PER_TURN_MAX {
            reactor.pending.paused.push(call.key);
        }
        if is_rechecked {
            self.rechecks += 1;
            return Ok(ask::read(reactor, call, ReadOp::LeaseRenew(id, position)));
        }
        ask_leader(reactor, call, id, position)
    }

    /// Notes the result of a renewal.
    pub(crate) fn on_result(&mut self, position: u64, result: Renewed) {
        let renewal = &mut self.begun[(position - self.responses) as usize];
        renewal.result = Some(result);
        self.rechecks -= usize::from(renewal.is_rechecked);
        self.under_way -= 1;
    }

    /// Ends the pause.
    pub(crate) fn resume(&mut self) {
        self.since_pause = 0;
    }

    /// Begins the renewals that wait, as far as there is room.
    pub(crate) fn begin_waiting(
        &mut self,
        reactor: &mut ReactorState,
        call: &CallInfo,
    ) -> Result<()> {
        while let Some(&id) = self.waiting.front() {
            if !self.may_begin(reactor, call) {
                return Ok(());
            }
            self.waiting.pop_front();
            self.begin(reactor, call, id)?;
        }
        self.waiting.shrink_to(KEPT_RENEWALS_MAX);
        Ok(())
    }

    /// Writes the next response into the reactor's frame. Returns whether there is one yet.
    pub(crate) fn respond(&mut self, reactor: &mut ReactorState, call: &CallInfo) -> Result<bool> {
        let Some(&Renewal { id, revision, result: Some(result), .. }) = self.begun.front() else {
            let needed = self.begun.len().max(KEPT_RENEWALS_MAX);
            if self.begun.capacity() > 4 * needed {
                self.begun.shrink_to(2 * needed);
            }
            return Ok(false);
        };
        let ttl = result?.unwrap_or(0);
        self.begun.pop_front();
        self.responses += 1;
        let header = Some(reactor.header(revision));
        reactor
            .frame
            .set(&LeaseKeepAliveResponseRef { header, id, ttl })
            .map_err(unary_too_large)?;
        reactor.observer.end_renewal(call.key);
        Ok(true)
    }

    /// Notes that no more renewals will come. Returns whether the call is over.
    pub(crate) fn on_half_close(&mut self) -> bool {
        self.is_half_closed = true;
        self.is_over()
    }

    /// Whether renewals wait, so that the client must not send more.
    pub(crate) fn is_behind(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(crate) fn is_over(&self) -> bool {
        self.is_half_closed && self.begun.is_empty() && self.waiting.is_empty()
    }
}

/// Continues a renewal that was refused at first, now that this member is up to date.
pub(super) fn check_again(
    reactor: &mut ReactorState,
    call: &CallInfo,
    id: i64,
    position: u64,
) -> Result<Next> {
    match lease::check(reactor, call, id, Access::Write) {
        Ok(()) => ask_leader(reactor, call, id, position),
        Err(error) => Ok(Next::Renewed(position, Err(error))),
    }
}

fn ask_leader(reactor: &mut ReactorState, call: &CallInfo, id: i64, position: u64) -> Result<Next> {
    let waiter = PendingCommand { renewal: Some(position), ..PendingCommand::of(call) };
    ask::leader(reactor, waiter, LeaderRequest::LeaseRenew(id))
}
