//! Decides when a member compares its data, and whom it asks.
//!
//! A member compares all of its data after it has started or installed a snapshot, and then at an
//! interval that grows with the database. In between it compares the hashes that compactions have
//! recorded, which costs nothing. Those come from digests in memory, so a member also compares all
//! of its data when the scrub has found a record that differs from its digest.
//!
//! etcd applies no entry while it computes a hash. So a member of etcd is asked only for a hash
//! that it has recorded, unless its vote is needed: to decide a difference that has been found, or
//! for a majority if the database is [small](SMALL_BYTES).

use std::time::Duration;

use datadir::Standing;

use super::View;
use super::trust::Recorded;
use crate::{Plan, Purpose, Verdict};

/// The shortest interval between routine comparisons.
const INTERVAL_MIN: Duration = Duration::from_secs(60);
/// The average rate at which the routine comparisons of all members make each of them hash.
const HASHED_BYTES_PER_SEC: u64 = 256 << 10;
/// Up to this size, a hash takes no longer than a backend commit.
const SMALL_BYTES: u64 = 4 << 20;
/// The time that the other members get to finish a compaction of a small database.
const COMPACTION_DELAY: Duration = Duration::from_secs(5);
/// How soon a member without a verdict notices that its peers have changed.
const PEER_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum delay before a comparison is repeated.
const RETRY_BACKOFF: Duration = Duration::from_millis(250);
/// How many times that delay doubles while the member waits for a verdict.
const URGENT_DOUBLINGS_MAX: u32 = 4;

/// How much the member needs a verdict.
#[derive(Clone, Copy, Debug)]
pub(super) struct Needs {
    pub(super) standing: Standing,
    /// Whether a repair or a start waits for one.
    pub(super) is_urgent: bool,
    /// Whether there is a sign of a difference.
    pub(super) is_in_doubt: bool,
    /// Whether the members of quorate may be too few for a majority.
    pub(super) lacks_votes: bool,
    /// Whether further comparisons without a result would change the standing.
    pub(super) awaits_result: bool,
}

impl Needs {
    /// Whether members of etcd are asked to compute a hash.
    fn asks_etcd(self, view: View<'_>) -> bool {
        let is_needed = needs_etcd(view) || self.lacks_votes;
        self.is_in_doubt || self.is_urgent || (view.database_bytes <= SMALL_BYTES && is_needed)
    }
}

/// Whether the voters have no majority without a member of etcd.
fn needs_etcd(view: View<'_>) -> bool {
    !view.cluster.is_quorum(view.cluster.voters().filter(|voter| !view.is_etcd(voter.id)).count())
}

/// What a routine comparison requests; `None` if there is nothing to compare.
pub(super) fn plan(purpose: Purpose, needs: Needs, view: View<'_>) -> Option<Plan> {
    if purpose == Purpose::Newest {
        return Some(Plan { asks_etcd: needs.asks_etcd(view), ..Plan::newest(view.reader) });
    }
    // A member that lacks the hash of the last compaction computes one. For an earlier compaction
    // it does not.
    let compacted = view.reader.compact_revision();
    let mut hashes = view.reader.compaction_hashes().into_iter();
    let hash = hashes.rfind(|it| view.database_bytes <= SMALL_BYTES || it.revision < compacted)?;
    Some(Plan::at(hash.revision))
}

#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// The time between routine comparisons, if the operator has set it.
    interval: Option<Duration>,
    /// Whether something has happened since the last comparison began that needs another at once.
    is_requested: bool,
    /// When the next comparison of the newest revision is due, or when the running one began.
    due_at: Duration,
    /// The number of consecutive comparisons that have not confirmed the data.
    retries: u32,
    /// The revision of the newest hash that a compaction has recorded.
    last_compaction: Option<i64>,
    compaction_due_at: Option<Duration>,
    /// The numbers of members and of connected peers at the last poll.
    peers: (usize, usize),
}

impl Schedule {
    pub(super) fn new(interval: Option<Duration>) -> Self {
        Self { interval, ..Self::default() }
    }

    pub(super) fn request(&mut self) {
        self.is_requested = true;
    }

    pub(super) fn due_at(&self) -> Duration {
        let due_at = if self.is_requested { Duration::ZERO } else { self.due_at };
        self.compaction_due_at.map_or(due_at, |at| at.min(due_at))
    }

    /// While a retry is pending, polls must notice the peers that connect. Otherwise they only look
    /// for compactions, whose comparison is delayed anyway.
    pub(super) fn poll_interval(&self) -> Duration {
        if self.retries > 0 { PEER_POLL_INTERVAL } else { COMPACTION_DELAY }
    }

    /// Returns the comparison that is due.
    pub(super) fn poll(&mut self, view: View<'_>) -> Option<Purpose> {
        let peers = (view.cluster.members().len(), view.connected);
        self.is_requested |= std::mem::replace(&mut self.peers, peers) != peers && self.retries > 0;
        let compaction = view.reader.compaction_hashes().pop().map(|hash| hash.revision);
        if std::mem::replace(&mut self.last_compaction, compaction) != compaction {
            self.compaction_due_at.get_or_insert(view.uptime + COMPACTION_DELAY);
        }
        if self.compaction_due_at.take_if(|due_at| view.uptime >= *due_at).is_some() {
            return Some(Purpose::Compaction);
        }
        (self.is_requested || view.uptime >= self.due_at).then_some(Purpose::Newest)
    }

    /// Records that a comparison of the newest revision begins.
    pub(super) fn begin(&mut self, now: Duration) {
        if std::mem::take(&mut self.is_requested) {
            self.retries = 0;
        }
        self.due_at = now;
    }

    /// Sets the time of the next comparison. A new finding is tested at once.
    pub(super) fn finish(
        &mut self,
        purpose: Purpose,
        result: Recorded,
        needs: Needs,
        view: View<'_>,
    ) {
        let now = view.uptime;
        let is_new = result.is_new || result.has_new_suspect;
        // Each comparison makes all members hash.
        let bytes = view.database_bytes.saturating_mul(view.cluster.members().len() as u64);
        let routine = Duration::from_secs(bytes / HASHED_BYTES_PER_SEC).max(INTERVAL_MIN);
        let interval = self.interval.unwrap_or(routine);
        // A retry would only make the members hash again, with the same result.
        let is_futile = needs_etcd(view) && !needs.asks_etcd(view) && !needs.awaits_result;
        let is_settled = (result.verdict == Verdict::Confirmed || is_futile) && !needs.is_urgent;
        match purpose {
            Purpose::Compaction if is_new => self.compaction_due_at = Some(now + RETRY_BACKOFF),
            Purpose::Compaction => self.is_requested |= needs.standing.is_contradicted(),
            Purpose::Newest if is_new => self.rest(now, RETRY_BACKOFF),
            Purpose::Newest if is_settled => self.rest(now, interval),
            Purpose::Newest => {
                self.back_off(now, interval, needs.is_urgent || needs.standing.is_tied());
            }
        }
    }

    fn rest(&mut self, now: Duration, interval: Duration) {
        self.retries = 0;
        self.due_at = now.saturating_add(interval);
    }

    /// Schedules a retry. The delay begins with the duration of the last comparison, so that
    /// members with a large database do not hash all the time, and then doubles.
    fn back_off(&mut self, now: Duration, interval: Duration, is_urgent: bool) {
        let doublings =
            if is_urgent { self.retries.min(URGENT_DOUBLINGS_MAX) } else { self.retries };
        let elapsed = now.saturating_sub(self.due_at).max(RETRY_BACKOFF);
        let delay = elapsed.saturating_mul(2_u32.saturating_pow(doublings));
        self.retries = self.retries.saturating_add(1);
        self.due_at = now.saturating_add(interval.min(delay));
    }
}
