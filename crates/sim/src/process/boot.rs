//! Starts a member with what its disk holds.

use std::collections::VecDeque;
use std::num::NonZeroUsize;
use std::path::Path;
use std::time::Duration;

use apply::Applier;
use platform::MemDisk;
use raft::Peer;
use replica::heal::{Files, Start};
use replica::lazy::{Untold, Unwritten};
use replica::{Boot, LogWriter, Replica, TimeLimits, boot};

use super::renewals::Renewals;
use super::{Death, Leadership, Process, SERVER_REACTOR, disk_error, invariants};

/// The identity of a member, which stays the same from its first start on.
#[derive(Clone, Debug)]
pub struct Identity {
    /// Its name.
    pub name: String,
    /// Its id and the cluster's.
    pub metadata: wal::Metadata,
    /// The founding members; empty for one that joins.
    pub founders: Vec<Peer>,
}

/// The settings that all members of a run share.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Ticks in an election timeout.
    pub election_ticks: u32,
    /// The interval of ticks.
    pub tick: Duration,
    /// Whether pre-vote is on.
    pub pre_vote: bool,
    /// How many learners the cluster may have.
    pub max_learners: usize,
    /// Whether members have different priorities; see [`Settings::priority_of`].
    pub has_priorities: bool,
    /// Whether a slow leader hands over. The consensus stage must then run at [`Replica::pace_due`].
    pub hands_over_when_slow: bool,
    /// Entries between snapshots.
    pub snapshot_count: u64,
    /// Entries that stay in the log before a snapshot, for followers that lag.
    pub catchup_entries: u64,
    /// See [`replica::Options::cache_bytes`].
    pub cache_bytes: usize,
    /// See [`replica::Options::log_bytes`].
    pub log_bytes: Option<usize>,
    /// Appends that may be in flight to a follower.
    pub inflight_messages: usize,
    /// Size of log segments.
    pub segment_bytes: u64,
    /// How long a batch of the backend stays open.
    pub batch_interval: Duration,
    /// The number of writes that fills a batch.
    pub batch_limit: usize,
    /// The number of rows in one step of a compaction.
    pub compaction_batch_limit: usize,
    /// How many log segments and snapshots are kept.
    pub keep_files: usize,
    /// Whether the remaining time of leases is replicated.
    pub lease_checkpoint: bool,
    /// Responses that a watch stream may have in flight.
    pub watch_outstanding: usize,
    /// The most bytes that the database may have.
    pub quota: Option<u64>,
    /// See [`apply::Options::deletion_step_keys`].
    pub deletion_step_keys: Option<NonZeroUsize>,
}

impl Settings {
    /// The time limits of the members. The disks have as many ticks as with the default flags, however long a tick is.
    #[must_use]
    pub fn time_limits(&self) -> TimeLimits {
        const DISK_TICKS: u32 = 50;
        TimeLimits::new(self.tick * self.election_ticks).with_disk(self.tick * DISK_TICKS)
    }

    /// The leader priority of the member with this id.
    #[must_use]
    pub fn priority_of(&self, id: u64) -> u64 {
        if self.has_priorities { id % 3 } else { 0 }
    }
}

/// What a process does with the log that it finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Manner {
    /// It must be the log of the given identity.
    Strict,
    /// It runs under the id in the log.
    AsLogged,
    /// It also removes all other members, as with `--force-new-cluster`.
    Forced,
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
    ) -> Result<Self, Death> {
        Self::boot_in(Manner::Strict, disk, identity.clone(), settings, seed, now)
    }

    /// Like [`Process::boot`], in any manner.
    ///
    /// # Errors
    /// As [`Process::boot`].
    pub fn boot_in(
        manner: Manner,
        disk: &MemDisk,
        mut identity: Identity,
        settings: &Settings,
        seed: u64,
        now: Duration,
    ) -> Result<Self, Death> {
        let files = Files {
            disk: disk.clone(),
            member_dir: "/data/member".into(),
            wal_dir: "/data/member/wal".into(),
        };
        let findings = match wal::exists(disk, &files.wal_dir).map_err(disk_error)? {
            true => invariants::in_directory(disk, Path::new("/data/member/snap"), &files.wal_dir),
            false => Vec::new(),
        };
        let loaded = load(manner, &files, &mut identity, settings)?;
        let boot::Storage { mut backend, mut committer, mut log, snapshotter, wal_dir, .. } =
            loaded.storage;
        committer.seal(&mut backend, |_| ()).map_err(disk_error)?;
        let (applier, hub) = Applier::restore(
            backend,
            apply_options(&identity, settings, seed),
            loaded.cluster,
            loaded.conf_state,
            loaded.snapshot_index,
            now,
        )
        .map_err(disk_error)?;
        let options = replica::Options {
            id: identity.metadata.node_id,
            tick: settings.tick,
            election_ticks: settings.election_ticks,
            leader_priority: settings.priority_of(identity.metadata.node_id),
            hands_over_when_slow: settings.hands_over_when_slow,
            pre_vote: settings.pre_vote,
            change_ticks: settings.time_limits().request_ticks(settings.tick),
            catchup_entries: settings.catchup_entries,
            cache_bytes: settings.cache_bytes,
            log_bytes: settings.log_bytes,
            inflight_messages_max: settings.inflight_messages,
            leases: applier.leases(),
            lease_checkpoint: settings.lease_checkpoint,
            seed,
            log_level: None,
        };
        let replica = Replica::new(options, loaded.boot).map_err(disk_error)?;
        if let Some(forced) = loaded.forced {
            forced.write(&mut log).map_err(disk_error)?;
        }
        Ok(Self {
            id: identity.metadata.node_id,
            reader: applier.reader(),
            auth: applier.auth().clone(),
            leadership: Leadership::default(),
            findings,
            checked_rows: invariants::CheckedRows::default(),
            replica,
            untold: Untold::new(
                ((identity.metadata.node_id & 0xffff) << 48) | (SERVER_REACTOR << 44),
            ),
            published: 0,
            awaits_applied: true,
            unwritten: Unwritten::default(),
            scans: VecDeque::new(),
            applier,
            is_pace_scheduled: false,
            held_snapshots: None,
            history: None,
            log: LogWriter { log, snapshotter },
            wal_dir,
            disk: disk.clone(),
            committer,
            hub,
            settings: settings.clone(),
            renewals: Renewals::default(),
            events: VecDeque::new(),
            writes: VecDeque::new(),
            inputs: VecDeque::new(),
            commits: VecDeque::new(),
            watch: VecDeque::new(),
        })
    }
}

/// Takes the steps of [`boot`]. The identity gets the ids in the log, if there is one.
fn load(
    manner: Manner,
    files: &Files<MemDisk>,
    identity: &mut Identity,
    settings: &Settings,
) -> Result<boot::Loaded<MemDisk>, Death> {
    let failed = |err: boot::Error| match err {
        boot::Error::Force(_) | boot::Error::TooManyLearners => Death::Refused(err.to_string()),
        _ => disk_error(err),
    };
    let options = boot::Options {
        backend: backend::Options {
            batch_interval: settings.batch_interval,
            batch_limit: settings.batch_limit,
            map_bytes: 64 << 20,
            alloc_bytes: 64 << 10,
            ..backend::Options::default()
        },
        log: wal::Options { segment_bytes: settings.segment_bytes, ..wal::Options::default() },
        max_learners: settings.max_learners,
    };
    let start = if manner == Manner::Forced { Start::Forced } else { Start::Ordinary };
    boot::prepare(files, &start).map_err(failed)?;
    let mut opened = boot::Opened::open(files, &files.disk, &options).map_err(failed)?;
    opened.snapshotter.remove_orphans().map_err(disk_error)?;
    let state = opened.read_log().map_err(failed)?;
    let ids = opened.logged_ids.unwrap_or(identity.metadata);
    if manner == Manner::Strict && ids != identity.metadata {
        return Err(Death::Disk("the log of another member".to_owned()));
    }
    identity.metadata = ids;
    if let Some(state) = state {
        return opened.resume(state, &start).map_err(failed);
    }
    let boot = match identity.founders.iter().any(|founder| founder.id == ids.node_id) {
        true => Boot::New(identity.founders.clone()),
        false => Boot::Join,
    };
    opened.begin(boot::Beginning { ids, boot, peers: Vec::new() }, &start).map_err(failed)
}

fn apply_options(identity: &Identity, settings: &Settings, seed: u64) -> apply::Options {
    let id = identity.metadata.node_id;
    let election_timeout = settings.tick * settings.election_ticks;
    apply::Options {
        member_id: id,
        settings: apply::Settings {
            quota: settings.quota,
            compaction_batch_limit: settings.compaction_batch_limit,
            ..apply::Settings::default()
        },
        snapshot_count: settings.snapshot_count,
        defers_long_ranges: true,
        deletion_step_keys: settings.deletion_step_keys,
        snapshot_bytes: settings.log_bytes.unwrap_or(apply::Options::default().snapshot_bytes),
        lease_ttl_min: (3 * election_timeout.as_millis()).div_ceil(2 * 1000) as i64,
        lease_checkpoint_persist: settings.lease_checkpoint,
        attributes: cluster::Attributes {
            name: identity.name.clone(),
            client_urls: vec![format!("http://{}:2379", identity.name)],
        },
        first_request_id: ((id & 0xffff) << 48) | (SERVER_REACTOR << 44) | (seed & 0xfff_ffff_0000),
        watch: crate::watchers::hub_options(settings, seed),
        ..apply::Options::default()
    }
}
