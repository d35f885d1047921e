//! The plan of a failover, as it is sent and stored. [`takeover`](crate::takeover) makes and
//! accepts it.

use std::collections::BTreeSet;

use cluster::lineage::is_drill;
use cluster::{Cluster, Member, hex, hex_id, parse_urls};
use serde::{Deserialize, Serialize};

use crate::MemberEntry;

/// The minimum revision bump.
pub(crate) const REVISION_BUMP_MIN: i64 = 1_000_000_000;
/// The highest new revision. JSON parsers round greater numbers.
pub const REVISION_MAX: i64 = 1 << 53;

/// A failover, as the operator confirms it and each member records it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The ID of the old cluster.
    #[serde(with = "hex_id")]
    pub old_cluster_id: u64,
    /// The ID of the new cluster.
    #[serde(with = "hex_id")]
    pub cluster_id: u64,
    /// The member whose data the new cluster gets.
    #[serde(with = "hex_id")]
    pub source: u64,
    /// The last revision of the old cluster that is kept.
    pub kept_revision: i64,
    /// The first revision of the new cluster, which is also its compact revision.
    pub new_revision: i64,
    /// The members of the new cluster. They keep their IDs.
    pub members: Vec<MemberEntry>,
    /// The other members on the lists of any of them. Old records lack these.
    #[serde(default)]
    pub left_behind: Vec<MemberEntry>,
}

impl Plan {
    /// Whether a cluster can be made from this plan. It may come from the network or from a file.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let ids: BTreeSet<u64> = self.members.iter().map(|member| member.id).collect();
        let is_usable = |member: &MemberEntry| {
            // Raft reserves the lowest ID and the two highest.
            (1..u64::MAX - 1).contains(&member.id)
                && !member.is_learner
                && parse_urls(&member.peer_urls).is_ok()
        };
        ids.len() == self.members.len()
            && ids.contains(&self.source)
            && self.members.iter().all(is_usable)
            && ![0, self.old_cluster_id].contains(&self.cluster_id)
            && (self.kept_revision.saturating_add(REVISION_BUMP_MIN)..=REVISION_MAX)
                .contains(&self.new_revision)
    }

    /// The new cluster, as the member `local` sees it.
    #[must_use]
    pub fn cluster(&self, local: u64) -> Cluster {
        let members = self.members.iter().cloned().map(Member::from);
        let mut cluster = Cluster::from_members(self.cluster_id, members);
        cluster.set_ids(local, self.cluster_id);
        cluster
    }

    /// Whether the failover is a drill, which fences no member of the old cluster.
    #[must_use]
    pub fn is_drill(&self) -> bool {
        is_drill(self.cluster_id)
    }

    /// The name of the source.
    #[must_use]
    pub fn source_name(&self) -> String {
        let source = self.members.iter().find(|member| member.id == self.source);
        source.map_or_else(|| hex(self.source), MemberEntry::to_string)
    }

    pub(crate) fn has_member(&self, id: u64) -> bool {
        self.members.iter().any(|member| member.id == id)
    }
}
