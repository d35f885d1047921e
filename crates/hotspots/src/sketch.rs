//! A heavy-hitters sketch: tracks the busiest names in bounded memory.

use std::cmp::Reverse;
use std::hash::BuildHasher as _;
use std::ops::Range;

use foldhash::fast::RandomState;
use rustc_hash::FxHashMap;

use crate::names::truncate_name;
use crate::{Load, Measure, RANKS_MAX};

/// When a sketch has this many names, it drops the least busy ones.
const NAMES_MAX: usize = 1024;
/// The number of names per measure that survive an eviction.
const RETAINED_PER_MEASURE: usize = 128;

/// Accumulates load by name. An evicted name restarts from zero, so the sketch never overestimates,
/// and a name that stays among the busiest is counted in full.
#[derive(Clone, Debug, Default)]
pub struct Sketch {
    /// All names, one after another. An allocation for each would scatter the short-lived
    /// allocations of requests.
    names: Vec<u8>,
    /// The byte range in `names` and the load, by the hash of the name.
    loads: FxHashMap<u64, (Range<usize>, Load)>,
    /// Clients choose the names, so the hash function has a random seed.
    hasher: RandomState,
}

impl Sketch {
    pub(crate) fn add(&mut self, name: &[u8], load: Load) {
        if self.loads.len() >= NAMES_MAX {
            self.evict();
        }
        self.add_without_eviction(truncate_name(name), load);
    }

    fn add_without_eviction(&mut self, name: &[u8], load: Load) {
        let (_, sum) = self.loads.entry(self.hasher.hash_one(name)).or_insert_with(|| {
            self.names.extend_from_slice(name);
            (self.names.len() - name.len()..self.names.len(), Load::default())
        });
        *sum += load;
    }

    fn iter(&self) -> impl Iterator<Item = (&[u8], Load)> {
        self.loads.values().map(|(name, load)| (&self.names[name.clone()], *load))
    }

    /// Adds all names of another sketch, without dropping any.
    pub(crate) fn merge(&mut self, other: &Self) {
        other.iter().for_each(|(name, load)| self.add_without_eviction(name, load));
    }

    /// Releases spare memory once the sketch is complete.
    pub(crate) fn finish(&mut self) {
        self.evict();
        self.names.shrink_to_fit();
    }

    /// Keeps only the names that are among the busiest by some measure.
    fn evict(&mut self) {
        const MEASURES: [Measure; 3] = [Measure::Requests, Measure::Bytes, Measure::Time];
        if self.loads.len() <= RETAINED_PER_MEASURE * MEASURES.len() {
            return;
        }
        let mut loads: Vec<_> = self.loads.drain().collect();
        for (first, measure) in (0..).step_by(RETAINED_PER_MEASURE).zip(MEASURES) {
            loads[first..].select_nth_unstable_by_key(RETAINED_PER_MEASURE, |(_, (_, load))| {
                Reverse(load.by(measure))
            });
        }
        let names = std::mem::take(&mut self.names);
        for (hash, (name, load)) in loads.into_iter().take(RETAINED_PER_MEASURE * MEASURES.len()) {
            let start = self.names.len();
            self.names.extend_from_slice(&names[name]);
            self.loads.insert(hash, (start..self.names.len(), load));
        }
    }

    /// The busiest names by a measure, the busiest first.
    #[must_use]
    pub fn ranking(&self, measure: Measure) -> Vec<(&[u8], Load)> {
        let mut loads: Vec<_> = self.iter().collect();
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
        assert!(sketch.iter().all(|(name, _)| name.len() <= NAME_BYTES_MAX + 1));
        assert!(sketch.names.len() <= NAMES_MAX * (NAME_BYTES_MAX + 1));
        let first = |measure| sketch.ranking(measure)[0];
        assert_eq!(first(Measure::Requests), (&b"frequent"[..], Load::of_sample(0, 0, 1000)));
        assert_eq!(first(Measure::Bytes).0, b"large");
        assert_eq!(first(Measure::Time).0, b"slow");
    }
}
