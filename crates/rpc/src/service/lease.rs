//! `etcdserverpb.Lease`, without its stream of renewals.

use api::Error;
use api::etcdserverpb as pb;
use api::internal::OpRef;
use auth::Access;
use prost::Message as _;

use super::{Next, Result, answer, ask, decode_for_voter, quota};
use crate::LeaderRequest;
use crate::call::CallInfo;
use crate::core_state::{Attachment, CoreState, PendingCommand, ReadOp};
use crate::observe::operation;

/// `LeaseGrant`: this member chooses the id if the client has not. A time to live that is too long is refused only
/// when the entry is applied, as in etcd, so that the raft index grows in the same way.
pub(crate) fn grant(core: &mut CoreState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let mut grant: pb::LeaseGrantRequest = decode_for_voter(core, request)?;
    if !quota::has_room(core, apply::quota::LEASE_COST) {
        return quota::refuse(core, call);
    }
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

/// `LeaseTimeToLive`: only the leader knows the answer.
pub(crate) fn time_to_live(core: &mut CoreState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let pb::LeaseTimeToLiveRequest { id, keys } = decode_for_voter(core, request)?;
    if keys && is_check_due(core, call) {
        return Ok(ask::read(core, call, ReadOp::LeaseKeys(id)));
    }
    let waiter = PendingCommand { lease: id, ..PendingCommand::of(call) };
    ask::leader(core, waiter, LeaderRequest::LeaseTimeToLive { id, keys })
}

/// Continues `LeaseTimeToLive` for a user who may not read all keys, when this member knows those of the lease.
pub(super) fn time_to_live_if_permitted(
    core: &mut CoreState,
    call: &CallInfo,
    id: i64,
) -> Result<Next> {
    let checked_at = Some(core.users.revision());
    check(core, call, id, Access::Read)?;
    let waiter = PendingCommand { lease: id, checked_at, ..PendingCommand::of(call) };
    ask::leader(core, waiter, LeaderRequest::LeaseTimeToLive { id, keys: true })
}

/// `LeaseLeases`: lists all leases, if the user may read all of their keys.
pub(crate) fn leases(core: &mut CoreState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let _: pb::LeaseLeasesRequest = decode_for_voter(core, request)?;
    let user = core.users.proposer(call.credentials)?;
    ask::command(core, call, apply::Command::LeaseLeases(user))
}

/// Whether the user's permissions for a lease depend on its keys.
pub(super) fn is_check_due(core: &mut CoreState, call: &CallInfo) -> bool {
    core.users.is_enabled() && core.users.check_admin(call.credentials).is_err()
}

/// Checks the user's permissions for the keys of a lease, as far as this member has applied them.
pub(super) fn check(
    core: &mut CoreState,
    call: &CallInfo,
    id: i64,
    access: Access,
) -> std::result::Result<(), Error> {
    let identity = core.users.proposer(call.credentials)?;
    let users = core.link.state.auth.read().clone();
    apply::check_lease(&users, &identity, &core.link.leases.table(), id, access)
}

/// Responds to `LeaseTimeToLive`. `lease` is `None` if it does not exist.
pub(crate) fn on_time_to_live(
    core: &mut CoreState,
    id: i64,
    lease: Option<apply::LeaseTtl>,
) -> Result<Next> {
    let header = Some(core.header(core.link.reader.current_revision()));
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

/// Continues `LeaseLeases` with apply's list. A leader puts the next lease to expire first, as in etcd.
pub(crate) fn on_listed(
    core: &mut CoreState,
    call: &CallInfo,
    ids: std::result::Result<Vec<i64>, Error>,
) -> Result<Next> {
    let ids = ids?;
    if ids.len() < 2 || !core.link.state.is_leader() {
        return on_sorted(core, ids);
    }
    core.pending.commands.sort_leases(call, ids, &core.link)?;
    Ok(Next::Wait)
}

/// Responds to `LeaseLeases`.
pub(crate) fn on_sorted(core: &mut CoreState, ids: Vec<i64>) -> Result<Next> {
    let header = Some(core.header(core.link.reader.current_revision()));
    let leases = ids.into_iter().map(|id| pb::LeaseStatus { id }).collect();
    answer(core, &pb::LeaseLeasesResponse { header, leases })
}
