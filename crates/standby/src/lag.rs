//! Measures a standby's replication lag.
//!
//! The standby makes linearizable reads. When one completes, it has everything that was committed
//! when the read began. That needs nothing of the voters but Raft, and only the standby's own
//! clock.

use std::time::Duration;

use known_bugs::known_bug;
use raft::{Message, MessageType};

/// The longest pause between two reads.
const INTERVAL_MAX: Duration = Duration::from_secs(1);
/// Information from the leader stays valid for this many intervals.
const VALID_INTERVALS: u32 = 4;
/// RBAC state that may be older than this never authorises a change, whatever the staleness bound
/// is.
const PERMISSIONS_AGE_MAX: Duration = Duration::from_secs(5);

/// What a standby knows about its lag. All times count from the start of the member, and include
/// suspends.
#[derive(Clone, Copy, Debug)]
pub struct Lag {
    bound: Duration,
    /// How long a leader may send nothing.
    leader_timeout: Duration,
    /// The age of the data at startup, by the wall clock.
    initial_age: Option<Duration>,
    /// The start time of the last successful read.
    confirmed_at: Option<Duration>,
    /// The highest commit index that the leader has reported.
    commit_index: u64,
    /// When the leader last reported its commit index.
    commit_reported_at: Duration,
    /// When the leader last sent any message.
    last_message_at: Duration,
}

impl Lag {
    /// `bound` is the maximum data age at which stale reads are served. `initial_age` is the
    /// current age, if an earlier run has recorded it. A leader is forgotten after no message for
    /// `leader_timeout`.
    #[must_use]
    pub fn new(bound: Duration, leader_timeout: Duration, initial_age: Option<Duration>) -> Self {
        Self {
            bound,
            leader_timeout,
            initial_age,
            confirmed_at: None,
            commit_index: 0,
            commit_reported_at: Duration::ZERO,
            last_message_at: Duration::ZERO,
        }
    }

    /// The staleness bound: the maximum data age at which stale reads are served.
    #[must_use]
    pub fn bound(&self) -> Duration {
        self.bound
    }

    /// The pause between two reads.
    #[must_use]
    pub fn interval(&self) -> Duration {
        (self.bound / VALID_INTERVALS).min(INTERVAL_MAX)
    }

    /// Records the success of a linearizable read that began at this time.
    pub fn on_read(&mut self, started_at: Duration) {
        self.confirmed_at = self.confirmed_at.max(Some(started_at));
    }

    /// Records the age that the wall clock now gives to the data of the earlier run. A machine may
    /// start with a clock that is behind, and correct it later.
    pub fn on_wall_clock(&mut self, age: Duration, now: Duration) {
        self.initial_age = self.initial_age.map(|first| first.max(age.saturating_sub(now)));
    }

    /// Records a message of another member that goes to Raft. A heartbeat says nothing about the
    /// lag, since its commit index ends at what the receiver has.
    pub fn on_message(&mut self, message: &Message, now: Duration) {
        if known_bug!("standby-current-by-heartbeat") && message.msg_type == MessageType::Heartbeat
        {
            self.on_read(now);
        }
        if matches!(message.msg_type, MessageType::App | MessageType::Heartbeat) {
            self.last_message_at = now;
        }
        let commit_index = match message.msg_type {
            MessageType::App => message.commit,
            MessageType::ReadIndexResp => message.index,
            _ => return,
        };
        self.commit_index = self.commit_index.max(commit_index);
        self.commit_reported_at = now;
    }

    /// The standby has all writes that are older than this; `None` if it has never been known to be
    /// current.
    #[must_use]
    pub fn age(&self, now: Duration) -> Option<Duration> {
        match self.confirmed_at {
            Some(at) => Some(now.saturating_sub(at)),
            None => self.initial_age.map(|age| age.saturating_add(now)),
        }
    }

    /// Whether stale reads may be served. An earlier run does not count, because the wall clock may
    /// have been set.
    #[must_use]
    pub fn is_within_bound(&self, now: Duration) -> bool {
        self.is_confirmed_within(self.bound, now)
    }

    /// Whether a read has succeeded in this run.
    #[must_use]
    pub fn has_been_current(&self) -> bool {
        self.confirmed_at.is_some()
    }

    /// Whether the standby may forward an RPC to the leader without a linearizable read before it.
    #[must_use]
    pub fn is_recently_confirmed(&self, now: Duration) -> bool {
        self.is_confirmed_within(self.bound.min(PERMISSIONS_AGE_MAX), now)
            && !self.is_partitioned(now)
    }

    /// The message that makes the standby `id` forget its leader, if it is cut off. Raft makes only
    /// voters do that, so watches that require a leader would stay open and silent.
    #[must_use]
    pub fn forget_leader(&self, id: u64, now: Duration) -> Option<Message> {
        let msg_type = MessageType::ForgetLeader;
        self.is_partitioned(now).then(|| Message { msg_type, to: id, ..Message::default() })
    }

    /// The committed entries after `applied`, each of which makes at most one revision; `None` if
    /// that is not known.
    #[must_use]
    pub fn revisions(&self, applied: u64, now: Duration) -> Option<u64> {
        let window = self.interval() * VALID_INTERVALS;
        let unapplied_entries = self.commit_index.saturating_sub(applied);
        let is_catching_up =
            unapplied_entries > 0 && now.saturating_sub(self.commit_reported_at) <= window;
        let is_lag_known = is_catching_up || self.is_confirmed_within(window, now);
        if is_lag_known { Some(unapplied_entries) } else { None }
    }

    fn is_partitioned(&self, now: Duration) -> bool {
        now.saturating_sub(self.last_message_at) > self.leader_timeout
    }

    fn is_confirmed_within(&self, max_age: Duration, now: Duration) -> bool {
        self.confirmed_at.is_some_and(|at| now.saturating_sub(at) <= max_age)
    }
}
