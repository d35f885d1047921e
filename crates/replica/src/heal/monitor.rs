//! Decides when a running member audits its data, and what follows from the result.

use std::io;
use std::time::Duration;

use cluster::{Cluster, Member};
use platform::Disk;
use raft::Message;

use super::journal::{Journal, Stage};
use super::successor::Role;
use super::{Audit, Files, Verdict};
use crate::{ConfProposal, Event};

/// The least pause before an audit without a result, or a promotion, is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// How often the pause between audits without a result doubles.
const DOUBLINGS_MAX: u32 = 4;
/// After running for this long, a member forgets its earlier replacements.
const STABLE_AFTER: Duration = Duration::from_secs(60 * 60);

/// The state of the member at the moment.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    /// The time since the member has started.
    pub uptime: Duration,
    /// The members.
    pub cluster: &'a Cluster,
    /// The ids in the raised CORRUPT alarms.
    pub alarms: &'a [u64],
    /// The store.
    pub reader: &'a mvcc::Reader,
}

/// What the owner of a [`Monitor`] must do.
#[derive(Debug)]
pub enum Action {
    /// Audit the data at these revisions, where 0 is each member's newest. Call [`Monitor::on_audit`] before the next poll.
    Audit(Vec<i64>),
    /// Log the result of an audit, which differs from the one before.
    Report(Verdict),
    /// Pass this event to the replica.
    Consensus(Event),
    /// Send the snapshot that was held back.
    SendSnapshot(Message),
    /// Propose the end of this member's CORRUPT alarm.
    ClearAlarm(u64),
    /// The data is damaged, for this reason. Call [`Monitor::mark_lost`], end the process at once, and start again.
    Stop(String),
}

/// Watches over the data of a running member.
#[derive(Debug)]
pub struct Monitor<D> {
    files: Files<D>,
    journal: Journal,
    interval: Duration,
    /// When the next audit is due, or when the running one began.
    audit_at: Duration,
    promotion_at: Duration,
    /// The number of audits in a row that have left a question open.
    retries: u32,
    verdict: Option<Verdict>,
    alarms: Vec<u64>,
    /// Snapshots for other members, which wait for an audit.
    snapshots: Vec<Message>,
}

impl<D: Disk> Monitor<D> {
    /// Creates the monitor of a member that has just started. `interval` is the time between two routine audits.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn new(files: Files<D>, interval: Duration) -> io::Result<Self> {
        Ok(Self {
            journal: files.load()?,
            files,
            interval,
            audit_at: Duration::ZERO,
            promotion_at: Duration::ZERO,
            retries: 0,
            verdict: None,
            alarms: Vec::new(),
            snapshots: Vec::new(),
        })
    }

    /// Whether clients may be served. A successor must first have verified its data and got its predecessor's vote.
    pub fn may_serve(&self, cluster: &Cluster) -> bool {
        !self.is_verifying() && !awaits_promotion(cluster)
    }

    /// The result of the last audit.
    pub fn verdict(&self) -> Option<Verdict> {
        self.verdict
    }

    /// Like [`Files::mark_lost`], but keeps the members even if the journal was deleted.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn mark_lost(&self) -> io::Result<()> {
        self.files.save(&Journal { stage: Stage::Lost, ..self.journal.clone() })
    }

    fn is_verifying(&self) -> bool {
        matches!(self.journal.stage, Stage::Verifying { .. })
    }

    /// Holds a snapshot back until an audit has ended. Otherwise a damaged leader could make its data that of the majority.
    pub fn hold_snapshot(&mut self, message: Message) {
        self.snapshots.push(message);
        if self.verdict != Some(Verdict::Disputed) {
            self.audit_soon();
        }
    }

    /// Makes the next audit due, for example because a snapshot has replaced the data.
    pub fn audit_soon(&mut self) {
        (self.audit_at, self.retries) = (Duration::ZERO, 0);
    }

    /// Returns what is due. Called several times a second.
    ///
    /// # Errors
    /// If the journal cannot be written.
    pub fn poll(&mut self, facts: Facts<'_>) -> io::Result<Option<Action>> {
        let Facts { uptime, cluster, .. } = facts;
        if facts.reader.has_met_damage() {
            return Ok(Some(Action::Stop("a read has found the database damaged".to_owned())));
        }
        if self.files.is_database_gone() {
            return Ok(Some(Action::Stop("the database was deleted".to_owned())));
        }
        if facts.alarms != self.alarms {
            self.alarms = facts.alarms.to_vec();
            self.audit_soon();
        }
        // Until its own name is applied, a new member still replays the past of the cluster.
        let has_arrived = cluster.member(cluster.local_id()).is_some_and(Member::is_published);
        let is_confirmed = self.verdict == Some(Verdict::Confirmed);
        if has_arrived && (is_confirmed || !self.is_verifying()) {
            self.record_sound(facts)?;
        }
        if is_confirmed && awaits_promotion(cluster) && uptime >= self.promotion_at {
            self.promotion_at = uptime + 4 * RETRY_PAUSE;
            // The audit's linearizable read has shown that this learner is ready.
            let promotion = ConfProposal::promotion(cluster.local_id(), 0);
            let promotion = ConfProposal { needs_ready_learner: false, ..promotion };
            return Ok(Some(Action::Consensus(Event::ProposeConfChange(promotion))));
        }
        if uptime >= self.audit_at && (has_arrived || !self.snapshots.is_empty()) {
            self.audit_at = uptime;
            return Ok(Some(Action::Audit(revisions_to_compare(facts))));
        }
        Ok(None)
    }

    fn record_sound(&mut self, facts: Facts<'_>) -> io::Result<()> {
        let mut journal = self.journal.at(Stage::Sound, facts.cluster);
        if facts.uptime > STABLE_AFTER {
            journal.attempts = 0;
        }
        if journal != self.journal {
            self.files.save(&journal)?;
            self.journal = journal;
        }
        Ok(())
    }

    /// Takes the result of an audit, or the damage that it has found.
    pub fn on_audit(&mut self, facts: Facts<'_>, audit: Result<Audit, String>) -> Vec<Action> {
        let audit = match audit {
            Ok(audit) => audit,
            Err(damage) => return vec![self.stop(&damage)],
        };
        let verdict = audit.verdict(facts.cluster);
        let mut actions = Vec::new();
        if self.verdict.replace(verdict) != Some(verdict) {
            actions.push(Action::Report(verdict));
        } else if verdict == Verdict::Outvoted {
            // It takes two audits, because the hash of an etcd member can be wrong during a compaction.
            return vec![self.stop("its hash differs from that of a majority of the voters")];
        }
        actions.extend(self.snapshots.drain(..).map(|message| release(message, verdict)));
        if verdict == Verdict::Confirmed {
            let refuted = self.alarms.iter().filter(|id| audit.refutes_alarm(**id, facts.cluster));
            actions.extend(refuted.copied().map(Action::ClearAlarm));
        }
        self.schedule(facts.uptime, verdict);
        actions
    }

    fn stop(&self, damage: &str) -> Action {
        let what = match self.is_verifying() {
            true => "the data from the leader failed verification",
            false => "the database is damaged",
        };
        Action::Stop(format!("{what}: {damage}"))
    }

    /// Sets the time of the next audit. Repetitions follow the duration of an audit, so that they do not keep members
    /// with a large database hashing all the time.
    fn schedule(&mut self, now: Duration, verdict: Verdict) {
        let took = now.saturating_sub(self.audit_at);
        let retries = std::mem::take(&mut self.retries);
        let pause = match verdict {
            Verdict::Confirmed if self.alarms.is_empty() => self.interval,
            Verdict::Outvoted => RETRY_PAUSE,
            _ => {
                self.retries = DOUBLINGS_MAX.min(retries + 1);
                self.interval.min(took.max(RETRY_PAUSE) * (1 << retries))
            }
        };
        self.audit_at = now.saturating_add(pause);
    }
}

fn awaits_promotion(cluster: &Cluster) -> bool {
    cluster.is_local_learner() && Role::of(cluster.local_id()) == Some(Role::Voter)
}

/// Sends a snapshot unless the data is in doubt. If no voter can be compared, the cluster needs the receiver for its quorum.
fn release(message: Message, verdict: Verdict) -> Action {
    match verdict {
        Verdict::Confirmed | Verdict::Unknown => Action::SendSnapshot(message),
        Verdict::Disputed | Verdict::Outvoted => {
            let status = raft::SnapshotStatus::Failure;
            Action::Consensus(Event::SnapshotSent { to: message.to, status })
        }
    }
}

/// The newest revision, and during an alarm that of the last compaction, whose hash may have caused the alarm.
fn revisions_to_compare(facts: Facts<'_>) -> Vec<i64> {
    let current = facts.reader.current_revision();
    // For the compact revision, a member that has run the compaction answers with the hash from before it.
    let newest = if current == facts.reader.compact_revision() { 0 } else { current };
    let compaction = facts.reader.compaction_hashes().pop().filter(|_| !facts.alarms.is_empty());
    [newest].into_iter().chain(compaction.map(|hash| hash.revision)).collect()
}
