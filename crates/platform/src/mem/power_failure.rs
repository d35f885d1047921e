//! What is left of a [`MemDisk`] after a power failure, and what was lost.

use std::sync::Arc;

use super::content::Content;
use super::{MemDisk, Name, Node};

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
    first_lost: Option<u64>,
    survivors: Vec<u64>,
}

impl LossCounter {
    /// Counts changes of names that are lost.
    fn count_names(&mut self, gone: &[(u64, Name, Option<Node>)]) {
        let mut last = None;
        for (operation, ..) in gone {
            // A renamed directory is one change of many names.
            self.losses.names += u64::from(last != Some(*operation));
            last = Some(*operation);
        }
    }

    /// Counts a change of which this many sectors are kept and lost.
    fn count_change(&mut self, operation: u64, kept: u64, lost: u64) {
        match (kept, lost) {
            (0, 0) => {}
            (0, _) => self.losses.changes += 1,
            (_, 0) => {}
            _ => self.losses.torn += 1,
        }
        if lost > 0 {
            self.first_lost = Some(self.first_lost.map_or(operation, |first| first.min(operation)));
        }
        if kept > 0 {
            self.survivors.push(operation);
        }
    }

    fn finish(self) -> Losses {
        let Self { losses, first_lost, survivors } = self;
        let reordered = survivors.iter().filter(|at| first_lost.is_some_and(|lost| **at > lost));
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
        let kept = match survival {
            Survival::Nothing => 0,
            Survival::All => state.name_changes.len(),
            Survival::Some => {
                let at = draw(state.name_changes.len() as u64 + 1) as usize;
                let first_lost = state.name_changes.get(at).map(|(operation, ..)| *operation);
                let survives = |change: &&(u64, Name, Option<Node>)| Some(change.0) != first_lost;
                state.name_changes.iter().take(at).take_while(survives).count()
            }
        };
        for (_, path, node) in &state.name_changes[..kept] {
            match node {
                Some(node) => drop(names.insert(path.clone(), node.clone())),
                None => drop(names.remove(path)),
            }
        }
        let mut losses = LossCounter::default();
        losses.count_names(&state.name_changes[kept..]);
        for node in names.values_mut() {
            *node = node.crashed(survival, &mut draw, &mut losses);
        }
        let disk = Self::holding(names);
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

impl Content {
    fn crashed(
        &self,
        survival: Survival,
        draw: &mut impl FnMut(u64) -> u64,
        losses: &mut LossCounter,
    ) -> Vec<u8> {
        let mut bytes = Vec::clone(&self.durable);
        for (operation, change) in &self.changes {
            let way = match survival {
                Survival::Nothing => 0,
                Survival::All => 2,
                Survival::Some => draw(4),
            };
            let mut kept = 0;
            let mut lost = u64::from(way == 0);
            if way > 0 {
                change.make(&mut bytes, |_| {
                    let is_kept = way > 1 || draw(2) == 0;
                    kept += u64::from(is_kept);
                    lost += u64::from(!is_kept);
                    is_kept
                });
            }
            losses.count_change(*operation, kept, lost);
        }
        bytes
    }
}
