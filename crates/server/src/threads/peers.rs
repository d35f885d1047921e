//! The `peers` thread: starts the transport and the peer tasks, and forwards the transport's
//! events. Consensus also runs here if the member has peers.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use api::http::PeerEndpoint;
use apply::Applier;
use bytes::Bytes;
use datadir::DataDir;
use datadir::origin::Origin;
use platform::{Disk, OsDisk};
use replica::Event;
use rpc::{AccessLog, ForwardedRequest, Redundancy};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use transport::{
    AWAITS_REDUNDANCY_HEADER, DATA_HEADER, Donor, MAX_LEARNERS_HEADER, MinThroughput, Owner,
    Request, STANDBY_HEADER, SUCCESSOR_HEADER, Tls, Transport,
};
use wal::snap::Snapshotter;

use crate::LaunchError;
use crate::config::version_pin::VersionPin;
use crate::heal::donor::RunningMember;
use crate::monitors::defrag_slots::DefragCoordinator;
use crate::monitors::{backup_marker, cluster_version, nospace_cause, peer_releases, redundancy};
use crate::peers::emptied::EmptiedPeers;
use crate::peers::origin_check::OriginCheck;
use crate::peers::requests::PeerRequests;
use crate::peers::{Peers, forwarder, members};
use crate::ports::connection_limit::FdBudget;
use crate::shared::Shared;
use crate::shared::audit_link::AuditLink;
use crate::shared::heal_record::HealRecord;
use crate::shared::notices::Notices;
use crate::shared::queues::forwarded_requests_max;
use crate::standby::{SharedDetector, StandbyContext};

/// What this member advertises to its peers.
pub(crate) struct PeerIdentity {
    pub(crate) version_pin: VersionPin,
    /// Set with `--standby`.
    pub(crate) standby: Option<Arc<StandbyContext>>,
    pub(crate) failover_detector: Arc<SharedDetector>,
    pub(crate) origin: Option<Origin>,
}

/// Starts the thread. `known_peers` has the members that the flags or the running cluster name,
/// with their URLs.
pub(crate) fn start<D: Disk>(
    shared: &Shared<'_>,
    tls: &Tls,
    applier: &Applier,
    snapshotter: Snapshotter<D>,
    known_peers: &[(u64, Vec<String>)],
    access_log: Option<Arc<AccessLog>>,
    (identity, audit): (PeerIdentity, AuditLink),
) -> Result<Peers, LaunchError> {
    let version_pin = identity.version_pin;
    let failover_detector = Arc::clone(&identity.failover_detector);
    let requests =
        Arc::new(PeerRequests::new(shared, applier.reader(), tls.clone(), access_log, audit));
    let version = version_pin.version_for_peers(applier.cluster().version());
    let transport =
        start_transport(shared, tls, snapshotter, Arc::clone(&requests), version, identity)?;
    members::replace(&transport, applier.cluster());
    members::add(&transport, known_peers);
    if applier.cluster().is_removed(shared.state.member_id) {
        shared.notices.report_removed();
    }
    transport.handle().spawn(cluster_version::run(Arc::clone(&requests), version_pin));
    let metrics = Arc::clone(&shared.metrics);
    transport.handle().spawn(peer_releases::run(Arc::clone(&requests), metrics));
    let check_time = shared.config.downgrade_check_time;
    transport.handle().spawn(cluster_version::end_downgrades(Arc::clone(&requests), check_time));
    let redundancy = redundancy::run(
        Arc::clone(&requests),
        Arc::downgrade(&transport),
        shared.config.extra.standby(),
    );
    let defrag_state = shared.defrag_state.subscribe();
    transport.handle().spawn(nospace_cause::run(Arc::clone(&requests), defrag_state));
    transport.handle().spawn(redundancy);
    transport.handle().spawn(backup_marker::run(Arc::clone(&shared.state), shared.config.files()));
    failover_detector.start(Arc::clone(&requests), Arc::clone(&shared.metrics), transport.handle());
    Ok(Peers { transport, requests })
}

/// Starts the task that forwards requests to the leader, and returns its queue.
pub(crate) fn start_forwarder(
    shared: &Shared<'_>,
    peers: &Peers,
    descriptors: Arc<FdBudget>,
) -> mpsc::Sender<ForwardedRequest> {
    let (sender, receiver) = mpsc::channel(forwarded_requests_max(shared.resources));
    let requests = Arc::clone(&peers.requests);
    let inboxes = Arc::clone(&shared.inboxes);
    let task = forwarder::run(receiver, requests, inboxes, descriptors);
    peers.transport.handle().spawn(task);
    sender
}

fn start_transport<D: Disk>(
    shared: &Shared<'_>,
    tls: &Tls,
    snapshotter: Snapshotter<D>,
    requests: Arc<PeerRequests>,
    version: cluster::Version,
    PeerIdentity { standby, failover_detector, origin, .. }: PeerIdentity,
) -> Result<Arc<Transport>, LaunchError> {
    let metrics = transport::Metrics::new().map_err(LaunchError::resources)?;
    shared.metrics.show(metrics.collectors());
    let config = transport::Config {
        id: shared.state.member_id,
        cluster_id: shared.state.cluster_id,
        urls: shared.config.peer_urls(),
        version: version.to_string(),
        dial_timeout: shared.config.timeouts().dial(),
        read_timeout: shared.config.raft_read_timeout,
        write_timeout: shared.config.raft_write_timeout,
        pace: MinThroughput::default(),
        tls: Some(tls.clone()),
    };
    let consensus = shared.consensus.clone();
    let notices = shared.notices.clone();
    let defrag_coordinator = DefragCoordinator::new(shared, &requests);
    let event_receiver = Arc::new(EventReceiver {
        requests,
        consensus,
        notices,
        defrag_coordinator: Arc::clone(&defrag_coordinator),
        self_heal: shared.self_heal.clone(),
        max_learners: shared.config.max_learners,
        standby,
        failover_detector,
        origin_check: OriginCheck::new(origin),
        restore_report: datadir::restore::report_of_running(
            &shared.config.files(),
            config.cluster_id,
        ),
        files: shared.config.files(),
        emptied_peers: EmptiedPeers::new(Arc::clone(&shared.state), &shared.metrics),
    });
    let transport = Transport::start(config, event_receiver, snapshotter, metrics)
        .map_err(LaunchError::resources)?;
    transport.handle().spawn(defrag_coordinator.run());
    Ok(Arc::new(transport))
}

/// Takes the events and requests of the transport.
struct EventReceiver {
    requests: Arc<PeerRequests>,
    consensus: mpsc::Sender<Event>,
    notices: Notices,
    defrag_coordinator: Arc<DefragCoordinator>,
    self_heal: Option<Arc<HealRecord>>,
    max_learners: usize,
    standby: Option<Arc<StandbyContext>>,
    failover_detector: Arc<SharedDetector>,
    origin_check: OriginCheck,
    restore_report: Option<Vec<u8>>,
    files: DataDir<OsDisk>,
    emptied_peers: Arc<EmptiedPeers>,
}

impl EventReceiver {
    /// The record of self-healing, unless that is off or a dry run.
    fn active_heal_record(&self) -> Option<&HealRecord> {
        self.self_heal.as_deref().filter(|record| !record.is_dry_run)
    }
}

impl Owner for EventReceiver {
    fn event(&self, event: transport::Event) -> Option<transport::Event> {
        let event = match event {
            transport::Event::Message(message) => {
                if let Some(standby_context) = &self.standby
                    && !standby_context.accepts_message(&message, &self.requests.state)
                {
                    return None;
                }
                Event::Peer(message)
            }
            transport::Event::Unreachable(id) => Event::Unreachable(id),
            transport::Event::Snapshot { to, status } => Event::SnapshotSent { to, status },
            transport::Event::Gone(id) => Event::Gone(id),
            transport::Event::Removed => {
                match self.active_heal_record() {
                    Some(record) => record.removed.notify_one(),
                    None => self.notices.report_removed(),
                }
                return None;
            }
        };
        match self.consensus.try_send(event) {
            Err(TrySendError::Full(Event::Peer(message))) => {
                Some(transport::Event::Message(message))
            }
            Err(TrySendError::Full(Event::Unreachable(id))) => {
                Some(transport::Event::Unreachable(id))
            }
            Err(TrySendError::Full(Event::SnapshotSent { to, status })) => {
                Some(transport::Event::Snapshot { to, status })
            }
            Err(TrySendError::Full(Event::Gone(id))) => Some(transport::Event::Gone(id)),
            // The event was taken, or the member is stopping.
            _ => None,
        }
    }

    fn users_changed_at(&self) -> Option<u64> {
        self.requests.state.users_changed_at()
    }

    fn pauses_appends(&self, from: u64) -> bool {
        let consensus = self.consensus.clone();
        // This event must not be dropped if the queue is full. The transport calls this on its own
        // runtime.
        tokio::spawn(async move { drop(consensus.send(Event::AppendsPaused(from)).await) });
        true
    }

    fn page(&self, endpoint: PeerEndpoint) -> Option<oneshot::Receiver<String>> {
        // The other member may have given up before the reply is sent.
        let (reply, receiver) = oneshot::channel();
        if endpoint == PeerEndpoint::DefragSlot {
            let _ = reply.send(self.defrag_coordinator.report_body()?);
            return Some(receiver);
        }
        let record = self.self_heal.clone()?;
        let requests = Arc::clone(&self.requests);
        tokio::spawn(async move {
            if let Some(report) = requests.self_heal_report(&record).await {
                let _ = reply.send(report.to_json());
            }
        });
        Some(receiver)
    }

    fn headers(&self, endpoint: PeerEndpoint) -> Vec<(&'static str, String)> {
        if endpoint == PeerEndpoint::Members {
            let successor = self.failover_detector.lock().successor_id();
            return Vec::from_iter(successor.map(|id| (SUCCESSOR_HEADER, cluster::hex(id))));
        }
        let awaits_redundancy = *self.requests.state.redundancy().borrow() == Redundancy::Awaited;
        let standing = self.requests.audit.summary.read().standing;
        let headers = [
            (MAX_LEARNERS_HEADER, Some(self.max_learners.to_string())),
            (STANDBY_HEADER, self.standby.as_ref().and_then(|it| it.contact().to_header())),
            (DATA_HEADER, standing.to_header().map(str::to_owned)),
            (AWAITS_REDUNDANCY_HEADER, awaits_redundancy.then(|| true.to_string())),
        ];
        headers.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
    }

    fn introduction(&self) -> Bytes {
        let history = self.active_heal_record().map(|record| record.history.lock().introduction());
        self.origin_check.introduction(history)
    }

    fn admits(&self, from: u64, introduction: &[u8]) -> bool {
        let local_id = self.requests.state.member_id;
        let mut is_admitted = self.origin_check.admits(local_id, from, introduction);
        if let Some(record) = self.active_heal_record()
            && !record.history.lock().admits(introduction)
        {
            record.rejected_peer.store(from, Ordering::Relaxed);
            is_admitted = false;
        }
        if !is_admitted {
            self.met_other_cluster();
        }
        is_admitted
    }

    fn met_other_cluster(&self) {
        self.requests.state.set_met_other_cluster();
    }

    fn called(&self, peer: u64, urls: Vec<String>) {
        // If the queue is full, the peer's next connection or message has the same effect.
        let _ = self.consensus.try_send(Event::Called { peer, urls });
    }

    fn member_lost_data(&self, id: u64) {
        // The transport calls this on its own runtime.
        tokio::spawn(Arc::clone(&self.emptied_peers).report(id));
    }

    fn expect_snapshot(&self, introduction: &[u8]) {
        if let Some(record) = self.active_heal_record() {
            record.history.lock().expect_snapshot(introduction);
        }
    }

    fn has_database(&self) -> bool {
        true
    }

    fn check_snapshot(
        &self,
        message: raft::Message,
        database: &Path,
        introduction: &[u8],
    ) -> Result<raft::Message, Box<dyn Error + Send + Sync>> {
        let message = datadir::received::check(&self.files, database, message)?;
        let index = message.snapshot.as_ref().map_or(0, |snapshot| snapshot.metadata.index);
        self.requests.audit.send_durably(audit::Event::SnapshotReceived(index))?;
        self.origin_check.accept_snapshot(&self.files, introduction)?;
        Ok(message)
    }

    fn snapshot_found_no_room(&self) {
        if let Some(standby_context) = &self.standby {
            standby_context.lacks_space_for_snapshot.store(true, Ordering::Relaxed);
        }
    }

    fn donor(&self) -> Option<Arc<dyn Donor>> {
        self.active_heal_record()?;
        Some(Arc::new(RunningMember(Arc::clone(&self.requests))))
    }

    fn restore_report(&self) -> Option<&[u8]> {
        self.restore_report.as_deref()
    }

    fn request(&self, request: Request) {
        // The transport calls this on its own runtime.
        tokio::spawn(Arc::clone(&self.requests).handle(request));
    }
}
