//! The data loss that a failover reports before it proceeds.

use std::fmt;

/// Writes that the new cluster will or may lack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Loss {
    /// All writes after this revision of the old cluster.
    After(i64),
    /// The old cluster itself comes from a failover, and is not known to have served. This is what
    /// that failover has lost.
    Earlier {
        /// The ID of the cluster before that failover.
        cluster_id: u64,
        /// The last revision that it has kept.
        revision: i64,
    },
    /// The revisions that a follower has but the source lacked.
    Newer {
        /// The name of the follower.
        name: String,
        /// The first of them.
        first: i64,
        /// The last of them so far.
        last: i64,
    },
    /// The writes that this member of the old cluster has or still accepts. It is still responding.
    Answers(String),
    /// The writes that only this excluded standby has.
    LeftOut(String),
    /// The writes of the cluster with this ID, which came from an earlier failover and seems never
    /// to have had a majority.
    Abandoned(u64),
}

impl Loss {
    /// Whether a confirmation of this holds for `other`, too. A follower gets further revisions for
    /// as long as the primary site runs.
    pub(super) fn covers(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Newer { name, .. }, Self::Newer { name: other, .. }) => name == other,
            _ => self == other,
        }
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::After(revision) => write!(
                f,
                "MAY BE LOST: all writes after revision {revision}, and the latest changes of leases and users."
            ),
            Self::Earlier { cluster_id, revision } => write!(
                f,
                "MAY BE LOST: all writes of the cluster {cluster_id:x} after revision {revision}, as in the takeover that was begun before."
            ),
            Self::Newer { name, first, last } => write!(
                f,
                "WILL BE LOST: the revisions {first} to {last}, which {name} has, and any that it still gets."
            ),
            Self::Answers(name) => write!(
                f,
                "WILL BE LOST: the writes that only {name} has, or still takes. It answers, so keep clients away from it."
            ),
            Self::LeftOut(name) => write!(
                f,
                "MAY BE LOST: what only {name} has, also if it has served in a cluster that has taken over."
            ),
            Self::Abandoned(id) => write!(
                f,
                "WILL BE LOST: all that the cluster {id:x} has, if it has ever served. Never start its members with their data again."
            ),
        }
    }
}
