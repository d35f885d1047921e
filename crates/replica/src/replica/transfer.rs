//! Decides whether a leader transfers leadership, and to whom.
//!
//! The detectors only name a [`Reason`]. An operator's transfer does not pass through here.
// DIFF(etcd): in etcd, a leader stays until it fails, stops, or is told to transfer leadership.

use std::cmp::Reverse;

use known_bugs::known_bug;
use raft::tracker::Progress;
use raft::{Level, LogLine};

use super::black_holes::MTU_ADVICE;
use super::transfer_rules::{Reason, may_lead};
use super::{Replica, UNAPPLIED_MAX, voters};
use crate::message::Effect;

impl Replica {
    /// Transfers leadership for the most urgent of these reasons that is not backing off and has a
    /// transferee. Only a shutdown replaces a transfer in progress.
    pub(super) fn transfer_leadership(
        &mut self,
        reasons: &mut [Option<Reason>],
        out: &mut Vec<Effect>,
    ) {
        while let Some(reason) = reasons.iter_mut().max().and_then(Option::take) {
            let is_busy = self.is_stopping || self.node.basic_status().lead_transferee != 0;
            if self.backoffs.is_waiting(reason) || (is_busy && reason != Reason::Stopping) {
                continue;
            }
            let Some(transferee) = self.choose_transferee(reason) else { continue };
            self.backoffs.record_attempt(reason, self.options.election_ticks);
            out.extend(self.explain(reason, transferee).map(|line| Effect::Log(vec![line])));
            self.node.transfer_leader(transferee);
            if reason == Reason::BlackHole {
                self.give_way_to(transferee, out);
            }
        }
    }

    /// After [`Event::Stop`](crate::Event::Stop): whether this member is still the leader and
    /// another member could take over, or the new leader needs it to take over the leases.
    #[must_use]
    pub fn is_handing_over(&self) -> bool {
        self.is_stopping && (self.transferee().is_some() || self.awaits_checkpoints())
    }

    /// On the leader: the voter that takes over if it stops now.
    #[must_use]
    pub fn transferee(&self) -> Option<u64> {
        self.choose_transferee(Reason::Stopping)
    }

    /// The voter with the least handicap, and among equals the best for this reason.
    fn choose_transferee(&self, reason: Reason) -> Option<u64> {
        if !self.is_leader() {
            return None;
        }
        let mut best = None;
        for (id, voter) in voters(&self.node).filter(|(id, _)| *id != self.options.id) {
            let mut handicap = self.handicap_of(id, voter);
            if known_bug!("unfit-successor") && reason <= Reason::LowSpace {
                handicap = None;
            }
            if may_lead(handicap, reason)
                && let Some(score) = self.score(reason, id, voter)
            {
                let side = (reason == Reason::BlackHole).then(|| self.side_preference(id));
                best = best.max(Some((side, Reverse(handicap), score, Reverse(id))));
            }
        }
        best.map(|(.., Reverse(id))| id)
    }

    /// How well a voter remedies the reason; `None` if it does not.
    fn score(&self, reason: Reason, id: u64, progress: &Progress) -> Option<u64> {
        let is_candidate = match reason {
            Reason::Priority => return self.placement.lasting_priority(id),
            Reason::Slow => {
                let delay = self.placement.slowness.faster.get(&id)?;
                return Some(u64::MAX - delay.as_micros() as u64);
            }
            Reason::Outvoted => {
                progress.recent_active && self.handicap_of(id, progress) != Some(Reason::Outvoted)
            }
            Reason::LowSpace => self.placement.nominees.contains(&id),
            Reason::BlackHole => self.can_win(id, progress),
            Reason::Stalled | Reason::Stopping => progress.recent_active,
        };
        is_candidate.then_some(progress.match_index)
    }

    /// The most urgent reason for which this member should not lead. Its heartbeat responses report
    /// that to the leader.
    pub(super) fn handicap(&self) -> Option<Reason> {
        let is_behind = self.committed.saturating_sub(self.applied) > UNAPPLIED_MAX;
        let is_slow = is_behind || self.backoffs.is_waiting(Reason::Slow);
        is_slow
            .then_some(Reason::Slow)
            .max((self.placement.low_space_ticks > 0).then_some(Reason::LowSpace))
            .max(self.abdication.is_some().then_some(Reason::BlackHole))
            .max(self.is_disk_stalled().then_some(Reason::Stalled))
            .max(self.is_outvoted().then_some(Reason::Outvoted))
            .max(self.is_stopping.then_some(Reason::Stopping))
    }

    /// The same for a follower, from its report and from what this leader has observed. One that is
    /// silent or lags would not take over in time, and counts as stalled.
    pub(super) fn handicap_of(&self, id: u64, progress: &Progress) -> Option<Reason> {
        let Some(hint) = self.links.hint(id) else { return Some(Reason::Stalled) };
        let reported = Reason::from_hint(hint);
        if self.abdication.is_some() {
            // The lost probes and the missing entries are this member's fault.
            return reported;
        }
        let lags = progress.match_index < self.placement.round_commit;
        reported
            .max(self.links.is_black_hole(id).then_some(Reason::BlackHole))
            .max(lags.then_some(Reason::Stalled))
    }

    fn explain(&self, reason: Reason, to: u64) -> Option<LogLine> {
        let cause = match reason {
            Reason::Priority => format!(
                "has leader priority {}, and {to:x} has {}",
                self.options.leader_priority,
                self.placement.lasting_priority(to)?
            ),
            Reason::Slow => format!(
                "is a slow leader: writes wait {} ms for its disk or its processor, and {} ms for {to:x}",
                self.placement.slowness.leader_delay.as_millis(),
                self.placement.slowness.faster.get(&to)?.as_millis()
            ),
            Reason::LowSpace => format!("is short of disk space, and {to:x} has more"),
            Reason::BlackHole => "cannot commit, because its large messages reach no quorum".into(),
            Reason::Stalled => format!(
                "has stored nothing for {} ticks while the others have committed: its disk has stalled",
                self.wal_writes.oldest_age_ticks()
            ),
            Reason::Outvoted => "may have corrupted data".into(),
            // The owner logs this, in etcd's words.
            Reason::Stopping => return None,
        };
        let mut text = format!("{:x} {cause}. Transferring leadership to {to:x}", self.options.id);
        if reason == Reason::BlackHole {
            text = format!("{text}. {MTU_ADVICE}");
        }
        let level = if reason == Reason::Priority { Level::Info } else { Level::Warning };
        Some(LogLine { level, text })
    }
}
