//! Monitors a running member: drives its [`Comparator`] with hash checks, and says what is due.

mod findings;
mod journal_keeper;
mod learners;
mod snapshots;

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use cluster::hashes::revision_to_ask;
use cluster::{Cluster, PeerRelease};
use mvcc::KvHash;
use platform::Disk;
use raft::Message;
use replica::boot::Start;
use replica::comparison::{Comparator, Marker, Standing};
use replica::data_dir::DataDir;
use replica::{ConfProposal, Event, MemberType};
use shell::MemberWords;

use self::journal_keeper::{JournalKeeper, is_local_published};
use self::learners::LearnerWatch;
use self::snapshots::HeldSnapshots;
use crate::journal::Stage;
use crate::{Blocker, HashCheckResult, HealFiles, History, Loss, Status};

/// The delay before a promotion is retried.
const PROMOTION_BACKOFF: Duration = Duration::from_secs(1);
/// How many times the backoff between inconclusive hash checks doubles.
const DOUBLINGS_MAX: u32 = 4;
/// How long a member runs on corrupted data after a stop that has not led to a repair. The time
/// doubles with each such stop, up to 85 minutes.
const RESUME_BACKOFF: Duration = Duration::from_secs(5);
const RESUME_DOUBLINGS_MAX: u32 = 10;
/// After this time without a rejected message, the next one is reported again.
const REJECTION_REPORT_RESET: Duration = Duration::from_secs(60);

/// The options of a [`Monitor`].
#[derive(Clone, Copy, Debug)]
pub struct MonitorOptions {
    /// The time between two routine hash checks.
    pub interval: Duration,
    /// Whether the monitor only checks and reports.
    pub is_dry_run: bool,
}

/// The state of the member at the moment.
#[derive(Clone, Copy, Debug)]
pub struct MemberState<'a> {
    /// The time since the member has started.
    pub uptime: Duration,
    /// The time since the Unix epoch. It is only reported.
    pub time: Duration,
    /// The members.
    pub cluster: &'a Cluster,
    /// The releases of the other members, by ID.
    pub releases: &'a BTreeMap<u64, PeerRelease>,
    /// The IDs in the raised CORRUPT alarms.
    pub alarms: &'a [u64],
    /// The store.
    pub reader: &'a mvcc::Reader,
    /// [`HealFiles::history`], and all that the member has applied since.
    pub history: &'a History,
}

/// What the owner of a [`Monitor`] must do.
#[derive(Debug)]
pub enum Action {
    /// Run a hash check at these revisions, where 0 is each member's newest. Unless this is a dry
    /// run, first repair the corrupted pages that can be repaired. Call [`Monitor::on_hash_check`]
    /// before the next poll.
    HashCheck(Vec<i64>),
    /// Pass this event to the replica.
    Consensus(Event),
    /// Send the deferred snapshot.
    SendSnapshot(Message),
    /// Propose to disarm this member's CORRUPT alarm.
    ClearAlarm(u64),
    /// Pass this history to [`History::adopt`].
    Adopt(History),
    /// The data is unusable, for this reason. Call [`Monitor::record_loss`], exit at once, and
    /// restart.
    Stop(Loss, String),
}

/// Monitors the data of a running member for corruption.
#[derive(Debug)]
pub struct Monitor<D> {
    journal: JournalKeeper<D>,
    options: MonitorOptions,
    status: Status,
    comparator: Comparator,
    marker: Marker<D>,
    promotion_at: Duration,
    /// The member does not stop before this time.
    earliest_stop: Duration,
    /// The revision of the running hash check.
    revision: i64,
    /// Whether the last hash check found the data correct, although a majority has different data.
    is_correct_minority: bool,
    /// Whether any hash check has had that result since the data was last confirmed.
    was_correct_minority: bool,
    /// Whether corruption was detected by the last hash check, or since.
    is_corrupted: bool,
    /// When a message from a different history was last rejected.
    rejected_at: Option<Duration>,
    alarms: Vec<u64>,
    snapshots: HeldSnapshots,
    learners: LearnerWatch,
    alarm: Option<Alarm>,
}

/// Why a member needs an operator: a message, followed by that of an obstacle.
#[derive(Clone, Debug)]
struct Alarm {
    text: String,
    blocker: Option<Blocker>,
}

impl From<Blocker> for Alarm {
    fn from(blocker: Blocker) -> Self {
        Self { text: String::new(), blocker: Some(blocker) }
    }
}

impl<D: Disk> Monitor<D> {
    /// Creates the monitor of a member that has just started in this way.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn new(files: DataDir<D>, options: MonitorOptions, start: &Start) -> io::Result<Self> {
        let marker = Marker::load(files.clone());
        let mut keeper = JournalKeeper::load(HealFiles(files))?;
        let journal = &mut keeper.desired;
        journal.meta.has_known_origin |= matches!(start, Start::Founder | Start::First(_));
        let mut earliest_stop = Duration::ZERO;
        if matches!(start, Start::Corrupted(_)) {
            journal.stage = Stage::Healthy;
            earliest_stop =
                RESUME_BACKOFF * (1 << journal.meta.resumptions.min(RESUME_DOUBLINGS_MAX));
            journal.meta.resumptions = journal.meta.resumptions.saturating_add(1);
        }
        Ok(Self {
            journal: keeper,
            options,
            status: Status { is_dry_run: options.is_dry_run, ..Status::default() },
            comparator: Comparator::new(marker.standing()),
            marker,
            promotion_at: Duration::ZERO,
            earliest_stop,
            revision: 0,
            is_correct_minority: false,
            was_correct_minority: false,
            is_corrupted: false,
            rejected_at: None,
            alarms: Vec::new(),
            snapshots: HeldSnapshots::default(),
            learners: LearnerWatch::default(),
            alarm: None,
        })
    }

    /// Whether clients may be served. A successor must first have verified its data and got its
    /// predecessor's vote.
    pub fn may_serve(&self, cluster: &Cluster) -> bool {
        !self.journal.is_provisional_on_disk() && !awaits_promotion(cluster)
    }

    /// What the hash checks have shown about the member's data.
    pub fn standing(&self) -> Standing {
        self.comparator.standing()
    }

    /// Why the last write of the journal has failed, if it has. Polls retry it.
    pub fn journal_error(&self) -> Option<&io::Error> {
        self.journal.error()
    }

    /// The result of the last hash check.
    pub fn last_result(&self) -> Option<HashCheckResult> {
        self.status.last_hash_check.map(|hash_check| hash_check.result)
    }

    /// The value of [`PeerReport::is_sound`](crate::PeerReport::is_sound). Other members must see
    /// it before the next hash check begins. Of two corrupted members, at least one then knows of
    /// the other, and stays.
    pub fn is_sound(&self) -> bool {
        self.last_result() < Some(HashCheckResult::Outvoted)
    }

    /// Whether the next hash check needs responses from all voters, and not only from a majority
    /// that confirms the data. An alarm may be disarmed only if no voter differs, a replacement
    /// needs a majority without this member, and a single voter can put its origin in doubt.
    pub fn must_hear_all(&self) -> bool {
        let has_origin = self.journal.desired.meta.has_known_origin || self.is_verifying();
        !self.alarms.is_empty() || !self.is_sound() || !has_origin
    }

    /// Why this member needs an operator, with the commands for it.
    pub fn alarm(&self, words: &MemberWords) -> Option<String> {
        match &self.alarm {
            Some(Alarm { text, blocker: Some(blocker) }) => {
                Some(format!("{text}{}", blocker.describe(words)))
            }
            Some(Alarm { text, blocker: None }) => Some(text.clone()),
            None => self.learners.alarm.clone(),
        }
    }

    /// The status reported to operators.
    pub fn status(&self) -> Status {
        Status {
            alarm: self.alarm(&MemberWords::default()),
            repairs: self.journal.desired.meta.repairs,
            replacements: self.journal.desired.meta.replacements,
            last_replacement: self.journal.desired.meta.last_replacement.clone(),
            ..self.status.clone()
        }
    }

    /// Counts pages that were repaired.
    pub fn note_repaired(&mut self, pages: u64) {
        let repairs = &mut self.journal.desired.meta.repairs;
        repairs.pages = repairs.pages.saturating_add(pages);
    }

    /// Records that [`History::admits`] has rejected a message. Returns whether it is the first for
    /// a while, and so worth a report.
    pub fn note_rejection(&mut self, uptime: Duration) -> bool {
        let is_first = self.rejected_at.is_none_or(|at| uptime > at + REJECTION_REPORT_RESET);
        self.rejected_at = Some(uptime);
        if is_first {
            self.check_soon();
        }
        is_first
    }

    /// Like [`HealFiles::record_loss`], but keeps what the member knows even if the journal was
    /// deleted.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn record_loss(&self, loss: Loss, reason: &str) -> io::Result<()> {
        let mut journal = self.journal.desired.clone();
        loss.record(reason, &mut journal);
        self.journal.files.save(&journal)
    }

    /// Records that an operator has removed the member in this
    /// [incarnation](crate::Join::incarnation).
    ///
    /// # Errors
    /// If the disk fails.
    pub fn record_removal(&self, incarnation: &str) -> io::Result<()> {
        let mut journal = self.journal.desired.clone();
        Loss::Membership.record("the member was removed", &mut journal);
        journal.meta.removed_in = Some(incarnation.to_owned());
        self.journal.files.save(&journal)
    }

    fn confirmed_hash(&self) -> Option<KvHash> {
        let (hash, compact_revision, revision) = self.journal.desired.meta.confirmed_hash?;
        Some(KvHash { hash, compact_revision, revision })
    }

    fn is_verifying(&self) -> bool {
        self.journal.desired.meta.is_provisional
    }

    /// Defers a snapshot until a hash check has finished.
    pub fn hold_snapshot(&mut self, message: Message) {
        self.snapshots.messages.push(message);
        if self.last_result() < Some(HashCheckResult::Disputed) {
            self.check_soon();
        }
    }

    /// Records that a snapshot has replaced the data.
    pub fn on_snapshot(&mut self) {
        self.comparator.on_snapshot();
    }

    fn check_soon(&mut self) {
        self.comparator.compare_soon();
    }

    /// Returns what is due. Called several times a second.
    ///
    /// # Errors
    /// If the journal has a flag that is no longer safe, and even overwriting it in place fails.
    /// The member must then stop.
    pub fn poll(&mut self, state: MemberState<'_>) -> io::Result<Option<Action>> {
        let MemberState { uptime, cluster, .. } = state;
        let is_corrupted = state.reader.has_met_corruption()
            || self.corruption_outside_hash_checks(state).is_some();
        let is_newly_corrupted = is_corrupted && !self.is_corrupted;
        if is_newly_corrupted || state.alarms != self.alarms {
            self.is_corrupted = is_corrupted;
            self.alarms = state.alarms.to_vec();
            self.check_soon();
        }
        self.update_journal(state)?;
        self.learners.check(uptime, cluster, state.releases);
        let is_verified =
            self.last_result() == Some(HashCheckResult::Confirmed) || self.is_correct_minority;
        let may_promote = is_verified
            && !self.journal.is_provisional_on_disk()
            && !self.options.is_dry_run
            && uptime >= self.promotion_at;
        if may_promote && awaits_promotion(cluster) {
            self.promotion_at = uptime + PROMOTION_BACKOFF;
            // The hash check's linearizable read has shown that this learner is ready.
            let promotion = ConfProposal::promotion(cluster.local_id(), 0);
            let promotion = ConfProposal { needs_ready_learner: false, ..promotion };
            return Ok(Some(Action::Consensus(Event::ProposeConfChange(promotion))));
        }
        // If the quorum needs the receivers of the snapshots, no hash check can end before they
        // have them.
        let is_trusted = self.last_result() < Some(HashCheckResult::Disputed);
        let must_skip_check = !self.snapshots.messages.is_empty()
            && !self.snapshots.has_quorum_without_receivers(cluster);
        if is_trusted && must_skip_check {
            return Ok(self.snapshots.messages.pop().map(Action::SendSnapshot));
        }
        let may_check = is_local_published(cluster)
            || is_corrupted
            || self.rejected_at.is_some()
            || !self.snapshots.messages.is_empty();
        if may_check && self.comparator.begin_if_due(uptime) {
            return Ok(Some(self.start_hash_check(state)));
        }
        Ok(None)
    }

    fn start_hash_check(&mut self, state: MemberState<'_>) -> Action {
        self.revision = state.reader.current_revision();
        let mut revisions = revisions_to_compare(self.revision, state);
        let is_unconfirmed =
            self.last_result().is_some_and(|result| result != HashCheckResult::Confirmed);
        if is_unconfirmed && let Some(confirmed) = self.confirmed_hash() {
            // The hash of the last confirmed revision shows which side has changed since.
            revisions.push(confirmed.revision);
        }
        Action::HashCheck(revisions)
    }

    fn corruption_outside_hash_checks(&self, state: MemberState<'_>) -> Option<&'static str> {
        if state.reader.has_met_corrupted_record() {
            return Some("a read has met a damaged row");
        }
        if self.journal.files.is_database_gone() { Some("its file was deleted") } else { None }
    }

    fn update_journal(&mut self, state: MemberState<'_>) -> io::Result<()> {
        let updated = self.journal.update(state.uptime, state.cluster, state.history);
        if self.options.is_dry_run { Ok(()) } else { updated }
    }

    /// Sets the time of the next hash check.
    fn schedule_hash_check(&mut self, now: Duration, result: HashCheckResult, was_healthy: bool) {
        let interval = self.options.interval;
        match result {
            HashCheckResult::Confirmed if self.alarms.is_empty() => {
                self.comparator.rest(now, interval);
            }
            HashCheckResult::Outvoted | HashCheckResult::Corrupted if was_healthy => {
                self.comparator.repeat(now);
            }
            _ => self.comparator.back_off(now, interval, DOUBLINGS_MAX),
        }
    }
}

fn awaits_promotion(cluster: &Cluster) -> bool {
    cluster.is_local_learner() && MemberType::from_id(cluster.local_id()) == Some(MemberType::Voter)
}

/// The newest revision, and during an alarm that of the last compaction, whose hash may have caused
/// the alarm.
fn revisions_to_compare(current: i64, state: MemberState<'_>) -> Vec<i64> {
    let newest = revision_to_ask(current, state.reader.compact_revision());
    if state.alarms.is_empty() {
        return vec![newest];
    }
    let compaction = state.reader.compaction_hashes().pop();
    [newest].into_iter().chain(compaction.map(|hash| hash.revision)).collect()
}
