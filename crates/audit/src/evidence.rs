//! What an audit with self-healing collects besides the hashes: a check of the member's pages, and
//! the voters' reports.

use std::collections::BTreeMap;

use cluster::Cluster;
use datadir::boot::check_all_pages;
use mvcc::KvHash;

use crate::{
    Comparison, Healing, LocalState, PeerReport, Relation, Response, Verdict, Votes, tally,
};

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

/// What an audit has collected.
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    /// Whether a linearizable read of this member has succeeded, so that it has caught up and knows
    /// the voters.
    pub is_current: bool,
    /// This member's own report, from before its peers were queried.
    pub own: PeerReport,
    /// The corruption that its own files show.
    pub damage: Option<String>,
    /// The comparison of the newest revision, unless this member could not hash its data.
    pub comparison: Option<Comparison>,
    /// The comparisons of earlier revisions.
    pub earlier: Vec<Comparison>,
    /// The responses of the other voters for the newest revision, by ID.
    pub voters: BTreeMap<u64, Response>,
    /// The last hash of this member's data that a majority has confirmed.
    pub(crate) confirmed_hash: Option<KvHash>,
    pub(crate) healing: Healing,
}

impl Evidence {
    pub(crate) fn record_voters(&mut self, responses: &BTreeMap<u64, Response>, cluster: &Cluster) {
        let response = |id| Some((id, responses.get(&id)?.clone()));
        self.voters = cluster.voters().filter_map(|voter| response(voter.id)).collect();
    }

    /// This member's hash at its newest revision.
    #[must_use]
    pub fn hash(&self) -> Option<KvHash> {
        self.comparison.as_ref().map(|comparison| comparison.local.hash)
    }

    /// This member's data, as far as its relation to the peers' depends on it.
    #[must_use]
    pub fn local_state(&self) -> LocalState<'_> {
        // Members without self-healing show no history. But histories fork only at elections, so
        // they still share this member's if the term has not changed since a majority confirmed the
        // data.
        let is_same_term = self.healing.confirmed_term == self.own.history.last_term();
        let is_presumed = is_same_term || self.damage.is_some() || self.healing.is_provisional;
        LocalState {
            index: self.own.index,
            history: &self.own.history,
            hash: self.hash(),
            has_known_origin: self.healing.has_known_origin,
            default_relation: if is_presumed { Relation::Contains } else { Relation::Unknown },
        }
    }

    /// The verdict without the histories, which is never [`Verdict::Diverged`].
    pub(crate) fn verdict(&self, cluster: &Cluster) -> Verdict {
        if self.damage.is_some() {
            return Verdict::Corrupted;
        }
        let Some(comparison) = &self.comparison else { return Verdict::Unknown };
        // The hash of leases, users and roles counts only if a majority contradicts it: in etcd
        // 3.4, each member computed its own password hashes.
        let earlier = self.earlier.iter().map(|comparison| comparison.verdict(cluster));
        let mut others = earlier.chain(self.compare_tables(comparison, cluster));
        if self.is_current && others.any(|verdict| verdict == Verdict::Outvoted) {
            return Verdict::Outvoted;
        }
        comparison.verdict(cluster)
    }

    fn compare_tables(&self, comparison: &Comparison, cluster: &Cluster) -> Option<Verdict> {
        let local = self.own.tables?;
        let peers = self.voters.iter().map(|(id, peer)| {
            let tables = peer.report.as_ref().and_then(|report| report.tables);
            (*id, peer.vote(tables.filter(|it| it.is_comparable(&local)).map(|it| it.hash)))
        });
        let own = (cluster.local_id(), comparison.local_vote(local.hash));
        Some(tally(&local.hash, &Votes::from_iter(peers.chain([own])), cluster))
    }

    /// Whether this member still has its confirmed hash, and a majority no longer has it.
    pub(crate) fn has_majority_changed(&self, cluster: &Cluster) -> bool {
        self.comparison.iter().chain(&self.earlier).any(|comparison| {
            Some(comparison.local.hash) == self.confirmed_hash
                && comparison.verdict(cluster) == Verdict::Outvoted
        })
    }

    /// Whether a majority of the voters stands in this relation to the member.
    #[must_use]
    pub fn has_majority(&self, relation: Relation, cluster: &Cluster) -> bool {
        let local_state = self.local_state();
        let voters = self.voters.values().filter(|peer| local_state.relation(peer) == relation);
        cluster.is_quorum(voters.count())
    }

    /// Whether the healthy voters have a quorum, but too few of them prove that they have all of
    /// this member's data. The proof of a corrupted voter is of no use, since it cannot supply that
    /// data.
    #[must_use]
    pub fn lacks_proof(&self, local_state: &LocalState<'_>, cluster: &Cluster) -> bool {
        let healthy_voters = || self.voters.values().filter(|peer| peer.is_healthy());
        let current_voters = healthy_voters().filter(|peer| peer.is_current && peer.hash.is_some());
        let containing_voters =
            healthy_voters().filter(|peer| local_state.relation(peer) == Relation::Contains);
        cluster.is_quorum(current_voters.count()) && !cluster.is_quorum(containing_voters.count())
    }

    /// The voters whose history contradicts this member's.
    pub fn diverged_voters(&self) -> impl Iterator<Item = &Response> {
        self.voters.values().filter(|peer| peer.conflicts_with(&self.own.history))
    }

    /// Whether the member has no quorum without such voters, whose messages it rejects.
    #[must_use]
    pub fn is_isolated(&self) -> bool {
        !self.is_current && self.diverged_voters().next().is_some()
    }
}
