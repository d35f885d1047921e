//! The `peers` thread: starts the transport and the peer tasks, and forwards the transport's
//! events. Consensus also runs here if the member has peers.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use apply::Applier;
use bytes::Bytes;
use platform::Disk;
use replica::Event;
use rpc::{AccessLog, AskLeader, Redundancy};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use transport::{Caller, Donor, MinThroughput, Owner, Request, Tls, Transport};
use wal::snap::Snapshotter;

use crate::LaunchError;
use crate::config::version_hold::VersionHold;
use crate::heal::donor::RunningMember;
use crate::monitors::defrag_slots::DefragCoordinator;
use crate::monitors::{cluster_version, corruption, peer_releases, redundancy, space_refusals};
use crate::peers::promotion::OwnPromotions;
use crate::peers::requests::PeerRequests;
use crate::peers::{Peers, ask_leader, members};
use crate::ports::connection_limit::Descriptors;
use crate::shared::Shared;
use crate::shared::heal_record::HealRecord;
use crate::shared::notices::Notices;
use crate::shared::queues::leader_questions_max;
use crate::standby::{Role, SharedLookout};

/// What this member advertises to its peers.
pub(crate) struct Presence {
    pub(crate) hold: VersionHold,
    /// Set with `--standby`.
    pub(crate) standby: Option<Arc<Role>>,
    pub(crate) lookout: Arc<SharedLookout>,
}

/// Starts the thread. `named` has the members that the flags or the running cluster name, with
/// their URLs.
pub(crate) fn start<D: Disk>(
    shared: &Shared<'_>,
    tls: &Tls,
    applier: &Applier,
    snapshotter: Snapshotter<D>,
    named: &[(u64, Vec<String>)],
    access_log: Option<Arc<AccessLog>>,
    Presence { hold, standby, lookout }: Presence,
) -> Result<Peers, LaunchError> {
    let requests = Arc::new(PeerRequests::new(shared, applier.reader(), tls.clone(), access_log));
    let version = hold.version_for_peers(applier.cluster().version());
    let transport = start_transport(
        shared,
        tls,
        snapshotter,
        Arc::clone(&requests),
        version,
        standby,
        Arc::clone(&lookout),
    )?;
    members::replace(&transport, applier.cluster());
    members::add(&transport, named);
    if applier.cluster().is_removed(shared.state.member_id) {
        shared.notices.report_removed();
    }
    let intervals = corruption::Intervals::new(shared.config);
    transport.handle().spawn(cluster_version::run(Arc::clone(&requests), hold));
    let metrics = Arc::clone(&shared.metrics);
    transport.handle().spawn(peer_releases::run(Arc::clone(&requests), metrics));
    let check_time = shared.config.downgrade_check_time;
    transport.handle().spawn(cluster_version::end_downgrades(Arc::clone(&requests), check_time));
    let metrics = Arc::clone(&shared.metrics);
    transport.handle().spawn(corruption::run(Arc::clone(&requests), intervals, metrics));
    let redundancy =
        redundancy::run(Arc::clone(&requests), Arc::downgrade(&transport), shared.extra.standby());
    let disks = shared.defrag_state.subscribe();
    transport.handle().spawn(space_refusals::run(Arc::clone(&requests), disks));
    transport.handle().spawn(redundancy);
    lookout.start(Arc::clone(&requests), Arc::clone(&shared.metrics), transport.handle());
    Ok(Peers { transport, requests })
}

/// Starts the task that forwards requests to the leader, and returns its queue.
pub(crate) fn start_forwarder(
    shared: &Shared<'_>,
    peers: &Peers,
    descriptors: Arc<Descriptors>,
) -> mpsc::Sender<AskLeader> {
    let (leader, questions) = mpsc::channel(leader_questions_max(shared.resources));
    let requests = Arc::clone(&peers.requests);
    let promotions = OwnPromotions::new(shared, Arc::clone(&requests));
    let inboxes = Arc::clone(&shared.inboxes);
    let forwarding = ask_leader::run(questions, requests, promotions, inboxes, descriptors);
    peers.transport.handle().spawn(forwarding);
    leader
}

fn start_transport<D: Disk>(
    shared: &Shared<'_>,
    tls: &Tls,
    snapshotter: Snapshotter<D>,
    requests: Arc<PeerRequests>,
    version: cluster::Version,
    standby: Option<Arc<Role>>,
    lookout: Arc<SharedLookout>,
) -> Result<Arc<Transport>, LaunchError> {
    let metrics = transport::Metrics::new().map_err(LaunchError::resources)?;
    shared.metrics.show(metrics.collectors());
    let config = transport::Config {
        id: shared.state.member_id,
        cluster_id: shared.state.cluster_id,
        urls: shared.config.advertise_peer_urls.iter().map(ToString::to_string).collect(),
        version: version.to_string(),
        dial_timeout: shared.config.timeouts().dial(),
        read_timeout: shared.config.raft_read_timeout,
        write_timeout: shared.config.raft_write_timeout,
        pace: MinThroughput::default(),
        tls: Some(tls.clone()),
    };
    let consensus = shared.consensus.clone();
    let notices = shared.notices.clone();
    let slots = DefragCoordinator::new(shared, &requests);
    let owner = Arc::new(EventReceiver {
        requests,
        consensus,
        notices,
        slots: Arc::clone(&slots),
        self_heal: shared.self_heal.clone(),
        max_learners: shared.config.max_learners,
        standby,
        lookout,
    });
    let transport =
        Transport::start(config, owner, snapshotter, metrics).map_err(LaunchError::resources)?;
    transport.handle().spawn(slots.run());
    Ok(Arc::new(transport))
}

/// Takes the events and requests of the transport.
struct EventReceiver {
    requests: Arc<PeerRequests>,
    consensus: mpsc::Sender<Event>,
    notices: Notices,
    slots: Arc<DefragCoordinator>,
    self_heal: Option<Arc<HealRecord>>,
    max_learners: usize,
    standby: Option<Arc<Role>>,
    lookout: Arc<SharedLookout>,
}

impl EventReceiver {
    /// The record of self-healing, unless that is off or a dry run.
    fn healing(&self) -> Option<&HealRecord> {
        self.self_heal.as_deref().filter(|record| !record.is_dry_run)
    }
}

impl Owner for EventReceiver {
    fn event(&self, event: transport::Event) -> Option<transport::Event> {
        let event = match event {
            transport::Event::Message(message) => {
                if let Some(role) = &self.standby
                    && !role.takes(&message, &self.requests.state)
                {
                    return None;
                }
                Event::Peer(message)
            }
            transport::Event::Unreachable(id) => Event::Unreachable(id),
            transport::Event::Snapshot { to, status } => Event::SnapshotSent { to, status },
            transport::Event::Gone(id) => Event::Gone(id),
            transport::Event::Removed => {
                match self.healing() {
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

    fn history(&self) -> Option<oneshot::Receiver<String>> {
        let record = self.self_heal.clone()?;
        let requests = Arc::clone(&self.requests);
        let (reply, page) = oneshot::channel();
        tokio::spawn(async move {
            if let Some(testimony) = requests.self_heal_report(&record).await {
                // The other member may have given up.
                let _ = reply.send(testimony.to_json());
            }
        });
        Some(page)
    }

    fn introduction(&self) -> Bytes {
        self.healing().map(|record| record.history.lock().introduction()).unwrap_or_default()
    }

    fn admits(&self, from: u64, introduction: &[u8]) -> bool {
        let refusing = self.healing().filter(|record| !record.history.lock().admits(introduction));
        refusing.inspect(|record| record.refused.store(from, Ordering::Relaxed)).is_none()
    }

    fn expect_snapshot(&self, introduction: &[u8]) {
        if let Some(record) = self.healing() {
            record.history.lock().expect_snapshot(introduction);
        }
    }

    fn snapshot_found_no_room(&self) {
        if let Some(role) = &self.standby {
            role.lacks_space_for_snapshot.store(true, Ordering::Relaxed);
        }
    }

    fn donor(&self) -> Option<Arc<dyn Donor>> {
        self.healing()?;
        Some(Arc::new(RunningMember(Arc::clone(&self.requests))))
    }

    fn defrag_turn(&self) -> Option<String> {
        self.slots.page()
    }

    fn max_learners(&self) -> Option<usize> {
        Some(self.max_learners)
    }

    fn standby(&self) -> Option<String> {
        self.standby.as_ref()?.contact().to_header()
    }

    fn successor(&self) -> Option<u64> {
        self.lookout.lock().successor_id()
    }

    fn awaits_redundancy(&self) -> bool {
        *self.requests.state.redundancy().borrow() == Redundancy::Awaited
    }

    fn request(&self, request: Request) {
        self.request_from(request, Caller::default());
    }

    fn request_from(&self, request: Request, caller: Caller) {
        // The transport calls this on its own runtime.
        tokio::spawn(Arc::clone(&self.requests).answer(request, caller));
    }
}
