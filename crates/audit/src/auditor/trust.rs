//! Changes a member's standing by the verdicts of its audits, and keeps track of the peers that
//! differ.
//!
//! A difference counts only once the next comparison has repeated it, because a hash of etcd can be
//! wrong during a compaction.

use std::collections::{BTreeMap, BTreeSet};

use cluster::Cluster;
use datadir::Standing;
use datadir::findings::{Confirmation, Findings};
use datadir::flaw::FlawSearch;
use mvcc::{KvHash, Reader};

use super::View;
use super::round::Round;
use crate::{Comparison, Purpose, Verdict};

/// After this many comparisons without a result, the data no longer counts as unverified.
const INCONCLUSIVE_MAX: u32 = 3;
/// How many times a tie is compared again while a slow voter may still decide it.
const TIE_REPEATS_MAX: u32 = 5;

/// What an audit has changed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Recorded {
    /// The verdict as far as it counts for the standing.
    pub(super) verdict: Verdict,
    /// Whether that is against the member, and not repeated yet.
    pub(super) is_new: bool,
    /// Whether a member differs that has not before.
    pub(super) has_new_suspect: bool,
}

#[derive(Debug, Default)]
pub(super) struct Trust {
    standing: Standing,
    /// The last verdict against the member, until a majority confirms its data.
    suspicion: Option<Verdict>,
    /// How many times that verdict has been repeated.
    repeats: u32,
    /// The voters on the other side of a tie. Each stays one until it agrees, is outvoted or is
    /// removed, so that its absence decides nothing.
    opponents: BTreeSet<u64>,
    /// Whether one of them has responded in the last comparison.
    is_opposed: bool,
    confirmation: Option<Confirmation>,
    /// The number of consecutive comparisons without a result.
    inconclusive: u32,
    /// The number of consecutive comparisons in which a peer has differed.
    differences: u32,
    /// A compaction's hash confirms the data only if it covers this revision.
    doubted_revision: i64,
    /// Whether the present data was outvoted in this run. The member then stops comparing: new
    /// values could hide a wrong one from the hash while clients can still read it.
    is_final: bool,
    /// [`Reader::changed_records`] at the last look.
    changed_records: u64,
    /// Whether that has grown since a majority last confirmed the data.
    has_changed_record: bool,
    /// The members whose last vote has differed.
    suspects: BTreeSet<u64>,
    /// Those whose vote before that has, too.
    dissenters: BTreeSet<u64>,
}

impl Trust {
    pub(super) fn new(Findings { standing, opponents, confirmation }: Findings) -> Self {
        let is_opposed = standing.is_tied();
        let doubted_revision = i64::MAX;
        Self { standing, opponents, is_opposed, confirmation, doubted_revision, ..Self::default() }
    }

    /// What the member must know after a restart.
    pub(super) fn findings(&self) -> Findings {
        let is_kept = self.standing.is_stopped() || self.standing.is_copy();
        Findings {
            standing: if is_kept { self.standing } else { Standing::Unverified },
            opponents: self.opponents.iter().copied().filter(|_| self.standing.is_tied()).collect(),
            confirmation: self.confirmation,
        }
    }

    pub(super) fn standing(&self) -> Standing {
        self.standing
    }

    pub(super) fn opponents(&self) -> &BTreeSet<u64> {
        &self.opponents
    }

    pub(super) fn dissenters(&self) -> &BTreeSet<u64> {
        &self.dissenters
    }

    pub(super) fn confirmed_hash(&self) -> Option<KvHash> {
        self.confirmation.map(|confirmation| confirmation.hash)
    }

    pub(super) fn is_final(&self) -> bool {
        self.is_final
    }

    /// Whether the member is in a tie whose other side is away.
    pub(super) fn is_unopposed(&self) -> bool {
        self.standing.is_tied() && !self.is_opposed
    }

    /// Whether the member knows of no difference, so that it must learn of one from its peers.
    pub(super) fn is_unsuspecting(&self) -> bool {
        !self.standing.is_contradicted() && self.suspicion.is_none()
    }

    pub(super) fn is_in_doubt(&self) -> bool {
        !self.is_unsuspecting() || self.has_changed_record
    }

    pub(super) fn lacks_votes(&self) -> bool {
        self.inconclusive > 0
    }

    pub(super) fn awaits_result(&self) -> bool {
        self.standing.is_unverified() && self.inconclusive < INCONCLUSIVE_MAX
    }

    /// Whether a peer has found a difference for which this member may be to blame. A learner is
    /// outvoted even by a single voter, so that counts too, until the difference is known here.
    pub(super) fn is_objected_to(
        &self,
        peers: &BTreeMap<u64, Standing>,
        cluster: &Cluster,
    ) -> bool {
        cluster.members().any(|member| match peers.get(&member.id) {
            Some(standing) if member.is_learner => {
                standing.is_contradicted() && !self.dissenters.contains(&member.id)
            }
            standing => standing.is_some_and(|standing| standing.is_objecting()),
        })
    }

    /// Returns whether the scrub has found a record that differs from its digest since the last
    /// call.
    pub(super) fn notices_changed_record(&mut self, reader: &Reader) -> bool {
        let count = reader.changed_records();
        let has_grown = std::mem::replace(&mut self.changed_records, count) < count;
        if has_grown {
            self.has_changed_record = true;
            self.doubted_revision = i64::MAX;
        }
        has_grown
    }

    pub(super) fn record_snapshot(&mut self) {
        self.change(self.standing.after_snapshot());
        *self = Self::new(self.findings().after_snapshot());
    }

    /// Records that a comparison begins while the store has this revision.
    pub(super) fn record_plan(&mut self, revision: i64) {
        self.doubted_revision = self.doubted_revision.min(revision);
    }

    /// The search of the member's own files, if a peer differs and no other voter decides. A peer
    /// that has stopped does not count, but this member may be wrong as well, and so may the only
    /// voter, which confirms itself.
    pub(super) fn flaw_search(
        &self,
        comparison: &Comparison,
        cluster: &Cluster,
    ) -> Option<FlawSearch> {
        let verdict = comparison.verdict(cluster);
        let is_undecided = verdict == Verdict::Unknown
            || (verdict == Verdict::Confirmed && cluster.voters().count() == 1);
        let is_open = verdict == Verdict::Disputed
            || (is_undecided && comparison.differing_peers().next().is_some());
        // The WAL may have lacked a committed entry, so it is read again, ever more rarely.
        let is_new_tie = verdict == Verdict::Disputed && self.suspicion != Some(verdict);
        is_open.then_some(FlawSearch {
            confirmation: self.confirmation,
            revision: comparison.local.hash.revision,
            reads_wal: is_new_tie || self.differences.saturating_add(1).is_power_of_two(),
        })
    }

    /// Takes the verdict of an audit. `heals` says whether the member has self-healing.
    pub(super) fn record(
        &mut self,
        round: &Round,
        mut verdict: Verdict,
        is_urgent: bool,
        heals: bool,
        view: View<'_>,
    ) -> Recorded {
        let cluster = view.cluster;
        let comparison = round.comparison();
        let mut has_new_suspect = false;
        if let Some(comparison) = comparison {
            verdict = self.weigh(round.purpose, verdict, comparison, is_urgent, cluster);
            has_new_suspect = self.record_suspects(comparison, cluster);
        }
        self.suspects.retain(|id| cluster.member(*id).is_some());
        self.dissenters.retain(|id| cluster.member(*id).is_some());
        self.opponents.retain(|id| cluster.voters().any(|voter| voter.id == *id));
        if round.purpose == Purpose::Newest {
            let has_responded = |id| comparison.is_some_and(|it| it.responses.contains_key(id));
            self.is_opposed = self.opponents.iter().any(has_responded);
            if verdict == Verdict::Confirmed
                && let Some((comparison, index)) = comparison.zip(round.planned_at)
                && comparison.has_lasting_majority(cluster)
                && self.confirmed_hash() != Some(comparison.local.hash)
            {
                self.confirmation = Some(Confirmation { hash: comparison.local.hash, index });
            }
        }
        let mut is_new = false;
        match verdict {
            Verdict::Confirmed => self.clear(),
            Verdict::Unknown if round.purpose == Purpose::Newest => {
                let is_current =
                    comparison.map_or(round.planned_at.is_some(), Comparison::is_current);
                // A promotion waits for a learner, and a repair may wait for a member with
                // self-healing. Nothing waits for another copy, which so stays one.
                self.record_inconclusive(is_current && (heals || cluster.is_local_learner()));
            }
            Verdict::Unknown => {}
            _ => is_new = self.record_difference(verdict, round, cluster),
        }
        Recorded { verdict, is_new, has_new_suspect }
    }

    /// Updates the opponents. Returns the verdict as far as it may change the standing.
    fn weigh(
        &mut self,
        purpose: Purpose,
        verdict: Verdict,
        comparison: &Comparison,
        is_urgent: bool,
        cluster: &Cluster,
    ) -> Verdict {
        let revision = comparison.local.hash.revision;
        if verdict >= Verdict::Disputed {
            self.doubted_revision = self.doubted_revision.max(revision);
        } else if purpose == Purpose::Compaction && (revision < self.doubted_revision || is_urgent)
        {
            // The hash may not cover what is in doubt.
            return Verdict::Unknown;
        }
        self.opponents.retain(|id| !comparison.clears(*id, cluster));
        if verdict != Verdict::Disputed {
            return verdict;
        }
        // Members that cannot both catch up may not be in the same Raft group.
        let mut opponents = comparison.opponents(cluster);
        opponents.retain(|id| {
            let peer = &comparison.responses[id];
            comparison.is_current() && (peer.is_current || peer.standing.is_tied())
        });
        if opponents.is_empty() {
            return Verdict::Unknown;
        }
        self.opponents.extend(opponents);
        self.is_opposed = true;
        verdict
    }

    /// Returns whether a member differs that did not in its last vote.
    fn record_suspects(&mut self, comparison: &Comparison, cluster: &Cluster) -> bool {
        let differing = comparison.dissenters(cluster);
        self.differences =
            if differing.is_empty() { 0 } else { self.differences.saturating_add(1) };
        let is_kept = |id: &u64| !comparison.has_voted(*id, cluster) || differing.contains(id);
        self.suspects.retain(is_kept);
        self.dissenters.retain(is_kept);
        self.dissenters.extend(differing.intersection(&self.suspects));
        self.suspects.extend(&differing);
        !differing.is_subset(&self.dissenters)
    }

    fn clear(&mut self) {
        self.change(Standing::Sound);
        self.suspicion = None;
        self.opponents.clear();
        self.inconclusive = 0;
        self.is_final = false;
        self.has_changed_record = false;
    }

    /// Doubt alone does not keep a member from being promoted or from sending snapshots for long.
    fn record_inconclusive(&mut self, may_trust_copy: bool) {
        self.inconclusive = self.inconclusive.saturating_add(1);
        let is_exhausted = self.inconclusive >= INCONCLUSIVE_MAX;
        let was_tied = self.standing.is_tied() || self.suspicion == Some(Verdict::Disputed);
        match self.standing {
            Standing::Outvoted => {}
            _ if was_tied && self.opponents.is_empty() => self.clear(),
            Standing::Doubted if is_exhausted => self.change(Standing::Unverified),
            _ if self.suspicion.is_some() || !is_exhausted => {}
            Standing::Unverified => self.change(Standing::Sound),
            Standing::Copied if may_trust_copy => self.change(Standing::Sound),
            _ => {}
        }
    }

    /// Stops the member if a verdict has been repeated often enough. Returns whether it is new.
    fn record_difference(&mut self, verdict: Verdict, round: &Round, cluster: &Cluster) -> bool {
        let is_new = self.suspicion.replace(verdict) != Some(verdict);
        self.repeats = if is_new { 0 } else { self.repeats.saturating_add(1) };
        self.inconclusive = 0;
        let required_repeats = match round.comparison() {
            _ if round.flaw.is_some() => 0,
            Some(it) if verdict == Verdict::Disputed && !it.is_deadlocked(cluster) => {
                TIE_REPEATS_MAX
            }
            _ => 1,
        };
        let is_proven = self.repeats >= required_repeats;
        self.is_final |= is_proven && verdict == Verdict::Outvoted;
        self.change(match self.standing {
            Standing::Unverified | Standing::Sound if !is_proven => Standing::Doubted,
            standing if !is_proven || standing == Standing::Outvoted => standing,
            _ if verdict == Verdict::Outvoted => Standing::Outvoted,
            standing if standing.is_copy() => Standing::DisputedCopy,
            _ => Standing::Disputed,
        });
        is_new
    }

    fn change(&mut self, standing: Standing) {
        assert!(self.standing.may_become(standing), "{:?} became {standing:?}", self.standing);
        self.standing = standing;
    }
}
