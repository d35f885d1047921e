//! The safety invariant, which needs neither a control run nor reruns: nothing automatic destroys
//! an acknowledged write, or serves a state that never existed. Each loss must be attributable to
//! an observed operator action or hardware fault.

use std::collections::{BTreeMap, BTreeSet};

use super::volume;
use super::writes::{Writes, find_tags, rows};
use crate::world::World;

/// The count of snapshots with a wrong value that no other member could have contradicted.
pub(super) const UNDETECTABLE: &str =
    "known limit: a wrong value spreads where no voter could contradict it";

/// What the operator and the hardware have done to writes.
#[derive(Clone, Debug, Default)]
pub(super) struct LossCauses {
    /// The writes of which they have taken a copy out of use. The rest of a quorum may then lack
    /// them.
    pub(super) removed_copies: Writes,
    /// Those of which they have left no copy that is known to be committed.
    pub(super) deleted: Writes,
    /// The last compaction in each image of a disk. Members that are rolled back to earlier images
    /// lose it.
    pub(super) compactions: BTreeSet<i64>,
    /// Whether a member was started with `--force-new-cluster`. From then on there may be two
    /// clusters, and clients may reach only one.
    pub(super) has_forced: bool,
}

/// The inputs of the invariant check.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    pub(super) causes: LossCauses,
    /// The acknowledged writes that are on no disk, not even in quarantine or on a volume that is
    /// not mounted.
    pub(super) destroyed: Writes,
    /// The acknowledged writes that no serving member has, if there is one.
    pub(super) unserved: Writes,
    /// What is wrong with the state that a node has served.
    pub(super) invalid_states: BTreeMap<usize, String>,
}

impl Evidence {
    /// The violations of the invariant.
    pub(super) fn violations(&self) -> Vec<String> {
        let destroyed = &self.destroyed - &self.causes.deleted;
        let unserved = &(&self.unserved - &self.causes.removed_copies) - &self.destroyed;
        let mut violations = Vec::new();
        if !destroyed.is_empty() {
            violations.push(format!("the acknowledged writes {destroyed:?} are destroyed"));
        }
        if !unserved.is_empty() && !self.causes.has_forced {
            violations.push(format!("the acknowledged writes {unserved:?} are not served"));
        }
        let invalid_states = self.invalid_states.iter();
        violations.extend(
            invalid_states
                .map(|(node, what)| format!("m{node} serves a state that never existed: {what}")),
        );
        violations
    }
}

impl World {
    /// Executes an action that can lose data, and records which writes it lost. Those that were
    /// already gone do not count.
    pub(super) fn track_losses(&mut self, action: impl FnOnce(&mut Self)) {
        let removed_copies = self.operator.causes.removed_copies.clone();
        let before = self.committed_anywhere();
        // A member that exits can forget that a write is committed.
        let uncommitted = &(&removed_copies - &before) - &self.operator.causes.deleted;
        let stored = &uncommitted - &self.missing_from_all_disks(uncommitted.clone());
        action(self);
        let last_copies = self.missing_from_all_disks(stored);
        self.operator.causes.deleted.extend(last_copies);
        let at_risk = &(&self.operator.causes.removed_copies - &removed_copies)
            | &(&before & &removed_copies);
        if !at_risk.is_empty() {
            let deleted = &at_risk - &self.committed_anywhere();
            self.operator.causes.deleted.extend(deleted);
        }
    }

    /// The writes that some member has applied or would apply, or keeps in quarantine. Raft may
    /// overwrite any other copy.
    fn committed_anywhere(&self) -> Writes {
        let mut writes = Writes::new();
        for host in self.nodes.iter().filter(|host| host.copy_of.is_none()) {
            let rows = host.process.as_deref().and_then(rows).unwrap_or_default();
            writes.extend(rows.iter().filter(|row| row.is_intact).map(|row| row.write));
            let unmounted = host.deployment.unmounted.iter().map(|(disk, _)| disk);
            for disk in unmounted.chain([&host.disk]) {
                writes.extend(volume::committed(disk).into_iter().chain(volume::quarantined(disk)));
            }
        }
        writes
    }

    /// Checks the state of a member that serves clients.
    pub(super) fn check_served_state(&mut self, node: usize, rows: &[super::writes::Row]) {
        let corrupted = &self.nodes[node].deployment.volume.corrupted;
        let wrong = rows.iter().find(|row| !row.is_intact && !corrupted.contains(&row.write));
        let what = match wrong {
            _ if self.operator.acks.is_mixed(rows) => "it mixes two histories".to_owned(),
            Some(row) => format!("it has taken over a wrong value for {}", row.write),
            None => return,
        };
        self.operator.invalid_states.entry(node).or_insert(what);
    }

    /// Records the wrong values in a snapshot or a copy that no third voter contradicts, or that a
    /// majority has. No checksum and no comparison shows what is wrong with it.
    pub(crate) fn record_snapshot(&mut self, from: usize, to: usize, database: &[u8]) {
        if self.nodes[from].deployment.volume.corrupted.is_empty() {
            return;
        }
        let mut wrong: Writes =
            find_tags(database).iter().filter(|tag| !tag.is_intact).map(|tag| tag.write).collect();
        let is_common = |write: &u64| {
            let voters = self.running().into_iter().filter(|node| self.is_voter(*node));
            let sharing =
                voters.filter(|node| self.nodes[*node].deployment.volume.corrupted.contains(write));
            let cluster =
                self.nodes[from].process.as_ref().map(|process| process.applier.cluster());
            cluster.is_some_and(|cluster| sharing.count() > cluster.voters().count() / 2)
        };
        let common: Writes = wrong.iter().copied().filter(is_common).collect();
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
            let is_healthy =
                self.nodes[other].monitor().is_none_or(|(monitor, _)| monitor.is_sound());
            let Some(process) = self.nodes[other].process.as_deref() else { continue };
            if !is_healthy
                || !voters.contains(&process.id)
                || process.reader.current_revision() < checked_revision
            {
                continue;
            }
            for row in rows(process).unwrap_or_default().iter().filter(|row| row.is_intact) {
                wrong.remove(&row.write);
            }
        }
        wrong.extend(common);
        if !wrong.is_empty() {
            self.event_counts.insert(UNDETECTABLE, 1);
            self.nodes[to].deployment.volume.corrupted.extend(wrong);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writes(numbers: &[u64]) -> Writes {
        numbers.iter().copied().collect()
    }

    #[test]
    fn only_the_deletion_of_that_very_write_explains_its_destruction() {
        let all = writes(&[1, 2, 3]);
        let everything_else = LossCauses {
            removed_copies: all.clone(),
            deleted: writes(&[1, 2]),
            has_forced: true,
            ..LossCauses::default()
        };
        let mut evidence = Evidence {
            causes: everything_else,
            destroyed: all.clone(),
            unserved: all,
            ..Evidence::default()
        };
        assert_eq!(evidence.violations(), ["the acknowledged writes {3} are destroyed"]);
        evidence.causes.deleted.insert(3);
        assert_eq!(evidence.violations(), [""; 0]);
    }

    #[test]
    fn a_write_that_is_kept_must_be_served_unless_a_copy_was_taken() {
        let mut evidence = Evidence { unserved: writes(&[4, 5]), ..Evidence::default() };
        evidence.causes.removed_copies.insert(4);
        assert_eq!(evidence.violations(), ["the acknowledged writes {5} are not served"]);
    }

    #[test]
    fn nothing_explains_a_state_that_never_existed() {
        let all = writes(&[1, 2, 3]);
        let causes = LossCauses {
            removed_copies: all.clone(),
            deleted: all,
            has_forced: true,
            ..LossCauses::default()
        };
        let invalid_states = [(2, "it mixes two histories".to_owned())].into();
        assert_eq!(
            Evidence { causes, invalid_states, ..Evidence::default() }.violations().len(),
            1
        );
    }
}
