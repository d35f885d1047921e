//! Starts a replica: its options, and the state that it continues from.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use datadir::Boot;
use known_bugs::known_bug;
use raft::{
    ConfChange, ConfState, Config, Entry, EntryId, EntryType, HardState, RawNode, Snapshot,
};

use super::Replica;
use super::early_apply::EarlyApply;
use super::leadership::Leadership;
use super::log::{AppendAck, LeaderAck};
use super::placement::Placement;
use super::transfer_rules::Backoffs;
use super::users::LeadersUsers;
use crate::apply_progress::ApplyProgress;
use crate::backlog::Backlog;
use crate::forwarded::Forwarded;
use crate::held_appends::HeldAppends;
use crate::leases::Terms;
use crate::links::Links;
use crate::log_cache::LogCache;
use crate::reads::Reads;
use crate::retention::{Receivers, Retention};
use crate::wal_writes::PendingWalWrites;

/// The maximum number of unacknowledged appends to a follower, as in etcd.
pub const INFLIGHT_MESSAGES_MAX: usize = 512;

/// The maximum number of bytes of uncommitted proposals in one term.
const UNCOMMITTED_BYTES_MAX: u64 = 1 << 30;

/// Options of a [`Replica`].
#[derive(Clone, Debug)]
pub struct Options {
    /// The member's ID.
    pub id: u64,
    /// The interval of [`Event::Tick`](crate::Event::Tick).
    pub tick: Duration,
    /// The number of ticks in an election timeout.
    pub election_ticks: u32,
    /// A leader transfers leadership to a voter with a higher priority than its own.
    pub leader_priority: u64,
    /// Whether a leader that is much slower than a follower transfers leadership; see
    /// [`Replica::check_pace`].
    pub hands_over_when_slow: bool,
    /// Whether to find out with a pre-vote if an election can be won before starting it.
    pub pre_vote: bool,
    /// The number of entries before a snapshot that slow followers can still get, if the WAL has
    /// them.
    pub catchup_entries: u64,
    /// The maximum number of bytes of applied entries that stay in memory. Older ones are read with
    /// [`Effect::ReadLog`](crate::Effect::ReadLog).
    pub cache_bytes: usize,
    /// The maximum number of bytes of data in the unacknowledged appends to a follower; `None`
    /// means no limit. The limits on entries that are not in the database yet are multiples of it.
    /// Apply must take a snapshot after at most this many bytes.
    pub log_bytes: Option<usize>,
    /// The maximum number of unacknowledged appends to a follower.
    pub inflight_messages_max: usize,
    /// The number of ticks that a client's request waits for a leader. After this time, a
    /// membership change is dropped.
    pub change_ticks: u32,
    /// The applier's leases, whose expiry this member tracks while it leads.
    pub leases: lease::Reader,
    /// Whether the leader checkpoints the remaining TTL of long leases.
    pub lease_checkpoint: bool,
    /// Seed for the randomized election timeouts, and the number at which the contexts of reads
    /// begin. The seeds of two starts of a member must be further apart than the number of reads
    /// made in between. Nanoseconds since the epoch are suitable.
    pub seed: u64,
    /// The lowest level of Raft's own messages that are handed out as
    /// [`Effect::Log`](crate::Effect::Log); `None` for no messages.
    pub log_level: Option<raft::Level>,
}

/// Why a replica could not be created.
#[derive(Debug, thiserror::Error)]
pub enum BootError {
    /// The parameters contradict each other.
    #[error(transparent)]
    Config(#[from] raft::ConfigError),
    /// The initial members contradict each other.
    #[error(transparent)]
    Bootstrap(#[from] raft::BootstrapError),
    /// The data read from disk is contradictory.
    #[error(transparent)]
    Storage(#[from] raft::StorageError),
    /// The backend has applied entries that are not in the log.
    #[error("the backend has applied index {applied}, but the log ends at {last}")]
    LogBehindBackend {
        /// The backend's consistent index.
        applied: u64,
        /// The last index of the log.
        last: u64,
    },
    /// Entries between the backend's state and the start of the log are missing.
    #[error("the backend has applied index {applied}, but the log begins after {first}")]
    BackendBehindLog {
        /// The backend's consistent index.
        applied: u64,
        /// The index before the log's first entry.
        first: u64,
    },
}

impl Options {
    /// The limit on the entries in flight to one follower.
    pub(super) fn inflight_bytes_max(&self) -> Option<u64> {
        self.log_bytes.map(|bytes| knobs::APPEND_BYTES_MAX.get().max(bytes) as u64)
    }
}

impl Replica {
    /// Creates a replica. Its first effects are returned by [`Replica::flush`].
    ///
    /// # Errors
    /// If the options or the state to start with are contradictory.
    pub fn new(options: Options, boot: Boot) -> Result<Self, BootError> {
        let mut storage = LogCache::new(options.cache_bytes);
        let mut applied = 0;
        let mut last_conf_change_index = 0;
        let mut initial_peers = None;
        let mut backlog = options.log_bytes.map(|bytes| Backlog::new(bytes, 0));
        let mut terms = Terms::default();
        match boot {
            Boot::New(peers) => {
                // Raft writes one configuration change for each initial member.
                last_conf_change_index = peers.len() as u64;
                initial_peers = Some(peers);
            }
            Boot::Join => {}
            Boot::Restart { mut hard_state, before_first, entries, conf_state, applied: index } => {
                applied = index;
                terms = Terms::resuming(hard_state.term);
                if !known_bug!("torn-write-revives-old-membership") {
                    hard_state.commit = hard_state.commit.max(last_settled_change(&entries));
                }
                let mut changes = entries.iter().rev().filter(|entry| {
                    entry.index <= hard_state.commit && entry.entry_type != EntryType::Normal
                });
                last_conf_change_index = changes.next().map_or(0, |entry| entry.index);
                restore(&mut storage, hard_state, before_first, &entries, conf_state, index)?;
                if let Some(backlog) = &mut backlog {
                    backlog.replace(index);
                    backlog.append(&entries);
                }
            }
        }
        let mut node = RawNode::new(raft_config(&options, applied), storage)?;
        if let Some(peers) = initial_peers {
            node.bootstrap(&peers)?;
        }
        let mut replica = Self {
            reads: Reads::new(
                options.id,
                options.seed,
                options.election_ticks / 2,
                options.change_ticks,
            ),
            forwarded: Forwarded::new(options.change_ticks),
            leases: None,
            terms,
            leaders_users: LeadersUsers::default(),
            wal_writes: PendingWalWrites::default(),
            early_apply: EarlyApply::default(),
            backlog,
            held_appends: HeldAppends::default(),
            links: Links::new(options.election_ticks),
            abdication: None,
            options,
            identity: None,
            missed: None,
            node,
            pending_proposals: VecDeque::new(),
            pending_conf_changes: VecDeque::new(),
            deferred_conf_change: None,
            first_apply_ticks: 0,
            apply_progress: ApplyProgress::default(),
            last_append_ack: AppendAck::default(),
            leader_ack: LeaderAck::default(),
            applied,
            last_conf_change_index,
            installed_snapshot_index: 0,
            receivers: Receivers::default(),
            retention: Retention::default(),
            leadership: Leadership::default(),
            placement: Placement::default(),
            backoffs: Backoffs::default(),
            committed: 0,
            exited_peers: BTreeSet::new(),
            candidacy: None,
            former_leader_ticks: 0,
            is_stopping: false,
        };
        replica.campaign_if_only_voter();
        Ok(replica)
    }
}

/// The index of the last membership change that must be committed, whatever the stored commit index
/// says, or else 0. A leader proposes a change only when the one before it is committed.
///
/// Raft does not campaign until it has applied the committed changes. Its configuration is then at
/// most one change behind its log, so that its quorums overlap with those of the cluster.
///
/// The changes of a bootstrap and of a forced start prove nothing, because no leader has proposed
/// them. They have no request ID.
// DIFF(etcd): etcd trusts the stored commit index, which its own torn writes can lose.
fn last_settled_change(entries: &[Entry]) -> u64 {
    let is_proposed =
        |entry: &Entry| ConfChange::decode(entry.data.clone()).is_ok_and(|change| change.id != 0);
    let changes = entries.iter().rev().filter(|entry| entry.entry_type == EntryType::ConfChange);
    changes.skip_while(|entry| !is_proposed(entry)).nth(1).map_or(0, |entry| entry.index)
}

fn raft_config(options: &Options, applied: u64) -> Config {
    Config {
        election_tick: options.election_ticks,
        applied,
        async_storage_writes: true,
        app_manages_recovery: true,
        max_size_per_msg: knobs::APPEND_BYTES_MAX.get() as u64,
        max_committed_size_per_ready: knobs::COMMITTED_BYTES_MAX.get() as u64,
        max_uncommitted_entries_size: UNCOMMITTED_BYTES_MAX,
        max_inflight_msgs: options.inflight_messages_max,
        max_inflight_bytes: options.inflight_bytes_max().unwrap_or(0),
        check_quorum: true,
        pre_vote: options.pre_vote,
        limit_empty_appends: true,
        seed: options.seed,
        log_level: options.log_level,
        ..Config::new(options.id)
    }
}

fn restore(
    storage: &mut LogCache,
    mut hard_state: HardState,
    before_first: EntryId,
    entries: &[Entry],
    conf_state: ConfState,
    applied: u64,
) -> Result<(), BootError> {
    let last = entries.last().map_or(before_first.index, |entry| entry.index);
    // DIFF(etcd): etcd starts, and skips the new entries up to `applied`.
    if applied > last {
        return Err(BootError::LogBehindBackend { applied, last });
    }
    if applied < before_first.index {
        return Err(BootError::BackendBehindLog { applied, first: before_first.index });
    }
    // Raft has no configuration of only learners.
    let conf_state = if conf_state.voters.is_empty() { ConfState::default() } else { conf_state };
    let metadata =
        raft::SnapshotMetadata { conf_state, index: before_first.index, term: before_first.term };
    storage.replace(Snapshot { metadata, ..Snapshot::default() })?;
    // The stored commit index may be too low, because it is not always fsynced. Everything that the
    // backend has on disk was committed.
    hard_state.commit = hard_state.commit.max(applied);
    storage.set_hard_state(hard_state);
    storage.append(entries);
    storage.commit(&entries[..entries.partition_point(|entry| entry.index <= applied)]);
    storage.evict(applied);
    Ok(())
}
