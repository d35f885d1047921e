//! The scenario that both runs share: the volumes and the quota, a client's puts, and another
//! application that alternately fills and frees disks.

use std::time::Duration;

use replica::admission::WINDOW;

use crate::plan::{Plan, SECOND};
use crate::rng::Rng;

/// The WAL segment size, from which all free space thresholds derive. Values are about as large
/// relative to it as the largest requests are in production.
pub(super) const SEGMENT: u64 = 256 << 10;
const VALUE_BYTES_MAX: u64 = 8000;
/// The puts end before the only voter would stop for other files alone, which it does after 15
/// seconds although its control run goes on.
const PUTS_MAX: u64 = 280;
/// The control run must serve this many additional puts. The runs commit at different times, so
/// their files differ by a few pages.
const EXTRA_CONTROL_PUTS: u64 = 16;

#[derive(Clone, Copy, Debug)]
pub(super) struct Volume {
    pub(super) bytes: u64,
    /// Whether the system shows much more free space than there is.
    pub(super) hides_capacity: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Operation {
    /// The client puts the key with this number, and a value of this size.
    Put { key: u64, bytes: u64 },
    /// The other application tries to allocate this many bytes on this node, and takes what is
    /// available.
    Fill { node: usize, bytes: u64 },
    /// It removes its files there.
    Free(usize),
}

#[derive(Debug)]
pub(super) struct Scenario {
    pub(super) volumes: Vec<Volume>,
    pub(super) quota: Option<u64>,
    pub(super) retention: Duration,
    pub(super) operations: Vec<Operation>,
    /// What only the control run does afterwards.
    pub(super) extra_control_operations: Vec<Operation>,
}

impl Scenario {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let members = *rng.pick(&[1, 3, 3]);
        let volume = |rng: &mut Rng| Volume {
            bytes: rng.between(5 * SEGMENT / 2, 16 * SEGMENT),
            hides_capacity: rng.chance(200_000),
        };
        let volumes: Vec<Volume> = match rng.chance(300_000) {
            true => vec![volume(rng); members],
            false => (0..members).map(|_| volume(rng)).collect(),
        };
        let keys = *rng.pick(&[4, 40, 1000]);
        let put = |rng: &mut Rng| Operation::Put {
            key: rng.below(keys),
            bytes: rng.below(VALUE_BYTES_MAX),
        };
        let toggle_chance = *rng.pick(&[0, 10_000, 50_000]);
        let mut is_filled = vec![false; members];
        let mut operations = Vec::new();
        for _ in 0..rng.between(40, PUTS_MAX) {
            let node = rng.below(members as u64) as usize;
            // A member cannot see another application behind a hidden limit.
            if rng.chance(toggle_chance) && !volumes[node].hides_capacity {
                is_filled[node] = !is_filled[node];
                let fill = Operation::Fill { node, bytes: rng.below(volumes[node].bytes) };
                operations.push(if is_filled[node] { fill } else { Operation::Free(node) });
            }
            operations.push(put(rng));
        }
        Self {
            volumes,
            quota: if rng.chance(400_000) {
                Some(rng.between(2 * SEGMENT, 8 * SEGMENT))
            } else {
                None
            },
            retention: Duration::from_secs(*rng.pick(&[1, 1, 4, 3600])),
            operations,
            extra_control_operations: (0..EXTRA_CONTROL_PUTS).map(|_| put(rng)).collect(),
        }
    }

    /// A plan without faults or clients of its own.
    pub(super) fn plan(&self, rng: &mut Rng) -> Plan {
        let mut plan = Plan::scripted(rng);
        plan.members = self.volumes.len();
        plan.admission_window = WINDOW;
        plan.weights.interval = 3600 * SECOND;
        let settings = &mut plan.settings;
        settings.election_ticks = 5;
        settings.pre_vote = true;
        settings.segment_bytes = SEGMENT;
        // As in production, a snapshot follows about two segments, and the database takes space
        // only as it writes.
        settings.snapshot_count = 120;
        settings.alloc_bytes = 0;
        settings.keep_files = 5;
        settings.catchup_entries = 5000;
        settings.cache_bytes = 4 << 20;
        settings.batch_limit = 1;
        settings.compaction_batch_limit = 8;
        settings.deletion_step_keys = None;
        plan
    }
}
