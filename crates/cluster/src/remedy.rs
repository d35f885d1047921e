//! What an operator does about two members that a restore has left in different clusters.
//!
//! A majority keeps its members and its data. A member that the majority has seen run must not
//! return under its ID with other data, because it would have forgotten its votes and entries.

use std::collections::BTreeMap;
use std::fmt::Display;

use crate::{Cluster, has_seen_run};

/// What is known about the members that agree with one of the two.
#[derive(Clone, Copy, Debug, Default)]
pub struct Side {
    /// Whether they are a majority of their voters.
    pub is_majority: bool,
    /// Whether the other of the two has run in their cluster.
    pub has_seen_other_run: bool,
}

/// The advice of a member about itself and a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// The peer is restored like the majority.
    RestorePeer,
    /// The peer is removed and added again.
    ReplacePeer,
    /// The member is restored like the majority.
    RestoreLocal,
    /// The member is removed and added again.
    ReplaceLocal,
    /// No majority is known, so the members that are down are started first.
    FindMajority,
}

impl Remedy {
    /// The remedy for a member on the side `local`.
    #[must_use]
    pub fn of(local: Side, remote: Side) -> Self {
        match (local, remote) {
            (Side { is_majority: true, has_seen_other_run: true }, _) => Self::ReplacePeer,
            (Side { is_majority: true, .. }, _) => Self::RestorePeer,
            (_, Side { is_majority: true, has_seen_other_run: true }) => Self::ReplaceLocal,
            (_, Side { is_majority: true, .. }) => Self::RestoreLocal,
            _ => Self::FindMajority,
        }
    }

    /// The remedy for the member `local_id` of the cluster `cluster_id`, when `peer` runs in
    /// another one. `lists` are the member lists of the peers that have answered.
    #[must_use]
    pub fn between(
        local_id: u64,
        cluster_id: u64,
        peer: u64,
        lists: &BTreeMap<u64, Cluster>,
    ) -> Self {
        let side = |cluster_id: u64, member_id: u64, other_id: u64| {
            let agreeing = || lists.iter().filter(|(_, list)| list.id() == cluster_id);
            let is_agreeing = |id: u64| id == member_id || agreeing().any(|(peer, _)| *peer == id);
            let has_majority = |list: &Cluster| {
                list.is_quorum(list.voters().filter(|voter| is_agreeing(voter.id)).count())
            };
            Side {
                is_majority: agreeing().any(|(_, list)| has_majority(list)),
                has_seen_other_run: agreeing().any(|(_, list)| has_seen_run(list, other_id)),
            }
        };
        let remote = lists.get(&peer).map(|list| side(list.id(), peer, local_id));
        Self::of(side(cluster_id, local_id, peer), remote.unwrap_or_default())
    }

    /// The advice in words. `peer` names the peer, as in "the member at URL".
    pub fn text(self, peer: impl Display) -> String {
        const RESTORE: &str = "stop it, move its data directory away, restore it from the same snapshot as the \
                               others, with the same flags and the same etcdutl, and start it with the same release";
        const REPLACE: &str = "run `etcdctl member remove` and `etcdctl member add` for it, move its data \
                               directory away, and start it with --initial-cluster-state=existing";
        const RESET: &str = "Only if the whole cluster is to return to a snapshot, which discards its later \
                             writes, stop and restore all members";
        match self {
            Self::RestorePeer => format!(
                "{peer} differs from the majority, to which this member belongs. If the cluster was restored, restore that member again: {RESTORE}. Otherwise {REPLACE}"
            ),
            Self::ReplacePeer => format!(
                "{peer} no longer has the data of the majority, to which this member belongs. Replace that member: {REPLACE}. {RESET}"
            ),
            Self::RestoreLocal => format!(
                "this member differs from the majority, to which {peer} belongs. If the cluster was restored, restore this member again: {RESTORE}. Otherwise {REPLACE}"
            ),
            Self::ReplaceLocal => format!(
                "this member no longer has the data of the majority, to which {peer} belongs. Replace this member: {REPLACE}. {RESET}"
            ),
            Self::FindMajority => format!(
                "this member and {peer} differ, and neither is known to belong to a majority. Keep all data, and start the members that are down. If the cluster then has no leader, restore all members from the same snapshot, with the same flags"
            ),
        }
    }
}
