//! How handlers ask other threads. Each function makes the call wait for the answer.

use std::ops::Range;

use api::Error;
use api::internal::OpRef;
use apply::precautions::{self, Draft};

use super::{Next, Result};
use crate::LeaderRequest;
use crate::call::CallInfo;
use crate::core_state::{Attachment, CoreState, PendingCommand, ReadOp};

/// Proposes a change to consensus. The outcome arrives as a reply.
#[inline]
pub(super) fn propose(core: &mut CoreState, call: &CallInfo, op: OpRef<'_>) -> Result<Next> {
    propose_with(core, call, op, Attachment::None)
}

/// As [`propose`], and keeps `attachment` until the reply.
pub(super) fn propose_with(
    core: &mut CoreState,
    call: &CallInfo,
    op: OpRef<'_>,
    attachment: Attachment,
) -> Result<Next> {
    if core.has_alarm && precautions::is_due_under_alarm(op, core.link.state.cluster().version()) {
        return Ok(prepare(core, call, op, attachment));
    }
    let user = match attachment {
        // The entry of a login names no user, because the client has no token yet.
        Attachment::Login(_) => auth::Identity::default(),
        _ => core.users.proposer(call.credentials)?,
    };
    propose_as(core, call, &user, op, attachment)
}

/// As [`propose_with`], for a change that needs [`precautions`] first.
#[cold]
pub(super) fn prepare(
    core: &mut CoreState,
    call: &CallInfo,
    op: OpRef<'_>,
    attachment: Attachment,
) -> Next {
    read(core, call, ReadOp::Prepare(Box::new(Draft::new(op)), attachment))
}

/// Sends a change to the apply thread for its precautions, once the state is fresh enough.
pub(super) fn prepare_now(
    core: &mut CoreState,
    call: &CallInfo,
    mut draft: Box<Draft>,
    attachment: Attachment,
) -> Result<Next> {
    draft.user = core.users.proposer(call.credentials)?;
    let waiter = PendingCommand { attachment, ..PendingCommand::of(call) };
    core.pending.commands.add(waiter, apply::Command::Prepare(draft))?;
    Ok(Next::Wait)
}

/// Proposes a change that has been prepared.
pub(crate) fn on_prepared(
    core: &mut CoreState,
    call: &CallInfo,
    prepared: std::result::Result<Box<Draft>, Error>,
    attachment: Attachment,
) -> Result<Next> {
    let draft = prepared?;
    propose_as(core, call, &draft.user, draft.op(), attachment)
}

#[inline]
fn propose_as(
    core: &mut CoreState,
    call: &CallInfo,
    user: &auth::Identity,
    op: OpRef<'_>,
    attachment: Attachment,
) -> Result<Next> {
    if core.observer.is_behind() {
        return Err(Error::TooManyRequests.into());
    }
    let id = core.pending.proposals.add(call, user, op, attachment, &core.link, core.now)?;
    core.observer.on_proposed(call, id, &mut core.users);
    Ok(Next::Wait)
}

/// Proposes a change of the members. The outcome arrives as a reply.
pub(super) fn propose_conf_change(
    core: &mut CoreState,
    call: &CallInfo,
    change: raft::ConfChange,
    attachment: Attachment,
) -> Result<Next> {
    core.pending.proposals.add_conf_change(call, change, attachment)?;
    core.observer.on_change_requested(call, &mut core.users);
    Ok(Next::Wait)
}

/// Performs `op` once this member has applied everything that is committed now.
pub(super) fn read(core: &mut CoreState, call: &CallInfo, op: ReadOp) -> Next {
    core.pending.reads.add(call, op);
    Next::Wait
}

/// As [`read`], with a copy of `request` that is kept until then.
pub(super) fn read_request(
    core: &mut CoreState,
    call: &CallInfo,
    request: &[u8],
    op: impl FnOnce(Range<usize>) -> ReadOp,
) -> Next {
    let part = core.pending.reads.copy_request(request);
    core.observer.on_read_batched(call, core.pending.reads.batch_id(), part.clone());
    read(core, call, op(part))
}

/// Sends a command to the apply thread, which owns the state.
pub(super) fn command(
    core: &mut CoreState,
    call: &CallInfo,
    command: apply::Command,
) -> Result<Next> {
    core.pending.commands.add(PendingCommand::of(call), command)?;
    Ok(Next::Wait)
}

/// Sends a question to the leader.
pub(super) fn leader(
    core: &mut CoreState,
    waiter: PendingCommand,
    request: LeaderRequest,
) -> Result<Next> {
    let call = waiter.call;
    let is_promotion = matches!(request, LeaderRequest::Promote(_));
    let token = if is_promotion { core.users.token(call.credentials) } else { None };
    core.pending.commands.ask_leader(waiter, request, token, &core.link, core.now)?;
    if is_promotion {
        core.observer.on_change_requested(&call, &mut core.users);
    }
    Ok(Next::Wait)
}
