//! The notification that a planned switchover sends to the standbys before it promotes the first of
//! them.
//!
//! The Raft log shows neither to which site a voter belongs nor why a learner was promoted. Without
//! the announcement, a promoted standby could not be distinguished from a voter of the primary
//! site, which goes on serving after a failover.

use cluster::{Cluster, hex_id};
use serde::{Deserialize, Serialize};

use crate::MemberEntry;

/// The two sites of a switchover, as each member that stays stores them. The default value means
/// that no switchover has been announced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    /// The ID of the cluster. The record means nothing in any other.
    #[serde(with = "hex_id")]
    pub cluster_id: u64,
    /// The voters after the switchover.
    pub staying: Vec<MemberEntry>,
    /// The voters that are removed. The switchover is unfinished while one of them is a member.
    pub leaving: Vec<MemberEntry>,
}

impl Announcement {
    pub(crate) fn is_unfinished(&self, local_cluster: &Cluster) -> bool {
        self.leaving.iter().any(|member| local_cluster.member(member.id).is_some())
    }

    pub(crate) fn is_leaving(&self, id: u64) -> bool {
        self.leaving.iter().any(|member| member.id == id)
    }

    /// Whether a member is to stay, or has replaced one that is.
    pub(crate) fn is_staying(&self, member: &MemberEntry) -> bool {
        self.staying.iter().any(|other| other.overlaps(member))
    }

    pub(crate) fn staying_urls(&self) -> impl Iterator<Item = &String> {
        self.staying.iter().flat_map(|member| &member.peer_urls)
    }

    /// Whether this announcement makes `other` redundant.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        other.staying.iter().all(|member| self.is_staying(member))
            && other.leaving.iter().all(|member| self.is_leaving(member.id))
    }
}
