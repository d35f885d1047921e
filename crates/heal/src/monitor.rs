//! Monitors a running member: keeps its journal, and acts on the results of its audits.

mod audits;
mod journal_keeper;
mod learners;

use std::io;
use std::time::Duration;

use audit::{Healing, History, Verdict, View};
use cluster::Cluster;
use datadir::DataDir;
use datadir::boot::Start;
use platform::Disk;
use replica::{ConfProposal, MemberType};
use shell::MemberWords;

use self::journal_keeper::JournalKeeper;
use self::learners::LearnerWatch;
use crate::journal::Stage;
use crate::{Blocker, HealFiles, Loss, Status};

/// The delay before a promotion is retried.
const PROMOTION_BACKOFF: Duration = Duration::from_secs(1);
/// How long a member runs on corrupted data after a stop that has not led to a repair. The time
/// doubles with each such stop, up to 85 minutes.
const RESUME_BACKOFF: Duration = Duration::from_secs(5);
const RESUME_DOUBLINGS_MAX: u32 = 10;
/// After this time without a rejected message, the next one is reported again.
const REJECTION_REPORT_RESET: Duration = Duration::from_secs(60);

/// The state of the member at the moment.
#[derive(Clone, Copy, Debug)]
pub struct MemberState<'a> {
    /// What its auditor sees.
    pub view: View<'a>,
    /// The time since the Unix epoch. It is only reported.
    pub time: Duration,
    /// [`HealFiles::history`], and all that the member has applied since.
    pub history: &'a History,
}

/// What the owner of a [`Monitor`] must do.
#[derive(Debug)]
pub enum Action {
    /// Propose the promotion of this member.
    Promote(ConfProposal),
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
    status: Status,
    promotion_at: Duration,
    /// The member does not stop before this time.
    earliest_stop: Duration,
    /// Whether the last audit has found the data correct.
    is_verified: bool,
    /// When a message from a different history was last rejected.
    rejected_at: Option<Duration>,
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
    pub fn new(files: DataDir<D>, is_dry_run: bool, start: &Start) -> io::Result<Self> {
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
            status: Status { is_dry_run, ..Status::default() },
            promotion_at: Duration::ZERO,
            earliest_stop,
            is_verified: false,
            rejected_at: None,
            learners: LearnerWatch::default(),
            alarm: None,
        })
    }

    /// Whether clients may be served. A replacement must first have verified its data and got its
    /// predecessor's vote.
    pub fn may_serve(&self, cluster: &Cluster) -> bool {
        !self.journal.is_provisional_on_disk() && !awaits_promotion(cluster)
    }

    /// The value of [`View::healing`].
    pub fn healing(&self, cluster: &Cluster) -> Healing {
        let meta = &self.journal.desired.meta;
        Healing {
            has_known_origin: meta.has_known_origin,
            confirmed_term: meta.confirmed_term,
            is_provisional: meta.is_provisional,
            awaits_promotion: awaits_promotion(cluster),
        }
    }

    /// Why the last write of the journal has failed, if it has. Polls retry it.
    pub fn journal_error(&self) -> Option<&io::Error> {
        self.journal.error()
    }

    /// The verdict of the last audit.
    pub fn last_verdict(&self) -> Option<Verdict> {
        self.status.last_audit.map(|audit| audit.verdict)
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
    /// a while, and so worth a report and an [audit](audit::Event::HistoryRejected).
    pub fn note_rejection(&mut self, uptime: Duration) -> bool {
        let is_first = self.rejected_at.is_none_or(|at| uptime > at + REJECTION_REPORT_RESET);
        self.rejected_at = Some(uptime);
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

    fn is_dry_run(&self) -> bool {
        self.status.is_dry_run
    }

    /// Returns what is due. Called several times a second.
    ///
    /// # Errors
    /// If the journal has a flag that is no longer safe, and even overwriting it in place fails.
    /// The member must then stop.
    pub fn poll(&mut self, state: MemberState<'_>) -> io::Result<Option<Action>> {
        let View { uptime, cluster, releases, .. } = state.view;
        self.update_journal(state)?;
        self.learners.check(uptime, cluster, releases);
        let may_promote = self.is_verified
            && !self.journal.is_provisional_on_disk()
            && !self.is_dry_run()
            && uptime >= self.promotion_at;
        if !may_promote || !awaits_promotion(cluster) {
            return Ok(None);
        }
        self.promotion_at = uptime + PROMOTION_BACKOFF;
        // The audit's linearizable read has shown that this learner is ready.
        let promotion = ConfProposal::promotion(cluster.local_id(), 0);
        Ok(Some(Action::Promote(ConfProposal { needs_ready_learner: false, ..promotion })))
    }

    fn update_journal(&mut self, state: MemberState<'_>) -> io::Result<()> {
        let updated = self.journal.update(state.view.uptime, state.view.cluster, state.history);
        if self.is_dry_run() { Ok(()) } else { updated }
    }
}

fn awaits_promotion(cluster: &Cluster) -> bool {
    cluster.is_local_learner() && MemberType::from_id(cluster.local_id()) == Some(MemberType::Voter)
}
