//! The load of the busiest among any number of names.

use std::cmp::Reverse;
use std::collections::HashMap;

use crate::names::cut;
use crate::{Load, Measure, RANKS_MAX};

/// When a sketch has this many names, it drops the least busy ones.
const NAMES_MAX: usize = 1024;
/// How many names stay then, for each measure.
const KEPT: usize = 128;

/// Adds up loads by name. A name that is dropped and returns begins again at zero, so a sum is never too high, and a
/// name that stays among the busiest loses nothing.
#[derive(Clone, Debug, Default)]
pub struct Sketch {
    /// Clients choose the names, so the map keeps the standard hash function, which resists chosen collisions.
    loads: HashMap<Box<[u8]>, Load>,
}

impl Sketch {
    pub(crate) fn add(&mut self, name: &[u8], load: Load) {
        if self.loads.len() >= NAMES_MAX {
            self.shrink();
        }
        self.add_exactly(cut(name), load);
    }

    fn add_exactly(&mut self, name: &[u8], load: Load) {
        match self.loads.get_mut(name) {
            Some(sum) => *sum += load,
            None => drop(self.loads.insert(name.into(), load)),
        }
    }

    /// Adds all names of another sketch, without dropping any.
    pub(crate) fn merge(&mut self, other: &Self) {
        other.loads.iter().for_each(|(name, load)| self.add_exactly(name, *load));
    }

    /// Keeps only the names that are among the busiest by some measure.
    pub(crate) fn shrink(&mut self) {
        const MEASURES: [Measure; 3] = [Measure::Requests, Measure::Bytes, Measure::Time];
        if self.loads.len() <= KEPT * MEASURES.len() {
            return;
        }
        let mut loads: Vec<_> = self.loads.drain().collect();
        for (first, measure) in (0..).step_by(KEPT).zip(MEASURES) {
            loads[first..].select_nth_unstable_by_key(KEPT, |(_, load)| Reverse(load.by(measure)));
        }
        self.loads.extend(loads.into_iter().take(KEPT * MEASURES.len()));
    }

    /// The busiest names by a measure, the busiest first.
    #[must_use]
    pub fn ranking(&self, measure: Measure) -> Vec<(&[u8], Load)> {
        let mut loads: Vec<_> = self.loads.iter().map(|(name, load)| (&**name, *load)).collect();
        loads.sort_unstable_by_key(|(name, load)| (Reverse(load.by(measure)), *name));
        loads.truncate(RANKS_MAX);
        loads
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NAME_BYTES_MAX;

    #[test]
    fn the_busiest_by_each_measure_survive_a_flood_of_other_names() {
        let mut sketch = Sketch::default();
        sketch.add(b"large", Load::of_sample(1 << 20, 0, 1));
        sketch.add(b"slow", Load::of_sample(0, 1 << 30, 1));
        for number in 0..100_000 {
            if number % 100 == 0 {
                sketch.add(b"frequent", Load::of_sample(0, 0, 1));
            }
            sketch.add(format!("{number:<1000}").as_bytes(), Load::of_sample(10, 10, 1));
            assert!(sketch.loads.len() <= NAMES_MAX);
        }
        assert!(sketch.loads.keys().all(|name| name.len() <= NAME_BYTES_MAX + 1));
        let first = |measure| sketch.ranking(measure)[0];
        assert_eq!(first(Measure::Requests), (&b"frequent"[..], Load::of_sample(0, 0, 1000)));
        assert_eq!(first(Measure::Bytes).0, b"large");
        assert_eq!(first(Measure::Time).0, b"slow");
    }
}
