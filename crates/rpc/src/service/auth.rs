//! `etcdserverpb.Auth`: RBAC and authentication.
//!
//! ```text
//! Authenticate -> read index -> password compared by a thread -> entry, which gives out the token -> response
//!                                 ^                                  |
//!                                 +-- users or roles have changed ---+
//! ```

pub(crate) mod grant;
mod password_check;
mod stored_hash;

use api::etcdserverpb as pb;
use api::internal::OpRef;
use api::json::encode_base64;
use api::service::Rpc;
use api::{Code, Error, Status};
use auth::NAME_BYTES_MAX;
use cluster::releases::{Condition, oldest_safe};
use prost::Message;
use tracing::{info, warn};
use zeroize::Zeroizing;

pub(crate) use self::password_check::PasswordCheck;
use self::password_check::{PASSWORD_BYTES_MAX, repeats_itself};
use super::{Next, Result, decode, decode_for_voter, reject_learner, submit, write_response};
use crate::call::CallInfo;
use crate::member::authenticator::{PasswordClient, random};
use crate::reactor_state::{Attachment, PendingProposal, ReactorState, ReadOp};
use crate::task::password::{AuthAttempt, CheckedPassword, PasswordResult};
use crate::task::{CancelFlag, TaskMessage};

/// From this size in bytes on, a role or a user gets no more grants. The database stores no record
/// of 2 GiB, and puts up to four records on one page, which has the same limit.
const RECORD_BYTES_MAX: usize = 256 << 20;
/// The user that must exist while authentication is on.
const ROOT: &str = "root";

/// Proposes a change of users and roles, or a query about them. Permissions are checked when the
/// entry is applied.
pub(crate) fn propose(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    /// Rejects a request that is not a message of this type.
    fn op<'r, M: Message + Default>(
        request: &'r [u8],
        kind: fn(&'r [u8]) -> OpRef<'r>,
    ) -> Result<OpRef<'r>> {
        decode::<M>(request).map(|_| kind(request))
    }
    let op = match call.rpc {
        Rpc::AuthEnable => op::<pb::AuthEnableRequest>(request, OpRef::AuthEnable),
        Rpc::AuthDisable => op::<pb::AuthDisableRequest>(request, OpRef::AuthDisable),
        Rpc::AuthStatus => op::<pb::AuthStatusRequest>(request, OpRef::AuthStatus),
        Rpc::AuthUserGet => op::<pb::AuthUserGetRequest>(request, OpRef::AuthUserGet),
        Rpc::AuthUserList => op::<pb::AuthUserListRequest>(request, OpRef::AuthUserList),
        Rpc::AuthUserDelete => op::<pb::AuthUserDeleteRequest>(request, OpRef::AuthUserDelete),
        Rpc::AuthUserGrantRole => {
            let user = decode::<pb::AuthUserGrantRoleRequest>(request)?.user;
            check_record_size(reactor.link.state.auth.read().user_bytes(&user))?;
            Ok(OpRef::AuthUserGrantRole(request))
        }
        Rpc::AuthUserRevokeRole => {
            op::<pb::AuthUserRevokeRoleRequest>(request, OpRef::AuthUserRevokeRole)
        }
        Rpc::AuthRoleAdd => {
            check_name_length(&decode::<pb::AuthRoleAddRequest>(request)?.name)?;
            Ok(OpRef::AuthRoleAdd(request))
        }
        Rpc::AuthRoleGet => op::<pb::AuthRoleGetRequest>(request, OpRef::AuthRoleGet),
        Rpc::AuthRoleList => op::<pb::AuthRoleListRequest>(request, OpRef::AuthRoleList),
        Rpc::AuthRoleDelete => op::<pb::AuthRoleDeleteRequest>(request, OpRef::AuthRoleDelete),
        Rpc::AuthRoleRevokePermission => {
            op::<pb::AuthRoleRevokePermissionRequest>(request, OpRef::AuthRoleRevokePermission)
        }
        rpc => Err(super::unimplemented(rpc)),
    }?;
    reject_learner(reactor)?;
    if matches!(op, OpRef::AuthEnable(_)) && !reactor.users.is_enabled() {
        check_peer_versions(reactor)?;
    }
    submit::propose(reactor, call, op)
}

/// Rejects enabling authentication while a peer runs an etcd release that is safe only without it.
///
/// DIFF(etcd): etcd enables it whatever its peers run.
fn check_peer_versions(reactor: &ReactorState) -> Result<()> {
    let releases = reactor.link.state.peer_releases();
    let Some((id, release)) = releases.first_peer_affected_by(Condition::Users) else {
        return Ok(());
    };
    let text = format!(
        "etcdserver: authentication cannot be enabled while member {id:x} runs etcd {release}, which checks permissions differently from quorate; first replace it by quorate, or upgrade it to {} or later",
        oldest_safe(release)
    );
    Err(Status::new(Code::FailedPrecondition, text))
}

/// Rejects a name that is too long for a new user or role.
///
/// DIFF(etcd): etcd proposes it, and the entry crashes every etcd member.
fn check_name_length(name: &str) -> Result<()> {
    if name.len() <= NAME_BYTES_MAX {
        return Ok(());
    }
    let text =
        format!("etcdserver: the name of a user or role is longer than {NAME_BYTES_MAX} bytes");
    Err(Status::new(Code::InvalidArgument, text))
}

/// Rejects a grant to a role or user whose record already has this many bytes.
///
/// DIFF(etcd): etcd proposes grants until the record cannot be stored, which stops every member.
fn check_record_size(bytes: usize) -> Result<()> {
    if bytes < RECORD_BYTES_MAX {
        return Ok(());
    }
    let text = format!(
        "etcdserver: the role or user takes {} MiB or more in the database; revoke some of its grants first",
        RECORD_BYTES_MAX >> 20
    );
    Err(Status::new(Code::FailedPrecondition, text))
}

/// `UserAdd`: the Raft log gets the hash of the password. A hash that the client sends is ignored,
/// as in etcd.
pub(crate) fn user_add(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
) -> Result<Next> {
    let mut add_request: pb::AuthUserAddRequest = decode_for_voter(reactor, request)?;
    let password = Zeroizing::new(std::mem::take(&mut add_request.password));
    check_name_length(&add_request.name)?;
    if add_request.options.is_some_and(|options| options.no_password) {
        add_request.hashed_password.clear();
        return submit::propose(reactor, call, OpRef::AuthUserAdd(&add_request.encode_to_vec()));
    }
    hash(reactor, call, request.len(), password, move |hash| {
        add_request.hashed_password = hash;
        add_request.encode_to_vec()
    })
}

/// `UserChangePassword`: the Raft log gets the hash of the password. A hash that the client sends
/// is used if there is no password.
pub(crate) fn change_password(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
) -> Result<Next> {
    let mut change: pb::AuthUserChangePasswordRequest = decode_for_voter(reactor, request)?;
    let password = Zeroizing::new(std::mem::take(&mut change.password));
    if password.is_empty() {
        return submit::propose(
            reactor,
            call,
            OpRef::AuthUserChangePassword(&change.encode_to_vec()),
        );
    }
    hash(reactor, call, request.len(), password, move |hash| {
        change.hashed_password = hash;
        change.encode_to_vec()
    })
}

/// Hashes a password on another thread. `finish` makes the request for the Raft log from the hash.
fn hash(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request_bytes: usize,
    password: Zeroizing<String>,
    finish: impl FnOnce(String) -> Vec<u8> + Send + 'static,
) -> Result<Next> {
    if password.len() > PASSWORD_BYTES_MAX {
        let text = "bcrypt: password length exceeds 72 bytes";
        return Err(Status::fixed(Code::Unknown, text));
    }
    // DIFF(etcd): etcd stores it.
    if repeats_itself(password.as_bytes()) {
        let text = "etcdserver: the password repeats itself after a NUL byte, so bcrypt would accept a part of it; choose another";
        return Err(Status::fixed(Code::InvalidArgument, text));
    }
    // Apply would reject any other user's entry, but only after the work of hashing the password.
    reactor.users.check_admin(call.credentials)?;
    let cost = reactor.link.state.login.bcrypt_cost;
    let mut salt = [0; 16];
    random(&mut salt)?;
    let next = spawn_hash_job(reactor, call, request_bytes, move || {
        let hash = bcrypt::hash_with_salt(password.as_bytes(), cost, salt)
            .map_err(|error| Status::new(Code::Unknown, error.to_string()))?;
        let mut text = String::new();
        encode_base64(hash.format_for_version(bcrypt::Version::TwoA).as_bytes(), &mut text);
        Ok(CheckedPassword::Hashed(Zeroizing::new(finish(text))))
    })?;
    // A hash that is in progress is proposed even if the RPC ends.
    reactor.observer.on_change_requested(call, &mut reactor.users);
    Ok(next)
}

/// `Authenticate`: the password is checked when this member knows the current users.
// DIFF(etcd): etcd's learners reject it, so a client with a password cannot make even the calls
// that they serve.
pub(crate) fn authenticate(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
) -> Result<Next> {
    let pb::AuthenticateRequest { name, password } = decode(request)?;
    let attempt = AuthAttempt { name, password: Zeroizing::new(password), checked_revision: 0 };
    if !reactor.link.state.has_leader() {
        // A partitioned learner sends the client to its other endpoints at once.
        super::reject_any_learner(reactor)?;
    }
    submit::read_with_reservation(
        reactor,
        call,
        request.len(),
        ReadOp::Authenticate(Box::new(attempt)),
    )
}

/// Compares a password with that of the user, on another thread. This takes the same time if the
/// user does not exist.
pub(crate) fn check_password(
    reactor: &mut ReactorState,
    call: &CallInfo,
    mut attempt: Box<AuthAttempt>,
) -> Result<Next> {
    let stored_hash = match reactor.users.password_hash(&attempt.name) {
        Ok(hash) => Some(hash),
        Err(Error::AuthFailed) => None,
        Err(Error::AuthNotEnabled) => return Err(Error::AuthNotEnabled.into()),
        Err(error) => return Err(log_auth_failure(&attempt.name, error)),
    };
    attempt.checked_revision = reactor.users.revision();
    let check = PasswordCheck::new(
        stored_hash,
        reactor.users.password_hash(ROOT).ok(),
        &reactor.link.state.login,
    );
    let request_bytes = attempt.name.len() + attempt.password.len();
    spawn_hash_job(reactor, call, request_bytes, move || {
        if check.accepts(&attempt.password) {
            return Ok(CheckedPassword::Correct(attempt));
        }
        let advice = password_check::defect(&attempt.password);
        info!("user-name" = attempt.name, advice, "invalid password");
        Err(log_auth_failure(&attempt.name, Error::AuthFailed))
    })
}

fn log_auth_failure(user: &str, error: Error) -> Status {
    warn!(user, error = error.internal_message(), "invalid authentication was requested");
    error.into()
}

/// Runs a job on the password hashing pool.
fn spawn_hash_job(
    reactor: &ReactorState,
    call: &CallInfo,
    request_bytes: usize,
    job: impl FnOnce() -> Result<CheckedPassword> + Send + 'static,
) -> Result<Next> {
    let (flag, cancellation) = CancelFlag::new();
    let to_reactor = reactor.tasks.to_reactor.clone();
    let call = *call;
    reactor.link.state.login.password_pool().submit(
        PasswordClient::of(reactor.number, &call),
        request_bytes,
        move |admitted| {
            if !cancellation.is_set() {
                let result = admitted.and_then(|()| job());
                let _ = to_reactor
                    .send(TaskMessage::Password(Box::new(PasswordResult { call, result })));
            }
        },
    )?;
    Ok(Next::Worker(flag))
}

/// Whether a method belongs to this service.
pub(crate) fn is_auth_rpc(rpc: Rpc) -> bool {
    rpc.method().service == "etcdserverpb.Auth"
}

/// Continues an RPC whose password was hashed or compared.
pub(crate) fn on_password(reactor: &mut ReactorState, password: PasswordResult) -> Result<Next> {
    let PasswordResult { call, result } = password;
    match result? {
        CheckedPassword::Hashed(request) if call.rpc == Rpc::AuthUserAdd => {
            submit::propose(reactor, &call, OpRef::AuthUserAdd(&request))
        }
        CheckedPassword::Hashed(request) => {
            submit::propose(reactor, &call, OpRef::AuthUserChangePassword(&request))
        }
        CheckedPassword::Correct(attempt) => {
            let request = pb::InternalAuthenticateRequest {
                name: attempt.name.clone(),
                password: String::new(),
                simple_token: reactor.link.state.login.token_prefix()?,
            };
            let request = Zeroizing::new(request.encode_to_vec());
            submit::propose_with(
                reactor,
                &call,
                OpRef::Authenticate(&request),
                Attachment::Auth(attempt),
            )
        }
    }
}

/// Completes an authentication whose Raft entry was applied. If users or roles have changed since
/// the password was checked, it is checked again; otherwise the user gets a token.
pub(crate) fn on_authenticated(
    reactor: &mut ReactorState,
    proposal: &mut PendingProposal,
    revision: i64,
    user: &str,
    auth_revision: u64,
    token: &auth::Token,
) -> Result<Next> {
    if let Attachment::Auth(attempt) = std::mem::take(&mut proposal.attachment)
        && attempt.checked_revision != auth_revision
    {
        info!("revision when password checked became stale; retrying");
        return check_password(reactor, &proposal.call, attempt);
    }
    let token = reactor.link.state.login.token(user, auth_revision, token)?;
    let fingerprint = auth::Token::fingerprint(&token);
    tracing::debug!("user-name" = user, "token-fingerprint" = fingerprint, "authenticated a user");
    let header = Some(reactor.header(revision));
    write_response(reactor, &pb::AuthenticateResponse { header, token })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_must_fit_into_a_key_of_the_database() {
        assert!(check_name_length(&"n".repeat(NAME_BYTES_MAX)).is_ok());
        assert!(check_name_length(&"é".repeat(NAME_BYTES_MAX / 2 + 1)).is_err());
    }

    #[test]
    fn a_full_record_gets_no_more_grants() {
        assert!(check_record_size(RECORD_BYTES_MAX - 1).is_ok());
        assert!(check_record_size(RECORD_BYTES_MAX).is_err());
    }
}
