//! The safety invariant, which needs neither a control run nor reruns: nothing automatic destroys
//! an acknowledged write, or serves a state that never existed. Each loss must be attributable to
//! an observed operator action or hardware fault.

use std::collections::{BTreeMap, BTreeSet};

use super::volume;
use super::writes::{WriteIds, find_write_tags, stored_writes_of};
use crate::world::World;

/// The count of snapshots with a wrong value that no other member could have contradicted.
pub(super) const UNDETECTABLE: &str =
    "known limit: a wrong value spreads where no voter could contradict it";

/// What the operator and the hardware have done to writes.
#[derive(Clone, Debug, Default)]
pub(super) struct LossCauses {
    /// The writes of which they have taken a copy out of use. The rest of a quorum may then lack
    /// them.
    pub(super) removed_copies: WriteIds,
    /// Those of which they have left no copy that is known to be committed.
    pub(super) deleted_writes: WriteIds,
    /// The last compaction in each image of a disk. Members that are rolled back to earlier images
    /// lose it.
    pub(super) compactions: BTreeSet<i64>,
    /// Whether a member was started with `--force-new-cluster`. From then on there may be two
    /// clusters, and clients may reach only one.
    pub(super) has_forced_new_cluster: bool,
}

/// The inputs of the invariant check.
#[derive(Debug, Default)]
pub(super) struct SafetyEvidence {
    pub(super) loss_causes: LossCauses,
    /// The acknowledged writes that are on no disk, not even in quarantine or on a volume that is
    /// not mounted.
    pub(super) destroyed_writes: WriteIds,
    /// The acknowledged writes that no serving member has, if there is one.
    pub(super) unserved_writes: WriteIds,
    /// What is wrong with the state that a node has served.
    pub(super) invalid_states: BTreeMap<usize, String>,
}

impl SafetyEvidence {
    /// The violations of the invariant.
    pub(super) fn violations(&self) -> Vec<String> {
        let destroyed = &self.destroyed_writes - &self.loss_causes.deleted_writes;
        let unserved =
            &(&self.unserved_writes - &self.loss_causes.removed_copies) - &self.destroyed_writes;
        let mut violations = Vec::new();
        if !destroyed.is_empty() {
            violations.push(format!("the acknowledged writes {destroyed:?} are destroyed"));
        }
        if !unserved.is_empty() && !self.loss_causes.has_forced_new_cluster {
            violations.push(format!("the acknowledged writes {unserved:?} are not served"));
        }
        let invalid_states = self.invalid_states.iter();
        violations.extend(invalid_states.map(|(node, description)| {
            format!("m{node} serves a state that never existed: {description}")
        }));
        violations
    }
}

impl World {
    /// Executes an action that can lose data, and records which writes it lost. Those that were
    /// already gone do not count.
    pub(super) fn track_losses(&mut self, action: impl FnOnce(&mut Self)) {
        let removed_copies = self.operator.loss_causes.removed_copies.clone();
        let before = self.committed_anywhere();
        // A member that exits can forget that a write is committed.
        let uncommitted = &(&removed_copies - &before) - &self.operator.loss_causes.deleted_writes;
        let stored = &uncommitted - &self.missing_from_all_disks(uncommitted.clone());
        action(self);
        let last_copies = self.missing_from_all_disks(stored);
        self.operator.loss_causes.deleted_writes.extend(last_copies);
        let at_risk = &(&self.operator.loss_causes.removed_copies - &removed_copies)
            | &(&before & &removed_copies);
        if !at_risk.is_empty() {
            let deleted = &at_risk - &self.committed_anywhere();
            self.operator.loss_causes.deleted_writes.extend(deleted);
        }
    }

    /// The writes that some member has applied or would apply, or keeps in quarantine. Raft may
    /// overwrite any other copy.
    fn committed_anywhere(&self) -> WriteIds {
        let mut writes = WriteIds::new();
        for host in self.nodes.iter().filter(|host| host.clone_of.is_none()) {
            let stored = host.process.as_deref().and_then(stored_writes_of).unwrap_or_default();
            writes
                .extend(stored.iter().filter(|record| record.is_intact).map(|record| record.write));
            let unmounted = host.deployment.unmounted_volume.iter().map(|(disk, _)| disk);
            for disk in unmounted.chain([&host.disk]) {
                writes.extend(volume::committed(disk).into_iter().chain(volume::quarantined(disk)));
            }
        }
        writes
    }

    /// Checks the state of a member that serves clients.
    pub(super) fn check_served_state(
        &mut self,
        node: usize,
        stored: &[super::writes::StoredWrite],
    ) {
        let corrupted = &self.nodes[node].deployment.volume.corrupted_writes;
        let corrupted_writes =
            stored.iter().find(|record| !record.is_intact && !corrupted.contains(&record.write));
        let description = match corrupted_writes {
            _ if self.operator.acks.mixes_histories(stored) => "it mixes two histories".to_owned(),
            Some(row) => format!("it has taken over a wrong value for {}", row.write),
            None => return,
        };
        self.operator.invalid_states.entry(node).or_insert(description);
    }

    /// Records the wrong values in a snapshot or a copy that no third voter contradicts, or that a
    /// majority has. No checksum and no comparison shows what is wrong with it.
    pub(crate) fn record_snapshot(&mut self, from: usize, to: usize, database: &[u8]) {
        if self.nodes[from].deployment.volume.corrupted_writes.is_empty() {
            return;
        }
        let mut corrupted_writes: WriteIds = find_write_tags(database)
            .iter()
            .filter(|tag| !tag.is_intact)
            .map(|tag| tag.write)
            .collect();
        let is_common = |write: &u64| {
            let voters = self.running().into_iter().filter(|node| self.is_voter(*node));
            let sharing = voters.filter(|node| {
                self.nodes[*node].deployment.volume.corrupted_writes.contains(write)
            });
            let cluster =
                self.nodes[from].process.as_ref().map(|process| process.applier.cluster());
            cluster.is_some_and(|cluster| sharing.count() > cluster.voters().count() / 2)
        };
        let common: WriteIds = corrupted_writes.iter().copied().filter(is_common).collect();
        let sender = self.nodes[from].process.iter();
        let voters: Vec<u64> = sender
            .flat_map(|process| process.applier.cluster().voters())
            .map(|voter| voter.id)
            .collect();
        // A voter that lags has no hash for the revision of the sender's hash check.
        let checked_revision = self.nodes[from].monitor().map_or(0, |(monitor, process)| {
            let last = monitor.status().last_audit;
            last.map_or(process.reader.current_revision(), |audit| audit.revision)
        });
        for other in self.reachable(from).into_iter().filter(|peer| ![from, to].contains(peer)) {
            // The hash of a voter that has found itself corrupted does not count.
            let is_healthy = self.nodes[other].is_sound();
            let Some(process) = self.nodes[other].process.as_deref() else { continue };
            if !is_healthy
                || !voters.contains(&process.id)
                || process.reader.current_revision() < checked_revision
            {
                continue;
            }
            for record in stored_writes_of(process)
                .unwrap_or_default()
                .iter()
                .filter(|record| record.is_intact)
            {
                corrupted_writes.remove(&record.write);
            }
        }
        corrupted_writes.extend(common);
        if !corrupted_writes.is_empty() {
            self.event_counts.mark(UNDETECTABLE);
            self.nodes[to].deployment.volume.corrupted_writes.extend(corrupted_writes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writes(numbers: &[u64]) -> WriteIds {
        numbers.iter().copied().collect()
    }

    #[test]
    fn a_destroyed_write_is_a_violation_unless_the_operator_deleted_it() {
        let all = writes(&[1, 2, 3]);
        let everything_else = LossCauses {
            removed_copies: all.clone(),
            deleted_writes: writes(&[1, 2]),
            has_forced_new_cluster: true,
            ..LossCauses::default()
        };
        let mut evidence = SafetyEvidence {
            loss_causes: everything_else,
            destroyed_writes: all.clone(),
            unserved_writes: all,
            ..SafetyEvidence::default()
        };
        assert_eq!(evidence.violations(), ["the acknowledged writes {3} are destroyed"]);
        evidence.loss_causes.deleted_writes.insert(3);
        assert_eq!(evidence.violations(), [""; 0]);
    }

    #[test]
    fn a_retained_write_must_be_served_unless_a_copy_was_removed() {
        let mut evidence =
            SafetyEvidence { unserved_writes: writes(&[4, 5]), ..SafetyEvidence::default() };
        evidence.loss_causes.removed_copies.insert(4);
        assert_eq!(evidence.violations(), ["the acknowledged writes {5} are not served"]);
    }

    #[test]
    fn an_invalid_state_is_always_a_violation() {
        let all = writes(&[1, 2, 3]);
        let causes = LossCauses {
            removed_copies: all.clone(),
            deleted_writes: all,
            has_forced_new_cluster: true,
            ..LossCauses::default()
        };
        let invalid_states = [(2, "it mixes two histories".to_owned())].into();
        assert_eq!(
            SafetyEvidence { loss_causes: causes, invalid_states, ..SafetyEvidence::default() }
                .violations()
                .len(),
            1
        );
    }
}
