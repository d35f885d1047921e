//! What is left of a [`MemDisk`] after a power failure, and what was lost.

use std::sync::Arc;

use super::content::Content;
use super::{MemDisk, NameChange, Node};

/// Which of the unsynced changes survive a power failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Survival {
    /// Nothing.
    Nothing,
    /// Everything.
    All,
    /// Any prefix of the directory changes, any subset of the content changes, and any subset of a
    /// write's sectors.
    Some,
}

/// The unsynced changes that were lost in a power failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Losses {
    /// Writes and changes of length that are lost completely.
    pub changes: u64,
    /// Writes that have lost some of their sectors.
    pub torn: u64,
    /// Changes that survived although an earlier one was lost.
    pub reordered: u64,
    /// Lost changes of directory entries.
    pub names: u64,
}

/// Counts the [`Losses`] while the state after a power failure is made.
#[derive(Debug, Default)]
struct LossCounter {
    losses: Losses,
    /// The first operation that is lost, at least in part.
    first_lost_operation: Option<u64>,
    surviving_operations: Vec<u64>,
}

impl LossCounter {
    /// Counts changes of names that are lost.
    fn count_names(&mut self, lost_changes: &[NameChange<Node>]) {
        let mut last_operation = None;
        for NameChange { operation, .. } in lost_changes {
            // A renamed directory is one change of many names.
            self.losses.names += u64::from(last_operation != Some(*operation));
            last_operation = Some(*operation);
        }
    }

    /// Counts a change of which this many sectors are kept and lost.
    fn count_change(&mut self, operation: u64, surviving_sectors: u64, lost_sectors: u64) {
        match (surviving_sectors, lost_sectors) {
            (0, 0) => {}
            (0, _) => self.losses.changes += 1,
            (_, 0) => {}
            _ => self.losses.torn += 1,
        }
        if lost_sectors > 0 {
            self.first_lost_operation =
                Some(self.first_lost_operation.map_or(operation, |first| first.min(operation)));
        }
        if surviving_sectors > 0 {
            self.surviving_operations.push(operation);
        }
    }

    fn finish(self) -> Losses {
        let Self { losses, first_lost_operation, surviving_operations } = self;
        let reordered = surviving_operations
            .iter()
            .filter(|operation| first_lost_operation.is_some_and(|lost| **operation > lost));
        Losses { reordered: reordered.count() as u64, ..losses }
    }
}

impl MemDisk {
    /// Returns the disk as it is after a power failure that only durable data survives: file
    /// contents as of their last fsync, names as of the last fsync of their directory.
    #[must_use]
    pub fn crashed(&self) -> Self {
        self.crashed_with(Survival::Nothing, |_| 0)
    }

    /// Returns the disk as it is after a power failure. `draw(n)` chooses a number below `n`.
    #[must_use]
    pub fn crashed_with(&self, survival: Survival, mut draw: impl FnMut(u64) -> u64) -> Self {
        let state = self.state.lock();
        let mut names = state.durable_names.clone();
        let surviving_changes = match survival {
            Survival::Nothing => 0,
            Survival::All => state.name_changes.len(),
            Survival::Some => {
                let cutoff = draw(state.name_changes.len() as u64 + 1) as usize;
                let first_lost_operation =
                    state.name_changes.get(cutoff).map(|change| change.operation);
                let survives =
                    |change: &&NameChange<Node>| Some(change.operation) != first_lost_operation;
                state.name_changes.iter().take(cutoff).take_while(survives).count()
            }
        };
        for NameChange { path, node, .. } in &state.name_changes[..surviving_changes] {
            match node {
                Some(node) => drop(names.insert(path.clone(), node.clone())),
                None => drop(names.remove(path)),
            }
        }
        let mut losses = LossCounter::default();
        losses.count_names(&state.name_changes[surviving_changes..]);
        for node in names.values_mut() {
            *node = node.crashed(survival, &mut draw, &mut losses);
        }
        let disk = Self::with_durable_names(names);
        disk.state.lock().losses = losses.finish();
        disk
    }

    /// The losses in the power failure that this disk comes from.
    #[must_use]
    pub fn losses(&self) -> Losses {
        self.state.lock().losses
    }
}

impl Node {
    /// Returns a copy as it is after a power failure.
    fn crashed(
        &self,
        survival: Survival,
        draw: &mut impl FnMut(u64) -> u64,
        losses: &mut LossCounter,
    ) -> Self {
        match self {
            Self::Dir => Self::Dir,
            Self::File(content) => {
                let durable = content.lock().crashed(survival, draw, losses);
                Self::file(Arc::new(durable))
            }
        }
    }
}

/// What a power failure does to one unsynced change.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WriteOutcome {
    Lost,
    /// Each sector survives or not, at random.
    Torn,
    Complete,
}

impl Content {
    fn crashed(
        &self,
        survival: Survival,
        draw: &mut impl FnMut(u64) -> u64,
        losses: &mut LossCounter,
    ) -> Vec<u8> {
        let mut bytes = Vec::clone(&self.durable_bytes);
        for (operation, change) in &self.unsynced_changes {
            let outcome = match survival {
                Survival::Nothing => WriteOutcome::Lost,
                Survival::All => WriteOutcome::Complete,
                Survival::Some => match draw(4) {
                    0 => WriteOutcome::Lost,
                    1 => WriteOutcome::Torn,
                    _ => WriteOutcome::Complete,
                },
            };
            let mut surviving_sectors = 0;
            let mut lost_sectors = u64::from(outcome == WriteOutcome::Lost);
            if outcome != WriteOutcome::Lost {
                change.apply_to(&mut bytes, |_| {
                    let has_survived = outcome == WriteOutcome::Complete || draw(2) == 0;
                    surviving_sectors += u64::from(has_survived);
                    lost_sectors += u64::from(!has_survived);
                    has_survived
                });
            }
            losses.count_change(*operation, surviving_sectors, lost_sectors);
        }
        bytes
    }
}
