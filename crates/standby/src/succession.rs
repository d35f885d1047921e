//! The *successor* of a cluster: the new cluster created from it by a failover.

use std::collections::{BTreeMap, BTreeSet};

use cluster::lineage::{is_drill, succeeds};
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
    #[serde(default)]
    majority: Majority,
}

/// Whether a successor has had a majority, and so may have acknowledged writes. A failover that was
/// interrupted before that can be abandoned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Majority {
    #[default]
    Unknown,
    /// Too many of its voters were still in the old cluster.
    Lacking,
    /// Nothing rules it out.
    Possible,
    /// A majority of its voters has responded for it.
    Seen,
}

/// Where a round of failover detection has found the members of each cluster.
#[derive(Debug, Default)]
pub(crate) struct Sightings {
    /// The peer URLs at which a member of the local cluster has responded.
    pub(crate) local_urls: BTreeSet<String>,
    /// The peer URLs of the members that were connected when the round began.
    pub(crate) connected_urls: BTreeSet<String>,
    /// The ID of the other cluster that has responded at a peer URL.
    pub(crate) other_ids: BTreeMap<String, u64>,
}

impl Successor {
    /// Checks the other cluster that has responded at `url`. `previous` is the successor that was
    /// found before. The cluster of a drill succeeds none.
    pub(crate) fn recognize(
        local_cluster: &Cluster,
        other: &Cluster,
        url: &str,
        previous: Option<&Self>,
    ) -> Option<Self> {
        if is_drill(other.id()) {
            return None;
        }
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
        let majority = previous
            .filter(|previous| same_successor.is_some() || previous.majority == Majority::Seen)
            .map_or(Majority::Unknown, |previous| previous.majority);
        Some(Self { old_cluster_id: local_cluster.id(), cluster_id: other.id(), voters, majority })
    }

    /// Whether it may have acknowledged writes, so that all members of the old cluster are fenced.
    pub(crate) fn may_have_served(&self) -> bool {
        matches!(self.majority, Majority::Possible | Majority::Seen)
    }

    /// Whether its majority has been seen, and that of `other` has not.
    pub(crate) fn is_better_proven(&self, other: &Self) -> bool {
        self.majority == Majority::Seen && other.majority != Majority::Seen
    }

    /// Concludes from a round whether it has had a majority. Silence counts only once the round
    /// `has_ended`, and never overturns an earlier conclusion.
    pub(crate) fn weigh(&mut self, local_cluster: &Cluster, seen: &Sightings, has_ended: bool) {
        let is_successor = |url: &String| seen.other_ids.get(url) == Some(&self.cluster_id);
        // A cluster that is bootstrapped again with the same flags has the same ID. The successor
        // of the earlier one is found only at the URLs of members that have never run in it.
        let mut started = local_cluster.members().filter(|member| member.is_started());
        let has_taken_member = started.any(|member| member.peer_urls.iter().any(is_successor));
        let is_left = |url: &String| {
            seen.local_urls.contains(url)
                || is_local(local_cluster, url)
                || (seen.connected_urls.contains(url) && !is_successor(url))
        };
        let voter_urls = || self.voters.values();
        let responding = voter_urls().filter(|urls| urls.iter().any(is_successor)).count();
        let possible = voter_urls().filter(|urls| !urls.iter().any(is_left)).count();
        let is_seen =
            !self.voters.contains_key(&UNKNOWN_ID) && is_majority(responding, self.voters.len());
        self.majority = match self.majority {
            Majority::Seen => Majority::Seen,
            _ if is_seen && has_taken_member => Majority::Seen,
            _ if has_ended && !is_majority(possible, self.voters.len()) => Majority::Lacking,
            Majority::Unknown if has_ended && has_taken_member => Majority::Possible,
            unchanged => unchanged,
        };
    }

    /// The peer URLs of its voters.
    pub fn urls(&self) -> impl Iterator<Item = &String> {
        self.voters.values().flatten()
    }

    /// Whether this record is to be kept rather than `other`. An abandoned failover can respond
    /// beside the one that has replaced it.
    pub(crate) fn takes_precedence_over(&self, other: &Self) -> bool {
        let known_voter_count =
            |successor: &Self| successor.voters.keys().filter(|id| **id != UNKNOWN_ID).count();
        if self.cluster_id == other.cluster_id {
            return known_voter_count(self) > known_voter_count(other);
        }
        match (self.may_have_served(), other.may_have_served()) {
            (true, false) => true,
            (false, true) => false,
            _ if succeeds(other.cluster_id, self.cluster_id) => false,
            _ => succeeds(self.cluster_id, other.cluster_id) || self.majority > other.majority,
        }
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
