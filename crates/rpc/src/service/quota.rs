//! Refuses writes for which the backend's quota, or that of a prefix, has no room.

use std::sync::atomic::Ordering;

use api::Error;
use api::etcdserverpb as pb;
use api::internal::OpRef;
use prost::Message as _;

use super::{Next, Result};
use crate::call::CallInfo;
use crate::reactor_state::{NoSpace, ReactorState};

/// Whether the backend has room for so many more bytes.
#[inline]
pub(super) fn has_room(reactor: &ReactorState, cost: u64) -> bool {
    let quota = u64::try_from(reactor.link.limits.quota_bytes).ok().filter(|quota| *quota > 0);
    let size = reactor.link.state.db_size.load(Ordering::Relaxed);
    apply::quota::has_room(quota, u64::try_from(size).unwrap_or(0), cost)
}

/// Raises the alarm that this member has no space left, unless it is raised already, and then fails the call.
#[cold]
pub(super) fn refuse(reactor: &mut ReactorState, call: &CallInfo) -> Result<Next> {
    if !NoSpace::is_alarm_due(&reactor.link.state) {
        return Err(Error::NoSpace.into());
    }
    let request = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Activate.into(),
        member_id: reactor.link.state.member_id,
        alarm: pb::AlarmType::Nospace.into(),
    };
    reactor.pending.proposals.add_silently(OpRef::Alarm(&request.encode_to_vec()));
    reactor.pending.no_space.add(call, None, &reactor.link, reactor.now);
    Ok(Next::Wait)
}

/// Refuses a request that may put these keys and values if the quota of a prefix does not admit one of them. No alarm is raised.
pub(super) fn check_prefixes(
    reactor: &mut ReactorState,
    call: &CallInfo,
    puts: &[(&[u8], &[u8])],
) -> Result<()> {
    let check_write = |key: &[u8]| reactor.users.check_write(call.credentials, key);
    Ok(apply::quota::check_prefixes(&reactor.link.reader, puts, check_write)?)
}
