//! Monitors a running member: acts on the verdicts of its [`Comparator`], and says what is due.

mod findings;
mod journal_keeper;
mod learners;
mod snapshots;

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use cluster::{Cluster, PeerRelease};
use datadir::DataDir;
use datadir::boot::Start;
use platform::Disk;
use raft::Message;
use replica::comparison::{Comparator, Demand, Standing};
use replica::{ConfProposal, Event, MemberType};
use shell::MemberWords;

use self::journal_keeper::{JournalKeeper, is_local_published};
use self::learners::LearnerWatch;
use self::snapshots::HeldSnapshots;
use crate::journal::Stage;
use crate::{Blocker, HashCheckResult, HealFiles, History, Loss, Status};

/// The delay before a promotion is retried.
const PROMOTION_BACKOFF: Duration = Duration::from_secs(1);
/// How long a member runs on corrupted data after a stop that has not led to a repair. The time
/// doubles with each such stop, up to 85 minutes.
const RESUME_BACKOFF: Duration = Duration::from_secs(5);
const RESUME_DOUBLINGS_MAX: u32 = 10;
/// After this time without a rejected message, the next one is reported again.
const REJECTION_REPORT_RESET: Duration = Duration::from_secs(60);

/// The options of a [`Monitor`].
#[derive(Clone, Copy, Debug)]
pub struct MonitorOptions {
    /// The time between two routine hash checks, if the operator has set it.
    pub interval: Option<Duration>,
    /// Whether clients wait for the first hash check, which takes the place of etcd's
    /// `InitialCorruptCheck`.
    pub checks_before_serving: bool,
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
    /// Whether something has happened that needs a hash check at once.
    is_check_due: bool,
    promotion_at: Duration,
    /// The member does not stop before this time.
    earliest_stop: Duration,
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
            is_check_due: false,
            promotion_at: Duration::ZERO,
            earliest_stop,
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

    /// Whether the result that clients must wait for after a start is there.
    pub fn has_passed_first_check(&self) -> bool {
        let result = self.last_result();
        !self.options.checks_before_serving
            || matches!(result, Some(HashCheckResult::Confirmed | HashCheckResult::Unknown))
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

    /// Tells the comparator what self-healing needs, before it is polled and before it takes a
    /// result. Returns whether it may be polled yet.
    ///
    /// For each comparison of the newest revision, the owner collects a
    /// [`HashCheck`](crate::HashCheck) even without a quorum, and calls [`Monitor::on_hash_check`].
    /// Unless this is a dry run, it first repairs the corrupted pages that can be repaired.
    pub fn update_demand(&mut self, comparator: &mut Comparator, cluster: &Cluster) -> bool {
        let is_unconfirmed = self.last_result() != Some(HashCheckResult::Confirmed);
        let awaits_verdict = self.is_verifying() || awaits_promotion(cluster);
        let needs_help = !self.is_sound()
            || self.is_corrupted
            || self.alarm.is_some()
            || !self.alarms.is_empty()
            || comparator.standing() == Standing::Outvoted;
        comparator.set_demand(Demand {
            is_due: std::mem::take(&mut self.is_check_due),
            is_urgent: needs_help
                || (awaits_verdict && is_unconfirmed)
                || !self.has_passed_first_check(),
            interval: self.options.interval,
        });
        is_local_published(cluster)
            || self.is_corrupted
            || self.rejected_at.is_some()
            || !self.snapshots.messages.is_empty()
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
        self.is_check_due |= is_first;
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

    fn is_verifying(&self) -> bool {
        self.journal.desired.meta.is_provisional
    }

    /// Defers a snapshot until a hash check has finished.
    pub fn hold_snapshot(&mut self, message: Message) {
        self.snapshots.messages.push(message);
        self.is_check_due |= self.last_result() < Some(HashCheckResult::Disputed);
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
            self.is_check_due = true;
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
        Ok(None)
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
}

fn awaits_promotion(cluster: &Cluster) -> bool {
    cluster.is_local_learner() && MemberType::from_id(cluster.local_id()) == Some(MemberType::Voter)
}
