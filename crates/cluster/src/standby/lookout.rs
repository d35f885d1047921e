//! Failover detection: finds out whether another cluster has replaced this member's, so that the
//! member can be fenced.
//!
//! A connected member is in the same cluster, so only the others are polled at their peer endpoint
//! `/members`, in *rounds*. A fully connected cluster makes no requests.
//!
//! A learner with `--standby` also withholds the messages of each new or returning leader from
//! Raft, until a round that began after the first of them has finished. So it forwards nothing to
//! the primary site before it has checked the standby site, whichever recovers first. A standby
//! promoted by an unfinished switchover does the same with all messages, but only after a period
//! without contact.

use std::collections::BTreeSet;
use std::time::Duration;

use known_bugs::known_bug;
use raft::{Message, MessageType};

use super::succession::Successor;
use super::{Announcement, KnownSuccessor};
use crate::{Cluster, Member};

/// The interval between two rounds with `--standby`.
const STANDBY_INTERVAL: Duration = Duration::from_secs(1);
/// The interval on members without `--standby`. They wait half of it before their first round, so
/// that they can connect first.
const INTERVAL: Duration = Duration::from_secs(4);
/// The maximum number of requests in a round. Their URLs come from the network.
const QUERIES_MAX: usize = 256;
/// A round that took this many request timeouts was interrupted by a suspend, so its missing
/// responses prove nothing.
const ROUND_LIMITS_MAX: u32 = 4;

/// The timeouts of failover detection.
#[derive(Clone, Copy, Debug)]
pub struct LookoutLimits {
    /// A leader that has been silent for longer counts as lost.
    pub silence: Duration,
    /// The request timeout.
    pub question: Duration,
    /// The timeout for a request to a voter while clients wait. A voter that a switchover has
    /// promoted is in the same site, and one of the primary site is often silent after an election.
    pub hurried_question: Duration,
}

/// A request for `/members`. Each needs one call of [`Lookout::on_answer`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    /// The peer URL to query.
    pub url: String,
    /// How long to wait for the response.
    pub limit: Duration,
    round: u64,
}

/// Another member's `/members` response.
#[derive(Clone, Debug)]
pub struct Sighting {
    /// The ID and the members of its cluster.
    pub cluster: Cluster,
    /// Its [`Lookout::successor_id`].
    pub successor: Option<u64>,
}

/// Whether a standby passes a leader's messages to Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Hold {
    /// It has not heard from a leader yet.
    Unheard,
    /// It has heard from a leader, and needs a round. After a silence its connections may be dead,
    /// so all members are queried.
    RoundDue { asks_all: bool },
    /// That round is in progress.
    InRound,
    /// It passes them to Raft while they keep arriving in the term of the first. `at` is the time
    /// of the last message, or the end of the round.
    Lifted { term: Option<u64>, at: Duration },
}

#[derive(Debug, Default)]
struct Round {
    begun: Duration,
    /// Whether the member was in its own list then. Otherwise that list may lack any of the others.
    is_listed: bool,
    /// Whether clients wait for its end.
    is_hurried: bool,
    asked: BTreeSet<String>,
    unanswered: usize,
    /// The URLs at which a member of this cluster has responded.
    own_cluster: BTreeSet<String>,
    successor: Option<Successor>,
    witness: Option<Witness>,
}

/// A voter of this cluster that knows of a successor cluster. A standby trusts it, since the
/// members of the successor may all be down.
#[derive(Debug)]
struct Witness {
    url: String,
    successor_id: u64,
}

/// The failover detector; see the module documentation. All times must come from one clock that
/// includes suspends, and `own` is the cluster as the member has applied it.
#[derive(Debug)]
pub struct Lookout {
    is_standby: bool,
    limits: LookoutLimits,
    successor: Option<Successor>,
    witness: Option<Witness>,
    announcement: Announcement,
    /// Whether the announced switchover was unfinished at the last poll.
    is_moving: bool,
    /// The leader that was last heard from.
    leader: u64,
    hold: Hold,
    round: Option<Round>,
    /// The number of rounds that have begun.
    rounds: u64,
    due_at: Duration,
    has_looked: bool,
}

impl Lookout {
    /// Creates the detector at startup. `successor` is what an earlier run in this cluster has
    /// stored.
    #[must_use]
    pub fn new(
        is_standby: bool,
        limits: LookoutLimits,
        successor: Option<Successor>,
        now: Duration,
    ) -> Self {
        Self {
            is_standby,
            limits,
            successor,
            witness: None,
            announcement: Announcement::default(),
            is_moving: false,
            leader: raft::NONE,
            hold: Hold::Unheard,
            round: None,
            rounds: 0,
            due_at: if is_standby { now } else { now + INTERVAL / 2 },
            has_looked: false,
        }
    }

    /// Takes the announcement of a switchover, once the owner has stored it, and again at each
    /// start.
    pub fn on_announcement(&mut self, announcement: Announcement) {
        self.is_moving = !announcement.leaving.is_empty();
        self.announcement = announcement;
    }

    /// The last announcement.
    #[must_use]
    pub fn announcement(&self) -> &Announcement {
        &self.announcement
    }

    /// The successor that this member has seen itself. The owner stores it whenever it changes.
    #[must_use]
    pub fn successor(&self) -> Option<&Successor> {
        self.successor.as_ref()
    }

    /// The ID of the successor cluster, as observed by this member or reported by a voter.
    #[must_use]
    pub fn successor_id(&self) -> Option<u64> {
        let told = self.witness.as_ref().map(|witness| witness.successor_id);
        self.successor.as_ref().map(|successor| successor.cluster_id).or(told)
    }

    /// What a report says about that cluster.
    #[must_use]
    pub fn known_successor(&self) -> Option<KnownSuccessor> {
        let peer_urls = match &self.successor {
            Some(successor) => successor.urls().cloned().collect(),
            None if self.is_moving => self.announcement.staying_urls().cloned().collect(),
            None => Vec::new(),
        };
        Some(KnownSuccessor { cluster_id: self.successor_id()?, peer_urls })
    }

    /// Whether the member is fenced: it must serve no client, because clients of a successor may
    /// have its address. Other voters only warn, since the failover may have been a drill.
    #[must_use]
    pub fn is_superseded(&self, own: &Cluster) -> bool {
        let is_of_own_site = |successor: &Successor| {
            let is_partner = |url| self.announcement.staying_urls().any(|it| it == url);
            self.stands_by(own)
                || successor.has_place_of(own)
                || (self.is_in_switchover(own) && successor.urls().any(is_partner))
        };
        self.successor.as_ref().is_some_and(is_of_own_site)
            || self.witness.as_ref().is_some_and(|witness| self.trusts(own, &witness.url))
    }

    /// Whether a round has ended that began when the member was in its own list.
    #[must_use]
    pub fn has_looked(&self) -> bool {
        self.has_looked
    }

    /// Whether the messages of a leader wait for a round.
    #[must_use]
    pub fn is_holding(&self) -> bool {
        matches!(self.hold, Hold::RoundDue { .. } | Hold::InRound)
    }

    /// Whether a member with `--standby` passes a peer's message to Raft. If not, it drops the
    /// message, and calls [`Lookout::poll`]. A voter accepts all messages, because its leader may
    /// need it for a quorum, unless a switchover is unfinished.
    ///
    /// A snapshot always passes: it only follows messages that have passed, and is costly to
    /// resend.
    pub fn admits(&mut self, message: &Message, is_learner: bool, now: Duration) -> bool {
        use MessageType::{App, Heartbeat, ReadIndexResp, Snap};
        let is_from_leader = matches!(message.msg_type, App | Heartbeat | ReadIndexResp);
        if message.msg_type == Snap || (is_learner && !is_from_leader) {
            return true;
        }
        if !is_learner && !self.is_moving {
            self.hold = Hold::Lifted { term: None, at: now };
            return true;
        }
        self.leader = if is_from_leader { message.from } else { raft::NONE };
        self.hold = match self.hold {
            Hold::Unheard => Hold::RoundDue { asks_all: true },
            Hold::Lifted { at, .. } if now.saturating_sub(at) > self.limits.silence => {
                Hold::RoundDue { asks_all: true }
            }
            Hold::Lifted { term: Some(term), .. } if is_learner && message.term > term => {
                Hold::RoundDue { asks_all: false }
            }
            Hold::Lifted { term, .. } => {
                Hold::Lifted { term: term.or(Some(message.term)), at: now }
            }
            waiting @ (Hold::RoundDue { .. } | Hold::InRound) => waiting,
        };
        !self.is_holding()
    }

    /// Begins a round if one is due, and returns its requests. Call it after each response, at
    /// [`Lookout::due_at`], and when the members or the connections to them have changed.
    pub fn poll(
        &mut self,
        own: &Cluster,
        is_connected: impl Fn(u64) -> bool,
        now: Duration,
    ) -> Vec<Question> {
        self.is_moving = self.is_in_switchover(own);
        let is_listed = own.member(own.local_id()).is_some();
        let is_first = self.is_standby && is_listed && !self.has_looked;
        let asks_all = self.hold == Hold::RoundDue { asks_all: true };
        if matches!(self.hold, Hold::RoundDue { .. }) {
            self.hold = Hold::InRound;
        } else if self.round.is_some() || (now < self.due_at && !is_first) {
            return Vec::new();
        }
        let is_hurried = is_first || self.is_holding();
        self.rounds += 1;
        self.round = Some(Round { begun: now, is_listed, is_hurried, ..Round::default() });

        let known = self.successor.iter().flat_map(Successor::urls);
        let known: Vec<String> =
            known.chain(self.witness.iter().map(|it| &it.url)).cloned().collect();
        let mut questions = self.query(own, &known, self.limits.question);
        for member in own.members().filter(|member| asks_all || !is_connected(member.id)) {
            questions.extend(self.query_member(own, member));
        }
        // The leader may reach those that this member does not.
        if !is_hurried
            && !questions.is_empty()
            && let Some(leader) = own.member(self.leader)
        {
            questions.extend(self.query_member(own, leader));
        }
        if questions.is_empty() {
            self.end_round(own, now);
        }
        questions
    }

    /// When [`Lookout::poll`] must be called again, if it has just been called with this time.
    #[must_use]
    pub fn due_at(&self, now: Duration) -> Option<Duration> {
        (self.round.is_none() && self.due_at > now).then_some(self.due_at)
    }

    /// Takes the response to a request, or `None` after an error or the timeout. Returns further
    /// requests, if another member of this cluster lists members that this one does not know yet.
    pub fn on_answer(
        &mut self,
        own: &Cluster,
        question: Question,
        answer: Option<Sighting>,
        now: Duration,
    ) -> Vec<Question> {
        let is_believed = self.trusts(own, &question.url);
        if question.round != self.rounds {
            return Vec::new();
        }
        let Some(round) = &mut self.round else { return Vec::new() };
        round.unanswered -= 1;
        let url = question.url;
        let mut questions = Vec::new();
        let mut answer = answer;
        if known_bug!("left-out-standby-not-fenced") {
            answer = None;
        }
        match answer {
            Some(Sighting { cluster, successor }) if cluster.id() == own.id() => {
                let is_voter = cluster.voters().any(|voter| voter.peer_urls.contains(&url));
                if is_voter
                    && is_believed
                    && let Some(successor_id) = successor
                {
                    round.witness = Some(Witness { url: url.clone(), successor_id });
                }
                round.own_cluster.insert(url);
                for member in cluster.members() {
                    if own.member(member.id).is_none_or(|it| it.peer_urls != member.peer_urls) {
                        questions.extend(self.query_member(own, member));
                    }
                }
            }
            Some(Sighting { cluster, .. }) => {
                let found = Successor::recognize(own, &cluster, &url, self.successor.as_ref());
                if let Some(found) = found {
                    // Clients do not wait for the end of the round.
                    self.successor.get_or_insert_with(|| found.clone());
                    if round.successor.as_ref().is_none_or(|best| found.takes_precedence_over(best))
                    {
                        round.successor = Some(found);
                    }
                }
            }
            None => {}
        }
        if self.round.as_ref().is_some_and(|round| round.unanswered == 0) {
            self.due_at = now + if self.is_standby { STANDBY_INTERVAL } else { INTERVAL };
            self.end_round(own, now);
        }
        questions
    }

    fn query_member(&mut self, own: &Cluster, member: &Member) -> Vec<Question> {
        let is_hurried = self.round.as_ref().is_some_and(|round| round.is_hurried);
        let limit = match is_hurried && !member.is_learner && member.id != self.leader {
            true => self.limits.hurried_question,
            false => self.limits.question,
        };
        self.query(own, &member.peer_urls, limit)
    }

    /// Adds these URLs to the round, except for those already in it and this member's own.
    fn query(&mut self, own: &Cluster, urls: &[String], limit: Duration) -> Vec<Question> {
        let Some(round) = &mut self.round else { return Vec::new() };
        let local = own.member(own.local_id());
        let mut questions = Vec::new();
        for url in urls.iter().filter(|url| local.is_none_or(|it| !it.peer_urls.contains(url))) {
            if round.asked.len() < QUERIES_MAX && round.asked.insert(url.clone()) {
                round.unanswered += 1;
                questions.push(Question { url: url.clone(), limit, round: self.rounds });
            }
        }
        questions
    }

    fn end_round(&mut self, own: &Cluster, now: Duration) {
        let Some(round) = self.round.take() else { return };
        if now.saturating_sub(round.begun) > self.limits.question * ROUND_LIMITS_MAX {
            if self.hold == Hold::InRound {
                self.hold = Hold::RoundDue { asks_all: true };
            }
            return;
        }
        self.has_looked |= round.is_listed;
        if self.hold == Hold::InRound {
            self.hold = Hold::Lifted { term: None, at: now };
        }
        let is_only_silent = |witness: &Witness| {
            !round.own_cluster.contains(&witness.url)
                && own.voters().any(|voter| voter.peer_urls.contains(&witness.url))
        };
        let earlier = self.witness.take().filter(is_only_silent);
        self.witness = round.witness.or(earlier).filter(|it| self.trusts(own, &it.url));

        // For a member that only warns, it is enough that an operator has removed those that have
        // left.
        let only_warns = !self.is_superseded(own);
        let is_over = |known: &Successor| {
            known.is_undone(own, &round.own_cluster) || (only_warns && !known.has_member_of(own))
        };
        let earlier = self.successor.take().filter(|known| !is_over(known));
        self.successor = round.successor.or(earlier);
    }

    /// Whether this member stops serving if the voter at this URL knows of a successor.
    fn trusts(&self, own: &Cluster, url: &str) -> bool {
        let mut urls = self.announcement.leaving.iter().flat_map(|seat| &seat.peer_urls);
        self.stands_by(own) || (self.is_in_switchover(own) && urls.any(|it| it == url))
    }

    /// Whether this member has `--standby`, and stays in a switchover that is unfinished.
    fn is_in_switchover(&self, own: &Cluster) -> bool {
        self.is_standby && self.announcement.is_unfinished(own)
    }

    /// Whether this member is a learner with `--standby`.
    fn stands_by(&self, own: &Cluster) -> bool {
        self.is_standby && own.member(own.local_id()).is_none_or(|member| member.is_learner)
    }
}
