//! The safety invariant, which needs neither a control run nor reruns: nothing automatic destroys
//! an acknowledged write, or serves a state that never existed. Each loss must be attributable to
//! an observed operator action or hardware fault.

use std::collections::{BTreeMap, BTreeSet};

use super::volume;
use super::writes::{Writes, find_marks, rows};
use crate::world::World;

/// The count of snapshots with a wrong value that no other member could have contradicted.
pub(super) const UNCONTRADICTED: &str =
    "known limit: a wrong value spreads where no voter could contradict it";

/// What the operator and the hardware have done to writes.
#[derive(Clone, Debug, Default)]
pub(super) struct Causes {
    /// The writes of which they have taken a copy out of use. The rest of a quorum may then lack
    /// them.
    pub(super) taken: Writes,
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
    pub(super) causes: Causes,
    /// The acknowledged writes that are on no disk, not even in quarantine or on a volume that is
    /// not mounted.
    pub(super) destroyed: Writes,
    /// The acknowledged writes that no serving member has, if there is one.
    pub(super) unserved: Writes,
    /// What is wrong with the state that a node has served.
    pub(super) unreal: BTreeMap<usize, String>,
}

impl Evidence {
    /// The violations of the invariant.
    pub(super) fn violations(&self) -> Vec<String> {
        let destroyed = &self.destroyed - &self.causes.deleted;
        let unserved = &(&self.unserved - &self.causes.taken) - &self.destroyed;
        let mut found = Vec::new();
        if !destroyed.is_empty() {
            found.push(format!("the acknowledged writes {destroyed:?} are destroyed"));
        }
        if !unserved.is_empty() && !self.causes.has_forced {
            found.push(format!("the acknowledged writes {unserved:?} are not served"));
        }
        let unreal = self.unreal.iter();
        found.extend(
            unreal.map(|(node, what)| format!("m{node} serves a state that never existed: {what}")),
        );
        found
    }
}

impl World {
    /// Executes an action that can lose data, and records which writes it lost. Those that were
    /// already gone do not count.
    pub(super) fn with_causes(&mut self, act: impl FnOnce(&mut Self)) {
        let taken = self.operator.causes.taken.clone();
        let before = self.committed_anywhere();
        // A member that exits can forget that a write is committed.
        let uncommitted = &(&taken - &before) - &self.operator.causes.deleted;
        let stored = &uncommitted - &self.on_no_disk(uncommitted.clone());
        act(self);
        let last_copies = self.on_no_disk(stored);
        self.operator.causes.deleted.extend(last_copies);
        let at_risk = &(&self.operator.causes.taken - &taken) | &(&before & &taken);
        if !at_risk.is_empty() {
            let deleted = &at_risk - &self.committed_anywhere();
            self.operator.causes.deleted.extend(deleted);
        }
    }

    /// The writes that some member has applied or would apply, or keeps in quarantine. Raft may
    /// overwrite any other copy.
    fn committed_anywhere(&self) -> Writes {
        let mut writes = Writes::new();
        for place in self.nodes.iter().filter(|place| place.copy_of.is_none()) {
            let rows = place.process.as_deref().and_then(rows).unwrap_or_default();
            writes.extend(rows.iter().filter(|row| row.is_intact).map(|row| row.write));
            let unmounted = place.machine.unmounted.iter().map(|(disk, _)| disk);
            for disk in unmounted.chain([&place.disk]) {
                writes.extend(volume::committed(disk).into_iter().chain(volume::aside(disk)));
            }
        }
        writes
    }

    /// Checks the state of a member that serves clients.
    pub(super) fn check_served_state(&mut self, node: usize, rows: &[super::writes::Row]) {
        let rotten = &self.nodes[node].machine.facts.rotten;
        let wrong = rows.iter().find(|row| !row.is_intact && !rotten.contains(&row.write));
        let what = match wrong {
            _ if self.operator.receipts.is_mixed(rows) => "it mixes two histories".to_owned(),
            Some(row) => format!("it has taken over a wrong value for {}", row.write),
            None => return,
        };
        self.operator.unreal.entry(node).or_insert(what);
    }

    /// Records the wrong values in a snapshot or a copy that no third voter contradicts, or that a
    /// majority has. No checksum and no comparison shows what is wrong with it.
    pub(crate) fn record_snapshot(&mut self, from: usize, to: usize, database: &[u8]) {
        if self.nodes[from].machine.facts.rotten.is_empty() {
            return;
        }
        let mut wrong: Writes =
            find_marks(database).iter().filter(|it| !it.is_intact).map(|it| it.write).collect();
        let is_common = |write: &u64| {
            let voters = self.running().into_iter().filter(|node| self.is_voter(*node));
            let sharing =
                voters.filter(|node| self.nodes[*node].machine.facts.rotten.contains(write));
            let cluster =
                self.nodes[from].process.as_ref().map(|process| process.applier.cluster());
            cluster.is_some_and(|cluster| sharing.count() > cluster.voters().count() / 2)
        };
        let common: Writes = wrong.iter().copied().filter(is_common).collect();
        let sender = self.nodes[from].process.iter();
        let voters: Vec<u64> =
            sender.flat_map(|it| it.applier.cluster().voters()).map(|voter| voter.id).collect();
        // A voter that lags has no hash for the revision of the sender's hash check.
        let audited = self.nodes[from].monitor().map_or(0, |(monitor, process)| {
            let last = monitor.status().last_audit;
            last.map_or(process.reader.current_revision(), |audit| audit.revision)
        });
        for other in self.reachable(from).into_iter().filter(|it| ![from, to].contains(it)) {
            // The hash of a voter that has found itself corrupted does not count.
            let is_sound = self.nodes[other].monitor().is_none_or(|(it, _)| it.is_sound());
            let process = self.nodes[other].process.as_deref();
            let process = process.filter(|it| is_sound && voters.contains(&it.id));
            let process = process.filter(|it| it.reader.current_revision() >= audited);
            for row in process.and_then(rows).unwrap_or_default().iter().filter(|it| it.is_intact) {
                wrong.remove(&row.write);
            }
        }
        wrong.extend(common);
        if !wrong.is_empty() {
            self.faults.insert(UNCONTRADICTED, 1);
            self.nodes[to].machine.facts.rotten.extend(wrong);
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
        let everything_else = Causes {
            taken: all.clone(),
            deleted: writes(&[1, 2]),
            has_forced: true,
            ..Causes::default()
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
        evidence.causes.taken.insert(4);
        assert_eq!(evidence.violations(), ["the acknowledged writes {5} are not served"]);
    }

    #[test]
    fn nothing_explains_a_state_that_never_existed() {
        let all = writes(&[1, 2, 3]);
        let causes =
            Causes { taken: all.clone(), deleted: all, has_forced: true, ..Causes::default() };
        let unreal = [(2, "it mixes two histories".to_owned())].into();
        assert_eq!(Evidence { causes, unreal, ..Evidence::default() }.violations().len(), 1);
    }
}
