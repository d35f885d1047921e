//! The parameters of a member.

use crate::logger::Level;

/// The value for "no limit" in the size limits of [`Config`].
pub const NO_LIMIT: u64 = u64::MAX;
/// The ID that no member has. It means "no leader" or "no vote".
pub const NONE: u64 = 0;
/// Recipient ID of `StorageAppend` messages, which tell the application to write to stable storage.
pub const LOCAL_APPEND_THREAD: u64 = u64::MAX;
/// Recipient ID of `StorageApply` messages, which tell the application to apply committed entries.
pub const LOCAL_APPLY_THREAD: u64 = u64::MAX - 1;

/// Whether `id` is [`LOCAL_APPEND_THREAD`] or [`LOCAL_APPLY_THREAD`] and not the ID of a member.
pub const fn is_local_target(id: u64) -> bool {
    id == LOCAL_APPEND_THREAD || id == LOCAL_APPLY_THREAD
}

/// How a leader makes sure that it is still the leader before it serves a read: thesis §6.4.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadOnlyOption {
    /// The leader confirms that it still leads by exchanging heartbeats with a quorum.
    #[default]
    Safe,
    /// The leader serves reads at once, because it assumes that no other leader can be elected
    /// within an election timeout after it last heard from a quorum. Stale reads are possible when
    /// clocks run at different speeds or a process is paused for long. Requires `check_quorum`.
    LeaseBased,
}

/// The parameters of a member. Times are in ticks, which are calls of
/// [`RawNode::tick`](crate::RawNode::tick), and sizes are in bytes.
#[derive(Clone, Debug)]
pub struct Config {
    /// The member's ID, unique in the cluster and never reused. It must not be 0,
    /// [`LOCAL_APPEND_THREAD`] or [`LOCAL_APPLY_THREAD`].
    pub id: u64,
    /// Election timeout: ticks without a message from the leader until a follower starts an
    /// election. The actual timeout is chosen at random from `election_tick..2 * election_tick`
    /// each time. Must be greater than `heartbeat_tick`; ten times as much is recommended.
    pub election_tick: u32,
    /// Heartbeat interval of a leader.
    pub heartbeat_tick: u32,
    /// Index of the last entry that the application applied before a restart. Entries up to it are
    /// not passed to the application again, so the stored configuration must include their changes.
    pub applied: u64,
    /// Deliver storage work as messages instead of through `Ready` and `advance`.
    ///
    /// `Ready::messages` then contains `StorageAppend` messages for [`LOCAL_APPEND_THREAD`] and
    /// `StorageApply` messages for [`LOCAL_APPLY_THREAD`]. Each recipient must handle its messages
    /// in order and drop none. The content of an append message must be durable before its
    /// `responses` are delivered, whether to other members or to this one.
    pub async_storage_writes: bool,
    /// The application handles snapshots and recovery itself, as etcd's server does.
    ///
    /// - It installs a snapshot only after the entries that it was given before, so Raft passes one
    ///   on without waiting for apply.
    /// - It sends only snapshots that list their recipient, so Raft refuses any other.
    /// - At a restart, it raises the commit index over each configuration change that a later one
    ///   proves committed, so Raft campaigns without waiting for a leader's commit index.
    /// - It detects diverged logs, so Raft never returns
    ///   [`Error::LogDiverged`](crate::Error::LogDiverged).
    pub app_manages_recovery: bool,
    /// Maximum size of the encoded entries in one append message; 0 means one entry per message.
    pub max_size_per_msg: u64,
    /// Maximum size of the encoded committed entries that are passed to the application but not yet
    /// acknowledged as applied; 0 means `max_size_per_msg`.
    pub max_committed_size_per_ready: u64,
    /// Maximum payload of the uncommitted entries in a leader's log, above which the leader drops
    /// proposals; 0 means no limit. Entries count until they are applied.
    pub max_uncommitted_entries_size: u64,
    /// Maximum number of append messages in flight to one follower.
    pub max_inflight_msgs: usize,
    /// Maximum payload in flight to one follower; 0 means no limit.
    pub max_inflight_bytes: u64,
    /// A leader steps down when it has not heard from a quorum for an election timeout, and a
    /// member that has heard from its leader within an election timeout ignores vote requests.
    pub check_quorum: bool,
    /// Before an election, ask the other members whether it could be won. This keeps a member that
    /// was partitioned from disrupting the cluster when it returns: thesis §9.6.
    pub pre_vote: bool,
    /// How reads are confirmed.
    pub read_only_option: ReadOnlyOption,
    /// Followers drop proposals instead of forwarding them to the leader.
    pub disable_proposal_forwarding: bool,
    /// A leader appends configuration changes without checking them against the current
    /// configuration. This is for applications that check changes themselves; an impossible change
    /// fails when it is applied. A change of the voters must still be applied before the next.
    pub disable_conf_change_validation: bool,
    /// A leader that is removed or demoted to a learner becomes a follower.
    pub step_down_on_removal: bool,
    /// A leader answers only one heartbeat response of a follower per tick with an empty append.
    /// That still recovers lost appends. Otherwise each read costs such an append while entries are
    /// in flight, as in etcd.
    pub limit_empty_appends: bool,
    /// Seed of the randomized election timeouts. It is combined with `id`, so that members with
    /// equal seeds have different timeouts.
    pub seed: u64,
    /// Lowest level of the log lines that are kept for
    /// [`RawNode::take_log_lines`](crate::RawNode::take_log_lines); with `None` no lines are
    /// formatted.
    pub log_level: Option<Level>,
}

impl Config {
    /// A configuration with etcd's timeouts and no limits except 256 append messages in flight.
    pub const fn new(id: u64) -> Self {
        Self {
            id,
            election_tick: 10,
            heartbeat_tick: 1,
            applied: 0,
            async_storage_writes: false,
            app_manages_recovery: false,
            max_size_per_msg: NO_LIMIT,
            max_committed_size_per_ready: 0,
            max_uncommitted_entries_size: 0,
            max_inflight_msgs: 256,
            max_inflight_bytes: 0,
            check_quorum: false,
            pre_vote: false,
            read_only_option: ReadOnlyOption::Safe,
            disable_proposal_forwarding: false,
            disable_conf_change_validation: false,
            step_down_on_removal: false,
            limit_empty_appends: false,
            seed: 0,
            log_level: None,
        }
    }

    /// Checks that the parameters are valid and consistent with each other.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if self.id == NONE {
            return Err(ConfigError::NoneId);
        }
        if is_local_target(self.id) {
            return Err(ConfigError::LocalTargetId);
        }
        if self.heartbeat_tick == 0 {
            return Err(ConfigError::HeartbeatTick);
        }
        if self.election_tick <= self.heartbeat_tick {
            return Err(ConfigError::ElectionTick);
        }
        if self.election_tick > u32::MAX / 2 {
            return Err(ConfigError::ElectionTickTooLarge);
        }
        if self.max_inflight_msgs == 0 {
            return Err(ConfigError::MaxInflightMsgs);
        }
        if self.max_inflight_bytes != 0 && self.max_inflight_bytes < self.max_size_per_msg {
            return Err(ConfigError::MaxInflightBytes);
        }
        let needs_check = self.read_only_option == ReadOnlyOption::LeaseBased;
        if needs_check && !self.check_quorum {
            return Err(ConfigError::LeaseWithoutCheckQuorum);
        }
        Ok(())
    }
}

/// Why a member cannot start with a [`Config`] and the storage it was given.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// `id` is 0.
    #[error("cannot use none as id")]
    NoneId,
    /// `id` is [`LOCAL_APPEND_THREAD`] or [`LOCAL_APPLY_THREAD`].
    #[error("cannot use local target as id")]
    LocalTargetId,
    /// `heartbeat_tick` is 0.
    #[error("heartbeat tick must be greater than 0")]
    HeartbeatTick,
    /// `election_tick` is not greater than `heartbeat_tick`.
    #[error("election tick must be greater than heartbeat tick")]
    ElectionTick,
    /// `2 * election_tick` does not fit into 32 bits.
    #[error("election tick is too large")]
    ElectionTickTooLarge,
    /// `max_inflight_msgs` is 0.
    #[error("max inflight messages must be greater than 0")]
    MaxInflightMsgs,
    /// `max_inflight_bytes` is smaller than `max_size_per_msg`.
    #[error("max inflight bytes must be >= max message size")]
    MaxInflightBytes,
    /// `read_only_option` is `LeaseBased` but `check_quorum` is off: without it a leader's lease
    /// never ends.
    #[error("CheckQuorum must be enabled when ReadOnlyOption is ReadOnlyLeaseBased")]
    LeaseWithoutCheckQuorum,
    /// The storage failed to return its initial state.
    #[error(transparent)]
    Storage(#[from] crate::StorageError),
    /// The stored configuration is invalid, for example because it has no voters.
    #[error("unable to restore config: {0}")]
    ConfState(#[from] crate::ConfChangeError),
    /// The stored configuration contradicts itself, for example because a member is both voter and
    /// learner.
    #[error("stored config contradicts itself: {0}")]
    ConfStateNotEquivalent(String),
    /// The storage has no configuration, and its log does not begin with one either.
    #[error("the storage has entries but no config; store the config that the cluster began with")]
    ConfStateMissing,
    /// The entries that the application has applied or compacted may have changed the stored
    /// configuration, so the member could win an election with outdated voters.
    #[error(
        "the stored config at index {index} may lack changes up to the applied index {applied}; \
         store a snapshot at that index before the start"
    )]
    ConfStateOutdated {
        /// The [index of the stored configuration](crate::Storage::conf_state_index).
        index: u64,
        /// [`Config::applied`], or the index of the last compacted entry.
        applied: u64,
    },
    /// The stored commit index or `applied` is outside the stored log.
    #[error("{id:x} {name} {index} is out of range [{low}, {high}]")]
    OutOfRange {
        /// The member's ID.
        id: u64,
        /// The name of the value: `state.commit` or `applied`.
        name: &'static str,
        /// The value.
        index: u64,
        /// The lowest valid value.
        low: u64,
        /// The highest valid value.
        high: u64,
    },
}
