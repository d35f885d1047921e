//! Compares the outcome of a run with that of its control run, which has no self-healing. Lists
//! the possible regressions and their exemptions. No exemption applies to `safety.rs`.

use std::collections::BTreeSet;
use std::fmt;

use heal::Blocker;

use super::safety::SafetyEvidence;
use super::volume;
use super::writes::{WriteIds, stored_writes_of};
use crate::plan::{MS, SECOND};
use crate::world::{Node, World};

/// After the faults, members that heal get at least this long, so that a hash check takes place.
const SETTLE_MIN: u64 = 3 * SECOND;
/// A run in which some member does not serve ends after this long, unless self-healing is still at
/// work.
const SETTLE_IDLE: u64 = 5 * SECOND;
/// Without a quorum the members get longer, since they return one at a time, and a restored one may
/// wait for a request timeout before it votes.
const SETTLE_WITHOUT_QUORUM: u64 = 10 * SECOND;
const SETTLE_MAX: u64 = 60 * SECOND;
/// The timeout of a write that probes whether a member serves.
const PROBE_TIMEOUT: u64 = 1000 * MS;
/// The number of the first such write. Those of a schedule are lower.
const FIRST_PROBE: u64 = 50_000;

/// A way in which a run can end worse than another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Regression {
    /// No member acknowledges a write.
    Quorum,
    /// A write that both runs have acknowledged is not served.
    Write,
    /// Fewer members serve.
    Member,
}

impl fmt::Display for Regression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Quorum => "the quorum is lost",
            Self::Write => "an acknowledged write is lost",
            Self::Member => "a member stays out",
        })
    }
}

/// An exemption that allows a run to end worse than its control run. The list is exhaustive, and
/// the summary counts each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exemption {
    /// Members wait, and the control run serves only because it has lost acknowledged writes or
    /// serves a state that never existed. Waiting with the data intact is the better outcome.
    ControlServesWrongData,
    /// Members wait, and in the control run a wiped member votes under its old ID. That can lose
    /// any acknowledged write, and a wiped member cannot know that it will not.
    ControlVotesWithoutWal,
    /// A member stays out with acknowledged writes that the cluster lacks, or with a restored
    /// backup that no majority has confirmed. Only an operator may give those up.
    KeepsItsData,
    /// The operator has deleted the last copy, and so those of the whole quorum that had
    /// acknowledged the write. If the control run has one left, it was in flight to a member that
    /// had none.
    OperatorDeleted,
    /// A known limitation. The operator has rolled a majority back to older data, which it serves,
    /// while a member with newer data was waiting for its replacement. That member keeps the writes
    /// and raises an alarm. In the control run it may win the election.
    MajorityRolledBack,
    /// A known limitation. No hash has a majority, so the leader raises an alarm and sends no
    /// snapshot, which could spread corruption.
    Tie,
    /// A known limitation. A member has to return as a learner, and the operator's own learner
    /// takes the only learner slot.
    NoLearnerSlot,
    /// A known limitation. The volume was exchanged between a member's removal and its return, so
    /// it looks like one that the operator has removed.
    JournalLost,
    /// A removal or an addition was done in the run and in none of its control runs, or the
    /// reverse. They are different clusters.
    OtherMembers,
    /// A known limitation. From a stop until the replacement's promotion the cluster has one voter
    /// less, and another member was lost for good just then.
    LossInReplacement,
    /// A known limitation. The operator has put a member's old data in the place of its
    /// replacement's, by a mount, a rollback or a restore. That destroys a voter with its log,
    /// whereas the control run has never replaced the old one.
    ReplacementDestroyed,
    /// A known limitation. The quorum needs a member that stays out with a restored backup. In the
    /// control run, a snapshot overwrites that.
    QuorumWaits,
    /// The control run has the same regression with different random timing, for example with
    /// another election winner.
    Flaky,
    /// Most reruns do not have the regression, and no action of this run has violated an invariant.
    /// There are then too few control runs to show that they would never have it.
    Rare,
}

impl Exemption {
    /// Each exemption, its name in the summary, and how many of a thousand runs may need it.
    pub(super) const ALL: [(Self, &str, u64); 14] = [
        (
            Self::ControlServesWrongData,
            "exempt: waits where the control run serves wrong data",
            110,
        ),
        (
            Self::ControlVotesWithoutWal,
            "exempt: waits where the control run votes without its WAL",
            30,
        ),
        (Self::KeepsItsData, "exempt: stays out with data that only an operator may discard", 50),
        (Self::OperatorDeleted, "exempt: the operator has deleted the last copy", 60),
        (Self::MajorityRolledBack, "known limit: newer writes are kept, but not served", 25),
        (Self::Tie, "known limit: a member gets no snapshot during a tie of hashes", 3),
        (Self::NoLearnerSlot, "known limit: a member waits for a learner slot", 1),
        (Self::JournalLost, "known limit: a volume exchanged during its replacement", 2),
        (Self::OtherMembers, "exempt: a membership change took effect in one run only", 8),
        (Self::LossInReplacement, "known limit: a second loss during a replacement", 5),
        (Self::ReplacementDestroyed, "known limit: old data overwrites a replacement member", 4),
        (Self::QuorumWaits, "known limit: the quorum needs a member that keeps its data", 1),
        (Self::Flaky, "exempt: a rerun of the control has the same regression", 50),
        (Self::Rare, "exempt: most reruns do not have the regression", 1),
    ];

    pub(super) fn name(self) -> &'static str {
        let (_, name, _) = Self::ALL
            .into_iter()
            .find(|(exemption, ..)| *exemption == self)
            .expect("all are listed");
        name
    }
}

/// The outcome of a run.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    pub(super) evidence: SafetyEvidence,
    /// The nodes that acknowledge writes.
    serving: BTreeSet<usize>,
    acknowledged: WriteIds,
    /// The acknowledged writes that none of these nodes has. Without such nodes, those that no
    /// running one has.
    unserved_writes: WriteIds,
    /// The serving nodes with a mix of two histories or a wrong value.
    invalid_states: BTreeSet<usize>,
    /// The unserved writes that other nodes keep.
    writes_on_non_serving_nodes: WriteIds,
    /// The other nodes that hold unserved writes or a restored backup.
    data_holders: BTreeSet<usize>,
    /// The nodes whose volume was exchanged during their replacement.
    nodes_without_recovery_journal: BTreeSet<usize>,
    /// The nodes that wait for a learner slot.
    nodes_without_learner_slot: BTreeSet<usize>,
    /// The nodes that wait for the proof that the voters have all of their data.
    nodes_awaiting_proof: BTreeSet<usize>,
    is_tied: bool,
    applied_conf_changes: BTreeSet<usize>,
    has_reused_id_without_wal: bool,
    /// The nodes whose replacement has not ended, and during which another member was lost.
    loss_during_replacement: BTreeSet<usize>,
    /// The nodes to which the operator has given the data of an ID that self-healing has removed.
    nodes_with_old_data: BTreeSet<usize>,
}

impl Outcome {
    /// The ways in which this outcome is worse than another, with details.
    pub(super) fn regressions_from(&self, other: &Self) -> Vec<(Regression, String)> {
        let lost = self.unserved_only_here(other);
        let non_serving_nodes = &other.serving - &self.serving;
        let mut regressions = Vec::new();
        if !lost.is_empty() {
            regressions.push((Regression::Write, format!("{lost:?}")));
        }
        if self.serving.len() < other.serving.len() {
            let regression =
                if self.serving.is_empty() { Regression::Quorum } else { Regression::Member };
            regressions.push((regression, format!("sites {non_serving_nodes:?}")));
        }
        regressions
    }

    /// Whether the same membership changes were done in both runs.
    pub(super) fn has_same_members(&self, other: &Self) -> bool {
        self.applied_conf_changes == other.applied_conf_changes
    }

    /// The writes that both runs have acknowledged, and that only this one does not serve.
    fn unserved_only_here(&self, other: &Self) -> WriteIds {
        // A cluster without a quorum serves nothing, but has not lost what is on its disks.
        let lost_in_other = if other.serving.is_empty() {
            &other.evidence.destroyed_writes
        } else {
            &other.unserved_writes
        };
        &(&self.evidence.unserved_writes & &other.acknowledged) - lost_in_other
    }

    /// The exemption, if comparing the two runs shows that this regression is not really a worse
    /// outcome.
    pub(super) fn exemption(&self, regression: Regression, control: &Self) -> Option<Exemption> {
        let non_serving_nodes = &control.serving - &self.serving;
        let retained = &self.acknowledged - &self.evidence.destroyed_writes;
        match regression {
            Regression::Write => {
                let is_deleted = self
                    .unserved_only_here(control)
                    .is_subset(&self.evidence.loss_causes.deleted_writes);
                if is_deleted { Some(Exemption::OperatorDeleted) } else { None }
            }
            Regression::Quorum => first_applicable([
                (
                    !control.invalid_states.is_empty()
                        || !control.unserved_writes.is_disjoint(&retained),
                    Exemption::ControlServesWrongData,
                ),
                (control.has_reused_id_without_wal, Exemption::ControlVotesWithoutWal),
            ]),
            Regression::Member => first_applicable([
                (
                    non_serving_nodes.is_subset(&control.invalid_states),
                    Exemption::ControlServesWrongData,
                ),
                (non_serving_nodes.is_subset(&self.data_holders), Exemption::KeepsItsData),
            ]),
        }
    }

    /// The known limitation that explains such a regression. The run does end worse than its
    /// control run.
    pub(super) fn known_limitation(
        &self,
        regression: Regression,
        control: &Self,
    ) -> Option<Exemption> {
        let non_serving_nodes = &control.serving - &self.serving;
        let causes = &self.evidence.loss_causes;
        match regression {
            Regression::Write => {
                let lost = &self.unserved_only_here(control) - &causes.deleted_writes;
                let is_explained = lost.is_subset(&self.writes_on_non_serving_nodes)
                    && lost.is_subset(&causes.removed_copies);
                if is_explained { Some(Exemption::MajorityRolledBack) } else { None }
            }
            Regression::Quorum => first_applicable([
                (!self.loss_during_replacement.is_empty(), Exemption::LossInReplacement),
                (!self.nodes_with_old_data.is_empty(), Exemption::ReplacementDestroyed),
                (!non_serving_nodes.is_disjoint(&self.data_holders), Exemption::QuorumWaits),
            ]),
            Regression::Member => first_applicable([
                (self.is_tied, Exemption::Tie),
                (
                    non_serving_nodes.is_subset(&self.nodes_without_learner_slot),
                    Exemption::NoLearnerSlot,
                ),
                (
                    non_serving_nodes.is_subset(&self.nodes_without_recovery_journal),
                    Exemption::JournalLost,
                ),
                (
                    non_serving_nodes.is_subset(&self.loss_during_replacement),
                    Exemption::LossInReplacement,
                ),
                (
                    non_serving_nodes
                        .is_subset(&(&self.nodes_with_old_data & &self.nodes_awaiting_proof)),
                    Exemption::ReplacementDestroyed,
                ),
            ]),
        }
    }
}

fn first_applicable(exemptions: impl IntoIterator<Item = (bool, Exemption)>) -> Option<Exemption> {
    exemptions.into_iter().find_map(|(applies, exemption)| applies.then_some(exemption))
}

impl World {
    /// Runs the schedule, ends all faults, and lets the members settle.
    pub(super) fn follow_schedule(&mut self) -> Outcome {
        self.prepare_schedule();
        let end = self.plan.schedule.as_ref().map_or(0, |schedule| schedule.end);
        self.run_until(end);
        self.faults_enabled = false;
        self.reconnect();
        self.stop(self.nodes.len() - 1);
        let mut expected = BTreeSet::new();
        for node in 0..self.nodes.len() {
            self.repair_disk(node);
            if node < self.plan.members || !self.nodes[node].is_restart_disabled {
                expected.insert(node);
                self.start(node);
            }
        }
        let mut probe = FIRST_PROBE;
        loop {
            let serving = self.probe(&mut probe);
            let busy_until = self.nodes.iter().map(|node| node.healing.busy_until).max();
            let idle_since = busy_until.unwrap_or(0).max(end + self.operator.start_delay);
            let idle_since = idle_since.max(self.operator.busy_until);
            let wait = match serving.len() {
                0 => SETTLE_WITHOUT_QUORUM,
                _ if serving == expected && self.plan.heals() => SETTLE_MIN,
                _ if serving == expected => 0,
                _ => SETTLE_IDLE,
            };
            let is_over = self.now >= (idle_since + wait).min(end + SETTLE_MAX);
            if is_over || !self.observer.violations.is_empty() {
                return self.outcome(serving);
            }
        }
    }

    /// Writes through each node, and returns those that acknowledge it.
    fn probe(&mut self, next: &mut u64) -> BTreeSet<usize> {
        let first = *next;
        let nodes = self.serving();
        for node in &nodes {
            self.write(*node, *next);
            *next += 1;
        }
        self.run_until(self.now + PROBE_TIMEOUT);
        let sent = nodes.into_iter().zip(first..);
        let served = sent.filter(|(_, write)| self.operator.acks.is_acknowledged(*write));
        served.map(|(node, _)| node).collect()
    }

    fn outcome(&mut self, serving: BTreeSet<usize>) -> Outcome {
        let mut acknowledged = self.operator.acks.acknowledged();
        acknowledged.retain(|write| *write < FIRST_PROBE);
        let mut unserved = acknowledged.clone();
        let mut invalid_states = BTreeSet::new();
        for node in self.running() {
            let host = &self.nodes[node];
            let stored = host.process.as_deref().and_then(stored_writes_of);
            if serving.contains(&node) || serving.is_empty() {
                let stored_writes = stored
                    .as_ref()
                    .map(|stored| stored.iter().map(|record| record.write).collect());
                // Reading a corrupted page returns an error, which does not count as wrong data.
                let erased =
                    || &volume::committed(&host.disk) | &host.deployment.volume.lost_to_corruption;
                unserved = &unserved - &stored_writes.unwrap_or_else(erased);
            }
            let Some(stored) = stored else {
                // A corrupted page hides a changed value from this check, but not from clients.
                if serving.contains(&node) && !host.deployment.volume.corrupted_writes.is_empty() {
                    invalid_states.insert(node);
                }
                continue;
            };
            if !host.serves() {
                continue;
            }
            let is_wrong = self.operator.acks.mixes_histories(&stored)
                || stored.iter().any(|record| !record.is_intact);
            if is_wrong && serving.contains(&node) {
                invalid_states.insert(node);
            }
            self.check_served_state(node, &stored);
        }
        let holds_data = |node: &usize| {
            let host = &self.nodes[*node];
            // A compaction that the others have lost is a change of the data, too.
            let has_lost_compaction = host.compaction().is_some_and(|revision| {
                self.operator.loss_causes.compactions.contains(&revision)
                    && serving.iter().all(|peer| self.nodes[*peer].compaction() != Some(revision))
            });
            !serving.contains(node)
                && (host.deployment.volume.is_restored
                    || has_lost_compaction
                    || !volume::committed(&host.disk).is_disjoint(&unserved))
        };
        let data_holders: BTreeSet<usize> = (0..self.nodes.len()).filter(holds_data).collect();
        let retained =
            data_holders.iter().flat_map(|node| volume::committed(&self.nodes[*node].disk));
        let writes_on_non_serving_nodes = &retained.collect::<WriteIds>() & &unserved;
        let nodes_that = |condition: fn(&Node) -> bool| -> BTreeSet<usize> {
            (0..self.nodes.len()).filter(|node| condition(&self.nodes[*node])).collect()
        };
        let evidence = SafetyEvidence {
            loss_causes: self.operator.loss_causes.clone(),
            destroyed_writes: self.missing_from_all_disks(acknowledged.clone()),
            unserved_writes: if serving.is_empty() { WriteIds::new() } else { unserved.clone() },
            invalid_states: self.operator.invalid_states.clone(),
        };
        Outcome {
            nodes_with_old_data: nodes_that(|candidate| candidate.deployment.has_old_data),
            loss_during_replacement: nodes_that(|candidate| {
                candidate.deployment.had_loss_during_replacement
            }),
            nodes_without_recovery_journal: nodes_that(|candidate| {
                candidate.deployment.has_lost_recovery_journal
            }),
            nodes_without_learner_slot: nodes_that(|candidate| {
                matches!(candidate.blocker(), Some(Blocker::NoRoom(_)))
            }),
            nodes_awaiting_proof: nodes_that(|candidate| {
                candidate.blocker() == Some(Blocker::Unproven)
            }),
            is_tied: self.is_tied(),
            applied_conf_changes: self.operator.applied_conf_changes.clone(),
            has_reused_id_without_wal: self.operator.has_reused_id_without_wal,
            evidence,
            serving,
            acknowledged,
            unserved_writes: unserved,
            invalid_states,
            writes_on_non_serving_nodes,
            data_holders,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A control run that serves the writes 1 to 3 on three nodes, and a run that serves none of
    /// them on two.
    fn run_and_control() -> (Outcome, Outcome) {
        let all = WriteIds::from([1, 2, 3]);
        let control =
            Outcome { serving: [0, 1, 2].into(), acknowledged: all.clone(), ..Outcome::default() };
        let evidence = SafetyEvidence { unserved_writes: all.clone(), ..SafetyEvidence::default() };
        let acknowledged = all.clone();
        let unserved = all;
        (
            Outcome {
                evidence,
                serving: [0, 1].into(),
                acknowledged,
                unserved_writes: unserved,
                ..Outcome::default()
            },
            control,
        )
    }

    #[test]
    fn no_replacement_limitation_covers_lost_writes() {
        let (mut run, control) = run_and_control();
        run.nodes_with_old_data.insert(2);
        run.loss_during_replacement.insert(2);
        run.nodes_without_recovery_journal.insert(2);
        run.is_tied = true;
        assert_eq!(run.regressions_from(&control)[0].0, Regression::Write);
        assert_eq!(
            [
                run.exemption(Regression::Write, &control),
                run.known_limitation(Regression::Write, &control)
            ],
            [None; 2]
        );
    }

    #[test]
    fn writes_may_go_unserved_only_if_retained_and_a_member_was_rolled_back() {
        for (is_retained, is_removed) in [(false, true), (true, false), (true, true)] {
            let (mut run, control) = run_and_control();
            if is_retained {
                run.writes_on_non_serving_nodes.extend(&run.unserved_writes);
            }
            if is_removed {
                run.evidence.loss_causes.removed_copies.extend(&run.unserved_writes);
            }
            let expected = (is_retained && is_removed).then_some(Exemption::MajorityRolledBack);
            assert_eq!(run.known_limitation(Regression::Write, &control), expected);
        }
    }

    #[test]
    fn a_limitation_of_one_member_does_not_cover_another() {
        let (mut run, control) = run_and_control();
        for nodes in [
            &mut run.loss_during_replacement,
            &mut run.nodes_without_learner_slot,
            &mut run.nodes_without_recovery_journal,
        ] {
            nodes.insert(0);
        }
        assert_eq!(run.known_limitation(Regression::Member, &control), None);
        run.loss_during_replacement.insert(2);
        assert_eq!(
            run.known_limitation(Regression::Member, &control),
            Some(Exemption::LossInReplacement)
        );
    }
}
