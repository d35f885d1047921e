//! The requests that a standby refuses while it is a learner.

use std::sync::atomic::Ordering;

use api::{Code, Error, Status};

use super::Result;
use crate::core_state::CoreState;

/// Refuses a serializable read if the standby may be too far behind. The code makes clients try another endpoint.
#[inline]
pub(super) fn refuse_stale(core: &CoreState) -> Result<()> {
    let Some(standby) = core.link.state.standby() else { return Ok(()) };
    if !is_learner(core) || standby.lag().is_within_bound(standby.now()) {
        return Ok(());
    }
    let text = "etcdserver: this standby may be further behind than --standby-max-staleness; use another member";
    Err(Status::new(Code::Unavailable, text))
}

/// Refuses a request as etcd's learners do, which makes clients try another endpoint.
pub(super) fn refuse_any_learner(core: &CoreState) -> Result<()> {
    if is_learner(core) { Err(Error::NotSupportedForLearner.into()) } else { Ok(()) }
}

fn is_learner(core: &CoreState) -> bool {
    core.link.state.is_learner.load(Ordering::Relaxed)
}
