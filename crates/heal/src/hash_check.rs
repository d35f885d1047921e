//! The hash check of self-healing: a [`Comparison`] with the voters, together with a check of the
//! member's database pages and the voters' status reports.

use std::collections::BTreeMap;

use cluster::Cluster;
use mvcc::KvHash;
use replica::boot::check_all_pages;
use replica::comparison::{Comparison, Response, Verdict, Vote, Votes, has_no_keys, to_hash};

use crate::peer_report::{LocalState, Relation};
use crate::{PeerHash, PeerReport, PeerResponses};

/// The local part of a hash check: this member's hashes at those of the revisions that it still
/// has.
///
/// # Errors
/// The first corruption that was found.
pub fn check_database(reader: &mvcc::Reader, revisions: &[i64]) -> Result<Vec<KvHash>, String> {
    // The mark of earlier corruption can be cleared, because the checks below find any page that is
    // still corrupted.
    reader.backend().snapshot().forget_corruption();
    let hashes = revisions.iter().map_while(|revision| local_hash(reader, *revision).transpose());
    let hashes = hashes.collect::<Result<_, _>>()?;
    check_all_pages(reader.backend()).map_err(|error| error.to_string())?;
    Ok(hashes)
}

/// This member's hash at a revision; `None` if it has no comparable one, or is installing a
/// snapshot.
///
/// # Errors
/// The corruption that keeps the records from being read.
fn local_hash(reader: &mvcc::Reader, revision: i64) -> Result<Option<KvHash>, String> {
    match reader.hash_kv(revision) {
        Ok((hash, _)) if is_of_compaction_without_keys(reader, hash) => Ok(None),
        Ok((hash, _)) => Ok(Some(hash)),
        Err(mvcc::Error::Compacted | mvcc::Error::Future | mvcc::Error::Retired) => Ok(None),
        Err(corruption @ (mvcc::Error::Backend(_) | mvcc::Error::Corrupted { .. })) => {
            Err(corruption.to_string())
        }
    }
}

/// Whether this is the hash of the last compaction, and no key exists at its revision. As in etcd,
/// such a hash can differ from the one that the same data has for the same revisions before the
/// compaction.
fn is_of_compaction_without_keys(reader: &mvcc::Reader, hash: KvHash) -> bool {
    reader.compaction_hashes().last() == Some(&hash)
        && has_no_keys(reader, hash.revision).unwrap_or(false)
}

/// Whether a compaction at the revision of this hash may record a different hash for the same data.
pub(crate) fn may_change_by_compaction(reader: &mvcc::Reader, hash: KvHash) -> bool {
    (1..hash.revision).contains(&hash.compact_revision)
        && has_no_keys(reader, hash.revision).unwrap_or(false)
}

/// The result of a hash check. Only voters count, because a learner has just copied the leader's
/// data.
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
    /// The corruption that [`check_database`] has found.
    pub damage: Option<String>,
    /// This member's hash for each requested revision, in order, as far as it still had them.
    pub hashes: Vec<KvHash>,
    /// The other voters that have responded, by ID.
    pub peer_responses: BTreeMap<u64, PeerResponses>,
}

impl HashCheck {
    /// Whether a majority confirms the data. The responses of the other voters then need not be
    /// awaited.
    #[must_use]
    pub fn is_confirmed(&self, cluster: &Cluster) -> bool {
        let do_tables_agree = self.compare_tables(cluster) <= HashCheckResult::Confirmed;
        do_tables_agree && self.evaluate(cluster) == HashCheckResult::Confirmed
    }

    /// The result from pages and hashes alone. It ignores histories, and so is never
    /// [`HashCheckResult::Diverged`].
    pub(crate) fn evaluate(&self, cluster: &Cluster) -> HashCheckResult {
        if self.damage.is_some() {
            return HashCheckResult::Corrupted;
        }
        let mut results = (0..self.hashes.len())
            .map(|position| HashCheckResult::from(self.votes(position).verdict(cluster)));
        // Only the first comparison covers the present data, so the others cannot confirm it.
        let first = results.next().unwrap_or(HashCheckResult::Unknown);
        // The hash of leases, users and roles counts only if a majority contradicts it: in etcd
        // 3.4, each member computed its own password hashes.
        let tables_result = Some(self.compare_tables(cluster))
            .filter(|result| *result == HashCheckResult::Outvoted);
        let others =
            results.chain(tables_result).filter(|result| *result != HashCheckResult::Confirmed);
        match others.fold(first, Ord::max) {
            HashCheckResult::Confirmed if !self.is_current => HashCheckResult::Unknown,
            HashCheckResult::Outvoted if !self.is_current => HashCheckResult::Disputed,
            HashCheckResult::Disputed
                if tables_result.is_none() && self.are_differing_voters_corrupted() =>
            {
                if self.is_tie_breaking_learner(cluster) {
                    HashCheckResult::Confirmed
                } else {
                    HashCheckResult::Unknown
                }
            }
            result => result,
        }
    }

    /// Whether all voters with a different hash report themselves as corrupted. That breaks a tie.
    fn are_differing_voters_corrupted(&self) -> bool {
        (0..self.hashes.len()).map(|position| self.votes(position)).all(|votes| {
            let mut differing = votes.others.iter().filter(|(_, vote)| **vote != votes.local);
            differing.all(|(id, _)| !self.peer_responses[id].is_healthy())
        })
    }

    /// Whether this is a learner that has responses from all voters, and has the hash of a healthy
    /// one. The corrupted ones cannot be replaced until it votes, so each would wait for the other.
    fn is_tie_breaking_learner(&self, cluster: &Cluster) -> bool {
        let votes = self.votes(0);
        let has_healthy_match = self.peers_with_same_hash().any(|(_, report)| report.is_sound);
        let have_all_responded = cluster.voters().all(|voter| votes.others.contains_key(&voter.id));
        cluster.is_local_learner() && self.is_current && has_healthy_match && have_all_responded
    }

    /// Whether this member's own hash differs from an earlier one over the same revisions. That
    /// needs no peer.
    pub(crate) fn has_changed(&self, earlier: KvHash) -> bool {
        self.hashes.iter().any(|local| to_hash(*local).contradicts(to_hash(earlier)))
    }

    /// The votes for the requested revision at `position`.
    fn votes(&self, position: usize) -> Votes<Vote> {
        let mut comparison = Comparison::of(self.hashes[position]);
        comparison.responses.extend(self.peer_responses.iter().filter_map(|(id, peer)| {
            Some((*id, Response::new(peer.hashes.get(position).copied()??, peer.is_current)))
        }));
        comparison.votes()
    }

    /// Whether this member has a hash that a majority contradicts.
    pub(crate) fn is_outvoted_on(&self, hash: KvHash, cluster: &Cluster) -> bool {
        let position = self.hashes.iter().position(|local| *local == hash);
        position.is_some_and(|position| self.votes(position).verdict(cluster) == Verdict::Outvoted)
    }

    fn compare_tables(&self, cluster: &Cluster) -> HashCheckResult {
        let Some(local) = self.own.tables else { return HashCheckResult::Unknown };
        let others = self.peer_responses.iter().filter_map(|(id, peer)| {
            let tables = peer.peer_report.as_ref()?.tables?;
            tables.is_comparable(&local).then_some((*id, tables.hash))
        });
        Votes { local: local.hash, others: others.collect() }.verdict(cluster).into()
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
        let current_voters = healthy_voters()
            .filter(|peer| peer.is_current && peer.hash_at_local_revision().is_some());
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
                && let Some(PeerHash::Known(hash)) = peer.hash_at_local_revision()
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
        let local = self.hashes.first().copied().map(PeerHash::Known);
        let mut others =
            self.peer_responses.values().filter(|peer| peer.hash_at_local_revision() != local);
        others.any(|peer| peer.conflicts_with(&self.own.history))
    }

    /// The other members that have this member's hash, with their status reports.
    pub(crate) fn peers_with_same_hash(&self) -> impl Iterator<Item = (u64, &PeerReport)> {
        let local = self.hashes.first().copied().map(PeerHash::Known);
        let matching_peers = self
            .peer_responses
            .iter()
            .filter(move |(_, peer)| peer.hash_at_local_revision() == local);
        matching_peers.filter_map(|(id, peer)| Some((*id, peer.peer_report.as_ref()?)))
    }

    fn voters<'a>(&'a self, cluster: &'a Cluster) -> impl Iterator<Item = &'a PeerResponses> {
        cluster.voters().filter_map(|voter| self.peer_responses.get(&voter.id))
    }

    /// Whether the CORRUPT alarm of a member no longer applies: no voter differs, and the member is
    /// gone or has the same data. The ID 0 stands for all voters.
    pub(crate) fn is_alarm_obsolete(&self, id: u64, cluster: &Cluster) -> bool {
        let votes: Vec<_> = (0..self.hashes.len()).map(|position| self.votes(position)).collect();
        let Some(latest) = votes.first() else { return false };
        let has_responded = |id| id == cluster.local_id() || latest.others.contains_key(&id);
        let is_for_all_voters = id == 0;
        let mut alarmed_members = cluster
            .members()
            .filter(|member| member.id == id || (is_for_all_voters && !member.is_learner));
        let is_unanimous =
            votes.iter().all(|votes| votes.others.values().all(|vote| *vote == votes.local));
        is_unanimous && alarmed_members.all(|member| has_responded(member.id))
    }
}

#[cfg(test)]
mod tests {
    use cluster::Member;

    use super::*;

    /// The check result for the first of `hashes`, which are ID, hash and compact revision. Members
    /// 1 to 3 vote, and 4 is a learner.
    fn result(hashes: &[(u64, u32, i64)]) -> HashCheckResult {
        let member = |id| Member { id, is_learner: id == 4, ..Member::default() };
        let hash = |(_, hash, compact_revision)| KvHash { hash, compact_revision, revision: 9 };
        let peer = |vote| PeerResponses {
            is_current: true,
            peer_report: None,
            hashes: vec![Some(PeerHash::Known(hash(vote)))],
        };
        let check = HashCheck {
            is_current: true,
            hashes: vec![hash(hashes[0])],
            peer_responses: hashes[1..].iter().map(|vote| (vote.0, peer(*vote))).collect(),
            ..HashCheck::default()
        };
        let mut cluster = Cluster::from_members(1, (1..=4).map(member));
        cluster.set_ids(hashes[0].0, 1);
        check.evaluate(&cluster)
    }

    #[test]
    fn a_majority_of_the_voters_decides() {
        assert_eq!(result(&[(1, 7, 0), (2, 7, 0), (3, 8, 0)]), HashCheckResult::Confirmed);
        assert_eq!(result(&[(1, 7, 0), (2, 8, 0), (3, 8, 0)]), HashCheckResult::Outvoted);
        assert_eq!(result(&[(1, 7, 0), (2, 8, 0), (3, 9, 0)]), HashCheckResult::Disputed);
    }

    #[test]
    fn learners_and_hashes_of_other_revisions_do_not_count() {
        assert_eq!(result(&[(4, 7, 0), (1, 7, 0)]), HashCheckResult::Unknown);
        assert_eq!(result(&[(1, 7, 0), (2, 8, 0), (4, 8, 0)]), HashCheckResult::Disputed);
        assert_eq!(result(&[(1, 7, 0), (2, 8, 5), (3, 8, 5)]), HashCheckResult::Unknown);
    }

    #[test]
    fn a_learner_decides_a_tie_only_against_a_voter_that_knows_of_its_corruption() {
        let hash = |hash| KvHash { hash, compact_revision: 0, revision: 9 };
        let peer = |is_sound, response: Option<u32>| PeerResponses {
            is_current: true,
            peer_report: Some(PeerReport { is_sound, ..PeerReport::default() }),
            hashes: vec![response.map(hash).map(PeerHash::Known)],
        };
        let member = |id| Member { id, is_learner: id == 3, ..Member::default() };
        let mut cluster = Cluster::from_members(1, (1..=3).map(member));
        cluster.set_ids(3, 1);
        for (source, other, result) in [
            (peer(true, Some(7)), peer(false, Some(8)), HashCheckResult::Confirmed),
            (peer(true, Some(7)), peer(true, Some(8)), HashCheckResult::Disputed),
            (peer(false, Some(7)), peer(false, Some(8)), HashCheckResult::Unknown),
            // Nothing has been compared with the source's data.
            (peer(true, Some(7)), peer(false, None), HashCheckResult::Unknown),
        ] {
            let hashes = vec![hash(7)];
            let peer_responses = [(1, source), (2, other)].into();
            let check =
                HashCheck { is_current: true, hashes, peer_responses, ..HashCheck::default() };
            assert_eq!(check.evaluate(&cluster), result);
        }
    }

    #[test]
    fn a_compaction_does_not_contradict_the_hash_from_before_it() {
        for (deleted_until, is_compared) in [(b"b", true), (b"c", false)] {
            let opened =
                backend::Backend::open(platform::MemDisk::new(), "db".as_ref(), Default::default());
            let (mut backend, _committer) = opened.expect("a backend");
            let (mut store, _) = mvcc::Store::restore(&mut backend).expect("a store");
            let compact = |store: &mut mvcc::Store, backend: &mut backend::Backend, revision| {
                store.compact(backend, revision).expect("a compaction");
                while store.compaction_step(backend, 10).expect("a step")
                    != mvcc::CompactionProgress::Idle
                {}
            };
            let mut txn = store.begin(&mut backend, false);
            for key in [b"a", b"b"] {
                txn.put(key, b"", 0, false).expect("a put");
            }
            assert!(txn.finish().is_some());
            compact(&mut store, &mut backend, 2);
            let mut txn = store.begin(&mut backend, false);
            txn.delete_range(b"a", deleted_until, false).expect("a deletion");
            assert!(txn.finish().is_some());

            let before = local_hash(&store.reader(), 3).expect("no damage").expect("a hash");
            compact(&mut store, &mut backend, 3);
            assert_eq!(local_hash(&store.reader(), 3), Ok(is_compared.then_some(before)));
            assert!(matches!(local_hash(&store.reader(), 0), Ok(Some(_))));
        }
    }

    #[test]
    fn a_store_that_makes_space_for_a_snapshot_is_not_corrupted() {
        let opened =
            backend::Backend::open(platform::MemDisk::new(), "db".as_ref(), Default::default());
        let (mut backend, _committer) = opened.expect("a backend");
        let (mut store, _) = mvcc::Store::restore(&mut backend).expect("a store");
        let mut txn = store.begin(&mut backend, false);
        for key in 0..2100 {
            txn.put(format!("{key:<2100}").as_bytes(), b"", 0, false).expect("a put");
        }
        assert!(txn.finish().is_some());
        store.retire();
        assert_eq!(local_hash(&store.reader(), 0), Ok(None));
    }
}
