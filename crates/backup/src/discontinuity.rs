//! Why a timeline ends, and how the head of the next one records that.

use std::time::Duration;

/// Why a cluster does not continue a timeline. The messages are stored, so they are part of the
/// format.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Discontinuity {
    /// The cluster ID differs from the timeline's.
    #[error("the cluster's id changed from {old:x} to {new:x}")]
    ClusterIdChanged {
        /// The cluster ID recorded in the timeline.
        old: u64,
        /// The current cluster ID.
        new: u64,
    },
    /// The cluster is at an earlier revision than it was.
    #[error("the cluster went back from revision {old} to {new}")]
    EarlierRevision {
        /// The revision that it had reached.
        old: i64,
        /// The current revision.
        new: i64,
    },
    /// The cluster and the backup disagree about the changes in this revision.
    #[error("the cluster's revision {0} differs from the backup's")]
    RevisionMismatch(i64),
    /// The timeline has ended for this reason, and the cluster's Raft log shows that it was also
    /// restored.
    #[error("{0}; it was restored, since its log differs from the backup's")]
    RaftLogChanged(Box<Self>),
    /// The clock of the backup process was set back by this much.
    #[error("the follower's clock went back by {}", gotext::std_duration(*.0))]
    ClockSetBack(Duration),
    /// A compaction has removed revisions that the backup lacks.
    #[error(
        "the cluster was compacted to revision {compacted} while the follower was at {expected}"
    )]
    Compacted {
        /// The revision of the compaction.
        compacted: i64,
        /// The first revision that the backup lacks.
        expected: i64,
    },
    /// The watch has skipped or repeated a revision.
    #[error("the cluster sent revision {sent} instead of {expected}")]
    OutOfOrder {
        /// The revision that has arrived.
        sent: i64,
        /// The first revision that the backup lacks.
        expected: i64,
    },
    /// A revision does not fit into an object.
    #[error("a revision is too large for a segment")]
    RevisionTooLarge,
    /// The timeline ended before its first base snapshot was stored.
    #[error("the previous timeline has no base")]
    NoBase,
    /// The store has lost an object that the end of the timeline needs. The string describes the
    /// loss.
    #[error("{0}")]
    Lost(String),
}

impl Discontinuity {
    /// Whether the cluster's history has diverged from the timeline. Otherwise the backup only has
    /// a gap.
    pub(crate) fn is_fork(&self) -> bool {
        match self {
            Self::ClusterIdChanged { .. }
            | Self::EarlierRevision { .. }
            | Self::RevisionMismatch(_)
            | Self::RaftLogChanged(_) => true,
            Self::ClockSetBack(_)
            | Self::Compacted { .. }
            | Self::OutOfOrder { .. }
            | Self::RevisionTooLarge
            | Self::NoBase
            | Self::Lost(_) => false,
        }
    }

    /// Whether the timeline must end even if the cluster still has its last revision and the next.
    pub(crate) fn ends_timeline_anyway(&self) -> bool {
        !self.is_fork() && !matches!(self, Self::Compacted { .. })
    }
}

/// The reason that the head of a new timeline stores. The first timeline has no `cause`.
pub(crate) fn write_reason(cause: Option<&Discontinuity>) -> String {
    cause.map_or_else(|| "the store was empty".to_owned(), ToString::to_string)
}

/// Reads from a stored reason whether its cause [is a fork](Discontinuity::is_fork). The heads in
/// old stores have only this string.
pub(crate) fn is_reason_a_fork(reason: &str) -> bool {
    const FORK_PHRASES: [&str; 3] =
        ["the cluster went back", "differs from the backup's", "id changed"];
    FORK_PHRASES.iter().any(|phrase| reason.contains(phrase))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Except for the last, the strings are those in old stores.
    #[test]
    fn each_cause_is_written_and_read_as_in_old_stores() {
        use Discontinuity as Cause;
        let compacted = Cause::Compacted { compacted: 9, expected: 5 };
        let lost = "missing from the store: revisions 3 to 4 of timeline 1";
        #[rustfmt::skip]
        let table = [
            (Cause::ClusterIdChanged { old: 0xa1, new: 0xb2 }, "the cluster's id changed from a1 to b2", true),
            (Cause::EarlierRevision { old: 9, new: 5 }, "the cluster went back from revision 9 to 5", true),
            (Cause::RevisionMismatch(7), "the cluster's revision 7 differs from the backup's", true),
            (Cause::ClockSetBack(Duration::from_secs(90)), "the follower's clock went back by 1m30s", false),
            (compacted.clone(), "the cluster was compacted to revision 9 while the follower was at 5", false),
            (Cause::OutOfOrder { sent: 9, expected: 5 }, "the cluster sent revision 9 instead of 5", false),
            (Cause::RevisionTooLarge, "a revision is too large for a segment", false),
            (Cause::NoBase, "the previous timeline has no base", false),
            (Cause::Lost(lost.to_owned()), lost, false),
            (Cause::RaftLogChanged(compacted.into()), "the cluster was compacted to revision 9 while the follower was at 5; it was restored, since its log differs from the backup's", true),
        ];
        for (cause, stored, is_fork) in table {
            assert_eq!(write_reason(Some(&cause)), stored);
            assert_eq!(cause.is_fork(), is_fork, "{stored}");
            assert_eq!(is_reason_a_fork(stored), is_fork, "{stored}");
        }
        assert_eq!(write_reason(None), "the store was empty");
        assert!(!is_reason_a_fork("the store was empty"));
    }
}
