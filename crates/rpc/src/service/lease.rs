//! `etcdserverpb.Lease`.

use std::collections::VecDeque;

use api::Error;
use api::etcdserverpb as pb;
use api::internal::OpRef;
use api::request::decode_lease_keep_alive;
use api::response::LeaseKeepAliveResponseRef;
use api::service::Rpc;
use prost::Message as _;

use super::{Next, Result, answer, ask, decode_for_voter, kv, stream_failed, unary_too_large};
use crate::LeaderRequest;
use crate::call::CallInfo;
use crate::core_state::{Attachment, CoreState, ReadOp};
use crate::observe::operation;

/// The most renewals of one stream that are under way. A client sends all its due renewals at once, and those of many thousand
/// leases would overflow the queues to the apply thread and to the leader.
const RENEWALS_MAX: usize = 256;

/// `LeaseGrant`: this member chooses the id if the client has not. A time to live that is too long is refused only
/// when the entry is applied, as in etcd, so that the raft index grows in the same way.
pub(crate) fn grant(core: &mut CoreState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let mut grant: pb::LeaseGrantRequest = decode_for_voter(core, request)?;
    kv::check_quota(core, apply::quota::LEASE_COST)?;
    while grant.id == 0 {
        grant.id = core.pending.proposals.next_lease_id();
    }
    core.observer.begin_request(call, || operation::lease_grant(&grant));
    ask::propose(core, call, OpRef::LeaseGrant(&grant.encode_to_vec()))
}

pub(crate) fn revoke(core: &mut CoreState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let pb::LeaseRevokeRequest { id } = decode_for_voter(core, request)?;
    core.observer.begin_request(call, || operation::lease_revoke(id));
    ask::propose_with(core, call, OpRef::LeaseRevoke(request), Attachment::KeyRange)
}

/// `LeaseTimeToLive`: the leader answers when it has applied everything that was committed.
pub(crate) fn time_to_live(core: &mut CoreState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let request: pb::LeaseTimeToLiveRequest = decode_for_voter(core, request)?;
    let pb::LeaseTimeToLiveRequest { id, keys } = request;
    if keys && is_check_due(core, call) {
        return Ok(ask::read(core, call, ReadOp::LeaseCheck(id)));
    }
    if core.link.state.is_leader() {
        return Ok(ask::read(core, call, ReadOp::LeaseTimeToLive { id, keys }));
    }
    ask::leader(core, call, LeaderRequest::LeaseTimeToLive { id, keys })
}

/// `LeaseLeases`: lists all leases, if the user may read all of their keys.
pub(crate) fn leases(core: &mut CoreState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let _: pb::LeaseLeasesRequest = decode_for_voter(core, request)?;
    let user = core.users.proposer(call.credentials)?;
    ask::command(core, call, apply::Command::LeaseLeases(user), 0)
}

/// Whether the user's permissions for a lease depend on its keys.
fn is_check_due(core: &mut CoreState, call: &CallInfo) -> bool {
    core.users.is_enabled() && core.users.check_admin(call.credentials).is_err()
}

/// Checks whether the user may renew a lease or see its keys, when this member knows all of the keys.
pub(crate) fn check(core: &mut CoreState, call: &CallInfo, id: i64) -> Result<Next> {
    core.users.check_identified(call.credentials)?;
    let identity = core.users.proposer(call.credentials)?;
    let is_renewal = call.rpc == Rpc::LeaseKeepAlive;
    let access = if is_renewal { auth::Access::Write } else { auth::Access::Read };
    ask::command(core, call, apply::Command::CheckLease { id, identity, access }, id)
}

/// Continues a call after the check of its user's permissions.
pub(crate) fn on_checked(
    core: &mut CoreState,
    call: &CallInfo,
    id: i64,
    result: std::result::Result<(), Error>,
) -> Result<Next> {
    result?;
    let is_leader = core.link.state.is_leader();
    match call.rpc {
        Rpc::LeaseKeepAlive if is_leader => {
            ask::command(core, call, apply::Command::LeaseRenew(id), id)
        }
        Rpc::LeaseKeepAlive => ask::leader(core, call, LeaderRequest::LeaseRenew(id)),
        _ => {
            let checked_at = Some(core.users.revision());
            if is_leader {
                let command = apply::Command::LeaseTimeToLive(id, true);
                return ask::command_checked(core, call, command, id, checked_at);
            }
            let request = LeaderRequest::LeaseTimeToLive { id, keys: true };
            ask::leader_checked(core, call, request, checked_at)
        }
    }
}

/// The state of a LeaseKeepAlive stream.
#[derive(Debug, Default)]
pub(crate) struct KeepAlive {
    /// Renewals that are under way.
    open: usize,
    /// The leases whose renewals have not begun, because [`RENEWALS_MAX`] are under way.
    waiting: VecDeque<i64>,
    /// Whether the client has sent its last renewal.
    is_half_closed: bool,
}

impl KeepAlive {
    /// Handles a message of the stream, which renews a lease.
    pub(crate) fn request(
        &mut self,
        core: &mut CoreState,
        call: &CallInfo,
        request: &[u8],
    ) -> Result<Next> {
        let id = decode_lease_keep_alive(request)
            .map_err(kv::undecodable)
            .inspect_err(|error| stream_failed(core, call.rpc, "receive", error))?;
        if self.open == RENEWALS_MAX {
            self.waiting.push_back(id);
            return Ok(Next::Wait);
        }
        self.open += 1;
        renew(core, call, id)
    }

    /// Notes that a renewal was answered, and begins the next if one waits.
    pub(crate) fn on_answer(&mut self, core: &mut CoreState, call: &CallInfo) -> Result<()> {
        if let Some(id) = self.waiting.pop_front() {
            return renew(core, call, id).map(drop);
        }
        self.open = self.open.saturating_sub(1);
        self.waiting.shrink_to(RENEWALS_MAX);
        Ok(())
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
        self.is_half_closed && self.open == 0
    }
}

/// Begins a renewal. Its answer always comes from another thread.
fn renew(core: &mut CoreState, call: &CallInfo, id: i64) -> Result<Next> {
    core.observer.begin_request(call, || operation::lease_renew(id));
    if is_check_due(core, call) {
        return Ok(ask::read(core, call, ReadOp::LeaseCheck(id)));
    }
    if core.link.state.is_leader() {
        return Ok(ask::read(core, call, ReadOp::LeaseRenew(id)));
    }
    ask::leader(core, call, LeaderRequest::LeaseRenew(id))
}

/// Responds to a renewal. `ttl` is `None` if the lease does not exist.
pub(crate) fn on_renewed(
    core: &mut CoreState,
    id: i64,
    revision: i64,
    ttl: Option<i64>,
) -> Result<Next> {
    let header = Some(core.header(revision));
    let response = LeaseKeepAliveResponseRef { header, id, ttl: ttl.unwrap_or(0) };
    core.frame.set(&response).map_err(unary_too_large)?;
    Ok(Next::Answer)
}

/// Responds to `LeaseTimeToLive`. `lease` is `None` if it does not exist.
pub(crate) fn on_time_to_live(
    core: &mut CoreState,
    id: i64,
    revision: i64,
    lease: Option<apply::LeaseTtl>,
) -> Result<Next> {
    let header = Some(core.header(revision));
    let response = match lease {
        None => pb::LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() },
        Some(lease) => pb::LeaseTimeToLiveResponse {
            header,
            id,
            ttl: lease.ttl,
            granted_ttl: lease.granted_ttl,
            keys: lease.keys,
        },
    };
    answer(core, &response)
}

/// Responds to `LeaseLeases`.
pub(crate) fn on_leases(core: &mut CoreState, revision: i64, ids: Vec<i64>) -> Result<Next> {
    let header = Some(core.header(revision));
    let leases = ids.into_iter().map(|id| pb::LeaseStatus { id }).collect();
    answer(core, &pb::LeaseLeasesResponse { header, leases })
}

/// Handles the apply thread's answer that this member is not the leader any more: a renewal goes to the new one.
pub(crate) fn on_not_primary(core: &mut CoreState, call: &CallInfo, id: i64) -> Result<Next> {
    match call.rpc {
        Rpc::LeaseKeepAlive => ask::leader(core, call, LeaderRequest::LeaseRenew(id)),
        _ => Err(Error::LeaderChanged.into()),
    }
}
