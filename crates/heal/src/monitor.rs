//! Schedules the periodic hash checks of a running member, and acts on their results.

mod stored_journal;

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use cluster::hashes::revision_to_ask;
use cluster::{Cluster, Member, PeerRelease};
use known_bugs::known_bug;
use mvcc::KvHash;
use platform::Disk;
use raft::Message;
use replica::boot::Start;
use replica::data_dir::DataDir;
use replica::{ConfProposal, Event, MemberType};
use shell::MemberWords;

use self::stored_journal::StoredJournal;
use crate::hash_check::may_change_by_compaction;
use crate::journal::{Journal, Stage};
use crate::peer_report::{LocalState, PeerResponses, Relation};
use crate::{
    Blocker, HashCheck, HashCheckResult, HealFiles, History, LastHashCheck, LearnerLimit, Loss,
    Status,
};

/// The minimum delay before an inconclusive hash check, or a promotion, is retried.
const RETRY_BACKOFF: Duration = Duration::from_millis(250);
/// How many times the backoff between inconclusive hash checks doubles.
const DOUBLINGS_MAX: u32 = 4;
/// After running for this long, a member forgets its earlier replacements.
const STABLE_AFTER: Duration = Duration::from_secs(60 * 60);
/// How long a member runs on corrupted data after a stop that has not led to a repair. The time
/// doubles with each such stop, up to 85 minutes.
const RESUME_BACKOFF: Duration = Duration::from_secs(5);
const RESUME_DOUBLINGS_MAX: u32 = 10;
/// After this many hash checks that could compare nothing, a snapshot is sent anyway. Members of
/// some releases never give a comparable hash.
const MISSED_COMPARISONS_MAX: u32 = 5;
/// After this time without a rejected message, the next one is reported again.
const REJECTION_REPORT_RESET: Duration = Duration::from_secs(60);
/// How long a learner that has added itself may stay unreachable before an alarm is raised.
const LEARNER_RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

const NO_MAJORITY_ALARM: &str = "the hashes differ, and none has a majority. Start all voters. If that does not decide it, find the \
                        damaged members with `etcdctl endpoint hashkv --cluster --rev REVISION` and a backup. Remove each with \
                        `etcdctl member remove` while it still runs, and then add it again with an empty data directory";
const HASH_CHANGED: &str = "revisions that an audit has confirmed have another hash now";
const DRY_RUN_ADVICE: &str =
    "with --self-heal and no dry run, this member would now be repaired or replaced";
const JOURNAL_UNWRITABLE: &str = "this member cannot write its journal, so it cannot heal yet. Free some space on its disk, or repair the disk";
const HELD_BY_OTHER_HISTORY: &str = "members of another history have all of this member's data";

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
    files: HealFiles<D>,
    /// The journal as it is on the disk.
    stored_journal: StoredJournal,
    /// The journal as it should be.
    journal: Journal,
    options: MonitorOptions,
    status: Status,
    /// When the next hash check is due, or when the running one began.
    hash_check_at: Duration,
    promotion_at: Duration,
    /// The member does not stop before this time.
    earliest_stop: Duration,
    /// The number of consecutive inconclusive hash checks.
    retries: u32,
    /// The revision of the running hash check.
    revision: i64,
    /// Whether the last hash check found the data correct, although a majority has different data.
    is_correct_minority: bool,
    /// Whether any hash check has had that result since the data was last confirmed.
    was_correct_minority: bool,
    /// The number of consecutive hash checks that withheld snapshots because they could compare
    /// nothing.
    missed_comparisons: u32,
    /// Whether corruption was detected by the last hash check, or since.
    is_corrupted: bool,
    /// When a message from a different history was last rejected.
    rejected_at: Option<Duration>,
    /// [`History::rewrites`] at the last poll.
    rewrites: u32,
    alarms: Vec<u64>,
    /// Snapshots for other members, which wait for a hash check.
    deferred_snapshots: Vec<Message>,
    unresponsive_learner: Option<UnresponsiveLearner>,
    learner_alarm: Option<String>,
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

/// A learner that has added itself and has never responded.
#[derive(Clone, Copy, Debug)]
struct UnresponsiveLearner {
    id: u64,
    /// When the monitor first saw it.
    since: Duration,
}

impl<D: Disk> Monitor<D> {
    /// Creates the monitor of a member that has just started in this way.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn new(files: DataDir<D>, options: MonitorOptions, start: &Start) -> io::Result<Self> {
        let files = HealFiles(files);
        let stored = files.load()?;
        let mut journal = stored.clone();
        journal.meta.has_known_origin |= matches!(start, Start::Founder | Start::First(_));
        let mut earliest_stop = Duration::ZERO;
        if matches!(start, Start::Corrupted(_)) {
            journal.stage = Stage::Healthy;
            earliest_stop =
                RESUME_BACKOFF * (1 << journal.meta.resumptions.min(RESUME_DOUBLINGS_MAX));
            journal.meta.resumptions = journal.meta.resumptions.saturating_add(1);
        }
        Ok(Self {
            files,
            stored_journal: StoredJournal::new(stored),
            journal,
            options,
            status: Status { is_dry_run: options.is_dry_run, ..Status::default() },
            hash_check_at: Duration::ZERO,
            promotion_at: Duration::ZERO,
            earliest_stop,
            retries: 0,
            revision: 0,
            is_correct_minority: false,
            was_correct_minority: false,
            missed_comparisons: 0,
            is_corrupted: false,
            rejected_at: None,
            rewrites: 0,
            alarms: Vec::new(),
            deferred_snapshots: Vec::new(),
            unresponsive_learner: None,
            learner_alarm: None,
            alarm: None,
        })
    }

    /// Whether clients may be served. A successor must first have verified its data and got its
    /// predecessor's vote.
    pub fn may_serve(&self, cluster: &Cluster) -> bool {
        !self.stored_journal.is_provisional() && !awaits_promotion(cluster)
    }

    /// Why the last write of the journal has failed, if it has. Polls retry it.
    pub fn journal_error(&self) -> Option<&io::Error> {
        self.stored_journal.error()
    }

    /// The result of the last hash check.
    pub fn last_result(&self) -> Option<HashCheckResult> {
        self.status.last_audit.map(|hash_check| hash_check.verdict)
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
        let has_origin = self.journal.meta.has_known_origin || self.is_verifying();
        !self.alarms.is_empty() || !self.is_sound() || !has_origin
    }

    /// Why this member needs an operator, with the commands for it.
    pub fn alarm(&self, words: &MemberWords) -> Option<String> {
        match &self.alarm {
            Some(Alarm { text, blocker: Some(blocker) }) => {
                Some(format!("{text}{}", blocker.describe(words)))
            }
            Some(Alarm { text, blocker: None }) => Some(text.clone()),
            None => self.learner_alarm.clone(),
        }
    }

    /// The status reported to operators.
    pub fn status(&self) -> Status {
        Status {
            alarm: self.alarm(&MemberWords::default()),
            repairs: self.journal.meta.repairs,
            replacements: self.journal.meta.replacements,
            last_replacement: self.journal.meta.last_replacement.clone(),
            ..self.status.clone()
        }
    }

    /// Counts pages that were repaired.
    pub fn note_repaired(&mut self, pages: u64) {
        let repairs = &mut self.journal.meta.repairs;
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
        let mut journal = self.journal.clone();
        loss.record(reason, &mut journal);
        self.files.save(&journal)
    }

    /// Records that an operator has removed the member in this
    /// [incarnation](crate::Join::incarnation).
    ///
    /// # Errors
    /// If the disk fails.
    pub fn record_removal(&self, incarnation: &str) -> io::Result<()> {
        let mut journal = self.journal.clone();
        Loss::Membership.record("the member was removed", &mut journal);
        journal.meta.removed_in = Some(incarnation.to_owned());
        self.files.save(&journal)
    }

    fn is_verifying(&self) -> bool {
        self.journal.meta.is_provisional
    }

    /// Defers a snapshot until a hash check has finished. Otherwise a corrupted leader could spread
    /// its data to a majority.
    pub fn hold_snapshot(&mut self, message: Message) {
        self.deferred_snapshots.push(message);
        if self.last_result() < Some(HashCheckResult::Disputed) {
            self.check_soon();
        }
    }

    /// Makes the next hash check due, for example because a snapshot has replaced the data.
    pub fn check_soon(&mut self) {
        self.hash_check_at = Duration::ZERO;
        self.retries = 0;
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
        self.check_learners(state);
        let is_verified =
            self.last_result() == Some(HashCheckResult::Confirmed) || self.is_correct_minority;
        let may_promote = is_verified
            && !self.stored_journal.is_provisional()
            && !self.options.is_dry_run
            && uptime >= self.promotion_at;
        if may_promote && awaits_promotion(cluster) {
            self.promotion_at = uptime + 4 * RETRY_BACKOFF;
            // The hash check's linearizable read has shown that this learner is ready.
            let promotion = ConfProposal::promotion(cluster.local_id(), 0);
            let promotion = ConfProposal { needs_ready_learner: false, ..promotion };
            return Ok(Some(Action::Consensus(Event::ProposeConfChange(promotion))));
        }
        // If the quorum needs the receivers of the snapshots, no hash check can end before they
        // have them.
        let is_trusted = self.last_result() < Some(HashCheckResult::Disputed);
        let must_skip_check =
            !self.deferred_snapshots.is_empty() && !self.has_quorum_without_receivers(cluster);
        if is_trusted && must_skip_check {
            return Ok(self.deferred_snapshots.pop().map(Action::SendSnapshot));
        }
        let may_check = is_local_published(cluster)
            || is_corrupted
            || self.rejected_at.is_some()
            || !self.deferred_snapshots.is_empty();
        if uptime >= self.hash_check_at && may_check {
            return Ok(Some(self.start_hash_check(state)));
        }
        Ok(None)
    }

    fn start_hash_check(&mut self, state: MemberState<'_>) -> Action {
        self.hash_check_at = state.uptime;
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

    /// Raises an alarm for a learner that has added itself at a wrong URL, since it keeps others
    /// from healing.
    fn check_learners(&mut self, MemberState { uptime, cluster, releases, .. }: MemberState<'_>) {
        let unresponsive = cluster.members().find(|member| {
            let is_new =
                member.is_learner && !member.is_started() && member.id != cluster.local_id();
            is_new && !releases.contains_key(&member.id) && MemberType::from_id(member.id).is_some()
        });
        let since = match (self.unresponsive_learner, unresponsive) {
            (Some(previous), Some(learner)) if learner.id == previous.id => previous.since,
            _ => uptime,
        };
        self.unresponsive_learner =
            unresponsive.map(|learner| UnresponsiveLearner { id: learner.id, since });
        let overdue = if uptime >= since + LEARNER_RESPONSE_TIMEOUT { unresponsive } else { None };
        self.learner_alarm = overdue.map(|learner| {
            format!(
                "a learner has added itself at {:?} and never answered there, and may keep others from healing. Start it with \
                 the right peer URL, or run `etcdctl member remove {:x}`",
                learner.peer_urls, learner.id
            )
        });
    }

    /// Whether the voters that are not waiting for a snapshot form a majority.
    fn has_quorum_without_receivers(&self, cluster: &Cluster) -> bool {
        let awaits_snapshot =
            |voter: &Member| self.deferred_snapshots.iter().any(|message| message.to == voter.id);
        cluster.is_quorum(cluster.voters().filter(|voter| !awaits_snapshot(voter)).count())
    }

    fn corruption_outside_hash_checks(&self, state: MemberState<'_>) -> Option<&'static str> {
        if state.reader.has_met_corrupted_record() {
            return Some("a read has met a damaged row");
        }
        if self.files.is_database_gone() { Some("its file was deleted") } else { None }
    }

    fn update_journal(&mut self, state: MemberState<'_>) -> io::Result<()> {
        let meta = &mut self.journal.meta;
        if state.history.rewrites() != self.rewrites {
            self.rewrites = state.history.rewrites();
            meta.has_known_origin = false;
        }
        if !meta.history.has_same_terms(state.history) {
            meta.history = state.history.clone();
        }
        if state.uptime > STABLE_AFTER {
            self.journal.attempts = 0;
        }
        if is_local_published(state.cluster) && !self.is_verifying() {
            self.journal.advance(Stage::Healthy, state.cluster);
        }
        // A journal says that the member has run, which an initial member must not claim before the
        // others know of it.
        if self.journal.stage == Stage::New {
            return Ok(());
        }
        let updated = self.stored_journal.update(&self.files, &self.journal, state.uptime);
        if self.options.is_dry_run { Ok(()) } else { updated }
    }

    /// Tests whether the journal is writable. A member that stopped without recording its loss
    /// would restart unchanged.
    fn can_record_loss(&mut self, uptime: Duration) -> bool {
        self.stored_journal.write(&self.files, &self.journal, uptime);
        self.stored_journal.error().is_none()
    }

    /// Takes the findings of a hash check. A successor serves and votes only when its verification
    /// is on the disk, so data that has served is never taken for an unverified copy.
    ///
    /// # Errors
    /// As [`Monitor::poll`].
    pub fn on_hash_check(
        &mut self,
        state: MemberState<'_>,
        mut hash_check: HashCheck,
    ) -> io::Result<Vec<Action>> {
        let cluster = state.cluster;
        self.add_other_corruption(state, &mut hash_check);
        let local_state = self.local_state(&hash_check);
        let was_healthy = self.is_sound();
        let mut result = self.evaluate(&hash_check, &local_state, cluster);
        self.is_correct_minority = result == HashCheckResult::Outvoted
            && !was_healthy
            && self.is_proven_correct(&hash_check, cluster);
        let is_unproven = result == HashCheckResult::Outvoted
            && !self.is_verifying()
            && hash_check.lacks_proof_from_healthy_voters(&local_state, cluster);
        if self.is_correct_minority || is_unproven {
            result = HashCheckResult::Diverged;
        }
        let last = LastHashCheck { time: state.time, revision: self.revision, verdict: result };
        self.status.last_audit = Some(last);
        *self.status.audits.entry(result).or_default() += 1;

        if result < HashCheckResult::Disputed {
            self.journal.meta.copies = 0;
        }
        // Voters with a different history, whose messages this member rejects, matter only if it
        // has no quorum without them.
        let is_isolated =
            !hash_check.is_current && hash_check.diverged_voters(cluster).next().is_some();
        if is_isolated
            && self.can_adopt_other_history(state, &hash_check)
            && self.can_record_loss(state.uptime)
        {
            self.journal.meta.resumptions = self.journal.meta.resumptions.saturating_add(1);
            return Ok(vec![Action::Stop(Loss::Entries, HELD_BY_OTHER_HISTORY.to_owned())]);
        }

        let mut actions = Vec::new();
        match result {
            HashCheckResult::Unknown | HashCheckResult::Disputed if is_isolated => {
                self.alarm = Some(Blocker::OtherHistory.into());
            }
            HashCheckResult::Unknown => {}
            HashCheckResult::Confirmed => actions = self.on_confirmed(state, &hash_check),
            HashCheckResult::Disputed => {
                self.alarm = Some(Alarm { text: NO_MAJORITY_ALARM.to_owned(), blocker: None });
            }
            HashCheckResult::Diverged => self.on_diverged(&hash_check, &local_state, cluster),
            // Only a second such result stops the member, because the hash of an etcd member can be
            // wrong during a compaction.
            HashCheckResult::Outvoted | HashCheckResult::Corrupted if was_healthy => {}
            HashCheckResult::Outvoted | HashCheckResult::Corrupted => {
                let reason = self.describe_corruption(&hash_check);
                let blocker = self.stop_blocker(state, &hash_check, &local_state);
                let advice = match blocker {
                    None if self.options.is_dry_run => DRY_RUN_ADVICE,
                    None if self.can_record_loss(state.uptime) => {
                        return Ok(vec![Action::Stop(Loss::Corruption, reason)]);
                    }
                    None => JOURNAL_UNWRITABLE,
                    Some(_) => "",
                };
                self.alarm = Some(Alarm { text: format!("{reason}; {advice}"), blocker });
            }
        }
        if hash_check.has_diverged_voter() {
            self.journal.meta.has_known_origin = false;
        }
        let snapshot_actions = self.release_snapshots(&hash_check, &local_state, result, cluster);
        actions.extend(snapshot_actions);
        self.schedule_hash_check(state.uptime, result, was_healthy);
        self.update_journal(state)?;
        Ok(actions)
    }

    /// Adds corruption that was detected outside a hash check, or by a change of a confirmed hash.
    fn add_other_corruption(&mut self, state: MemberState<'_>, hash_check: &mut HashCheck) {
        let other_corruption = self.corruption_outside_hash_checks(state);
        if hash_check.damage.is_none() {
            hash_check.damage = other_corruption.map(str::to_owned);
        }
        self.is_corrupted = hash_check.damage.is_some();
        let is_undecided = matches!(
            hash_check.evaluate(state.cluster),
            HashCheckResult::Unknown | HashCheckResult::Disputed
        );
        if is_undecided && self.confirmed_hash().is_some_and(|hash| hash_check.has_changed(hash)) {
            hash_check.damage = Some(HASH_CHANGED.to_owned());
        }
    }

    /// Whether voters of another history have all of this member's data, so that it can give way to
    /// them: a majority, or any voter if the data is only a restored backup. Startup recovery may
    /// decide otherwise after the stop, so each such stop doubles the time for which the member
    /// must have run.
    fn can_adopt_other_history(&self, state: MemberState<'_>, hash_check: &HashCheck) -> bool {
        let hash = hash_check.hashes.first().copied();
        let matching_voters =
            hash_check.diverged_voters(state.cluster).filter(|peer| peer.has_hash(hash)).count();
        let has_enough_matching = state.cluster.is_quorum(matching_voters)
            || (matching_voters > 0 && hash_check.own.history.is_restored());
        let previous_stops = self.journal.meta.resumptions.min(RESUME_DOUBLINGS_MAX);
        let has_run_long_enough = state.uptime >= RESUME_BACKOFF * ((1 << previous_stops) - 1);
        has_enough_matching && has_run_long_enough && !self.options.is_dry_run
    }

    fn local_state<'a>(&self, hash_check: &'a HashCheck) -> LocalState<'a> {
        let meta = &self.journal.meta;
        // Members without self-healing show no history. But histories fork only at elections, so
        // they still share this member's if the term has not changed since a majority confirmed the
        // data.
        let is_same_term = meta.confirmed_term == hash_check.own.history.last_term();
        let is_presumed = is_same_term || hash_check.damage.is_some() || self.is_verifying();
        LocalState {
            index: hash_check.own.index,
            history: &hash_check.own.history,
            hash: hash_check.hashes.first().copied(),
            has_known_origin: meta.has_known_origin,
            default_relation: if is_presumed { Relation::Contains } else { Relation::Unknown },
        }
    }

    fn evaluate(
        &self,
        hash_check: &HashCheck,
        local_state: &LocalState<'_>,
        cluster: &Cluster,
    ) -> HashCheckResult {
        let result = hash_check.evaluate(cluster);
        let has_majority = |relation| hash_check.has_majority(local_state, relation, cluster);
        match result {
            // An unverified copy from the leader has no changes that the others could lack, so it
            // never counts as diverged.
            _ if self.is_verifying() => result,
            HashCheckResult::Confirmed => result,
            _ if has_majority(Relation::Differs) => HashCheckResult::Diverged,
            HashCheckResult::Outvoted if !has_majority(Relation::Contains) => {
                HashCheckResult::Diverged
            }
            _ => result,
        }
    }

    /// Whether the data is correct although it is outvoted, which happens if several members have
    /// the same corruption. A successor knows that if it has built its data from the Raft log.
    /// Others know it if a confirmed hash has changed only on the other side.
    fn is_proven_correct(&self, hash_check: &HashCheck, cluster: &Cluster) -> bool {
        (self.is_verifying() && hash_check.own.history.is_from_start())
            || self.confirmed_hash().is_some_and(|hash| hash_check.is_outvoted_on(hash, cluster))
    }

    fn confirmed_hash(&self) -> Option<KvHash> {
        let (hash, compact_revision, revision) = self.journal.meta.confirmed_hash?;
        Some(KvHash { hash, compact_revision, revision })
    }

    fn on_confirmed(&mut self, state: MemberState<'_>, hash_check: &HashCheck) -> Vec<Action> {
        self.alarm = None;
        self.was_correct_minority = false;
        let meta = &mut self.journal.meta;
        meta.has_known_origin = true;
        meta.confirmed_term = hash_check.own.history.last_term();
        let stable_hash = hash_check
            .hashes
            .first()
            .filter(|hash| !may_change_by_compaction(state.reader, **hash));
        meta.confirmed_hash =
            stable_hash.map(|hash| (hash.hash, hash.compact_revision, hash.revision));
        meta.resumptions = 0;
        if meta.is_provisional
            && let Some(replacement) = &mut meta.last_replacement
        {
            replacement.verified_at.get_or_insert(state.time);
        }
        meta.is_provisional = false;
        // Of two histories that contradict each other over the same data, that of the lower ID
        // prevails, if both members follow a leader. The hashes say nothing about changes since the
        // hash check began.
        let is_unchanged = state.reader.current_revision() == self.revision;
        let local_id = state.cluster.local_id();
        let adoptable_peers = hash_check.peers_with_same_hash().filter(|(id, report)| {
            let prevails =
                is_unchanged && *id < local_id && hash_check.peer_responses[id].is_current;
            prevails || !report.history.conflicts_with(&hash_check.own.history)
        });
        let mut actions: Vec<_> =
            adoptable_peers.map(|(_, report)| Action::Adopt(report.history.clone())).collect();
        if !self.options.is_dry_run {
            let obsolete_alarms =
                self.alarms.iter().filter(|id| hash_check.is_alarm_obsolete(**id, state.cluster));
            actions.extend(obsolete_alarms.copied().map(Action::ClearAlarm));
        }
        actions
    }

    /// Raises the alarm of a member that keeps its data although a majority has other data.
    fn on_diverged(
        &mut self,
        hash_check: &HashCheck,
        local_state: &LocalState<'_>,
        cluster: &Cluster,
    ) {
        let meta = &mut self.journal.meta;
        let blocker = if self.is_correct_minority {
            // A successor regains its predecessor's vote. Only an operator can discard the data,
            // even after a restart.
            meta.is_provisional = false;
            meta.has_known_origin = false;
            self.was_correct_minority = true;
            Blocker::MajorityInDoubt
        } else if self.was_correct_minority {
            self.is_correct_minority = true;
            Blocker::MajorityInDoubt
        } else if hash_check.has_majority(local_state, Relation::Differs, cluster) {
            // The others may overtake this member, and it would then look merely corrupted.
            meta.has_known_origin = false;
            Blocker::OtherHistory
        } else {
            // A peer that only lags proves nothing.
            Blocker::Unproven
        };
        self.alarm = Some(blocker.into());
    }

    fn describe_corruption(&self, hash_check: &HashCheck) -> String {
        let summary = match self.is_verifying() {
            true => "the data from the leader failed verification",
            false => "the database is damaged",
        };
        let corruption = hash_check.damage.as_deref();
        format!(
            "{summary}: {}",
            corruption.unwrap_or("its hash differs from that of a majority of the voters")
        )
    }

    /// What keeps a corrupted member from stopping. It stops only if it is likely to get new data,
    /// because it may be unable to start again.
    fn stop_blocker(
        &self,
        state: MemberState<'_>,
        hash_check: &HashCheck,
        local_state: &LocalState<'_>,
    ) -> Option<Blocker> {
        let cluster = state.cluster;
        let is_unverified_learner = self.is_verifying() && cluster.is_local_learner();
        if known_bug!("heal-breaks-quorum") {
            return None;
        }
        if is_unverified_learner {
            return None;
        }
        let local_state = LocalState {
            has_known_origin: local_state.has_known_origin || self.is_verifying(),
            ..*local_state
        };
        let sources = hash_check.sources(&local_state, cluster);
        if !cluster.is_quorum(sources.len()) {
            let is_unproven = hash_check.lacks_proof_from_healthy_voters(&local_state, cluster);
            return Some(if is_unproven { Blocker::Unproven } else { Blocker::Needed });
        }
        let gets_copy = !self.is_verifying()
            && sources.iter().any(|id| hash_check.peer_responses[id].repairs());
        if !gets_copy && let Err(error) = cluster.check_room_for_learner(state.releases) {
            return Some(Blocker::NoRoom(LearnerLimit::behind(error, cluster.version())));
        }
        if state.uptime < self.earliest_stop { Some(Blocker::Pause) } else { None }
    }

    /// Sends or withholds the snapshots. A leader whose data is in doubt sends none, even if the
    /// quorum needs their receivers. One whose data is likely to be wrong also transfers its
    /// leadership.
    fn release_snapshots(
        &mut self,
        hash_check: &HashCheck,
        local_state: &LocalState<'_>,
        result: HashCheckResult,
        cluster: &Cluster,
    ) -> Vec<Action> {
        // A receiver that lags cannot prove that it has this member's history. So corruption can
        // look like divergence until another leader has sent the snapshot.
        let is_suspect = match result {
            HashCheckResult::Diverged => {
                !self.is_correct_minority
                    && !hash_check.has_majority(local_state, Relation::Differs, cluster)
            }
            result => matches!(result, HashCheckResult::Outvoted | HashCheckResult::Corrupted),
        };
        // A compaction during the hash check invalidates the comparison, but the next hash check
        // can query the same voter.
        let is_no_receiver =
            |id: u64| self.deferred_snapshots.iter().all(|message| message.to != id);
        let may_differ = |peer: &PeerResponses| {
            peer.is_current && peer.is_healthy() && !peer.has_hash(local_state.hash)
        };
        let awaits_comparison = result == HashCheckResult::Unknown
            && !self.deferred_snapshots.is_empty()
            && self.missed_comparisons < MISSED_COMPARISONS_MAX
            && hash_check
                .peer_responses
                .iter()
                .any(|(id, peer)| is_no_receiver(*id) && may_differ(peer));
        if awaits_comparison {
            self.missed_comparisons += 1;
        } else if result != HashCheckResult::Unknown || !self.deferred_snapshots.is_empty() {
            self.missed_comparisons = 0;
        }
        let snapshots = self.deferred_snapshots.drain(..);
        let is_trusted = result < HashCheckResult::Disputed && !awaits_comparison;
        if is_trusted || self.is_correct_minority {
            return snapshots.map(Action::SendSnapshot).collect();
        }
        let status = raft::SnapshotStatus::Failure;
        let mut events: Vec<_> =
            snapshots.map(|message| Event::SnapshotSent { to: message.to, status }).collect();
        if is_suspect && !events.is_empty() {
            events.push(Event::Outvoted(hash_check.next_leaders(local_state, cluster)));
        }
        events.into_iter().map(Action::Consensus).collect()
    }

    /// Sets the time of the next hash check. The retry delay grows with the duration of a hash
    /// check, so that members with a large database do not hash all the time.
    fn schedule_hash_check(&mut self, now: Duration, result: HashCheckResult, was_healthy: bool) {
        let elapsed = now.saturating_sub(self.hash_check_at);
        let retries = self.retries;
        self.retries = 0;
        let interval = self.options.interval;
        let delay = match result {
            HashCheckResult::Confirmed if self.alarms.is_empty() => interval,
            HashCheckResult::Outvoted | HashCheckResult::Corrupted if was_healthy => RETRY_BACKOFF,
            _ => {
                self.retries = DOUBLINGS_MAX.min(retries + 1);
                interval.min(elapsed.max(RETRY_BACKOFF) * (1 << retries))
            }
        };
        self.hash_check_at = now.saturating_add(delay);
    }
}

/// Whether the member has applied its own name and URLs. Until then, a new member still replays old
/// entries.
fn is_local_published(cluster: &Cluster) -> bool {
    cluster.member(cluster.local_id()).is_some_and(Member::is_published)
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
