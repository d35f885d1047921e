//! `LeaseKeepAlive`: the renewals of a stream go to the leader side by side, and are answered in their order.

use std::collections::VecDeque;

use api::Error;
use api::request::decode_lease_keep_alive;
use api::response::LeaseKeepAliveResponseRef;
use auth::Access;

use super::{Direction, Next, Result, ask, kv, lease, stream_failed, unary_too_large};
use crate::LeaderRequest;
use crate::call::CallInfo;
use crate::observe::operation;
use crate::reactor_state::{PendingCommand, ReactorState, ReadOp};

/// The most renewals of one stream that are under way. A client sends all its due renewals at once, and those of many thousand
/// leases would overflow the queue to the leader.
const RENEWALS_MAX: usize = 256;

/// The result of a renewal: the TTL in seconds, or `None` if the lease does not exist.
pub(crate) type Renewed = std::result::Result<Option<i64>, Error>;

/// A renewal that has begun, and has no response yet.
#[derive(Debug)]
struct Renewal {
    id: i64,
    /// The revision for the response. It is from before the renewal, as in etcd, so the lease did exist at that revision.
    revision: i64,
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
    /// The leases whose renewals have not begun, because [`RENEWALS_MAX`] are under way.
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
        if self.under_way == RENEWALS_MAX {
            self.waiting.push_back(id);
            return Ok(Next::Wait);
        }
        self.begin(reactor, call, id)
    }

    /// Begins a renewal. Its result always comes from another thread.
    fn begin(&mut self, reactor: &mut ReactorState, call: &CallInfo, id: i64) -> Result<Next> {
        reactor.observer.begin_request(call, || operation::lease_renew(id));
        let position = self.responses + self.begun.len() as u64;
        let revision = reactor.link.reader.current_revision();
        self.begun.push_back(Renewal { id, revision, result: None });
        self.under_way += 1;
        // A permitted renewal must not wait for apply. A refusal does, because this member may not know the token or a new
        // permission yet.
        if lease::is_check_due(reactor, call)
            && lease::check(reactor, call, id, Access::Write).is_err()
        {
            return Ok(ask::read(reactor, call, ReadOp::LeaseRenew(id, position)));
        }
        ask_leader(reactor, call, id, position)
    }

    /// Notes the result of a renewal, and begins the next if one waits.
    pub(crate) fn on_result(
        &mut self,
        reactor: &mut ReactorState,
        call: &CallInfo,
        position: u64,
        result: Renewed,
    ) -> Result<()> {
        self.begun[(position - self.responses) as usize].result = Some(result);
        self.under_way -= 1;
        if let Some(id) = self.waiting.pop_front() {
            return self.begin(reactor, call, id).map(drop);
        }
        self.waiting.shrink_to(RENEWALS_MAX);
        Ok(())
    }

    /// Writes the next response into the reactor's frame. Returns whether there is one yet.
    pub(crate) fn respond(&mut self, reactor: &mut ReactorState, call: &CallInfo) -> Result<bool> {
        let Some(&Renewal { id, revision, result: Some(result) }) = self.begun.front() else {
            self.begun.shrink_to(2 * self.begun.len().max(RENEWALS_MAX));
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
        self.is_half_closed && self.begun.is_empty()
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
