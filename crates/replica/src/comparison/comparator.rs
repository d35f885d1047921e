//! Decides when a member compares its data, and what follows from the verdicts.
//!
//! A member compares all of its data after it has started or installed a snapshot, and then at an
//! interval that grows with the database. In between it compares the hashes that compactions have
//! recorded, which costs nothing.
//!
//! etcd applies no entry while it computes a hash. So a member of etcd is asked only for a hash
//! that it has recorded, unless the database is [small](SMALL_BYTES) and its vote is needed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster::hashes::revision_to_ask;
use cluster::{Cluster, PeerRelease};
use mvcc::Reader;

use super::{Comparison, Standing, Verdict};

/// The shortest interval between routine comparisons.
const INTERVAL_MIN: Duration = Duration::from_secs(60);
/// The average rate at which the routine comparisons of all members make each of them hash.
const HASHED_BYTES_PER_SEC: u64 = 256 << 10;
/// Up to this size, a hash takes no longer than a backend commit.
const SMALL_BYTES: u64 = 4 << 20;
/// The time that the other members get to finish a compaction of a small database.
const COMPACTION_DELAY: Duration = Duration::from_secs(5);
/// The minimum delay before a comparison is repeated.
const RETRY_BACKOFF: Duration = Duration::from_millis(250);
/// After this many retries without a result, the data no longer counts as unverified.
const UNVERIFIED_RETRIES: u32 = 2;

/// The state of the member at the moment.
#[derive(Clone, Copy, Debug)]
pub struct LocalView<'a> {
    /// The time since the member has started.
    pub uptime: Duration,
    /// The members.
    pub cluster: &'a Cluster,
    /// The releases of the other members, by ID.
    pub releases: &'a BTreeMap<u64, PeerRelease>,
    /// The number of other members that are connected.
    pub connected: usize,
    /// The store.
    pub reader: &'a Reader,
    /// The bytes of the database that are in use.
    pub database_bytes: u64,
}

impl LocalView<'_> {
    /// Whether this is the only member, and so its own majority.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.cluster.members().map(|member| member.id).eq([self.cluster.local_id()])
    }

    fn is_small(&self) -> bool {
        self.database_bytes <= SMALL_BYTES
    }

    /// Whether the voters have no majority without a member of etcd.
    fn needs_etcd(&self) -> bool {
        let is_etcd = |id| matches!(self.releases.get(&id), Some(PeerRelease::Other(_)));
        !self.cluster.is_quorum(self.cluster.voters().filter(|voter| !is_etcd(voter.id)).count())
    }

    /// The time between routine comparisons. Each of them makes all members hash.
    #[must_use]
    pub fn interval(&self) -> Duration {
        let bytes = self.database_bytes.saturating_mul(self.cluster.members().len() as u64);
        Duration::from_secs(bytes / HASHED_BYTES_PER_SEC).max(INTERVAL_MIN)
    }
}

/// Which hash a comparison uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// That of the newest revision, which the members compute.
    Newest,
    /// That which a compaction has recorded.
    Compaction,
}

/// What to request from the other members, each of which must first catch up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The revision, where 0 is each member's newest.
    pub revision: i64,
    /// Whether members of etcd are asked, too.
    pub asks_etcd: bool,
}

impl Plan {
    /// Asks all members for the hash of all data that this one has.
    #[must_use]
    pub fn newest(reader: &Reader) -> Self {
        let revision = revision_to_ask(reader.current_revision(), reader.compact_revision());
        Self { revision, asks_etcd: true }
    }

    /// Whether a member that runs this release is asked.
    #[must_use]
    pub fn asks(self, release: PeerRelease) -> bool {
        self.asks_etcd || matches!(release, PeerRelease::Quorate { .. })
    }
}

/// Schedules a member's comparisons, and keeps its [`Standing`].
#[derive(Debug, Default)]
pub struct Comparator {
    standing: Standing,
    /// The last verdict against the member, until a majority confirms its data. Only a repeated
    /// verdict counts, because a hash of etcd can be wrong during a compaction.
    suspicion: Option<Verdict>,
    /// A compaction's hash confirms the data only if it covers this revision.
    doubted_revision: i64,
    /// Whether the present data was outvoted in this run. The member then stops comparing: new
    /// values could hide a wrong one from the hash while clients can still read it.
    is_final: bool,
    /// When the next comparison of the newest revision is due, or when the running one began.
    due_at: Duration,
    /// The number of consecutive comparisons that have not confirmed the data.
    retries: u32,
    /// The revision of the newest hash that a compaction has recorded.
    last_compaction: Option<i64>,
    compaction_due_at: Option<Duration>,
    /// The numbers of members and of connected peers at the last poll.
    peers: (usize, usize),
    /// The members that have differed in the last comparison.
    suspects: BTreeSet<u64>,
    dissenters: BTreeSet<u64>,
}

impl Comparator {
    /// The comparator of a member that starts with this [standing](super::Marker::standing).
    #[must_use]
    pub fn new(standing: Standing) -> Self {
        Self { standing, doubted_revision: i64::MAX, ..Self::default() }
    }

    /// What is known about the member's data.
    #[must_use]
    pub fn standing(&self) -> Standing {
        self.standing
    }

    /// The members that have differed in two comparisons in a row: from the majority, or without
    /// one from this member.
    #[must_use]
    pub fn dissenters(&self) -> &BTreeSet<u64> {
        &self.dissenters
    }

    /// Whether no comparison is due within a second, unless the member's state changes.
    #[must_use]
    pub fn is_idle(&self, uptime: Duration) -> bool {
        let due_at = self.compaction_due_at.map_or(self.due_at, |at| at.min(self.due_at));
        self.is_final || due_at > uptime + Duration::from_secs(1)
    }

    /// Makes a comparison of the newest revision due.
    pub fn compare_soon(&mut self) {
        self.due_at = Duration::ZERO;
        self.retries = 0;
    }

    /// Records that a snapshot has replaced the data.
    pub fn on_snapshot(&mut self) {
        let is_outvoted = self.standing == Standing::Outvoted;
        *self = Self::new(if is_outvoted { Standing::Outvoted } else { Standing::Unverified });
    }

    /// Begins a comparison of the newest revision, if one is due.
    pub fn begin_if_due(&mut self, uptime: Duration) -> bool {
        let is_due = uptime >= self.due_at;
        if is_due {
            self.due_at = uptime;
        }
        is_due
    }

    /// Returns the comparison that is due. The owner then makes a linearizable read, carries out
    /// the [plan](Comparator::plan), and calls [`Comparator::finish`] even if any of that fails.
    pub fn poll(&mut self, view: LocalView<'_>) -> Option<Purpose> {
        if self.is_final {
            return None;
        }
        let peers = (view.cluster.members().len(), view.connected);
        if std::mem::replace(&mut self.peers, peers) != peers && self.retries > 0 {
            self.compare_soon();
        }
        let compaction = view.reader.compaction_hashes().pop().map(|hash| hash.revision);
        if std::mem::replace(&mut self.last_compaction, compaction) != compaction {
            self.compaction_due_at.get_or_insert(view.uptime + COMPACTION_DELAY);
        }
        if self.compaction_due_at.take_if(|due_at| view.uptime >= *due_at).is_some() {
            return Some(Purpose::Compaction);
        }
        self.begin_if_due(view.uptime).then_some(Purpose::Newest)
    }

    /// What a member that has caught up requests; `None` if there is nothing to compare.
    pub fn plan(&mut self, purpose: Purpose, view: LocalView<'_>) -> Option<Plan> {
        self.doubted_revision = self.doubted_revision.min(view.reader.current_revision());
        if purpose == Purpose::Newest {
            return Some(Plan { asks_etcd: self.asks_etcd(view), ..Plan::newest(view.reader) });
        }
        // A member that lacks the hash of the last compaction computes one. For an earlier
        // compaction it does not.
        let compacted = view.reader.compact_revision();
        let mut hashes = view.reader.compaction_hashes().into_iter();
        let hash = hashes.rfind(|hash| view.is_small() || hash.revision < compacted)?;
        Some(Plan { revision: hash.revision, asks_etcd: true })
    }

    /// Whether members of etcd are asked to compute a hash.
    fn asks_etcd(&self, view: LocalView<'_>) -> bool {
        let is_in_doubt = self.suspicion.is_some() || self.standing.is_contradicted();
        view.is_small() && (is_in_doubt || view.needs_etcd())
    }

    /// Whether a comparison shows a new tie, so that the owner must set
    /// [`Comparison::unlogged_put`].
    #[must_use]
    pub fn needs_wal(&self, comparison: &Comparison, cluster: &Cluster) -> bool {
        !self.standing.is_contradicted() && comparison.verdict(cluster) == Verdict::Disputed
    }

    /// Takes the result of what [`Comparator::poll`] has returned; `None` if nothing was compared.
    pub fn finish(
        &mut self,
        purpose: Purpose,
        comparison: Option<&Comparison>,
        view: LocalView<'_>,
    ) {
        let cluster = view.cluster;
        let mut verdict = match comparison {
            Some(comparison) => comparison.verdict(cluster),
            None if view.is_alone() => Verdict::Confirmed,
            None => Verdict::Unknown,
        };
        let mut has_new_suspect = false;
        if let Some(comparison) = comparison {
            let revision = comparison.local.revision;
            if matches!(verdict, Verdict::Disputed | Verdict::Outvoted) {
                self.doubted_revision = self.doubted_revision.max(revision);
            } else if purpose == Purpose::Compaction && revision < self.doubted_revision {
                verdict = Verdict::Unknown;
            }
            has_new_suspect = self.record_suspects(comparison, cluster);
        }
        self.dissenters.retain(|id| cluster.member(*id).is_some());
        let must_repeat = match (purpose, verdict) {
            (Purpose::Compaction, Verdict::Unknown) => has_new_suspect,
            _ => self.record(verdict) || has_new_suspect,
        };
        let now = view.uptime;
        // A retry would only make the members hash again, with the same result.
        let is_futile =
            view.needs_etcd() && !self.asks_etcd(view) && self.standing != Standing::Unverified;
        match purpose {
            Purpose::Compaction if must_repeat => {
                self.compaction_due_at = Some(now + RETRY_BACKOFF)
            }
            Purpose::Compaction => {}
            Purpose::Newest if must_repeat => self.repeat(now),
            Purpose::Newest if verdict == Verdict::Confirmed || is_futile => {
                self.rest(now, view.interval())
            }
            Purpose::Newest => self.back_off(now, view.interval(), u32::MAX),
        }
    }

    /// Returns whether a member differs that did not in the last comparison.
    fn record_suspects(&mut self, comparison: &Comparison, cluster: &Cluster) -> bool {
        let votes = comparison.votes();
        let suspects = BTreeSet::from_iter(votes.dissenters(cluster));
        let has_voted = |id: &u64| *id == cluster.local_id() || votes.others.contains_key(id);
        self.dissenters.retain(|id| !has_voted(id) || suspects.contains(id));
        self.dissenters.extend(suspects.intersection(&self.suspects));
        self.suspects = suspects;
        !self.suspects.is_subset(&self.dissenters)
    }

    /// Changes the standing by a verdict. Returns whether that needs to be repeated to count.
    pub fn record(&mut self, verdict: Verdict) -> bool {
        let is_outvoted = self.standing == Standing::Outvoted;
        match verdict {
            Verdict::Confirmed => {
                self.standing = Standing::Sound;
                self.suspicion = None;
                self.is_final = false;
            }
            Verdict::Unknown if is_outvoted => {}
            Verdict::Unknown => {
                let is_exhausted = self.retries >= UNVERIFIED_RETRIES && self.suspicion.is_none();
                if is_exhausted || self.standing == Standing::Disputed {
                    self.standing = Standing::Sound;
                }
            }
            _ if self.suspicion.replace(verdict) != Some(verdict) => return true,
            Verdict::Disputed if is_outvoted => {}
            Verdict::Disputed => self.standing = Standing::Disputed,
            Verdict::Outvoted => {
                self.standing = Standing::Outvoted;
                self.is_final = true;
            }
        }
        false
    }

    /// Schedules the next routine comparison.
    pub fn rest(&mut self, now: Duration, interval: Duration) {
        self.retries = 0;
        self.due_at = now.saturating_add(interval);
    }

    /// Schedules a comparison that tests a finding.
    pub fn repeat(&mut self, now: Duration) {
        self.rest(now, RETRY_BACKOFF);
    }

    /// Schedules a retry. The delay begins with the duration of the last comparison, so that
    /// members with a large database do not hash all the time, and doubles up to `doublings_max`
    /// times.
    pub fn back_off(&mut self, now: Duration, interval: Duration, doublings_max: u32) {
        let elapsed = now.saturating_sub(self.due_at).max(RETRY_BACKOFF);
        let factor = 2_u32.saturating_pow(self.retries.min(doublings_max));
        self.retries = self.retries.saturating_add(1);
        self.due_at = now.saturating_add(interval.min(elapsed.saturating_mul(factor)));
    }
}
