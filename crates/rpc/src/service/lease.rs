//! `etcdserverpb.Lease`, without its stream of keep-alives.

use api::Error;
use api::etcdserverpb as pb;
use api::internal::OpRef;
use auth::Access;
use prost::Message as _;

use super::{Next, Result, access, decode_for_voter, quota, submit, write_response};
use crate::LeaderRequest;
use crate::call::CallInfo;
use crate::observe::operation;
use crate::reactor_state::{
    Attachment, CONSENSUS_QUEUE_FULL, PendingCommand, ReactorState, ReadOp,
};

/// `LeaseGrant`: this member chooses the ID if the client has not. A TTL that is too long is
/// rejected only when the entry is applied, as in etcd, so that the Raft index grows in the same
/// way.
pub(crate) fn grant(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let mut grant: pb::LeaseGrantRequest = decode_for_voter(reactor, request)?;
    quota::check_lease(reactor, call)?;
    if !quota::has_space(reactor, apply::quota::LEASE_COST) {
        return quota::reject_no_space(reactor, call);
    }
    let attachment = if grant.id == 0 { Attachment::ChosenLeaseId } else { Attachment::None };
    while grant.id == 0 {
        grant.id = reactor.pending.proposals.next_lease_id();
    }
    reactor.observer.start_request(call, || operation::lease_grant(&grant));
    // DIFF(etcd): etcd proposes the TTL as requested. Each member raises a short TTL to its own
    // minimum, so the leader could expire the lease before the TTL that this member reports.
    grant.ttl = grant.ttl.max(reactor.link.limits.lease_ttl_min);
    submit::propose_with(reactor, call, OpRef::LeaseGrant(&grant.encode_to_vec()), attachment)
}

pub(crate) fn revoke(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let pb::LeaseRevokeRequest { id } = decode_for_voter(reactor, request)?;
    reactor.observer.start_request(call, || operation::lease_revoke(id));
    let key_count = reactor.link.leases.table().attached(id);
    let scope = reactor
        .pending
        .proposals
        .range_scope(call, || key_count <= knobs::SHORT_LEASE_KEYS_MAX.get());
    submit::propose_with(reactor, call, OpRef::LeaseRevoke(request), Attachment::Scan(scope))
}

/// `LeaseTimeToLive`: only the leader knows the remaining TTL.
pub(crate) fn time_to_live(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
) -> Result<Next> {
    let pb::LeaseTimeToLiveRequest { id, keys } = decode_for_voter(reactor, request)?;
    let waiter = PendingCommand { lease: id, ..PendingCommand::of(call) };
    submit::forward_to_leader(reactor, waiter, LeaderRequest::LeaseTimeToLive { id, keys })
}

/// `LeaseLeases`: lists all leases, if the user may read all of their keys.
pub(crate) fn leases(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let _: pb::LeaseLeasesRequest = decode_for_voter(reactor, request)?;
    let user = reactor.users.proposer(call.credentials)?;
    submit::apply_command(reactor, call, apply::Command::LeaseLeases(user))
}

/// Checks that the user may write all keys of a lease, as far as this member has applied them.
pub(super) fn check_renewal(
    reactor: &mut ReactorState,
    call: &CallInfo,
    id: i64,
) -> std::result::Result<(), Error> {
    if reactor.users.check_admin(call.credentials).is_ok() {
        return Ok(());
    }
    reactor.users.check_existing(call.credentials)?;
    let identity = reactor.users.proposer(call.credentials)?;
    let users = reactor.link.state.auth.read().clone();
    apply::check_lease(&users, &identity, &reactor.link.leases.table(), id, Access::Write)
}

/// Continues `LeaseTimeToLive` with the leader's response. `lease` is `None` if it does not exist.
/// This member catches up first, unless it has applied the leader's last change of users and roles.
pub(crate) fn on_time_to_live(
    reactor: &mut ReactorState,
    call: &CallInfo,
    id: i64,
    lease: Option<apply::LeaseTtl>,
    users_changed_at: Option<u64>,
) -> Result<Next> {
    let header = Some(reactor.header(reactor.link.reader.current_revision()));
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
    if !reactor.users.may_be_enabled() {
        return write_response(reactor, &response);
    }
    if users_changed_at.is_some() && users_changed_at <= reactor.users.current_at() {
        return respond_if_permitted(reactor, call, &response);
    }
    let bytes = response.keys.iter().map(|key| size_of_val(key) + key.len()).sum();
    submit::read_with_reservation(reactor, call, bytes, ReadOp::LeaseTimeToLive(Box::new(response)))
}

/// Responds to `LeaseTimeToLive`, once this member's users and roles are as new as the response.
// DIFF(etcd): etcd checks the keys that this member knows before it asks the leader for its own.
pub(super) fn respond_if_permitted(
    reactor: &mut ReactorState,
    call: &CallInfo,
    response: &pb::LeaseTimeToLiveResponse,
) -> Result<Next> {
    access::check(reactor, call)?;
    reactor.users.check_lease_keys(call.credentials, &response.keys)?;
    write_response(reactor, response)
}

/// Continues `LeaseLeases` with apply's list. A leader puts the next lease to expire first, as in
/// etcd.
pub(crate) fn on_listed(
    reactor: &mut ReactorState,
    call: &CallInfo,
    ids: std::result::Result<Vec<i64>, Error>,
) -> Result<Next> {
    let ids = ids?;
    if ids.len() < 2 || !reactor.link.state.is_leader() {
        return on_sorted(reactor, ids);
    }
    let sent = reactor.pending.commands.sort_leases(call, ids, &reactor.link);
    sent.map_err(|error| reactor.observer.log_overload(error, CONSENSUS_QUEUE_FULL))?;
    Ok(Next::Wait)
}

/// Responds to `LeaseLeases`.
pub(crate) fn on_sorted(reactor: &mut ReactorState, ids: Vec<i64>) -> Result<Next> {
    let header = Some(reactor.header(reactor.link.reader.current_revision()));
    let leases = ids.into_iter().map(|id| pb::LeaseStatus { id }).collect();
    write_response(reactor, &pb::LeaseLeasesResponse { header, leases })
}
