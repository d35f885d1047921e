//! Decides when a member with `--standby` has started. Its ports are open before that, so that a
//! failover can reach it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, Sender, TryRecvError};
use std::time::Duration;

use rpc::StandbyCall;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::{StandbyContext, calls};
use crate::peers::requests::PeerRequests;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What startup waits for, and where its completion is reported.
pub(crate) struct Startup {
    /// The commit index stored in the WAL.
    pub(crate) commit_index: u64,
    /// Receives the notification that the cluster knows the member, and that self-healing lets it
    /// serve.
    pub(crate) published: Receiver<bool>,
    pub(crate) ready: Sender<bool>,
}

/// Enables `/standby` once the member has all its data, and admits clients once it has started.
pub(super) async fn run(
    Startup { commit_index, published, ready }: Startup,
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
    loop {
        let has_checked_for_failover = context.failover_detector.lock().has_looked();
        if has_checked_for_failover {
            match published.try_recv() {
                Ok(true) => break,
                // The member is stopping.
                Ok(false) | Err(TryRecvError::Disconnected) => return,
                Err(TryRecvError::Empty) => {}
            }
        }
        sleep(POLL_INTERVAL).await;
    }
    context.standby.set_started();
    // The receiver is gone if startup was aborted.
    let _ = ready.send(true);
}
