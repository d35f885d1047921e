//! The verdicts of a member with self-healing, which also weigh its pages and the members'
//! histories.

use cluster::Member;
use datadir::DataDir;
use platform::Disk;

use super::round::Round;
use super::{Healing, SelfHeal, View};
use crate::{Audit, Evidence, Relation, Verdict};

#[derive(Debug, Default)]
pub(super) struct Health {
    options: SelfHeal,
    last_verdict: Option<Verdict>,
    /// Whether an audit has found a fault since the data was last confirmed.
    is_unresolved: bool,
    /// Whether one has found the data correct against a majority since then.
    was_correct_minority: bool,
    /// Whether corruption was detected by the last audit, or since.
    is_corrupted: bool,
    /// Whether a message from another history was ever rejected.
    has_rejected: bool,
    /// The IDs in the CORRUPT alarms at the last look.
    alarms: Vec<u64>,
}

impl Health {
    pub(super) fn new(options: SelfHeal) -> Self {
        Self { options, ..Self::default() }
    }

    pub(super) fn is_dry_run(&self) -> bool {
        self.options.is_dry_run
    }

    /// Whether the last audit has found no fault.
    pub(super) fn is_sound(&self) -> bool {
        self.last_verdict < Some(Verdict::Outvoted)
    }

    /// Whether it has found no difference either.
    pub(super) fn is_trusted(&self) -> bool {
        self.last_verdict < Some(Verdict::Disputed)
    }

    pub(super) fn awaits_first_audit(&self) -> bool {
        self.options.checks_before_serving && !(self.last_verdict.is_some() && self.is_trusted())
    }

    /// Whether a repair or a start waits for a verdict.
    pub(super) fn is_urgent(&self, healing: Healing) -> bool {
        let is_awaited = healing.is_provisional || healing.awaits_promotion;
        self.is_unresolved
            || self.is_corrupted
            || !self.alarms.is_empty()
            || (is_awaited && self.last_verdict != Some(Verdict::Confirmed))
            || self.awaits_first_audit()
    }

    /// A new member replays old entries until it has applied its own name, so it is audited earlier
    /// only for a reason.
    pub(super) fn may_begin(&self, view: View<'_>) -> bool {
        let local = view.cluster.member(view.cluster.local_id());
        local.is_some_and(Member::is_published) || self.is_corrupted || self.has_rejected
    }

    pub(super) fn record_rejection(&mut self) {
        self.has_rejected = true;
    }

    /// Returns whether a read has met corruption, or the alarms have changed, since the last call.
    pub(super) fn has_news<D: Disk>(&mut self, view: View<'_>, files: &DataDir<D>) -> bool {
        let is_corrupted =
            view.reader.has_met_corruption() || other_corruption(view, files).is_some();
        let has_news = (is_corrupted && !self.is_corrupted) || view.alarms != self.alarms;
        if has_news {
            self.is_corrupted = is_corrupted;
            self.alarms = view.alarms.to_vec();
        }
        has_news
    }

    /// Returns the result of a round, unless that has only compared a compaction to no effect.
    pub(super) fn judge<D: Disk>(
        &mut self,
        round: &mut Round,
        view: View<'_>,
        files: &DataDir<D>,
    ) -> Option<Audit> {
        let revision =
            round.evidence.hash().map_or(view.reader.current_revision(), |it| it.revision);
        let is_repeated = !self.is_sound();
        let mut audit = Audit {
            revision,
            verdict: Verdict::Confirmed,
            is_repeated,
            is_correct_minority: false,
            evidence: None,
        };
        if round.is_thorough {
            let evidence = &mut round.evidence;
            let damage =
                evidence.damage.take().or(other_corruption(view, files).map(str::to_owned));
            self.is_corrupted = damage.is_some();
            evidence.damage = damage.or(round.flaw.map(|flaw| flaw.to_string()));
            evidence.healing = view.healing;
            (audit.verdict, audit.is_correct_minority) = self.weigh(evidence, view);
            self.is_unresolved |= evidence.is_isolated();
            audit.evidence = Some(evidence.clone());
        } else if !self.is_confirmed_by_compaction(round, view) {
            return None;
        }
        self.last_verdict = Some(audit.verdict);
        self.is_unresolved |= audit.verdict > Verdict::Confirmed;
        self.was_correct_minority |= audit.is_correct_minority;
        if audit.verdict == Verdict::Confirmed {
            self.is_unresolved = false;
            self.was_correct_minority = false;
        }
        Some(audit)
    }

    /// The hash of a compaction confirms the data if the majority needs members of etcd, which hash
    /// no large database.
    fn is_confirmed_by_compaction(&self, round: &Round, view: View<'_>) -> bool {
        view.releases.keys().any(|id| view.is_etcd(*id))
            && self.last_verdict == Some(Verdict::Unknown)
            && round.comparison().is_some()
            && round.verdict(view) == Verdict::Confirmed
            && !self.is_unresolved
            && !view.healing.is_provisional
    }

    /// Returns the verdict, and whether the member is a correct minority.
    fn weigh(&self, evidence: &Evidence, view: View<'_>) -> (Verdict, bool) {
        let cluster = view.cluster;
        let is_provisional = view.healing.is_provisional;
        let verdict = match evidence.verdict(cluster) {
            // An unverified copy from the leader has no changes that the others could lack.
            verdict if is_provisional || verdict == Verdict::Confirmed => verdict,
            _ if evidence.has_majority(Relation::Differs, cluster) => Verdict::Diverged,
            Verdict::Outvoted if !evidence.has_majority(Relation::Contains, cluster) => {
                Verdict::Diverged
            }
            verdict => verdict,
        };
        if verdict != Verdict::Outvoted {
            return (verdict, verdict == Verdict::Diverged && self.was_correct_minority);
        }
        // A replacement knows that its data is correct if it has built it from the Raft log. Others
        // know it if a confirmed hash has changed only on the other side.
        let is_correct = (is_provisional && evidence.own.history.is_from_start())
            || evidence.has_majority_changed(cluster);
        if is_correct && !self.is_sound() {
            return (Verdict::Diverged, true);
        }
        if !is_provisional && evidence.lacks_proof(&evidence.local_state(), cluster) {
            return (Verdict::Diverged, self.was_correct_minority);
        }
        (Verdict::Outvoted, false)
    }
}

/// Corruption that a check of the pages does not find.
fn other_corruption<D: Disk>(view: View<'_>, files: &DataDir<D>) -> Option<&'static str> {
    if view.reader.has_met_corrupted_record() {
        return Some("a read has met a damaged row");
    }
    let is_gone = files.disk.exists(&files.database_path()).is_ok_and(|exists| !exists);
    is_gone.then_some("its file was deleted")
}
