//! Tells whether a timeline continues the history of the one before it. If not, the cluster may have lost its data, and the
//! earlier timeline may be the only copy.
//!
//! After a compaction, revisions cannot be compared. A restore then shows in the cluster's *surplus*: the index of its log minus
//! its revision. An entry makes at most one revision, so the surplus never falls, unless a restore begins a new log.

use crate::{Catalog, Error, Timeline};

/// Words in the reasons for a timeline with another history. Earlier releases record and read only the reason's text.
const FORK_WORDS: [&str; 3] = ["the cluster went back", "differs from the backup's", "id changed"];

/// Why a cluster does not continue a timeline.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{reason}")]
pub struct Discontinuity {
    pub(crate) reason: String,
    /// Whether the cluster has another history than the timeline.
    pub(crate) is_fork: bool,
}

impl Error {
    /// The timeline cannot go on, although nothing shows that the cluster has another history.
    pub(crate) fn gap(reason: impl Into<String>) -> Self {
        Self::Discontinuity(Discontinuity { reason: reason.into(), is_fork: false })
    }

    /// The cluster has another history than the timeline.
    pub(crate) fn fork(reason: impl Into<String>) -> Self {
        Self::Discontinuity(Discontinuity { reason: reason.into(), is_fork: true })
    }
}

impl Timeline {
    /// Whether `next` has another history than this timeline, or nothing shows any longer that it has the same.
    pub(crate) fn is_abandoned_by(&self, next: &Self) -> bool {
        // A prune has passed over this timeline before, and has left at most daily bases.
        let is_remnant =
            self.head.is_none() && self.pruned > 0 && self.end().revision <= self.pruned;
        let is_unknown = next.head.is_none() || next.id.number.abs_diff(self.id.number) != 1;
        let is_fork = next
            .head
            .as_ref()
            .and_then(|head| head.is_fork)
            .unwrap_or_else(|| FORK_WORDS.iter().any(|words| next.reason().contains(words)));
        !is_remnant && (is_unknown || is_fork || next.start() < self.end().revision)
    }

    /// Whether the cluster has begun a new log since this timeline followed it. `surplus` is an upper bound of its present one.
    pub(crate) fn has_other_log(&self, surplus: i64) -> bool {
        let recorded = self.head.as_ref().and_then(|head| head.surplus);
        surplus < recorded.unwrap_or(i64::MIN).max(self.end().revision.saturating_neg())
    }
}

impl Catalog {
    /// The timelines whose history the next one does not continue, oldest first.
    pub fn abandoned(&self) -> impl Iterator<Item = &Timeline> {
        let pairs = self.timelines.iter().zip(self.timelines.iter().skip(1));
        pairs.filter(|(earlier, next)| earlier.is_abandoned_by(next)).map(|(earlier, _)| earlier)
    }
}
