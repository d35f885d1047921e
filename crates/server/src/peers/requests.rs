//! Lets peer tasks send requests to the local member's threads.

mod leases;
mod pending;
mod promotion;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::{Duration, Instant};

use api::Error;
use api::etcdserverpb as pb;
use api::etcdserverpb::alarm_request::AlarmAction;
use api::internal::{InternalRequestRef, OpRef};
use api::wire::Encode as _;
use bytes::Bytes;
use cluster::TimeLimits;
use metrics::Metrics;
use parking_lot::Mutex;
use prost::Message as _;
use replica::Event;
use rpc::{AccessLog, PEER_REACTOR, RequestIds, State};
use tokio::sync::Semaphore;
use transport::Tls;

use self::leases::KEY_LISTS_MAX;
use self::pending::PendingRequests;
use crate::shared::Shared;
use crate::shared::audit_link::AuditLink;
use crate::shared::internal_request_durations::InternalRequestDurations;
use crate::shared::queues::{LEASE_REQUESTS_MAX, forwarded_requests_max};

/// Handles this member's internal proposals and incoming peer requests. Each runs as a task on the
/// `peers` thread, and waits here for the member's other threads.
pub(crate) struct PeerRequests {
    pub(crate) state: Arc<State>,
    metrics: Arc<Metrics>,
    pub(super) access_log: Option<Arc<AccessLog>>,
    strict_reconfig_check: bool,
    /// TLS for requests of this member to others.
    pub(crate) tls: Tls,
    /// The proposal timeout.
    pub(crate) timeout: Duration,
    pub(crate) limits: TimeLimits,
    consensus: tokio::sync::mpsc::Sender<Event>,
    apply: SyncSender<apply::Input>,
    reader: Mutex<mvcc::Reader>,
    pending: Mutex<PendingRequests>,
    /// Permits for in-flight lease requests, and for those in the consensus queue.
    in_flight_lease_permits: Semaphore,
    queued_lease_permits: Semaphore,
    key_list_permits: Semaphore,
    /// The members that responded as non-standbys, each with the time at which that connection was
    /// established.
    pub(crate) ordinary_peers: Mutex<BTreeMap<u64, Instant>>,
    pub(crate) audit: AuditLink,
}

impl fmt::Debug for PeerRequests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerRequests").finish_non_exhaustive()
    }
}

impl PeerRequests {
    pub(crate) fn new(
        shared: &Shared<'_>,
        reader: mvcc::Reader,
        tls: Tls,
        access_log: Option<Arc<AccessLog>>,
        audit: AuditLink,
    ) -> Self {
        let timeout = shared.config.request_timeout();
        let ids = RequestIds::new(shared.state.member_id, PEER_REACTOR);
        Self {
            state: Arc::clone(&shared.state),
            metrics: Arc::clone(&shared.metrics),
            access_log,
            strict_reconfig_check: shared.config.strict_reconfig_check,
            tls,
            timeout,
            limits: shared.config.timeouts(),
            consensus: shared.consensus.clone(),
            apply: shared.apply.clone(),
            reader: Mutex::new(reader),
            in_flight_lease_permits: Semaphore::new(forwarded_requests_max(shared.resources)),
            queued_lease_permits: Semaphore::new(LEASE_REQUESTS_MAX),
            key_list_permits: Semaphore::new(KEY_LISTS_MAX),
            ordinary_peers: Mutex::default(),
            audit,
            pending: Mutex::new(PendingRequests::new(
                ids,
                InternalRequestDurations::new(&shared.metrics, timeout),
            )),
        }
    }

    /// Replaces the reader, because the state was replaced.
    pub(crate) fn replace_reader(&self, reader: mvcc::Reader) {
        *self.reader.lock() = reader;
        self.audit.send(audit::Event::SnapshotInstalled);
    }

    /// Notifies the waiting task that its read may be served.
    pub(crate) fn on_read_ready(&self, id: u64) {
        self.pending.lock().reads.complete(id, Ok(()));
    }

    /// Notifies the waiting task that its proposal was applied or rejected.
    pub(crate) fn on_reply(&self, id: u64, result: Result<(), Error>) {
        let mut pending = self.pending.lock();
        pending.internal_requests.on_applied(id);
        pending.proposals.complete(id, result);
    }

    /// Passes apply's response to the task that waits for it.
    pub(crate) fn on_command_response(&self, token: u64, response: apply::Answer) {
        self.pending.lock().commands.complete(token, response);
    }

    /// Proposes a request of this member's own. If `term` is given, it counts only if this member
    /// leads in that term. The proposal may be lost; the caller checks again later, and then
    /// retries it.
    pub(crate) fn propose(&self, op: OpRef<'_>, term: Option<u64>) {
        let mut pending = self.pending.lock();
        let id = pending.ids.next_id();
        let entry = InternalRequestRef { id, op: Some(op), ..InternalRequestRef::default() };
        let data = Bytes::from(entry.encode_to_vec());
        pending.internal_requests.on_proposed(&data);
        drop(pending);
        let event = match term {
            Some(term) => Event::ProposeAsLeader { term, data: vec![data] },
            None => Event::Propose(vec![replica::Proposal::new(id, data)]),
        };
        let _ = self.consensus.try_send(event);
    }

    /// Proposes to raise or to clear the CORRUPT alarm of a member.
    pub(crate) fn propose_corrupt_alarm(&self, action: AlarmAction, member_id: u64) {
        let request = pb::AlarmRequest {
            action: action.into(),
            member_id,
            alarm: pb::AlarmType::Corrupt.into(),
        };
        self.propose(OpRef::Alarm(&request.encode_to_vec()), None);
    }

    /// Waits for a linearizable read, up to the proposal timeout.
    pub(crate) async fn linearizable_read(&self) -> Result<(), Error> {
        tokio::time::timeout(self.timeout, self.wait_for_read())
            .await
            .unwrap_or(Err(Error::Timeout))
    }

    /// The current reader of the store.
    pub(crate) fn reader(&self) -> mvcc::Reader {
        self.reader.lock().clone()
    }

    /// Computes this member's hash at a revision, 0 for the current one. Also returns the current
    /// revision.
    pub(crate) async fn hash_kv(&self, revision: i64) -> Result<(mvcc::KvHash, i64), String> {
        let reader = self.reader();
        let task = tokio::task::spawn_blocking(move || reader.hash_kv_for_peer(revision));
        match task.await {
            Ok(result) => result.map_err(|err| err.to_string()),
            Err(err) => Err(err.to_string()),
        }
    }

    /// Waits for a linearizable read, without a timeout of its own.
    async fn wait_for_read(&self) -> Result<(), Error> {
        let (id, receiver) = self.pending.lock().add_read();
        self.consensus.try_send(Event::Read { id }).map_err(|_| Error::TooManyRequests)?;
        receiver.await.unwrap_or(Err(Error::Stopped))
    }

    /// Sends a command to apply, and waits for the response; `None` if its queue is full or the
    /// member stops.
    pub(crate) async fn command(&self, command: apply::Command) -> Option<apply::Answer> {
        let (token, receiver) = self.pending.lock().add_command();
        self.apply.try_send(apply::Input::Command { token, command }).ok()?;
        receiver.await.ok()
    }

    /// Whether a member has said since it last connected that it is not a standby.
    pub(crate) fn is_ordinary(&self, id: u64) -> bool {
        let since = self.state.active_since.read().get(&id).copied();
        since.is_some() && self.ordinary_peers.lock().get(&id).copied() == since
    }
}
