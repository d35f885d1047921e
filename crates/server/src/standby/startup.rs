//! Decides when a member with `--standby` has started. Its ports are open before that, so that a
//! failover can reach it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rpc::StandbyCall;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::{StandbyContext, calls};
use crate::peers::requests::PeerRequests;
use crate::shared::readiness::{Condition, Readiness};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Enables `/standby` once the member has all its data, and admits clients once it has started.
/// `commit_index` is the one in the WAL.
pub(super) async fn run(
    commit_index: u64,
    readiness: Arc<Readiness>,
    context: Arc<StandbyContext>,
    requests: Arc<PeerRequests>,
    mut call_queue: mpsc::Receiver<StandbyCall>,
) {
    let state = &requests.state;
    // An earlier report would make the member appear further behind than it is.
    while state.applied.load(Ordering::Relaxed) < commit_index {
        sleep(POLL_INTERVAL).await;
    }
    // A member that is not in its own list has nothing to report. The endpoint tells the caller to
    // retry.
    while state.cluster().member(state.member_id).is_none() {
        while call_queue.try_recv().is_ok() {}
        sleep(POLL_INTERVAL).await;
    }
    tokio::spawn(calls::serve(Arc::clone(&context), Arc::clone(&requests), call_queue));
    while !(readiness.is_next(Condition::Standby) && context.failover_detector.lock().has_looked())
    {
        sleep(POLL_INTERVAL).await;
    }
    context.standby.set_started();
    readiness.meet(Condition::Standby);
}
