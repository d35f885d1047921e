//! Keeps the writes that a member has missed from raising NOSPACE when it returns.
//!
//! The other members may have reached their quota and been defragmented meanwhile, which the log does not show. So a member
//! whose file reaches its quota while it catches up defragments that file before it serves clients. If the file is still too
//! large then, the next write raises the alarm.
// DIFF(etcd): etcd raises the alarm at once.

use super::Applier;
use crate::execute::NOSPACE;
use crate::message::Output;

/// The token of the defragmentation. No command has it.
const TOKEN: u64 = u64::MAX;

/// What a member does whose file has reached the quota during its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Overrun {
    CatchingUp,
    Defragmenting,
}

impl Applier {
    /// Notes that an entry has exceeded the quota. Returns whether the alarm is put off.
    pub(crate) fn put_off_alarm(&mut self) -> bool {
        let has_peers = self.conf_state.voters.iter().any(|id| *id != self.options.member_id);
        if !self.has_published && has_peers {
            self.overrun = Some(Overrun::CatchingUp);
        }
        self.overrun.is_some()
    }

    /// Begins the defragmentation when the member has caught up, and takes its answer.
    #[cold]
    pub(super) fn settle_overrun(&mut self, out: &mut Output) {
        out.answers.retain(|(token, _)| *token != TOKEN);
        if !self.has_published || self.commits.has_defragment() {
            return;
        }
        // Under an alarm the writes have stopped already, and the operator needs this member to answer.
        if self.overrun == Some(Overrun::CatchingUp) && !self.alarms.is_raised(NOSPACE) {
            self.overrun = Some(Overrun::Defragmenting);
            self.commits.defragment_automatically(TOKEN, self.store.compact_revision());
        } else {
            self.overrun = None;
            // The owner looks at the member's readiness when this count changes.
            self.stats.cluster_changes += 1;
        }
    }

    /// Whether the member must not serve clients yet, because their first write would raise NOSPACE.
    #[must_use]
    pub fn is_making_room(&self) -> bool {
        self.overrun.is_some()
    }
}
