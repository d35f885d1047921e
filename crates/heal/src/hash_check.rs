//! What self-healing adds to a [`Comparison`] before it acts: a check of the member's pages, and
//! the voters' status reports.

use std::collections::BTreeMap;

use cluster::Cluster;
use datadir::boot::check_all_pages;
use mvcc::KvHash;
use replica::comparison::{Comparison, Response, Verdict, Votes};

use crate::peer_report::{LocalState, Relation};
use crate::{MemberState, PeerHash, PeerReport, PeerResponses};

/// Checks all pages of a running member's database.
///
/// # Errors
/// The first corruption that was found.
pub fn check_pages(reader: &mvcc::Reader) -> Result<(), String> {
    // The mark of earlier corruption can be cleared, because the check finds any page that is still
    // corrupted.
    reader.backend().snapshot().forget_corruption();
    check_all_pages(reader.backend()).map_err(|error| error.to_string())
}

/// The result of a hash check: the [`Verdict`], or what self-healing has found besides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HashCheckResult {
    /// Too few voters have a comparable hash, and none of them differs.
    Unknown,
    /// A majority of the voters has the data of this member.
    Confirmed,
    /// The hashes differ, and none has a majority.
    Disputed,
    /// A majority of the voters has applied the same entries, and agrees on different data.
    Outvoted,
    /// A majority of the voters has different data, and lacks or may lack some of this member's
    /// changes.
    Diverged,
    /// The database has a corrupted page, or was deleted.
    Corrupted,
}

impl From<Verdict> for HashCheckResult {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Unknown => Self::Unknown,
            Verdict::Confirmed => Self::Confirmed,
            Verdict::Disputed => Self::Disputed,
            Verdict::Outvoted => Self::Outvoted,
        }
    }
}

impl HashCheckResult {
    /// All results.
    pub const ALL: [Self; 6] = [
        Self::Unknown,
        Self::Confirmed,
        Self::Disputed,
        Self::Outvoted,
        Self::Diverged,
        Self::Corrupted,
    ];

    /// The name that operators see.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Confirmed => "confirmed",
            Self::Disputed => "disputed",
            Self::Outvoted => "outvoted",
            Self::Diverged => "diverged",
            Self::Corrupted => "damaged",
        }
    }
}

/// The findings of a hash check.
#[derive(Clone, Debug, Default)]
pub struct HashCheck {
    /// Whether a linearizable read of this member has succeeded, so that it has caught up and knows
    /// the voters.
    pub is_current: bool,
    /// This member's own status, from before its peers were queried.
    pub own: PeerReport,
    /// The corruption that [`check_pages`] has found.
    pub damage: Option<String>,
    /// The comparison of the newest revision, unless this member could not hash its data.
    pub comparison: Option<Comparison>,
    /// The comparisons of the [earlier revisions](HashCheck::earlier_revisions).
    pub earlier: Vec<Comparison>,
    /// The last hash of this member's data that a majority has confirmed.
    pub confirmed_hash: Option<KvHash>,
    /// The other voters that have responded, by ID.
    pub peer_responses: BTreeMap<u64, PeerResponses>,
}

impl HashCheck {
    /// Records what a member has said in the comparison, if it is a voter.
    pub fn add_peer(
        &mut self,
        id: u64,
        Response { is_current, hash, .. }: Response,
        peer_report: Option<PeerReport>,
        cluster: &Cluster,
    ) {
        if cluster.voters().any(|voter| voter.id == id) {
            self.peer_responses.insert(id, PeerResponses { is_current, peer_report, hash });
        }
    }

    /// The revisions that must be compared too. That of the last compaction may have caused an
    /// alarm. That of the last confirmation shows whether it is the majority that has changed.
    #[must_use]
    pub fn earlier_revisions(&self, state: MemberState<'_>) -> Vec<i64> {
        let compaction =
            state.reader.compaction_hashes().pop().filter(|_| !state.alarms.is_empty());
        let is_outvoted = self.verdict(state.cluster) == Verdict::Outvoted;
        let confirmed = self.confirmed_hash.filter(|_| is_outvoted);
        compaction.into_iter().chain(confirmed).map(|hash| hash.revision).collect()
    }

    /// This member's hash at its newest revision.
    pub(crate) fn hash(&self) -> Option<KvHash> {
        self.comparison.as_ref().map(|comparison| comparison.local)
    }

    fn verdict(&self, cluster: &Cluster) -> Verdict {
        self.comparison.as_ref().map_or(Verdict::Unknown, |comparison| comparison.verdict(cluster))
    }

    /// The result without the histories, which is never [`HashCheckResult::Diverged`].
    #[must_use]
    pub fn evaluate(&self, cluster: &Cluster) -> HashCheckResult {
        if self.damage.is_some() {
            return HashCheckResult::Corrupted;
        }
        // The hash of leases, users and roles counts only if a majority contradicts it: in etcd
        // 3.4, each member computed its own password hashes.
        let earlier = self.earlier.iter().map(|comparison| comparison.verdict(cluster));
        let mut others = earlier.chain([self.compare_tables(cluster)]);
        if self.is_current && others.any(|verdict| verdict == Verdict::Outvoted) {
            return HashCheckResult::Outvoted;
        }
        match self.verdict(cluster) {
            Verdict::Unknown if self.is_tie_breaking_learner(cluster) => HashCheckResult::Confirmed,
            verdict => verdict.into(),
        }
    }

    /// Whether this is a learner that has the hash of a healthy voter, while all others have it too
    /// or know of their corruption. Those cannot be replaced until it votes, so each would wait for
    /// the other.
    fn is_tie_breaking_learner(&self, cluster: &Cluster) -> bool {
        let has_healthy_match = self.peers_with_same_hash().any(|(_, report)| report.is_sound);
        let agrees_or_is_corrupted = |peer: &PeerResponses| {
            peer.has_hash(self.hash()) || (peer.has_any_hash() && !peer.is_healthy())
        };
        let mut voters = cluster.voters().map(|voter| self.peer_responses.get(&voter.id));
        cluster.is_local_learner()
            && self.is_current
            && has_healthy_match
            && voters.all(|peer| peer.is_some_and(agrees_or_is_corrupted))
    }

    /// Whether this member still has its confirmed hash, and a majority no longer has it.
    pub(crate) fn has_majority_changed(&self, cluster: &Cluster) -> bool {
        self.comparison.iter().chain(&self.earlier).any(|comparison| {
            Some(comparison.local) == self.confirmed_hash
                && comparison.verdict(cluster) == Verdict::Outvoted
        })
    }

    fn compare_tables(&self, cluster: &Cluster) -> Verdict {
        let Some(local) = self.own.tables else { return Verdict::Unknown };
        let others = self.peer_responses.iter().filter_map(|(id, peer)| {
            let tables = peer.peer_report.as_ref()?.tables?;
            tables.is_comparable(&local).then_some((*id, tables.hash))
        });
        Votes { local: local.hash, others: others.collect() }.verdict(cluster)
    }

    /// Whether a majority of the voters stands in this relation to the member.
    pub(crate) fn has_majority(
        &self,
        local_state: &LocalState<'_>,
        relation: Relation,
        cluster: &Cluster,
    ) -> bool {
        cluster.is_quorum(
            self.voters(cluster).filter(|peer| local_state.relation(peer) == relation).count(),
        )
    }

    /// Whether the healthy voters have a quorum, but too few of them prove that they have all of
    /// this member's data. The proof of a corrupted voter is of no use, since it cannot supply that
    /// data.
    pub(crate) fn lacks_proof_from_healthy_voters(
        &self,
        local_state: &LocalState<'_>,
        cluster: &Cluster,
    ) -> bool {
        let healthy_voters = || self.voters(cluster).filter(|peer| peer.is_healthy());
        let current_voters = healthy_voters().filter(|peer| peer.is_current && peer.hash.is_some());
        let containing_voters =
            healthy_voters().filter(|peer| local_state.relation(peer) == Relation::Contains);
        cluster.is_quorum(current_voters.count()) && !cluster.is_quorum(containing_voters.count())
    }

    /// The other voters that could take this member's place: they are healthy, agree with each
    /// other, and have all that it has.
    pub(crate) fn sources(&self, local_state: &LocalState<'_>, cluster: &Cluster) -> Vec<u64> {
        let mut groups: BTreeMap<_, Vec<u64>> = BTreeMap::new();
        for voter in cluster.voters() {
            if let Some(peer) = self.peer_responses.get(&voter.id)
                && let Some(PeerHash::Known(hash)) = peer.hash
                && peer.is_current
                && peer.is_healthy()
                && local_state.relation(peer) == Relation::Contains
            {
                let data = (hash.hash, hash.compact_revision, hash.revision);
                groups.entry(data).or_default().push(voter.id);
            }
        }
        groups.into_values().max_by_key(Vec::len).unwrap_or_default()
    }

    /// The voters that could lead in the place of this corrupted one: the sources, or else the
    /// healthy voters with its revision. Without a quorum there are no sources.
    pub(crate) fn next_leaders(&self, local_state: &LocalState<'_>, cluster: &Cluster) -> Vec<u64> {
        let sources = self.sources(local_state, cluster);
        if !sources.is_empty() {
            return sources;
        }
        let is_eligible = |peer: &PeerResponses| peer.is_healthy() && peer.has_any_hash();
        let ids = cluster.voters().map(|voter| voter.id);
        ids.filter(|id| self.peer_responses.get(id).is_some_and(is_eligible)).collect()
    }

    /// The voters whose history contradicts this member's.
    pub(crate) fn diverged_voters<'a>(
        &'a self,
        cluster: &'a Cluster,
    ) -> impl Iterator<Item = &'a PeerResponses> {
        self.voters(cluster).filter(|peer| peer.conflicts_with(&self.own.history))
    }

    /// Whether a voter has different data and a different history. As a leader it may have added
    /// its entries to this member's, which the history does not show if the terms have the same
    /// number.
    pub(crate) fn has_diverged_voter(&self) -> bool {
        let local = self.hash().map(PeerHash::Known);
        let mut others = self.peer_responses.values().filter(|peer| peer.hash != local);
        others.any(|peer| peer.conflicts_with(&self.own.history))
    }

    /// The other members that have this member's hash, with their status reports.
    pub(crate) fn peers_with_same_hash(&self) -> impl Iterator<Item = (u64, &PeerReport)> {
        let local = self.hash().map(PeerHash::Known);
        let matching_peers = self.peer_responses.iter().filter(move |(_, peer)| peer.hash == local);
        matching_peers.filter_map(|(id, peer)| Some((*id, peer.peer_report.as_ref()?)))
    }

    fn voters<'a>(&'a self, cluster: &'a Cluster) -> impl Iterator<Item = &'a PeerResponses> {
        cluster.voters().filter_map(|voter| self.peer_responses.get(&voter.id))
    }

    /// Whether the CORRUPT alarm of a member no longer applies: no voter differs, and the member is
    /// gone or has the same data. The ID 0 stands for all voters.
    pub(crate) fn is_alarm_obsolete(&self, id: u64, cluster: &Cluster) -> bool {
        let comparisons = self.comparison.iter().chain(&self.earlier);
        let votes = Vec::from_iter(comparisons.map(Comparison::votes));
        let Some(latest) = votes.first() else { return false };
        let has_responded = |id| id == cluster.local_id() || latest.others.contains_key(&id);
        let is_for_all_voters = id == 0;
        let mut alarmed_members = cluster
            .members()
            .filter(|member| member.id == id || (is_for_all_voters && !member.is_learner));
        let is_unanimous = votes.iter().all(|votes| {
            let of_voters = cluster.voters().filter_map(|voter| votes.others.get(&voter.id));
            of_voters.chain(votes.others.get(&id)).all(|vote| *vote == votes.local)
        });
        is_unanimous && alarmed_members.all(|member| has_responded(member.id))
    }
}

#[cfg(test)]
mod tests {
    use cluster::Member;
    use replica::comparison::Standing;

    use super::*;

    #[test]
    fn a_learner_decides_a_tie_only_against_a_voter_that_knows_of_its_corruption() {
        let opened =
            backend::Backend::open(platform::MemDisk::new(), "db".as_ref(), Default::default());
        let (mut backend, _committer) = opened.expect("a backend");
        let (store, _) = mvcc::Store::restore(&mut backend).expect("a store");
        let hash = |hash| KvHash { hash, compact_revision: 0, revision: 9 };
        let member = |id| Member { id, is_learner: id == 3, ..Member::default() };
        let mut cluster = Cluster::from_members(1, (1..=3).map(member));
        cluster.set_ids(3, 1);
        for (source, other, result) in [
            ((true, Some(7)), (false, Some(8)), HashCheckResult::Confirmed),
            ((true, Some(7)), (true, Some(8)), HashCheckResult::Disputed),
            ((false, Some(7)), (false, Some(8)), HashCheckResult::Unknown),
            // Nothing has been compared with the source's data.
            ((true, Some(7)), (false, None), HashCheckResult::Unknown),
        ] {
            let mut check = HashCheck { is_current: true, ..HashCheck::default() };
            let mut comparison = Comparison::of(hash(7));
            comparison.record_read(&store.reader());
            for (id, (is_sound, value)) in [(1, source), (2, other)] {
                let standing = if is_sound { Standing::Sound } else { Standing::Outvoted };
                let value = value.map(hash).map(PeerHash::Known);
                let response = Response { standing, ..Response::new(value, true) };
                comparison.responses.insert(id, response);
                let report = PeerReport { is_sound, ..PeerReport::default() };
                check.add_peer(id, response, Some(report), &cluster);
            }
            check.comparison = Some(comparison);
            assert_eq!(check.evaluate(&cluster), result);
        }
    }
}
