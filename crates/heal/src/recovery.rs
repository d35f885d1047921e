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

use audit::{History, Reservation, Response, replacement};
use bytes::Bytes;
use cluster::lineage::succeeds;
use cluster::{Cluster, Member, PeerRelease, Version};
use datadir::boot::{self, ForceFlag, Start};
use datadir::survey::{Locked, Refusal};
use known_bugs::known_bug;
use platform::Disk;
use raft::{ConfChange, ConfChangeType, Entry, EntryType, Message, MessageType};
use replica::identity::may_have_run;

pub use self::join::Join;
use self::repair::Repair;
use crate::journal::{Journal, JournalMeta, Stage};
use crate::local_data::LocalData;
use crate::{Blocker, HealFiles, HealRejection, LearnerLimit, Replacement};

/// The backoff between replacements starts at one second, and doubles this many times, to 17
/// minutes.
const DOUBLINGS_MAX: u32 = 10;

/// The configuration of the member that is starting, from its flags.
#[derive(Clone, Debug)]
pub struct StartupConfig {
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
    /// The timeout after which a corrupted member stops waiting for its replacement, and starts on
    /// its own data. It must outlast an election.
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
    /// The peers' responses for [`StartupRecovery::revision_to_compare`], if there is one, by URL.
    pub peer_responses: BTreeMap<String, Response>,
    /// The URLs of the peers that report their cluster as fenced by a failover.
    pub superseded_urls: BTreeSet<String>,
    /// The URLs of the peers in startup recovery whose [`StartupRecovery::cluster_id`] is 0, and
    /// that do not respond with [`Answer::Empty`].
    pub waiting_urls: BTreeSet<String>,
    /// The URLs at which quorate runs, if [`StartupRecovery::needs_releases`].
    pub quorate_urls: BTreeSet<String>,
    /// Those of them at which it runs with `--standby`.
    pub standby_urls: BTreeSet<String>,
    /// The highest cluster version that a member has reported, if
    /// [`StartupRecovery::needs_releases`].
    pub cluster_version: Option<Version>,
}

impl Round {
    /// Whether the member at this URL has caught up in this cluster.
    fn is_current(&self, url: &str, cluster: &Cluster) -> bool {
        matches!(self.answers.get(url), Some(Answer::Current(remote)) if remote.id() == cluster.id())
    }
}

/// What the owner of a [`StartupRecovery`] does next.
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
    /// Fetch the database of the member at this URL into [`HealFiles::receive_copy`], and call
    /// [`StartupRecovery::take_copy`].
    Copy(String),
    /// Retry later.
    Wait(Blocker),
    /// Give up.
    Refuse(HealRejection),
}

/// Startup recovery for a member without usable data. The caller requests the member list from all
/// of [`StartupRecovery::urls`], passes the responses to [`StartupRecovery::step`], and repeats
/// this until the member may start.
#[derive(Debug)]
pub struct StartupRecovery<D> {
    files: HealFiles<D>,
    journal: Journal,
    config: StartupConfig,
    /// Set if the member may add itself to a cluster that does not know it.
    join: Option<Join>,
    /// The local data that a replacement would discard.
    local_data: Option<LocalData>,
    /// A copy from the leader that was never verified. It needs no proof, but the others may have
    /// lost their data since.
    unverified_copy: Option<LocalData>,
    repair: Repair,
    /// Whether a quorum of the peers has proved that it has all of the local data.
    is_data_proven_replicated: bool,
    /// Whether a quorum of the peers has lacked some of it. A later compaction hides that, but it
    /// must still be reported to the operator.
    was_ahead: bool,
    /// Whether the member starts on its corrupted data if it cannot be replaced.
    may_resume: bool,
    /// Whether the WAL may be missing only because of a wrong `--wal-dir`.
    is_wal_in_doubt: bool,
    /// Whether the member was missing from the member list, so that the peers must be queried for
    /// reservations.
    is_unlisted: bool,
    /// Since when other members have run without a quorum.
    no_quorum_since: Option<Duration>,
    /// The peer URLs in the last responses.
    learned_urls: BTreeSet<String>,
    /// For each member that has dialed this process, the ID that it wanted to reach.
    dial_targets: BTreeMap<u64, u64>,
    /// The first peer URL of each of these members.
    dialer_urls: BTreeMap<u64, String>,
    /// The URLs that are queried only because their members have dialed this process.
    unlisted_urls: BTreeSet<String>,
    /// The cluster IDs in all responses so far.
    seen_cluster_ids: BTreeSet<u64>,
}

impl<D: Disk> StartupRecovery<D> {
    /// How a member with usable data starts; `None` if it needs startup recovery.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn resume(locked: &Locked<D>, flag: ForceFlag) -> io::Result<Option<Start>> {
        let files = HealFiles(locked.dir.clone());
        if !files.0.has_wal().map_err(io::Error::other)? {
            return Ok(None);
        }
        let mut journal = files.load()?;
        let is_intact = matches!(journal.stage, Stage::New | Stage::Healthy);
        if flag == ForceFlag::New && !journal.meta.is_provisional {
            journal.stage = Stage::Healthy;
            journal.meta.history = History::default();
            match boot::judge(locked, &Start::Forced) {
                Ok(_) => files.save(&journal)?,
                Err(boot::Error::Refused(Refusal::Disk(cause) | Refusal::InUse(cause))) => {
                    return Err(io::Error::other(cause));
                }
                // The start will be rejected for the same reason, and must change no file.
                Err(_) => {}
            }
            return Ok(Some(Start::Forced));
        }
        Ok(match journal.stage {
            Stage::Verifying { id } => Some(start_as(id, &journal)),
            _ if is_intact => Some(Start::Ordinary),
            _ => None,
        })
    }

    /// Begins or continues startup recovery of a member that cannot
    /// [resume](StartupRecovery::resume). It reads all of its data, and repairs pages through
    /// `locked`.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn new(locked: &Locked<D>, config: StartupConfig) -> io::Result<Self> {
        let files = HealFiles(locked.dir.clone());
        let mut journal = files.load()?;
        let may_resume = journal.stage == Stage::Corrupted
            && !journal.meta.is_provisional
            && files.0.has_wal().map_err(io::Error::other)?;
        if journal.stage == Stage::Resuming {
            // The operator may repair the files before the next start.
            journal.stage = Stage::Corrupted;
            files.save(&journal)?;
        }
        let mut local_data = LocalData::read(&locked.survey(), &journal.meta.history)?;
        // A member that joins a failover has no journal until it has served.
        let wal_cluster_id = local_data.as_ref().map_or(0, |data| data.cluster_id);
        if journal.cluster_id == 0 || succeeds(wal_cluster_id, journal.cluster_id) {
            journal.cluster_id = wal_cluster_id;
        }
        if journal.stage == Stage::Emptied {
            local_data.take_if(|data| data.is_blank());
        }
        let is_wal_in_doubt = files.may_have_wal_elsewhere(&journal, local_data.is_some())?;
        let unverified_copy = if journal.meta.is_provisional { local_data.take() } else { None };
        let file = locked.database().ok().flatten();
        let has_wal = local_data.as_ref().is_some_and(|data| data.wal.is_some());
        let may_repair = journal.stage == Stage::Corrupted && has_wal;
        Ok(Self {
            repair: Repair::new(file, may_repair),
            files,
            journal,
            config,
            join: None,
            is_data_proven_replicated: local_data.is_none(),
            was_ahead: false,
            local_data,
            unverified_copy,
            may_resume,
            is_wal_in_doubt,
            is_unlisted: false,
            no_quorum_since: None,
            learned_urls: BTreeSet::new(),
            dial_targets: BTreeMap::new(),
            dialer_urls: BTreeMap::new(),
            unlisted_urls: BTreeSet::new(),
            seen_cluster_ids: BTreeSet::new(),
        })
    }

    /// Whether this member responds to its peers with [`Answer::Empty`].
    pub fn is_empty_founder(&self) -> bool {
        self.is_empty_without_journal() && self.config.is_founder
    }

    fn is_empty_without_journal(&self) -> bool {
        self.journal.stage == Stage::New && self.local_data.is_none()
    }

    /// Records that the member `from` has dialed this process to reach the member `to`. `peer_urls`
    /// are the caller's.
    pub fn on_call(&mut self, from: u64, to: u64, peer_urls: Vec<String>) {
        /// Larger than any cluster. A bound is needed because any process can connect.
        const DIALERS_MAX: usize = 256;
        if self.dial_targets.len() == DIALERS_MAX {
            self.dial_targets.clear();
            self.dialer_urls.clear();
        }
        self.dial_targets.insert(from, to);
        self.dialer_urls.extend(peer_urls.first().map(|url| (from, url.clone())));
        // The cluster has grown since this member bootstrapped it alone.
        if !self.knows_others() {
            self.config.others.push(Member { peer_urls, ..Member::default() });
        }
    }

    /// Whether the flags, the journal or a caller have named another member.
    pub fn knows_others(&self) -> bool {
        self.known_urls().iter().any(|url| !self.config.peer_urls.contains(url))
    }

    /// The peer URLs to query. The member's own are among them, since another process may run under
    /// its name.
    pub fn urls(&self) -> BTreeSet<String> {
        &self.known_urls() | &self.unlisted_urls
    }

    /// Those of [`StartupRecovery::urls`] that the flags, the journal or a response name.
    fn known_urls(&self) -> BTreeSet<String> {
        let members = self.config.others.iter().chain(&self.journal.members);
        let others = members.flat_map(|member| &member.peer_urls).chain(&self.learned_urls);
        let advertised = &self.config.peer_urls;
        let mut urls: BTreeSet<_> =
            others.filter(|url| !advertised.contains(url)).cloned().collect();
        if !urls.is_empty() {
            urls.extend(advertised.iter().cloned());
        }
        urls
    }

    /// The revision at which each responding peer must also be queried for its hash and status
    /// ([`Response`]).
    pub fn revision_to_compare(&self) -> Option<i64> {
        let local_data =
            if self.is_data_proven_replicated { None } else { self.local_data.as_ref() };
        let revision =
            local_data.or(self.unverified_copy.as_ref()).map(|local_data| local_data.revision);
        let is_replacing = matches!(self.journal.stage, Stage::Replacing { .. });
        // Without data to compare, the peers are still queried for their reservations and
        // histories. Any revision will do.
        let needs_reports = self.is_unlisted || is_replacing;
        if needs_reports { revision.or(Some(1)) } else { revision }
    }

    /// Whether a round needs [`Round::quorate_urls`] and [`Round::cluster_version`], because this
    /// member may be a second learner.
    pub fn needs_releases(&self, round: &Round) -> bool {
        let lists = round.answers.values().filter_map(|response| self.member_list(response));
        self.config.max_learners > 1
            && lists
                .flat_map(Cluster::members)
                .any(|member| member.is_learner && !self.is_local(member))
    }

    /// Takes the responses of one round, and returns the next step.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn step(&mut self, round: &Round) -> io::Result<Step> {
        if self.is_wal_in_doubt {
            let last_wal_dir = self.journal.meta.wal_dir.clone();
            return Ok(Step::Refuse(HealRejection::WalElsewhere(last_wal_dir)));
        }
        if self.must_stay_removed() {
            return Ok(Step::Refuse(HealRejection::Removed));
        }
        if self.repair.is_repaired() {
            return self.start_repaired();
        }
        let has_only_unlisted_peers = self.has_only_unlisted_peers(round);
        let round = &mut self.filter_responses(round);
        self.normalize_hashes(round);
        let step = match self.decide(round)? {
            Step::Wait(Blocker::Unanswered) if has_only_unlisted_peers => {
                Step::Wait(Blocker::OnlyStrangers)
            }
            step => step,
        };
        // The others may lose their data, too, so each step of a replacement needs a proof of its
        // own.
        let invalidates_proof = matches!(
            step,
            Step::Propose { .. } | Step::Copy(_) | Step::Wait(Blocker::NoQuorum | Blocker::NoCopy)
        );
        if invalidates_proof {
            self.is_data_proven_replicated = self.local_data.is_none();
        }
        let is_needed_for_quorum = matches!(step, Step::Wait(Blocker::NoQuorum))
            && round.answers.values().any(|response| self.member_list(response).is_some());
        if is_needed_for_quorum {
            self.no_quorum_since.get_or_insert(round.elapsed);
        } else {
            self.no_quorum_since = None;
        }
        self.resume_if_stuck(step, round)
    }

    /// Starts the member on its own data if it may, and `step` shows that the others cannot heal
    /// it. Otherwise returns `step`, in which a more precise reason may replace a general one.
    fn resume_if_stuck(&mut self, step: Step, round: &Round) -> io::Result<Step> {
        let reason = match &step {
            Step::Wait(Blocker::NoQuorum)
                if self.is_rolled_back() && self.is_next_to_rejoin(round) =>
            {
                Blocker::Needed.to_string()
            }
            Step::Wait(Blocker::NoQuorum | Blocker::Unanswered) if self.waits_to_join(round) => {
                return Ok(Step::Wait(Blocker::NoQuorumToJoin));
            }
            Step::Wait(Blocker::NoQuorum) if !self.may_resume && self.is_corrupted() => {
                return Ok(Step::Wait(Blocker::NoSource));
            }
            Step::Wait(Blocker::OtherHistory) if !self.may_resume && self.is_restored() => {
                return Ok(Step::Wait(Blocker::Restored));
            }
            Step::Wait(Blocker::Unproven) if !self.may_resume && self.was_ahead => {
                return Ok(Step::Wait(Blocker::OtherHistory));
            }
            _ if !self.may_resume => return Ok(step),
            Step::Refuse(rejection) => rejection.to_string(),
            Step::Wait(Blocker::Pause) => return Ok(step),
            // Like a healthy member, it stays isolated from a majority with a different history,
            // because Raft would mix their data.
            Step::Wait(Blocker::OtherHistory) if self.is_ahead(round) => return Ok(step),
            Step::Wait(Blocker::OtherHistory) => Blocker::OtherHistory.to_string(),
            Step::Wait(_) if round.elapsed < self.config.patience => return Ok(step),
            Step::Wait(Blocker::NoQuorum) => Blocker::Needed.to_string(),
            Step::Wait(blocker) => blocker.to_string(),
            Step::Start(_) | Step::Propose { .. } | Step::Copy(_) => return Ok(step),
        };
        self.set_stage(Stage::Resuming)?;
        Ok(Step::Start(Start::Corrupted(reason)))
    }

    fn is_rolled_back(&self) -> bool {
        self.journal.stage == Stage::Lost && self.local_data.is_some()
    }

    fn is_restored(&self) -> bool {
        self.local_data.as_ref().is_some_and(LocalData::is_restored)
    }

    /// Whether the member has stopped because of corruption, and still has its WAL.
    fn is_corrupted(&self) -> bool {
        self.journal.stage == Stage::Corrupted && self.intact_wal().is_some()
    }

    /// Whether a member whose WAL was rolled back may vote again, because the others cannot replace
    /// it. Without self-healing it would do so at once. Here such members return one at a time, and
    /// only while another member is running. The first quorum then includes that member, and so
    /// elects no leader with a shorter log than its own.
    fn is_next_to_rejoin(&self, round: &Round) -> bool {
        let Some(list) = round.answers.values().find_map(|response| self.member_list(response))
        else {
            return false;
        };
        let Some(position) = list.voters().position(|voter| self.is_local(voter)) else {
            return false;
        };
        let Some(since) = self.no_quorum_since else { return false };
        let wait = self.config.patience / 2 * (position as u32 + 2);
        round.elapsed.saturating_sub(since) >= wait
    }

    fn decide(&mut self, round: &Round) -> io::Result<Step> {
        let has_unqueried = self.learn_urls(round);
        for url in &self.config.peer_urls {
            if known_bug!("heal-removes-running-member") {
                break;
            }
            let response = round.answers.get(url);
            if response.is_some_and(|response| self.member_list(response).is_some()) {
                return Ok(Step::Refuse(HealRejection::Running(url.clone())));
            }
        }
        if let Some(blocker) = self.check_cluster_choice(round, has_unqueried) {
            return Ok(Step::Wait(blocker));
        }
        let current_peer = self.current_peer(round);
        if let Some(step) = self.compare_histories(round, current_peer.as_ref())? {
            return Ok(step);
        }
        Ok(match current_peer {
            Some(current_peer) => self.decide_with_peer(&current_peer, round)?,
            None if self.is_empty_without_journal() => self.first_start_without_quorum(round)?,
            None if !self.knows_others() => Step::Refuse(HealRejection::Alone),
            None => Step::Wait(Blocker::NoQuorum),
        })
    }

    /// The members in a response, unless they are of another cluster or the sender knows none yet.
    fn member_list<'a>(&self, response: &'a Answer) -> Option<&'a Cluster> {
        let cluster = response.cluster()?;
        let local_cluster_id = self.journal.cluster_id;
        let is_same_cluster = local_cluster_id == 0 || local_cluster_id == cluster.id();
        if is_same_cluster && cluster.members().len() > 0 { Some(cluster) } else { None }
    }

    fn is_local(&self, member: &Member) -> bool {
        member.peer_urls.iter().any(|url| self.config.peer_urls.contains(url))
    }

    fn current_peer<'a>(&self, round: &'a Round) -> Option<CurrentPeer<'a>> {
        round.answers.iter().find_map(|(url, response)| {
            if !matches!(response, Answer::Current(_)) {
                return None;
            }
            let cluster = self.member_list(response)?;
            let member = cluster.members().find(|member| member.peer_urls.contains(url))?;
            Some(CurrentPeer { url, id: member.id, cluster })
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
        let others = cluster.voters().filter(|voter| !self.is_local(voter));
        let matching_voters = others.filter(|voter| {
            voter
                .peer_urls
                .iter()
                .any(|url| round.is_current(url, cluster) && condition(voter, url))
        });
        cluster.is_quorum(matching_voters.count())
    }

    /// Decides the next step if another member has given a current response.
    fn decide_with_peer(
        &mut self,
        current_peer: &CurrentPeer<'_>,
        round: &Round,
    ) -> io::Result<Step> {
        if let Some(step) = self.remove_stale_learner(current_peer, round) {
            return Ok(step);
        }
        let cluster = current_peer.cluster;
        let listed_member = cluster.members().find(|member| self.is_local(member));
        if listed_member.is_none() && cluster.is_barred(&self.config.peer_urls) {
            return Ok(Step::Refuse(HealRejection::Barred));
        }
        let is_replacing = matches!(self.journal.stage, Stage::Replacing { .. });
        let reservation = self.reservation(round);
        let was_unlisted = self.is_unlisted;
        self.is_unlisted = listed_member.is_none() && !is_replacing;
        let has_no_slot = self.is_unlisted && reservation.is_none();

        if let Some(member) = listed_member {
            if self.is_empty_without_journal() && !may_have_run(member, cluster) {
                return Ok(Step::Start(Start::First(member.id)));
            }
            if member.is_started() && member.name != self.config.name {
                return Ok(Step::Refuse(HealRejection::OtherName(member.name.clone())));
            }
        }
        if has_no_slot && !was_unlisted {
            // The next round queries the peers for their reservations.
            return Ok(Step::Wait(Blocker::Unlisted));
        }
        if has_no_slot && !self.may_join() {
            return Ok(Step::Refuse(HealRejection::NotListed));
        }
        if !self.has_quorum(cluster, round, |_, _| true) {
            return Ok(Step::Wait(Blocker::NoQuorum));
        }
        if !is_replacing && let Some(blocker) = self.check_rejoin(cluster, listed_member, round) {
            return Ok(Step::Wait(blocker));
        }
        if !self.is_data_proven_replicated {
            return Ok(Step::Wait(Blocker::Unproven));
        }

        if let Stage::Replacing { old, new } = self.journal.stage
            && listed_member.is_some_and(|member| member.id == new && !member.is_published())
        {
            return self.start_as_replacement(Reservation { old, new }, current_peer, round);
        }
        if let Some(step) =
            listed_member.and_then(|member| self.plan_copy(member, current_peer, round))
        {
            return Ok(step);
        }
        if let Err(limit) = self.check_learner_limit(cluster, round) {
            return Ok(Step::Wait(Blocker::NoRoom(limit)));
        }
        Ok(match (self.journal.stage, listed_member) {
            (_, Some(member)) => self.propose_removal(member, current_peer, round)?,
            (_, None) if has_no_slot || self.is_joining() => self.join(current_peer, round)?,
            (Stage::Replacing { new, .. }, None) => self.propose_add_learner(new, current_peer),
            (_, None) => {
                let Reservation { old, new } = reservation.expect("others were refused");
                let peer_urls = self.local_urls();
                self.start_replacement(old, new, cluster)?;
                self.journal.members.push(Member { id: old, peer_urls, ..Member::default() });
                self.files.save(&self.journal)?;
                self.propose_add_learner(new, current_peer)
            }
        })
    }

    /// Gives up the member's files, and starts it as the replacement that the cluster has added.
    fn start_as_replacement(
        &mut self,
        Reservation { old, new }: Reservation,
        current_peer: &CurrentPeer<'_>,
        round: &Round,
    ) -> io::Result<Step> {
        // A second process with this member's configuration can come this far, too, if it has found
        // the reservation.
        let is_dialed = self.dial_targets.values().any(|id| [old, new].contains(id));
        if !is_dialed {
            return Ok(Step::Wait(Blocker::NotCalled));
        }
        if self.journal.meta.is_provisional {
            self.files.0.discard_data()?;
        } else {
            self.files.quarantine_data()?;
        }
        let source =
            round.peer_responses.get(current_peer.url).and_then(|peer| peer.report.as_ref());
        self.take_data_from(current_peer.cluster, new, source.map(|report| &report.history))
    }

    /// Checks that the cluster accepts this member as a learner. Members that run quorate are
    /// expected to have this one's `--max-learners`.
    fn check_learner_limit(&self, cluster: &Cluster, round: &Round) -> Result<(), LearnerLimit> {
        let max_learners = self.config.max_learners;
        let others = cluster.members().filter(|member| !self.is_local(member)).map(|member| {
            let is_quorate = member.peer_urls.iter().any(|url| round.quorate_urls.contains(url));
            let has_responded = member.peer_urls.iter().any(|url| round.answers.contains_key(url));
            let release = if is_quorate {
                Some(PeerRelease::Quorate { max_learners })
            } else if has_responded {
                Some(PeerRelease::Unnamed)
            } else {
                None
            };
            (member, release)
        });
        cluster::check_room_for_learner(round.cluster_version, max_learners, others)
            .map_err(|error| LearnerLimit::behind(error, round.cluster_version))
    }

    /// The reservation that an up-to-date peer holds for this member's replacement.
    fn reservation(&self, round: &Round) -> Option<Reservation> {
        let urls = self.local_urls();
        let mut current_peers = round.peer_responses.iter().filter(|(url, peer)| {
            let list = round.answers.get(*url).and_then(|response| self.member_list(response));
            peer.is_current && list.is_some()
        });
        current_peers.find_map(|(_, peer)| peer.report.as_ref()?.history.reservation_for(&urls))
    }

    /// The member's URLs as the cluster has last listed them, or else as the flags give them.
    fn local_urls(&self) -> Vec<String> {
        match self.journal.members.iter().find(|member| self.is_local(member)) {
            Some(member) => member.peer_urls.clone(),
            None => BTreeSet::from_iter(self.config.peer_urls.clone()).into_iter().collect(),
        }
    }

    /// Removes the old member. This cannot cause quorum loss: a majority is up without the member,
    /// and dials this process under the member's ID, so it is not connected to another instance.
    fn propose_removal(
        &mut self,
        old: &Member,
        current_peer: &CurrentPeer<'_>,
        round: &Round,
    ) -> io::Result<Step> {
        let has_dialed =
            |voter: &Member, _: &str| self.dial_targets.get(&voter.id) == Some(&old.id);
        let mut is_dialed_by_quorum = self.has_quorum(current_peer.cluster, round, has_dialed);
        if known_bug!("heal-removes-running-member") {
            is_dialed_by_quorum = true;
        }
        if !is_dialed_by_quorum {
            return Ok(Step::Wait(Blocker::NotCalled));
        }
        let new = replacement::id_after(old);
        let stage = Stage::Replacing { old: old.id, new };
        if self.journal.stage != stage {
            if round.elapsed < self.backoff() {
                return Ok(Step::Wait(Blocker::Pause));
            }
            self.start_replacement(old.id, new, current_peer.cluster)?;
            self.files.save(&self.journal)?;
        }
        let change = Reservation { old: old.id, new }.removal();
        Ok(current_peer.propose(new, &change, format!("remove the member {:x}", old.id)))
    }

    /// The backoff before a replacement, so that a bad disk does not cause constant membership
    /// changes.
    fn backoff(&self) -> Duration {
        match (self.journal.stage, self.journal.attempts) {
            (Stage::Replacing { .. }, _) | (_, 0) => Duration::ZERO,
            (_, attempts) => Duration::from_secs(1 << (attempts - 1).min(DOUBLINGS_MAX)),
        }
    }

    fn start_replacement(&mut self, old_id: u64, new_id: u64, cluster: &Cluster) -> io::Result<()> {
        if known_bug!("heal-deletes-quarantine-early") {
            self.files.discard_quarantine()?;
        }
        self.prepare_quarantine()?;
        let meta = &mut self.journal.meta;
        let mut reason = std::mem::take(&mut meta.reason);
        if reason.is_empty() {
            reason.push_str("the log or the whole data directory was gone");
        }
        meta.last_replacement = Some(Replacement { old_id, new_id, reason, verified_at: None });
        meta.replacements = meta.replacements.saturating_add(1);
        self.journal.attempts = self.journal.attempts.saturating_add(1);
        self.journal.advance(Stage::Replacing { old: old_id, new: new_id }, cluster);
        self.may_resume = false;
        Ok(())
    }

    /// Deletes the files that an earlier replacement quarantined, and records the history of the
    /// local data in the journal.
    fn prepare_quarantine(&mut self) -> io::Result<()> {
        let Some(local_data) = &self.local_data else { return Ok(()) };
        if !matches!(self.journal.stage, Stage::Replacing { .. }) {
            // These files belong to a predecessor of verified data.
            self.files.discard_quarantine()?;
        }
        // With this record, the proof can be repeated after a crash that has left only some of the
        // files in place.
        self.journal.meta.history = local_data.history.clone();
        self.journal.meta.has_known_origin = true;
        Ok(())
    }

    /// Adds the replacement as a learner, with the URLs of the old member.
    fn propose_add_learner(&self, new: u64, current_peer: &CurrentPeer<'_>) -> Step {
        let peer_urls = self.local_urls();
        let member = Member { id: new, peer_urls, is_learner: true, ..Member::default() };
        let change = ConfChange {
            change_type: ConfChangeType::AddLearnerNode,
            node_id: new,
            context: Bytes::from(member.to_json()),
            ..ConfChange::default()
        };
        current_peer.propose(new, &change, format!("add the learner {new:x}"))
    }

    /// Starts the member without data, as the member `id` of `cluster`, whose history is `source`.
    fn take_data_from(
        &mut self,
        cluster: &Cluster,
        id: u64,
        source: Option<&History>,
    ) -> io::Result<Step> {
        let JournalMeta { repairs, replacements, last_replacement, .. } = self.journal.meta.clone();
        self.journal.meta = JournalMeta {
            history: source.map(History::awaiting).unwrap_or_default(),
            is_provisional: true,
            repairs,
            replacements,
            last_replacement,
            ..JournalMeta::default()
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
struct CurrentPeer<'a> {
    url: &'a str,
    id: u64,
    cluster: &'a Cluster,
}

impl CurrentPeer<'_> {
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
    Start::Replacement(cluster)
}
