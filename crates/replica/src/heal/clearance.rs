//! Startup recovery: decides under which ID a member may start, and repairs or replaces the member
//! if it has lost data.

mod first_start;
mod join;
mod proof;
mod repair;
mod sites;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use bytes::Bytes;
use cluster::lineage::succeeds;
use cluster::{Cluster, Member, PeerRelease, Version};
use known_bugs::known_bug;
use platform::Disk;
use raft::{ConfChange, ConfChangeType, Entry, EntryType, Message, MessageType};

use self::first_start::may_have_run;
pub use self::join::Join;
use self::repair::Repair;
use super::holdings::LocalData;
use super::journal::{Journal, Notes, Stage};
use super::vacancy::Vacancy;
use super::{Files, History, LearnerLimit, Obstacle, Refusal, Replacement, Witness, successor};
use crate::boot::Start;

/// The backoff between replacements starts at one second, and doubles this many times, to 17
/// minutes.
const DOUBLINGS_MAX: u32 = 10;

/// The member that wants to start, as its flags describe it.
#[derive(Clone, Debug)]
pub struct Applicant {
    /// Its name.
    pub name: String,
    /// Its advertised peer URLs.
    pub peer_urls: Vec<String>,
    /// Whether it would bootstrap a cluster: `--initial-cluster-state=new`.
    pub is_founder: bool,
    /// Whether it has `--standby`. If it joins, it then stays a learner.
    pub is_standby: bool,
    /// The other members of the initial cluster. Only their URLs are used.
    pub others: Vec<Member>,
    /// Its `--max-learners`.
    pub max_learners: usize,
    /// How long a corrupted member waits for its replacement before it starts on its own data. It
    /// must outlast an election.
    pub patience: Duration,
}

/// A peer's response to a member list request.
#[derive(Clone, Debug)]
pub enum Answer {
    /// It has no data, and waits to bootstrap the cluster.
    Empty,
    /// The members, none of which has served yet. The sender has data anyway, so it was restored
    /// from a backup.
    Restored(Cluster),
    /// The members, which may be outdated.
    Stale(Cluster),
    /// The members after a linearizable read.
    Current(Cluster),
}

impl Answer {
    fn cluster(&self) -> Option<&Cluster> {
        match self {
            Self::Empty => None,
            Self::Restored(cluster) | Self::Stale(cluster) | Self::Current(cluster) => {
                Some(cluster)
            }
        }
    }
}

/// The responses to one round of requests.
#[derive(Clone, Debug, Default)]
pub struct Round {
    /// The time since startup recovery began.
    pub elapsed: Duration,
    /// The responses by URL.
    pub answers: BTreeMap<String, Answer>,
    /// The peers' responses for [`Clearance::revision_to_compare`], if there is one, by URL.
    pub witnesses: BTreeMap<String, Witness>,
    /// The URLs of the peers that report their cluster as fenced by a failover.
    pub superseded_urls: BTreeSet<String>,
    /// The URLs of the peers in startup recovery whose [`Clearance::cluster_id`] is 0, and that do
    /// not respond with [`Answer::Empty`].
    pub waiting_urls: BTreeSet<String>,
    /// The URLs at which quorate runs, if [`Clearance::needs_releases`].
    pub quorate_urls: BTreeSet<String>,
    /// Those of them at which it runs with `--standby`.
    pub standby_urls: BTreeSet<String>,
    /// The highest cluster version that a member has reported, if [`Clearance::needs_releases`].
    pub cluster_version: Option<Version>,
}

/// What the owner of a [`Clearance`] does next.
#[derive(Debug)]
pub enum Step {
    /// Start the member.
    Start(Start),
    /// Send a proposal to another member, and poll again. The proposal may be lost or duplicated.
    Propose {
        /// The peer URL of the receiver.
        url: String,
        /// The ID of the cluster.
        cluster_id: u64,
        /// What the proposal does, for logging.
        purpose: String,
        /// The proposal.
        message: Box<Message>,
    },
    /// Fetch the database of the member at this URL into [`Files::receive_copy`], and call
    /// [`Clearance::take_copy`].
    Copy(String),
    /// Retry later.
    Wait(Obstacle),
    /// Give up.
    Refuse(Refusal),
}

/// Startup recovery for a member without usable data. The caller requests the member list from all
/// of [`Clearance::urls`], passes the responses to [`Clearance::step`], and repeats this until the
/// member may start.
#[derive(Debug)]
pub struct Clearance<D> {
    files: Files<D>,
    journal: Journal,
    applicant: Applicant,
    /// Set if the member may add itself to a cluster that does not know it.
    join: Option<Join>,
    /// The local data that a replacement would discard.
    holdings: Option<LocalData>,
    /// A copy from the leader that was never verified. It needs no proof, but the others may have
    /// lost their data since.
    unverified_copy: Option<LocalData>,
    repair: Repair,
    /// Whether a quorum of the peers has proved that it has all of the local data.
    is_proven: bool,
    /// Whether a quorum of the peers has lacked some of it. A later compaction hides that, but it
    /// must still be reported to the operator.
    was_ahead: bool,
    /// Whether the member starts on its corrupted data if it cannot be replaced.
    may_resume: bool,
    /// Whether the member was missing from the member list, so that the peers must be queried for
    /// vacancies.
    is_unlisted: bool,
    /// Since when other members have run without a quorum.
    needed_since: Option<Duration>,
    /// The peer URLs in the last responses.
    learned_urls: BTreeSet<String>,
    /// For each member that has dialed this process, the ID that it wanted to reach.
    dialed_ids: BTreeMap<u64, u64>,
    /// The first peer URL of each of these members.
    caller_urls: BTreeMap<u64, String>,
    /// The URLs that are queried only because their members have dialed this process.
    unlisted_urls: BTreeSet<String>,
    /// The cluster IDs in all responses so far.
    seen_cluster_ids: BTreeSet<u64>,
}

impl<D: Disk> Clearance<D> {
    /// How a member with usable data starts; `None` if it needs startup recovery. `wants_force` is
    /// `--force-new-cluster`.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn resume(files: &Files<D>, wants_force: bool) -> io::Result<Option<Start>> {
        if !files.has_log()? {
            return Ok(None);
        }
        let mut journal = files.load()?;
        let is_intact = matches!(journal.stage, Stage::New | Stage::Sound);
        // If the flag was there before the member stopped itself, it says nothing about the data
        // that is corrupted now.
        let mut is_left_over = journal.notes.was_forced && !is_intact;
        if known_bug!("heal-repeats-force-new-cluster") {
            is_left_over = false;
        }
        if wants_force && !is_left_over && !journal.notes.is_provisional {
            journal.stage = Stage::Sound;
            journal.notes.history = History::default();
            journal.notes.was_forced = true;
            // A start that is rejected must change no file.
            if crate::boot::check_force(files).is_ok() && !crate::boot::has_foreign_database(files)
            {
                files.save(&journal)?;
            }
            return Ok(Some(Start::Forced));
        }
        if is_intact && journal.notes.was_forced {
            journal.notes.was_forced = false;
            // The next start tries again. Until then, the stale flag can only keep corrupted data
            // from being forced.
            let _ = files.save(&journal);
        }
        Ok(match journal.stage {
            Stage::Verifying { id } => Some(start_as(id, &journal)),
            _ => is_intact.then_some(Start::Ordinary),
        })
    }

    /// Begins or continues startup recovery of a member that cannot [resume](Clearance::resume). It
    /// reads all of its data.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn new(files: Files<D>, applicant: Applicant) -> io::Result<Self> {
        let mut journal = files.load()?;
        let may_resume =
            journal.stage == Stage::Damaged && !journal.notes.is_provisional && files.has_log()?;
        if journal.stage == Stage::Resuming {
            // The operator may repair the files before the next start.
            journal.stage = Stage::Damaged;
            files.save(&journal)?;
        }
        let mut holdings = LocalData::read(&files, &journal.notes.history)?;
        // A member that joins a failover has no journal until it has served.
        let logged_id = holdings.as_ref().map_or(0, |it| it.cluster_id);
        if journal.cluster_id == 0 || succeeds(logged_id, journal.cluster_id) {
            journal.cluster_id = logged_id;
        }
        let unverified_copy = if journal.notes.is_provisional { holdings.take() } else { None };
        let file = bolt::open_to_mend(&files.disk, &files.database_path()).ok();
        let has_log = holdings.as_ref().is_some_and(|it| it.log.is_some());
        let may_mend = journal.stage == Stage::Damaged && has_log;
        Ok(Self {
            repair: Repair::new(file, may_mend),
            files,
            journal,
            applicant,
            join: None,
            is_proven: holdings.is_none(),
            was_ahead: false,
            holdings,
            unverified_copy,
            may_resume,
            is_unlisted: false,
            needed_since: None,
            learned_urls: BTreeSet::new(),
            dialed_ids: BTreeMap::new(),
            caller_urls: BTreeMap::new(),
            unlisted_urls: BTreeSet::new(),
            seen_cluster_ids: BTreeSet::new(),
        })
    }

    /// Whether this member responds to its peers with [`Answer::Empty`].
    pub fn is_empty_founder(&self) -> bool {
        self.is_new() && self.applicant.is_founder
    }

    fn is_new(&self) -> bool {
        self.journal.stage == Stage::New && self.holdings.is_none()
    }

    /// Records that the member `from` has dialed this process to reach the member `to`. `peer_urls`
    /// are the caller's.
    pub fn on_call(&mut self, from: u64, to: u64, peer_urls: Vec<String>) {
        /// Larger than any cluster. A bound is needed because any process can connect.
        const CALLERS_MAX: usize = 256;
        if self.dialed_ids.len() == CALLERS_MAX {
            self.dialed_ids.clear();
            self.caller_urls.clear();
        }
        self.dialed_ids.insert(from, to);
        self.caller_urls.extend(peer_urls.first().map(|url| (from, url.clone())));
        // The cluster has grown since this member bootstrapped it alone.
        if !self.knows_others() {
            self.applicant.others.push(Member { peer_urls, ..Member::default() });
        }
    }

    /// Whether the flags, the journal or a caller have named another member.
    pub fn knows_others(&self) -> bool {
        self.named_urls().iter().any(|url| !self.applicant.peer_urls.contains(url))
    }

    /// The peer URLs to query. The member's own are among them, since another process may run under
    /// its name.
    pub fn urls(&self) -> BTreeSet<String> {
        &self.named_urls() | &self.unlisted_urls
    }

    /// Those of [`Clearance::urls`] that the flags, the journal or a response name.
    fn named_urls(&self) -> BTreeSet<String> {
        let known = self.applicant.others.iter().chain(&self.journal.members);
        let others = known.flat_map(|member| &member.peer_urls).chain(&self.learned_urls);
        let own = &self.applicant.peer_urls;
        let mut urls: BTreeSet<_> = others.filter(|url| !own.contains(url)).cloned().collect();
        if !urls.is_empty() {
            urls.extend(own.iter().cloned());
        }
        urls
    }

    /// The revision at which each responding peer must also be queried for its hash and status
    /// ([`Witness`]).
    pub fn revision_to_compare(&self) -> Option<i64> {
        let holdings = if self.is_proven { None } else { self.holdings.as_ref() };
        let revision = holdings.or(self.unverified_copy.as_ref()).map(|holdings| holdings.revision);
        let is_replacing = matches!(self.journal.stage, Stage::Replacing { .. });
        // Without data to compare, the peers are still queried for their vacancies and histories.
        // Any revision will do.
        let needs_testimonies = self.is_unlisted || is_replacing;
        if needs_testimonies { revision.or(Some(1)) } else { revision }
    }

    /// Whether a round needs [`Round::quorate_urls`] and [`Round::cluster_version`], because this
    /// member may be a second learner.
    pub fn needs_releases(&self, round: &Round) -> bool {
        let lists = round.answers.values().filter_map(|answer| self.list_in(answer));
        self.applicant.max_learners > 1
            && lists.flat_map(Cluster::members).any(|it| it.is_learner && !self.is_local(it))
    }

    /// Takes the responses of one round, and returns the next step.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn step(&mut self, round: &Round) -> io::Result<Step> {
        if self.stays_removed() {
            return Ok(Step::Refuse(Refusal::Removed));
        }
        if self.repair.is_repaired() {
            return self.start_repaired();
        }
        if let Stage::Yielding { id } = self.journal.stage {
            return self.yield_backup(id);
        }
        let has_only_unlisted_peers = self.has_only_unlisted_peers(round);
        let round = &mut self.filter_responses(round);
        self.normalize_hashes(round);
        let step = match self.decide(round)? {
            Step::Wait(Obstacle::Unanswered) if has_only_unlisted_peers => {
                Step::Wait(Obstacle::OnlyStrangers)
            }
            step => step,
        };
        // The others may lose their data, too, so each step of a replacement needs a proof of its
        // own.
        let uses_up_proof = matches!(
            step,
            Step::Propose { .. }
                | Step::Copy(_)
                | Step::Wait(Obstacle::NoQuorum | Obstacle::NoCopy)
        );
        if uses_up_proof {
            self.is_proven = self.holdings.is_none();
        }
        let is_needed = matches!(step, Step::Wait(Obstacle::NoQuorum | Obstacle::Overtaken))
            && round.answers.values().any(|answer| self.list_in(answer).is_some());
        self.needed_since = is_needed.then(|| self.needed_since.unwrap_or(round.elapsed));
        self.resume_if_stuck(step, round)
    }

    /// Starts the member on its own data if it may, and `step` shows that the others cannot heal
    /// it. Otherwise returns `step`, in which a more precise obstacle may replace a general one.
    fn resume_if_stuck(&mut self, step: Step, round: &Round) -> io::Result<Step> {
        let reason = match &step {
            Step::Wait(Obstacle::NoQuorum)
                if self.is_rolled_back() && self.is_next_to_return(round) =>
            {
                Obstacle::Needed.to_string()
            }
            Step::Wait(Obstacle::NoQuorum | Obstacle::Unanswered) if self.waits_to_join(round) => {
                return Ok(Step::Wait(Obstacle::NoQuorumToJoin));
            }
            Step::Wait(Obstacle::NoQuorum) if !self.may_resume && self.is_corrupted() => {
                return Ok(Step::Wait(Obstacle::NoSource));
            }
            Step::Wait(Obstacle::OtherHistory) if !self.may_resume && self.is_restored() => {
                return Ok(Step::Wait(Obstacle::Restored));
            }
            Step::Wait(Obstacle::Unproven) if !self.may_resume && self.was_ahead => {
                return Ok(Step::Wait(Obstacle::OtherHistory));
            }
            _ if !self.may_resume => return Ok(step),
            Step::Refuse(refusal) => refusal.to_string(),
            Step::Wait(Obstacle::Pause) => return Ok(step),
            // Like a healthy member, it stays isolated from a majority with a different history,
            // because Raft would mix their data.
            Step::Wait(Obstacle::OtherHistory) if self.is_ahead(round) => return Ok(step),
            Step::Wait(Obstacle::OtherHistory) => Obstacle::OtherHistory.to_string(),
            Step::Wait(_) if round.elapsed < self.applicant.patience => return Ok(step),
            Step::Wait(Obstacle::NoQuorum) => Obstacle::Needed.to_string(),
            Step::Wait(obstacle) => obstacle.to_string(),
            Step::Start(_) | Step::Propose { .. } | Step::Copy(_) => return Ok(step),
        };
        self.set_stage(Stage::Resuming)?;
        Ok(Step::Start(Start::Damaged(reason)))
    }

    fn is_rolled_back(&self) -> bool {
        self.journal.stage == Stage::Lost && self.holdings.is_some()
    }

    fn is_restored(&self) -> bool {
        self.holdings.as_ref().is_some_and(LocalData::is_restored)
    }

    /// Whether the member has stopped because of corruption, and still has its WAL.
    fn is_corrupted(&self) -> bool {
        self.journal.stage == Stage::Damaged && self.intact_log().is_some()
    }

    /// Whether a member whose WAL was rolled back may vote again, because the others cannot replace
    /// it. Without self-healing it would do so at once. Here such members return one at a time, and
    /// only while another member is running. The first quorum then includes that member, and so
    /// elects no leader with a shorter log than its own.
    fn is_next_to_return(&self, round: &Round) -> bool {
        let Some(list) = round.answers.values().find_map(|answer| self.list_in(answer)) else {
            return false;
        };
        let Some(place) = list.voters().position(|voter| self.is_local(voter)) else {
            return false;
        };
        let Some(since) = self.needed_since else { return false };
        let wait = self.applicant.patience / 2 * (place as u32 + 2);
        round.elapsed.saturating_sub(since) >= wait
    }

    fn decide(&mut self, round: &Round) -> io::Result<Step> {
        let has_unasked = self.learn_urls(round);
        for url in &self.applicant.peer_urls {
            if known_bug!("heal-removes-running-member") {
                break;
            }
            let answer = round.answers.get(url);
            if answer.is_some_and(|answer| self.list_in(answer).is_some()) {
                return Ok(Step::Refuse(Refusal::Running(url.clone())));
            }
        }
        if let Some(obstacle) = self.obstacle_to_choice(round, has_unasked) {
            return Ok(Step::Wait(obstacle));
        }
        let contact = self.contact(round);
        if let Some(step) = self.compare_histories(round, contact.as_ref())? {
            return Ok(step);
        }
        Ok(match contact {
            Some(contact) => self.with_contact(&contact, round)?,
            None if self.is_new() => self.first_start_without_quorum(round)?,
            None if !self.knows_others() => Step::Refuse(Refusal::Alone),
            None => Step::Wait(Obstacle::NoQuorum),
        })
    }

    /// The members in a response, unless they are of another cluster or the sender knows none yet.
    fn list_in<'a>(&self, answer: &'a Answer) -> Option<&'a Cluster> {
        let cluster = answer.cluster()?;
        let own_id = self.journal.cluster_id;
        let is_ours = own_id == 0 || own_id == cluster.id();
        (is_ours && cluster.members().len() > 0).then_some(cluster)
    }

    fn is_local(&self, member: &Member) -> bool {
        member.peer_urls.iter().any(|url| self.applicant.peer_urls.contains(url))
    }

    fn contact<'a>(&self, round: &'a Round) -> Option<Contact<'a>> {
        round.answers.iter().find_map(|(url, answer)| {
            if !matches!(answer, Answer::Current(_)) {
                return None;
            }
            let cluster = self.list_in(answer)?;
            let member = cluster.members().find(|member| member.peer_urls.contains(url))?;
            Some(Contact { url, id: member.id, cluster })
        })
    }

    /// Whether a majority of the voters, not counting this member, has given a current response and
    /// meets a condition.
    fn has_quorum(
        &self,
        cluster: &Cluster,
        round: &Round,
        condition: impl Fn(&Member, &str) -> bool,
    ) -> bool {
        let is_current = |url: &String| match round.answers.get(url) {
            Some(Answer::Current(theirs)) => theirs.id() == cluster.id(),
            _ => false,
        };
        let others = cluster.voters().filter(|voter| !self.is_local(voter));
        let counted = others.filter(|voter| {
            voter.peer_urls.iter().any(|url| is_current(url) && condition(voter, url))
        });
        cluster.is_quorum(counted.count())
    }

    /// Decides the next step if another member has given a current response.
    fn with_contact(&mut self, contact: &Contact<'_>, round: &Round) -> io::Result<Step> {
        if let Some(step) = self.withdraw(contact, round) {
            return Ok(step);
        }
        let cluster = contact.cluster;
        let listed = cluster.members().find(|member| self.is_local(member));
        if listed.is_none() && cluster.is_barred(&self.applicant.peer_urls) {
            return Ok(Step::Refuse(Refusal::Barred));
        }
        let is_replacing = matches!(self.journal.stage, Stage::Replacing { .. });
        let vacancy = self.vacancy(round);
        let was_unlisted = self.is_unlisted;
        self.is_unlisted = listed.is_none() && !is_replacing;
        let has_no_place = self.is_unlisted && vacancy.is_none();

        if let Some(member) = listed {
            if self.is_new() && !may_have_run(member, cluster) {
                return Ok(Step::Start(Start::First(member.id)));
            }
            if member.is_started() && member.name != self.applicant.name {
                return Ok(Step::Refuse(Refusal::OtherName(member.name.clone())));
            }
        }
        if has_no_place && !was_unlisted {
            // The next round queries the peers for their vacancies.
            return Ok(Step::Wait(Obstacle::Unlisted));
        }
        if has_no_place && !self.may_join() {
            return Ok(Step::Refuse(Refusal::NotListed));
        }
        if !self.has_quorum(cluster, round, |_, _| true) {
            return Ok(Step::Wait(Obstacle::NoQuorum));
        }
        if !is_replacing && let Some(obstacle) = self.obstacle_to_return(cluster, listed, round) {
            return Ok(Step::Wait(obstacle));
        }
        if !self.is_proven {
            return Ok(Step::Wait(Obstacle::Unproven));
        }

        if let Stage::Replacing { old, new } = self.journal.stage
            && listed.is_some_and(|member| member.id == new && !member.is_published())
        {
            return self.start_successor(Vacancy { old, new }, contact, round);
        }
        if let Some(step) = listed.and_then(|member| self.plan_copy(member, contact, round)) {
            return Ok(step);
        }
        if let Err(limit) = self.check_learner_limit(cluster, round) {
            return Ok(Step::Wait(Obstacle::NoRoom(limit)));
        }
        Ok(match (self.journal.stage, listed) {
            (_, Some(member)) => self.remove(member, contact, round)?,
            (_, None) if has_no_place || self.is_joining() => self.join(contact, round)?,
            (Stage::Replacing { new, .. }, None) => self.add(new, contact),
            (_, None) => {
                let Vacancy { old, new } = vacancy.expect("others were refused");
                let peer_urls = self.own_urls();
                self.begin_replacement(old, new, cluster)?;
                self.journal.members.push(Member { id: old, peer_urls, ..Member::default() });
                self.files.save(&self.journal)?;
                self.add(new, contact)
            }
        })
    }

    /// Gives up the member's files, and starts it as the successor that the cluster has added.
    fn start_successor(
        &mut self,
        Vacancy { old, new }: Vacancy,
        contact: &Contact<'_>,
        round: &Round,
    ) -> io::Result<Step> {
        // A second process with this member's configuration can come this far, too, if it has found
        // the vacancy.
        let is_dialed = self.dialed_ids.values().any(|id| [old, new].contains(id));
        if !is_dialed {
            return Ok(Step::Wait(Obstacle::NotCalled));
        }
        if self.journal.notes.is_provisional {
            self.files.discard_data()?;
        } else {
            self.files.set_aside()?;
        }
        let source = round.witnesses.get(contact.url).and_then(|it| it.testimony.as_ref());
        self.take_data_from(contact.cluster, new, source.map(|it| &it.history))
    }

    /// Checks that the cluster accepts this member as a learner. Members that run quorate are
    /// expected to have this one's `--max-learners`.
    fn check_learner_limit(&self, cluster: &Cluster, round: &Round) -> Result<(), LearnerLimit> {
        let max_learners = self.applicant.max_learners;
        let others = cluster.members().filter(|member| !self.is_local(member)).map(|member| {
            let is_quorate = member.peer_urls.iter().any(|url| round.quorate_urls.contains(url));
            let has_answered = member.peer_urls.iter().any(|url| round.answers.contains_key(url));
            let release = is_quorate.then_some(PeerRelease::Quorate { max_learners });
            (member, release.or(has_answered.then_some(PeerRelease::Unnamed)))
        });
        cluster::check_room_for_learner(round.cluster_version, max_learners, others)
            .map_err(|error| LearnerLimit::behind(error, round.cluster_version))
    }

    /// The vacancy that an up-to-date peer has reserved for this member's successor.
    fn vacancy(&self, round: &Round) -> Option<Vacancy> {
        let urls = self.own_urls();
        let mut current = round.witnesses.iter().filter(|(url, witness)| {
            let list = round.answers.get(*url).and_then(|answer| self.list_in(answer));
            witness.is_current && list.is_some()
        });
        current.find_map(|(_, it)| it.testimony.as_ref()?.history.vacancies.find(&urls))
    }

    /// The member's URLs as the cluster has last listed them, or else as the flags give them.
    fn own_urls(&self) -> Vec<String> {
        match self.journal.members.iter().find(|member| self.is_local(member)) {
            Some(member) => member.peer_urls.clone(),
            None => BTreeSet::from_iter(self.applicant.peer_urls.clone()).into_iter().collect(),
        }
    }

    /// Removes the old member. This cannot cause quorum loss: a majority is up without the member,
    /// and dials this process under the member's ID, so it is not connected to another instance.
    fn remove(&mut self, old: &Member, contact: &Contact<'_>, round: &Round) -> io::Result<Step> {
        let has_called = |voter: &Member, _: &str| self.dialed_ids.get(&voter.id) == Some(&old.id);
        let mut is_dialed_by_quorum = self.has_quorum(contact.cluster, round, has_called);
        if known_bug!("heal-removes-running-member") {
            is_dialed_by_quorum = true;
        }
        if !is_dialed_by_quorum {
            return Ok(Step::Wait(Obstacle::NotCalled));
        }
        let new = successor::id_after(old);
        let stage = Stage::Replacing { old: old.id, new };
        if self.journal.stage != stage {
            if round.elapsed < self.pause() {
                return Ok(Step::Wait(Obstacle::Pause));
            }
            self.begin_replacement(old.id, new, contact.cluster)?;
            self.files.save(&self.journal)?;
        }
        let change = Vacancy { old: old.id, new }.removal();
        Ok(contact.propose(new, &change, format!("remove the member {:x}", old.id)))
    }

    /// The backoff before a replacement, so that a bad disk does not cause constant membership
    /// changes.
    fn pause(&self) -> Duration {
        match (self.journal.stage, self.journal.attempts) {
            (Stage::Replacing { .. }, _) | (_, 0) => Duration::ZERO,
            (_, attempts) => Duration::from_secs(1 << (attempts - 1).min(DOUBLINGS_MAX)),
        }
    }

    fn begin_replacement(&mut self, old_id: u64, new_id: u64, cluster: &Cluster) -> io::Result<()> {
        if known_bug!("heal-deletes-quarantine-early") {
            self.files.discard_aside()?;
        }
        self.prepare_to_set_aside()?;
        let notes = &mut self.journal.notes;
        let mut reason = std::mem::take(&mut notes.reason);
        if reason.is_empty() {
            reason.push_str("the log or the whole data directory was gone");
        }
        notes.last_replacement = Some(Replacement { old_id, new_id, reason, verified_at: None });
        notes.replacements = notes.replacements.saturating_add(1);
        self.journal.attempts = self.journal.attempts.saturating_add(1);
        self.journal.advance(Stage::Replacing { old: old_id, new: new_id }, cluster);
        self.may_resume = false;
        Ok(())
    }

    /// Deletes the files that an earlier replacement quarantined, and records the history of the
    /// local data in the journal.
    fn prepare_to_set_aside(&mut self) -> io::Result<()> {
        let Some(holdings) = &self.holdings else { return Ok(()) };
        if !matches!(self.journal.stage, Stage::Replacing { .. }) {
            // These files belong to a predecessor of verified data.
            self.files.discard_aside()?;
        }
        // With this record, the proof can be repeated after a crash that has left only some of the
        // files in place.
        self.journal.notes.history = holdings.history.clone();
        self.journal.notes.has_known_origin = true;
        Ok(())
    }

    /// Adds the successor as a learner, with the URLs of the old member.
    fn add(&self, new: u64, contact: &Contact<'_>) -> Step {
        let peer_urls = self.own_urls();
        let member = Member { id: new, peer_urls, is_learner: true, ..Member::default() };
        let change = ConfChange {
            change_type: ConfChangeType::AddLearnerNode,
            node_id: new,
            context: Bytes::from(member.to_json()),
            ..ConfChange::default()
        };
        contact.propose(new, &change, format!("add the learner {new:x}"))
    }

    /// Starts the member without data, as the member `id` of `cluster`, whose history is `source`.
    fn take_data_from(
        &mut self,
        cluster: &Cluster,
        id: u64,
        source: Option<&History>,
    ) -> io::Result<Step> {
        let Notes { was_forced, repairs, replacements, last_replacement, .. } =
            self.journal.notes.clone();
        self.journal.notes = Notes {
            history: source.map(History::awaiting).unwrap_or_default(),
            is_provisional: true,
            was_forced,
            repairs,
            replacements,
            last_replacement,
            ..Notes::default()
        };
        self.journal.advance(Stage::Verifying { id }, cluster);
        self.files.save(&self.journal)?;
        Ok(Step::Start(start_as(id, &self.journal)))
    }

    fn set_stage(&mut self, stage: Stage) -> io::Result<()> {
        self.journal.stage = stage;
        self.files.save(&self.journal)
    }
}

/// A member that has given a current response.
struct Contact<'a> {
    url: &'a str,
    id: u64,
    cluster: &'a Cluster,
}

impl Contact<'_> {
    /// Builds the message with which a follower forwards a membership change. Any member accepts it
    /// and forwards it to the leader.
    fn propose(&self, from: u64, change: &ConfChange, purpose: String) -> Step {
        let data = Bytes::from(change.encode_to_vec());
        let entries = vec![Entry { entry_type: EntryType::ConfChange, data, ..Entry::default() }];
        let msg_type = MessageType::Prop;
        let message =
            Box::new(Message { msg_type, from, to: self.id, entries, ..Message::default() });
        Step::Propose { url: self.url.to_owned(), cluster_id: self.cluster.id(), purpose, message }
    }
}

fn start_as(id: u64, journal: &Journal) -> Start {
    let mut cluster = Cluster::from_members(journal.cluster_id, journal.members.iter().cloned());
    cluster.set_ids(id, journal.cluster_id);
    Start::Successor(cluster)
}
