//! Compares the outcome of a run with that of its control run, which has no self-healing. Lists
//! the possible regressions and their exemptions. No exemption applies to `rule.rs`.

use std::collections::BTreeSet;
use std::fmt;

use replica::heal::Obstacle;

use super::rule::Evidence;
use super::volume;
use super::writes::{Writes, rows};
use crate::plan::{MS, SECOND};
use crate::world::{Node, World};

/// After the faults, members that heal get at least this long, so that a hash check takes place.
const SETTLE_MIN: u64 = 3 * SECOND;
/// A run in which some member does not serve ends after this long, unless self-healing is still at
/// work.
const SETTLE_IDLE: u64 = 5 * SECOND;
/// Without a quorum the members get longer, since they return one at a time.
const SETTLE_WITHOUT_QUORUM: u64 = 10 * SECOND;
const SETTLE_MAX: u64 = 60 * SECOND;
/// The timeout of a write that probes whether a member serves.
const PROBE_TIME: u64 = 1000 * MS;
/// The number of the first such write. Those of a schedule are lower.
const FIRST_PROBE: u64 = 50_000;

/// A way in which a run can end worse than another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Harm {
    /// No member acknowledges a write.
    Quorum,
    /// A write that both runs have acknowledged is not served.
    Write,
    /// Fewer members serve.
    Member,
}

impl fmt::Display for Harm {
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
pub(super) enum Excuse {
    /// Members wait, and the control run serves only because it has lost acknowledged writes or
    /// serves a state that never existed. Waiting with the data intact is the better outcome.
    TwinServesWrongData,
    /// Members wait, and in the control run a wiped member votes under its old ID. That can lose
    /// any acknowledged write, and a wiped member cannot know that it will not.
    TwinVotesWithoutLog,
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
    MajorityWentBack,
    /// A known limitation. No hash has a majority, so the leader raises an alarm and sends no
    /// snapshot, which could spread corruption.
    Tie,
    /// A known limitation. A member has to return as a learner, and the operator's own learner
    /// takes the only learner slot.
    NoRoom,
    /// A known limitation. The volume was exchanged between a member's removal and its return, so
    /// it looks like one that the operator has removed.
    JournalLost,
    /// A removal or an addition was done in the run and in none of its control runs, or the
    /// reverse. They are different clusters.
    OtherMembers,
    /// A known limitation. From a stop until the successor's promotion the cluster has one voter
    /// less, and another member was lost for good just then.
    LossInReplacement,
    /// A known limitation. The operator has put a member's old data in the place of its
    /// successor's, by a mount, a rollback or a restore. That destroys a voter with its log,
    /// whereas the control run has never replaced the old one.
    SuccessorDestroyed,
    /// A known limitation. The quorum needs a member that stays out with a restored backup. In the
    /// control run, a snapshot overwrites that.
    QuorumWaits,
    /// The control run has the same regression with different random timing, for example with
    /// another election winner.
    Luck,
    /// Most reruns do not have the regression, and no action of this run has violated an invariant.
    /// There are then too few control runs to show that they would never have it.
    Rare,
}

impl Excuse {
    /// Each exemption, its name in the summary, and how many of a thousand runs may need it.
    pub(super) const ALL: [(Self, &str, u64); 14] = [
        (Self::TwinServesWrongData, "excused: waits where the twin serves wrong data", 110),
        (Self::TwinVotesWithoutLog, "excused: waits where the twin votes without its log", 30),
        (Self::KeepsItsData, "excused: stays out with data that only an operator gives up", 50),
        (Self::OperatorDeleted, "excused: the operator has deleted the last copy", 60),
        (Self::MajorityWentBack, "known limit: newer writes are kept, but not served", 25),
        (Self::Tie, "known limit: a member gets no snapshot during a tie of hashes", 3),
        (Self::NoRoom, "known limit: a member waits for the place of a learner", 1),
        (Self::JournalLost, "known limit: a volume exchanged during its replacement", 2),
        (Self::OtherMembers, "excused: a change of members was done in one run only", 8),
        (Self::LossInReplacement, "known limit: a second loss during a replacement", 5),
        (Self::SuccessorDestroyed, "known limit: old data put in the place of a successor", 4),
        (Self::QuorumWaits, "known limit: the quorum needs a member that keeps its data", 1),
        (Self::Luck, "excused: the twin suffers the same with other luck", 50),
        (Self::Rare, "excused: most runs with other luck do not suffer it", 1),
    ];

    pub(super) fn name(self) -> &'static str {
        Self::ALL.iter().find(|(excuse, ..)| *excuse == self).expect("all are listed").1
    }
}

/// The outcome of a run.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    pub(super) evidence: Evidence,
    /// The nodes that acknowledge writes.
    serving: BTreeSet<usize>,
    acknowledged: Writes,
    /// The acknowledged writes that none of these nodes has. Without such nodes, those that no
    /// running one has.
    unserved: Writes,
    /// The serving nodes with a mix of two histories or a wrong value.
    unreal: BTreeSet<usize>,
    /// The unserved writes that other nodes keep.
    kept_out: Writes,
    /// The other nodes that hold unserved writes or a restored backup.
    keepers: BTreeSet<usize>,
    /// The nodes whose volume was exchanged during their replacement.
    without_journal: BTreeSet<usize>,
    /// The nodes that wait for a learner slot.
    without_learner_slot: BTreeSet<usize>,
    /// The nodes that wait for the proof that the voters have all of their data.
    without_proof: BTreeSet<usize>,
    is_tied: bool,
    changes: BTreeSet<usize>,
    has_forgetful_member: bool,
    /// The nodes whose replacement has not ended, and during which another member was lost.
    hit_in_replacement: BTreeSet<usize>,
    /// The nodes to which the operator has given the data of an ID that self-healing has removed.
    with_old_data: BTreeSet<usize>,
}

impl Outcome {
    /// The ways in which this outcome is worse than another, with details.
    pub(super) fn harms_beyond(&self, other: &Self) -> Vec<(Harm, String)> {
        let lost = self.unserved_beyond(other);
        let absent = &other.serving - &self.serving;
        let mut harms =
            Vec::from_iter((!lost.is_empty()).then(|| (Harm::Write, format!("{lost:?}"))));
        if self.serving.len() < other.serving.len() {
            let harm = if self.serving.is_empty() { Harm::Quorum } else { Harm::Member };
            harms.push((harm, format!("sites {absent:?}")));
        }
        harms
    }

    /// Whether the same membership changes were done in both runs.
    pub(super) fn has_same_members(&self, other: &Self) -> bool {
        self.changes == other.changes
    }

    /// The writes that both runs have acknowledged, and that only this one does not serve.
    fn unserved_beyond(&self, other: &Self) -> Writes {
        // A cluster without a quorum serves nothing, but has not lost what is on its disks.
        let there =
            if other.serving.is_empty() { &other.evidence.destroyed } else { &other.unserved };
        &(&self.evidence.unserved & &other.acknowledged) - there
    }

    /// The exemption, if comparing the two runs shows that this regression is not really a worse
    /// outcome.
    pub(super) fn excuse(&self, harm: Harm, twin: &Self) -> Option<Excuse> {
        let absent = &twin.serving - &self.serving;
        let kept = &self.acknowledged - &self.evidence.destroyed;
        match harm {
            Harm::Write => {
                let is_deleted =
                    self.unserved_beyond(twin).is_subset(&self.evidence.causes.deleted);
                is_deleted.then_some(Excuse::OperatorDeleted)
            }
            Harm::Quorum => first_that_applies([
                (
                    !twin.unreal.is_empty() || !twin.unserved.is_disjoint(&kept),
                    Excuse::TwinServesWrongData,
                ),
                (twin.has_forgetful_member, Excuse::TwinVotesWithoutLog),
            ]),
            Harm::Member => first_that_applies([
                (absent.is_subset(&twin.unreal), Excuse::TwinServesWrongData),
                (absent.is_subset(&self.keepers), Excuse::KeepsItsData),
            ]),
        }
    }

    /// The known limitation that explains such a regression. The run does end worse than its
    /// control run.
    pub(super) fn known_limit(&self, harm: Harm, twin: &Self) -> Option<Excuse> {
        let absent = &twin.serving - &self.serving;
        let causes = &self.evidence.causes;
        match harm {
            Harm::Write => {
                let lost = &self.unserved_beyond(twin) - &causes.deleted;
                let is_explained = lost.is_subset(&self.kept_out) && lost.is_subset(&causes.taken);
                is_explained.then_some(Excuse::MajorityWentBack)
            }
            Harm::Quorum => first_that_applies([
                (!self.hit_in_replacement.is_empty(), Excuse::LossInReplacement),
                (!self.with_old_data.is_empty(), Excuse::SuccessorDestroyed),
                (!absent.is_disjoint(&self.keepers), Excuse::QuorumWaits),
            ]),
            Harm::Member => first_that_applies([
                (self.is_tied, Excuse::Tie),
                (absent.is_subset(&self.without_learner_slot), Excuse::NoRoom),
                (absent.is_subset(&self.without_journal), Excuse::JournalLost),
                (absent.is_subset(&self.hit_in_replacement), Excuse::LossInReplacement),
                (
                    absent.is_subset(&(&self.with_old_data & &self.without_proof)),
                    Excuse::SuccessorDestroyed,
                ),
            ]),
        }
    }
}

fn first_that_applies(excuses: impl IntoIterator<Item = (bool, Excuse)>) -> Option<Excuse> {
    excuses.into_iter().find_map(|(applies, excuse)| applies.then_some(excuse))
}

impl World {
    /// Runs the schedule, ends all faults, and lets the members settle.
    pub(super) fn follow_schedule(&mut self) -> Outcome {
        self.prepare_schedule();
        let end = self.plan.schedule.as_ref().map_or(0, |schedule| schedule.end);
        self.run_until(end);
        self.is_hostile = false;
        self.reconnect();
        self.stop(self.nodes.len() - 1);
        let mut expected = BTreeSet::new();
        for node in 0..self.nodes.len() {
            self.repair_disk(node);
            if node < self.plan.members || !self.nodes[node].is_gone {
                expected.insert(node);
                self.start(node);
            }
        }
        let mut probe = FIRST_PROBE;
        loop {
            let serving = self.probe(&mut probe);
            let busy_until = self.nodes.iter().map(|node| node.healer.busy_until).max();
            let idle_since = busy_until.unwrap_or(0).max(end + self.operator.start_delay);
            let idle_since = idle_since.max(self.operator.busy_until);
            let wait = match serving.len() {
                0 if self.nodes.iter().any(Node::is_applying) => SETTLE_WITHOUT_QUORUM,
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
        self.run_until(self.now + PROBE_TIME);
        let asked = nodes.into_iter().zip(first..);
        let served = asked.filter(|(_, write)| self.operator.receipts.is_acknowledged(*write));
        served.map(|(node, _)| node).collect()
    }

    fn outcome(&mut self, serving: BTreeSet<usize>) -> Outcome {
        let mut acknowledged = self.operator.receipts.acknowledged();
        acknowledged.retain(|write| *write < FIRST_PROBE);
        let mut unserved = acknowledged.clone();
        let mut unreal = BTreeSet::new();
        for node in self.running() {
            let place = &self.nodes[node];
            let rows = place.process.as_deref().and_then(rows);
            if serving.contains(&node) || serving.is_empty() {
                let held = rows.as_ref().map(|rows| rows.iter().map(|row| row.write).collect());
                // Reading a corrupted page returns an error, which does not count as wrong data.
                let erased = || &volume::committed(&place.disk) | &place.machine.facts.erased;
                unserved = &unserved - &held.unwrap_or_else(erased);
            }
            let Some(rows) = rows else { continue };
            if !place.serves() {
                continue;
            }
            let is_wrong =
                self.operator.receipts.is_mixed(&rows) || rows.iter().any(|it| !it.is_intact);
            if is_wrong && serving.contains(&node) {
                unreal.insert(node);
            }
            self.check_served_state(node, &rows);
        }
        let keeps = |node: &usize| {
            let place = &self.nodes[*node];
            // A compaction that the others have lost is a change of the data, too.
            let has_lost_compaction = place.compaction().is_some_and(|revision| {
                self.operator.causes.compactions.contains(&revision)
                    && serving.iter().all(|it| self.nodes[*it].compaction() != Some(revision))
            });
            !serving.contains(node)
                && (place.machine.facts.is_restored
                    || has_lost_compaction
                    || !volume::committed(&place.disk).is_disjoint(&unserved))
        };
        let keepers: BTreeSet<usize> = (0..self.nodes.len()).filter(keeps).collect();
        let kept = keepers.iter().flat_map(|node| volume::committed(&self.nodes[*node].disk));
        let kept_out = &kept.collect::<Writes>() & &unserved;
        let nodes_that = |condition: fn(&Node) -> bool| -> BTreeSet<usize> {
            (0..self.nodes.len()).filter(|node| condition(&self.nodes[*node])).collect()
        };
        let evidence = Evidence {
            causes: self.operator.causes.clone(),
            destroyed: self.on_no_disk(acknowledged.clone()),
            unserved: if serving.is_empty() { Writes::new() } else { unserved.clone() },
            unreal: self.operator.unreal.clone(),
        };
        Outcome {
            with_old_data: nodes_that(|it| it.machine.has_old_data),
            hit_in_replacement: nodes_that(|it| it.machine.is_hit_in_replacement),
            without_journal: nodes_that(|it| it.machine.has_lost_journal),
            without_learner_slot: nodes_that(|it| {
                matches!(it.obstacle(), Some(Obstacle::NoRoom(_)))
            }),
            without_proof: nodes_that(|it| it.obstacle() == Some(Obstacle::Unproven)),
            is_tied: self.is_tied(),
            changes: self.operator.changes.clone(),
            has_forgetful_member: self.operator.has_forgetful_member,
            evidence,
            serving,
            acknowledged,
            unserved,
            unreal,
            kept_out,
            keepers,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A control run that serves the writes 1 to 3 on three nodes, and a run that serves none of
    /// them on two.
    fn forgetful() -> (Outcome, Outcome) {
        let all = Writes::from([1, 2, 3]);
        let twin =
            Outcome { serving: [0, 1, 2].into(), acknowledged: all.clone(), ..Outcome::default() };
        let evidence = Evidence { unserved: all.clone(), ..Evidence::default() };
        let acknowledged = all.clone();
        let unserved = all;
        (
            Outcome {
                evidence,
                serving: [0, 1].into(),
                acknowledged,
                unserved,
                ..Outcome::default()
            },
            twin,
        )
    }

    #[test]
    fn no_limit_of_a_replacement_explains_lost_writes() {
        let (mut run, twin) = forgetful();
        run.with_old_data.insert(2);
        run.hit_in_replacement.insert(2);
        run.without_journal.insert(2);
        run.is_tied = true;
        assert_eq!(run.harms_beyond(&twin)[0].0, Harm::Write);
        assert_eq!(
            [run.excuse(Harm::Write, &twin), run.known_limit(Harm::Write, &twin)],
            [None; 2]
        );
    }

    #[test]
    fn writes_may_go_unserved_only_if_they_are_kept_and_a_member_was_put_back() {
        for (is_kept, is_taken) in [(false, true), (true, false), (true, true)] {
            let (mut run, twin) = forgetful();
            if is_kept {
                run.kept_out.extend(&run.unserved);
            }
            if is_taken {
                run.evidence.causes.taken.extend(&run.unserved);
            }
            let expected = (is_kept && is_taken).then_some(Excuse::MajorityWentBack);
            assert_eq!(run.known_limit(Harm::Write, &twin), expected);
        }
    }

    #[test]
    fn the_limit_of_one_member_does_not_explain_the_absence_of_another() {
        let (mut run, twin) = forgetful();
        for nodes in
            [&mut run.hit_in_replacement, &mut run.without_learner_slot, &mut run.without_journal]
        {
            nodes.insert(0);
        }
        assert_eq!(run.known_limit(Harm::Member, &twin), None);
        run.hit_in_replacement.insert(2);
        assert_eq!(run.known_limit(Harm::Member, &twin), Some(Excuse::LossInReplacement));
    }
}
