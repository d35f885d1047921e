//! Starts a member with what its disk holds.

use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroUsize;
use std::time::Duration;

use apply::{Applier, DefragSlots};
use cluster::{Cluster, Member, TimeLimits};
use datadir::DataDir;
use datadir::boot::{self, FirstStart, Start};
use datadir::origin::Origin;
use datadir::survey::Refusal;
use platform::{Layered, MemDisk};
use replica::Replica;
use replica::identity::IdentityCheck;
use replica::lazy::{ApplyNotifications, DeferredCommit};
use replica::missed::MissedMembers;

use super::disk_stages::disk_writer;
use super::keep_alives::KeepAlives;
use super::like_etcd::StaleLabels;
use super::space::{DiskGuard, GuardedDisk};
use super::{Exit, Leadership, Process, disk_error, index_cache, invariants};
use crate::request_id::{self, SERVER_REACTOR};

/// The identity of a member, which stays the same from its first start on.
#[derive(Clone, Debug, Default)]
pub struct Identity {
    /// Its name.
    pub name: String,
    /// Its ID and the cluster's.
    pub metadata: wal::Metadata,
    /// The initial members; empty for one that joins.
    pub initial_members: Vec<Member>,
}

impl Identity {
    /// The identity of an initial member of a cluster.
    pub(crate) fn founder(name: &str, cluster: &Cluster) -> Self {
        let node_id = cluster.member_by_name(name).expect("a founder").id;
        let metadata = wal::Metadata { node_id, cluster_id: cluster.id() };
        let initial_members = cluster.members().cloned().collect();
        Self { name: name.to_owned(), metadata, initial_members }
    }
}

/// The settings of a member. All members of a run share most of them.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Ticks in an election timeout.
    pub election_ticks: u32,
    /// The interval of ticks.
    pub tick: Duration,
    /// Whether pre-vote is on.
    pub pre_vote: bool,
    /// Whether a member without data asks its peers if it has run before, which etcd does not.
    pub checks_identity: bool,
    /// How many learners the cluster may have.
    pub max_learners: usize,
    /// `--max-cluster-version`.
    pub pinned_version: Option<cluster::Version>,
    /// Whether members have different priorities; see [`Settings::priority_of`].
    pub has_priorities: bool,
    /// Whether a slow leader transfers leadership. The consensus stage must then run at
    /// [`Replica::pace_due`].
    pub hands_over_when_slow: bool,
    /// Entries between snapshots.
    pub snapshot_count: u64,
    /// Entries that stay in the Raft log before a snapshot, for followers that lag.
    pub catchup_entries: u64,
    /// See [`replica::Options::cache_bytes`].
    pub cache_bytes: usize,
    /// See [`replica::Options::log_bytes`].
    pub log_bytes: Option<usize>,
    /// Appends that may be in flight to a follower.
    pub inflight_messages: usize,
    /// Size of WAL segments.
    pub segment_bytes: u64,
    /// How much the database's file grows beyond what it needs.
    pub alloc_bytes: u64,
    /// How long a batch of the backend stays open.
    pub batch_interval: Duration,
    /// The number of writes that fills a batch.
    pub batch_limit: usize,
    /// The number of records in one compaction batch.
    pub compaction_batch_limit: usize,
    /// How many WAL segments and snapshots are kept.
    pub keep_files: usize,
    /// Whether the remaining TTL of leases is checkpointed.
    pub lease_checkpoint: bool,
    /// Responses that a watch stream may have in flight.
    pub watch_outstanding: usize,
    /// The backend quota in bytes.
    pub quota: Option<u64>,
    /// The settings of one member about space, which replace `quota` and `compaction_batch_limit`.
    pub space: Option<apply::Settings>,
    /// How a learner handles running out of space.
    pub learner_space: apply::LearnerSpace,
    /// See [`apply::Options::deletion_step_keys`].
    pub deletion_step_keys: Option<NonZeroUsize>,
}

impl Settings {
    /// The timeouts of the members. The disks have as many ticks as with the default flags, however
    /// long a tick is.
    #[must_use]
    pub fn timeouts(&self) -> TimeLimits {
        const DISK_TICKS: u32 = 50;
        TimeLimits::new(self.tick * self.election_ticks).with_disk(self.tick * DISK_TICKS)
    }

    /// The options of a start, with the default limits for the batches of the backend.
    pub(crate) fn boot_options(&self, unix_time: Duration) -> boot::Options {
        boot::Options {
            backend: backend::Options {
                map_bytes: 64 << 20,
                alloc_bytes: self.alloc_bytes,
                ..backend::Options::default()
            },
            log: wal::Options { segment_bytes: self.segment_bytes, ..wal::Options::default() },
            replay: apply::Options::default(),
            max_learners: self.max_learners,
            peer_urls: Vec::new(),
            unix_time,
        }
    }

    /// The leader priority of the member with this ID.
    #[must_use]
    pub fn priority_of(&self, id: u64) -> u64 {
        if self.has_priorities { id % 3 } else { 0 }
    }
}

impl Process {
    /// Starts a member with what its disk holds, as `server` does.
    ///
    /// # Errors
    /// If the disk fails, or holds something that can't result from a crash.
    pub fn boot(
        disk: &MemDisk,
        identity: &Identity,
        settings: &Settings,
        seed: u64,
        now: Duration,
    ) -> Result<Self, Exit> {
        let process = Self::boot_in(&Start::Ordinary, disk, identity, settings, seed, now)?;
        process.check_ids(identity).map(|()| process)
    }

    /// Checks that the process has found the WAL of this identity.
    pub(crate) fn check_ids(&self, identity: &Identity) -> Result<(), Exit> {
        let ids = wal::Metadata { node_id: self.id, cluster_id: self.applier.cluster().id() };
        if ids == identity.metadata { Ok(()) } else { Err(disk_error("the log of another member")) }
    }

    /// Like [`Process::boot`], for any start. If there is a WAL, the process runs under its IDs.
    ///
    /// # Errors
    /// As [`Process::boot`].
    pub fn boot_in(
        start: &Start,
        disk: &MemDisk,
        identity: &Identity,
        settings: &Settings,
        seed: u64,
        now: Duration,
    ) -> Result<Self, Exit> {
        let guard = DiskGuard::default();
        let files = files_on(Layered::new(disk.clone(), guard.clone()));
        let findings = invariants::in_directory(disk);
        let loaded = load(start, &files, identity, settings)?;
        let id = loaded.member_id;
        let identity_check =
            IdentityCheck::for_start(&loaded, start).filter(|_| settings.checks_identity);
        let missed_members = MissedMembers::for_start(&loaded).filter(|_| settings.checks_identity);
        let mut storage = loaded.storage;
        let cache = index_cache::load(&files, start, &loaded.cluster, &loaded.backend.reader())?;
        let has_used_index_cache = cache.is_some();
        let stale_labels = StaleLabels::new(&loaded.boot);
        let (mut applier, hub) = Applier::restore_with(
            loaded.backend,
            cache.map(|cache| cache.install(&mut storage.committer)),
            apply::Options {
                last_replayed: loaded.boot.last_entry(),
                ..apply_options(id, &identity.name, settings, seed)
            },
            loaded.cluster,
            loaded.conf_state,
            loaded.snapshot_index,
            now,
        )
        .map_err(refused)?;
        let options = replica::Options {
            id,
            tick: settings.tick,
            election_ticks: settings.election_ticks,
            leader_priority: settings.priority_of(id),
            hands_over_when_slow: settings.hands_over_when_slow,
            pre_vote: settings.pre_vote,
            change_ticks: settings.timeouts().request_ticks(settings.tick),
            catchup_entries: settings.catchup_entries,
            cache_bytes: settings.cache_bytes,
            log_bytes: settings.log_bytes,
            inflight_messages_max: settings.inflight_messages,
            leases: applier.leases(),
            lease_checkpoint: settings.lease_checkpoint,
            seed,
            log_level: None,
        };
        let origin = Origin::establish(&files, &loaded.boot, loaded.beginning, &applier)
            .map_err(disk_error)?;
        let replica = Replica::new(options, loaded.boot).map_err(disk_error)?;
        let replica =
            replica.with_identity_check(identity_check).with_missed_members(missed_members);
        storage.remove_orphans().map_err(refused)?;
        storage.committer.add_checksums(applier.backend_at_start(), |_| ()).map_err(refused)?;
        let boot::Writers { committer, log, .. } = storage.into_writers().map_err(refused)?;
        Ok(Self {
            id,
            reader: applier.reader(),
            auth: applier.auth().clone(),
            leadership: Leadership::default(),
            findings,
            has_used_index_cache,
            checked_records: invariants::CheckedRecords::default(),
            replica,
            unreported_results: ApplyNotifications::new(request_id::new(id, SERVER_REACTOR, 0)),
            published_index: 0,
            awaits_applied: true,
            unpersisted_entries: DeferredCommit::default(),
            deferred_scans: VecDeque::new(),
            applier,
            is_slow_leader_check_scheduled: false,
            history: None,
            origin,
            log: disk_writer(log, disk, settings),
            wal_dir: files.wal_dir,
            stale_labels,
            disk: disk.clone(),
            committer,
            disk_guard: guard,
            blocked_writes: Vec::new(),
            reports_disk_full: false,
            defrag_slots: DefragSlots::new(id, seed),
            has_defrag_slot: false,
            hub,
            settings: settings.clone(),
            keep_alives: KeepAlives::default(),
            append_streams: BTreeMap::new(),
            events: VecDeque::new(),
            disk_queue: VecDeque::new(),
            unsaved_snapshots: VecDeque::new(),
            log_reads: Vec::new(),
            inputs: VecDeque::new(),
            intake: apply::ApplyQueue::default(),
            commit_inputs: VecDeque::new(),
            watch: VecDeque::new(),
        })
    }
}

pub(crate) fn files_on<D: platform::Disk>(disk: D) -> DataDir<D> {
    DataDir::new(disk, "/data".as_ref(), None)
}

/// Only a failed disk and lost data may lead to self-healing.
fn refused(error: impl Into<Refusal>) -> Exit {
    match error.into() {
        refusal @ Refusal::Disk(_) => disk_error(refusal),
        refusal if heal::is_data_loss(&refusal) => disk_error(refusal),
        refusal => Exit::Refused(refusal.to_string()),
    }
}

/// Runs the steps of [`boot`], with the identity in place of the flags.
fn load(
    start: &Start,
    files: &DataDir<GuardedDisk>,
    identity: &Identity,
    settings: &Settings,
) -> Result<boot::Loaded<GuardedDisk>, Exit> {
    let failed = |err: boot::Error| match err {
        boot::Error::Force(_) | boot::Error::OtherId(..) => Exit::Rejected(err.to_string()),
        boot::Error::Refused(refusal) => refused(refusal),
        _ => disk_error(err),
    };
    let mut options = settings.boot_options(Duration::ZERO);
    options.backend.batch_interval = settings.batch_interval;
    options.backend.batch_limit = settings.batch_limit;
    let prepared = boot::prepare(files, start).map_err(failed)?;
    let (opened, state) = prepared.open(files.disk.clone(), &options).map_err(failed)?;
    if let Some(state) = state {
        return opened.resume(state, start).map_err(failed);
    }
    let wal::Metadata { node_id, cluster_id } = opened.logged_ids.unwrap_or(identity.metadata);
    let initial = Cluster::from_members(cluster_id, identity.initial_members.clone());
    let from_flags = || match initial.member(node_id) {
        Some(_) => FirstStart::found(&initial, node_id),
        None => FirstStart::join(&initial, node_id),
    };
    opened.begin(FirstStart::admitted(start).unwrap_or_else(from_flags), start).map_err(failed)
}

fn apply_options(id: u64, name: &str, settings: &Settings, seed: u64) -> apply::Options {
    let election_timeout = settings.tick * settings.election_ticks;
    apply::Options {
        member_id: id,
        cluster_version: settings
            .pinned_version
            .unwrap_or(apply::Options::default().cluster_version),
        settings: settings.space.clone().unwrap_or_else(|| apply::Settings {
            quota: settings.quota,
            compaction_batch_limit: settings.compaction_batch_limit,
            ..apply::Settings::default()
        }),
        learner_space: settings.learner_space,
        snapshot_count: settings.snapshot_count,
        defers_long_ranges: true,
        deletion_step_keys: settings.deletion_step_keys,
        snapshot_bytes: settings.log_bytes.unwrap_or(apply::Options::default().snapshot_bytes),
        lease_ttl_min: (3 * election_timeout.as_millis()).div_ceil(2 * 1000) as i64,
        lease_checkpoint_persist: settings.lease_checkpoint,
        attributes: cluster::Attributes {
            name: name.to_owned(),
            client_urls: vec![format!("http://{name}:2379")],
        },
        first_request_id: request_id::new(id, SERVER_REACTOR, seed & 0xfff_ffff_0000),
        watch: crate::watchers::hub_options(settings, seed),
        ..apply::Options::default()
    }
}
