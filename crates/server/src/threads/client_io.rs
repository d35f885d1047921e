//! The client I/O threads, which serve client connections.

use std::sync::Arc;
use std::thread::JoinHandle;

use rpc::{
    AccessLog, Activity, ForwardedRequest, Inbox, Link, Reactor, RequestIds, Tracer, WatchQueue,
};

use crate::LaunchError;
use crate::config::options;
use crate::shared::Shared;
use crate::shared::fatal::fatal;
use crate::shared::spawn::start_thread;

/// Starts one thread for each inbox. `forwarder_queue` takes the requests to the leader.
pub(crate) fn start(
    shared: &Shared<'_>,
    watch_queue: Arc<dyn WatchQueue>,
    forwarder_queue: tokio::sync::mpsc::Sender<ForwardedRequest>,
    (reader, leases): (mvcc::Reader, lease::Reader),
    tracer: Option<Tracer>,
    access_log: Option<Arc<AccessLog>>,
) -> Result<Vec<JoinHandle<()>>, LaunchError> {
    let link = Link {
        consensus: shared.consensus.clone(),
        consensus_task: shared.consensus_task.clone(),
        apply: shared.apply.clone(),
        watch: watch_queue,
        leader: forwarder_queue,
        reader,
        leases,
        state: Arc::clone(&shared.state),
        limits: Arc::new(options::client_limits(shared.config, shared.resources)),
        metrics: Arc::clone(&shared.metrics),
        tracer,
        activity: Arc::new(Activity::new(access_log)),
    };
    let start = |(reactor_id, inbox): (u8, &Arc<Inbox>)| {
        let ids = RequestIds::new(shared.state.member_id, reactor_id);
        let reactor = Reactor::new(link.clone(), ids, Arc::clone(inbox));
        start_thread(&format!("front-door-{reactor_id}"), move || {
            if let Err(err) = reactor.run() {
                fatal("a front-door thread failed", &err);
            }
        })
    };
    (0..).zip(shared.inboxes.iter()).map(start).collect()
}
