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

use cluster::{Cluster, Member, TimeLimits};
use known_bugs::known_bug;
use raft::{Message, MessageType};

use crate::succession::{Sightings, Successor};
use crate::{Announcement, KnownSuccessor};

/// The interval between two rounds with `--standby`.
const STANDBY_INTERVAL: Duration = Duration::from_secs(1);
/// The interval on members without `--standby`. They wait half of it before their first round, so
/// that they can connect first.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(4);
/// The maximum number of requests in a round. Their URLs come from the network.
const QUERIES_MAX: usize = 256;
/// A round that took this many request timeouts was interrupted by a suspend, so its missing
/// responses prove nothing.
const ROUND_TIMEOUTS_MAX: u32 = 4;

/// The timeouts of failover detection.
#[derive(Clone, Copy, Debug)]
pub struct DetectorLimits {
    /// A leader that has sent nothing for longer counts as lost.
    pub silence: Duration,
    /// The request timeout.
    pub request: Duration,
    /// The timeout for a request to a voter while clients wait. A voter that a switchover has
    /// promoted is in the same site, and one of the primary site is often down after an election.
    pub urgent_request: Duration,
}

impl DetectorLimits {
    /// A standby considers its leader lost after the longest time that a voter would wait.
    #[must_use]
    pub fn new(limits: TimeLimits) -> Self {
        Self {
            silence: 2 * limits.round_trip(),
            request: limits.short_request(),
            urgent_request: TimeLimits::GRACE,
        }
    }
}

/// A request for `/members`. Each needs one call of [`FailoverDetector::on_answer`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembersRequest {
    /// The peer URL to query.
    pub url: String,
    /// How long to wait for the response.
    pub limit: Duration,
    round: u64,
}

/// Another member's `/members` response.
#[derive(Clone, Debug)]
pub struct MembersResponse {
    /// The ID and the members of its cluster.
    pub cluster: Cluster,
    /// Its [`FailoverDetector::successor_id`].
    pub successor: Option<u64>,
}

/// Whether a standby passes a leader's messages to Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaderGate {
    /// It has not heard from a leader yet.
    NoLeaderYet,
    /// It has heard from a leader, and needs a round. After a timeout its connections may be dead,
    /// so all members are queried.
    RoundDue { queries_all: bool },
    /// That round is in progress.
    InRound,
    /// It passes them to Raft while they keep arriving in the term of the first. `at` is the time
    /// of the last message, or the end of the round.
    Open { term: Option<u64>, at: Duration },
}

#[derive(Debug, Default)]
struct PollRound {
    started_at: Duration,
    /// Whether the member was in its own list then. Otherwise that list may lack any of the others.
    is_local_listed: bool,
    /// Whether clients wait for its end.
    is_urgent: bool,
    queried_urls: BTreeSet<String>,
    pending_requests: usize,
    sightings: Sightings,
    /// What each response of a successor has said.
    successors: Vec<Successor>,
    voter_report: Option<SuccessorReport>,
}

/// A voter of this cluster that knows of a successor cluster. A standby trusts it, since the
/// members of the successor may all be down.
#[derive(Debug)]
struct SuccessorReport {
    url: String,
    successor_id: u64,
}

/// The failover detector; see the module documentation. All times must come from one clock that
/// includes suspends, and `local_cluster` is the cluster as the member has applied it.
#[derive(Debug)]
pub struct FailoverDetector {
    is_standby: bool,
    limits: DetectorLimits,
    successor: Option<Successor>,
    voter_report: Option<SuccessorReport>,
    announcement: Announcement,
    /// Whether the announced switchover was unfinished at the last poll.
    is_switching_over: bool,
    /// The leader that was last heard from.
    leader: u64,
    leader_gate: LeaderGate,
    round: Option<PollRound>,
    /// The number of rounds that have begun.
    rounds_started: u64,
    due_at: Duration,
    has_polled: bool,
}

impl FailoverDetector {
    /// Creates the detector at startup. `successor` is what an earlier run in this cluster has
    /// stored.
    #[must_use]
    pub fn new(
        is_standby: bool,
        limits: DetectorLimits,
        successor: Option<Successor>,
        now: Duration,
    ) -> Self {
        Self {
            is_standby,
            limits,
            successor,
            voter_report: None,
            announcement: Announcement::default(),
            is_switching_over: false,
            leader: raft::NONE,
            leader_gate: LeaderGate::NoLeaderYet,
            round: None,
            rounds_started: 0,
            due_at: if is_standby { now } else { now + DEFAULT_INTERVAL / 2 },
            has_polled: false,
        }
    }

    /// Takes the announcement of a switchover, once the owner has stored it, and again at each
    /// start.
    pub fn on_announcement(&mut self, announcement: Announcement) {
        self.is_switching_over = !announcement.leaving.is_empty();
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
        let reported = self.voter_report.as_ref().map(|voter_report| voter_report.successor_id);
        self.successor.as_ref().map(|successor| successor.cluster_id).or(reported)
    }

    /// What a report says about that cluster.
    #[must_use]
    pub fn known_successor(&self) -> Option<KnownSuccessor> {
        let peer_urls = match &self.successor {
            Some(successor) => successor.urls().cloned().collect(),
            None if self.is_switching_over => self.announcement.staying_urls().cloned().collect(),
            None => Vec::new(),
        };
        Some(KnownSuccessor { cluster_id: self.successor_id()?, peer_urls })
    }

    /// Whether the member is fenced: it must serve no client, because its data may be outdated and
    /// its writes would be lost. In the successor's site, clients may have its address at any time.
    /// Other voters go on while the failover can still be abandoned.
    #[must_use]
    pub fn is_fenced(&self, local_cluster: &Cluster) -> bool {
        let is_of_local_site = |successor: &Successor| {
            let is_staying =
                |url| self.announcement.staying_urls().any(|staying_url| staying_url == url);
            self.is_standby_learner(local_cluster)
                || successor.has_peer_url_of(local_cluster)
                || (self.is_in_switchover(local_cluster) && successor.urls().any(is_staying))
        };
        let fences =
            |successor: &Successor| successor.may_have_served() || is_of_local_site(successor);
        self.successor.as_ref().is_some_and(fences)
            || self.voter_report.as_ref().is_some_and(|voter_report| {
                self.trusts_voter_report(local_cluster, &voter_report.url)
            })
    }

    /// Whether a round has ended that began when the member was in its own list.
    #[must_use]
    pub fn has_looked(&self) -> bool {
        self.has_polled
    }

    /// Whether the messages of a leader wait for a round.
    #[must_use]
    pub fn is_holding(&self) -> bool {
        matches!(self.leader_gate, LeaderGate::RoundDue { .. } | LeaderGate::InRound)
    }

    /// Whether a member with `--standby` passes a peer's message to Raft. If not, it drops the
    /// message, and calls [`FailoverDetector::poll`]. A voter accepts all messages, because its
    /// leader may need it for a quorum, unless a switchover is unfinished.
    ///
    /// A snapshot always passes: it only follows messages that have passed, and is costly to
    /// resend.
    pub fn admits(&mut self, message: &Message, is_learner: bool, now: Duration) -> bool {
        use MessageType::{App, Heartbeat, ReadIndexResp, Snap};
        let is_from_leader = matches!(message.msg_type, App | Heartbeat | ReadIndexResp);
        if message.msg_type == Snap || (is_learner && !is_from_leader) {
            return true;
        }
        if !is_learner && !self.is_switching_over {
            self.leader_gate = LeaderGate::Open { term: None, at: now };
            return true;
        }
        self.leader = if is_from_leader { message.from } else { raft::NONE };
        self.leader_gate = match self.leader_gate {
            LeaderGate::NoLeaderYet => LeaderGate::RoundDue { queries_all: true },
            LeaderGate::Open { at, .. } if now.saturating_sub(at) > self.limits.silence => {
                LeaderGate::RoundDue { queries_all: true }
            }
            LeaderGate::Open { term: Some(term), .. } if is_learner && message.term > term => {
                LeaderGate::RoundDue { queries_all: false }
            }
            LeaderGate::Open { term, .. } => {
                LeaderGate::Open { term: term.or(Some(message.term)), at: now }
            }
            waiting @ (LeaderGate::RoundDue { .. } | LeaderGate::InRound) => waiting,
        };
        !self.is_holding()
    }

    /// Begins a round if one is due, and returns its requests. Call it after each response, at
    /// [`FailoverDetector::due_at`], and when the members or the connections to them have changed.
    pub fn poll(
        &mut self,
        local_cluster: &Cluster,
        is_connected: impl Fn(u64) -> bool,
        now: Duration,
    ) -> Vec<MembersRequest> {
        self.is_switching_over = self.is_in_switchover(local_cluster);
        let is_local_listed = local_cluster.member(local_cluster.local_id()).is_some();
        let is_first_round = self.is_standby && is_local_listed && !self.has_polled;
        let queries_all = self.leader_gate == LeaderGate::RoundDue { queries_all: true };
        if matches!(self.leader_gate, LeaderGate::RoundDue { .. }) {
            self.leader_gate = LeaderGate::InRound;
        } else if self.round.is_some() || (now < self.due_at && !is_first_round) {
            return Vec::new();
        }
        let is_urgent = is_first_round || self.is_holding();
        self.rounds_started += 1;
        let connected = local_cluster.members().filter(|member| is_connected(member.id));
        let connected_urls = connected.flat_map(|member| member.peer_urls.clone()).collect();
        self.round = Some(PollRound {
            started_at: now,
            is_local_listed,
            is_urgent,
            sightings: Sightings { connected_urls, ..Sightings::default() },
            ..PollRound::default()
        });

        let successor_urls = self.successor.iter().flat_map(Successor::urls);
        let successor_urls: Vec<String> = successor_urls
            .chain(self.voter_report.iter().map(|report| &report.url))
            .cloned()
            .collect();
        let mut requests = self.query(local_cluster, &successor_urls, self.limits.request);
        for member in
            local_cluster.members().filter(|member| queries_all || !is_connected(member.id))
        {
            requests.extend(self.query_member(local_cluster, member));
        }
        // The leader may reach those that this member does not.
        if !is_urgent
            && !requests.is_empty()
            && let Some(leader) = local_cluster.member(self.leader)
        {
            requests.extend(self.query_member(local_cluster, leader));
        }
        if requests.is_empty() {
            self.end_round(local_cluster, now);
        }
        requests
    }

    /// When [`FailoverDetector::poll`] must be called again, if it has just been called with this
    /// time.
    #[must_use]
    pub fn due_at(&self, now: Duration) -> Option<Duration> {
        if self.round.is_none() && self.due_at > now { Some(self.due_at) } else { None }
    }

    /// Takes the response to a request, or `None` after an error or the timeout. Returns further
    /// requests, if another member of this cluster lists members that this one does not know yet.
    pub fn on_answer(
        &mut self,
        local_cluster: &Cluster,
        request: MembersRequest,
        response: Option<MembersResponse>,
        now: Duration,
    ) -> Vec<MembersRequest> {
        let is_trusted = self.trusts_voter_report(local_cluster, &request.url);
        if request.round != self.rounds_started {
            return Vec::new();
        }
        let Some(round) = &mut self.round else { return Vec::new() };
        round.pending_requests -= 1;
        let url = request.url;
        let mut requests = Vec::new();
        let mut response = response;
        if known_bug!("left-out-standby-not-fenced") {
            response = None;
        }
        match response {
            Some(MembersResponse { cluster, successor }) if cluster.id() == local_cluster.id() => {
                let is_voter = cluster.voters().any(|voter| voter.peer_urls.contains(&url));
                if is_voter
                    && is_trusted
                    && let Some(successor_id) = successor
                {
                    round.voter_report = Some(SuccessorReport { url: url.clone(), successor_id });
                }
                round.sightings.local_urls.insert(url);
                for member in cluster.members() {
                    if local_cluster
                        .member(member.id)
                        .is_none_or(|listed| listed.peer_urls != member.peer_urls)
                    {
                        requests.extend(self.query_member(local_cluster, member));
                    }
                }
            }
            Some(MembersResponse { cluster, .. }) => {
                let detected =
                    Successor::recognize(local_cluster, &cluster, &url, self.successor.as_ref());
                if let Some(mut detected) = detected {
                    round.sightings.other_ids.insert(url, cluster.id());
                    round.successors.push(detected.clone());
                    // Clients do not wait for the end of the round.
                    detected.weigh(local_cluster, &round.sightings, false);
                    if self.successor.as_ref().is_none_or(|known| detected.is_better_proven(known))
                    {
                        self.successor = Some(detected);
                    }
                }
            }
            None => {}
        }
        if self.round.as_ref().is_some_and(|round| round.pending_requests == 0) {
            self.due_at = now + if self.is_standby { STANDBY_INTERVAL } else { DEFAULT_INTERVAL };
            self.end_round(local_cluster, now);
        }
        requests
    }

    fn query_member(&mut self, local_cluster: &Cluster, member: &Member) -> Vec<MembersRequest> {
        let is_urgent = self.round.as_ref().is_some_and(|round| round.is_urgent);
        let timeout = match is_urgent && !member.is_learner && member.id != self.leader {
            true => self.limits.urgent_request,
            false => self.limits.request,
        };
        self.query(local_cluster, &member.peer_urls, timeout)
    }

    /// Adds these URLs to the round, except for those already in it and this member's own.
    fn query(
        &mut self,
        local_cluster: &Cluster,
        urls: &[String],
        timeout: Duration,
    ) -> Vec<MembersRequest> {
        let Some(round) = &mut self.round else { return Vec::new() };
        let local = local_cluster.member(local_cluster.local_id());
        let mut requests = Vec::new();
        for url in
            urls.iter().filter(|url| local.is_none_or(|local| !local.peer_urls.contains(url)))
        {
            if round.queried_urls.len() < QUERIES_MAX && round.queried_urls.insert(url.clone()) {
                round.pending_requests += 1;
                requests.push(MembersRequest {
                    url: url.clone(),
                    limit: timeout,
                    round: self.rounds_started,
                });
            }
        }
        requests
    }

    fn end_round(&mut self, local_cluster: &Cluster, now: Duration) {
        let Some(round) = self.round.take() else { return };
        if now.saturating_sub(round.started_at) > self.limits.request * ROUND_TIMEOUTS_MAX {
            if self.leader_gate == LeaderGate::InRound {
                self.leader_gate = LeaderGate::RoundDue { queries_all: true };
            }
            return;
        }
        self.has_polled |= round.is_local_listed;
        if self.leader_gate == LeaderGate::InRound {
            self.leader_gate = LeaderGate::Open { term: None, at: now };
        }
        let is_only_unreachable = |voter_report: &SuccessorReport| {
            !round.sightings.local_urls.contains(&voter_report.url)
                && local_cluster.voters().any(|voter| voter.peer_urls.contains(&voter_report.url))
        };
        let undone_id = (self.successor.as_ref())
            .filter(|stored| stored.is_undone(local_cluster, &round.sightings.local_urls))
            .map(|stored| stored.cluster_id);
        // A voter that is out of reach cannot withdraw its report of an abandoned failover.
        let earlier_report = (self.voter_report.take())
            .filter(|report| is_only_unreachable(report) && undone_id != Some(report.successor_id));
        self.voter_report = round
            .voter_report
            .or(earlier_report)
            .filter(|report| self.trusts_voter_report(local_cluster, &report.url));

        // For a member that is not fenced, it is enough that an operator has removed those that
        // have left.
        let is_unfenced = !self.is_fenced(local_cluster);
        let is_obsolete = |stored: &Successor| {
            undone_id.is_some() || (is_unfenced && !stored.has_member_of(local_cluster))
        };
        let earlier_successor = self.successor.take().filter(|stored| !is_obsolete(stored));
        let earlier_successor = earlier_successor.filter(|_| round.successors.is_empty());
        let candidates = round.successors.into_iter().chain(earlier_successor);
        let weighed = candidates.map(|mut candidate| {
            candidate.weigh(local_cluster, &round.sightings, true);
            candidate
        });
        self.successor = weighed
            .reduce(|best, next| if next.takes_precedence_over(&best) { next } else { best });
    }

    /// Whether this member stops serving if the voter at this URL knows of a successor.
    fn trusts_voter_report(&self, local_cluster: &Cluster, url: &str) -> bool {
        let mut urls = self.announcement.leaving.iter().flat_map(|member| &member.peer_urls);
        self.is_standby_learner(local_cluster)
            || (self.is_in_switchover(local_cluster) && urls.any(|leaving_url| leaving_url == url))
    }

    /// Whether this member has `--standby`, and stays in a switchover that is unfinished.
    fn is_in_switchover(&self, local_cluster: &Cluster) -> bool {
        self.is_standby && self.announcement.is_unfinished(local_cluster)
    }

    /// Whether this member is a learner with `--standby`.
    fn is_standby_learner(&self, local_cluster: &Cluster) -> bool {
        self.is_standby
            && local_cluster.member(local_cluster.local_id()).is_none_or(|member| member.is_learner)
    }
}
