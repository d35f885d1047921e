//! The *successor* of a cluster: the new cluster created from it by a failover.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use crate::lineage::{succeeds, successor_id};
use crate::{Cluster, Member, hex_id, is_majority};

/// A member's persistent record of the cluster that replaced its own in a failover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Successor {
    /// The ID of the member's own cluster. The record means nothing in any other.
    #[serde(with = "hex_id")]
    pub old_cluster_id: u64,
    /// The ID of the successor.
    #[serde(with = "hex_id")]
    pub cluster_id: u64,
    /// The peer URLs of its voters, by their IDs. The ID 0 stands for a member that has responded
    /// without a list.
    voters: BTreeMap<u64, Vec<String>>,
}

impl Successor {
    /// Checks the other cluster that has responded at `url`. `known` is the successor that was
    /// found before.
    pub(super) fn recognize(
        own: &Cluster,
        other: &Cluster,
        url: &str,
        known: Option<&Self>,
    ) -> Option<Self> {
        // Earlier releases have chosen unrelated IDs. Only a failover carries the ID of a learner
        // into another cluster.
        let has_learner = || {
            other.voters().any(|voter| own.member(voter.id).is_some_and(|it| it.is_learner))
                && !succeeds(own.id(), other.id())
        };
        let same = known.filter(|known| known.cluster_id == other.id());
        let is_later = known.is_some_and(|known| succeeds(other.id(), known.cluster_id));
        if !(succeeds(other.id(), own.id()) || same.is_some() || is_later || has_learner()) {
            return None;
        }
        let mut voters: BTreeMap<_, _> =
            other.voters().map(|voter| (voter.id, voter.peer_urls.clone())).collect();
        if voters.is_empty() {
            // The member has joined the failover, and has no data yet.
            let alone = || BTreeMap::from([(0, vec![url.to_owned()])]);
            voters = same.map_or_else(alone, |same| same.voters.clone());
        }
        Some(Self { old_cluster_id: own.id(), cluster_id: other.id(), voters })
    }

    /// The peer URLs of its voters.
    pub fn urls(&self) -> impl Iterator<Item = &String> {
        self.voters.values().flatten()
    }

    /// Whether this record is to be kept rather than `other`.
    pub(super) fn takes_precedence_over(&self, other: &Self) -> bool {
        let voters = |it: &Self| it.voters.keys().filter(|id| **id != 0).count();
        succeeds(self.cluster_id, other.cluster_id)
            || (self.cluster_id == other.cluster_id && voters(self) > voters(other))
    }

    /// Whether one of its voters has a peer URL of the local member of `own`.
    pub(super) fn has_place_of(&self, own: &Cluster) -> bool {
        self.urls().any(|url| is_local(own, url))
    }

    /// Whether `own` still lists one of its voters.
    pub(super) fn has_member_of(&self, own: &Cluster) -> bool {
        self.voters.keys().any(|id| own.member(*id).is_some())
    }

    /// Whether members of `own` are in the places of a majority of its voters, so that it has no
    /// quorum. `present` has the URLs at which they have just responded.
    pub(super) fn is_undone(&self, own: &Cluster, present: &BTreeSet<String>) -> bool {
        let is_taken = |url: &String| present.contains(url) || is_local(own, url);
        let taken = self.voters.values().filter(|urls| urls.iter().any(is_taken));
        is_majority(taken.count(), self.voters.len())
    }
}

fn is_local(own: &Cluster, url: &str) -> bool {
    let has_url = |member: &Member| member.peer_urls.iter().any(|it| it == url);
    own.member(own.local_id()).is_some_and(has_url)
}
