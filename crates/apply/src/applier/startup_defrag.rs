//! Prevents a member from raising NOSPACE while it catches up on missed writes.
//!
//! The other members may have reached their quota and been defragmented meanwhile, which the Raft
//! log does not show. So a member whose file reaches its quota while it catches up defragments that
//! file before it serves clients. If the database file is still too large then, the next write
//! raises the alarm.
// DIFF(etcd): etcd raises the alarm at once.

use std::time::Duration;

use super::Applier;
use crate::execute::NOSPACE;
use crate::message::Output;
use crate::quota::has_room;

/// The token of the defragmentation. No command has it.
const DEFRAG_TOKEN: u64 = u64::MAX;
/// The maximum time by which the defragmentation delays startup. A supervisor may kill a member
/// that does not become ready.
const DELAY_MAX: Duration = Duration::from_secs(30);

/// The state of a member whose database reached the quota during startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StartupDefrag {
    CatchingUp,
    Defragmenting {
        serves_at: Duration,
    },
    /// The member serves clients, although the defragmentation has not ended.
    Overdue,
}

impl StartupDefrag {
    pub(super) fn next_tick(self) -> Option<Duration> {
        if let Self::Defragmenting { serves_at } = self { Some(serves_at) } else { None }
    }
}

impl Applier {
    /// Records that an entry exceeded the quota. Returns whether the alarm is deferred.
    pub(crate) fn defer_alarm(&mut self) -> bool {
        let has_peers = self.conf_state.voters.iter().any(|id| *id != self.options.member_id);
        if !self.has_published && has_peers {
            self.startup_defrag = Some(StartupDefrag::CatchingUp);
        }
        // A defragmentation may wait forever behind a compaction that hit a corrupted page.
        let is_stuck =
            self.has_published && self.compaction_paused_until > self.compaction_stepped_at;
        self.startup_defrag.is_some() && !is_stuck
    }

    /// Starts the defragmentation once the member has caught up, and collects its result.
    #[cold]
    pub(super) fn advance_startup_defrag(&mut self, now: Duration, out: &mut Output) {
        out.answers.retain(|(token, _)| *token != DEFRAG_TOKEN);
        if !self.has_published {
            return;
        }
        let previous_state = self.startup_defrag;
        if previous_state == Some(StartupDefrag::CatchingUp) && self.can_free_space() {
            self.startup_defrag = Some(StartupDefrag::Defragmenting { serves_at: now + DELAY_MAX });
            if !self.commit_waiters.has_pending_defrag() {
                self.commit_waiters
                    .defragment_automatically(DEFRAG_TOKEN, self.store.compact_revision());
            }
        } else if previous_state == Some(StartupDefrag::CatchingUp)
            || !self.commit_waiters.has_pending_defrag()
        {
            self.startup_defrag = None;
        } else if previous_state.and_then(StartupDefrag::next_tick).is_some_and(|at| now >= at) {
            self.startup_defrag = Some(StartupDefrag::Overdue);
        }
        if self.startup_defrag != previous_state {
            // The caller rechecks the member's readiness when this counter changes.
            self.stats.cluster_changes += 1;
        }
    }

    /// Under an alarm the writes have stopped already, and the operator needs this member to
    /// respond.
    fn can_free_space(&self) -> bool {
        let fits = has_room(self.options.settings.quota, self.backend.live_size(), 1);
        !self.alarms.is_raised(NOSPACE) && (fits || self.is_freeing_pages())
    }

    /// Whether the member must not serve clients yet, because their first write would raise
    /// NOSPACE.
    #[must_use]
    pub fn is_making_room(&self) -> bool {
        self.startup_defrag.is_some_and(|startup_defrag| startup_defrag != StartupDefrag::Overdue)
    }
}
