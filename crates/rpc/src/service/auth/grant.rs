//! `RoleGrantPermission`: the permission replaces those that the role has for the same range; see
//! [`GrantPlan`].
// DIFF(etcd): etcd proposes the grant alone, which can leave a wider permission in force.

use std::sync::Arc;

use api::authpb::permission::Type;
use api::etcdserverpb as pb;
use api::internal::OpRef;
use api::service::Rpc;
use api::{Code, Error, Status};
use auth::GrantPlan;
use bytes::Bytes;
use prost::Message;

use super::check_record_size;
use crate::call::CallInfo;
use crate::reactor_state::{ReactorState, ReadOp};
use crate::service::{Next, Result, decode, decode_for_voter, spawn, submit};
use crate::task::internal_client::{InternalClient, Origin, is_step};

/// Defers a client's grant until this member knows the role's current permissions.
pub(crate) fn start(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let _: pb::AuthRoleGrantPermissionRequest = decode_for_voter(reactor, request)?;
    if is_step(call.key) {
        return submit::propose(reactor, call, OpRef::AuthRoleGrantPermission(request));
    }
    submit::read_request(reactor, call, request, ReadOp::Retry)
}

/// Proposes the entries for a grant, once the state is fresh enough.
pub(crate) fn propose(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let pb::AuthRoleGrantPermissionRequest { name, perm } = decode_for_voter(reactor, request)?;
    let Some(perm) = perm else {
        return submit::propose(reactor, call, OpRef::AuthRoleGrantPermission(request));
    };
    // DIFF(etcd): etcd stores such a permission, which allows nothing, in place of the old one.
    if Type::try_from(perm.perm_type).is_err() {
        let text = "etcdserver: unknown permission type; grant READ, WRITE or READWRITE";
        return Err(Status::fixed(Code::InvalidArgument, text));
    }
    // The reactor's own reader may be from before the read index.
    let users = reactor.link.state.auth.read().clone();
    check_record_size(users.role_bytes(&name))?;
    let plan = users.plan_grant(&name, &perm);
    if plan == GrantPlan::Alone {
        return submit::propose(reactor, call, OpRef::AuthRoleGrantPermission(request));
    }
    let revocation = pb::AuthRoleRevokePermissionRequest {
        role: name.clone(),
        key: perm.key.clone(),
        range_end: perm.range_end.clone(),
    };
    let request = Bytes::copy_from_slice(request);
    let state = Arc::clone(&reactor.link.state);
    // The task continues if the client disconnects, so that the role is not left without any
    // permission for the range.
    Ok(spawn::unary(reactor, call, |client, _| async move {
        if plan == GrantPlan::WithRevocation {
            // Steps that begin together are proposed in one batch, and as a rule take effect
            // together.
            let (revoked, granted) =
                tokio::join!(biased; revoke(&client, &revocation), grant(&client, &request));
            let response = revoked.and(granted)?;
            // A lost and re-proposed revocation was applied after the grant.
            if state.auth.read().has_permission(&name, &perm) {
                return Ok(response);
            }
        } else {
            revoke(&client, &revocation).await?;
        }
        grant(&client, &request).await
    }))
}

/// Succeeds also if another client has revoked the permission in the meantime.
async fn revoke(
    client: &InternalClient,
    request: &pb::AuthRoleRevokePermissionRequest,
) -> Result<()> {
    let origin = Origin::Internal(Rpc::AuthRoleRevokePermission);
    match client.unary(origin, request.encode_to_vec().into()).await {
        Err(status) if status != Error::PermissionNotGranted.into() => Err(status),
        _ => Ok(()),
    }
}

async fn grant(
    client: &InternalClient,
    request: &Bytes,
) -> Result<pb::AuthRoleGrantPermissionResponse> {
    let origin = Origin::Internal(Rpc::AuthRoleGrantPermission);
    decode(&client.unary(origin, request.clone()).await?)
}
