//! Gives each knob its value: the production one, or one that is drawn from the seed.

use std::env;
use std::ops::RangeInclusive;
use std::sync::LazyLock;

use crate::DECLARATIONS;

/// The environment variable with the seed.
pub const SEED_VARIABLE: &str = "QUORATE_KNOB_SEED";

/// Cargo unites the features of a build, so `cargo test --release --workspace` gives the feature to
/// the release binaries, too.
const IS_SEEDED_BUILD: bool = cfg!(all(feature = "seeded", debug_assertions));

/// A knob keeps its production value with one of this many seeds, because a tiny value can hide the
/// paths behind other knobs.
const SEEDS_PER_PRODUCTION_VALUE: u64 = 5;

/// The values of this process, in the order of the table.
static VALUES: LazyLock<[usize; DECLARATIONS.len()]> = LazyLock::new(|| {
    let seed = seed();
    DECLARATIONS.map(|knob| seed.map_or(knob.production, |seed| knob.draw(seed)))
});

/// A threshold that only chooses a path.
#[derive(Clone, Copy, Debug)]
pub struct Knob {
    pub(crate) index: usize,
    pub(crate) production: usize,
}

impl Knob {
    /// The value in this process.
    #[inline(always)]
    #[must_use]
    pub fn get(self) -> usize {
        if IS_SEEDED_BUILD { VALUES[self.index] } else { self.production }
    }

    /// The value in ordinary builds. No seed draws a larger one.
    #[must_use]
    pub const fn production(self) -> usize {
        self.production
    }
}

/// A row of the table.
pub(crate) struct Declaration {
    pub(crate) name: &'static str,
    pub(crate) production: usize,
    pub(crate) tiny: RangeInclusive<usize>,
}

impl Declaration {
    fn draw(&self, seed: u64) -> usize {
        let random = self.name.bytes().fold(mix(seed), |state, byte| mix(state ^ u64::from(byte)));
        if random.is_multiple_of(SEEDS_PER_PRODUCTION_VALUE) {
            return self.production;
        }
        let count = self.tiny.end() - self.tiny.start() + 1;
        self.tiny.start() + (mix(random) % count as u64) as usize
    }
}

/// One step of the generator SplitMix64.
fn mix(state: u64) -> u64 {
    let state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let state = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let state = (state ^ (state >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    state ^ (state >> 31)
}

/// The seed of this process; `None` if it has none, or if this build draws no values.
///
/// # Panics
/// If the variable is not a number, because the tests would pass without the tiny values.
#[inline]
#[must_use]
pub fn seed() -> Option<u64> {
    if !IS_SEEDED_BUILD {
        return None;
    }
    let text = env::var_os(SEED_VARIABLE)?;
    let seed = text.to_str().and_then(|text| text.parse().ok());
    Some(seed.unwrap_or_else(|| panic!("{SEED_VARIABLE} must be a number, but is {text:?}")))
}

/// Lists the values that `seed` draws as `NAME=VALUE`, for the log.
#[must_use]
pub fn describe(seed: u64) -> String {
    DECLARATIONS.map(|knob| format!("{}={}", knob.name, knob.draw(seed))).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEEDS: u64 = 1000;

    #[test]
    fn each_knob_is_mostly_tiny_and_otherwise_has_its_production_value() {
        for knob in DECLARATIONS {
            assert!(*knob.tiny.end() < knob.production, "{}", knob.name);
            let values = (0..SEEDS).map(|seed| knob.draw(seed));
            let (tiny, others): (Vec<_>, Vec<_>) =
                values.partition(|value| knob.tiny.contains(value));
            assert!(tiny.len() > 2 * others.len() && !others.is_empty(), "{}", knob.name);
            assert!(others.iter().all(|value| *value == knob.production), "{}", knob.name);
        }
    }

    #[test]
    fn each_knob_is_tiny_while_any_other_one_is_not() {
        let is_tiny = |knob: &Declaration, seed| knob.draw(seed) != knob.production;
        for knob in &DECLARATIONS {
            for other in DECLARATIONS.iter().filter(|other| other.name != knob.name) {
                let differs = |seed| is_tiny(knob, seed) && !is_tiny(other, seed);
                assert!((0..SEEDS).any(differs), "{} and {}", knob.name, other.name);
            }
        }
    }
}
