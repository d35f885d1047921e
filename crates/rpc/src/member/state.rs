//! The state of the member that its threads publish and requests read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use api::etcdserverpb::ResponseHeader;
use audit::Service;
use cluster::Cluster;
use gate::Gate;
use parking_lot::RwLock;
use tokio::sync::{Notify, watch};

use crate::member::authenticator::TokenOwner;
use crate::member::backup_reports::BackupReports;
use crate::member::pool::Pool;
use crate::member::shared_load::SharedLoad;
use crate::{DebugEndpoints, Login, PeerReleases, RangeMemory, Standby};

/// Whether, at any time since startup, the cluster could tolerate the loss of another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Redundancy {
    /// No probe has requested the check.
    Unasked,
    /// A probe has requested the check, and the member tries to find out.
    Awaited,
    /// The cluster has reached that redundancy.
    Reached,
}

/// The member's state as its RPC layer sees it. Single values are atomics that are read without any
/// order between them; the lists are small and change rarely.
#[derive(Debug)]
pub struct State {
    /// The cluster's ID.
    pub cluster_id: u64,
    /// This member's ID.
    pub member_id: u64,
    /// The version reported to clients, such as `3.7.5`.
    pub version: &'static str,
    /// Raft's current term.
    pub term: AtomicU64,
    /// The leader's member ID; 0: none known.
    pub leader: AtomicU64,
    /// Whether this member is a learner.
    pub is_learner: AtomicBool,
    /// The last committed index.
    pub committed: AtomicU64,
    /// The last applied index.
    pub applied: AtomicU64,
    /// The backend's size as bbolt counts it, in bytes: pages up to the high-water mark.
    pub db_size: AtomicI64,
    /// The part of it that is in use, in bytes.
    pub db_size_in_use: AtomicI64,
    /// The raised alarms of all members.
    pub alarms: RwLock<Vec<apply::Alarm>>,
    /// The cluster's members, as of the last applied change.
    pub cluster: RwLock<Arc<Cluster>>,
    /// When the connection to each other member was established. Members without a connection are
    /// not listed.
    pub active_since: RwLock<BTreeMap<u64, Instant>>,
    peer_releases: PeerReleases,
    standby: Option<Arc<Standby>>,
    is_fenced: AtomicBool,
    /// A [`Service`].
    service: AtomicU8,
    has_met_other_cluster: AtomicBool,
    is_stalled: AtomicBool,
    is_stalling: AtomicBool,
    /// 0 unless this member leads.
    users_changed_at: AtomicU64,
    redundancy: watch::Sender<Redundancy>,
    /// Notified when a call ends with "database space exceeded".
    pub(crate) no_space_notify: Arc<Notify>,
    /// The cluster version, such as `3.7.0`, once it is decided.
    pub cluster_version: RwLock<Option<String>>,
    /// The storage version in the backend, such as `3.7.0`, once it is written.
    pub storage_version: RwLock<Option<String>>,
    /// Whether the backend file is being rewritten.
    pub defragmenting: AtomicBool,
    /// Users and roles, as of the last applied change.
    pub auth: RwLock<auth::Reader>,
    /// Incremented when [`State::auth`] has changed, or when tokens have become invalid.
    pub(crate) auth_version: AtomicU64,
    /// The authentication settings and tokens.
    pub login: Login,
    /// The options of `/debug/busy` and `/debug/settings`.
    pub debug_endpoints: DebugEndpoints,
    /// What backup processes have posted to `/debug/backup`.
    pub(crate) backup_reports: BackupReports,
    /// The memory for the responses of large ranges; `None` without a memory limit.
    pub range_memory: Option<RangeMemory>,
    /// The bytes of applied values that are not in the database's file yet.
    pub(crate) unwritten_bytes: AtomicUsize,
    /// The total time spent applying entries, in nanoseconds.
    pub(crate) apply_nanos: AtomicU64,
    self_heal: RwLock<Option<heal::Status>>,
    /// What the clients of each reactor use.
    pub(crate) shared_load: Arc<SharedLoad>,
    /// The memory of the credentials of open calls.
    pub(crate) credentials_memory: Pool,
    /// The memory of proposals whose calls wait.
    pub(crate) proposals_memory: Pool,
    /// The memory of linearizable reads that wait.
    pub(crate) reads_memory: Pool,
}

impl State {
    /// The state of a member that has not published anything yet.
    #[must_use]
    pub fn new(cluster_id: u64, member_id: u64, version: &'static str) -> Self {
        Self {
            cluster_id,
            member_id,
            version,
            term: AtomicU64::new(0),
            leader: AtomicU64::new(0),
            is_learner: AtomicBool::new(false),
            committed: AtomicU64::new(0),
            applied: AtomicU64::new(0),
            db_size: AtomicI64::new(0),
            db_size_in_use: AtomicI64::new(0),
            alarms: RwLock::default(),
            cluster: RwLock::default(),
            active_since: RwLock::default(),
            peer_releases: PeerReleases::default(),
            standby: None,
            is_fenced: AtomicBool::new(false),
            service: AtomicU8::new(Service::Full as u8),
            has_met_other_cluster: AtomicBool::new(false),
            is_stalled: AtomicBool::new(false),
            is_stalling: AtomicBool::new(false),
            users_changed_at: AtomicU64::new(0),
            redundancy: watch::Sender::new(Redundancy::Unasked),
            no_space_notify: Arc::default(),
            cluster_version: RwLock::default(),
            storage_version: RwLock::default(),
            defragmenting: AtomicBool::new(false),
            auth: RwLock::default(),
            auth_version: AtomicU64::new(0),
            login: Login::default(),
            debug_endpoints: DebugEndpoints::default(),
            backup_reports: BackupReports::default(),
            range_memory: None,
            unwritten_bytes: AtomicUsize::new(0),
            apply_nanos: AtomicU64::new(0),
            self_heal: RwLock::default(),
            shared_load: Arc::default(),
            credentials_memory: Pool::default(),
            proposals_memory: Pool::default(),
            reads_memory: Pool::default(),
        }
    }

    /// The same state for a member with `--standby`, if `standby` is set. Only the server calls
    /// this.
    #[doc(hidden)]
    #[must_use]
    pub fn with_standby(self, standby: Option<Arc<Standby>>) -> Self {
        Self { standby, ..self }
    }

    /// The same state for a member to which a backup process reported before this start, if
    /// `had_backup` is set. Only the server calls this.
    #[doc(hidden)]
    #[must_use]
    pub fn with_earlier_backup(mut self, had_backup: bool) -> Self {
        self.backup_reports.had_backup = had_backup;
        self
    }

    /// Waits until a backup process has reported since the last wait. Only the server calls this.
    #[doc(hidden)]
    pub async fn backup_report(&self) {
        self.backup_reports.arrival.notified().await;
    }

    pub(crate) fn standby(&self) -> Option<&Standby> {
        self.standby.as_deref()
    }

    /// Whether the member is fenced: it serves no clients, because of a failover to another
    /// cluster.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        self.is_fenced.load(Ordering::Acquire)
    }

    /// Publishes [`State::is_fenced`]. Only the server calls this.
    #[doc(hidden)]
    pub fn set_fenced(&self, is_fenced: bool) {
        self.is_fenced.store(is_fenced, Ordering::Release);
    }

    /// Whether the member serves no keys, because its data is wrong or may be.
    #[must_use]
    pub fn withholds_data(&self) -> bool {
        self.service.load(Ordering::Acquire) != Service::Full as u8
    }

    /// Publishes what the auditor lets the member serve. Only the server calls this.
    #[doc(hidden)]
    pub fn set_service(&self, service: Service) {
        self.service.store(service as u8, Ordering::Release);
    }

    /// Whether the member has ever rejected a peer for its cluster ID, its origin or its history.
    #[doc(hidden)]
    #[must_use]
    pub fn has_met_other_cluster(&self) -> bool {
        self.has_met_other_cluster.load(Ordering::Relaxed)
    }

    /// Makes [`State::has_met_other_cluster`] true. Only the server calls this.
    #[doc(hidden)]
    pub fn set_met_other_cluster(&self) {
        self.has_met_other_cluster.store(true, Ordering::Relaxed);
    }

    /// Whether the member cannot store or apply entries; see [`replica::Replica::is_stalled`].
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::Relaxed)
    }

    /// Publishes [`State::is_stalled`]. Only the server calls this.
    #[doc(hidden)]
    pub fn set_stalled(&self, is_stalled: bool) {
        self.is_stalled.store(is_stalled, Ordering::Relaxed);
    }

    /// See [`replica::Replica::is_stalling`].
    pub(crate) fn is_stalling(&self) -> bool {
        self.is_stalling.load(Ordering::Relaxed)
    }

    /// Publishes [`replica::Replica::is_stalling`]. Only the server calls this.
    #[doc(hidden)]
    pub fn set_stalling(&self, is_stalling: bool) {
        self.is_stalling.store(is_stalling, Ordering::Relaxed);
    }

    /// See [`replica::Replica::users_changed_at`].
    #[doc(hidden)]
    #[must_use]
    pub fn users_changed_at(&self) -> Option<u64> {
        Some(self.users_changed_at.load(Ordering::Acquire)).filter(|index| *index != 0)
    }

    /// Publishes [`State::users_changed_at`], before the entries up to it are sent or stored. Only
    /// the server calls this.
    #[doc(hidden)]
    #[inline]
    pub fn set_users_changed_at(&self, index: Option<u64>) {
        self.users_changed_at.store(index.unwrap_or(0), Ordering::Release);
    }

    /// The current gate, which decides which requests are served.
    pub(crate) fn gate(&self) -> Gate {
        let standby = self.standby();
        let service = self.service.load(Ordering::Acquire);
        Gate {
            service: [Service::Full, Service::Tied, Service::Outvoted][usize::from(service)],
            lag: standby.map(|standby| *standby.lag()),
            now: standby.map(Standby::now).unwrap_or_default(),
            is_fenced: self.is_fenced(),
            has_started: standby.is_none_or(Standby::has_started),
            is_learner: self.is_learner.load(Ordering::Relaxed),
            has_leader: self.has_leader(),
        }
    }

    /// Whether this member is a learner without `--standby`, which serves only a few kinds of
    /// requests.
    pub(crate) fn is_regular_learner(&self) -> bool {
        self.is_learner.load(Ordering::Relaxed) && self.standby.is_none()
    }

    /// The state of self-healing; `None` if it is off.
    #[must_use]
    pub fn self_heal(&self) -> Option<heal::Status> {
        self.self_heal.read().clone()
    }

    /// Publishes the state of self-healing.
    pub fn set_self_heal(&self, status: heal::Status) {
        *self.self_heal.write() = Some(status);
    }

    /// Publishes how many bytes of applied values are not in the database's file yet. Returns the
    /// former number.
    pub fn set_unwritten_bytes(&self, bytes: usize) -> usize {
        self.unwritten_bytes.swap(bytes, Ordering::Relaxed)
    }

    /// Records time spent applying entries. Only the server calls this.
    #[doc(hidden)]
    pub fn add_apply_time(&self, duration: Duration) {
        self.apply_nanos.fetch_add(duration.as_nanos() as u64, Ordering::Relaxed);
    }

    /// Publishes a change of users and roles, or that authentication was enabled or disabled. This
    /// must happen before any client can learn of the log entry that caused it.
    pub fn set_auth(&self, reader: auth::Reader) {
        *self.auth.write() = reader;
        self.auth_version.fetch_add(1, Ordering::Release);
        self.peer_releases.reevaluate();
    }

    /// Publishes that tokens were issued or revoked. This must happen before any client can learn
    /// of the log entry that caused it.
    pub fn change_tokens(&self, changes: Vec<auth::TokenChange>) {
        let is_assignment =
            |change: &auth::TokenChange| matches!(change, auth::TokenChange::Assigned { .. });
        let only_assignments = changes.iter().all(is_assignment);
        self.login.change_tokens(changes);
        if !only_assignments {
            self.auth_version.fetch_add(1, Ordering::Release);
        }
    }

    /// Checks that the token of a request forwarded by a peer belongs to a user with the root role,
    /// if authentication is on.
    ///
    /// # Errors
    /// etcd's errors: the token is missing or invalid, or its user does not have the role.
    pub fn check_admin(&self, token: Option<&str>) -> Result<(), api::Error> {
        let users = self.auth.read().clone();
        if !users.is_enabled() {
            return Ok(());
        }
        let identity = self.identify(token.ok_or(api::Error::UserEmpty)?.as_bytes())?;
        users.check_admin(Some(&identity))
    }

    /// The user of a token, as far as this member knows.
    pub(crate) fn identify(&self, token: &[u8]) -> Result<auth::Identity, api::Error> {
        match self.login.read(token, self.applied.load(Ordering::Acquire)) {
            TokenOwner::User(name) => Ok(auth::Identity::new(name, self.auth.read().revision())),
            TokenOwner::Signed { identity, .. } => Ok(identity),
            TokenOwner::NotYetKnown | TokenOwner::Invalid => Err(api::Error::InvalidAuthToken),
        }
    }

    /// The cluster's members, as of the last applied change.
    #[must_use]
    pub fn cluster(&self) -> Arc<Cluster> {
        Arc::clone(&self.cluster.read())
    }

    /// The releases that the peers run.
    #[must_use]
    pub fn peer_releases(&self) -> &PeerReleases {
        &self.peer_releases
    }

    /// What `/readyz?include=redundancy` requests, and what the member has found.
    #[must_use]
    pub fn redundancy(&self) -> &watch::Sender<Redundancy> {
        &self.redundancy
    }

    /// Waits until a call has ended with "database space exceeded" since the last wait. Only the
    /// server calls this.
    #[doc(hidden)]
    pub async fn space_refusal(&self) {
        self.no_space_notify.notified().await;
    }

    /// Whether this member leads, as far as it knows.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.leader.load(Ordering::Relaxed) == self.member_id
    }

    /// Whether a leader is known.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        self.leader.load(Ordering::Relaxed) != 0
    }

    /// The commit index and the applied index. Different threads publish them, and the apply thread
    /// may be first. Applied entries are committed, so the returned commit index is never below the
    /// applied index.
    #[must_use]
    pub fn progress(&self) -> (u64, u64) {
        let applied = self.applied.load(Ordering::Relaxed);
        (self.committed.load(Ordering::Relaxed).max(applied), applied)
    }

    /// How many entries are committed and not yet applied.
    #[must_use]
    pub fn backlog(&self) -> u64 {
        let (committed, applied) = self.progress();
        committed - applied
    }

    /// The header of a response at `revision`.
    #[inline]
    pub(crate) fn header(&self, revision: i64) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.cluster_id,
            member_id: self.member_id,
            revision,
            raft_term: self.term.load(Ordering::Relaxed),
        }
    }
}
