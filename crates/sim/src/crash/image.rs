//! The disk images that a power failure can leave, depending on which unsynced operations survive.

use platform::{MemDisk, Moment, Unsynced};

use crate::rng::Rng;

/// In a long series of unsynced operations, only this many of the last and of the first are
/// examined one by one.
const LAST_INDIVIDUAL: usize = 8;
const FIRST_INDIVIDUAL: usize = 3;
/// How many random selections of operations are examined.
const RANDOM_VARIANTS: u64 = 8;

/// Which unsynced operations a disk has kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SurvivingWrites {
    /// Nothing.
    Nothing,
    /// Everything.
    All,
    /// Changes to file contents, but no directory operations (create, rename or remove).
    Contents,
    /// Directory operations, but no changes to file contents.
    DirectoryOps,
    /// Directory operations up to this one, and all changes to file contents.
    DirectoryOpsUpTo(u64),
    /// All operations up to this one.
    UpTo(u64),
    /// This operation alone.
    Only(u64),
    /// All operations except this one.
    AllBut(u64),
    /// All operations before this one, and some sectors of it.
    Torn(u64, Sectors),
    /// Random writes and random sectors of them; directory operations up to a random one.
    Random(u64),
    /// Random operations, and random sectors of writes.
    RandomUnordered(u64),
}

/// Some of the sectors of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sectors {
    /// The first half.
    FirstHalf,
    /// The second half.
    SecondHalf,
    /// The first.
    First,
    /// The last.
    Last,
    /// Every other one.
    Odd,
}

impl SurvivingWrites {
    /// All variants to examine for a disk with these unsynced operations.
    #[must_use]
    pub fn variants(unsynced: &[Unsynced], seed: u64) -> Vec<Self> {
        let mut variants = vec![Self::Nothing];
        if unsynced.is_empty() {
            return variants;
        }
        variants.extend([Self::All, Self::Contents, Self::DirectoryOps]);
        let count = unsynced.len();
        let individual = unsynced.iter().enumerate();
        let individual = individual
            .filter(|(at, _)| *at < FIRST_INDIVIDUAL || *at + LAST_INDIVIDUAL >= count)
            .map(|(_, op)| op);
        for op in individual {
            let operation = op.operation;
            variants.extend([
                Self::UpTo(operation),
                Self::Only(operation),
                Self::AllBut(operation),
            ]);
            if op.is_name {
                variants.push(Self::DirectoryOpsUpTo(operation));
            }
            let parts = [
                Sectors::FirstHalf,
                Sectors::SecondHalf,
                Sectors::First,
                Sectors::Last,
                Sectors::Odd,
            ];
            let parts = match op.sectors {
                1 => &parts[..0],
                2 => &parts[..2],
                3 => &parts[..4],
                _ => &parts[..],
            };
            variants.extend(parts.iter().map(|part| Self::Torn(operation, *part)));
        }
        if count > 1 {
            variants.extend(
                (0..RANDOM_VARIANTS)
                    .map(|number| Self::Random(seed.wrapping_mul(RANDOM_VARIANTS) + number)),
            );
            let unordered =
                |number| Self::RandomUnordered(seed.wrapping_mul(RANDOM_VARIANTS) + number);
            variants.extend((0..RANDOM_VARIANTS / 2).map(unordered));
        }
        variants
    }

    /// The disk as a power failure at this crash point leaves it.
    #[must_use]
    pub fn image(self, crash_point: &Moment) -> MemDisk {
        let unsynced = crash_point.unsynced();
        let find = |operation: u64| {
            let at = unsynced.binary_search_by_key(&operation, |chosen| chosen.operation);
            unsynced[at.expect("listed as not synced")]
        };
        let mut rng = Rng::new(match self {
            Self::Random(seed) | Self::RandomUnordered(seed) => seed,
            _ => 0,
        });
        let last_directory_op = match self {
            Self::Random(_) => unsynced[rng.below(unsynced.len() as u64) as usize].operation,
            _ => u64::MAX,
        };
        // All sectors of an operation share one draw.
        let mut last_operation = 0;
        let mut choice = 0;
        crash_point.crashed(|operation, sector| match self {
            Self::Nothing => false,
            Self::All => true,
            Self::Contents => !find(operation).is_name,
            Self::DirectoryOps => find(operation).is_name,
            Self::DirectoryOpsUpTo(last) => operation <= last || !find(operation).is_name,
            Self::UpTo(last) => operation <= last,
            Self::Only(chosen) => operation == chosen,
            Self::AllBut(chosen) => operation != chosen,
            Self::Torn(chosen, part) if operation == chosen => {
                part.has(sector, find(operation).sectors)
            }
            Self::Torn(chosen, _) => operation < chosen,
            Self::Random(_) if find(operation).is_name => operation <= last_directory_op,
            Self::Random(_) | Self::RandomUnordered(_) => {
                if last_operation != operation {
                    last_operation = operation;
                    choice = rng.below(4);
                }
                match choice {
                    0 => false,
                    1 => rng.below(2) == 0,
                    _ => true,
                }
            }
        })
    }
}

impl Sectors {
    fn has(self, sector: u64, count: u64) -> bool {
        match self {
            Self::FirstHalf => sector < count / 2,
            Self::SecondHalf => sector >= count / 2,
            Self::First => sector == 0,
            Self::Last => sector + 1 == count,
            Self::Odd => sector % 2 == 1,
        }
    }
}
