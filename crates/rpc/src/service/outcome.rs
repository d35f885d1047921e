//! Responses to proposals that were applied.

use api::etcdserverpb as pb;
use api::service::Rpc;
use apply::{Outcome, delete_response, put_response, txn_response};
use auth::Answer;

use super::{Next, Result, answer, unary_too_large};
use crate::core_state::{CoreState, PendingProposal};

/// Writes the response to a proposal that was applied.
pub(crate) fn respond(
    core: &mut CoreState,
    proposed: &mut PendingProposal,
    outcome: &Outcome,
) -> Result<Next> {
    match outcome {
        Outcome::Put(put) => {
            let header = core.header(put.revision);
            core.frame.set(&put_response(put, header)).map_err(unary_too_large)?;
            core.frame.put_revision = Some(put.revision);
        }
        Outcome::DeleteRange(delete) => {
            let header = core.header(delete.revision);
            core.frame.set(&delete_response(delete, header)).map_err(unary_too_large)?;
        }
        Outcome::Txn(txn) => {
            let header = core.header(txn.revision);
            core.frame.set(&txn_response(txn, header)).map_err(unary_too_large)?;
        }
        Outcome::Compact { revision } | Outcome::LeaseRevoke { revision } => {
            // The responses of both methods contain only a header, and so they have the same bytes.
            let header = Some(core.header(*revision));
            return answer(core, &pb::CompactionResponse { header });
        }
        Outcome::LeaseGrant { revision, id, ttl } => {
            let header = Some(core.header(*revision));
            let response =
                pb::LeaseGrantResponse { header, id: *id, ttl: *ttl, error: String::new() };
            return answer(core, &response);
        }
        Outcome::Alarm { revision, alarms } => {
            let header = Some(core.header(*revision));
            let alarms = alarms
                .iter()
                .map(|alarm| pb::AlarmMember { member_id: alarm.member_id, alarm: alarm.alarm })
                .collect();
            return answer(core, &pb::AlarmResponse { header, alarms });
        }
        Outcome::Auth { revision, auth_revision, answer: result } => {
            return respond_to_auth(core, proposed, *revision, *auth_revision, result.clone());
        }
        Outcome::Done { .. } if proposed.call.rpc == Rpc::MaintenanceDowngrade => {
            return super::downgrade::respond(core);
        }
        Outcome::Done { .. } => return super::cluster::on_changed(core, proposed),
    }
    Ok(Next::Answer)
}

fn respond_to_auth(
    core: &mut CoreState,
    proposed: &mut PendingProposal,
    revision: i64,
    auth_revision: u64,
    result: Answer,
) -> Result<Next> {
    let header = Some(core.header(revision));
    match result {
        // All responses that contain only a header have the same bytes.
        Answer::Done => answer(core, &pb::AuthEnableResponse { header }),
        Answer::Authenticated { user, token } => {
            super::auth::on_authenticated(core, proposed, revision, &user, auth_revision, &token)
        }
        Answer::Status { enabled } => {
            answer(core, &pb::AuthStatusResponse { header, enabled, auth_revision })
        }
        Answer::UserGet(roles) => answer(core, &pb::AuthUserGetResponse { header, roles }),
        Answer::UserList(users) => answer(core, &pb::AuthUserListResponse { header, users }),
        Answer::RoleGet(perm) => answer(core, &pb::AuthRoleGetResponse { header, perm }),
        Answer::RoleList(roles) => answer(core, &pb::AuthRoleListResponse { header, roles }),
    }
}
