//! The state machine that schedules a member's audits, carries them out, and keeps their results.

mod etcd_checks;
mod health;
mod round;
mod schedule;
mod snapshots;
mod trust;

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use cluster::{Cluster, PeerRelease};
use datadir::findings::Findings;
use datadir::{DataDir, Standing};
use mvcc::Reader;
use platform::Disk;

use self::etcd_checks::EtcdChecks;
use self::health::Health;
use self::round::Round;
use self::schedule::{Needs, Schedule};
use self::snapshots::HeldSnapshots;
use self::trust::Trust;
use crate::{Effect, Event, Notice, Outcome, Permits, Purpose, Summary, Task, Verdict};

/// The options of an [`Auditor`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// The interval of etcd's periodic check, if it is on.
    pub periodic_check: Option<Duration>,
    /// The interval of etcd's check of the compactions' hashes, if it is on.
    pub compaction_check: Option<Duration>,
    /// Set with self-healing, also in a dry run.
    pub self_heal: Option<SelfHeal>,
}

/// The options of self-healing.
#[derive(Clone, Copy, Debug, Default)]
pub struct SelfHeal {
    /// The time between routine audits, if the operator has set it.
    pub interval: Option<Duration>,
    /// Whether clients wait for the first audit, which takes the place of etcd's
    /// `InitialCorruptCheck`.
    pub checks_before_serving: bool,
    /// Whether the member only reports what it would do.
    pub is_dry_run: bool,
}

/// What the journal of self-healing says about the member's data.
#[derive(Clone, Copy, Debug, Default)]
pub struct Healing {
    /// See [`LocalState::has_known_origin`](crate::LocalState::has_known_origin).
    pub has_known_origin: bool,
    /// The last term of the data when a majority last confirmed it.
    pub confirmed_term: u64,
    /// Whether the data is a replacement's, which has never been verified.
    pub is_provisional: bool,
    /// Whether the member promotes itself once it is confirmed.
    pub awaits_promotion: bool,
}

/// The state of the member at the moment.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// The time since the member has started.
    pub uptime: Duration,
    /// Raft's term.
    pub term: u64,
    /// The leader, or [`raft::NONE`].
    pub leader: u64,
    /// The commit index.
    pub committed: u64,
    /// The applied index, from no later than the present revision of the store.
    pub applied: u64,
    /// The members.
    pub cluster: &'a Cluster,
    /// The releases of the other members, by ID.
    pub releases: &'a BTreeMap<u64, PeerRelease>,
    /// The number of other members that are connected.
    pub connected: usize,
    /// The IDs in the raised CORRUPT alarms.
    pub alarms: &'a [u64],
    /// The store.
    pub reader: &'a Reader,
    /// The bytes of the database that are in use.
    pub database_bytes: u64,
    /// It counts only with self-healing.
    pub healing: Healing,
}

impl View<'_> {
    /// Whether this is the only member, and so its own majority.
    fn is_alone(&self) -> bool {
        self.cluster.members().map(|member| member.id).eq([self.cluster.local_id()])
    }

    fn is_etcd(&self, id: u64) -> bool {
        matches!(self.releases.get(&id), Some(PeerRelease::Other(_)))
    }
}

/// What the pending [`Task`] is for.
#[derive(Debug)]
enum Activity {
    Audit(Box<Round>),
    /// The member looks for a peer that objects to its data.
    Inquiry,
    /// An audit of data that a snapshot replaces.
    Void,
}

/// Audits the data of one member.
#[derive(Debug)]
pub struct Auditor<D> {
    files: DataDir<D>,
    member_id: u64,
    trust: Trust,
    schedule: Schedule,
    etcd_checks: EtcdChecks,
    /// Set with self-healing.
    health: Option<Health>,
    snapshots: HeldSnapshots,
    activity: Option<Activity>,
    is_hash_requested: bool,
    /// What the file says; `None` if it could not be read or written.
    stored: Option<Findings>,
    published: Option<Summary>,
}

impl<D: Disk> Auditor<D> {
    /// The auditor of a member that starts. Also returns why the findings of earlier runs cannot be
    /// read. They may have stopped the member, so it then waits as in a tie with all voters.
    pub fn new(files: DataDir<D>, cluster: &Cluster, options: Options) -> (Self, io::Result<()>) {
        let member_id = cluster.local_id();
        let loaded = Findings::load(&files, member_id);
        let stored = loaded.as_ref().ok().cloned();
        let findings = stored.clone().unwrap_or_else(|| Findings {
            standing: Standing::Disputed,
            opponents: cluster.voters().map(|it| it.id).filter(|id| *id != member_id).collect(),
            confirmation: None,
        });
        let auditor = Self {
            files,
            member_id,
            trust: Trust::new(findings),
            schedule: Schedule::new(options.self_heal.and_then(|it| it.interval)),
            etcd_checks: EtcdChecks::new(&options),
            health: options.self_heal.map(Health::new),
            snapshots: HeldSnapshots::default(),
            activity: None,
            is_hash_requested: false,
            stored,
            published: None,
        };
        (auditor, loaded.map(drop))
    }

    /// What the audits have found. The owner publishes this before the member starts.
    pub fn summary(&self) -> Summary {
        let standing = self.trust.standing();
        let mut permits = Permits::of(standing);
        permits.send_snapshots |= self.trust.is_unopposed();
        permits.lead &= !self.snapshots.yields_leadership();
        Summary {
            standing,
            permits,
            opponents: self.trust.opponents().clone(),
            dissenters: self.trust.dissenters().clone(),
            is_sound: self.health.as_ref().is_none_or(Health::is_sound),
            awaits_first_audit: self.health.as_ref().is_some_and(Health::awaits_first_audit),
        }
    }

    /// Stores what the member must know after a restart, if that has changed. The owner calls this
    /// after the effects of each event, so that a stalled disk does not delay them.
    ///
    /// # Errors
    /// If a standing cannot be stored. The next call tries again.
    pub fn store(&mut self) -> io::Result<()> {
        let findings = self.trust.findings();
        if self.stored.as_ref() == Some(&findings) {
            return Ok(());
        }
        match findings.store(&self.files, self.member_id) {
            Ok(()) => self.stored = Some(findings),
            // A missing confirmation only leaves less evidence for a tie.
            Err(_) if self.stored.as_ref().is_some_and(|it| it.standing == findings.standing) => {}
            Err(error) => {
                self.stored = None;
                return Err(error);
            }
        }
        Ok(())
    }

    /// How long the owner may wait before the next [`Event::Wake`].
    pub fn idle_time(&self, uptime: Duration) -> Duration {
        let is_waiting = self.activity.is_some() || self.trust.is_final();
        let due_at =
            [(!is_waiting).then(|| self.schedule.due_at()), self.etcd_checks.due_at(uptime)];
        let due_at = due_at.into_iter().flatten().min().unwrap_or(Duration::MAX);
        due_at.saturating_sub(uptime).min(self.schedule.poll_interval())
    }

    /// Handles one event.
    ///
    /// # Panics
    /// If an outcome is not that of the pending task.
    pub fn handle(&mut self, event: Event, view: View<'_>, out: &mut Vec<Effect>) {
        let first_effect = out.len();
        match event {
            Event::Wake => self.wake(view, out),
            Event::Done(outcome) => self.advance(outcome, view, out),
            Event::HashRequested => self.is_hash_requested = true,
            Event::HistoryRejected => {
                self.health.iter_mut().for_each(Health::record_rejection);
                self.schedule.request();
            }
            // Raft ignores such a snapshot.
            Event::SnapshotReceived(index) if index <= view.committed => {}
            Event::SnapshotReceived(_) | Event::SnapshotInstalled => {
                self.trust.record_snapshot();
                self.schedule.request();
                self.activity = self.activity.take().map(|_| Activity::Void);
            }
            Event::SnapshotWanted(message) => self.gate_snapshot(message, out),
        }
        let summary = self.summary();
        if self.published.as_ref() != Some(&summary) {
            self.published = Some(summary.clone());
            out.insert(first_effect, Effect::Publish(summary));
        }
    }

    fn gate_snapshot(&mut self, message: raft::Message, out: &mut Vec<Effect>) {
        match &self.health {
            _ if !self.summary().permits.send_snapshots => {
                out.push(Effect::WithholdSnapshot(message.to));
            }
            Some(health) if !health.is_dry_run() => {
                self.snapshots.hold(message);
                if health.is_trusted() {
                    self.schedule.request();
                }
            }
            _ => out.push(Effect::SendSnapshot(message)),
        }
    }

    fn wake(&mut self, view: View<'_>, out: &mut Vec<Effect>) {
        if let Some(health) = &mut self.health {
            if health.has_news(view, &self.files) {
                self.schedule.request();
            }
            if health.is_trusted() {
                self.snapshots.release_for_quorum(view.cluster, out);
            }
        }
        if self.activity.is_some() {
            return;
        }
        if std::mem::take(&mut self.is_hash_requested) && self.trust.is_unsuspecting() {
            self.activity = Some(Activity::Inquiry);
            return out.push(Effect::Perform(Task::AskStandings));
        }
        self.begin_due_audit(view, out);
    }

    fn begin_due_audit(&mut self, view: View<'_>, out: &mut Vec<Effect>) {
        let may_begin = match &self.health {
            Some(health) => health.may_begin(view) || !self.snapshots.is_empty(),
            None => view.leader != raft::NONE,
        };
        if !may_begin || (self.trust.is_final() && !self.needs(view).is_urgent) {
            return;
        }
        if self.trust.notices_changed_record(view.reader) {
            self.schedule.request();
        }
        // A check of etcd that has begun goes first, and a new one last, so that none starves.
        let mut check = self.etcd_checks.pending(view, out);
        let mut purpose = check.map(|check| check.purpose()).or_else(|| self.schedule.poll(view));
        if purpose.is_none() {
            check = self.etcd_checks.poll(view, out);
            purpose = check.map(|check| check.purpose());
        }
        let Some(purpose) = purpose else { return };
        if purpose == Purpose::Newest {
            self.schedule.begin(view.uptime);
        }
        let round = Round::new(purpose, check, self.health.is_some());
        let task = round.first_task(view);
        self.go_on(Box::new(round), task, view, out);
    }

    fn advance(&mut self, outcome: Outcome, view: View<'_>, out: &mut Vec<Effect>) {
        match (self.activity.take().expect("a task is pending"), outcome) {
            (Activity::Void, _) => {}
            (Activity::Inquiry, Outcome::Standings(standings)) => {
                // This member may be the one that is wrong, so it does not wait for its routine.
                if self.trust.is_objected_to(&standings, view.cluster) {
                    self.schedule.request();
                }
                self.begin_due_audit(view, out);
            }
            (Activity::Inquiry, outcome) => panic!("{outcome:?} does not answer an inquiry"),
            (Activity::Audit(mut round), outcome) => {
                let plan = schedule::plan(round.purpose, self.needs(view), view);
                let task = round.advance(outcome, plan, &mut self.trust, view);
                self.go_on(round, task, view, out);
            }
        }
    }

    fn go_on(
        &mut self,
        round: Box<Round>,
        task: Option<Task>,
        view: View<'_>,
        out: &mut Vec<Effect>,
    ) {
        match task {
            Some(task) => {
                self.activity = Some(Activity::Audit(round));
                out.push(Effect::Perform(task));
            }
            None => self.finish(*round, view, out),
        }
    }

    fn finish(&mut self, mut round: Round, view: View<'_>, out: &mut Vec<Effect>) {
        let cluster = view.cluster;
        if let Some(flaw) = round.flaw.filter(|_| self.trust.standing() != Standing::Outvoted) {
            out.push(Effect::Notice(Notice::Flaw(flaw)));
        }
        let mut verdict = round.verdict(view);
        if let Some(health) = &mut self.health
            && let Some(audit) = health.judge(&mut round, view, &self.files)
        {
            // A corrupted page is no reason to stop serving, since reads detect it.
            match audit.verdict {
                _ if round.comparison().is_none() => {}
                _ if audit.is_correct_minority => verdict = Verdict::Confirmed,
                Verdict::Outvoted | Verdict::Diverged => verdict = Verdict::Outvoted,
                _ => {}
            }
            let mut released = Vec::new();
            self.snapshots.release(&audit, cluster, &mut released);
            out.push(Effect::Audited(Box::new(audit)));
            out.append(&mut released);
        }
        let needs = self.needs(view);
        let result =
            self.trust.record(&round, verdict, needs.is_urgent, self.health.is_some(), view);
        self.schedule.finish(round.purpose, result, self.needs(view), view);
        if let Some(check) = round.check {
            self.etcd_checks.finish(
                check,
                round.comparison(),
                result.has_new_suspect,
                cluster,
                out,
            );
        }
        let comparison = round.evidence.comparison.map(Box::new);
        out.extend(comparison.map(|comparison| Effect::Notice(Notice::Compared(comparison))));
    }

    fn needs(&self, view: View<'_>) -> Needs {
        let standing = self.trust.standing();
        let is_urgent = self
            .health
            .as_ref()
            .is_some_and(|health| health.is_urgent(view.healing) || standing == Standing::Outvoted);
        Needs {
            standing,
            is_urgent,
            is_in_doubt: self.trust.is_in_doubt(),
            // Self-healing also compares before it sends a snapshot, whose receiver cannot vote.
            lacks_votes: self.trust.lacks_votes() || self.health.is_some(),
            awaits_result: self.trust.awaits_result(),
        }
    }
}
