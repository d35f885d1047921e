//! How restored members choose one [`Outcome`]: single-decree Paxos, in which a member has no other
//! message than its stored [`Record`].
//!
//! Each member promises the highest ballot that it sees. Once a majority has, the ballot's proposer
//! accepts the outcome of the highest ballot that any of them has accepted, or else a new one. The
//! others copy that, and an outcome that a majority has accepted in one ballot is decided. A member
//! that starts late takes the decision of a peer.
//!
//! A member that a restore has missed can hold the outcome of an earlier restore of the same
//! snapshot. That is ignored if it names another restore of a member, or if its cluster has seen a
//! member run that is waiting now. Without such evidence it looks like the present one, so a member
//! first gives all peers time to answer, and says that it has joined late.
//!
//! A peer that runs with the provisional cluster ID and reports no record is etcd, or another
//! release that does not agree. It counts as having promised every ballot, and as accepting only
//! the provisional outcome. An empty peer with self-healing waits to copy the restored data. If all
//! other voters are empty, the restored members need no majority.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::remedy::{Remedy, Side};
use cluster::{Cluster, TimeLimits, has_seen_run, is_majority};
use known_bugs::known_bug;

use super::record::{Ballot, Outcome, Proposal, Record};

/// Clocks that differ by more than this cannot both be right.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);
/// How many times longer the other members are waited for if two clocks differ like that.
const CLOCK_WAIT_FACTOR: u32 = 5;

/// What a peer has told.
#[derive(Clone, Debug)]
pub enum Answer {
    /// It is restored, and does not run Raft yet.
    Waiting(Record),
    /// It runs with this member list, and may have reported a record.
    Running(Box<Cluster>, Option<Record>),
    /// It has no data, and waits for self-healing to get some.
    Empty,
}

impl Answer {
    fn record(&self) -> Option<&Record> {
        match self {
            Self::Waiting(record) => Some(record),
            Self::Running(_, record) => record.as_ref(),
            Self::Empty => None,
        }
    }
}

/// A peer that has other data, or belongs to another cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Notice {
    /// Its ID.
    pub peer: u64,
    /// What to do about it.
    pub remedy: Remedy,
}

#[derive(Debug)]
pub(super) struct Agreement {
    /// It must be stored before it is reported.
    pub(super) record: Record,
    voters: usize,
    limits: TimeLimits,
    /// The recent answers, with their times.
    answers: BTreeMap<u64, (Answer, Duration)>,
    /// The last [`Record::restored_at`] that each member has told, also if it is silent now.
    restores: BTreeMap<u64, u64>,
    /// Since when the member could go on without the peers that are silent.
    ready_since: Option<Duration>,
    /// When it has promised its ballot.
    promised_at: Duration,
    /// When it has last looked for mismatches.
    compared_at: Duration,
    remedies: BTreeMap<u64, Remedy>,
}

impl Agreement {
    pub(super) fn new(record: Record, voters: usize, limits: TimeLimits, now: Duration) -> Self {
        Self {
            restores: BTreeMap::from([(record.member_id, record.restored_at)]),
            record,
            voters,
            limits,
            answers: BTreeMap::new(),
            ready_since: None,
            promised_at: now,
            compared_at: now,
            remedies: BTreeMap::new(),
        }
    }

    /// `peer` must be another voter.
    pub(super) fn record_answer(&mut self, peer: u64, answer: Answer, now: Duration) {
        if let Some(record) = answer.record()
            && record.member_id == peer
        {
            // The other waiting peers may have been restored along with this one, so they must
            // answer again. An outcome that named their earlier restores would keep them out.
            if self.restores.insert(peer, record.restored_at) != Some(record.restored_at) {
                self.answers.retain(|_, (answer, _)| !matches!(answer, Answer::Waiting(_)));
            }
        } else if matches!(answer, Answer::Waiting(_)) {
            return;
        }
        self.answers.insert(peer, (answer, now));
    }

    /// Takes the cluster ID in a Raft request of a peer, which this member may be unable to dial.
    pub(super) fn record_caller(&mut self, cluster_id: u64) {
        let outcome = self.accepted_by(&self.record).map(|proposal| &proposal.outcome);
        if self.record.decided.is_none() {
            let is_running = |it: &&Outcome| it.cluster_id == cluster_id && !it.is_provisional;
            self.record.decided = outcome.filter(is_running).cloned();
        }
    }

    pub(super) fn step(&mut self, now: Duration, unix_time: Duration) -> Vec<Notice> {
        let mut notices = Vec::new();
        if self.record.decided.is_some() {
            return notices;
        }
        self.answers.retain(|_, (_, at)| now.saturating_sub(*at) <= 2 * self.limits.request());
        let has_quorum = self.is_quorum(self.waiting().count() + self.provisional_peers());
        let is_ready = has_quorum || self.chosen().is_some();
        self.ready_since = is_ready.then(|| self.ready_since.unwrap_or(now));
        self.promise(now, has_quorum);
        self.accept(now, unix_time);
        if let Some(outcome) = self.chosen() {
            let is_named = outcome.restores.contains_key(&self.record.member_id);
            let is_running = self.is_majority(self.members_of(outcome.cluster_id).count());
            if is_named || is_running || self.has_waited(now, 1) {
                self.record.decided = Some(outcome);
            }
        }
        if self.record.decided.is_some() || now >= self.compared_at + TimeLimits::GRACE {
            self.compared_at = now;
            self.find_mismatches(&mut notices);
        }
        notices
    }

    /// Decides without the peers, for a forced start.
    pub(super) fn decide_alone(&mut self, unix_time: Duration) {
        if self.record.decided.is_none() {
            self.record.decided = Some(self.new_outcome(unix_time));
        }
    }

    fn promise(&mut self, now: Duration, has_quorum: bool) {
        let mut ballot = self.waiting().map(|record| record.promised).max().unwrap_or_default();
        // The members take over one after another, so that each has time to finish.
        let local_id = self.record.member_id;
        let turn = self.waiting().filter(|record| record.member_id <= local_id).count() as u32;
        let waited = now.saturating_sub(self.promised_at);
        let is_stuck = ballot == self.record.promised && waited > self.limits.request() * turn;
        if has_quorum && (ballot.round == 0 || is_stuck) {
            ballot = Ballot { round: ballot.round.saturating_add(1), proposer: local_id };
        }
        if ballot != self.record.promised {
            self.record.promised = ballot;
            self.promised_at = now;
        }
    }

    fn accept(&mut self, now: Duration, unix_time: Duration) {
        let ballot = self.record.promised;
        let promisers = || self.waiting().filter(|record| record.promised == ballot);
        let proposals = promisers().filter_map(|record| self.accepted_by(record));
        let highest = proposals.max_by_key(|proposal| proposal.ballot);
        let may_propose = ballot.proposer == self.record.member_id
            && self.is_quorum(promisers().count() + self.provisional_peers());
        let outcome = match highest {
            Some(proposal) if proposal.ballot == ballot || may_propose => proposal.outcome.clone(),
            None if may_propose && self.provisional_peers() > 0 => {
                self.record.provisional(self.waiting_restores())
            }
            None if may_propose && self.has_waited(now, self.clock_wait(unix_time)) => {
                self.new_outcome(unix_time)
            }
            _ => return,
        };
        self.record.accepted = Some(Proposal { ballot, outcome });
    }

    /// The outcome that is known to be decided.
    fn chosen(&self) -> Option<Outcome> {
        let decisions = self.answers.keys().filter_map(|peer| self.decision_of(*peer));
        let running = |outcome: &&Outcome| self.members_of(outcome.cluster_id).count();
        if let Some(outcome) = decisions.max_by_key(running) {
            return Some(outcome.clone());
        }
        if self.is_majority(self.provisional_peers()) {
            return Some(self.record.provisional(BTreeMap::new()));
        }
        let proposals = || self.waiting().filter_map(|record| self.accepted_by(record));
        let has_majority = |proposal: &&Proposal| {
            let is_provisional = proposal.outcome.cluster_id == self.record.provisional_cluster_id;
            let others = if is_provisional { self.provisional_peers() } else { 0 };
            self.is_quorum(proposals().filter(|other| other == proposal).count() + others)
        };
        proposals().find(has_majority).map(|proposal| proposal.outcome.clone())
    }

    fn new_outcome(&self, unix_time: Duration) -> Outcome {
        // Of two clocks the later one counts, because a revision that is too low does more harm.
        let clocks = self.clocks(unix_time);
        let time = clocks[clocks.len() / 2];
        let highest = self.waiting().map(|record| record.highest).max().unwrap_or(0);
        let minimum = self.waiting().map(|record| record.minimum).max().unwrap_or(0);
        let revision = match self.record.provisional_revision {
            0 => 0,
            provisional if known_bug!("second-restore-reuses-revisions") => provisional,
            _ => super::revision(minimum, highest, time).min(mvcc::BUMPED_REVISION_MAX),
        };
        let restores = self.waiting_restores();
        let parts = [self.record.data, revision.cast_unsigned(), time.as_micros() as u64];
        let cluster_id = cluster::cluster_id(restores.values().copied().chain(parts));
        Outcome { revision, cluster_id, is_provisional: false, restores }
    }

    /// The clocks of the waiting members, in ascending order.
    fn clocks(&self, unix_time: Duration) -> Vec<Duration> {
        let peers = self.waiting().skip(1).map(|record| Duration::from_micros(record.clock));
        let mut clocks: Vec<_> = peers.chain([unix_time]).collect();
        clocks.sort_unstable();
        clocks
    }

    /// Only a further member can show which of two different clocks is right.
    fn clock_wait(&self, unix_time: Duration) -> u32 {
        let clocks = self.clocks(unix_time);
        let middle = clocks.len() / 2;
        let is_confirmed = middle == 0 || clocks[middle] <= clocks[middle - 1] + CLOCK_SKEW_MAX;
        if is_confirmed { 1 } else { CLOCK_WAIT_FACTOR }
    }

    /// Whether all peers have answered, or have had `factor` times the usual time for it.
    fn has_waited(&self, now: Duration, factor: u32) -> bool {
        let limit = self.limits.short_request() * factor;
        self.answers.len() + 1 == self.voters
            || self.ready_since.is_some_and(|since| now >= since + limit)
    }

    fn is_majority(&self, count: usize) -> bool {
        is_majority(count, self.voters)
    }

    /// Whether so many members can decide.
    fn is_quorum(&self, count: usize) -> bool {
        self.is_majority(count) || count + self.empty_peers() == self.voters
    }

    fn empty_peers(&self) -> usize {
        self.answers.values().filter(|(answer, _)| matches!(answer, Answer::Empty)).count()
    }

    /// The undecided members that have the same data. The first is this one.
    fn waiting(&self) -> impl Iterator<Item = &Record> {
        let peers = self.answers.values().filter_map(|(answer, _)| match answer {
            Answer::Waiting(record) if record.decided.is_none() => Some(record),
            _ => None,
        });
        [&self.record].into_iter().chain(peers.filter(|record| record.data == self.record.data))
    }

    fn waiting_restores(&self) -> BTreeMap<u64, u64> {
        self.waiting().map(|record| (record.member_id, record.restored_at)).collect()
    }

    /// The member lists of the peers that run in this cluster.
    fn members_of(&self, cluster_id: u64) -> impl Iterator<Item = &Cluster> {
        self.answers.values().filter_map(move |(answer, _)| match answer {
            Answer::Running(list, _) if list.id() == cluster_id => Some(&**list),
            _ => None,
        })
    }

    /// How many peers run on the provisional outcome of this restore.
    fn provisional_peers(&self) -> usize {
        let outcome = self.record.provisional(BTreeMap::new());
        if self.is_earlier(&outcome) { 0 } else { self.members_of(outcome.cluster_id).count() }
    }

    fn accepted_by<'a>(&self, record: &'a Record) -> Option<&'a Proposal> {
        let proposal = record.accepted.as_ref()?;
        (self.fits(&proposal.outcome) && !self.is_earlier(&proposal.outcome)).then_some(proposal)
    }

    /// What a peer has decided, if that can be the outcome of this restore.
    fn decision_of(&self, peer: u64) -> Option<&Outcome> {
        let record = self.answers[&peer].0.record()?;
        let outcome = record.decided.as_ref().filter(|_| record.data == self.record.data)?;
        (self.fits(outcome) && !self.is_earlier(outcome)).then_some(outcome)
    }

    /// Whether this member's database can take the revision of an outcome.
    fn fits(&self, outcome: &Outcome) -> bool {
        match self.record.provisional_revision {
            0 => outcome.revision == 0,
            _ => {
                self.record.latest < outcome.revision
                    && outcome.revision <= mvcc::BUMPED_REVISION_MAX
            }
        }
    }

    /// Whether there is evidence that an outcome is that of an earlier restore. While a majority
    /// runs it, only evidence about this member counts, so that another member that was restored
    /// again does not keep this one from joining.
    fn is_earlier(&self, outcome: &Outcome) -> bool {
        let has_majority = self.is_majority(self.members_of(outcome.cluster_id).count());
        self.predates_this_member(outcome) || (!has_majority && self.predates_any_member(outcome))
    }

    fn predates_this_member(&self, outcome: &Outcome) -> bool {
        self.has_run_in(outcome.cluster_id)
            || self.names_other_restore(outcome, self.record.member_id)
    }

    /// Whether a member has run with an outcome and waits now, or was restored after it.
    fn predates_any_member(&self, outcome: &Outcome) -> bool {
        let has_run = |record: &Record| {
            let mut lists = self.members_of(outcome.cluster_id);
            record.former_cluster_id == outcome.cluster_id
                || lists.any(|list| has_seen_run(list, record.member_id))
        };
        self.waiting().any(has_run)
            || outcome.restores.keys().any(|id| self.names_other_restore(outcome, *id))
    }

    fn names_other_restore(&self, outcome: &Outcome, id: u64) -> bool {
        outcome
            .restores
            .get(&id)
            .zip(self.restores.get(&id))
            .is_some_and(|(named, told)| named != told)
    }

    /// Whether this member's ID has been used in that cluster, or cannot be used there.
    fn has_run_in(&self, cluster_id: u64) -> bool {
        let id = self.record.member_id;
        let is_spent = |list: &Cluster| list.member(id).is_none() || has_seen_run(list, id);
        self.record.former_cluster_id == cluster_id || self.members_of(cluster_id).any(is_spent)
    }

    fn find_mismatches(&mut self, notices: &mut Vec<Notice>) {
        let conflicts =
            self.answers.keys().filter_map(|peer| Some((*peer, self.other_side(*peer)?)));
        let conflicts: Vec<_> = conflicts.collect();
        let agreeing = 1 + self.answers.len() - conflicts.len() - self.empty_peers();
        let local = Side { is_majority: self.is_majority(agreeing), has_seen_other_run: false };
        for (peer, remote) in conflicts {
            let remedy = Remedy::of(local, remote);
            if self.remedies.insert(peer, remedy) != Some(remedy) {
                notices.push(Notice { peer, remedy });
            }
        }
    }

    /// The side of a peer with which this member cannot form a cluster.
    fn other_side(&self, peer: u64) -> Option<Side> {
        match &self.answers[&peer].0 {
            Answer::Empty => None,
            Answer::Waiting(record) if record.data == self.record.data => None,
            Answer::Waiting(record) => {
                let records = self.answers.values().filter_map(|(answer, _)| answer.record());
                let is_majority =
                    self.is_majority(records.filter(|other| other.data == record.data).count());
                Some(Side { is_majority, has_seen_other_run: false })
            }
            Answer::Running(list, record) => {
                let mut decisions = self.answers.keys().filter_map(|peer| self.decision_of(*peer));
                let is_provisional = list.id() == self.record.provisional_cluster_id;
                if decisions.any(|outcome| outcome.cluster_id == list.id())
                    || (is_provisional && self.provisional_peers() > 0)
                {
                    return None;
                }
                let outcome = record.as_ref().and_then(|record| record.decided.as_ref());
                let is_named =
                    outcome.is_some_and(|it| it.restores.contains_key(&self.record.member_id));
                Some(Side {
                    is_majority: list.is_quorum(self.members_of(list.id()).count()),
                    has_seen_other_run: is_named || self.has_run_in(list.id()),
                })
            }
        }
    }
}
