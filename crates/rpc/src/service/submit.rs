//! How handlers send requests to other threads. Each function makes the RPC wait for the result.

use std::ops::Range;

use api::Error;
use api::internal::{InternalRequestRef, OpRef};
use api::wire::Encode as _;
use apply::compatibility::{self, Draft};

use super::{Next, Result};
use crate::LeaderRequest;
use crate::call::CallInfo;
use crate::reactor_state::{Attachment, PendingCommand, ReactorState, ReadOp};

/// Proposes a change to consensus. The outcome arrives as a reply.
#[inline]
pub(super) fn propose(reactor: &mut ReactorState, call: &CallInfo, op: OpRef<'_>) -> Result<Next> {
    propose_with(reactor, call, op, Attachment::None)
}

/// As [`propose`], and keeps `attachment` until the reply.
pub(super) fn propose_with(
    reactor: &mut ReactorState,
    call: &CallInfo,
    op: OpRef<'_>,
    attachment: Attachment,
) -> Result<Next> {
    let auto_free_enabled = || !reactor.link.limits.extra.auto_free_retention().is_zero();
    if reactor.has_alarm
        && (compatibility::is_due_under_alarm(op, reactor.link.state.cluster().version())
            || (auto_free_enabled() && apply::is_refused_early(op)))
    {
        return prepare(reactor, call, op, attachment);
    }
    let user = match attachment {
        // An `Authenticate` entry has no user, because the client has no token yet.
        Attachment::Auth(_) => auth::Identity::default(),
        _ => reactor.users.proposer(call.credentials)?,
    };
    propose_as(reactor, call, &user, op, attachment)
}

/// As [`propose_with`], for a change that needs compatibility checks ([`compatibility`]) first.
#[cold]
pub(super) fn prepare(
    reactor: &mut ReactorState,
    call: &CallInfo,
    op: OpRef<'_>,
    attachment: Attachment,
) -> Result<Next> {
    let bytes = InternalRequestRef { op: Some(op), ..InternalRequestRef::default() }.encoded_len();
    read_with_reservation(
        reactor,
        call,
        bytes,
        ReadOp::Prepare(Box::new(Draft::new(op)), attachment),
    )
}

/// Sends a change to the apply thread for its compatibility checks, once the state is fresh enough.
pub(super) fn prepare_now(
    reactor: &mut ReactorState,
    call: &CallInfo,
    mut draft: Box<Draft>,
    attachment: Attachment,
) -> Result<Next> {
    draft.user = reactor.users.proposer(call.credentials)?;
    let waiter = PendingCommand { attachment, ..PendingCommand::of(call) };
    send_command(reactor, waiter, apply::Command::Prepare(draft))
}

/// Proposes a change that has been prepared.
pub(crate) fn on_prepared(
    reactor: &mut ReactorState,
    call: &CallInfo,
    prepared: std::result::Result<Box<Draft>, Error>,
    attachment: Attachment,
) -> Result<Next> {
    let draft = prepared?;
    propose_as(reactor, call, &draft.user, draft.op(), attachment)
}

#[inline]
fn propose_as(
    reactor: &mut ReactorState,
    call: &CallInfo,
    user: &auth::Identity,
    op: OpRef<'_>,
    attachment: Attachment,
) -> Result<Next> {
    if reactor.observer.is_access_log_full() {
        return Err(reactor.observer.too_many_requests("the access log is behind").into());
    }
    let added =
        reactor.pending.proposals.add(call, user, op, attachment, &reactor.link, reactor.now);
    let cause = "the writes that wait have reached their limit of memory";
    let id = added.map_err(|error| reactor.observer.log_overload(error, cause))?;
    reactor.observer.on_proposed(call, id, &mut reactor.users);
    Ok(Next::Wait)
}

/// Proposes a membership change. The outcome arrives as a reply.
pub(super) fn propose_conf_change(
    reactor: &mut ReactorState,
    call: &CallInfo,
    change: raft::ConfChange,
    attachment: Attachment,
) -> Result<Next> {
    let added = reactor.pending.proposals.add_conf_change(call, change, attachment);
    added.map_err(|error| {
        reactor.observer.log_overload(error, "too many changes of the members wait")
    })?;
    reactor.observer.on_change_requested(call, &mut reactor.users);
    Ok(Next::Wait)
}

/// Performs `op` once this member has applied everything that is committed now.
pub(super) fn read(reactor: &mut ReactorState, call: &CallInfo, op: ReadOp) -> Next {
    reactor.pending.reads.add(call, op);
    Next::Wait
}

/// As [`read`], for an `op` that holds this many bytes of a request.
pub(super) fn read_with_reservation(
    reactor: &mut ReactorState,
    call: &CallInfo,
    bytes: usize,
    op: ReadOp,
) -> Result<Next> {
    reactor.pending.reads.reserve(bytes, &reactor.link, &mut reactor.observer)?;
    Ok(read(reactor, call, op))
}

/// As [`read`], with a copy of `request` that is kept until then.
pub(super) fn read_request(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
    op: impl FnOnce(Range<usize>) -> ReadOp,
) -> Result<Next> {
    reactor.pending.reads.reserve(request.len(), &reactor.link, &mut reactor.observer)?;
    let range = reactor.pending.reads.copy_request(request);
    reactor.observer.on_read_batched(call, reactor.pending.reads.batch_id(), range.clone());
    Ok(read(reactor, call, op(range)))
}

/// Sends a command to the apply thread, which owns the state.
pub(super) fn apply_command(
    reactor: &mut ReactorState,
    call: &CallInfo,
    command: apply::Command,
) -> Result<Next> {
    send_command(reactor, PendingCommand::of(call), command)
}

fn send_command(
    reactor: &mut ReactorState,
    waiter: PendingCommand,
    command: apply::Command,
) -> Result<Next> {
    let added = reactor.pending.commands.add(waiter, command);
    added.map_err(|error| reactor.observer.log_overload(error, "the queue of apply is full"))?;
    Ok(Next::Wait)
}

/// Whether an RPC that can wait should send a request to the leader now.
pub(super) fn can_forward_to_leader(reactor: &ReactorState, call: &CallInfo) -> bool {
    reactor.pending.commands.has_capacity(
        call,
        &reactor.link,
        reactor.load.other_reactors.reactors + 1,
    )
}

/// Sends a request to the leader.
pub(super) fn forward_to_leader(
    reactor: &mut ReactorState,
    waiter: PendingCommand,
    request: LeaderRequest,
) -> Result<Next> {
    const CAUSE: &str = "the questions for the leader have reached their limit of memory";
    let call = waiter.call;
    if reactor.pending.commands.is_full(
        &call,
        &reactor.link,
        reactor.load.other_reactors.reactors + 1,
    ) {
        return Err(reactor.observer.too_many_requests(CAUSE).into());
    }
    let is_promotion = matches!(request, LeaderRequest::Promote(_));
    let token = if is_promotion { reactor.users.token(call.credentials) } else { None };
    let sent = reactor.pending.commands.forward_to_leader(
        waiter,
        request,
        token,
        &reactor.link,
        reactor.now,
    );
    sent.map_err(|error| reactor.observer.log_overload(error, CAUSE))?;
    if is_promotion {
        reactor.observer.on_change_requested(&call, &mut reactor.users);
    }
    Ok(Next::Wait)
}
