//! Responses to proposals that were applied.

use api::etcdserverpb as pb;
use api::internal::InternalRequestRef;
use api::service::Rpc;
use apply::{Outcome, UnfinishedReply, delete_response, put_response, txn_response};
use auth::Answer;
use platform::Yielder;
use prost::Message as _;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::{Next, Result, submit, unary_too_large, write_response};
use crate::call::CallInfo;
use crate::reactor_state::{Attachment, PendingProposal, ReactorState, ReadOp};
use crate::task::{CancelFlag, TaskMessage};

/// Writes the response to a proposal that was applied.
pub(crate) fn respond(
    reactor: &mut ReactorState,
    proposal: &mut PendingProposal,
    outcome: &Outcome,
) -> Result<Next> {
    match outcome {
        Outcome::Put(put) => {
            let header = reactor.header(put.revision);
            reactor.frame.set(&put_response(put, header)).map_err(unary_too_large)?;
            reactor.frame.put_revision = Some(put.revision);
        }
        Outcome::DeleteRange(delete) => {
            let header = reactor.header(delete.revision);
            reactor.frame.set(&delete_response(delete, header)).map_err(unary_too_large)?;
        }
        Outcome::Txn(txn) => {
            let header = reactor.header(txn.revision);
            reactor.frame.set(&txn_response(txn, header)).map_err(unary_too_large)?;
        }
        Outcome::Compact { revision } | Outcome::LeaseRevoke { revision } => {
            // The responses of both methods contain only a header, and so they have the same bytes.
            let header = Some(reactor.header(*revision));
            return write_response(reactor, &pb::CompactionResponse { header });
        }
        Outcome::LeaseGrant { revision, id, ttl } => {
            let header = Some(reactor.header(*revision));
            let response =
                pb::LeaseGrantResponse { header, id: *id, ttl: *ttl, error: String::new() };
            return write_response(reactor, &response);
        }
        Outcome::Alarm { revision, alarms } => {
            let header = Some(reactor.header(*revision));
            let alarms = alarms
                .iter()
                .map(|alarm| pb::AlarmMember { member_id: alarm.member_id, alarm: alarm.alarm })
                .collect();
            return write_response(reactor, &pb::AlarmResponse { header, alarms });
        }
        Outcome::Auth { revision, auth_revision, answer: result } => {
            return respond_to_auth(reactor, proposal, *revision, *auth_revision, result.clone());
        }
        Outcome::Done { .. } if proposal.call.rpc == Rpc::MaintenanceDowngrade => {
            return super::downgrade::respond(reactor);
        }
        Outcome::Done { .. } => return super::cluster::on_changed(reactor, proposal),
    }
    if let Some(reservation) = reactor.pending.proposals.take_memory(proposal.call.key) {
        reactor.frame.wrap_kv_chunks(|bytes| reservation.distribute_over(bytes));
    }
    Ok(Next::Respond)
}

/// Repeats a `LeaseGrant` for which this member has chosen the ID of an existing lease.
// DIFF(etcd): etcd fails the call with "lease already exists".
pub(crate) fn grant_another_lease(
    reactor: &mut ReactorState,
    proposal: PendingProposal,
) -> Result<Next> {
    super::handle(reactor, &proposal.call, &request_of(&proposal)?)
}

/// Repeats a call whose proposal the leader has turned back, once this member has caught up.
pub(crate) fn check_again(reactor: &mut ReactorState, proposal: PendingProposal) -> Result<Next> {
    let call = CallInfo { checked_at: 0, ..proposal.call };
    submit::read_request(reactor, &call, &request_of(&proposal)?, ReadOp::Retry)
}

/// The request from which a proposal was made.
fn request_of(proposal: &PendingProposal) -> Result<Vec<u8>> {
    let entry = InternalRequestRef::decode(&proposal.data).ok().and_then(|entry| entry.op);
    let request = entry.expect("this reactor has encoded it").message();
    Ok(match proposal.attachment {
        Attachment::ChosenLeaseId => {
            pb::LeaseGrantRequest { id: 0, ..super::decode(request)? }.encode_to_vec()
        }
        _ => request.to_vec(),
    })
}

/// Reads the ranges of a reply on a worker thread, and then hands it back to the reactor. The job
/// waits for nothing, since the reply blocks compactions, and its memory is already reserved.
pub(crate) fn finish_on_worker(reactor: &ReactorState, unfinished: UnfinishedReply) -> Next {
    let (flag, cancellation) = CancelFlag::new();
    let to_reactor = reactor.tasks.to_reactor.clone();
    spawn_blocking(move || {
        let started_at = Instant::now();
        let yielder = Yielder::default();
        let mut reply = unfinished.finish(&|| {
            yielder.yield_if_due();
            cancellation.is_set()
        });
        reply.took = started_at.elapsed();
        // The reactor may be gone.
        let _ = to_reactor.send(TaskMessage::Finished(Box::new(reply)));
    });
    Next::Worker(flag)
}

fn respond_to_auth(
    reactor: &mut ReactorState,
    proposal: &mut PendingProposal,
    revision: i64,
    auth_revision: u64,
    result: Answer,
) -> Result<Next> {
    let header = Some(reactor.header(revision));
    match result {
        // All responses that contain only a header have the same bytes.
        Answer::Done => write_response(reactor, &pb::AuthEnableResponse { header }),
        Answer::Authenticated { user, token } => {
            super::auth::on_authenticated(reactor, proposal, revision, &user, auth_revision, &token)
        }
        Answer::Status { enabled } => {
            write_response(reactor, &pb::AuthStatusResponse { header, enabled, auth_revision })
        }
        Answer::UserGet(roles) => {
            write_response(reactor, &pb::AuthUserGetResponse { header, roles })
        }
        Answer::UserList(users) => {
            write_response(reactor, &pb::AuthUserListResponse { header, users })
        }
        Answer::RoleGet(perm) => write_response(reactor, &pb::AuthRoleGetResponse { header, perm }),
        Answer::RoleList(roles) => {
            write_response(reactor, &pb::AuthRoleListResponse { header, roles })
        }
    }
}
