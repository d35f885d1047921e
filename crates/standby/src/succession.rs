//! The *successor* of a cluster: the new cluster created from it by a failover.

use std::collections::{BTreeMap, BTreeSet};

use cluster::lineage::succeeds;
use cluster::{Cluster, Member, hex_id, is_majority};
use serde::{Deserialize, Serialize};

/// The ID under which a voter is recorded that has responded without a member list.
const UNKNOWN_ID: u64 = 0;

/// A member's persistent record of the cluster that replaced its own in a failover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Successor {
    /// The ID of the member's own cluster. The record means nothing in any other.
    #[serde(with = "hex_id")]
    pub old_cluster_id: u64,
    /// The ID of the successor.
    #[serde(with = "hex_id")]
    pub cluster_id: u64,
    /// The peer URLs of its voters, by their IDs. See also [`UNKNOWN_ID`].
    voters: BTreeMap<u64, Vec<String>>,
}

impl Successor {
    /// Checks the other cluster that has responded at `url`. `previous` is the successor that was
    /// found before.
    pub(crate) fn recognize(
        local_cluster: &Cluster,
        other: &Cluster,
        url: &str,
        previous: Option<&Self>,
    ) -> Option<Self> {
        // Old failovers have chosen unrelated IDs. Only a failover carries the ID of a learner
        // into another cluster.
        let has_promoted_local_learner = || {
            other
                .voters()
                .any(|voter| local_cluster.member(voter.id).is_some_and(|member| member.is_learner))
                && !succeeds(local_cluster.id(), other.id())
        };
        let same_successor = previous.filter(|previous| previous.cluster_id == other.id());
        let succeeds_previous =
            previous.is_some_and(|previous| succeeds(other.id(), previous.cluster_id));
        if !(succeeds(other.id(), local_cluster.id())
            || same_successor.is_some()
            || succeeds_previous
            || has_promoted_local_learner())
        {
            return None;
        }
        let mut voters: BTreeMap<_, _> =
            other.voters().map(|voter| (voter.id, voter.peer_urls.clone())).collect();
        if voters.is_empty() {
            // The member has joined the failover, and has no data yet.
            let placeholder = || BTreeMap::from([(UNKNOWN_ID, vec![url.to_owned()])]);
            voters = same_successor
                .map_or_else(placeholder, |same_successor| same_successor.voters.clone());
        }
        Some(Self { old_cluster_id: local_cluster.id(), cluster_id: other.id(), voters })
    }

    /// The peer URLs of its voters.
    pub fn urls(&self) -> impl Iterator<Item = &String> {
        self.voters.values().flatten()
    }

    /// Whether this record is to be kept rather than `other`.
    pub(crate) fn takes_precedence_over(&self, other: &Self) -> bool {
        let known_voter_count =
            |successor: &Self| successor.voters.keys().filter(|id| **id != UNKNOWN_ID).count();
        succeeds(self.cluster_id, other.cluster_id)
            || (self.cluster_id == other.cluster_id
                && known_voter_count(self) > known_voter_count(other))
    }

    /// Whether one of its voters has a peer URL of the local member of `local_cluster`.
    pub(crate) fn has_peer_url_of(&self, local_cluster: &Cluster) -> bool {
        self.urls().any(|url| is_local(local_cluster, url))
    }

    /// Whether `local_cluster` still lists one of its voters.
    pub(crate) fn has_member_of(&self, local_cluster: &Cluster) -> bool {
        self.voters.keys().any(|id| local_cluster.member(*id).is_some())
    }

    /// Whether members of `local_cluster` are in the places of a majority of its voters, so that it
    /// has no quorum. `responding_urls` has the URLs at which they have just responded.
    pub(crate) fn is_undone(
        &self,
        local_cluster: &Cluster,
        responding_urls: &BTreeSet<String>,
    ) -> bool {
        let is_reclaimed =
            |url: &String| responding_urls.contains(url) || is_local(local_cluster, url);
        let reclaimed = self.voters.values().filter(|urls| urls.iter().any(is_reclaimed));
        is_majority(reclaimed.count(), self.voters.len())
    }
}

fn is_local(local_cluster: &Cluster, url: &str) -> bool {
    let has_url = |member: &Member| member.peer_urls.iter().any(|peer_url| peer_url == url);
    local_cluster.member(local_cluster.local_id()).is_some_and(has_url)
}
