//! `etcdserverpb.Cluster`: lists and changes the membership.
//!
//! Before a change is proposed, it is checked against what this member knows, in etcd's order.
//! Every member checks it again when it is applied.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use api::etcdserverpb as pb;
use api::removal::RemovalRequest;
use api::service::Rpc;
use api::{Code, Error, Status};
use bytes::Bytes;
use cluster::{Cluster, Connected, Member, ProposalError, ReconfigurationError};
use raft::{ConfChange, ConfChangeType};
use tracing::{info, warn};

use super::{Next, Result, decode_for_voter, submit, write_response};
use crate::call::CallInfo;
use crate::reactor_state::{Attachment, PendingCommand, PendingProposal, ReactorState, ReadOp};
use crate::{LeaderRequest, State};

/// How long a member must have been connected to count as healthy, as in etcd.
const HEALTH_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) fn member_list(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
) -> Result<Next> {
    let request: pb::MemberListRequest = decode_for_voter(reactor, request)?;
    if request.linearizable {
        // Clients sync their endpoints with this call and keep only the voters, so they would leave
        // a standby for the primary site.
        super::reject_any_learner(reactor)?;
        return Ok(submit::read(reactor, call, ReadOp::MemberList));
    }
    serve_member_list(reactor)
}

/// Serves `MemberList`, once the state is fresh enough. The response's header has no revision, as
/// in etcd.
pub(crate) fn serve_member_list(reactor: &mut ReactorState) -> Result<Next> {
    let header = Some(reactor.header(0));
    let members = members(reactor);
    write_response(reactor, &pb::MemberListResponse { header, members })
}

/// `MemberAdd`: the new member's ID is made from its URLs and the time.
pub(crate) fn member_add(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
) -> Result<Next> {
    let request: pb::MemberAddRequest = decode_for_voter(reactor, request)?;
    let Ok(peer_urls) = cluster::parse_urls(&request.peer_urls) else {
        return Err(Error::MemberBadUrls.into());
    };
    reactor.users.check_admin(call.credentials)?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    // DIFF(etcd): etcd rejects a member that was added and removed within the same second.
    let id = (now..)
        .map(|second| cluster::member_id(&peer_urls, &second.to_string()))
        .find(|id| !reactor.link.state.cluster().is_removed(*id))
        .expect("the removed members are finite");
    let member = Member { id, peer_urls, is_learner: request.is_learner, ..Member::default() };
    let change_type =
        if member.is_learner { ConfChangeType::AddLearnerNode } else { ConfChangeType::AddNode };
    let change = ConfChange {
        change_type,
        node_id: member.id,
        context: Bytes::from(member.to_json()),
        ..ConfChange::default()
    };
    if reactor.link.limits.strict_reconfig_check {
        check_strict_reconfig(&reactor.link.state, &change).inspect_err(|error| {
            warn!(
                "local-member-id" = format!("{:x}", reactor.link.state.member_id),
                "requested-member-add" = member.to_json(),
                %error,
                "rejecting member add request; {}",
                rejection_reason(*error, "majority")
            );
        })?;
    }
    propose(reactor, call, change, Attachment::Member(Box::new(member)))
}

pub(crate) fn member_remove(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
) -> Result<Next> {
    let RemovalRequest { id, is_for_good: is_permanent } = decode_for_voter(reactor, request)?;
    let change = cluster::removal(id, is_permanent);
    if reactor.link.limits.strict_reconfig_check {
        check_strict_reconfig(&reactor.link.state, &change).inspect_err(|error| {
            warn!(
                "local-member-id" = format!("{:x}", reactor.link.state.member_id),
                "requested-member-remove-id" = format!("{id:x}"),
                %error,
                "rejecting member remove request; {}",
                rejection_reason(*error, "all")
            );
        })?;
    }
    // DIFF(etcd): without --strict-reconfig-check, etcd proposes this, and its members stop at the
    // entry.
    if reactor.link.state.cluster().is_last_voter(id) {
        return Err(Error::MemberNotEnoughStarted.into());
    }
    submit::propose_conf_change(reactor, call, change, Attachment::None)
}

/// Proposes a change. If its safety depends on the membership, this member first catches up on the
/// current membership.
fn propose(
    reactor: &mut ReactorState,
    call: &CallInfo,
    change: ConfChange,
    attachment: Attachment,
) -> Result<Next> {
    if !reactor.link.state.cluster().must_check_proposal(&change) {
        return submit::propose_conf_change(reactor, call, change, attachment);
    }
    reactor.link.state.peer_releases().request_refresh();
    wait_for_read_index(reactor, call, change, attachment)
}

/// Holds a change until this member has applied all that is committed.
fn wait_for_read_index(
    reactor: &mut ReactorState,
    call: &CallInfo,
    change: ConfChange,
    attachment: Attachment,
) -> Result<Next> {
    // The attachment has a second copy of the URLs.
    let bytes = 2 * change.context.len();
    submit::read_with_reservation(
        reactor,
        call,
        bytes,
        ReadOp::MemberChange(Box::new(change), attachment),
    )
}

/// Proposes a change, once this member knows the current members.
// DIFF(etcd): etcd proposes any addition or update of a learner, even if other members would apply
// it differently.
pub(crate) fn propose_if_safe(
    reactor: &mut ReactorState,
    call: &CallInfo,
    change: ConfChange,
    attachment: Attachment,
) -> Result<Next> {
    let state = &reactor.link.state;
    let cluster = state.cluster();
    if state.peer_releases().pending_renewal().is_some() && cluster.needs_releases(&change) {
        // Querying the peers' releases takes about as long as a read index, and the membership must
        // be current when their responses arrive.
        return wait_for_read_index(reactor, call, change, attachment);
    }
    let result = cluster.check_proposal(&change, &state.peer_releases().known());
    let Err(error) = result else {
        return submit::propose_conf_change(reactor, call, change, attachment);
    };
    warn!(
        "local-member-id" = cluster::hex(state.member_id),
        "requested-member-id" = cluster::hex(change.node_id),
        %error,
        "rejecting a change of the members"
    );
    Err(match error {
        ProposalError::NoRoom | ProposalError::NoRoomAt(_) => Error::TooManyLearners.into(),
        ProposalError::NotFound => Error::MemberNotFound.into(),
        ProposalError::LearnerUpdate => Status::new(Code::FailedPrecondition, error.to_string()),
    })
}

/// Why a membership change is rejected, for the log.
fn rejection_reason(error: Error, peers: &str) -> String {
    match error {
        Error::Unhealthy => format!(
            "local member has not been connected to {peers} peers, reconfigure breaks active quorum"
        ),
        _ => "not enough healthy members".to_owned(),
    }
}

/// `MemberUpdate`: the URLs keep their order, as in etcd.
pub(crate) fn member_update(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
) -> Result<Next> {
    let pb::MemberUpdateRequest { id, peer_urls } = decode_for_voter(reactor, request)?;
    // DIFF(etcd): etcd proposes the URLs as they are, and its other members stop at an invalid URL
    // or an empty list.
    let parsed = peer_urls.iter().map(|url| Some(cluster::Url::parse(url).ok()?.to_string()));
    let parsed = parsed.collect::<Option<Vec<_>>>().filter(|urls| !urls.is_empty());
    let peer_urls = parsed.ok_or(Error::MemberBadUrls)?;
    let member = Member { id, peer_urls, ..Member::default() };
    let change = ConfChange {
        change_type: ConfChangeType::UpdateNode,
        node_id: id,
        context: Bytes::from(member.to_json()),
        ..ConfChange::default()
    };
    propose(reactor, call, change, Attachment::None)
}

/// `MemberPromote`: a request for the leader, which alone knows how much of the Raft log the
/// learner has. The leader takes the same path, because it must query the learner first.
pub(crate) fn member_promote(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
) -> Result<Next> {
    let pb::MemberPromoteRequest { id } = decode_for_voter(reactor, request)?;
    submit::forward_to_leader(reactor, PendingCommand::of(call), LeaderRequest::Promote(id))
}

/// Responds to a promotion that the leader has made.
pub(crate) fn on_promoted(reactor: &mut ReactorState, members: &[Member]) -> Result<Next> {
    let header = Some(reactor.header(0));
    let members = members.iter().map(to_proto).collect();
    write_response(reactor, &pb::MemberPromoteResponse { header, members })
}

/// Responds to a change that was applied, with the members as they are now.
pub(crate) fn on_changed(reactor: &mut ReactorState, proposal: &PendingProposal) -> Result<Next> {
    let header = Some(reactor.header(0));
    let members = members(reactor);
    let added = match &proposal.attachment {
        Attachment::Member(member) => Some(&**member),
        _ => None,
    };
    info!(
        "raft-conf-change" = proposal.call.rpc.method().name,
        "raft-conf-change-node-id" = added.map(Member::id_text),
        "applied a configuration change through raft"
    );
    match proposal.call.rpc {
        Rpc::ClusterMemberAdd => {
            let member = added.map(to_proto);
            write_response(reactor, &pb::MemberAddResponse { header, member, members })
        }
        Rpc::ClusterMemberUpdate => {
            write_response(reactor, &pb::MemberUpdateResponse { header, members })
        }
        _ => write_response(reactor, &pb::MemberRemoveResponse { header, members }),
    }
}

/// Whether the leader may propose to promote a learner.
///
/// # Errors
/// etcd's errors, except for those that depend on Raft's progress.
pub fn may_promote(state: &State, is_strict: bool, id: u64) -> std::result::Result<(), Error> {
    let cluster = state.cluster();
    if cluster.member(id).is_none() {
        return Err(Error::MemberNotFound);
    }
    if is_strict && !cluster.is_ready_to_promote() {
        let error = Error::MemberNotEnoughStarted;
        let id = format!("{id:x}");
        warn!(
            "requested-member-promote-id" = id,
            %error,
            "rejecting member promote request; not enough healthy members"
        );
        return Err(error);
    }
    Ok(())
}

/// Rejects a change that would lose quorum.
fn check_strict_reconfig(state: &State, change: &ConfChange) -> std::result::Result<(), Error> {
    let now = Instant::now();
    let since = state.active_since.read();
    let connected = |id: u64| match since.get(&id) {
        None => Connected::No,
        Some(since) if now.duration_since(*since) > HEALTH_INTERVAL => Connected::Long,
        Some(_) => Connected::Lately,
    };
    let cluster = state.cluster();
    let result = cluster.check_reconfiguration(change, connected);
    if result.is_err() {
        log_missing_voters(&cluster, connected);
    }
    result.map_err(|error| match error {
        ReconfigurationError::NotEnoughStarted => Error::MemberNotEnoughStarted,
        ReconfigurationError::Unhealthy => Error::Unhealthy,
    })
}

/// Logs the unavailable voters that caused a change to be rejected. etcd's own log line does not
/// name them.
fn log_missing_voters(cluster: &Cluster, connected: impl Fn(u64) -> Connected) {
    for voter in cluster.voters().filter(|voter| voter.id != cluster.local_id()) {
        let reason = match connected(voter.id) {
            _ if !voter.is_started() => "it has never started; start or remove it first",
            Connected::No => "it is not connected; start or remove it first",
            Connected::Lately => "it has only just connected; try again in five seconds",
            Connected::Long => continue,
        };
        warn!(
            "remote-member-id" = cluster::hex(voter.id),
            "remote-member-name" = voter.name,
            reason,
            "a voter does not count toward the quorum for a membership change"
        );
    }
}

fn members(reactor: &ReactorState) -> Vec<pb::Member> {
    reactor.link.state.cluster().members().map(to_proto).collect()
}

fn to_proto(member: &Member) -> pb::Member {
    pb::Member {
        id: member.id,
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
        client_urls: member.client_urls.clone(),
        is_learner: member.is_learner,
    }
}
