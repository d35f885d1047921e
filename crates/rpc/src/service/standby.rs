//! The requests that a standby refuses while it is a learner.

use std::sync::atomic::Ordering;

use api::{Code, Error, Status};

use super::Result;
use crate::reactor_state::ReactorState;

/// Refuses a serializable read if the standby may be too far behind. The code makes clients try another endpoint.
#[inline]
pub(super) fn refuse_stale(reactor: &ReactorState) -> Result<()> {
    let Some(standby) = reactor.link.state.standby() else { return Ok(()) };
    if !is_learner(reactor) || standby.lag().is_within_bound(standby.now()) {
        return Ok(());
    }
    let text = "etcdserver: this standby may be further behind than --standby-max-staleness; use another member";
    Err(Status::new(Code::Unavailable, text))
}

/// Refuses a request as etcd's learners do, which makes clients try another endpoint.
pub(super) fn refuse_any_learner(reactor: &ReactorState) -> Result<()> {
    if is_learner(reactor) { Err(Error::NotSupportedForLearner.into()) } else { Ok(()) }
}

fn is_learner(reactor: &ReactorState) -> bool {
    reactor.link.state.is_learner.load(Ordering::Relaxed)
}
