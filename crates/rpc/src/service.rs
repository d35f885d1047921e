//! The handlers of all services. Each turns the request of an RPC into a response, a proposal, a
//! read, a command or a stream.
//!
//! A handler is a plain function. It makes the checks that need no state, in etcd's order, and
//! returns in [`Next`] what its call waits for: another thread (`submit`), or a task or a worker
//! (`spawn`).

pub(crate) mod access;
pub(crate) mod auth;
mod call_state;
pub(crate) mod cluster;
mod concurrency;
pub(crate) mod downgrade;
pub(crate) mod election;
pub(crate) mod gate;
mod health;
#[cfg(feature = "interop")]
pub(crate) mod interop;
pub(crate) mod keep_alive;
pub(crate) mod kv;
pub(crate) mod lease;
pub(crate) mod lock;
pub(crate) mod maintenance;
pub(crate) mod outcome;
pub(crate) mod quota;
pub(crate) mod range_stream;
pub(crate) mod read_limits;
pub(crate) mod reflection;
mod spawn;
mod submit;
pub(crate) mod txn;
pub(crate) mod watch;

use std::sync::atomic::Ordering;

use api::error::transport;
use api::frame::TooLarge;
use api::service::Rpc;
use api::{Code, Error, Status};
use bytes::Bytes;

use crate::call::{CallInfo, Measurement};
use crate::reactor_state::{PendingRead, ReactorState, ReadOp};
use crate::task::internal_client::is_step;
pub(crate) use call_state::{CallState, CallStream, Next, StreamProgress};
pub(crate) use submit::on_prepared;

/// The result of a handler. An error is the status of the RPC.
pub(crate) type Result<T> = std::result::Result<T, Status>;

/// Rejects a request as etcd's learners do, which makes clients try another endpoint.
fn reject_any_learner(reactor: &ReactorState) -> Result<()> {
    let is_learner = reactor.link.state.is_learner.load(Ordering::Relaxed);
    if is_learner { Err(Error::NotSupportedForLearner.into()) } else { Ok(()) }
}

/// Handles a single-request RPC, if the member serves it and the user is authorised.
pub(crate) fn dispatch(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
) -> Result<Next> {
    if gate::must_catch_up(reactor, call, request)? {
        return submit::read_request(reactor, call, request, ReadOp::Retry);
    }
    if reactor.users.may_apply_to(call.credentials)
        && let Some(next) = access::authorize(reactor, call, request)?
    {
        return Ok(next);
    }
    handle(reactor, call, request)
}

/// Handles a request whose user was checked.
pub(crate) fn handle(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    match call.rpc {
        Rpc::KvRange => kv::range(reactor, call, request),
        Rpc::KvRangeStream => range_stream::start(reactor, call, request),
        Rpc::KvPut => kv::put(reactor, call, request),
        Rpc::KvDeleteRange => kv::delete_range(reactor, call, request),
        Rpc::KvTxn => txn::txn(reactor, call, request),
        Rpc::KvCompact => kv::compact(reactor, call, request),
        Rpc::LeaseGrant => lease::grant(reactor, call, request),
        Rpc::LeaseRevoke => lease::revoke(reactor, call, request),
        Rpc::LeaseTimeToLive => lease::time_to_live(reactor, call, request),
        Rpc::LeaseLeases => lease::leases(reactor, call, request),
        Rpc::ClusterMemberAdd => cluster::member_add(reactor, call, request),
        Rpc::ClusterMemberRemove => cluster::member_remove(reactor, call, request),
        Rpc::ClusterMemberUpdate => cluster::member_update(reactor, call, request),
        Rpc::ClusterMemberPromote => cluster::member_promote(reactor, call, request),
        Rpc::ClusterMemberList => cluster::member_list(reactor, call, request),
        Rpc::MaintenanceAlarm => maintenance::alarm(reactor, call, request),
        Rpc::MaintenanceStatus => maintenance::status(reactor, request),
        Rpc::MaintenanceDefragment => maintenance::defragment(reactor, call, request),
        Rpc::MaintenanceMoveLeader => maintenance::move_leader(reactor, call, request),
        Rpc::MaintenanceHash => maintenance::hash(reactor, call, request),
        Rpc::MaintenanceHashKv => maintenance::hash_kv(reactor, call, request),
        Rpc::MaintenanceSnapshot => maintenance::snapshot(reactor, call, request),
        Rpc::MaintenanceDowngrade => downgrade::downgrade(reactor, call, request),
        Rpc::Authenticate => auth::authenticate(reactor, call, request),
        Rpc::AuthUserAdd => auth::user_add(reactor, call, request),
        Rpc::AuthUserChangePassword => auth::change_password(reactor, call, request),
        Rpc::AuthRoleGrantPermission => auth::grant::start(reactor, call, request),
        rpc if auth::is_auth_rpc(rpc) => auth::propose(reactor, call, request),
        Rpc::Lock => lock::lock(reactor, call, request),
        Rpc::LockUnlock => lock::unlock(reactor, call, request),
        Rpc::ElectionCampaign => election::campaign(reactor, call, request),
        Rpc::ElectionProclaim => election::proclaim(reactor, call, request),
        Rpc::ElectionLeader => election::leader(reactor, call, request),
        Rpc::ElectionObserve => election::observe(reactor, call, request),
        Rpc::ElectionResign => election::resign(reactor, call, request),
        Rpc::HealthCheck => health::check(reactor, request),
        Rpc::HealthWatch => health::watch(reactor, request),
        Rpc::HealthList => health::list(reactor, request),
        #[cfg(feature = "interop")]
        Rpc::TestServiceEmptyCall => interop::empty_call(reactor, request),
        #[cfg(feature = "interop")]
        Rpc::TestServiceUnaryCall => interop::unary_call(reactor, request),
        #[cfg(feature = "interop")]
        Rpc::TestServiceStreamingOutputCall => {
            interop::streaming_output_call(reactor, call, request)
        }
        rpc => Err(unimplemented(rpc)),
    }
}

/// Continues an RPC whose linearizable read may be served.
pub(crate) fn read_ready(
    reactor: &mut ReactorState,
    waiter: PendingRead,
    arena: &[u8],
) -> Result<Next> {
    let PendingRead { call, op } = waiter;
    let request = |range| arena.get(range).unwrap_or_default();
    match op {
        ReadOp::Range(range) => kv::serve_range(reactor, &call, request(range)),
        ReadOp::RangeStream(range) => range_stream::serve(reactor, &call, request(range)),
        ReadOp::Txn(request) => txn::serve_read_only(reactor, &call, &request),
        ReadOp::MemberList => {
            access::check(reactor, &call)?;
            cluster::serve_member_list(reactor)
        }
        ReadOp::MemberChange(change, attachment) => {
            cluster::propose_if_safe(reactor, &call, *change, attachment)
        }
        ReadOp::Prepare(draft, attachment) => {
            submit::prepare_now(reactor, &call, draft, attachment)
        }
        ReadOp::Downgrade(action) => downgrade::serve(reactor, &call, action),
        ReadOp::LeaseRenew { id, position } => {
            keep_alive::recheck_permission(reactor, &call, id, position)
        }
        ReadOp::LeaseTimeToLive(response) => lease::respond_if_permitted(reactor, &call, &response),
        ReadOp::Authenticate(attempt) => auth::check_password(reactor, &call, attempt),
        ReadOp::Retry(range) | ReadOp::Rescue(range) => {
            let request = request(range);
            access::check(reactor, &call)?;
            match call.rpc {
                Rpc::AuthRoleGrantPermission if !is_step(call.key) => {
                    auth::grant::propose(reactor, &call, request)
                }
                _ => handle(reactor, &call, request),
            }
        }
        ReadOp::Watch(_) => Ok(Next::CaughtUp),
    }
}

/// Computes a response of at least `bytes` again, once its connection and the memory budget have
/// capacity. Only this second attempt is recorded.
#[cold]
pub(crate) fn defer_large_response(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: Bytes,
    bytes: usize,
) -> Result<Next> {
    let mut next = match call.rpc {
        Rpc::KvRange => kv::serve_on_worker(reactor, call, request),
        Rpc::KvTxn if call.measurement == Measurement::NotBegun => {
            txn::serve_on_worker(reactor, call, decode(&request)?)
        }
        _ => handle(reactor, call, &request)?,
    };
    if let Next::Job(_, job) = &mut next {
        job.min_response_bytes = Some(bytes);
    }
    Ok(next)
}

/// The status for a method that is in the tables of `api` but has no handler.
fn unimplemented(rpc: Rpc) -> Status {
    Status::new(Code::Unimplemented, format!("method {} not implemented", rpc.method().name))
}

/// Rejects a request if this member is a learner, and not a standby. Learners serve only a few
/// kinds of requests.
pub(crate) fn reject_learner(reactor: &ReactorState) -> Result<()> {
    if reactor.link.state.is_regular_learner() {
        return Err(Error::NotSupportedForLearner.into());
    }
    Ok(())
}

/// Decodes a request into its generated type. Methods that are called very often use faster types
/// instead.
fn decode<M: prost::Message + Default>(request: &[u8]) -> Result<M> {
    M::decode(request).map_err(|_| transport::error_unmarshalling_request())
}

/// Decodes a request that a learner rejects.
fn decode_for_voter<M: prost::Message + Default>(
    reactor: &ReactorState,
    request: &[u8],
) -> Result<M> {
    let request = decode(request)?;
    reject_learner(reactor)?;
    Ok(request)
}

/// Writes `message` into the reactor's frame as the response.
fn write_response(reactor: &mut ReactorState, message: &impl prost::Message) -> Result<Next> {
    reactor.frame.set_message(message).map_err(unary_too_large)?;
    Ok(Next::Respond)
}

/// The status for a unary response that is too large for gRPC.
pub(crate) fn unary_too_large(error: TooLarge) -> Status {
    transport::sending_message_larger_than_max(
        error.len as u64,
        api::frame::MESSAGE_BYTES_MAX as u64,
    )
}

/// The direction of a stream message, from the server's point of view.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Direction {
    Receive,
    Send,
}

/// Counts and logs that a message of a stream could not be read or sent. Not for streams that the
/// client has cancelled.
pub(crate) fn stream_failed(
    reactor: &ReactorState,
    rpc: Rpc,
    direction: Direction,
    error: &Status,
) {
    let (api_label, log_name) = match rpc {
        Rpc::Watch => ("watch", "watch"),
        Rpc::LeaseKeepAlive => ("lease-keepalive", "lease keepalive"),
        _ => return,
    };
    let error = error.message.as_ref();
    let label = match direction {
        Direction::Receive => {
            tracing::warn!(error, "failed to receive {log_name} request from gRPC stream");
            "receive"
        }
        Direction::Send => {
            tracing::warn!(error, "failed to send {log_name} response to gRPC stream");
            "send"
        }
    };
    let failures = &reactor.link.metrics.network_server_stream_failures_total;
    failures.with_label_values(&[label, api_label]).inc();
}

/// The status for an error of the store.
fn store_error(error: &mvcc::Error) -> Status {
    match error {
        mvcc::Error::Compacted => Error::Compacted.into(),
        mvcc::Error::Future => Error::FutureRev.into(),
        mvcc::Error::Retired => Status::new(Code::Unavailable, error.to_string()),
        mvcc::Error::Backend(_) | mvcc::Error::Corrupted { .. } => {
            tracing::error!(%error, "failed to read the backend");
            corruption_status()
        }
    }
}

/// The status of a read that encountered corruption. Its code makes clients try another member.
// DIFF(etcd): etcd cannot detect this, and responds with the corrupted bytes.
pub(crate) fn corruption_status() -> Status {
    Status::new(
        Code::Unavailable,
        "etcdserver: this member's database is damaged; use another member",
    )
}
