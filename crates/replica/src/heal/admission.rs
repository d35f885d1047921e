//! Decides under which id a member may start, and replaces the member if it has lost its data.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use bytes::Bytes;
use cluster::{Cluster, Member};
use platform::Disk;
use raft::{ConfChange, ConfChangeType, Entry, EntryType, Message, MessageType};

use super::Files;
use super::journal::{Journal, Stage};
use super::successor::{self, Role};

/// The pause before a repeated replacement begins at one second, and doubles this many times: to 17 minutes.
const DOUBLINGS_MAX: u32 = 10;

/// The member that wants to start, as its flags describe it.
#[derive(Clone, Debug)]
pub struct Applicant {
    /// Its name.
    pub name: String,
    /// Its advertised peer URLs.
    pub peer_urls: Vec<String>,
    /// Whether it would found a cluster: `--initial-cluster-state=new`.
    pub is_founder: bool,
    /// The other members of the initial cluster. Only their URLs are used.
    pub others: Vec<Member>,
    /// How many learners the cluster may have.
    pub max_learners: usize,
}

/// What another member says when it is asked for the members.
#[derive(Clone, Debug)]
pub enum Answer {
    /// It has no data, and waits to found the cluster.
    Empty,
    /// The members, which may be outdated.
    Stale(Cluster),
    /// The members after a linearizable read. The applicant does not run, so this proves a quorum without it.
    Current(Cluster),
}

/// How the member starts.
#[derive(Clone, Debug)]
pub enum Start {
    /// As without self-healing.
    Ordinary,
    /// For the first time, and only under this id.
    First(u64),
    /// As a successor, which is the local member of this cluster. The flags about the initial cluster do not count.
    Successor(Cluster),
}

/// What the owner of an [`Admission`] does next.
#[derive(Debug)]
pub enum Step {
    /// Start the member.
    Start(Start),
    /// Send a proposal to another member, and ask again. The proposal may be lost or repeated.
    Propose {
        /// The peer URL of the receiver.
        url: String,
        /// The id of the cluster.
        cluster_id: u64,
        /// What the proposal does, for the log.
        purpose: String,
        /// The proposal.
        message: Box<Message>,
    },
    /// Ask again later.
    Wait(Obstacle),
    /// Give up.
    Refuse(Refusal),
}

/// Why a member has to wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// It is unknown whether the member has run before.
    #[error(
        "this member has no data, and cannot tell a first start from an emptied disk until all other members answer, or a \
         quorum of them. Start the other members. To found a cluster without some of them, start once without --self-heal"
    )]
    Unanswered,
    /// The other members cannot commit the replacement.
    #[error(
        "this member has lost its data, and the other members have no quorum without it. Start those that still have their \
         data. If half of the voters or more have lost theirs, restore a backup with `etcdutl snapshot restore`, or restart \
         the most recent survivor with --force-new-cluster, which may lose the last writes; then add the other members again \
         with `etcdctl member add` and empty data directories"
    )]
    NoQuorum,
    /// The cluster takes no further learner.
    #[error(
        "this member has to return as a learner, but the cluster has as many as --max-learners permits. Unless another member \
         is healing, promote or remove a learner"
    )]
    NoRoom,
}

/// Why a member cannot be healed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// It is not a member.
    #[error(
        "the cluster has no member with these peer URLs: it was removed, or never added. To add it, run `etcdctl member add`, \
         and start it with an empty data directory and --initial-cluster-state=existing"
    )]
    NotListed,
    /// Its URLs belong to a member with this other name.
    #[error(
        "these peer URLs belong to the member {0:?}. Correct --name or --initial-advertise-peer-urls"
    )]
    OtherName(String),
    /// There is no member to get the data from.
    #[error(
        "this member has lost its data, and knows no other member. Name the others in --initial-cluster, or restore a backup \
         with `etcdutl snapshot restore`"
    )]
    Alone,
}

/// The admission of a member without usable data. Its owner asks all of [`Admission::urls`] for the members, passes the
/// answers to [`Admission::step`], and repeats this until the member may start.
#[derive(Debug)]
pub struct Admission<D> {
    files: Files<D>,
    journal: Journal,
    applicant: Applicant,
    /// The peer URLs in the last answers.
    learned: BTreeSet<String>,
}

impl<D: Disk> Admission<D> {
    /// How a member with usable data starts; `None` if it needs an admission.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn resume(files: &Files<D>) -> io::Result<Option<Start>> {
        if !files.has_log()? {
            return Ok(None);
        }
        let journal = files.load()?;
        Ok(match journal.stage {
            Stage::New | Stage::Sound => Some(Start::Ordinary),
            Stage::Verifying { id } => Some(start_as(id, &journal)),
            Stage::Lost | Stage::Replacing { .. } => None,
        })
    }

    /// Begins or continues the admission of a member that cannot [resume](Admission::resume).
    ///
    /// # Errors
    /// If the disk fails.
    pub fn new(files: Files<D>, applicant: Applicant) -> io::Result<Self> {
        Ok(Self { journal: files.load()?, files, applicant, learned: BTreeSet::new() })
    }

    /// How long to wait before the first step, so that a bad disk does not keep the cluster busy with replacements.
    pub fn pause(&self) -> Duration {
        match (self.journal.stage, self.journal.attempts) {
            (Stage::Replacing { .. }, _) | (_, 0) => Duration::ZERO,
            (_, attempts) => Duration::from_secs(1 << (attempts - 1).min(DOUBLINGS_MAX)),
        }
    }

    /// Whether this member gives [`Answer::Empty`] to others that ask.
    pub fn is_empty_founder(&self) -> bool {
        self.journal.stage == Stage::New && self.applicant.is_founder
    }

    /// Adds a member that has called this one, although the flags name no other. The cluster has then grown since this member
    /// founded it alone.
    pub fn add_caller(&mut self, peer_urls: Vec<String>) {
        self.applicant.others.push(Member { peer_urls, ..Member::default() });
    }

    /// The peer URLs to ask.
    pub fn urls(&self) -> BTreeSet<String> {
        let known = self.applicant.others.iter().chain(&self.journal.members);
        let urls = known.flat_map(|member| &member.peer_urls).chain(&self.learned);
        urls.filter(|url| !self.applicant.peer_urls.contains(url)).cloned().collect()
    }

    /// Takes the answers of one round, by URL, and returns the next step.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn step(&mut self, answers: &BTreeMap<String, Answer>) -> io::Result<Step> {
        let lists = answers.values().filter_map(|answer| self.list_in(answer));
        self.learned = lists.flat_map(Cluster::peer_urls).collect();
        for (url, answer) in answers {
            if matches!(answer, Answer::Current(_))
                && let Some(cluster) = self.list_in(answer)
                && let Some(member) = cluster.members().find(|it| it.peer_urls.contains(url))
            {
                return self.with_quorum(&Contact { url, id: member.id, cluster });
            }
        }
        Ok(match self.journal.stage {
            Stage::New => self.first_start_without_quorum(answers),
            _ if self.urls().is_empty() => Step::Refuse(Refusal::Alone),
            _ => Step::Wait(Obstacle::NoQuorum),
        })
    }

    /// The members in an answer, unless they are of another cluster or the sender knows none yet.
    fn list_in<'a>(&self, answer: &'a Answer) -> Option<&'a Cluster> {
        let (Answer::Stale(cluster) | Answer::Current(cluster)) = answer else { return None };
        let is_ours = [0, cluster.id()].contains(&self.journal.cluster_id);
        (is_ours && cluster.members().len() > 0).then_some(cluster)
    }

    fn is_local(&self, member: &Member) -> bool {
        member.peer_urls.iter().any(|url| self.applicant.peer_urls.contains(url))
    }

    /// A new cluster has no quorum yet, and neither has one that grows to two voters. Then every other member must confirm
    /// that this one has never run. A majority is not enough, because it may consist of emptied members.
    fn first_start_without_quorum(&self, answers: &BTreeMap<String, Answer>) -> Step {
        let lists = answers.values().filter_map(|answer| self.list_in(answer));
        let (local, others): (Vec<&Member>, Vec<&Member>) =
            lists.clone().flat_map(Cluster::members).partition(|member| self.is_local(member));
        if lists.clone().any(|list| local.iter().any(|member| may_have_run(member, list))) {
            return Step::Wait(Obstacle::NoQuorum);
        }
        let counts = |it: &Answer| matches!(it, Answer::Empty) || self.list_in(it).is_some();
        let has_answered = |member: &Member| {
            member.peer_urls.iter().any(|url| answers.get(url).is_some_and(counts))
        };
        let is_unanimous = local.len() == lists.count()
            && others.into_iter().chain(&self.applicant.others).all(has_answered);
        match local.first() {
            Some(member) if is_unanimous => Step::Start(Start::First(member.id)),
            None if is_unanimous && self.applicant.is_founder => Step::Start(Start::Ordinary),
            _ => Step::Wait(Obstacle::Unanswered),
        }
    }

    fn with_quorum(&mut self, contact: &Contact<'_>) -> io::Result<Step> {
        let cluster = contact.cluster;
        let listed = cluster.members().find(|member| self.is_local(member));
        let learners = cluster.members().filter(|it| it.is_learner && !self.is_local(it));
        let has_room = learners.count() < self.applicant.max_learners;
        Ok(match (self.journal.stage, listed) {
            (Stage::New, Some(member)) if !may_have_run(member, cluster) => {
                Step::Start(Start::First(member.id))
            }
            (Stage::Replacing { new, .. }, Some(member))
                if member.id == new && !member.is_published() =>
            {
                self.files.set_aside()?;
                self.record(Stage::Verifying { id: new }, cluster)?;
                Step::Start(start_as(new, &self.journal))
            }
            (_, Some(member)) if member.is_started() && member.name != self.applicant.name => {
                Step::Refuse(Refusal::OtherName(member.name.clone()))
            }
            (Stage::Replacing { .. }, None) | (_, Some(_)) if !has_room => {
                Step::Wait(Obstacle::NoRoom)
            }
            (_, Some(member)) => self.remove(member, contact)?,
            (Stage::Replacing { old, new }, None) => self.add(old, new, contact),
            (_, None) => Step::Refuse(Refusal::NotListed),
        })
    }

    /// Removes the old member. That cannot cost the quorum: the member is down, and the quorum does not grow.
    fn remove(&mut self, old: &Member, contact: &Contact<'_>) -> io::Result<Step> {
        let new = successor::id_after(old);
        let stage = Stage::Replacing { old: old.id, new };
        if self.journal.stage != stage {
            self.files.discard_aside()?;
            self.journal.attempts = self.journal.attempts.saturating_add(1);
            self.record(stage, contact.cluster)?;
        }
        let change_type = ConfChangeType::RemoveNode;
        let change = ConfChange { change_type, node_id: old.id, ..ConfChange::default() };
        Ok(contact.propose(new, &change, format!("remove the member {:x}", old.id)))
    }

    /// Adds the successor as a learner, with the URLs of the old member.
    fn add(&self, old: u64, new: u64, contact: &Contact<'_>) -> Step {
        let old = self.journal.members.iter().find(|member| member.id == old);
        let peer_urls = old.map_or(&self.applicant.peer_urls, |old| &old.peer_urls).clone();
        let member = Member { id: new, peer_urls, is_learner: true, ..Member::default() };
        let change = ConfChange {
            change_type: ConfChangeType::AddLearnerNode,
            node_id: new,
            context: Bytes::from(member.to_json()),
            ..ConfChange::default()
        };
        contact.propose(new, &change, format!("add the learner {new:x}"))
    }

    fn record(&mut self, stage: Stage, cluster: &Cluster) -> io::Result<()> {
        self.journal = self.journal.at(stage, cluster);
        self.files.save(&self.journal)
    }
}

/// A member that has given a current answer.
struct Contact<'a> {
    url: &'a str,
    id: u64,
    cluster: &'a Cluster,
}

impl Contact<'_> {
    /// Makes the message with which a follower forwards a change. Every member accepts it, and passes it on to the leader.
    fn propose(&self, from: u64, change: &ConfChange, purpose: String) -> Step {
        let data = Bytes::from(change.encode_to_vec());
        let entries = vec![Entry { entry_type: EntryType::ConfChange, data, ..Entry::default() }];
        let msg_type = MessageType::Prop;
        let message =
            Box::new(Message { msg_type, from, to: self.id, entries, ..Message::default() });
        Step::Propose { url: self.url.to_owned(), cluster_id: self.cluster.id(), purpose, message }
    }
}

/// Whether a member may have voted or stored entries, which it does before it publishes its URLs. So this holds for every
/// founder once any member has served, and for a successor, which starts as soon as it is added. A member that an operator has
/// added has no name until it has run.
fn may_have_run(member: &Member, cluster: &Cluster) -> bool {
    let has_served = cluster.members().any(Member::is_published);
    (member.is_started() && has_served) || Role::of(member.id).is_some()
}

fn start_as(id: u64, journal: &Journal) -> Start {
    let mut cluster = Cluster::from_members(journal.cluster_id, journal.members.iter().cloned());
    cluster.set_ids(id, journal.cluster_id);
    Start::Successor(cluster)
}
